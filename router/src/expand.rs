//! View inlining. A view's rows live wherever its tables do, so a cross-shard statement is planned
//! with the view's SELECT in its place. A simple view is merged into the statement, so that keys
//! and conditions route as they do for tables; any other view becomes a derived table.
//!
//! Definitions are stored as the servers print them: fully qualified, with every column aliased.

mod collations;
mod definition;
mod merge;
mod multi_table_write;
pub(crate) mod references;
pub(crate) mod shadowed;
#[cfg(test)]
mod tests;
mod write_through;

pub use collations::{ViewCollations, views_with_strings};
pub(crate) use definition::select;
pub use definition::{of_create, with_plain_strings};
pub(crate) use references::{references, references_by_words};

use crate::{
    bind::{column_index, is_built_in},
    lexer::{SqlMode, TokenKind},
    naming,
    parse::{self, Pieces},
    plan::Refusal,
    splice::{Edit, Splicer},
    table_refs,
    template::alias,
};
use references::ViewReference;
use shardline_model::{
    account::AccountName,
    catalog::{Catalog, Table},
    definer::Definer,
    sql::{quote_identifier, quote_string},
};
use sqlparser::ast::Statement;
use std::{ops::Range, sync::Arc};
use write_through::TargetView;

/// Maximum nesting depth of views.
const DEPTH_MAX: usize = 32;
/// Maximum length of a statement after inlining, in bytes.
const BYTES_MAX: usize = 1 << 20;

/// The context in which views are inlined.
#[derive(Clone, Copy, Debug)]
pub struct InlineContext<'a> {
    /// The current database.
    pub database: Option<&'a str>,
    /// The session's lexer settings.
    pub mode: SqlMode,
    /// Whether the statement is in UTF-8, like the stored definitions.
    pub utf8: bool,
    /// The catalog that holds the view definitions.
    pub catalog: &'a Catalog,
    /// The collations of the views' strings.
    pub collations: &'a ViewCollations,
}

/// Inlines the views of a statement. Its parameters keep their number and order.
///
/// # Errors
/// The statement is an unsupported write through a view, cannot be parsed, or grows too long.
pub fn inline_views(sql: &[u8], reading: &InlineContext<'_>) -> Result<Vec<u8>, Refusal> {
    inline_recursively(sql, reading, 0)?.ok_or_else(|| {
        Refusal::not_supported(
            "the view cannot be inlined at this position in the statement",
            "query the view's base tables directly",
        )
    })
}

/// Returns the views that a statement may use, also through other views.
pub fn reached_views<'c>(
    sql: &[u8],
    mode: SqlMode,
    database: Option<&str>,
    catalog: &'c Catalog,
) -> Vec<&'c Table> {
    let mut views: Vec<&Table> = Vec::new();
    let mut unread = vec![(sql, mode, database)];
    while let Some((sql, mode, database)) = unread.pop() {
        let Ok(pieces) = Pieces::of(sql, mode) else { continue };
        let named = |at: usize| {
            let qualifier = (at > 1 && pieces.is(at - 1, TokenKind::Dot))
                .then(|| pieces.identifier(at - 2))
                .flatten();
            catalog.table(qualifier.as_deref().or(database)?, &pieces.identifier(at)?)
        };
        for view in (0..pieces.len()).filter_map(named) {
            if let Some(select) = &view.view
                && views.iter().all(|it| it.id != view.id)
            {
                views.push(view);
                unread.push((select.as_bytes(), SqlMode::default(), None));
            }
        }
    }
    views
}

