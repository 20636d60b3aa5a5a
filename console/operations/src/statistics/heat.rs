//! Table heat maps: aggregates the proxies' sampled transactions by key range and time interval.

use super::Statistics;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_admin::error::OperationError;
use shardline_base::unix_s;
use shardline_model::{
    catalog::{Catalog, ColocationGroup},
    id::ShardId,
    key::Key,
    placement::{Placement, SLOTS, Slot, Units, compare_keys},
    sample::SampledKeys,
};
use shardline_rebalancer::plan::{WeightedSample, plan_document::describe_units};
use std::{cmp::Ordering, collections::BTreeSet, ops::Range};

/// Maximum number of key ranges.
const PARTS_MAX: usize = 32;
/// Maximum number of time intervals.
const STEPS_MAX: u64 = 60;

/// Load over time by key range, for a table and the tables colocated with it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct HeatView {
    /// Tables in the colocation group, as `database.table`.
    pub tables: Vec<String>,
    /// Start of the first interval, in Unix seconds.
    pub from_unix_s: u64,
    /// Length of each interval, in seconds.
    pub step_s: u64,
    /// Key ranges, in key order.
    pub parts: Vec<HeatPart>,
    /// Statements per second that had no shard key and went to all shards, per interval.
    pub everywhere: Vec<f64>,
    /// Proxies that did not respond.
    pub missing: Vec<String>,
}

/// The load on one range of the key space.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct HeatPart {
    /// Description of the slots, keys or values in the range.
    pub what: String,
    /// Shards that own the range.
    pub shards: Vec<String>,
    /// Statements per second, per interval.
    pub per_s: Vec<f64>,
}

/// A group's key space as numbered units: slots, ranges, or list values plus the default.
struct KeySpace<'a> {
    group: &'a ColocationGroup,
    listed: Vec<&'a Key>,
    parts: Vec<Range<usize>>,
}

impl<'a> KeySpace<'a> {
    fn new(group: &'a ColocationGroup) -> Self {
        let mut listed = Vec::new();
        let (units, has_rest) = match &group.placement {
            Placement::Hash(_) => (usize::from(SLOTS), false),
            Placement::Range(units) => (units.len(), false),
            Placement::List(map) => {
                listed.extend(map.values.keys());
                (listed.len(), map.default.is_some())
            }
        };
        let count = units.min(PARTS_MAX);
        let part = |part: usize| part * units / count..(part + 1) * units / count;
        let rest = has_rest.then_some(units..units + 1);
        Self { group, listed, parts: (0..count).map(part).chain(rest).collect() }
    }

    fn unit_of(&self, key: &Key) -> Option<usize> {
        match &self.group.placement {
            Placement::Hash(_) => None,
            Placement::Range(units) => {
                let types = &self.group.key_types;
                let ends = |bound: &Key| compare_keys(bound, key, types) != Ordering::Greater;
                Some(units.partition_point(|unit| unit.less_than.as_ref().is_some_and(ends)))
            }
            Placement::List(_) => {
                let found = self.listed.binary_search(&key);
                Some(found.unwrap_or(self.listed.len()))
            }
        }
    }

    /// Returns the parts that hold `keys`; none if sampled under another sharding function.
    fn parts_of(&self, keys: &SampledKeys) -> BTreeSet<usize> {
        let units: Vec<usize> = match (keys, &self.group.placement) {
            (SampledKeys::Slots(slots), Placement::Hash(_)) => {
                slots.iter().copied().map(usize::from).collect()
            }
            (SampledKeys::Keys(keys), _) => {
                keys.iter().filter_map(|key| self.unit_of(key)).collect()
            }
            (SampledKeys::Slots(_) | SampledKeys::All, _) => Vec::new(),
        };
        let part = |unit: usize| self.parts.partition_point(|part| part.end <= unit);
        units.into_iter().map(part).filter(|part| *part < self.parts.len()).collect()
    }

