//! The leader's lease expiry tracking, as a pure state machine.
//!
//! Lease ownership is replicated, but renewal times exist only in the leader's memory, so a renewal
//! needs no log entry. An id still never has two holders, because:
//!
//! - A holder counts its TTL from when it *sent* a successful renewal. The leader responds only
//!   once a majority has confirmed its leadership *after* the renewal arrived.
//! - A leader waits for the TTL plus a margin for clock drift, counted from the last renewal that
//!   it received, or from the start of its term: renewals that an earlier leader confirmed were
//!   sent before that. Only durations on one machine are compared, never two machines' clocks.
//! - The leader revokes a lease with a log entry that is ignored in any other term, and refuses
//!   renewals from the moment it decides to revoke.

use crate::state::Lease;
use shardline_meta_client::rpc::{LeaseInstance, ProxyLoad};
use shardline_model::{
    id::{Epoch, ProxyId},
    version::ClusterVersion,
};
use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

/// The leader's view of all leases in one term.
#[derive(Debug)]
pub(crate) struct LeaseBoard {
    /// The lease TTL plus the margin.
    patience: Duration,
    term: u64,
    seen: BTreeMap<ProxyId, LeaseTimer>,
}

#[derive(Debug)]
struct LeaseTimer {
    instance: LeaseInstance,
    /// The last renewal, or when this leader first observed the lease.
    at: Instant,
    /// The last renewal in this term, if any.
    renewal: Option<Renewal>,
    /// Whether the lease is being revoked.
    ending: bool,
}

/// What a proxy reports with each renewal.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RenewalReport {
    /// The oldest epoch that the proxy still uses.
    pub(crate) acknowledged: Epoch,
    /// The oldest epoch under which the proxy may still admit commits.
    pub(crate) admits_by: Epoch,
    /// The newest epoch whose schema holds its statements respect.
    pub(crate) schema_acknowledged: Epoch,
    /// The proxy's client load and latency.
    pub(crate) load: ProxyLoad,
    /// The newest cluster version that the proxy supports.
    pub(crate) version: ClusterVersion,
}

/// A renewal's report and arrival time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Renewal {
    pub(crate) said: RenewalReport,
    pub(crate) at: Instant,
}

impl LeaseBoard {
    /// Creates a board for leases of duration `ttl`. The margin is 10% of it, at least 100 ms.
    pub(crate) fn new(ttl: Duration) -> Self {
        let margin = (ttl / 10).max(Duration::from_millis(100));
        Self { patience: ttl + margin, term: 0, seen: BTreeMap::new() }
    }

    /// Records that this node leads in `term`. A new term restarts every lease's timeout.
    pub(crate) fn lead(&mut self, term: u64) {
        if self.term != term {
            self.term = term;
            self.seen.clear();
        }
    }

    /// Records a renewal in the current term; returns false if the lease is being revoked. The
    /// caller must have confirmed its leadership and that the instance holds the id.
    pub(crate) fn renew(
        &mut self,
        now: Instant,
        proxy: ProxyId,
        instance: LeaseInstance,
        said: RenewalReport,
    ) -> bool {
        let seen = self.seen.entry(proxy).or_insert_with(|| LeaseTimer::first(now, instance));
        if seen.instance != instance {
            *seen = LeaseTimer::first(now, instance);
        }
        if !seen.ending {
            seen.at = now;
            seen.renewal = Some(Renewal { said, at: now });
        }
        !seen.ending
    }

    /// Returns the held leases that have expired. Their renewals are refused for the rest of this
    /// term, and each call returns them again until they are removed from `held`.
    pub(crate) fn due(
        &mut self,
        now: Instant,
        held: &BTreeMap<ProxyId, Lease>,
    ) -> Vec<(ProxyId, LeaseInstance)> {
        self.seen.retain(|proxy, seen| {
            held.get(proxy).is_some_and(|lease| lease.instance == seen.instance)
        });
        let mut due = Vec::new();
        for (&proxy, lease) in held {
            let seen = self.seen.entry(proxy);
            let seen = seen.or_insert_with(|| LeaseTimer::first(now, lease.instance));
            if now.saturating_duration_since(seen.at) >= self.patience {
                seen.ending = true;
                due.push((proxy, lease.instance));
            }
        }
        due
    }

    /// Returns the holder's last renewal in this term.
    pub(crate) fn renewal(&self, proxy: ProxyId, instance: LeaseInstance) -> Option<Renewal> {
        let seen = self.seen.get(&proxy).filter(|seen| seen.instance == instance);
        seen.and_then(|seen| seen.renewal)
    }
}

impl LeaseTimer {
    fn first(now: Instant, instance: LeaseInstance) -> Self {
        Self { instance, at: now, renewal: None, ending: false }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shardline_meta_client::ProxyRegistration;
    use shardline_model::id::Incarnation;

    const TTL: Duration = Duration::from_secs(10);
    const PROXY: ProxyId = ProxyId(1);
    const HOLDER: LeaseInstance = LeaseInstance(7);

    fn held(instance: LeaseInstance) -> BTreeMap<ProxyId, Lease> {
        let registration = ProxyRegistration { address: String::new(), version: String::new() };
        BTreeMap::from([(PROXY, Lease { incarnation: Incarnation(1), instance, registration })])
    }

    fn epochs(epoch: u64) -> RenewalReport {
        let load = ProxyLoad::default();
        RenewalReport {
            acknowledged: Epoch(epoch),
            admits_by: Epoch(epoch),
            schema_acknowledged: Epoch(0),
            load,
            version: ClusterVersion::CURRENT,
        }
    }

    fn board() -> LeaseBoard {
        let mut board = LeaseBoard::new(TTL);
        board.lead(1);
        board
    }

    #[test]
    fn a_silent_holder_is_due_after_the_whole_time_and_refused_from_then_on() {
        let (mut board, start) = (board(), Instant::now());
        assert!(board.renew(start, PROXY, HOLDER, epochs(3)));
        assert!(board.due(start + TTL, &held(HOLDER)).is_empty());
        assert_eq!(board.due(start + TTL * 2, &held(HOLDER)), [(PROXY, HOLDER)]);
        assert!(!board.renew(start + TTL * 2, PROXY, HOLDER, epochs(3)));
        assert_eq!(board.due(start + TTL * 2, &held(HOLDER)), [(PROXY, HOLDER)]);
    }

    #[test]
    fn a_new_term_gives_every_holder_the_whole_time_again() {
        let (mut board, start) = (board(), Instant::now());
        board.renew(start, PROXY, HOLDER, epochs(3));
        let later = start + TTL * 5;
        board.lead(2);
        assert!(board.due(later, &held(HOLDER)).is_empty());
        assert!(board.renewal(PROXY, HOLDER).is_none());
        assert!(board.due(later + TTL, &held(HOLDER)).is_empty());
        assert_eq!(board.due(later + TTL * 2, &held(HOLDER)), [(PROXY, HOLDER)]);
    }

    #[test]
    fn the_next_holder_of_an_id_starts_afresh() {
        let (mut board, start) = (board(), Instant::now());
        board.renew(start, PROXY, HOLDER, epochs(3));
        let late = start + TTL * 2;
        assert_eq!(board.due(late, &held(HOLDER)).len(), 1);
        let next = LeaseInstance(8);
        assert!(board.due(late, &held(next)).is_empty());
        assert!(board.renew(late, PROXY, next, epochs(4)));
        assert!(board.renewal(PROXY, HOLDER).is_none());
        assert_eq!(board.renewal(PROXY, next).map(|it| it.said.acknowledged), Some(Epoch(4)));
    }
}
