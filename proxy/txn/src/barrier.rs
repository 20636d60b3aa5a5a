//! The commit barrier: the requester's next step, and how long a blocked statement waits. Pure and
//! stateless: all state is in the catalog and the metadata service.
//!
//! While the barrier is up and every proxy admits commits by a catalog that contains it, every
//! commit still in progress was requested earlier. Those commits are all concurrent, so snapshots
//! opened now may include any subset of them without violating real-time order. See
//! `docs/internals/commit-protocol.md` for the proof. No clock is trusted: a waiter that times out
//! releases the barrier with a compare-and-set that fails on any other barrier. The requester ends
//! it with the same change, and only that change's success proves that it was up throughout.

use crate::{
    guard::{Lagging, LeaseHolder, lagging},
    rules::{Rule, Rules},
};
use shardline_model::{
    barrier::Barrier,
    id::{Epoch, Incarnation},
};
use std::time::Duration;

/// How long a statement waits behind one barrier before releasing it.
pub const RELEASE_AFTER: Duration = Duration::from_millis(500);
/// Maximum total wait behind barriers; reached only if they cannot be released.
pub const HELD_MAX: Duration = Duration::from_secs(3);
/// How long a requester waits for all proxies to enforce its barrier. Together with [`OPEN_WITHIN`]
/// it is less than [`RELEASE_AFTER`], so waiters seldom release a barrier.
pub const CLOSE_WITHIN: Duration = Duration::from_millis(200);
/// How long opening the snapshots under a barrier may take.
pub const OPEN_WITHIN: Duration = Duration::from_millis(250);
/// Delay after a barrier before the next is requested, so that blocked statements can run.
pub const REST: Duration = Duration::from_millis(10);
/// The delay for the proxy that requested the last barrier; longer, so that others go first.
pub const OWN_REST: Duration = Duration::from_millis(20);

/// The observed state. The barrier is read first, and the rest from a metadata service that has
/// reached its epoch. A lease missing here therefore began later, with a catalog at least as new.
#[derive(Clone, Copy, Debug)]
pub struct BarrierObservation<'a> {
    /// The epoch at which this requester last gave up a barrier on a lagging proxy; 0 if never.
    pub in_vain: Epoch,
    /// The catalog's barrier, if any.
    pub barrier: Option<Barrier>,
    /// Every live lease, with the epoch by which its proxy admits commits.
    pub holders: &'a [LeaseHolder],
    /// An incarnation whose lease has ended and that is not yet fenced on every shard, if any.
    pub unfenced: Option<Incarnation>,
}

/// A requester's next step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BarrierStep {
    /// Another barrier is up; wait for it to end.
    Queue,
    /// Wait: this proxy or incarnation might not block its commits. If the requester's barrier is
    /// not up yet, the wait blocks no statements.
    Wait(Lagging),
    /// Request the barrier.
    Raise,
    /// Open the snapshots, then end the barrier.
    Open,
    /// The requester's barrier was released by a waiter.
    Lost,
}

/// Decides the next step. `mine` is the epoch of the requester's own barrier, if it raised one.
pub fn next(seen: &BarrierObservation<'_>, mine: Option<Epoch>, rules: Rules) -> BarrierStep {
    let lagging = |since| lagging(seen.holders, seen.unfenced, since);
    match (mine, seen.barrier) {
        (None, Some(_)) => BarrierStep::Queue,
        // A proxy that still lags behind that epoch would not enforce a new barrier either.
        (None, None) => lagging(seen.in_vain).map_or(BarrierStep::Raise, BarrierStep::Wait),
        (Some(mine), Some(Barrier { since, .. })) if since == mine => match lagging(mine) {
            Some(lagging) if rules.keeps(Rule::BarrierBeforeSnapshots) => {
                BarrierStep::Wait(lagging)
            }
            Some(_) | None => BarrierStep::Open,
        },
        (Some(_), Some(_) | None) => BarrierStep::Lost,
    }
}

/// Whether the snapshots are consistent: all were opened before the requester began to end the
/// barrier, and the barrier was still up when it did.
pub fn snapshots_are_valid(opened_in_time: bool, ended: bool, rules: Rules) -> bool {
    opened_in_time && (ended || !rules.keeps(Rule::BarrierStoodToTheEnd))
}

