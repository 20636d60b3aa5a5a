//! Balances key space segments across shards by weight, with little movement: overloaded shards
//! give segments to underloaded ones, and everything else stays.

use super::sizes::KeySegment;
use shardline_model::id::ShardId;
use std::collections::{BTreeMap, BTreeSet};

/// An imbalance of up to 1/`NEAR` of a shard's share is not worth a move.
const NEAR: u64 = 20;

/// Returns the new owner of each segment. Shards that are not in `shards` are drained. Each shard
/// ends up within the weight of the heaviest segment of the even share.
pub(super) fn balance(
    pieces: &[KeySegment],
    shards: &BTreeSet<ShardId>,
    weigh: impl Fn(&KeySegment) -> u64,
) -> Vec<ShardId> {
    let mut owners: Vec<ShardId> = pieces.iter().map(|piece| piece.owner).collect();
    let total: u64 = pieces.iter().map(&weigh).sum();
    let share = total / (shards.len() as u64).max(1);
    let mut has = weights(pieces, shards, &weigh);
    let mut homeless = Vec::new();
    if is_even_enough(pieces, &has, share, &weigh) {
        return owners;
    }
    // Iterate in reverse, so that the intervals a shard keeps stay contiguous.
    for (place, piece) in pieces.iter().enumerate().rev() {
        let weight = weigh(piece);
        match has.get_mut(&piece.owner) {
            None => homeless.push(place),
            // Move a segment if that brings its owner closer to the even share.
            Some(sum) if sum.saturating_sub(share) > weight / 2 && weight > 0 => {
                *sum -= weight;
                homeless.push(place);
            }
            Some(_) => {}
        }
    }
    assign_segments(pieces, &mut owners, homeless, has, &weigh);
    owners
}

/// Whether every segment is on an allowed shard and no imbalance is worth a move.
fn is_even_enough(
    pieces: &[KeySegment],
    has: &BTreeMap<ShardId, u64>,
    share: u64,
    weigh: impl Fn(&KeySegment) -> u64,
) -> bool {
    let heaviest = pieces.iter().map(weigh).max().unwrap_or(0);
    let near = (share / NEAR).max(heaviest.min(share / 4));
    pieces.iter().all(|piece| has.contains_key(&piece.owner))
        && has.values().all(|sum| sum.abs_diff(share) <= near)
}

/// Returns the new owners when `shard` is drained to `others` and nothing else moves.
pub(super) fn drain(
    pieces: &[KeySegment],
    shard: ShardId,
    others: &BTreeSet<ShardId>,
    weigh: impl Fn(&KeySegment) -> u64,
) -> Vec<ShardId> {
    let mut owners: Vec<ShardId> = pieces.iter().map(|piece| piece.owner).collect();
    let leaves = |(_, piece): &(usize, &KeySegment)| piece.owner == shard;
    let homeless = pieces.iter().enumerate().filter(leaves).map(|(place, _)| place).collect();
    let has = weights(pieces, others, &weigh);
    assign_segments(pieces, &mut owners, homeless, has, &weigh);
    owners
}

fn weights(
    pieces: &[KeySegment],
    shards: &BTreeSet<ShardId>,
    weigh: impl Fn(&KeySegment) -> u64,
) -> BTreeMap<ShardId, u64> {
    let mut has: BTreeMap<ShardId, u64> = shards.iter().map(|shard| (*shard, 0)).collect();
    for piece in pieces {
        if let Some(sum) = has.get_mut(&piece.owner) {
            *sum += weigh(piece);
        }
    }
    has
}

/// Assigns the `homeless` segments in contiguous runs, filling each shard up to its share.
fn assign_segments(
    pieces: &[KeySegment],
    owners: &mut [ShardId],
    mut homeless: Vec<usize>,
    mut has: BTreeMap<ShardId, u64>,
    weigh: impl Fn(&KeySegment) -> u64,
) {
    homeless.sort_unstable();
    let left: u64 = homeless.iter().map(|place| weigh(&pieces[*place])).sum();
    let level = level(has.values().copied().collect(), left);
    let gave: BTreeSet<ShardId> = homeless.iter().map(|place| pieces[*place].owner).collect();
    let mut taker: Option<ShardId> = None;
    for place in homeless {
        let weight = weigh(&pieces[place]);
        let room = |shard: &ShardId| has.get(shard).is_some_and(|sum| sum + weight / 2 <= level);
        if !taker.as_ref().is_some_and(room) {
            // On a tie, prefer a shard that gives nothing away.
            let order = |(shard, sum): &(&ShardId, &u64)| (**sum, gave.contains(shard), **shard);
            taker = has.iter().min_by_key(order).map(|(shard, _)| *shard);
        }
        // If no shard has room, leave the segment with its owner if that is allowed.
        let owner = pieces[place].owner;
        if !taker.as_ref().is_some_and(room) && has.get(&owner).is_some_and(|sum| *sum <= level) {
            taker = Some(owner);
        }
        let Some(shard) = taker else { return };
        owners[place] = shard;
        if let Some(sum) = has.get_mut(&shard) {
            *sum += weight;
        }
    }
}

/// Water-filling: returns the level that the lightest shards reach when `left` is added.
fn level(mut sums: Vec<u64>, left: u64) -> u64 {
    sums.sort_unstable();
    let mut poured = left;
    for (below, sum) in sums.iter().enumerate().map(|(at, sum)| (at as u64 + 1, *sum)) {
        let next = sums.get(below as usize).copied().unwrap_or(u64::MAX);
        let room = (next - sum).saturating_mul(below);
        if room >= poured {
            return sum + poured.div_ceil(below);
        }
        poured -= room;
    }
    0
}
