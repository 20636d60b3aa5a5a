//! Base tables shadowed by a session's temporary tables. A view still reads the base table, but its
//! inlined SELECT would not, so the rows are materialized on one server under another name.

use crate::{
    lexer::TokenKind,
    parse::Pieces,
    plan::{Refusal, TableName},
    splice::{Edit, Splicer},
    table_refs,
};
use shardline_model::catalog::{Catalog, Table};

/// Returns the name for the copy of a shadowed table; None if it is not shadowed.
pub(crate) fn other_name(table: &Table, catalog: &Catalog) -> Option<TableName> {
    catalog.under.as_ref()?;
    (catalog.table(&table.database, &table.name)?.id != table.id).then(|| TableName {
        database: table.database.clone(),
        table: format!("_shardline_hidden_{}", table.id),
    })
}

/// Finds a definition's qualified references to shadowed tables, with the names of their copies.
fn named(pieces: &Pieces<'_>, catalog: &Catalog) -> impl Iterator<Item = (usize, TableName)> {
    (2..pieces.len()).filter(|at| pieces.is(at - 1, TokenKind::Dot)).filter_map(|at| {
        let meant =
            catalog.under.as_ref()?.table(&pieces.identifier(at - 2)?, &pieces.identifier(at)?)?;
        Some((at, other_name(meant, catalog)?))
    })
}

/// Rewrites a definition to read the copies of shadowed tables.
pub(crate) fn with_other_names(pieces: &Pieces<'_>, catalog: &Catalog) -> String {
    let edit = |(at, name): (usize, TableName)| {
        // A column qualifier: the table name becomes an alias, which has no database.
        if pieces.is(at + 1, TokenKind::Dot) {
            return Edit { pieces: at - 2..at, text: Vec::new() };
        }
        let alias = if table_refs::alias(pieces, at + 1).is_none() { pieces.text(at) } else { b"" };
        Edit { pieces: at..at + 1, text: [name.table.as_bytes(), b" ", alias].concat() }
    };
    let edits: Vec<_> = named(pieces, catalog).map(edit).collect();
    let text = Splicer { pieces, edits: edits.into(), params: None }.text(0..pieces.len());
    String::from_utf8_lossy(&text).into_owned()
}

/// Refuses to inline a definition that references a shadowed table.
pub(super) fn refuse(pieces: &Pieces<'_>, catalog: &Catalog) -> Result<(), Refusal> {
    named(pieces, catalog).next().map_or(Ok(()), |(at, TableName { database, .. })| {
        let name = pieces.identifier(at).unwrap_or_default();
        Err(Refusal::not_supported(
            format!("a view reads '{database}.{name}', which is hidden by a temporary table"),
            "use another name for the temporary table",
        ))
    })
}
