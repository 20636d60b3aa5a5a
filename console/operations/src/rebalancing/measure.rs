//! Measures the rows and bytes in each piece of a colocation group. Server estimates suffice for
//! slots; rows are counted by key when a goal requires it.

use super::Rebalancing;
use crate::view::text;
use shardline_admin::{
    error::OperationError,
    server::{Server, number},
};
use shardline_model::{
    catalog::{Catalog, ColocationGroup, Table},
    id::ShardId,
    key::Key,
    placement::{Placement, SLOTS, Units},
    predicate,
    sql::{quote_identifier, quote_qualified, quote_string},
};
use shardline_rebalancer::plan::{GroupSizes, KeySegment, Weight, sizes::key_of_texts};
use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::Arc,
};

/// Slots per piece when sizes are estimated.
const SLOTS_PER_PIECE: u16 = 16;
/// Number of pieces into which one shard's rows of a range placement are split.
const CUTS_PER_SHARD: u64 = 64;
/// Maximum number of list values counted individually.
const VALUES_MAX: usize = 10_000;

/// The accuracy of a measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exactness {
    /// Use the servers' estimates.
    Estimate,
    /// Count rows by key.
    Count,
}

/// The size of a group's tables on one shard.
struct ShardTableSizes {
    /// Total over all tables.
    all: Weight,
    /// The table with the most rows, and its row count.
    largest: Option<(Arc<Table>, u64)>,
}

impl Rebalancing {
    /// Measures one colocation group. Its pieces are the declared ranges and values, unless they
    /// may be split.
    pub(crate) async fn measure(
        &self,
        catalog: &Catalog,
        group: &ColocationGroup,
        (exactness, allow_split): (Exactness, bool),
        servers: &mut BTreeMap<ShardId, Server>,
    ) -> Result<GroupSizes, OperationError> {
        let tables: Vec<Arc<Table>> = catalog
            .tables()
            .filter(|table| table.sharding().is_some_and(|sharding| sharding.group == group.id))
            .cloned()
            .collect();
        let mut pieces = Vec::new();
        for id in group.placement.shards() {
            let Some(shard) = catalog.shards.get(&id) else { continue };
            let server = match servers.entry(id) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => {
                    new.insert(self.control.server(&shard.name, &shard.primary).await?)
                }
            };
            let on = on_shard(&tables, server).await?;
            pieces.extend(match (&group.placement, exactness) {
                (Placement::Hash(_), Exactness::Estimate) => slots(group, id, &on),
                (Placement::Hash(_), Exactness::Count) => {
                    counted_slots(group, id, &on, server).await?
                }
                (Placement::Range(_), _) => {
                    intervals(group, (id, allow_split), &on, server).await?
                }
                (Placement::List(_), _) => values(group, (id, allow_split), &on, server).await?,
            });
        }
        let name = |table: &Arc<Table>| format!("{}.{}", table.database, table.name);
        Ok(GroupSizes {
            group: group.id,
            tables: tables.iter().map(name).collect(),
            key_types: group.key_types.clone(),
            placement: group.placement.clone(),
            pieces: in_order(pieces, group),
        })
    }
}

/// Sorts pieces by key, so that adjacent pieces move together.
fn in_order(mut pieces: Vec<KeySegment>, group: &ColocationGroup) -> Vec<KeySegment> {
    use shardline_model::placement::compare_keys;
    use std::cmp::Ordering;
    pieces.sort_by(|left, right| match (&left.units, &right.units) {
        (Units::Slots(left), Units::Slots(right)) => {
            left.first().map(|run| run.start).cmp(&right.first().map(|run| run.start))
        }
        (Units::Interval { start: left, .. }, Units::Interval { start: right, .. }) => {
            match (left, right) {
                (Some(left), Some(right)) => compare_keys(left, right, &group.key_types),
                (left, right) => left.is_some().cmp(&right.is_some()),
            }
        }
        (Units::Values(left), Units::Values(right)) => left.cmp(right),
        (
            Units::Slots(_) | Units::Interval { .. } | Units::Values(_) | Units::OtherValues { .. },
            _,
        ) => Ordering::Equal,
    });
    pieces
}

/// Reads the server's size estimates for `tables`.
async fn on_shard(
    tables: &[Arc<Table>],
    server: &mut Server,
) -> Result<ShardTableSizes, OperationError> {
    let mut on = ShardTableSizes { all: Weight::default(), largest: None };
    for table in tables {
        let sql = format!(
            "SELECT table_rows, data_length + index_length FROM information_schema.tables \
             WHERE table_schema = {} AND table_name = {}",
            quote_string(&table.database),
            quote_string(&table.name)
        );
        let found = server.texts(&sql).await?;
        let of = |place: usize| {
            found.first().and_then(|row| row.get(place)).map_or(0, |text| number(text))
        };
        let (rows, bytes) = (of(0), of(1));
        on.all += Weight { rows, bytes, load: 0 };
        if on.largest.as_ref().is_none_or(|(_, most)| rows > *most) {
            on.largest = Some((table.clone(), rows));
        }
    }
    Ok(on)
}