/// The next step of a statement that the catalog blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BlockedAction {
    /// Wait at most this long, then check again.
    Wait(Duration),
    /// Release the block, if it is still the same one.
    Release,
    /// Fail the statement.
    GiveUp,
}

/// Decides the next step from the time spent behind the current block and behind all blocks.
pub fn blocked_action(behind_this: Duration, in_all: Duration) -> BlockedAction {
    if in_all >= HELD_MAX {
        return BlockedAction::GiveUp;
    }
    match RELEASE_AFTER.checked_sub(behind_this) {
        None | Some(Duration::ZERO) => BlockedAction::Release,
        Some(left) => BlockedAction::Wait(left.min(HELD_MAX - in_all)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shardline_model::id::ProxyId;

    const BARRIER: Barrier = Barrier { by: Incarnation(3), since: Epoch(7) };

    fn holder(proxy: u32, admits_by: u64) -> LeaseHolder {
        LeaseHolder { proxy: ProxyId(proxy), acknowledged: Some(Epoch(admits_by)) }
    }

    fn check(
        barrier: Option<Barrier>,
        holders: &[LeaseHolder],
        unfenced: Option<Incarnation>,
        mine: Option<u64>,
        expected: BarrierStep,
    ) {
        let seen = BarrierObservation { in_vain: Epoch(8), barrier, holders, unfenced };
        assert_eq!(next(&seen, mine.map(Epoch), Rules::default()), expected, "{seen:?}");
    }

    #[test]
    fn it_is_asked_for_when_none_stands_and_all_follow() {
        check(None, &[holder(1, 8), holder(2, 9)], None, None, BarrierStep::Raise);
        check(Some(BARRIER), &[holder(1, 8)], None, None, BarrierStep::Queue);
        let late = BarrierStep::Wait(Lagging::Proxy(ProxyId(2)));
        check(None, &[holder(1, 8), holder(2, 7)], None, None, late);
        let dead = Incarnation(2);
        check(
            None,
            &[holder(1, 8)],
            Some(dead),
            None,
            BarrierStep::Wait(Lagging::Incarnation(dead)),
        );
    }

    #[test]
    fn snapshots_wait_for_every_proxy_that_may_admit_a_commit() {
        check(Some(BARRIER), &[holder(1, 7), holder(2, 8)], None, Some(7), BarrierStep::Open);
        let late = BarrierStep::Wait(Lagging::Proxy(ProxyId(2)));
        check(Some(BARRIER), &[holder(1, 7), holder(2, 6)], None, Some(7), late);
        let unknown = LeaseHolder { proxy: ProxyId(2), acknowledged: None };
        check(Some(BARRIER), &[unknown], None, Some(7), late);
        let dead = Incarnation(2);
        let fenced_first = BarrierStep::Wait(Lagging::Incarnation(dead));
        check(Some(BARRIER), &[holder(1, 7)], Some(dead), Some(7), fenced_first);
    }

    #[test]
    fn what_was_taken_away_is_lost_also_when_another_stands() {
        check(None, &[holder(1, 9)], None, Some(7), BarrierStep::Lost);
        check(Some(BARRIER), &[holder(1, 9)], None, Some(5), BarrierStep::Lost);
    }

    #[test]
    fn waiting_has_an_end() {
        let ms = Duration::from_millis;
        assert_eq!(blocked_action(ms(0), ms(0)), BlockedAction::Wait(RELEASE_AFTER));
        assert_eq!(blocked_action(ms(100), ms(2_900)), BlockedAction::Wait(ms(100)));
        assert_eq!(blocked_action(RELEASE_AFTER, RELEASE_AFTER), BlockedAction::Release);
        assert_eq!(blocked_action(ms(700), ms(700)), BlockedAction::Release);
        assert_eq!(blocked_action(ms(10), HELD_MAX), BlockedAction::GiveUp);
        assert!(CLOSE_WITHIN + OPEN_WITHIN < RELEASE_AFTER && RELEASE_AFTER < HELD_MAX);
    }
}
