//! Rebalance goals, and the placement that meets each with the least data movement.

use super::{
    PlanError, balance, balance_slots,
    sizes::{GroupSizes, KeySegment},
};
use serde::{Deserialize, Serialize};
use shardline_model::{
    hash,
    id::ShardId,
    key::{Key, KeyPart, KeyType},
    placement::{Placement, SLOTS, Units, compare_keys},
};
use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
};

/// The measure by which shards are balanced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Measure {
    /// Slot count; range and list placements use the row count instead.
    #[default]
    Slots,
    /// Row count.
    Rows,
    /// Size in bytes.
    Bytes,
    /// Number of statements.
    Load,
}

/// The goal of a rebalance, for one colocation group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Goal {
    /// Balance the data across some shards, and drain all others.
    Balance {
        /// The shards that hold the data afterwards.
        onto: BTreeSet<ShardId>,
        /// The measure to balance by.
        by: Measure,
    },
    /// Move all data off one shard; data on other shards stays in place.
    Drain {
        /// The shard to drain.
        shard: ShardId,
        /// The shards that may receive its data.
        onto: BTreeSet<ShardId>,
    },
    /// Move specific units to a shard.
    Move {
        /// The units to move.
        units: Units,
        /// The target shard.
        to: ShardId,
    },
    /// Move the smallest unit that contains one key to a shard: its slot (hash), a single-key
    /// interval (range), or the value (list).
    Isolate {
        /// The key to isolate.
        key: Key,
        /// The target shard.
        to: ShardId,
    },
    /// Split an interval at a key, and move the upper part to a shard.
    Split {
        /// The first key of the upper part.
        at: Key,
        /// The upper part's shard.
        to: ShardId,
    },
    /// Merge an interval into the one below it, moving it to that interval's owner.
    Merge {
        /// Any key in the upper interval.
        at: Key,
    },
}

impl Goal {
    /// Returns the placement that meets the goal.
    ///
    /// # Errors
    /// The goal is not possible for the current placement.
    pub fn placement(&self, sizes: &GroupSizes) -> Result<Placement, PlanError> {
        let mut placement = sizes.placement.clone();
        match self {
            Goal::Balance { onto, .. } | Goal::Drain { onto, .. } if onto.is_empty() => {
                return Err(PlanError::NoShards);
            }
            Goal::Balance { onto, by } => match (&sizes.placement, by) {
                (Placement::Hash(map), Measure::Slots) => {
                    return Ok(Placement::Hash(balance_slots(map, onto)?));
                }
                (Placement::Hash(_) | Placement::Range(_) | Placement::List(_), _) => {
                    let owners = balance::balance(&sizes.pieces, onto, |piece| weight(piece, *by));
                    assign_owners(&mut placement, sizes, &owners)?;
                }
            },
            Goal::Drain { shard, onto } => {
                let owners = balance::drain(&sizes.pieces, *shard, onto, |piece| {
                    // Distribute empty segments too.
                    weight(piece, Measure::Slots).max(1)
                });
                assign_owners(&mut placement, sizes, &owners)?;
            }
            Goal::Move { units, to } => placement.assign(units, &sizes.key_types, *to)?,
            Goal::Isolate { key, to } => {
                let units = smallest_units(key, sizes)?;
                placement.assign(&units, &sizes.key_types, *to)?;
            }
            Goal::Split { at, to } => {
                let IntervalBounds { end, .. } = interval(sizes, at, "splitting")?;
                let units = Units::Interval { start: Some(at.clone()), end };
                placement.assign(&units, &sizes.key_types, *to)?;
            }
            Goal::Merge { at } => {
                let IntervalBounds { start, end, below } = interval(sizes, at, "merging")?;
                let units = Units::Interval { start, end };
                let below = below.ok_or(PlanError::NothingBelow)?;
                placement.assign(&units, &sizes.key_types, below)?;
            }
        }
        Ok(placement)
    }
}

fn weight(piece: &KeySegment, by: Measure) -> u64 {
    match (by, &piece.units) {
        (Measure::Slots, Units::Slots(runs)) => runs.iter().map(|run| run.len() as u64).sum(),
        (
            Measure::Slots | Measure::Rows,
            Units::Slots(_) | Units::Interval { .. } | Units::Values(_) | Units::OtherValues { .. },
        ) => piece.weight.rows,
        (Measure::Bytes, _) => piece.weight.bytes,
        (Measure::Load, _) => piece.weight.load,
    }
}