impl ShardTableSizes {
    /// Scales `rows` of the largest table to a weight for all tables. The server's estimates give
    /// only the ratio, because the shard may hold unowned rows during a move.
    fn weight(&self, rows: u64) -> Weight {
        let of = self.largest_rows();
        if of == 0 {
            return Weight { rows, ..Weight::default() };
        }
        let share = |number: u64| {
            let share = u128::from(number) * u128::from(rows) / u128::from(of);
            u64::try_from(share).unwrap_or(u64::MAX)
        };
        Weight { rows: share(self.all.rows), bytes: share(self.all.bytes), load: 0 }
    }
}

/// Groups the shard's slots into small pieces, assuming that all slots are the same size.
fn slots(group: &ColocationGroup, shard: ShardId, on: &ShardTableSizes) -> Vec<KeySegment> {
    let Placement::Hash(map) = &group.placement else { return Vec::new() };
    let has = map.owners().iter().filter(|owner| **owner == shard).count() as u64;
    let mut pieces = Vec::new();
    let mut start = 0_u16;
    for run in map.runs() {
        while run.shard == shard && start < run.end {
            let end = (start + SLOTS_PER_PIECE).min(run.end);
            let share = |number: u64| number * u64::from(end - start) / has.max(1);
            let weight = Weight { rows: share(on.all.rows), bytes: share(on.all.bytes), load: 0 };
            let units = Units::Slots(std::iter::once(start..end).collect());
            pieces.push(KeySegment { units, owner: shard, weight });
            start = end;
        }
        start = run.end;
    }
    pieces
}

/// Returns one piece per slot that the shard owns, with its rows counted.
async fn counted_slots(
    group: &ColocationGroup,
    shard: ShardId,
    on: &ShardTableSizes,
    server: &mut Server,
) -> Result<Vec<KeySegment>, OperationError> {
    let Placement::Hash(map) = &group.placement else { return Ok(Vec::new()) };
    let mut rows = vec![0_u64; usize::from(SLOTS)];
    if let Some((table, _)) = &on.largest {
        let slot = predicate::slot_sql(&key_types(table)?, &table.key_column_names());
        let sql = format!("SELECT {slot}, COUNT(*) FROM {} GROUP BY 1", full(table));
        for row in server.texts(&sql).await? {
            let [slot, count] = row.as_slice() else { continue };
            if let Some(found) = slot.parse::<usize>().ok().and_then(|slot| rows.get_mut(slot)) {
                *found = number(count);
            }
        }
    }
    let owners = map.owners();
    let mine = |slot: &u16| owners[usize::from(*slot)] == shard;
    let piece = |slot: u16| KeySegment {
        units: Units::Slots(std::iter::once(slot..slot + 1).collect()),
        owner: shard,
        weight: on.weight(rows[usize::from(slot)]),
    };
    Ok((0..SLOTS).filter(mine).map(piece).collect())
}

/// Splits the shard's ranges into pieces of about equal row count.
async fn intervals(
    group: &ColocationGroup,
    (shard, allow_split): (ShardId, bool),
    on: &ShardTableSizes,
    server: &mut Server,
) -> Result<Vec<KeySegment>, OperationError> {
    let Placement::Range(units) = &group.placement else { return Ok(Vec::new()) };
    let mut all: Vec<(Units, u64)> = Vec::new();
    let (mut start, step) = (None::<Key>, (on.largest_rows() / CUTS_PER_SHARD).max(1));
    // One range for all keys is what a table gets that declares none.
    let step =
        (allow_split || matches!(&units[..], [one] if one.less_than.is_none())).then_some(step);
    for unit in units {
        let from = std::mem::replace(&mut start, unit.less_than.clone());
        if unit.shard == shard {
            let whole = Units::Interval { start: from, end: unit.less_than.clone() };
            all.extend(cut(group, on, &whole, step, server).await?);
        }
    }
    let piece = |(units, rows)| KeySegment { units, owner: shard, weight: on.weight(rows) };
    Ok(all.into_iter().map(piece).collect())
}

