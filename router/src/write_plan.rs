//! The tree of steps of a write: what it locks, checks, changes and fires, and whether rows may pass
//! those steps in batches. It depends on no literal, so a template caches it.
//!
//! The servers run the steps within one statement where they can. Otherwise the write's plan is
//! [`Plan::Steps`](crate::plan::Plan::Steps), and the proxy runs them.

mod analysis;
pub mod appends;
pub mod batching;
mod cascade_reads;
mod changed_state;
pub mod effects;
mod explain;
pub mod generated_values;
mod local_parents;
mod reach;
mod same_key;
#[cfg(test)]
mod tests;

use crate::{
    lexer::SqlMode, parse::Pieces, planner::functions, template::clock::may_take_time,
    trigger::BodyTraits, view::SessionView, write_statement::WriteStatement,
};
use analysis::Analysis;
use batching::Ordering;
pub use changed_state::ChangedState;
pub use reach::Reach;
use shardline_model::{
    catalog::{Catalog, Table},
    details::{ForeignKey, ReferentialAction, RowEvent},
    id::TableId,
};
use std::{collections::BTreeMap, sync::Arc};

/// The steps of an INSERT, REPLACE, UPDATE or DELETE.
#[derive(Clone, Debug, PartialEq)]
pub struct WritePlan {
    /// One for each target. REPLACE and ON DUPLICATE KEY UPDATE have a second one, for duplicates.
    pub changes: Vec<TableChange>,
    /// Why each row must pass all steps before the next one starts; `None` if rows pass in batches.
    pub ordering: Option<Ordering>,
    /// The tables that its steps may use, also through the triggers and foreign keys of other tables.
    pub tables: BTreeMap<TableId, TableUse>,
    /// What each row changes, if the write's own expressions may use that.
    pub changed_state: Option<ChangedState>,
    /// Whether its steps must agree on the statement's time.
    pub reads_clock: bool,
    /// The database of its unqualified names.
    pub database: Option<String>,
}

/// A table that a write may use.
#[derive(Clone, Debug, PartialEq)]
pub struct TableUse {
    /// The table.
    pub table: Arc<Table>,
    /// Whether its rows may change.
    pub is_written: bool,
}

/// One kind of change to the rows of one table.
#[derive(Clone, Debug, PartialEq)]
pub struct TableChange {
    /// The table.
    pub table: Arc<Table>,
    /// The kind of change.
    pub event: RowEvent,
    /// The columns that an update assigns, also through its triggers.
    pub columns: Vec<usize>,
    /// The steps, in order. A change that the plan already has, as in a cycle, has none.
    pub steps: Vec<Step>,
}

/// What happens to a batch of rows.
#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    /// Finds and locks the old rows.
    LockRows,
    /// Computes the new values.
    Evaluate,
    /// Runs a trigger for each row.
    FireTrigger(TriggerStep),
    /// Writes the rows.
    Apply,
    /// Updates the global indexes with these names.
    MaintainIndexes(Vec<String>),
    /// Applies the referential actions of the foreign keys that reference the old rows.
    Cascade(Vec<Action>),
    /// Locks the parents of the new rows, which must exist.
    CheckParents(Vec<ParentCheck>),
}

/// The firing of one trigger.
#[derive(Clone, Debug, PartialEq)]
pub struct TriggerStep {
    /// Its position among its table's triggers.
    pub position: usize,
    /// Whether a server could not run it.
    pub needs_proxy: bool,
    /// The tables that it names, also through functions.
    pub tables: Vec<Arc<Table>>,
    /// Whether it may write to those.
    pub writes: bool,
    /// What it may use.
    pub reach: Reach,
}

/// The referential action of one foreign key.
#[derive(Clone, Debug, PartialEq)]
pub struct Action {
    /// The foreign key.
    pub key: ForeignKey,
    /// Its table.
    pub child: Arc<Table>,
    /// What happens to the child rows.
    pub action: ReferentialAction,
    /// Whether those may be on another shard.
    pub is_cross_shard: bool,
    /// Their change, unless the action is `RESTRICT`.
    pub change: Option<TableChange>,
}

/// The check of one foreign key.
#[derive(Clone, Debug, PartialEq)]
pub struct ParentCheck {
    /// The foreign key.
    pub key: ForeignKey,
    /// Whether the parent row may be on another shard.
    pub is_cross_shard: bool,
}

