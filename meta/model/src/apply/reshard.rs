//! Catalog changes for resharding. A reshard can start only while none of the table's rows are
//! being moved. Each cutover changes the table's kind in the same epoch.

use super::{check_limit, moves::check_step, unknown};
use crate::{
    catalog::{Catalog, ShardStatus, Table, TableKind},
    change::{ChangeError, ChangeResult},
    id::{Epoch, GroupId, JobId, MoveId, ShardId, TableId},
    moves::{JobKind, MoveState},
    placement::Placement,
    reshard::{RESHARD_PAIRS_MAX, Reshard},
    table_definition::TableSharding,
    validate::{self, ShardingDeclaration},
};
use std::{collections::BTreeSet, sync::Arc};

impl Catalog {
    pub(super) fn begin_reshard(
        &mut self,
        job: JobId,
        sharding: &TableSharding,
    ) -> Result<ChangeResult, ChangeError> {
        let known = self.jobs.get(&job).ok_or_else(|| unknown("job", &job.to_string()))?;
        if known.state.phase.is_over() {
            return Err(ChangeError::JobOver { job, phase: known.state.phase });
        }
        let JobKind::Full { table } = known.kind else {
            return Err(unknown("table of job", &job.to_string()));
        };
        let table = self.table_by_id(table).cloned();
        let table = table.ok_or_else(|| unknown("table of job", &job.to_string()))?;
        self.check_not_moving(&table)?;
        self.check_tables_not_altering(std::iter::once(&table))?;
        let wrong = |reason: &str| Err(reshard_error(&table, reason));
        if table.is_view() {
            return wrong("it is a view");
        }
        if self.is_global_index(table.id) {
            return wrong("it is a global index, which is always sharded by its indexed columns");
        }
        if table.unique_keys.first().is_none_or(|key| key.name != "PRIMARY") {
            return wrong("it has no primary key to identify its rows; add one");
        }
        let to = self.new_kind(&table, sharding)?;
        if to == table.kind {
            return wrong("it already has the requested distribution");
        }
        let everywhere = [&table.kind, &to].iter().any(|kind| **kind == TableKind::Broadcast);
        if everywhere && self.apart.values().any(|apart| *apart == ShardStatus::Joining) {
            return wrong(
                "a joining shard may not have the rows of broadcast tables yet; wait until it \
                 has joined",
            );
        }
        let (from_shards, to_shards) = (self.shards_of(&table.kind), self.shards_of(&to));
        let id = MoveId(self.last_ids.unit_move + 1);
        let reshard = Reshard {
            id,
            job,
            table: table.id,
            from: table.kind.clone(),
            to,
            from_shards,
            to_shards,
            state: MoveState::Incoming,
            since: Epoch(self.epoch.0 + 1),
            owned_since: Epoch(0),
            released: 0,
        };
        check_limit("shard pairs in one reshard", reshard.pairs().len(), RESHARD_PAIRS_MAX)?;
        self.last_ids.unit_move = id.0;
        let group = group_of(&reshard.to);
        self.reshards.insert(id, Arc::new(reshard));
        Ok(ChangeResult { first_move: Some(id), group, ..ChangeResult::default() })
    }

    /// Returns the kind that `sharding` gives an existing table, creating its group if needed.
    fn new_kind(
        &mut self,
        table: &Table,
        sharding: &TableSharding,
    ) -> Result<TableKind, ChangeError> {
        let database = self.databases.get(&table.database);
        let home = database.ok_or_else(|| unknown("database", &table.database))?.home;
        let (columns, function, colocate) = match sharding {
            TableSharding::Broadcast => return Ok(TableKind::Broadcast),
            TableSharding::Single { shard } => {
                let shard = self.require_shard(shard.unwrap_or(home))?;
                return Ok(TableKind::Single { shard });
            }
            TableSharding::Sharded { columns, function, colocate } => (columns, function, colocate),
        };
        if colocate
            .as_ref()
            .is_some_and(|with| (&with.database, &with.table) == (&table.database, &table.name))
        {
            return Err(reshard_error(table, "it cannot be colocated with itself"));
        }
        let declared = ShardingDeclaration { columns, function, colocate: colocate.as_ref(), home };
        let sharding = self.shard_table(table, &declared)?;
        let group = self.groups.get(&sharding.group);
        let total = group.is_some_and(|group| match &group.placement {
            Placement::Hash(_) => true,
            Placement::Range(units) => units.last().is_some_and(|unit| unit.less_than.is_none()),
            Placement::List(map) => map.default.is_some(),
        });
        if !total {
            let reason = "rows may have keys that no shard would own; add MAXVALUE or DEFAULT";
            return Err(reshard_error(table, reason));
        }
        let kind = TableKind::Sharded(sharding);
        let spread = Table { kind: kind.clone(), ..table.clone() };
        validate::unique_keys(self, &spread)?;
        Ok(kind)
    }

