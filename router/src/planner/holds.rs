//! Determines whether a statement accesses units that are held for cutover and must wait. The check
//! uses the plan of each execution; the template records if none of its tables is held.

use super::{
    indirect_tables::{self, IndirectTables},
    unparsed,
};
use crate::{
    call_dependencies::{all_calls, missing_tables},
    plan::{Plan, Single, Target},
    planner::{
        Context,
        insert::{
            InsertForm,
            bind::shard_key,
            ids::{RowId, row_ids},
        },
    },
    route::{Route, ShardSet, TableRoute, Values},
    template::{BindInput, PlanForm},
};
use shardline_model::{
    catalog::Catalog,
    id::{Epoch, GroupId, MoveId, ShardId, TableId},
    moves::UnitMove,
    schema::SchemaObject,
    table_lock::LockMode,
};
use smallvec::SmallVec;
use std::sync::Arc;

/// The moves that a statement waits for; nearly always none.
pub type Waits = SmallVec<MoveId, 1>;

/// The moves that affect a statement's tables: those that hold their units (`moves`) and those that
/// have cut over (`arrived`).
#[derive(Debug, Default)]
pub(crate) struct Holds {
    moves: Vec<Arc<UnitMove>>,
    arrived: Vec<Arc<UnitMove>>,
    /// Resharding and schema-change holds on tables that the statement may reference. Every
    /// statement on a held table waits.
    held_tables: Waits,
    /// Reshards of those tables that have cut over or rolled back.
    spread_tables: Waits,
    /// Tables that the statement may reference and that some session has locked.
    pub(crate) locked: SmallVec<TableId, 1>,
    /// The subset of `locked` that the statement may modify.
    pub(crate) locked_written: SmallVec<TableId, 1>,
    /// Whether some session holds a global read lock, which blocks all writes.
    pub(crate) kept_off: bool,
    /// The latest epoch at which one of the tables was replaced by renaming.
    pub(crate) rebuilt: Epoch,
    /// The waits of a statement that is already bound, which need no values.
    pub(crate) known: Option<Waits>,
}

impl Holds {
    /// Collects the holds and table locks that may affect a statement.
    pub(crate) fn of(context: &Context<'_>, form: &PlanForm) -> Self {
        let mut holds = Self::of_units(context, form);
        holds.find_locked(context);
        holds.find_indirect(context);
        let catalog = context.catalog;
        if catalog.reshards.is_empty()
            && catalog.schema_changes.is_empty()
            && catalog.rebuilt.is_empty()
        {
            return holds;
        }
        for table in unparsed::tables(context) {
            holds.rebuilt =
                holds.rebuilt.max(catalog.rebuilt.get(&table.id).copied().unwrap_or_default());
            holds.held_tables.extend(catalog.schema_hold_of(table.id).map(|one| one.id));
            let Some(one) = context.catalog.reshard_of(table.id) else { continue };
            if one.state.holds() {
                holds.held_tables.push(one.id);
            }
            if one.owned_since > Epoch(0) {
                holds.spread_tables.push(one.id);
            }
        }
        holds
    }

    fn find_locked(&mut self, context: &Context<'_>) {
        let locks = &context.catalog.table_locks;
        if locks.is_empty() {
            return;
        }
        let is_locked = |id: &TableId| locks.values().any(|lock| lock.tables.contains_key(id));
        let tables = unparsed::tables(context);
        self.locked = tables.iter().map(|table| table.id).filter(is_locked).collect();
        if !self.locked.is_empty() {
            self.locked_written = indirect_tables::targets(context)
                .iter()
                .map(|table| table.id)
                .filter(is_locked)
                .collect();
        }
        self.kept_off = locks.values().any(|lock| lock.everything);
    }