fn assign_owners(
    placement: &mut Placement,
    sizes: &GroupSizes,
    owners: &[ShardId],
) -> Result<(), PlanError> {
    // Assign all slots of an owner at once: each assignment rebuilds the map.
    let mut slots: BTreeMap<ShardId, Vec<std::ops::Range<u16>>> = BTreeMap::new();
    for (piece, owner) in sizes.pieces.iter().zip(owners) {
        match &piece.units {
            _ if piece.owner == *owner => {}
            Units::Slots(runs) => slots.entry(*owner).or_default().extend(runs.iter().cloned()),
            Units::Interval { .. } | Units::Values(_) | Units::OtherValues { .. } => {
                placement.assign(&piece.units, &sizes.key_types, *owner)?;
            }
        }
    }
    for (owner, runs) in slots {
        placement.assign(&Units::Slots(merge_runs(runs)), &sizes.key_types, owner)?;
    }
    Ok(())
}

/// Sorts slot ranges and merges those that are adjacent or overlap.
fn merge_runs(mut runs: Vec<std::ops::Range<u16>>) -> Vec<std::ops::Range<u16>> {
    runs.sort_unstable_by_key(|run| run.start);
    let mut all: Vec<std::ops::Range<u16>> = Vec::new();
    for run in runs {
        match all.last_mut() {
            Some(last) if last.end >= run.start => last.end = last.end.max(run.end),
            Some(_) | None => all.push(run),
        }
    }
    all
}

/// Returns the smallest units that contain `key`.
fn smallest_units(key: &Key, sizes: &GroupSizes) -> Result<Units, PlanError> {
    let types = &sizes.key_types;
    match &sizes.placement {
        Placement::Hash(_) => {
            let slot = hash::slot_of(key, types).0;
            Ok(Units::Slots(std::iter::once(slot..(slot + 1).min(SLOTS)).collect()))
        }
        Placement::List(_) => Ok(Units::Values(vec![key.clone()])),
        Placement::Range(_) => {
            let next = types
                .last()
                .zip(key.last())
                .and_then(|(last_type, last)| next(last_type, last))
                .ok_or(PlanError::OtherFunction {
                    wanted: "isolating the maximum key value, or a string, binary or temporal key,",
                    function: "HASH or LIST",
                })?;
            let mut end = key.clone();
            if let Some(last) = end.last_mut() {
                *last = next;
            }
            Ok(Units::Interval { start: Some(key.clone()), end: Some(end) })
        }
    }
}

/// Returns the successor of a value, if its type has one.
fn next(key_type: &KeyType, part: &KeyPart) -> Option<KeyPart> {
    let next = match part {
        KeyPart::Integer(value) => KeyPart::Integer(value.checked_add(1)?),
        KeyPart::Decimal(value) => KeyPart::Decimal(value.checked_add(1)?),
        KeyPart::Text(_) | KeyPart::Collated(..) | KeyPart::Bytes(_) | KeyPart::Temporal(_) => {
            return None;
        }
    };
    key_type.holds(&next).then_some(next)
}

/// An interval, and the owner of the one below.
struct IntervalBounds {
    start: Option<Key>,
    end: Option<Key>,
    below: Option<ShardId>,
}

/// Returns the interval that contains `key`.
fn interval(
    sizes: &GroupSizes,
    key: &Key,
    wanted: &'static str,
) -> Result<IntervalBounds, PlanError> {
    let Placement::Range(intervals) = &sizes.placement else {
        return Err(PlanError::OtherFunction { wanted, function: "RANGE" });
    };
    let (mut start, mut below) = (None, None);
    for one in intervals {
        let ends_above = one
            .less_than
            .as_ref()
            .is_none_or(|end| compare_keys(key, end, &sizes.key_types) == Ordering::Less);
        if ends_above {
            return Ok(IntervalBounds { start, end: one.less_than.clone(), below });
        }
        start.clone_from(&one.less_than);
        below = Some(one.shard);
    }
    Err(PlanError::NoOwner)
}
