//! Decides whether anything could observe that a write's rows pass its steps together.
//!
//! Only a success must be the same as row by row. After any error, the proxy undoes the batch and
//! repeats its rows one at a time.

use super::{Reach, TableChange, TriggerStep, positions};
use crate::{
    function_names,
    lexer::{SqlMode, TokenKind},
    parse::Pieces,
    planner::functions,
    write_statement::{Sql, WriteBody, WriteStatement, has_side_effects},
};
use shardline_model::{
    catalog::{Catalog, Table},
    details::{ReferentialAction, RowEvent},
    id::TableId,
};
use std::collections::BTreeSet;

/// Why the order of a write's rows can be observed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ordering {
    /// It changes several tables, or its duplicates change rows.
    SeveralChanges,
    /// It has `RETURNING`.
    Returning,
    /// Its rows cannot be told apart.
    NoPrimaryKey,
    /// An expression sets a variable or advances a sequence.
    SideEffects,
    /// A value comes from a stored function, which may read what earlier rows' triggers wrote.
    StoredFunction,
    /// A subquery or a condition uses what the earlier rows change.
    EarlierRows,
    /// A row's generated columns may be from another time zone.
    GeneratedValues,
    /// One row may take the key that another gives up.
    AssignedKey,
    /// The referential actions of one row can reach another.
    Actions,
    /// The trigger with this name uses the session, or tables that other steps use.
    Trigger(String),
}

pub(super) fn ordering(
    statement: &WriteStatement,
    changes: &[TableChange],
    catalog: &Catalog,
    mode: SqlMode,
) -> Option<Ordering> {
    let [change] = changes else { return Some(Ordering::SeveralChanges) };
    let table = &change.table;
    if statement.returning.is_some() {
        return Some(Ordering::Returning);
    }
    if table.primary_key().is_empty() {
        return Some(Ordering::NoPrimaryKey);
    }
    if evaluates_in_order(statement, mode) {
        return Some(Ordering::SideEffects);
    }
    if values(statement).any(|sql| calls_stored_function(sql, mode, catalog)) {
        return Some(Ordering::StoredFunction);
    }

    match change.event {
        RowEvent::Update if table.depends_on_session() => return Some(Ordering::GeneratedValues),
        RowEvent::Update if assigns_key(change, catalog) => return Some(Ordering::AssignedKey),
        RowEvent::Update if change.actions().next().is_some() => return Some(Ordering::Actions),
        RowEvent::Delete if deletes_in_order(table, catalog) => return Some(Ordering::Actions),
        RowEvent::Insert | RowEvent::Update | RowEvent::Delete => {}
    }
    let ordered = change.triggers().find(|trigger| !is_deferrable(trigger, change, catalog))?;
    Some(Ordering::Trigger(table.triggers()[ordered.position].name.clone()))
}

/// Whether deleting one row of a table can affect the deletion of another.
pub fn deletes_in_order(table: &Table, catalog: &Catalog) -> bool {
    let mut restricting = BTreeSet::new();
    let mut changed = BTreeSet::new();
    let mut open = vec![table];
    while let Some(parent) = open.pop() {
        for (child, key) in catalog.children_of(parent) {
            if !restricting.contains(&child.id) && !changed.contains(&child.id) {
                open.push(child);
            }
            if key.on_delete == ReferentialAction::Restrict {
                restricting.insert(child.id);
            } else {
                changed.insert(child.id);
            }
        }
    }
    restricting.contains(&table.id)
        || changed.contains(&table.id)
        || !restricting.is_disjoint(&changed)
}

/// Whether an expression would start again in each statement: it has `ROWNUM()`, or `RAND()` with a seed.
pub fn counts_rows(sql: &[u8], mode: SqlMode) -> bool {
    Pieces::of(sql, mode)
        .is_ok_and(|it| functions::numbers_rows(&it) || functions::has_seeded_rand(&it))
}

/// Whether an expression calls `LAST_INSERT_ID(expr)`.
pub fn sets_insert_id(sql: &[u8], mode: SqlMode) -> bool {
    Pieces::of(sql, mode).is_ok_and(|it| functions::sets_insert_id(&it))
}