    /// A shard runs triggers and cascades by itself, so their tables must hold the statement too.
    /// So must the functions that are being replaced or dropped, and their tables that are being created.
    fn find_indirect(&mut self, context: &Context<'_>) {
        let catalog = context.catalog;
        if catalog.table_locks.is_empty() && !catalog.schema_changes.values().any(|it| it.holds()) {
            return;
        }
        let IndirectTables { read, written, mut calls } = IndirectTables::of(context);
        let current = context.view.database.unwrap_or_default();
        // The shards may have such a table already, and a function would take one's rows for all.
        for (database, name) in missing_tables(context.pieces, current, catalog) {
            let object = SchemaObject::Table(database, name);
            let changes = catalog.schema_changes.values();
            let changes = changes.filter(|it| it.holds() && it.objects.contains(&object));
            self.held_tables.extend(changes.map(|it| it.id));
        }
        calls.extend(all_calls(context.pieces, current, catalog));
        for (database, name) in &calls {
            let change = catalog.schema_change_of(&SchemaObject::program(database, name));
            self.held_tables
                .extend(change.filter(|it| it.is_of_program() && it.holds()).map(|it| it.id));
        }
        for id in read.union(&written) {
            self.held_tables.extend(catalog.schema_hold_of(*id).map(|one| one.id));
            let mut modes = catalog.table_locks.values().filter_map(|lock| lock.tables.get(id));
            if modes.any(|mode| *mode == LockMode::Write || written.contains(id)) {
                self.locked.push(*id);
            }
        }
    }

    fn of_units(context: &Context<'_>, form: &PlanForm) -> Self {
        let is_met = |one: &&Arc<UnitMove>| one.state.holds() || one.owned_since > Epoch(0);
        let met = || context.catalog.moves.values().filter(is_met);
        if met().next().is_none() {
            return Self::default();
        }
        let of_route = |route: &Route| route.tables.iter().map(|table| table.group).collect();
        let groups: Vec<GroupId> = match form {
            PlanForm::Fixed(_) => unparsed::groups(context),
            PlanForm::Read(read) => of_route(&read.route),
            PlanForm::Modify(modify) => {
                let mut groups: Vec<GroupId> = of_route(&modify.route);
                groups.extend(modify.index_groups());
                groups
            }
            PlanForm::Insert(insert) => {
                let mut groups: Vec<GroupId> = of_route(&insert.others);
                let indexes = insert.indexes.iter().map(|index| index.own.as_ref());
                let written = [insert.table.as_ref()].into_iter().chain(indexes);
                groups.extend(written.filter_map(|table| Some(table.sharding()?.group)));
                groups
            }
            PlanForm::StagedWrite(_) | PlanForm::Load(_) => unparsed::groups(context),
            PlanForm::Constant(..) => Vec::new(),
        };
        let met = met().filter(|one| groups.contains(&one.group)).cloned();
        let (moves, arrived) = met.partition(|one| one.state.holds());
        Self { moves, arrived, ..Self::default() }
    }

    /// Whether no hold or lock affects the statement.
    pub(crate) fn is_empty(&self) -> bool {
        self.moves.is_empty()
            && self.held_tables.is_empty()
            && self.known.is_none()
            && self.locked.is_empty()
            && !self.kept_off
    }

    /// Whether any units of the statement's tables have cut over to a new owner.
    pub(crate) fn has_arrived(&self) -> bool {
        !self.arrived.is_empty() || !self.spread_tables.is_empty()
    }

    /// The moves that this execution must wait for.
    pub(crate) fn waits(
        &self,
        form: &PlanForm,
        input: &BindInput<'_>,
        values: &Values<'_>,
        plan: &Plan,
    ) -> Waits {
        if let Some(known) = &self.known {
            return known.clone();
        }
        let mut waits = self.touched(&self.moves, form, input, values, plan);
        waits.extend(self.held_tables.iter().copied());
        waits
    }

    /// The moves that have cut over units that this execution reads.
    pub(crate) fn arrived(
        &self,
        form: &PlanForm,
        input: &BindInput<'_>,
        values: &Values<'_>,
        plan: &Plan,
    ) -> Waits {
        let mut arrived = self.touched(&self.arrived, form, input, values, plan);
        arrived.extend(self.spread_tables.iter().copied());
        arrived
    }

