//! Decides the next transition of a database's guard. Pure and stateless: all state is in the
//! catalog and the metadata service, and each transition is a compare-and-set, so any number of
//! proxies may propose one concurrently.
//!
//! Lock checks are costly, so writes run them only while they can matter: from the first
//! distributed write on. That write waits until no proxy can have an unchecked write in flight.
//! Each proxy must have acknowledged the epoch (a statement holds its catalog until its response,
//! so no older state is in use there) or be fenced, which kills what it had sent. Likewise, writers
//! stop checking only once no distributed commit can be in progress and no lock remains.

use crate::rules::{Rule, Rules};
use shardline_model::{
    guard::{Guard, GuardState},
    id::{Epoch, Incarnation, ProxyId},
};
use std::time::Duration;

/// How long a guard stays on without a distributed commit.
pub const IDLE_AFTER: Duration = Duration::from_secs(3_600);
/// How long a distributed write waits for the guard before it fails. A longer wait would not help:
/// a proxy that cannot acknowledge may be waiting for this transaction's row locks.
pub const GUARD_WAIT_TIMEOUT: Duration = Duration::from_secs(2);

/// A live lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseHolder {
    /// The proxy that holds the lease.
    pub proxy: ProxyId,
    /// The oldest catalog that the proxy may still use; `None` if unknown.
    pub acknowledged: Option<Epoch>,
}

/// The observed state. The guard is read first, and the rest from a metadata service that has
/// reached the guard's epoch. A lease missing here therefore began after that epoch, and no lease
/// begins with an older catalog.
#[derive(Clone, Copy, Debug)]
pub struct GuardObservation<'a> {
    /// The guard's catalog entry; `None` if the guard is off.
    pub guard: Option<Guard>,
    /// Every live lease.
    pub holders: &'a [LeaseHolder],
    /// An incarnation whose lease has ended and that is not yet fenced on every shard, if any.
    pub unfenced: Option<Incarnation>,
    /// Whether a session is waiting to run a distributed write.
    pub wanted: bool,
    /// Whether there was no distributed commit for [`IDLE_AFTER`].
    pub idle: bool,
    /// The number of lock rows and prepared branches on all shards, counted after [`GuardStep::Count`]
    /// for this same guard entry; `None` if unknown.
    pub left: Option<u64>,
}

/// The next step for a guard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GuardStep {
    /// Do nothing.
    Stay,
    /// Propose this state, conditional on the observed entry; then observe again.
    Change(GuardState),
    /// Observe again later: a proxy may still be using an older state.
    Wait(Lagging),
    /// Count the locks and branches on all shards and decide again; on failure, retry later.
    Count,
}

/// What a transition is waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lagging {
    /// A proxy that has not acknowledged the epoch.
    Proxy(ProxyId),
    /// An incarnation that is not fenced yet.
    Incarnation(Incarnation),
}

/// Decides the next step for a guard.
pub fn next(seen: &GuardObservation<'_>, rules: Rules) -> GuardStep {
    let Some(guard) = seen.guard else {
        return if seen.wanted { GuardStep::Change(GuardState::Raising) } else { GuardStep::Stay };
    };
    match guard.state {
        GuardState::Off => GuardStep::Stay,
        // Proceed even if unwanted: locks may already exist, so Off must come after On.
        GuardState::Raising => match lagging(seen.holders, seen.unfenced, guard.since) {
            Some(lagging) if rules.keeps(Rule::GuardAfterAcknowledgement) => {
                GuardStep::Wait(lagging)
            }
            Some(_) | None => GuardStep::Change(GuardState::On),
        },
        GuardState::On if seen.idle && !seen.wanted => GuardStep::Change(GuardState::Lowering),
        GuardState::On => GuardStep::Stay,
        // Writers are still checking, so returning to On is always safe.
        GuardState::Lowering if seen.wanted => GuardStep::Change(GuardState::On),
        GuardState::Lowering => {
            match (lagging(seen.holders, seen.unfenced, guard.since), seen.left) {
                (Some(lagging), _) => GuardStep::Wait(lagging),
                (None, None) => GuardStep::Count,
                (None, Some(0)) => GuardStep::Change(GuardState::Off),
                (None, Some(_)) => GuardStep::Change(GuardState::On),
            }
        }
    }
}

