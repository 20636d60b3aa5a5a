//! Views, written out in the statements that name them: over several shards a view's rows are those of its tables,
//! wherever they are, so a statement is planned with the view's SELECT in its place. Plain ones become part of the
//! statement itself ([`merge`]), so that keys and conditions route as they do for tables; any other one becomes a derived table.
//!
//! Definitions are kept as the servers print them: with full names and an alias for each column.

mod change;
mod definition;
pub(crate) mod hidden;
mod joined;
mod merge;
pub(crate) mod references;
#[cfg(test)]
mod tests;

pub use definition::of_create;
pub(crate) use definition::select;
pub(crate) use references::{references, references_by_words};

use crate::{
    bind::{column_index, is_built_in},
    lexer::{SqlMode, TokenKind},
    naming,
    parse::{self, Pieces},
    places,
    plan::Refusal,
    splice::{Edit, Splicer},
    template::alias,
};
use change::Target;
use references::Reference;
use shardline_model::{
    catalog::{Catalog, Table},
    sql::quote_identifier,
};
use sqlparser::ast::Statement;
use std::{ops::Range, sync::Arc};

/// Most views inside of each other.
const DEPTH_MAX: usize = 32;
/// The longest statement with its views written out, in bytes.
const BYTES_MAX: usize = 1 << 20;

/// How a statement is read.
#[derive(Clone, Copy, Debug)]
pub struct Reading<'a> {
    /// The current database.
    pub database: Option<&'a str>,
    /// How text is read.
    pub mode: SqlMode,
    /// Whether it is in UTF-8, as definitions are.
    pub utf8: bool,
    /// The views.
    pub catalog: &'a Catalog,
}

/// A statement with its views written out. Its parameters are the same in number and order.
///
/// # Errors
/// It changes rows through a view, is not understood, or becomes too long.
pub fn views(sql: &[u8], reading: &Reading<'_>) -> Result<Vec<u8>, Refusal> {
    written_out(sql, reading, 0)?.ok_or_else(|| {
        Refusal::not_supported(
            "a view stands where its SELECT cannot stand",
            "name the view's tables in the statement",
        )
    })
}

/// None when it names no view.
fn written_out(
    sql: &[u8],
    reading: &Reading<'_>,
    depth: usize,
) -> Result<Option<Vec<u8>>, Refusal> {
    let pieces = Pieces::of(sql, reading.mode)?;
    if depth > 0 {
        hidden::refuse(&pieces, reading.catalog)?;
        refuse_invalid(&pieces, reading.catalog)?;
    }
    let parsed = match (0..pieces.len()).find_map(|index| parse::json_table(&pieces, index)) {
        Some(_) => Err(parse::NotUnderstood { reason: "the statement has JSON_TABLE".into() }),
        None => parse::parse(&pieces).map(|parsed| parsed.statement),
    };
    let found = match parsed.as_deref() {
        Ok(statement) => {
            if let Some(target) = Target::of(statement, reading) {
                let select = select_of(&target.view, reading, depth)?;
                let changed = change::written(&pieces, statement, &target, &select, reading);
                return changed.unwrap_or_else(|| Err(refuse_change(&pieces, &target))).map(Some);
            }
            references(statement, &pieces, reading.database, reading.catalog)
        }
        Err(error) => {
            let is_query = !pieces.is_any_word(0, &["INSERT", "REPLACE", "UPDATE", "DELETE"]);
            let found = references_by_words(&pieces, reading.database, reading.catalog);
            found.filter(|_| is_query).ok_or_else(|| {
                Refusal::not_supported(
                    format!("{}, and it names a view", error.reason),
                    "write it with simpler syntax, or name the view's tables",
                )
            })?
        }
    };
    if found.is_empty() {
        return Ok(None);
    }
    let selects = found.iter().map(|reference| {
        let select = select_of(&reference.view, reading, depth)?;
        let start = reference.name.end;
        let Some(end) = places::behind_system_time(&pieces, start) else { return Ok(select) };
        in_the_past(&select, &sql[pieces.start_of(start)..pieces.end_of(end)])
    });
    let selects = selects.collect::<Result<Vec<_>, _>>()?;
    let statement = parsed.as_deref().ok();
    let merged = statement.and_then(|tree| match tree {
        Statement::Query(_) => merge::merged(&pieces, tree, &found, &selects, reading),
        _ => joined::merged(&pieces, tree, &found, &selects, reading),
    });
    let text = merged.unwrap_or_else(|| derived(&pieces, statement, &found, &selects));
    if text.len() > BYTES_MAX.max(sql.len().saturating_mul(2)) {
        Err(too_large())
    } else {
        Ok(Some(text))
    }
}

/// A view's SELECT, without views.
fn select_of(view: &Table, reading: &Reading<'_>, depth: usize) -> Result<Vec<u8>, Refusal> {
    if depth == DEPTH_MAX {
        return Err(too_large());
    }
    let select = definition::select(view.view.as_deref().unwrap_or_default());
    if !reading.utf8 && !select.is_ascii() {
        return Err(Refusal::not_supported(
            format!("the view '{}' holds letters that are not ASCII", view.name),
            "SET NAMES utf8mb4 first",
        ));
    }
    let inner = Reading { database: None, mode: SqlMode::default(), ..*reading };
    let written = written_out(select.as_bytes(), &inner, depth + 1)?;
    Ok(written.unwrap_or_else(|| select.into_bytes()))
}

/// The views that a definition may name.
fn views_named<'c>(
    pieces: &Pieces<'_>,
    catalog: &'c Catalog,
) -> impl Iterator<Item = &'c Arc<Table>> {
    (0..pieces.len()).filter_map(move |index| {
        let (database, name) = (pieces.identifier(index)?, pieces.identifier(index + 2)?);
        catalog.table(&database, &name).filter(|table| table.is_view())
    })
}

