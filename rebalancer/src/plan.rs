//! The rebalance planner: derives a new placement from the current sizes and a goal, and the fewest
//! moves between two placements. Deterministic and without I/O.

mod balance;
pub mod forecast;
pub mod goal;
pub mod plan_document;
pub mod sizes;

pub use forecast::{Forecast, WeightedSample};
pub use goal::{Goal, Measure};
pub use plan_document::{PlannedMove, RebalancePlan};
pub use sizes::{GroupSizes, KeySegment, Weight};

use shardline_model::{
    id::ShardId,
    key::{Key, KeyType},
    placement::{ListMap, Placement, RangeUnit, SLOTS, SlotMap, Units, UnitsError, compare_keys},
};
use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

/// Units of one placement that go from one shard to another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// The units to move.
    pub units: Units,
    /// The current owner.
    pub from: ShardId,
    /// The new owner.
    pub to: ShardId,
}

/// Why a rebalance cannot be planned.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlanError {
    /// The sharding function changes, which requires resharding.
    #[error("the placements use different sharding functions; reshard the table instead")]
    FunctionChanges,
    /// Keys that currently have an owner would have none.
    #[error("some keys on shard {from} would have no owner")]
    OwnerLost {
        /// The current owner of those keys.
        from: ShardId,
    },
    /// There is no target shard.
    #[error("no target shard is available for the data")]
    NoShards,
    /// The units do not fit the placement.
    #[error("the units do not match the table's placement: {0}")]
    Units(#[from] UnitsError),
    /// The goal requires a different sharding function.
    #[error("{wanted} requires a table sharded by {function}")]
    OtherFunction {
        /// The requested operation.
        wanted: &'static str,
        /// The sharding functions that support it.
        function: &'static str,
    },
    /// The key has no owner.
    #[error("no shard owns that key")]
    NoOwner,
    /// The lowest interval has none below it.
    #[error("cannot merge the lowest range: there is no range below it")]
    NothingBelow,
}

/// Returns the moves from one placement to another. Every key whose owner changes is in exactly one
/// move, and no other key is in any. `types` are the group's key types.
///
/// # Errors
/// The sharding function changes, or keys would lose their owner.
pub fn compute_moves(
    from: &Placement,
    to: &Placement,
    types: &[KeyType],
) -> Result<Vec<Move>, PlanError> {
    match (from, to) {
        (Placement::Hash(from), Placement::Hash(to)) => Ok(slot_moves(from, to)),
        (Placement::Range(from), Placement::Range(to)) => interval_moves(from, to, types),
        (Placement::List(from), Placement::List(to)) => value_moves(from, to),
        (Placement::Hash(_) | Placement::Range(_) | Placement::List(_), _) => {
            Err(PlanError::FunctionChanges)
        }
    }
}

/// Balances slots across `shards`, moving as few as possible: each shard keeps its slots up to its
/// share, and the surplus fills the rest. Growing from n to n+1 shards moves 1/(n+1) of the slots.
/// A shard that is not in `shards` is drained.
///
/// # Errors
/// [`PlanError::NoShards`] if `shards` is empty.
pub fn balance_slots(from: &SlotMap, shards: &BTreeSet<ShardId>) -> Result<SlotMap, PlanError> {
    if shards.is_empty() {
        return Err(PlanError::NoShards);
    }
    let mut owners = from.owners();
    let mut missing = shares(&owners, shards);
    let mut kept: BTreeMap<ShardId, usize> = missing.clone();
    let mut homeless = Vec::new();
    for (slot, owner) in owners.iter().enumerate() {
        match kept.get_mut(owner) {
            Some(room) if *room > 0 => {
                *room -= 1;
                if let Some(missing) = missing.get_mut(owner) {
                    *missing -= 1;
                }
            }
            Some(_) | None => homeless.push(slot),
        }
    }
    let takers = missing.iter().flat_map(|(shard, count)| std::iter::repeat_n(*shard, *count));
    for (slot, shard) in homeless.into_iter().zip(takers) {
        owners[slot] = shard;
    }
    SlotMap::from_owners(&owners).ok_or(PlanError::NoShards)
}

/// Returns each shard's target slot count. The remainder goes to the shards that currently have the
/// most slots, to avoid moving it.
fn shares(owners: &[ShardId], shards: &BTreeSet<ShardId>) -> BTreeMap<ShardId, usize> {
    let mut have: BTreeMap<ShardId, usize> = shards.iter().map(|shard| (*shard, 0)).collect();
    for owner in owners {
        if let Some(count) = have.get_mut(owner) {
            *count += 1;
        }
    }
    let (share, odd) = (owners.len() / shards.len(), owners.len() % shards.len());
    let mut by_size: Vec<(ShardId, usize)> = have.into_iter().collect();
    by_size.sort_by_key(|(shard, count)| (std::cmp::Reverse(*count), *shard));
    let share_of = |(index, (shard, _)): (usize, &(ShardId, usize))| {
        (*shard, share + usize::from(index < odd))
    };
    by_size.iter().enumerate().map(share_of).collect()
}