/// Splits one range about every `step` rows, if there is one, as far as distinct keys allow.
async fn cut(
    group: &ColocationGroup,
    on: &ShardTableSizes,
    whole: &Units,
    step: Option<u64>,
    server: &mut Server,
) -> Result<Vec<(Units, u64)>, OperationError> {
    let Units::Interval { start, end } = whole else { return Ok(Vec::new()) };
    let Some((table, _)) = &on.largest else { return Ok(vec![(whole.clone(), 0)]) };
    let columns = table.key_column_names();
    let names = columns.iter().map(|name| quote_identifier(name)).collect::<Vec<_>>().join(", ");
    let inside = predicate::units_sql(whole, &key_types(table)?, &columns);
    let from = format!("FROM {} WHERE {inside}", full(table));
    let count = server.texts(&format!("SELECT COUNT(*) {from}")).await?;
    let count = count.first().and_then(|row| row.first()).map_or(0, |text| number(text));
    let Some(step) = step else { return Ok(vec![(whole.clone(), count)]) };
    let sql = format!(
        "SELECT DISTINCT {names} FROM (SELECT {names}, ROW_NUMBER() OVER (ORDER BY {names}) AS place_ {from}) \
         AS numbered_ WHERE MOD(place_, {step}) = 0 ORDER BY {names}"
    );
    let mut cuts: Vec<Key> = Vec::new();
    for row in server.rows(&sql).await? {
        let texts: Vec<&[u8]> = row.iter().filter_map(Option::as_deref).collect();
        let key = split_key(group, &texts);
        // A split at the lower bound would create an empty range.
        cuts.extend(key.filter(|key| start.as_ref() != Some(key) && cuts.last() != Some(key)));
    }
    let parts = cuts.len() as u64 + 1;
    let mut all = Vec::new();
    let mut from = start.clone();
    for (place, to) in cuts.into_iter().map(Some).chain([end.clone()]).enumerate() {
        let units = Units::Interval { start: from, end: to.clone() };
        let rows = count / parts + u64::from((place as u64) < count % parts);
        all.push((units, rows));
        from = to;
    }
    Ok(all)
}

impl ShardTableSizes {
    fn largest_rows(&self) -> u64 {
        self.largest.as_ref().map_or(0, |(_, rows)| *rows)
    }
}

/// Returns pieces for the shard's list values, and for the largest values in `DEFAULT`.
async fn values(
    group: &ColocationGroup,
    (shard, allow_split): (ShardId, bool),
    on: &ShardTableSizes,
    server: &mut Server,
) -> Result<Vec<KeySegment>, OperationError> {
    let Placement::List(map) = &group.placement else { return Ok(Vec::new()) };
    let mine = map.values.iter().filter(|(_, owner)| **owner == shard);
    let mut rows: BTreeMap<Key, u64> = mine.map(|(key, _)| (key.clone(), 0)).collect();
    let mut others = 0;
    if let Some((table, _)) = &on.largest {
        let columns = table.key_column_names();
        let names = columns.iter().map(|name| quote_identifier(name)).collect::<Vec<_>>();
        let (names, inside) = (
            names.join(", "),
            predicate::sql(&group.placement, &key_types(table)?, &columns, shard),
        );
        let sql = format!(
            "SELECT COUNT(*) AS rows_, {names} FROM {} WHERE {inside} GROUP BY {names} \
             ORDER BY rows_ DESC LIMIT {VALUES_MAX}",
            full(table)
        );
        for row in server.rows(&sql).await? {
            let texts: Vec<&[u8]> = row.iter().skip(1).filter_map(Option::as_deref).collect();
            let listed = key_of_texts(&group.key_types, &texts).filter(|it| rows.contains_key(it));
            let may_split = allow_split || map.values.is_empty();
            let piece = listed.or_else(|| split_key(group, &texts).filter(|_| may_split));
            *piece.map_or(&mut others, |key| rows.entry(key).or_default()) +=
                number(&text(&row, 0));
        }
    }
    let mut pieces: Vec<KeySegment> = rows
        .iter()
        .map(|(key, rows)| KeySegment {
            units: Units::Values(vec![key.clone()]),
            owner: shard,
            weight: on.weight(*rows),
        })
        .collect();
    if map.default == Some(shard) {
        let listed = map.values.keys().chain(rows.keys()).cloned();
        let but: std::collections::BTreeSet<Key> = listed.collect();
        let units = Units::OtherValues { but: but.into_iter().collect() };
        pieces.push(KeySegment { units, owner: shard, weight: on.weight(others) });
    }
    Ok(pieces)
}

/// Returns a row's key if it can be a new bound or list value. An invalid date cannot, nor a number
/// that a plan file has no JSON for.
fn split_key(group: &ColocationGroup, texts: &[&[u8]]) -> Option<Key> {
    key_of_texts(&group.key_types, texts).filter(|key| {
        group.key_types.iter().zip(key).all(|(key_type, part)| key_type.holds(part))
            && serde_json::to_value(key).is_ok()
    })
}

fn key_types(table: &Table) -> Result<Vec<shardline_model::key::KeyType>, OperationError> {
    table.key_types().map_err(|error| OperationError::failed("key", error.to_string()))
}

fn full(table: &Table) -> String {
    quote_qualified(&table.database, &table.name)
}
