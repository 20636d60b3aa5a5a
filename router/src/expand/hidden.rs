//! Tables that a session's temporary ones hide. A view still reads them; written out in a statement it would not. So
//! queries bring their rows to one server under another name ([`crate::called`]).

use crate::{
    lexer::TokenKind,
    parse::Pieces,
    places,
    plan::{Refusal, TableName},
    splice::{Edit, Splicer},
};
use shardline_model::catalog::{Catalog, Table};

/// What the copy of a table is called, if it is hidden.
pub(crate) fn other_name(table: &Table, catalog: &Catalog) -> Option<TableName> {
    catalog.under.as_ref()?;
    (catalog.table(&table.database, &table.name)?.id != table.id).then(|| TableName {
        database: table.database.clone(),
        table: format!("_shardline_hidden_{}", table.id),
    })
}

/// The pieces of a definition that name one behind its database, with their other names.
fn named(pieces: &Pieces<'_>, catalog: &Catalog) -> impl Iterator<Item = (usize, TableName)> {
    (2..pieces.len()).filter(|at| pieces.is(at - 1, TokenKind::Dot)).filter_map(|at| {
        let meant =
            catalog.under.as_ref()?.table(&pieces.identifier(at - 2)?, &pieces.identifier(at)?)?;
        Some((at, other_name(meant, catalog)?))
    })
}

/// A definition that reads the copies.
pub(crate) fn with_other_names(pieces: &Pieces<'_>, catalog: &Catalog) -> String {
    let edit = |(at, name): (usize, TableName)| {
        // A column: its table's name is an alias now, which is in no database.
        if pieces.is(at + 1, TokenKind::Dot) {
            return Edit { pieces: at - 2..at, text: Vec::new() };
        }
        let alias = if places::alias(pieces, at + 1).is_none() { pieces.text(at) } else { b"" };
        Edit { pieces: at..at + 1, text: [name.table.as_bytes(), b" ", alias].concat() }
    };
    let edits: Vec<_> = named(pieces, catalog).map(edit).collect();
    let text = Splicer { pieces, edits: edits.into(), params: None }.text(0..pieces.len());
    String::from_utf8_lossy(&text).into_owned()
}

/// Refuses to write out a definition that names one.
pub(super) fn refuse(pieces: &Pieces<'_>, catalog: &Catalog) -> Result<(), Refusal> {
    named(pieces, catalog).next().map_or(Ok(()), |(at, TableName { database, .. })| {
        let name = pieces.identifier(at).unwrap_or_default();
        Err(Refusal::not_supported(
            format!("a view reads '{database}.{name}', behind a temporary table of that name"),
            "give the temporary table another name",
        ))
    })
}