/// Inlines views recursively; None if `sql` references no view.
fn inline_recursively(
    sql: &[u8],
    reading: &InlineContext<'_>,
    depth: usize,
) -> Result<Option<Vec<u8>>, Refusal> {
    let pieces = Pieces::of(sql, reading.mode)?;
    if depth > 0 {
        shadowed::refuse(&pieces, reading.catalog)?;
        refuse_invalid(&pieces, reading.catalog)?;
    }
    let parsed = match (0..pieces.len()).find_map(|index| parse::json_table(&pieces, index)) {
        Some(_) => Err(parse::AnalysisError { reason: "the statement uses JSON_TABLE".into() }),
        None => parse::parse(&pieces).map(|parsed| parsed.statement),
    };
    let found = match parsed.as_deref() {
        Ok(statement) => {
            if let Some(target) = TargetView::of(statement, reading) {
                let select = select_of(&target.view, reading, depth)?;
                let changed = write_through::rewrite_to_base_table(
                    &pieces, statement, &target, &select, reading,
                );
                return changed.unwrap_or_else(|| Err(refuse_change(&pieces, &target))).map(Some);
            }
            references(statement, &pieces, reading.database, reading.catalog)
        }
        Err(error) => {
            let is_query = !pieces.is_any_word(0, &["INSERT", "REPLACE", "UPDATE", "DELETE"]);
            let found = references_by_words(&pieces, reading.database, reading.catalog);
            found.filter(|_| is_query).ok_or_else(|| {
                Refusal::not_supported(
                    format!("{}, and it references a view", error.reason),
                    "simplify the statement, or query the view's base tables directly",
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
        let Some(end) = table_refs::after_system_time(&pieces, start) else { return Ok(select) };
        add_system_time(&select, &sql[pieces.start_of(start)..pieces.end_of(end)])
    });
    let selects = selects.collect::<Result<Vec<_>, _>>()?;
    let statement = parsed.as_deref().ok();
    let merged = statement.and_then(|tree| match tree {
        Statement::Query(_) => merge::merge_views(&pieces, tree, &found, &selects, reading),
        _ => multi_table_write::merge_views(&pieces, tree, &found, &selects, reading),
    });
    let text = merged.unwrap_or_else(|| derived(&pieces, statement, &found, &selects));
    if text.len() > BYTES_MAX.max(sql.len().saturating_mul(2)) {
        Err(too_large())
    } else {
        Ok(Some(text))
    }
}

/// Returns a view's SELECT with nested views inlined.
fn select_of(view: &Table, reading: &InlineContext<'_>, depth: usize) -> Result<Vec<u8>, Refusal> {
    if depth == DEPTH_MAX {
        return Err(too_large());
    }
    let select = definition::select(view.view.as_deref().unwrap_or_default());
    if !reading.utf8 && !select.is_ascii() {
        return Err(Refusal::not_supported(
            format!("view '{}' contains non-ASCII characters", view.name),
            "SET NAMES utf8mb4 first",
        ));
    }
    let SqlMode { server_version, utf8, .. } = reading.mode;
    let mode = SqlMode { server_version, utf8, ..SqlMode::default() };
    let inner = InlineContext { database: None, mode, ..*reading };
    let select = collations::with_own_collation(select.into_bytes(), view, reading);
    let written = inline_recursively(&select, &inner, depth + 1)?;
    let select = definition::with_portable_strings(&written.unwrap_or(select), reading.mode);
    let select = definition::with_empty_strings(select, reading.mode);
    match view.definer.as_ref().and_then(Definer::runs_as) {
        // MariaDB runs the view with that role, and with no user.
        Some(role)
            if reading.mode.is_mariadb()
                && reading.catalog.users.get(role).is_some_and(|it| it.admission.is_role) =>
        {
            with_current_user(&select, "@")
        }
        Some(account) => with_current_user(&select, &AccountName::of(account).to_string()),
        None => Ok(select),
    }
}

/// Replaces `CURRENT_USER()` by an account's name.
fn with_current_user(select: &[u8], name: &str) -> Result<Vec<u8>, Refusal> {
    let pieces = Pieces::of(select, SqlMode::default())?;
    // A plain string has the same collation as the view's other strings.
    let is_plain = name.is_ascii() && !name.contains('\\');
    let name = if is_plain {
        quote_string(name)
    } else {
        format!("_utf8mb3 x'{}'", data_encoding::HEXLOWER.encode(name.as_bytes()))
    };
    let mut text = select.to_vec();
    for at in (0..pieces.len()).rev() {
        if pieces.is_word(at, "CURRENT_USER") && pieces.is(at + 1, TokenKind::LeftParen) {
            text.splice(pieces.start_of(at)..pieces.end_of(at + 3), name.bytes());
        }
    }
    Ok(text)
}

/// Returns the views that a definition may reference.
fn views_named<'c>(
    pieces: &Pieces<'_>,
    catalog: &'c Catalog,
) -> impl Iterator<Item = &'c Arc<Table>> {
    (0..pieces.len()).filter_map(move |index| {
        let (database, name) = (pieces.identifier(index)?, pieces.identifier(index + 2)?);
        catalog.table(&database, &name).filter(|table| table.is_view())
    })
}

/// Refuses a definition that uses a dropped table or column; a server then reports the invalid
/// view.
fn refuse_invalid(pieces: &Pieces<'_>, catalog: &Catalog) -> Result<(), Refusal> {
    let mut tables = table_refs::tables(pieces)
        .into_iter()
        .filter_map(|name| table_refs::named(pieces, &name, None));
    let lacks_column = |at: usize| {
        let (database, name) = table_refs::named(pieces, &(at..at + 3), None)?;
        let column =
            pieces.identifier(at + 4).filter(|name| !matches!(&**name, "row_start" | "row_end"))?;
        Some(column_index(catalog.table(&database, &name)?, &column).is_none())
    };
    // MySQL also qualifies aliases with a database.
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
            "a view references a table or column that does not exist",
            "fix the definition with ALTER VIEW",
        ));
    }
    Ok(())
}

