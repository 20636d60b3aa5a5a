//! Queries anchors for the decisions of transactions that are visible in a read's snapshot.

use crate::Distributed;
use shardline_model::id::ShardId;
use shardline_txn::{
    outcome::{Decision, DecisionState, ReadVerdict, read_verdict},
    xid::Xid,
};
use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

/// How long a read waits for decisions and for consistent snapshots.
pub(crate) const READ_TIMEOUT: Duration = Duration::from_secs(3);
/// Backoff bounds for polling.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(20);
/// Maximum number of decisions read by one query.
const AT_ONCE: usize = 32;

/// Exponential backoff with a deadline.
#[derive(Clone, Debug)]
pub struct DeadlineBackoff {
    until: Instant,
    pause: Duration,
}

impl DeadlineBackoff {
    /// Starts a backoff that ends [`READ_TIMEOUT`] from now.
    pub fn start() -> Self {
        Self::until(Instant::now() + READ_TIMEOUT)
    }

    /// Starts a backoff that ends at `until`.
    pub fn until(until: Instant) -> Self {
        DeadlineBackoff { until, pause: PAUSE_MIN }
    }

    /// Sleeps for the next interval. Returns false if the deadline has passed.
    pub async fn pause(&mut self) -> bool {
        if Instant::now() >= self.until {
            return false;
        }
        tokio::time::sleep(self.pause).await;
        self.pause = (self.pause * 2).min(PAUSE_MAX);
        true
    }
}

/// A transaction that is visible in a snapshot, and its anchor if that is visible too.
pub type VisibleTxn = (Xid, Option<ShardId>);

impl Distributed {
    /// Decides whether a snapshot that contains rows of these transactions may be read.
    pub(crate) async fn read_verdict(&self, met: &[VisibleTxn]) -> ReadVerdict {
        let mut asked = Vec::with_capacity(met.len());
        for (xid, anchor) in met {
            match (self.ledgers.decision(*xid), anchor) {
                (Some(Decision::Committed), _) => {}
                (Some(Decision::Aborted), _) | (None, None) => return ReadVerdict::Reopen,
                (None, Some(anchor)) => asked.push((*xid, *anchor)),
            }
        }
        let standings = self.standings(&asked).await;
        let verdicts = standings.into_iter().map(|standing| match standing {
            Some(standing) => read_verdict(standing),
            // The anchor may respond shortly.
            None => ReadVerdict::Wait,
        });
        // Reopen overrides Wait: compensated rows never become valid.
        verdicts.fold(ReadVerdict::Valid, |all, one| match (all, one) {
            (ReadVerdict::Reopen, _) | (_, ReadVerdict::Reopen) => ReadVerdict::Reopen,
            (ReadVerdict::Wait, _) | (_, ReadVerdict::Wait) => ReadVerdict::Wait,
            (ReadVerdict::Valid, ReadVerdict::Valid) => ReadVerdict::Valid,
        })
    }

    /// Waits for the decisions. Returns [`ReadVerdict::Wait`] only on timeout.
    pub async fn decided(&self, met: &[VisibleTxn], patience: &mut DeadlineBackoff) -> ReadVerdict {
        loop {
            match self.read_verdict(met).await {
                ReadVerdict::Wait if patience.pause().await => {}
                verdict => return verdict,
            }
        }
    }

    /// Returns those of `asked` that have committed.
    pub async fn committed(&self, asked: &[(Xid, ShardId)]) -> Vec<Xid> {
        self.filter_by_state(asked, DecisionState::Committed).await
    }

    /// Returns those of `asked` that have aborted.
    pub async fn aborted(&self, asked: &[&(Xid, ShardId)]) -> Vec<Xid> {
        let asked: Vec<_> = asked.iter().map(|one| **one).collect();
        self.filter_by_state(&asked, DecisionState::Aborted).await
    }

    async fn filter_by_state(&self, asked: &[(Xid, ShardId)], as_this: DecisionState) -> Vec<Xid> {
        let standings = self.standings(asked).await.into_iter();
        let these = standings.zip(asked).filter(|(standing, _)| *standing == Some(as_this));
        these.map(|(_, (xid, _))| *xid).collect()
    }

    /// Reads each transaction's state from its anchor, in order; `None` if the anchor fails.
    async fn standings(&self, asked: &[(Xid, ShardId)]) -> Vec<Option<DecisionState>> {
        let mut by_anchor: BTreeMap<ShardId, Vec<Xid>> = BTreeMap::new();
        for (xid, anchor) in asked {
            by_anchor.entry(*anchor).or_default().push(*xid);
        }
        let mut found: BTreeMap<Xid, DecisionState> = BTreeMap::new();
        for (anchor, xids) in by_anchor {
            for some in xids.chunks(AT_ONCE) {
                let standings = self.control.standings(some, anchor).await.unwrap_or_default();
                found.extend(some.iter().copied().zip(standings));
            }
        }
        asked.iter().map(|(xid, _)| found.get(xid).copied()).collect()
    }
}