/// Refuses a definition whose tables or columns are gone: a server then has an error about the view.
fn refuse_invalid(pieces: &Pieces<'_>, catalog: &Catalog) -> Result<(), Refusal> {
    let mut tables =
        places::tables(pieces).into_iter().filter_map(|name| places::named(pieces, &name, None));
    let lacks_column = |at: usize| {
        let (database, name) = places::named(pieces, &(at..at + 3), None)?;
        let column =
            pieces.identifier(at + 4).filter(|name| !matches!(&**name, "row_start" | "row_end"))?;
        Some(column_index(catalog.table(&database, &name)?, &column).is_none())
    };
    // MySQL writes a database in front of aliases too.
    let mut columns = (0..pieces.len()).filter(|at| {
        pieces.is(at + 1, TokenKind::Dot)
            && pieces.is(at + 3, TokenKind::Dot)
            && !is_alias(pieces, at + 2)
    });
    if tables.any(|(database, name)| {
        catalog.table(&database, &name).is_none() && !is_built_in(&database, &name)
    }) || columns.any(|at| lacks_column(at) == Some(true))
    {
        return Err(Refusal::not_supported(
            "a view reads a table or a column that is gone",
            "ALTER VIEW",
        ));
    }
    Ok(())
}

/// Whether the name at this piece stands somewhere without a dot beside it.
fn is_alias(pieces: &Pieces<'_>, name: usize) -> bool {
    (1..pieces.len()).any(|at| {
        pieces.text(at) == pieces.text(name)
            && !pieces.is(at - 1, TokenKind::Dot)
            && !pieces.is(at + 1, TokenKind::Dot)
    })
}

/// A view's SELECT with `FOR SYSTEM_TIME ..` behind each table that has none.
fn in_the_past(select: &[u8], clause: &[u8]) -> Result<Vec<u8>, Refusal> {
    let pieces = Pieces::of(select, SqlMode::default())?;
    let tables = places::tables(&pieces).into_iter().filter(|name| name.len() > 1);
    let choices = tables
        .map(|name| places::choice(&pieces, name.end))
        .filter(|choice| !places::reads_past(&pieces, choice.clone()));
    let edits: Vec<_> = choices
        .map(|choice| Edit { pieces: choice.end..choice.end, text: clause.to_vec() })
        .collect();
    Ok(Splicer { pieces: &pieces, edits: edits.into(), params: None }.text(0..pieces.len()))
}

fn too_large() -> Refusal {
    Refusal::not_supported(
        format!("with its views written out, the statement is longer than {BYTES_MAX} bytes"),
        "name the tables of views in views, or read some of them in statements of their own",
    )
}

/// What a client is told whose change does not go through a view.
fn refuse_change(pieces: &Pieces<'_>, target: &Target) -> Refusal {
    let name = pieces.sql.get(pieces.start_of(target.name.start)..pieces.end_of(target.name.end));
    Refusal::not_supported(
        format!(
            "'{}.{}' is a view, and such a change does not go through views over several shards",
            target.view.database, target.view.name
        ),
        format!(
            "change the rows of its table; SHOW CREATE VIEW {} names it",
            String::from_utf8_lossy(name.unwrap_or_default())
        ),
    )
}

/// Each view as a derived table under its name.
fn derived(
    pieces: &Pieces<'_>,
    statement: Option<&Statement>,
    found: &[Reference],
    selects: &[Vec<u8>],
) -> Vec<u8> {
    let mut edits = nameless(pieces, statement, found);
    for (reference, select) in found.iter().zip(selects) {
        let mut text = b"(".to_vec();
        text.extend_from_slice(select);
        text.push(b')');
        if reference.alias.is_none() {
            text.extend_from_slice(
                format!(" AS {}", quote_identifier(&reference.view.name)).as_bytes(),
            );
            edits.extend(without_database(pieces, reference));
        }
        let Range { start, end } = reference.name;
        edits.push(Edit {
            pieces: start..places::behind_system_time(pieces, end).unwrap_or(end),
            text,
        });
    }
    // Two references may have asked for the same.
    edits.sort_by_key(|edit| (edit.pieces.start, edit.pieces.end));
    edits.dedup_by_key(|edit| (edit.pieces.start, edit.pieces.end));
    Splicer { pieces, edits: edits.into(), params: None }.text(0..pieces.len())
}

/// Select items without an alias are called by their text, which changes with the views in it.
fn nameless(pieces: &Pieces<'_>, statement: Option<&Statement>, found: &[Reference]) -> Vec<Edit> {
    let changed = |range: &&Range<usize>| found.iter().any(|one| range.contains(&one.name.start));
    let items = naming::nameless(pieces, statement);
    items.iter().filter(changed).map(|range| alias(pieces, range)).collect()
}

/// Columns named `database.view.column` lose the database: a derived table is in none.
fn without_database(pieces: &Pieces<'_>, reference: &Reference) -> Vec<Edit> {
    let is = |index: usize, name: &str| pieces.identifier(index).is_some_and(|found| found == name);
    let qualified = |index: &usize| {
        is(*index, &reference.view.database)
            && pieces.is(index + 1, TokenKind::Dot)
            && is(index + 2, &reference.view.name)
            && pieces.is(index + 3, TokenKind::Dot)
            && !(*index > 0 && pieces.is(index - 1, TokenKind::Dot))
    };
    let places = (0..pieces.len()).filter(qualified);
    places.map(|index| Edit { pieces: index..index + 2, text: Vec::new() }).collect()
}
