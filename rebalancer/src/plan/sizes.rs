//! Measured data sizes: the segments of a colocation group's key space, each with its owner and
//! weight. A segment moves as a whole; the caller chooses the granularity.

use super::WeightedSample;
use crate::key;
use serde::{Deserialize, Serialize};
use shardline_model::{
    id::{GroupId, ShardId},
    key::{Key, KeyType},
    placement::{Placement, Units},
    sample::SampledKeys,
};
use std::{
    collections::{BTreeSet, HashMap},
    ops::AddAssign,
};

/// The size and load of a part of a colocation group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Weight {
    /// Number of rows in all tables of the group.
    pub rows: u64,
    /// Size of those rows, in bytes.
    pub bytes: u64,
    /// Number of statements in the sampled period; 0 if load was not measured.
    pub load: u64,
}

impl AddAssign for Weight {
    fn add_assign(&mut self, other: Self) {
        self.rows += other.rows;
        self.bytes += other.bytes;
        self.load += other.load;
    }
}

impl Weight {
    /// Scales the weight by `part / whole`.
    fn share(self, part: u64, whole: u64) -> Self {
        let of = |number: u64| {
            let share = u128::from(number) * u128::from(part) / u128::from(whole.max(1));
            u64::try_from(share).unwrap_or(u64::MAX)
        };
        Self { rows: of(self.rows), bytes: of(self.bytes), load: of(self.load) }
    }
}

/// A segment of the key space that one shard owns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeySegment {
    /// The units in the segment.
    pub units: Units,
    /// The shard that owns the segment.
    pub owner: ShardId,
    /// The segment's size and load.
    pub weight: Weight,
}

/// The measured sizes of a colocation group. Its segments do not overlap.
#[derive(Clone, Debug)]
pub struct GroupSizes {
    /// The colocation group's id.
    pub group: GroupId,
    /// Its tables, as `database.table`.
    pub tables: Vec<String>,
    /// The types of the shard key columns.
    pub key_types: Vec<KeyType>,
    /// The current placement.
    pub placement: Placement,
    /// The segments, in key order.
    pub pieces: Vec<KeySegment>,
}

impl GroupSizes {
    /// Sets each segment's load from the sampled statements that accessed its keys.
    pub fn add_load(&mut self, samples: &[WeightedSample]) {
        let mut load = vec![0.0_f64; self.pieces.len()];
        let mut of_slot: HashMap<u16, usize> = HashMap::new();
        for (place, piece) in self.pieces.iter().enumerate() {
            if let Units::Slots(runs) = &piece.units {
                of_slot.extend(runs.iter().cloned().flatten().map(|slot| (slot, place)));
            }
        }
        for sample in samples {
            let reached = sample.transaction.statements.iter().flat_map(|one| &one.reached);
            for (_, keys) in reached.filter(|(group, _)| *group == self.group) {
                let places: BTreeSet<usize> = match keys {
                    SampledKeys::Slots(slots) => {
                        slots.iter().filter_map(|slot| of_slot.get(slot).copied()).collect()
                    }
                    SampledKeys::Keys(keys) => {
                        keys.iter().filter_map(|key| self.piece_of(key)).collect()
                    }
                    // These run on all shards, whatever the placement.
                    SampledKeys::All => continue,
                };
                for place in places {
                    load[place] += sample.weight;
                }
            }
        }
        for (piece, load) in self.pieces.iter_mut().zip(load) {
            piece.weight.load = load.round() as u64;
        }
    }

    fn piece_of(&self, key: &Key) -> Option<usize> {
        self.pieces.iter().position(|piece| piece.units.contains(key, &self.key_types))
    }

    /// Estimates the weight of `units`: slots pro rata, other overlapping segments in full.
    pub fn weight_of(&self, units: &Units) -> Weight {
        let mut sum = Weight::default();
        for piece in &self.pieces {
            match (&piece.units, units) {
                (Units::Slots(has), Units::Slots(wanted)) => {
                    let both = has.iter().flat_map(|has| wanted.iter().map(move |run| (has, run)));
                    let common = both.map(|(has, run)| {
                        let end = has.end.min(run.end);
                        u64::from(end.saturating_sub(has.start.max(run.start)))
                    });
                    let slots = has.iter().map(|run| run.len() as u64).sum();
                    sum += piece.weight.share(common.sum(), slots);
                }
                (
                    Units::Slots(_)
                    | Units::Interval { .. }
                    | Units::Values(_)
                    | Units::OtherValues { .. },
                    _,
                ) => {
                    if piece.units.overlaps(units, &self.key_types) {
                        sum += piece.weight;
                    }
                }
            }
        }
        sum
    }
}

/// Parses a key from user input or selected column values. Returns `None` if it is invalid.
pub fn key_of_texts(types: &[KeyType], texts: &[&[u8]]) -> Option<Key> {
    if types.len() != texts.len() {
        return None;
    }
    types.iter().zip(texts).map(|(key_type, text)| key::canonical_part(key_type, text)).collect()
}