/// Whether the name at this piece also occurs somewhere without an adjacent dot.
fn is_alias(pieces: &Pieces<'_>, name: usize) -> bool {
    (1..pieces.len()).any(|at| {
        pieces.text(at) == pieces.text(name)
            && !pieces.is(at - 1, TokenKind::Dot)
            && !pieces.is(at + 1, TokenKind::Dot)
    })
}

/// Adds the `FOR SYSTEM_TIME ..` clause to each table of a view's SELECT that has none.
fn add_system_time(select: &[u8], clause: &[u8]) -> Result<Vec<u8>, Refusal> {
    let pieces = Pieces::of(select, SqlMode::default())?;
    let tables = table_refs::tables(&pieces).into_iter().filter(|name| name.len() > 1);
    let choices = tables
        .map(|name| table_refs::table_selector(&pieces, name.end))
        .filter(|choice| !table_refs::has_system_time(&pieces, choice.clone()));
    let edits: Vec<_> = choices
        .map(|choice| Edit { pieces: choice.end..choice.end, text: clause.to_vec() })
        .collect();
    Ok(Splicer { pieces: &pieces, edits: edits.into(), params: None }.text(0..pieces.len()))
}

fn too_large() -> Refusal {
    Refusal::not_supported(
        format!("the statement exceeds {BYTES_MAX} bytes after its views are inlined"),
        "use base tables instead of nested views, or query some views in separate statements",
    )
}

/// Builds the error for an unsupported write through a view.
fn refuse_change(pieces: &Pieces<'_>, target: &TargetView) -> Refusal {
    let name = pieces.sql.get(pieces.start_of(target.name.start)..pieces.end_of(target.name.end));
    Refusal::not_supported(
        format!(
            "'{}.{}' is a view, and this kind of cross-shard write through a view is not supported",
            target.view.database, target.view.name
        ),
        format!(
            "write to the base table instead; SHOW CREATE VIEW {} shows it",
            String::from_utf8_lossy(name.unwrap_or_default())
        ),
    )
}

/// Replaces each view with a derived table of the same name.
fn derived(
    pieces: &Pieces<'_>,
    statement: Option<&Statement>,
    found: &[ViewReference],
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
            pieces: start..table_refs::after_system_time(pieces, end).unwrap_or(end),
            text,
        });
    }
    // Two references may produce the same edit.
    edits.sort_by_key(|edit| (edit.pieces.start, edit.pieces.end));
    edits.dedup_by_key(|edit| (edit.pieces.start, edit.pieces.end));
    Splicer { pieces, edits: edits.into(), params: None }.text(0..pieces.len())
}

/// Aliases the unaliased select items that contain a view, to preserve their column names.
fn nameless(
    pieces: &Pieces<'_>,
    statement: Option<&Statement>,
    found: &[ViewReference],
) -> Vec<Edit> {
    let changed = |range: &&Range<usize>| found.iter().any(|one| range.contains(&one.name.start));
    let items = naming::unaliased_items(pieces, statement);
    items.iter().filter(changed).map(|range| alias(pieces, range)).collect()
}

/// Strips the database from `database.view.column`, since a derived table has no database.
fn without_database(pieces: &Pieces<'_>, reference: &ViewReference) -> Vec<Edit> {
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
