//! Sampled transactions, with the keys that each statement accessed. A few samples per minute
//! represent the workload, so that its distribution under another placement can be predicted.

use crate::{
    hash,
    id::{GroupId, ShardId},
    key::{Key, KeyType},
    placement::{Placement, SLOTS, Slot},
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of keys sampled per statement.
pub const SAMPLED_KEYS_MAX: usize = 32;
/// Maximum number of statements sampled per transaction.
pub const SAMPLED_STATEMENTS_MAX: usize = 32;

/// A sampled transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SampledTransaction {
    /// The first [`SAMPLED_STATEMENTS_MAX`] statements.
    pub statements: Vec<SampledStatement>,
}

/// A sampled statement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SampledStatement {
    /// The digest that identifies the statement in statistics.
    pub digest: u64,
    /// Whether the statement writes or takes locks.
    pub writes: bool,
    /// The keys accessed, by colocation group.
    pub reached: Vec<(GroupId, SampledKeys)>,
    /// The shards that ran the statement; used only if `reached` is empty.
    pub shards: Vec<ShardId>,
}

/// The keys that a statement accessed in one colocation group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SampledKeys {
    /// Slots of a hash placement.
    Slots(Vec<u16>),
    /// Keys of a range or list placement.
    Keys(Vec<Key>),
    /// Potentially every key.
    All,
}

impl SampledKeys {
    /// Samples `keys`; `None` means every key.
    pub fn of(keys: Option<&[Key]>, placement: &Placement, types: &[KeyType]) -> Self {
        let Some(keys) = keys else { return Self::All };
        let keys = &keys[..keys.len().min(SAMPLED_KEYS_MAX)];
        match placement {
            Placement::Hash(_) => {
                let slots = keys.iter().map(|key| hash::slot_of(key, types).0);
                Self::Slots(slots.collect::<BTreeSet<u16>>().into_iter().collect())
            }
            Placement::Range(_) | Placement::List(_) => Self::Keys(keys.to_vec()),
        }
    }

    /// Returns the shards that own these keys under `placement`.
    pub fn shards(&self, placement: &Placement, types: &[KeyType]) -> BTreeSet<ShardId> {
        match (self, placement) {
            (Self::Slots(slots), Placement::Hash(map)) => {
                let real = slots.iter().filter(|slot| **slot < SLOTS);
                real.map(|slot| map.owner(Slot(*slot))).collect()
            }
            (Self::Keys(keys), _) => {
                keys.iter().filter_map(|key| placement.owner(key, types)).collect()
            }
            // All keys, or the sharding function has changed since sampling.
            (Self::Slots(_) | Self::All, _) => placement.shards(),
        }
    }
}

impl SampledStatement {
    /// Returns the shards that would run the statement under the given placements.
    pub fn shards(
        &self,
        groups: &BTreeMap<GroupId, (Placement, Vec<KeyType>)>,
    ) -> BTreeSet<ShardId> {
        if self.reached.is_empty() {
            return self.shards.iter().copied().collect();
        }
        let of = |(group, keys): &(GroupId, SampledKeys)| {
            groups.get(group).map(|(placement, types)| keys.shards(placement, types))
        };
        self.reached.iter().filter_map(of).flatten().collect()
    }
}
