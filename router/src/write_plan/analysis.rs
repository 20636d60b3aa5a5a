//! Follows a change through the catalog's foreign keys and triggers. That gives its steps, and its
//! [`WriteEffects`].

use super::{
    Action, ParentCheck, Step, TableChange, TriggerStep, generated_values, positions, same_key,
};
use crate::{
    lexer::SqlMode,
    plan::WriteEffects,
    trigger::BodyTraits,
    write_statement::{Sql, WriteBody, WriteStatement},
};
use shardline_model::{
    catalog::{Catalog, Table, TableKind},
    details::{ReferentialAction, RowEvent},
    id::TableId,
    privileges::Privileges,
};
use std::{collections::BTreeSet, sync::Arc};

pub(super) const EVENTS: [RowEvent; 3] = [RowEvent::Insert, RowEvent::Update, RowEvent::Delete];
/// The SQLSTATE by which a BEFORE trigger skips its row, from MariaDB 11.7 on.
const SKIP_ROW: &str = "02TRG";

/// What causes a change. A referential action fires no triggers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Cause {
    Statement,
    Action,
}

pub(super) struct Analysis<'c> {
    catalog: &'c Catalog,
    mode: SqlMode,
    pub(super) effects: WriteEffects,
    /// Whether any foreign key must be checked.
    pub(super) touches_keys: bool,
    seen: BTreeSet<(TableId, RowEvent, Vec<usize>, Cause)>,
}

impl<'c> Analysis<'c> {
    pub(super) fn new(catalog: &'c Catalog, mode: SqlMode) -> Self {
        Self {
            catalog,
            mode,
            effects: WriteEffects::default(),
            touches_keys: false,
            seen: BTreeSet::new(),
        }
    }

    pub(super) fn any_change(&mut self, table: &Arc<Table>, events: &[RowEvent]) {
        for event in events {
            self.change(table, *event, (0..table.columns.len()).collect(), Cause::Statement);
        }
    }

    /// Adds the changes that a statement makes itself.
    pub(super) fn add_statement(&mut self, statement: &WriteStatement) -> Vec<TableChange> {
        let assigned = |list: &[(usize, Sql)]| Vec::from_iter(list.iter().map(|it| it.0));
        let mut changes = Vec::new();
        match &statement.body {
            WriteBody::Insert(insert) => {
                changes.push((&insert.table, RowEvent::Insert, Vec::new()));
                if insert.replaces {
                    changes.push((&insert.table, RowEvent::Delete, Vec::new()));
                    self.effects.cannot_be_staged = true;
                }
                if !insert.on_duplicate.is_empty() {
                    changes.push((&insert.table, RowEvent::Update, assigned(&insert.on_duplicate)));
                }
            }
            WriteBody::Change(change) => changes.extend(change.targets.iter().map(|target| {
                let event =
                    if target.assignments.is_empty() { RowEvent::Delete } else { RowEvent::Update };
                (&target.table, event, assigned(&target.assignments))
            })),
        }
        changes
            .into_iter()
            .map(|(table, event, columns)| self.change(table, event, columns, Cause::Statement))
            .collect()
    }

    /// Adds a change of rows, which for an update assigns `columns`.
    fn change(
        &mut self,
        table: &Arc<Table>,
        event: RowEvent,
        columns: Vec<usize>,
        cause: Cause,
    ) -> TableChange {
        let mut change = TableChange { table: table.clone(), event, columns, steps: Vec::new() };
        if !self.seen.insert((table.id, event, change.columns.clone(), cause)) {
            return change;
        }

        let (mut before, mut after) = (Vec::new(), Vec::new());
        for (position, trigger) in table.triggers().iter().enumerate() {
            if cause == Cause::Statement && trigger.event == event {
                let step = Step::FireTrigger(self.trigger(&mut change, position));
                if trigger.is_before { &mut before } else { &mut after }.push(step);
            }
        }
        let checks = self.parent_checks(&change, cause);
        let actions = self.actions(&change, cause);
        let indexes = self.catalog.global_indexes_of(table.id).filter(|index| {
            change.may_change(&Vec::from_iter(index.pairs().map(|(name, _)| name)))
        });
        let indexes = Vec::from_iter(indexes.map(|index| index.name.clone()));

        let steps = &mut change.steps;
        steps.extend((event != RowEvent::Insert).then_some(Step::LockRows));
        steps.extend((event != RowEvent::Delete).then_some(Step::Evaluate));
        steps.extend(before);
        steps.push(Step::Apply);
        steps.extend((!indexes.is_empty()).then_some(Step::MaintainIndexes(indexes)));
        steps.extend((!actions.is_empty()).then_some(Step::Cascade(actions)));
        steps.extend((!checks.is_empty()).then_some(Step::CheckParents(checks)));
        steps.extend(after);
        change
    }