    /// Returns a part's description and the shards that own it.
    fn told(&self, part: &Range<usize>) -> (String, BTreeSet<ShardId>) {
        let (units, owners) = match &self.group.placement {
            Placement::Hash(map) => {
                let slot = |unit: usize| u16::try_from(unit).unwrap_or(SLOTS);
                let slots = slot(part.start)..slot(part.end);
                let owners = slots.clone().map(|slot| map.owner(Slot(slot))).collect();
                (Units::Slots(vec![slots]), owners)
            }
            Placement::Range(units) => {
                let bound = |unit: usize| units.get(unit)?.less_than.clone();
                let start = part.start.checked_sub(1).and_then(bound);
                let owners = units[part.clone()].iter().map(|unit| unit.shard).collect();
                (Units::Interval { start, end: part.end.checked_sub(1).and_then(bound) }, owners)
            }
            Placement::List(map) => match self.listed.get(part.clone()) {
                Some(keys) => {
                    let owners = keys.iter().filter_map(|key| map.values.get(*key)).copied();
                    let owners = owners.collect();
                    (Units::Values(keys.iter().copied().cloned().collect()), owners)
                }
                None => {
                    let but = self.listed.iter().copied().cloned().collect();
                    (Units::OtherValues { but }, map.default.into_iter().collect())
                }
            },
        };
        (describe_units(&units, &self.group.key_types), owners)
    }
}

fn heat(
    catalog: &Catalog,
    group: &ColocationGroup,
    samples: &[WeightedSample],
    minutes: u64,
    now_unix_s: u64,
) -> HeatView {
    let step_s = minutes.div_ceil(STEPS_MAX).max(1) * 60;
    let steps = (minutes * 60).div_ceil(step_s);
    // The last interval ends with the current minute.
    let end = now_unix_s / 60 * 60 + 60;
    let from_unix_s = end.saturating_sub(steps * step_s);
    let space = KeySpace::new(group);
    let steps = usize::try_from(steps).unwrap_or(1);
    let mut everywhere = vec![0.0; steps];
    let mut sums = vec![everywhere.clone(); space.parts.len()];
    for sample in samples {
        let Some(since_s) = sample.unix_s.checked_sub(from_unix_s) else { continue };
        let step = usize::try_from(since_s / step_s).unwrap_or(steps);
        if step >= steps {
            continue;
        }
        let reached = sample.transaction.statements.iter().flat_map(|one| &one.reached);
        for (_, keys) in reached.filter(|(id, _)| *id == group.id) {
            if *keys == SampledKeys::All {
                everywhere[step] += sample.weight;
            }
            for part in space.parts_of(keys) {
                sums[part][step] += sample.weight;
            }
        }
    }
    let last_s = (now_unix_s + 1).saturating_sub(end.saturating_sub(step_s)).clamp(1, step_s);
    let rates = |sums: Vec<f64>| {
        let rate = |(step, sum): (usize, f64)| {
            let seconds = if step + 1 == steps { last_s } else { step_s };
            (sum / seconds as f64 * 100.0).round() / 100.0
        };
        sums.into_iter().enumerate().map(rate).collect::<Vec<f64>>()
    };
    let name = |id: ShardId| catalog.shards.get(&id).map(|shard| shard.name.clone());
    let part = |(part, sums): (&Range<usize>, Vec<f64>)| {
        let (what, owners) = space.told(part);
        let shards = owners.into_iter().filter_map(name).collect();
        HeatPart { what, shards, per_s: rates(sums) }
    };
    let parts = space.parts.iter().zip(sums).map(part).collect();
    let tables = catalog
        .tables()
        .filter(|table| table.sharding().is_some_and(|sharding| sharding.group == group.id));
    HeatView {
        tables: tables.map(|table| format!("{}.{}", table.database, table.name)).collect(),
        from_unix_s,
        step_s,
        parts,
        everywhere: rates(everywhere),
        missing: Vec::new(),
    }
}