/// Whether a trigger could change an expression's value: it reads a user variable or a table.
pub fn reads_shared_state(sql: &[u8], mode: SqlMode, catalog: &Catalog) -> bool {
    let reads = |it: Pieces<'_>| {
        (0..it.len()).any(|at| it.is(at, TokenKind::UserVariable) || it.is_word(at, "SELECT"))
    };
    Pieces::of(sql, mode).is_ok_and(reads) || calls_stored_function(sql, mode, catalog)
}

pub(super) fn calls_stored_function(sql: &[u8], mode: SqlMode, catalog: &Catalog) -> bool {
    catalog.has_functions()
        && function_names::calls(sql, mode).iter().any(|it| catalog.has_function_named(&it.1.name))
}

/// The expressions that give the rows their values.
fn values(statement: &WriteStatement) -> Box<dyn Iterator<Item = &Sql> + '_> {
    match &statement.body {
        WriteBody::Insert(insert) => Box::new(insert.rows.iter().flatten()),
        WriteBody::Change(change) => {
            Box::new(change.targets.iter().flat_map(|it| &it.assignments).map(|it| &it.1))
        }
    }
}

fn evaluates_in_order(statement: &WriteStatement, mode: SqlMode) -> bool {
    let has_effect = |(_, sql): &(usize, Sql)| {
        !Pieces::of(sql, mode)
            .is_ok_and(|it| !has_side_effects(&it) && !functions::sets_insert_id(&it))
    };
    match &statement.body {
        WriteBody::Insert(insert) => insert.has_side_effects,
        WriteBody::Change(change) => {
            change.targets.iter().flat_map(|it| &it.assignments).any(has_effect)
        }
    }
}

/// Whether an update may change a column that is unique, or that locates its row.
fn assigns_key(change: &TableChange, catalog: &Catalog) -> bool {
    let table = &change.table;
    let mut keys = positions(table, &table.key_column_names());
    keys.extend(table.auto_increment);
    keys.extend(table.unique_keys.iter().flat_map(|key| positions(table, &key.columns)));
    keys.extend(
        catalog.unique_global_indexes(table.id).flat_map(|it| positions(table, &it.columns)),
    );
    keys.extend(catalog.global_indexes_of(table.id).flat_map(|it| positions(table, &it.kept)));
    keys.iter().any(|at| change.columns.contains(at) || table.columns[*at].generated)
}

/// Whether a trigger may fire for its rows once the whole batch is written.
fn is_deferrable(trigger: &TriggerStep, change: &TableChange, catalog: &Catalog) -> bool {
    let table = &change.table;
    // The new row does not exist yet, so each of its values would need a query.
    let needs_new_row =
        table.triggers()[trigger.position].is_before && change.event != RowEvent::Delete;

    let others = change.triggers().filter(|it| it.position != trigger.position);
    let mut changed = BTreeSet::from_iter(others.flat_map(|it| &it.tables).map(|it| it.id));
    add_changed_tables(change, &mut changed);
    let is_apart = |target: &Table| {
        let is_steady = |parent: &Table| {
            // An update keeps its rows' keys.
            (parent.id == table.id && change.event == RowEvent::Update)
                || !(changed.contains(&parent.id)
                    || trigger.tables.iter().any(|it| it.id == parent.id))
        };
        let is_only_read = trigger.reach == Reach::Tables && !trigger.writes;
        let has_effects = match trigger.reach {
            Reach::Appends => target.triggers().iter().any(|it| it.event == RowEvent::Insert),
            _ => !target.triggers().is_empty() || !catalog.children_of(target).is_empty(),
        };
        let may_be_written = !has_effects
            && !target.columns.iter().flat_map(|it| &it.default).any(|it| it.contains("nextval("))
            && target
                .foreign_keys()
                .iter()
                .filter_map(|key| catalog.parent_of(key))
                .all(|it| is_steady(it))
            && !table.foreign_keys().iter().any(|key| key.references(target));
        !changed.contains(&target.id) && !target.is_view() && (is_only_read || may_be_written)
    };
    trigger.reach != Reach::Anything
        && !needs_new_row
        && trigger.tables.iter().all(|it| is_apart(it))
}

fn add_changed_tables(change: &TableChange, tables: &mut BTreeSet<TableId>) {
    tables.insert(change.table.id);
    change.actions().flat_map(|it| &it.change).for_each(|it| add_changed_tables(it, tables));
}