impl WritePlan {
    /// Plans a statement; `None` if it is no write, or has syntax that is not understood.
    pub fn of(sql: &[u8], view: &SessionView<'_>, catalog: &Catalog) -> Option<Self> {
        let statement = WriteStatement::of(sql, view, catalog)?;
        let mut changes = Analysis::new(catalog, view.sql_mode).add_statement(&statement);
        for TableChange { table, steps, .. } in &mut changes {
            for step in steps {
                if let Step::FireTrigger(step) = step {
                    step.reach = reach::of_trigger(table, step.position, view.sql_mode, catalog);
                }
            }
        }
        let mut plan = Self {
            ordering: batching::ordering(&statement, &changes, catalog, view.sql_mode),
            tables: used_tables(&changes, catalog, view.sql_mode),
            changes,
            changed_state: None,
            reads_clock: false,
            database: view.database.map(str::to_owned),
        };
        let may_store_time = |table: &Table| {
            !table.triggers().is_empty()
                || table.depends_on_session()
                || table.columns.iter().any(may_take_time)
        };
        plan.reads_clock = plan.changes.iter().any(|it| may_store_time(&it.table))
            || batching::calls_stored_function(sql, view.sql_mode, catalog)
            || Pieces::of(sql, view.sql_mode).is_ok_and(|it| functions::reads_clock(&it));
        plan.changed_state = ChangedState::of(&plan, &statement, sql, view, catalog);
        if plan.changed_state.is_some() {
            plan.ordering.get_or_insert(Ordering::EarlierRows);
        }
        Some(plan)
    }

    /// The change whose rows may pass its steps in batches.
    pub fn batched(&self) -> Option<&TableChange> {
        self.changes.first().filter(|_| self.ordering.is_none())
    }
}

impl TableChange {
    /// Its triggers, in the order in which they fire.
    pub fn triggers(&self) -> impl Iterator<Item = &TriggerStep> {
        self.steps.iter().filter_map(|step| match step {
            Step::FireTrigger(trigger) => Some(trigger),
            _ => None,
        })
    }

    /// Its referential actions.
    pub fn actions(&self) -> impl Iterator<Item = &Action> {
        self.steps.iter().flat_map(|step| match step {
            Step::Cascade(actions) => &actions[..],
            _ => &[],
        })
    }

    /// Its checks of parent rows.
    pub fn parent_checks(&self) -> impl Iterator<Item = &ParentCheck> {
        self.steps.iter().flat_map(|step| match step {
            Step::CheckParents(checks) => &checks[..],
            _ => &[],
        })
    }
}

/// Returns the positions of named columns.
pub fn positions<N: AsRef<str>>(table: &Table, names: &[N]) -> Vec<usize> {
    names.iter().filter_map(|name| table.column_index(name.as_ref())).collect()
}

fn used_tables(
    changes: &[TableChange],
    catalog: &Catalog,
    mode: SqlMode,
) -> BTreeMap<TableId, TableUse> {
    let mut used = BTreeMap::new();
    let mut add = |table: &Arc<Table>, is_written: bool| {
        let known =
            used.entry(table.id).or_insert_with(|| TableUse { table: table.clone(), is_written });
        known.is_written |= is_written;
    };

    let mut open = Vec::from_iter(changes);
    let mut written_by_triggers = Vec::new();
    while let Some(change) = open.pop() {
        add(&change.table, true);
        change
            .parent_checks()
            .filter_map(|it| catalog.parent_of(&it.key))
            .for_each(|it| add(it, false));
        change.actions().for_each(|it| add(&it.child, false));
        open.extend(change.actions().flat_map(|it| &it.change));
        for trigger in change.triggers() {
            trigger.tables.iter().for_each(|it| add(it, trigger.writes));
            written_by_triggers.extend(trigger.tables.iter().filter(|_| trigger.writes).cloned());
        }
    }

    // A trigger may change its tables in any way.
    let mut seen = std::collections::BTreeSet::new();
    while let Some(table) = written_by_triggers.pop() {
        if !seen.insert(table.id) {
            continue;
        }
        add(&table, true);
        table
            .foreign_keys()
            .iter()
            .filter_map(|key| catalog.parent_of(key))
            .for_each(|it| add(it, false));
        for (child, key) in catalog.children_of(&table) {
            add(child, false);
            if [key.on_delete, key.on_update] != [ReferentialAction::Restrict; 2] {
                written_by_triggers.push(child.clone());
            }
        }
        for trigger in table.triggers() {
            let mode = mode.changed_to(&trigger.sql_mode).unwrap_or(mode);
            let body = BodyTraits::of(&trigger.body, mode, &table.database, catalog);
            body.tables.iter().for_each(|it| add(it, false));
            written_by_triggers.extend(body.tables.into_iter().filter(|_| body.writes));
        }
    }
    used
}
