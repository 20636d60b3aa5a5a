//! Builds the movers of a transfer from the catalog.

use super::{Driver, pair::ShardPair};
use crate::{FlowSettings, JobThrottle, MoveSpec, MovedRows, Mover, TableSpec};
use shardline_model::{
    catalog::{Catalog, Shard, Table},
    id::{Incarnation, MoveId, ShardId},
    moves::UnitMove,
    reshard::{Reshard, RowOwner, RowRoute},
};
use std::sync::Arc;

/// Returns the pairs of shards that exchange rows; empty if no row changes shard.
///
/// # Errors
/// A table, shard or colocation group of the transfer is missing from the catalog.
pub(super) fn build_pairs(
    driver: &Driver,
    catalog: &Catalog,
    id: MoveId,
    me: Incarnation,
    pace: &Arc<JobThrottle>,
) -> Result<Vec<ShardPair>, String> {
    let maker = PairBuilder { driver, catalog, owner: me.to_string(), pace };
    match (catalog.moves.get(&id), catalog.reshards.get(&id)) {
        (Some(one), _) => Ok(vec![maker.of_units(one)?]),
        (None, Some(one)) => maker.of_table(one),
        (None, None) => Ok(Vec::new()),
    }
}

/// Returns each target shard of a transfer with the move id under which it stores its state.
pub fn names_on_targets(catalog: &Catalog, id: MoveId) -> Vec<(ShardId, String)> {
    let units = catalog.moves.get(&id).map(|one| (one.to, id.to_string()));
    let table = catalog.reshards.get(&id).map(|one| one.pairs()).unwrap_or_default();
    let pairs = table.into_iter().map(|(source, target)| (target, pair_name(id, source, target)));
    units.into_iter().chain(pairs).collect()
}

/// Returns the move id for one pair of shards of a reshard.
fn pair_name(id: MoveId, source: ShardId, target: ShardId) -> String {
    format!("{id}.{source}.{target}")
}

struct PairBuilder<'a> {
    driver: &'a Driver,
    catalog: &'a Catalog,
    owner: String,
    pace: &'a Arc<JobThrottle>,
}

impl PairBuilder<'_> {
    /// Builds the pair that moves units of a colocation group, in all of its tables.
    fn of_units(&self, one: &UnitMove) -> Result<ShardPair, String> {
        let group =
            self.catalog.groups.get(&one.group).ok_or("its colocation group was dropped")?;
        let tables = self.catalog.databases.values().flat_map(|database| database.tables.values());
        let tables = tables.filter_map(|table| {
            let sharding = table.sharding().filter(|sharding| sharding.group == one.group)?;
            let columns = sharding.key_columns.iter().filter_map(|at| table.columns.get(*at));
            Some(table_spec(
                self.catalog,
                table,
                columns.map(|column| column.name.clone()).collect(),
            ))
        });
        let (source, target) = (self.shard(one.from)?, self.shard(one.to)?);
        let spec = MoveSpec {
            id: one.id.to_string(),
            owner: self.owner.clone(),
            tables: tables.collect(),
            key_types: group.key_types.clone(),
            units: one.units.clone().into(),
            source: self.driver.endpoint(&source.primary),
            target: self.driver.endpoint(&target.primary),
        };
        self.pair([source, target], spec, self.driver.settings.clone())
    }

    /// Builds the pairs that reshard a table, from each old owner to each other new owner.
    fn of_table(&self, one: &Reshard) -> Result<Vec<ShardPair>, String> {
        let table = self.catalog.table_by_id(one.table).ok_or("the table no longer exists")?;
        let owner = |kind| {
            RowOwner::of(kind, table, self.catalog).ok_or("its colocation group was dropped")
        };
        let (from, to) = (owner(&one.from)?, owner(&one.to)?);
        let all = one.pairs();
        let settings = split_settings(&self.driver.settings, all.len());
        let mut pairs = Vec::with_capacity(all.len());
        for (source, target) in all {
            let crossing = RowRoute { from: from.clone(), to: to.clone(), source, target };
            let id = pair_name(one.id, source, target);
            let (source, target) = (self.shard(source)?, self.shard(target)?);
            let spec = MoveSpec {
                id,
                owner: self.owner.clone(),
                tables: vec![table_spec(self.catalog, table, crossing.columns())],
                key_types: crossing.types(),
                units: MovedRows::Crossing(crossing),
                source: self.driver.endpoint(&source.primary),
                target: self.driver.endpoint(&target.primary),
            };
            pairs.push(self.pair([source, target], spec, settings.clone())?);
        }
        Ok(pairs)
    }

    fn pair(
        &self,
        shards: [&Shard; 2],
        spec: MoveSpec,
        settings: FlowSettings,
    ) -> Result<ShardPair, String> {
        let mover = Mover::new(spec, settings).map_err(|error| error.to_string())?;
        Ok(ShardPair::new(shards, mover.at_pace(self.pace.clone())))
    }

    fn shard(&self, id: ShardId) -> Result<&Shard, &'static str> {
        self.catalog.shards.get(&id).map(AsRef::as_ref).ok_or("one of its shards was removed")
    }
}

fn table_spec(catalog: &Catalog, table: &Table, key_columns: Vec<String>) -> TableSpec {
    TableSpec {
        database: table.database.clone(),
        table: table.name.clone(),
        key_columns,
        proxies_enforce_keys: catalog.has_all_details(),
    }
}

/// Divides the concurrency settings among `pairs`, aiming at the total of two pairs.
fn split_settings(whole: &FlowSettings, pairs: usize) -> FlowSettings {
    let part = |all: usize| (all * 2 / pairs.max(2)).max(1);
    FlowSettings {
        lanes: part(whole.lanes),
        readers: part(whole.readers),
        chunks_max: part(whole.chunks_max).max(2),
    }
}
