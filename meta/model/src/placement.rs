//! Placements: which shard owns which slots, intervals or values.

mod units;

pub use units::{Units, UnitsError};

use crate::{
    hash,
    id::ShardId,
    key::{Key, KeyPart, KeyType},
};
use serde::{Deserialize, Serialize};
use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
};

/// Number of hash slots in a colocation group.
pub const SLOTS: u16 = 16_384;

/// A hash slot, `0..SLOTS`: `CRC32(canonical key) MOD 16384`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Slot(pub u16);

/// Maps the key space to shards. Every key has exactly one owner, except that a list without
/// DEFAULT or a range without MAXVALUE leaves some keys unowned. Such rows are rejected, as MySQL
/// rejects a row that fits no partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Placement {
    /// Hash slots.
    Hash(SlotMap),
    /// Intervals in ascending order, each with an exclusive upper bound.
    Range(Vec<RangeUnit>),
    /// Value sets.
    List(ListMap),
}

/// The owners of all slots, stored as runs: neighbouring runs have different owners, and
/// the last ends at [`SLOTS`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Vec<SlotRun>", into = "Vec<SlotRun>")]
pub struct SlotMap {
    runs: Vec<SlotRun>,
}

/// Consecutive slots with one owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotRun {
    /// Exclusive end of the run, which starts at the end of the previous run.
    pub end: u16,
    /// The shard that owns the slots.
    pub shard: ShardId,
}

/// A list of runs that is not a valid slot map.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("slot ranges must ascend to {SLOTS}, but range {index} ends at {end}")]
pub struct SlotRunsError {
    /// The index of the first invalid run.
    pub index: usize,
    /// The end of that run.
    pub end: u16,
}

/// One interval of a range placement: from the previous unit's bound (inclusive) to its own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeUnit {
    /// Exclusive upper bound; None is MAXVALUE.
    pub less_than: Option<Key>,
    /// The shard that owns the interval.
    pub shard: ShardId,
}

/// The owners of a list placement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListMap {
    /// Owner of each listed key.
    #[serde(with = "key_pairs")]
    pub values: BTreeMap<Key, ShardId>,
    /// Owner of every other key.
    pub default: Option<ShardId>,
}

/// Distributes the slots evenly: run `i` of `n` starts at slot `i * SLOTS / n`. Returns `None` if
/// `shards` is empty. With more shards than slots, some shards get none.
pub fn even_hash(shards: &[ShardId]) -> Option<Placement> {
    let count = u64::try_from(shards.len()).ok().filter(|count| *count > 0)?;
    let runs = (1..=count).zip(shards).map(|(index, shard)| {
        let end = index * u64::from(SLOTS) / count;
        SlotRun { end: u16::try_from(end).unwrap_or(SLOTS), shard: *shard }
    });
    let mut map = SlotMap { runs: Vec::new() };
    runs.for_each(|run| map.push(run));
    Some(Placement::Hash(map))
}

impl Placement {
    /// Returns the owner of a key; `types` are the key column types. Returns `None` if the key is
    /// in no unit, or has the wrong number of parts.
    pub fn owner(&self, key: &[KeyPart], types: &[KeyType]) -> Option<ShardId> {
        if key.is_empty() || key.len() != types.len() {
            return None;
        }
        match self {
            Placement::Hash(map) => Some(map.owner(hash::slot_of(key, types))),
            Placement::Range(units) => {
                let above = |unit: &RangeUnit| match &unit.less_than {
                    Some(bound) => compare_keys(key, bound, types) != Ordering::Less,
                    None => false,
                };
                units.get(units.partition_point(above)).map(|unit| unit.shard)
            }
            Placement::List(map) => map.values.get(key).copied().or(map.default),
        }
    }

    /// Returns the shards that own at least one unit.
    pub fn shards(&self) -> BTreeSet<ShardId> {
        match self {
            Placement::Hash(map) => map.runs.iter().map(|run| run.shard).collect(),
            Placement::Range(units) => units.iter().map(|unit| unit.shard).collect(),
            Placement::List(map) => map.values.values().copied().chain(map.default).collect(),
        }
    }

    /// Returns the owner of all slots, if this is a hash placement on a single shard.
    pub fn owner_of_all(&self) -> Option<ShardId> {
        match self {
            Placement::Hash(map) if map.runs.len() == 1 => Some(map.runs[0].shard),
            Placement::Hash(_) | Placement::Range(_) | Placement::List(_) => None,
        }
    }

    /// Returns a superset of the shards that own keys whose **first** part lies between two bounds
    /// (for BETWEEN, `<` and `>` on the first key column).
    pub fn owners_of_range(
        &self,
        lower: Bound<&KeyPart>,
        upper: Bound<&KeyPart>,
        types: &[KeyType],
    ) -> BTreeSet<ShardId> {
        let Some(first_type) = types.first() else { return self.shards() };
        let interval = Interval { lower, upper, key_type: first_type };
        match self {
            Placement::Hash(_) => self.shards(),
            Placement::Range(units) => {
                let starts =
                    std::iter::once(None).chain(units.iter().map(|unit| unit.less_than.as_ref()));
                let meets = |(unit, start): &(&RangeUnit, Option<&Key>)| {
                    interval.meets_unit(*start, unit.less_than.as_ref(), types.len())
                };
                units.iter().zip(starts).filter(meets).map(|(unit, _)| unit.shard).collect()
            }
            Placement::List(map) => {
                let listed = map
                    .values
                    .iter()
                    .filter(|(key, _)| key.first().is_some_and(|first| interval.contains(first)));
                listed.map(|(_, shard)| *shard).chain(map.default).collect()
            }
        }
    }
}

