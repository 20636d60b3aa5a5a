//! Decides from the catalog which foreign keys and triggers of a write the servers can handle.

use super::{
    WritePlan,
    analysis::{Analysis, EVENTS, needs_column_list},
    batching, generated_values, local_parents, positions,
};
use crate::{
    lexer::{Lexer, SqlMode, TokenKind},
    plan::{TableName, WriteEffects},
    side_effects::SideEffects,
    view::SessionView,
    write_statement::{Change, WriteBody, WriteStatement},
};
use shardline_model::catalog::{Catalog, Table};
use std::sync::Arc;

/// Analyzes a write to these tables, and the functions that it has `called`. `None` if they have no
/// foreign keys or triggers.
pub(crate) fn of_write(
    sql: &[u8],
    view: &SessionView<'_>,
    catalog: &Catalog,
    written: &[Arc<TableName>],
    called: Option<&SideEffects>,
) -> Option<WriteEffects> {
    let mut own = of_statement(sql, view, catalog, written);
    if reads_earlier_rows(sql, view, catalog) {
        own.get_or_insert_default().cannot_be_staged = true;
    }
    let Some(called) = called.filter(|it| it.writes) else { return own };
    let mut all = of_program(&called.tables, catalog, view.sql_mode);
    if let Some(own) = own {
        all.fires_in_proxy |= own.fires_in_proxy || own.checks_in_proxy || own.needs_checks_off;
        all.cascades |= own.cascades;
        all.cannot_be_staged |= own.cannot_be_staged;
        all.replaced = own.replaced;
        all.replaced_by_programs.extend(own.replaced_by_programs);
        all.related.extend(own.related);
        all.reads_in_triggers |= own.reads_in_triggers;
        all.colocated.extend(own.colocated);
    }
    Some(all)
}

/// Whether a write may have several rows, and its functions use what the earlier ones change.
pub fn reads_earlier_rows(sql: &[u8], view: &SessionView<'_>, catalog: &Catalog) -> bool {
    let is_one_row =
        |it: WriteStatement| matches!(it.body, WriteBody::Insert(insert) if insert.rows.len() == 1);
    batching::calls_stored_function(sql, view.sql_mode, catalog)
        && !WriteStatement::of(sql, view, catalog).is_none_or(is_one_row)
        && WritePlan::of(sql, view, catalog).is_some_and(|it| it.changed_state.is_some())
}

fn of_statement(
    sql: &[u8],
    view: &SessionView<'_>,
    catalog: &Catalog,
    written: &[Arc<TableName>],
) -> Option<WriteEffects> {
    let tables = written.iter().filter_map(|name| catalog.table(&name.database, &name.table));
    let has_index = tables.clone().any(|it| catalog.unique_global_indexes(it.id).next().is_some());
    let has_row_id = tables.clone().any(|it| needs_column_list(it, view.sql_mode));
    let has_copies = tables.clone().any(|it| catalog.has_unowned_rows(it));
    if (has_index && changes_unique_keys_in_order(sql, view, catalog))
        || (has_copies && returns_upserted_rows(sql, view, catalog))
        || (has_row_id && inserts_without_columns(sql, view.sql_mode))
    {
        return Some(WriteEffects { fires_in_proxy: true, ..WriteEffects::default() });
    }
    let tables: Vec<_> =
        tables.filter(|table| catalog.has_effects(table) || table.has_unstable_columns()).collect();
    tables.first()?;
    let mut analysis = Analysis::new(catalog, view.sql_mode);
    let statement = WriteStatement::of(sql, view, catalog);
    let mut is_plain_insert = false;
    let mut replaces_rows = true;
    match &statement {
        Some(statement) => {
            analysis.add_statement(statement);
            analysis.effects.local_parent_columns = local_parents::column_pairs(statement, catalog);
            if let WriteBody::Insert(insert) = &statement.body {
                replaces_rows = insert.replaces || !insert.on_duplicate.is_empty();
                is_plain_insert = insert.on_duplicate.is_empty() && statement.returning.is_none();
            }
        }
        None => {
            let tokens = Lexer::tokenize(sql, view.sql_mode).ok()?;
            let replaces = (0..tokens.len()).any(|at| tokens.is_keyword(at, "REPLACE"));
            analysis.effects.is_load = tokens.is_keyword(0, "LOAD");
            replaces_rows = !analysis.effects.is_load || replaces;
            let events = if replaces_rows { &EVENTS[..] } else { &EVENTS[..1] };
            tables.iter().for_each(|table| analysis.any_change(table, events));
        }
    }
    let has_effects = tables.iter().any(|it| catalog.has_effects(it));
    let mut effects = if has_effects { analysis.effects } else { WriteEffects::default() };
    let replaced = tables
        .iter()
        .filter(|it| replaces_rows && generated_values::are_omitted(it, view.sql_mode));
    effects.replaced = replaced.map(|it| Arc::clone(it)).collect();
    if let Some(WriteStatement { body, .. }) = &statement
        && tables.iter().any(|it| it.depends_on_session())
    {
        let inserted = match body {
            WriteBody::Insert(it) if !it.replaces && it.on_duplicate.is_empty() => Some(&it.table),
            WriteBody::Insert(_) | WriteBody::Change(_) => None,
        };
        effects.deletes_by_recomputed_values = matches!(body, WriteBody::Change(change)
            if generated_values::needs_stored_values(change, catalog, view.sql_mode)
                || change.targets.iter().any(|it| generated_values::may_break_replay(it, view.sql_mode)));
        effects.recomputes_if_staged =
            inserted.is_none_or(|it| generated_values::are_read(it, sql, view.sql_mode));
    }
    // A staged write applies its result with other kinds of statements, which ignore nothing.
    let has_triggers = tables.iter().any(|table| !table.triggers().is_empty());
    effects.cannot_be_staged |= (statement.is_some_and(|it| it.ignores) && has_effects)
        || (has_triggers && !is_plain_insert);
    if effects.needs_checks_off && (analysis.touches_keys || has_triggers || tables.len() > 1) {
        effects.checks_in_proxy = true;
    }
    Some(effects)
}