    fn parent_checks(&mut self, change: &TableChange, cause: Cause) -> Vec<ParentCheck> {
        let table = &change.table;
        let mut checks = Vec::new();
        for key in table.foreign_keys().iter().filter(|_| change.event != RowEvent::Delete) {
            let is_cross_shard = !self.catalog.is_enforced_by_servers(table, key);
            // InnoDB checks a key whenever it writes an entry of that key's index.
            self.effects.needs_checks_off |= is_cross_shard;
            let is_rewritten = cause == Cause::Statement && change.may_change(table.primary_key());
            if !is_rewritten
                && !change.may_change(&key.columns)
                && !has_clock(table, &key.columns, cause)
            {
                continue;
            }

            self.touches_keys = true;
            self.effects.cannot_be_staged |= key.references(table);
            // The parent row has a lock key of its own.
            if key.references(table) && table.sharding().is_none() {
                self.relate(table);
            }
            checks.push(ParentCheck { key: key.clone(), is_cross_shard });
        }
        checks
    }

    fn actions(&mut self, change: &TableChange, cause: Cause) -> Vec<Action> {
        let (table, event, catalog) = (&change.table, change.event, self.catalog);
        let mut actions = Vec::new();
        for (child, key) in
            catalog.children_of(table).into_iter().filter(|_| event != RowEvent::Insert)
        {
            // A staged write deletes and reinserts a row in which any key changes.
            self.effects.cannot_be_staged |= key.references(child)
                || (event == RowEvent::Update
                    && (change.may_change(&table.key_column_names())
                        || table.unique_keys.iter().any(|it| change.may_change(&it.columns))));
            if !change.may_change(&key.parent_columns)
                && !has_clock(table, &key.parent_columns, cause)
            {
                continue;
            }

            let is_cross_shard = !catalog.is_enforced_by_servers(child, key);
            self.touches_keys = true;
            self.effects.checks_in_proxy |= is_cross_shard;
            if table.sharding().is_none() {
                self.relate(child);
            }

            let action = if event == RowEvent::Delete { key.on_delete } else { key.on_update };
            let change = (action != ReferentialAction::Restrict).then(|| {
                self.effects.cascades = true;
                self.effects.checks_in_proxy |= catalog.is_moving(child)
                    || catalog.has_binlog()
                    || catalog.global_indexes_of(child.id).next().is_some()
                    || (action == ReferentialAction::SetNull && table.sharding().is_some())
                    || (table.sharding().is_none()
                        && child.key_column_names().iter().any(|name| {
                            key.columns.iter().any(|it| it.eq_ignore_ascii_case(name))
                        }));
                let deletes = event == RowEvent::Delete && action == ReferentialAction::Cascade;
                let event = if deletes { event } else { RowEvent::Update };
                self.change(child, event, positions(child, &key.columns), Cause::Action)
            });
            actions.push(Action {
                key: key.clone(),
                child: child.clone(),
                action,
                is_cross_shard,
                change,
            });
        }
        actions
    }