    /// Returns the shards that own rows of a table of this kind.
    fn shards_of(&self, kind: &TableKind) -> BTreeSet<ShardId> {
        match kind {
            TableKind::Broadcast => self.shards.keys().copied().collect(),
            TableKind::Single { shard } => std::iter::once(*shard).collect(),
            TableKind::Sharded(sharding) => self
                .groups
                .get(&sharding.group)
                .map(|group| group.placement.shards())
                .unwrap_or_default(),
        }
    }

    /// Changes a reshard's state. The caller has checked that `id` is not a unit move.
    pub(super) fn set_reshard(
        &mut self,
        id: MoveId,
        from: (MoveState, Epoch),
        to: Option<MoveState>,
    ) -> Result<(), ChangeError> {
        let found = self.reshards.get(&id).cloned();
        let found = found.ok_or(ChangeError::MoveMoved { id, now: None })?;
        check_step(id, (found.state, found.since), from, to)?;
        let Some(state) = to else {
            self.reshards.remove(&id);
            self.drop_empty_groups();
            return Ok(());
        };
        let since = Epoch(self.epoch.0 + 1);
        let released = state.holds_released(found.state, found.released);
        let mut next = Reshard { state, since, released, ..Reshard::clone(&found) };
        if state.is_owned_by_source() != found.state.is_owned_by_source() {
            next.owned_since = since;
            let table = self.table_by_id(next.table).cloned();
            let table = table.ok_or_else(|| unknown("table", &next.table.to_string()))?;
            let spread = Table { kind: next.kind().clone(), ..Table::clone(&table) };
            let tables = &mut self.database_mut(&table.database)?.tables;
            tables.insert(table.name.clone(), Arc::new(spread));
        }
        self.reshards.insert(id, Arc::new(next));
        Ok(())
    }

    /// Returns the source and target groups of all active reshards.
    pub(crate) fn groups_of_reshards(&self) -> impl Iterator<Item = GroupId> {
        let kinds = self.reshards.values().flat_map(|one| [&one.from, &one.to]);
        kinds.filter_map(group_of)
    }

    /// Returns the table's active reshard, if any.
    pub fn reshard_of(&self, table: TableId) -> Option<&Arc<Reshard>> {
        self.reshards.values().find(|one| one.table == table)
    }

    /// Rejects moves in a group that is the source or target of a reshard.
    pub(super) fn check_group_not_resharding(&self, group: GroupId) -> Result<(), ChangeError> {
        let of_group = |kind: &TableKind| group_of(kind) == Some(group);
        match self.reshards.values().find(|one| of_group(&one.from) || of_group(&one.to)) {
            Some(one) => Err(ChangeError::TableMoves {
                table: self.table_by_id(one.table).map_or_else(
                    || one.table.to_string(),
                    |table| format!("{}.{}", table.database, table.name),
                ),
                job: one.job,
            }),
            None => Ok(()),
        }
    }

    pub(crate) fn validate_reshards(&self) -> Result<(), ChangeError> {
        for (id, one) in &self.reshards {
            let table = self.table_by_id(one.table);
            let known = self.jobs.contains_key(&one.job) && table.is_some();
            let numbered = one.id == *id && self.last_ids.unit_move >= id.0;
            let in_time = one.since <= self.epoch && one.owned_since <= one.since;
            let groups = [&one.from, &one.to].into_iter().filter_map(group_of);
            let mut groups = groups.map(|group| self.groups.contains_key(&group));
            let agrees = table.is_some_and(|table| table.kind == *one.kind());
            if !(known && numbered && in_time && agrees && groups.all(|known| known)) {
                return Err(unknown("redistribution", &id.to_string()));
            }
            let mut shards = one.from_shards.union(&one.to_shards);
            shards.try_for_each(|shard| self.require_shard(*shard).map(|_| ()))?;
        }
        Ok(())
    }
}

fn group_of(kind: &TableKind) -> Option<GroupId> {
    match kind {
        TableKind::Sharded(sharding) => Some(sharding.group),
        TableKind::Broadcast | TableKind::Single { .. } => None,
    }
}

fn reshard_error(table: &Table, reason: &str) -> ChangeError {
    let table = format!("{}.{}", table.database, table.name);
    ChangeError::Reshard { table, reason: reason.to_owned() }
}