fn inserts_without_columns(sql: &[u8], mode: SqlMode) -> bool {
    let Ok(tokens) = Lexer::tokenize(sql, mode) else { return false };
    let sources = ["VALUES", "VALUE", "SELECT", "WITH"];
    let is_list = |at: usize| {
        tokens.kind(at) == Some(TokenKind::LeftParen) && !tokens.is_any_keyword(at + 1, &sources)
    };
    let first = (1..tokens.len()).find(|at| {
        tokens.is_any_keyword(*at, &sources) || tokens.is_any_keyword(*at, &["SET"]) || is_list(*at)
    });
    tokens.is_any_keyword(0, &["INSERT", "REPLACE"])
        && first.is_some_and(|at| tokens.is_any_keyword(at, &sources[..2]))
}

/// Whether it is an upsert with RETURNING whose duplicate may be on another shard. During a move that
/// needs a staged write, which returns no rows.
fn returns_upserted_rows(sql: &[u8], view: &SessionView<'_>, catalog: &Catalog) -> bool {
    let returns = sql.windows(9).any(|word| word.eq_ignore_ascii_case(b"RETURNING"));
    let statement = returns.then(|| WriteStatement::of(sql, view, catalog)).flatten();
    let Some(WriteStatement { ignores, returning: Some(_), body: WriteBody::Insert(insert) }) =
        statement
    else {
        return false;
    };
    let table = &insert.table;
    (ignores || insert.replaces || !insert.on_duplicate.is_empty())
        && (table.relies_on_generated_ids() || catalog.global_indexes_of(table.id).next().is_some())
}

fn changes_unique_keys_in_order(sql: &[u8], view: &SessionView<'_>, catalog: &Catalog) -> bool {
    let is_ordered = sql.windows(5).any(|word| word.eq_ignore_ascii_case(b"ORDER"));
    let statement = is_ordered.then(|| WriteStatement::of(sql, view, catalog)).flatten();
    matches!(statement.map(|it| it.body), Some(WriteBody::Change(it)) if is_checked_in_order(&it, catalog))
}

/// Describes, for EXPLAIN SHARDING, why the proxy runs the steps of a write.
pub fn describe(sql: &[u8], view: &SessionView<'_>, catalog: &Catalog) -> Option<&'static str> {
    let tables = match WriteStatement::of(sql, view, catalog)?.body {
        WriteBody::Insert(insert) => vec![insert.table],
        WriteBody::Change(change) => change.targets.into_iter().map(|it| it.table).collect(),
    };
    let name =
        |it: &Arc<Table>| TableName { database: it.database.clone(), table: it.name.clone() };
    let effects =
        of_statement(sql, view, catalog, &Vec::from_iter(tables.iter().map(name).map(Arc::new)))?;
    if effects.fires_in_proxy {
        Some("row by row: the proxy fires triggers or checks unique keys for each row")
    } else if effects.checks_in_proxy {
        Some("row by row: the proxy enforces foreign keys that one shard cannot")
    } else {
        effects.cascades.then_some("row by row in a transaction: the binary log omits cascades")
    }
}

/// Whether an UPDATE .. ORDER BY assigns a global unique key. Each row must then be checked in turn,
/// whereas a global index is checked after the whole statement.
pub fn is_checked_in_order(change: &Change, catalog: &Catalog) -> bool {
    change.is_ordered()
        && change.targets.iter().any(|target| {
            let indexes = catalog.unique_global_indexes(target.table.id);
            let mut columns = indexes.flat_map(|index| positions(&target.table, &index.columns));
            let is_assigned = |at: usize| {
                let is_generated = target.table.columns[at].generated;
                target.assignments.iter().any(|it| it.0 == at || is_generated)
            };
            columns.any(is_assigned)
        })
}

/// Analyzes a stored program that may change these tables in any way, on one server.
fn of_program(tables: &[Arc<Table>], catalog: &Catalog, mode: SqlMode) -> WriteEffects {
    let mut analysis = Analysis::new(catalog, mode);
    for table in tables {
        analysis.relate(table);
        analysis.replace_rows(table);
        analysis.any_change(table, &EVENTS);
    }
    let has_index = tables.iter().any(|table| {
        catalog.global_indexes_of(table.id).next().is_some()
            || catalog.is_moving(table)
            || needs_column_list(table, mode)
    });
    let mut effects = analysis.effects;
    effects.reads_in_triggers = true;
    effects.fires_in_proxy |= has_index || effects.checks_in_proxy || effects.needs_checks_off;
    effects
}