/// Finds a proxy or incarnation that may still be using a catalog older than `since`.
pub(super) fn lagging(
    holders: &[LeaseHolder],
    unfenced: Option<Incarnation>,
    since: Epoch,
) -> Option<Lagging> {
    let behind = |holder: &&LeaseHolder| holder.acknowledged.is_none_or(|epoch| epoch < since);
    let holder = holders.iter().find(behind).map(|holder| Lagging::Proxy(holder.proxy));
    holder.or(unfenced.map(Lagging::Incarnation))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SINCE: Epoch = Epoch(7);

    fn holder(proxy: u32, acknowledged: Option<u64>) -> LeaseHolder {
        LeaseHolder { proxy: ProxyId(proxy), acknowledged: acknowledged.map(Epoch) }
    }

    /// All proxies have acknowledged, none is dead, and no session wants the guard.
    fn quiet(state: Option<GuardState>) -> GuardObservation<'static> {
        GuardObservation {
            guard: state.map(|state| Guard { state, since: SINCE }),
            holders: &[LeaseHolder { proxy: ProxyId(1), acknowledged: Some(SINCE) }],
            unfenced: None,
            wanted: false,
            idle: false,
            left: None,
        }
    }

    fn check(seen: GuardObservation<'_>, expected: GuardStep) {
        assert_eq!(next(&seen, Rules::default()), expected, "{seen:?}");
    }

    #[test]
    fn it_rises_for_who_wants_it_and_stays_while_it_is_used() {
        check(quiet(None), GuardStep::Stay);
        check(
            GuardObservation { wanted: true, ..quiet(None) },
            GuardStep::Change(GuardState::Raising),
        );
        for wanted in [false, true] {
            let raising = GuardObservation { wanted, ..quiet(Some(GuardState::Raising)) };
            check(raising, GuardStep::Change(GuardState::On));
            check(GuardObservation { wanted, ..quiet(Some(GuardState::On)) }, GuardStep::Stay);
        }
        check(
            GuardObservation { wanted: true, idle: true, ..quiet(Some(GuardState::On)) },
            GuardStep::Stay,
        );
    }

    #[test]
    fn it_waits_for_every_proxy_that_may_go_by_an_older_state() {
        for state in [GuardState::Raising, GuardState::Lowering] {
            let quiet = quiet(Some(state));
            for late in [holder(2, None), holder(2, Some(6))] {
                let holders = [holder(1, Some(8)), late];
                let lagging = Lagging::Proxy(ProxyId(2));
                let seen = GuardObservation { holders: &holders, left: Some(0), ..quiet };
                check(seen, GuardStep::Wait(lagging));
            }
            let dead = Incarnation(4);
            let seen = GuardObservation { unfenced: Some(dead), left: Some(0), ..quiet };
            check(seen, GuardStep::Wait(Lagging::Incarnation(dead)));
        }
    }

    #[test]
    fn it_goes_off_when_it_is_idle_and_nothing_is_left() {
        let idle = GuardObservation { idle: true, ..quiet(Some(GuardState::On)) };
        check(idle, GuardStep::Change(GuardState::Lowering));
        let lowering = quiet(Some(GuardState::Lowering));
        check(lowering, GuardStep::Count);
        check(GuardObservation { left: Some(0), ..lowering }, GuardStep::Change(GuardState::Off));
        check(GuardObservation { left: Some(1), ..lowering }, GuardStep::Change(GuardState::On));
        let wanted = GuardObservation { wanted: true, left: Some(0), ..lowering };
        check(wanted, GuardStep::Change(GuardState::On));
    }

    #[test]
    fn each_change_is_one_that_the_catalog_takes() {
        let states = [GuardState::Raising, GuardState::On, GuardState::Lowering];
        for state in [None].into_iter().chain(states.map(Some)) {
            for bits in 0..16_u8 {
                let seen = GuardObservation {
                    wanted: bits & 1 != 0,
                    idle: bits & 2 != 0,
                    left: (bits & 4 != 0).then_some(u64::from(bits & 8)),
                    ..quiet(state)
                };
                if let GuardStep::Change(to) = next(&seen, Rules::default()) {
                    assert!(to.may_follow(state.unwrap_or_default()), "{seen:?} -> {to}");
                }
            }
        }
    }
}