    /// Adds a trigger, and to `change` the columns that it may assign.
    fn trigger(&mut self, change: &mut TableChange, position: usize) -> TriggerStep {
        let (table, catalog) = (&change.table, self.catalog);
        let trigger = &table.triggers()[position];
        let mode = self.mode.changed_to(&trigger.sql_mode).unwrap_or(self.mode);
        let body = BodyTraits::of(&trigger.body, mode, &table.database, catalog);
        let assigned = positions(table, &body.assigned);
        let indexes = catalog.global_indexes_of(table.id);
        let mut routed = positions(table, &table.key_column_names());
        routed.extend(
            indexes
                .flat_map(|index| index.pairs())
                .filter_map(|(name, _)| table.column_index(name)),
        );
        // The proxy supplies a distributed table's id before a server would fire the trigger.
        routed.extend(
            table.auto_increment.filter(|_| !matches!(table.kind, TableKind::Single { .. })),
        );
        let has_generated = routed.iter().any(|at| table.columns[*at].generated);
        let used = Privileges::SELECT
            .union(Privileges::INSERT)
            .union(Privileges::UPDATE)
            .union(Privileges::DELETE);
        let is_local = |other: &Arc<Table>| {
            let is_there = match (&table.kind, &other.kind) {
                (_, TableKind::Broadcast) => !body.writes,
                (TableKind::Single { .. }, _) => table.kind == other.kind,
                (TableKind::Sharded(_), TableKind::Sharded(_)) => {
                    same_key::holds((table, trigger, mode), other, catalog)
                }
                _ => false,
            };
            // A server would run the body with the privileges of the proxy's account.
            let is_allowed = trigger.definer.as_ref().is_none_or(|definer| {
                catalog
                    .effective_privileges(definer, &[])
                    .on(&other.database, Some(&other.name))
                    .contains(used)
            });
            is_there
                && is_allowed
                && !needs_column_list(other, mode)
                && !catalog.is_moving(other)
                && catalog.global_indexes_of(other.id).next().is_none()
        };
        let copies_differ = body.is_volatile && table.kind == TableKind::Broadcast;
        let reroutes = assigned.iter().any(|at| has_generated || routed.contains(at));
        // The proxy would not know of a row that a server skips. Its own triggers fail instead.
        let may_skip = mode.is_mariadb() && trigger.body.contains(SKIP_ROW);
        let hides_skip = may_skip && catalog.global_indexes_of(table.id).next().is_some();
        self.effects.cannot_be_staged |= may_skip;
        let is_native = !(body.needs_proxy || copies_differ || reroutes || hides_skip)
            && body.tables.iter().all(is_local);
        self.effects.fires_in_proxy |= !is_native;
        self.effects.reads_in_triggers |= is_native && !body.tables.is_empty();
        // A staged row has met the table's constraints before a BEFORE trigger could see or repair it.
        self.effects.cannot_be_staged |=
            !body.is_row_only() || (trigger.is_before && trigger.event != RowEvent::Delete);
        // The statement's text then does not show which keys it takes or frees.
        let mut keys = table.unique_keys.iter().flat_map(|key| positions(table, &key.columns));
        if table.sharding().is_none() && keys.any(|at| assigned.contains(&at)) {
            self.relate(table);
        }
        for other in body.tables.iter().filter(|_| is_native) {
            match other.sharding() {
                Some(_) => self.effects.colocated.push(other.clone()),
                None => self.relate(other),
            }
            if body.writes && body.replaces_rows {
                self.replace_rows(other);
            }
            if body.writes {
                self.any_change(other, &EVENTS);
                self.effects.fires_in_proxy |=
                    self.effects.checks_in_proxy || self.effects.needs_checks_off;
            }
        }

        change.columns.extend(assigned);
        TriggerStep {
            position,
            needs_proxy: !is_native,
            reach: super::Reach::Anything,
            writes: body.writes,
            tables: body.tables,
        }
    }

    pub(super) fn replace_rows(&mut self, table: &Arc<Table>) {
        let known = &mut self.effects.replaced_by_programs;
        if generated_values::are_omitted(table, self.mode)
            && known.iter().all(|it| it.id != table.id)
        {
            known.push(table.clone());
        }
    }

    pub(super) fn relate(&mut self, table: &Arc<Table>) {
        if self.effects.related.iter().all(|known| known.id != table.id) {
            self.effects.related.push(table.clone());
        }
    }
}

/// For VALUES without a column list, MySQL skips the default expression of the invisible primary key.
pub(super) fn needs_column_list(table: &Table, mode: SqlMode) -> bool {
    !mode.is_mariadb() && table.has_row_id()
}

impl TableChange {
    /// Whether one of these columns may get another value.
    fn may_change<N: AsRef<str>>(&self, names: &[N]) -> bool {
        let is_assigned =
            |at: &usize| self.columns.contains(at) || self.table.columns[*at].generated;
        self.event != RowEvent::Update || positions(&self.table, names).iter().any(is_assigned)
    }
}

/// Whether one of these columns may have ON UPDATE CURRENT_TIMESTAMP, which the catalog does not record.
/// A shard key cannot have it, and a referential action ignores it.
fn has_clock(table: &Table, names: &[String], cause: Cause) -> bool {
    let mut columns = names.iter().filter_map(|name| table.column(name));
    cause == Cause::Statement
        && columns.any(|it| {
            ["datetime", "timestamp"].contains(&it.type_name())
                && !table.key_column_names().contains(&it.name.as_str())
        })
}
