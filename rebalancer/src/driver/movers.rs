//! Builds the movers of a transfer from the catalog.

use super::{Driver, pair::ShardPair};
use crate::{
    FlowSettings, JobThrottle, MoveSpec, MovedRows, Mover, TableSpec, preflight::ExpectedRows,
};
use shardline_model::{
    catalog::{Catalog, ColocationGroup, Shard, Table},
    id::{GroupId, Incarnation, MoveId, ShardId},
    key::KeyType,
    moves::UnitMove,
    placement::Units,
    predicate,
    reshard::{Reshard, RowOwner, RowRoute},
    sql::quote_qualified,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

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
    let is_copy = catalog.schema_changes.get(&id).is_some_and(|one| one.copy.is_some());
    let copies = catalog.shards.keys().filter(|_| is_copy).map(|shard| (*shard, id.to_string()));
    units.into_iter().chain(pairs).chain(copies).collect()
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
    /// Builds the pair that carries out a batch of moves, in all tables of their colocation groups.
    fn of_units(&self, first: &UnitMove) -> Result<ShardPair, String> {
        let mut units: BTreeMap<GroupId, Vec<Units>> = BTreeMap::new();
        for one in self.catalog.moves.values().filter(|one| one.first() == first.id) {
            units.entry(one.group).or_default().push(one.units.clone());
        }
        let tables = self.catalog.tables().filter_map(|table| {
            let group = table.group(self.catalog)?;
            let units = MovedRows::Units(units.get(&group.id)?.clone());
            let columns = table.key_column_names().into_iter().map(str::to_owned).collect();
            Some(table_spec(self.catalog, table, (columns, group.key_types.clone()), units))
        });
        let (source, target) = (self.shard(first.from)?, self.shard(first.to)?);
        let spec = MoveSpec {
            id: first.id.to_string(),
            owner: self.owner.clone(),
            tables: tables.collect(),
            source: self.driver.endpoint(&source.primary),
            target: self.driver.endpoint(&target.primary),
        };
        let batches = self.catalog.transfers_of(first.job).count();
        let settings = split_settings(&self.driver.settings, batches);
        let mut pair = self.pair([source, target], spec, settings)?;
        let expected = |table: &Arc<Table>| {
            let group = table.group(self.catalog).filter(|it| units.contains_key(&it.id))?;
            self.rows_before_drain(table, group, first.from)
        };
        pair.expected.extend(self.catalog.tables().filter_map(expected));
        Ok(pair)
    }

    /// The rows of a table that `shard` may have, if the open moves leave it none.
    fn rows_before_drain(
        &self,
        table: &Table,
        group: &ColocationGroup,
        shard: ShardId,
    ) -> Option<ExpectedRows> {
        let (mut before, mut after) = (group.placement.clone(), group.placement.clone());
        for one in self.catalog.moves.values().filter(|it| it.group == group.id) {
            after.assign(&one.units, &group.key_types, one.to).ok()?;
            // Both sides have the rows until the move ends.
            if one.from == shard || one.to == shard {
                before.assign(&one.units, &group.key_types, shard).ok()?;
            }
        }
        (!after.shards().contains(&shard)).then(|| ExpectedRows {
            table: quote_qualified(&table.database, &table.name),
            condition: predicate::sql(&before, &group.key_types, &table.key_column_names(), shard),
        })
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
        let mut checked = BTreeSet::new();
        for (source, target) in all {
            // Another pair may already have copied rows to this shard.
            let expected = checked.insert(source).then(|| ExpectedRows {
                table: quote_qualified(&table.database, &table.name),
                condition: format!("{} OR {}", from.sql(source), to.sql(source)),
            });
            let crossing = RowRoute { from: from.clone(), to: to.clone(), source, target };
            let id = pair_name(one.id, source, target);
            let (source, target) = (self.shard(source)?, self.shard(target)?);
            let spec = MoveSpec {
                id,
                owner: self.owner.clone(),
                tables: vec![table_spec(
                    self.catalog,
                    table,
                    (crossing.columns(), crossing.types()),
                    MovedRows::Crossing(crossing),
                )],
                source: self.driver.endpoint(&source.primary),
                target: self.driver.endpoint(&target.primary),
            };
            let mut pair = self.pair([source, target], spec, settings.clone())?;
            pair.expected.extend(expected);
            pairs.push(pair);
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

fn table_spec(
    catalog: &Catalog,
    table: &Table,
    (key_columns, key_types): (Vec<String>, Vec<KeyType>),
    units: MovedRows,
) -> TableSpec {
    TableSpec {
        database: table.database.clone(),
        table: table.name.clone(),
        key_columns,
        key_types,
        units,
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