fn slot_moves(from: &SlotMap, to: &SlotMap) -> Vec<Move> {
    let mut by_pair: BTreeMap<(ShardId, ShardId), Vec<Range<u16>>> = BTreeMap::new();
    for (slot, (from, to)) in (0..SLOTS).zip(from.owners().into_iter().zip(to.owners())) {
        if from == to {
            continue;
        }
        let runs = by_pair.entry((from, to)).or_default();
        match runs.last_mut() {
            Some(run) if run.end == slot => run.end = slot + 1,
            Some(_) | None => runs.push(slot..slot + 1),
        }
    }
    by_pair
        .into_iter()
        .map(|((from, to), runs)| Move { units: Units::Slots(runs), from, to })
        .collect()
}

/// Compares exclusive upper bounds; `None` (MAXVALUE) sorts last.
fn compare_ends(left: Option<&Key>, right: Option<&Key>, types: &[KeyType]) -> Ordering {
    match (left, right) {
        (Some(left), Some(right)) => compare_keys(left, right, types),
        (Some(_), None) => Ordering::Less,
        (None, Some(_)) => Ordering::Greater,
        (None, None) => Ordering::Equal,
    }
}

fn interval_moves(
    from: &[RangeUnit],
    to: &[RangeUnit],
    types: &[KeyType],
) -> Result<Vec<Move>, PlanError> {
    let mut moves: Vec<Move> = Vec::new();
    let mut start: Option<Key> = None;
    let (mut from, mut to) = (from.iter().peekable(), to.iter().peekable());
    while let Some(old) = from.peek() {
        let Some(new) = to.peek() else { return Err(PlanError::OwnerLost { from: old.shard }) };
        let order = compare_ends(old.less_than.as_ref(), new.less_than.as_ref(), types);
        let end = if order == Ordering::Greater { &new.less_than } else { &old.less_than };
        if old.shard != new.shard {
            push_interval(&mut moves, (start.take(), end.clone()), old.shard, new.shard);
        }
        start.clone_from(end);
        if order != Ordering::Greater {
            from.next();
        }
        if order != Ordering::Less {
            to.next();
        }
    }
    Ok(moves)
}

/// Appends an interval, merging it into the last move if they are adjacent.
fn push_interval(
    moves: &mut Vec<Move>,
    (start, end): (Option<Key>, Option<Key>),
    from: ShardId,
    to: ShardId,
) {
    if let Some(last) = moves.last_mut()
        && (last.from, last.to) == (from, to)
        && let Units::Interval { end: last_end, .. } = &mut last.units
        && last_end.is_some()
        && *last_end == start
    {
        *last_end = end;
        return;
    }
    moves.push(Move { units: Units::Interval { start, end }, from, to });
}

fn value_moves(from: &ListMap, to: &ListMap) -> Result<Vec<Move>, PlanError> {
    let mut by_pair: BTreeMap<(ShardId, ShardId), Vec<Key>> = BTreeMap::new();
    let listed: BTreeSet<&Key> = from.values.keys().chain(to.values.keys()).collect();
    for key in &listed {
        let old = from.values.get(*key).copied().or(from.default);
        let new = to.values.get(*key).copied().or(to.default);
        if let Some(pair) = changed(old, new)? {
            by_pair.entry(pair).or_default().push((*key).clone());
        }
    }
    let mut moves: Vec<Move> = by_pair
        .into_iter()
        .map(|((from, to), keys)| Move { units: Units::Values(keys), from, to })
        .collect();
    if let Some((from, to)) = changed(from.default, to.default)? {
        let but = listed.into_iter().cloned().collect();
        moves.push(Move { units: Units::OtherValues { but }, from, to });
    }
    Ok(moves)
}

/// Returns the old and new owner if they differ. Keys without an owner have no rows to move.
fn changed(
    old: Option<ShardId>,
    new: Option<ShardId>,
) -> Result<Option<(ShardId, ShardId)>, PlanError> {
    match (old, new) {
        (Some(old), Some(new)) => Ok((old != new).then_some((old, new))),
        (Some(old), None) => Err(PlanError::OwnerLost { from: old }),
        (None, _) => Ok(None),
    }
}

#[cfg(test)]
mod tests;