impl Statistics {
    /// Returns the heat map of a sharded table for the last `minutes`.
    ///
    /// # Errors
    /// The table does not exist or is not sharded, or the metadata service is unreachable.
    pub async fn heat(
        &self,
        database: &str,
        name: &str,
        minutes: u64,
    ) -> Result<HeatView, OperationError> {
        let catalog = self.control.catalog();
        let missing = || OperationError::not_found("table", format!("{database}.{name}"));
        let table = catalog.table(database, name).ok_or_else(missing)?;
        let group = table.group(&catalog).ok_or_else(|| {
            let message = format!("{database}.{name} is not sharded, so it has no heat map");
            OperationError::precondition("not_sharded", message)
                .hint(format!("to see its location, run `shardline table show {database}.{name}`"))
        })?;
        let (samples, missing) = self.samples().await?;
        Ok(HeatView { missing, ..heat(&catalog, group, &samples, minutes, unix_s()) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shardline_model::{
        id::GroupId,
        key::{KeyPart, KeyType},
        placement::{ListMap, RangeUnit, even_hash},
        sample::{SampledStatement, SampledTransaction},
    };

    fn group(placement: Placement) -> ColocationGroup {
        let key_types =
            vec![KeyType::Integer { min: i128::from(i64::MIN), max: i128::from(i64::MAX) }];
        ColocationGroup { id: GroupId(7), key_types, placement }
    }

    fn key(number: i128) -> Key {
        [KeyPart::Integer(number)].into_iter().collect()
    }

    fn sample(unix_s: u64, group: u64, keys: SampledKeys) -> WeightedSample {
        let reached = vec![(GroupId(group), keys)];
        let one = SampledStatement { digest: 1, writes: false, reached, shards: Vec::new() };
        WeightedSample {
            unix_s,
            weight: 30.0,
            transaction: SampledTransaction { statements: vec![one] },
        }
    }

    #[test]
    fn slots_are_added_up_by_part_and_minute() {
        let group = group(even_hash(&[ShardId(1), ShardId(2)]).unwrap());
        let samples = [
            sample(600, 7, SampledKeys::Slots(vec![0, 511, 512])),
            sample(660, 7, SampledKeys::Slots(vec![16_383])),
            sample(660, 7, SampledKeys::All),
            sample(660, 8, SampledKeys::Slots(vec![0])),
            sample(60, 7, SampledKeys::Slots(vec![0])),
        ];
        let seen = heat(&Catalog::default(), &group, &samples, 10, 689);
        assert_eq!((seen.from_unix_s, seen.step_s, seen.parts.len()), (120, 60, 32));
        assert_eq!(seen.parts[0].what, "slots 0 to 511");
        assert_eq!(seen.parts[0].per_s, [[0.0; 8].as_slice(), &[0.5, 0.0]].concat());
        assert_eq!(seen.parts[1].per_s[8], 0.5);
        // Only half of the last minute has elapsed.
        assert_eq!(seen.parts[31].per_s[9], 1.0);
        assert_eq!(seen.everywhere[8..], [0.0, 1.0]);
    }

    #[test]
    fn keys_are_found_in_intervals_and_lists() {
        let unit =
            |end: Option<i128>, shard| RangeUnit { less_than: end.map(key), shard: ShardId(shard) };
        let ranges = group(Placement::Range(vec![unit(Some(10), 1), unit(None, 2)]));
        let space = KeySpace::new(&ranges);
        let part =
            |space: &KeySpace<'_>, number| space.parts_of(&SampledKeys::Keys(vec![key(number)]));
        assert_eq!((part(&space, 9), part(&space, 10)), ([0].into(), [1].into()));
        assert_eq!(
            space.told(&space.parts[1]),
            ("keys 10 .. MAXVALUE".to_owned(), [ShardId(2)].into())
        );

        let values = [(key(3), ShardId(1)), (key(5), ShardId(2))].into();
        let mut map = ListMap { values, default: Some(ShardId(3)) };
        let lists = group(Placement::List(map.clone()));
        let space = KeySpace::new(&lists);
        assert_eq!((part(&space, 5), part(&space, 4)), ([1].into(), [2].into()));
        assert_eq!(space.told(&space.parts[0]), ("values 3".to_owned(), [ShardId(1)].into()));
        assert_eq!(space.told(&space.parts[2]).1, [ShardId(3)].into());
        map.default = None;
        let lists = group(Placement::List(map));
        assert_eq!(part(&KeySpace::new(&lists), 4), [].into());
    }
}