/// Values of the first key column between two bounds.
struct Interval<'a> {
    lower: Bound<&'a KeyPart>,
    upper: Bound<&'a KeyPart>,
    key_type: &'a KeyType,
}

impl Interval<'_> {
    fn contains(&self, part: &KeyPart) -> bool {
        let above = match self.lower {
            Bound::Included(lower) => self.key_type.compare(part, lower) != Ordering::Less,
            Bound::Excluded(lower) => self.key_type.compare(part, lower) == Ordering::Greater,
            Bound::Unbounded => true,
        };
        let below = match self.upper {
            Bound::Included(upper) => self.key_type.compare(part, upper) != Ordering::Greater,
            Bound::Excluded(upper) => self.key_type.compare(part, upper) == Ordering::Less,
            Bound::Unbounded => true,
        };
        above && below
    }

    /// Whether a key from `start` (inclusive) to `end` (exclusive) may lie in the interval.
    fn meets_unit(&self, start: Option<&Key>, end: Option<&Key>, columns: usize) -> bool {
        let starts_in_time = match (start.and_then(|key| key.first()), self.upper) {
            (None, _) | (_, Bound::Unbounded) => true,
            (Some(start), Bound::Included(upper)) => {
                self.key_type.compare(start, upper) != Ordering::Greater
            }
            // Composite keys with the same first part as `start` are not below it either.
            (Some(start), Bound::Excluded(upper)) => {
                self.key_type.compare(start, upper) == Ordering::Less
            }
        };
        let ends_late = match (end.and_then(|key| key.first()), self.lower) {
            (None, _) | (_, Bound::Unbounded) => true,
            (Some(end), Bound::Included(lower) | Bound::Excluded(lower)) => {
                match self.key_type.compare(end, lower) {
                    Ordering::Greater => true,
                    // With one column, the bound itself is excluded. With more, keys with the same
                    // first part and a smaller second part are included.
                    Ordering::Equal => columns > 1 && matches!(self.lower, Bound::Included(_)),
                    Ordering::Less => false,
                }
            }
        };
        starts_in_time && ends_late
    }
}

/// Compares two keys lexicographically, column by column.
pub fn compare_keys(left: &[KeyPart], right: &[KeyPart], types: &[KeyType]) -> Ordering {
    let mut parts = types.iter().zip(left.iter().zip(right));
    parts
        .find_map(|(key_type, (left, right))| match key_type.compare(left, right) {
            Ordering::Equal => None,
            unequal => Some(unequal),
        })
        .unwrap_or(Ordering::Equal)
}

impl SlotMap {
    /// Builds a map from one owner per slot; `None` unless there are exactly [`SLOTS`] owners.
    pub fn from_owners(owners: &[ShardId]) -> Option<SlotMap> {
        if owners.len() != usize::from(SLOTS) {
            return None;
        }
        let mut map = SlotMap { runs: Vec::new() };
        for (end, shard) in (1..=SLOTS).zip(owners) {
            map.push(SlotRun { end, shard: *shard });
        }
        Some(map)
    }

    /// Returns the owner of a slot.
    ///
    /// # Panics
    /// If the slot is not below [`SLOTS`].
    pub fn owner(&self, slot: Slot) -> ShardId {
        assert!(slot.0 < SLOTS, "slot {} does not exist", slot.0);
        let index = self.runs.partition_point(|run| run.end <= slot.0);
        self.runs[index].shard
    }

    /// Returns the runs in slot order.
    pub fn runs(&self) -> &[SlotRun] {
        &self.runs
    }

    /// Returns the owner of each slot, indexed by slot.
    pub fn owners(&self) -> Vec<ShardId> {
        let mut owners = Vec::with_capacity(usize::from(SLOTS));
        for run in &self.runs {
            owners.resize(usize::from(run.end), run.shard);
        }
        owners
    }

    /// Appends a run, merging it with the last one if they share an owner. Ignores empty runs.
    fn push(&mut self, run: SlotRun) {
        match self.runs.last_mut() {
            Some(last) if last.end >= run.end => {}
            Some(last) if last.shard == run.shard => last.end = run.end,
            None if run.end == 0 => {}
            Some(_) | None => self.runs.push(run),
        }
    }
}

impl TryFrom<Vec<SlotRun>> for SlotMap {
    type Error = SlotRunsError;

    fn try_from(runs: Vec<SlotRun>) -> Result<SlotMap, SlotRunsError> {
        let mut map = SlotMap { runs: Vec::new() };
        let mut start = 0;
        for (index, run) in runs.iter().enumerate() {
            if run.end <= start || run.end > SLOTS {
                return Err(SlotRunsError { index, end: run.end });
            }
            start = run.end;
            map.push(*run);
        }
        if start != SLOTS {
            return Err(SlotRunsError { index: runs.len(), end: start });
        }
        Ok(map)
    }
}

impl From<SlotMap> for Vec<SlotRun> {
    fn from(map: SlotMap) -> Vec<SlotRun> {
        map.runs
    }
}

/// Serializes a map as a list of pairs, because JSON allows only string keys.
mod key_pairs {
    use super::{BTreeMap, Key, ShardId};
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(super) fn serialize<S: Serializer>(
        values: &BTreeMap<Key, ShardId>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        values.iter().collect::<Vec<_>>().serialize(serializer)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<BTreeMap<Key, ShardId>, D::Error> {
        Ok(Vec::<(Key, ShardId)>::deserialize(deserializer)?.into_iter().collect())
    }
}

#[cfg(test)]
mod tests;