    fn touched(
        &self,
        moves: &[Arc<UnitMove>],
        form: &PlanForm,
        input: &BindInput<'_>,
        values: &Values<'_>,
        plan: &Plan,
    ) -> Waits {
        // The write set of a staged write is known only after it runs.
        let anything = matches!(plan, Plan::StagedWrite(_));
        let touches = |one: &UnitMove| match form {
            _ if anything => true,
            PlanForm::Fixed(fixed) => match fixed.target {
                Target::Shard(shard) => shard == one.owner(),
                Target::Any => false,
            },
            PlanForm::Read(read) => route_touches(&read.route, one, values, input.catalog),
            // The index rows that change are known only after the statement runs.
            PlanForm::Modify(modify) => {
                modify.index_groups().any(|group| group == one.group)
                    || route_touches(&modify.route, one, values, input.catalog)
            }
            PlanForm::Insert(insert) => {
                route_touches(&insert.others, one, values, input.catalog)
                    || insert_touches(insert, one, input, values, plan)
            }
            PlanForm::StagedWrite(_) | PlanForm::Load(_) => true,
            PlanForm::Constant(..) => false,
        };
        moves.iter().filter(|one| touches(one)).map(|one| one.id).collect()
    }
}

fn route_touches(route: &Route, one: &UnitMove, values: &Values<'_>, catalog: &Catalog) -> bool {
    let mut tables = route.tables.iter().filter(|table| table.group == one.group);
    tables.any(|table| table_touches(table, one, values, catalog))
}

/// Checks a table against a move: by key if the keys are enumerable, otherwise by shard.
fn table_touches(
    table: &TableRoute,
    one: &UnitMove,
    values: &Values<'_>,
    catalog: &Catalog,
) -> bool {
    if let Some(keys) = table.pins.listed(values) {
        return keys.iter().any(|key| one.units.contains(key, &table.pins.key_types));
    }
    match table.reach(values, catalog) {
        ShardSet::Nowhere => false,
        ShardSet::One(shard) => shard == one.owner(),
        ShardSet::Many(shards) => shards.contains(&one.owner()),
    }
}

/// Checks an INSERT against a move: by key, or by shard if it may conflict with other rows.
fn insert_touches(
    form: &InsertForm,
    one: &UnitMove,
    input: &BindInput<'_>,
    values: &Values<'_>,
    plan: &Plan,
) -> bool {
    let reaches = || plan_shards(plan).contains(&one.owner());
    let Ok(ids) = row_ids(form, input, values) else { return reaches() };
    if form.indexes.iter().any(|index| index.meets(form, values, &ids, one)) {
        return true;
    }
    if form.table.sharding().is_none_or(|sharding| sharding.group != one.group) {
        return false;
    }
    let explicit = || ids.iter().any(|id| matches!(id, RowId::Explicit(_)));
    if form.id_is_uncovered && (form.reassigns_id || explicit()) {
        return reaches();
    }
    form.rows.iter().enumerate().any(|(number, row)| {
        match shard_key(form, row, values, ids.get(number)) {
            Ok(key) => one.units.contains(&key, &form.key_types),
            Err(_) => reaches(),
        }
    })
}

/// The shards that a plan uses.
pub(crate) fn plan_shards(plan: &Plan) -> SmallVec<ShardId, 4> {
    match plan {
        Plan::Single(Single { target: Target::Shard(shard), .. }) => SmallVec::from(&[*shard]),
        Plan::Scatter(scatter) => scatter.parts.iter().map(|part| part.shard).collect(),
        Plan::Write(write) => write.shards().into_iter().collect(),
        Plan::Compute(compute) => compute.shards().into(),
        Plan::StagedWrite(rehearsal) => rehearsal.shards().into(),
        Plan::Single(Single { target: Target::Any, .. })
        | Plan::Ddl(_)
        | Plan::Session(_)
        | Plan::Steps(_)
        | Plan::Rewrite(..)
        | Plan::Refuse(_) => SmallVec::new(),
    }
}
