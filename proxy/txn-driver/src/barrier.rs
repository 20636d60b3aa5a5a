//! Drives this proxy's commit barriers. Reads that need to open snapshots under a barrier queue for
//! a turn, and those queued before a barrier is requested share it. [`next`] decides each step.

use crate::{
    Distributed, fault,
    guard::Leases,
    hold::{HeldTooLong, barrier},
};
use parking_lot::Mutex;
use shardline_meta_client::{ProposeError, RejectionKind};
use shardline_model::{
    change::Change,
    id::{Epoch, ShardId},
};
use shardline_txn::{
    barrier::{
        BarrierObservation, BarrierStep, CLOSE_WITHIN, OPEN_WITHIN, OWN_REST, REST, next,
        snapshots_are_valid,
    },
    rules::Rules,
};
use std::{
    collections::VecDeque,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::sync::{mpsc, oneshot, watch};

/// Maximum number of reads that wait for a turn in this proxy.
const QUEUE_MAX: usize = 4_096;
/// Maximum number of reads that share a barrier; all open their snapshots while it is up.
const SHARED_MAX: usize = 64;
/// Backoff bounds for polling whether all proxies enforce the barrier.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(20);
/// Timeout for getting a turn.
pub const TURN_TIMEOUT: Duration = Duration::from_secs(3);

/// Why a read got no barrier. The read may be retried.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NoBarrier {
    /// Too many reads are already waiting.
    Full,
    /// The wait failed; the text describes what blocked it.
    Hindered(String),
}

/// The reads that wait for a barrier, and whether a task is serving them.
#[derive(Debug, Default)]
pub(crate) struct Barriers(Mutex<BarrierQueue>);

#[derive(Debug, Default)]
struct BarrierQueue {
    waiting: VecDeque<oneshot::Sender<BarrierTurn>>,
    served: bool,
    /// What is blocking the head of the queue.
    hindrance: String,
    /// The epoch at which a barrier was last ended because some proxy did not enforce it.
    in_vain: Epoch,
}

/// A turn under a barrier that blocks commits on all proxies, unless it has just been released.
#[derive(Debug)]
pub struct BarrierTurn {
    /// The latest time at which the barrier starts to end.
    pub until: Instant,
    window: Arc<BarrierWindow>,
    busy: mpsc::Sender<()>,
    verdict: watch::Receiver<Option<bool>>,
}

/// Tracks whether snapshots that are opened now are still in time.
#[derive(Debug, Default)]
struct BarrierWindow {
    ending: Mutex<bool>,
}

impl BarrierTurn {
    /// Reports that all snapshots are open. Returns whether the barrier held. Cancel-safe.
    pub async fn opened(self) -> bool {
        let BarrierTurn { window, busy, mut verdict, .. } = self;
        let in_time = !*window.ending.lock();
        // The barrier can end once the last sender is dropped.
        drop(busy);
        let ended = match verdict.wait_for(Option::is_some).await {
            Ok(ended) => *ended == Some(true),
            // The proxy is shutting down.
            Err(_) => false,
        };
        snapshots_are_valid(in_time, ended, Rules::default())
    }
}

impl Distributed {
    /// Waits for a turn under a barrier that is requested after this call. The caller must not hold
    /// a catalog for long, and must already have its connections for the snapshots, because commits
    /// on all proxies wait during the turn. Cancel-safe; dropping the turn releases it.
    pub async fn barrier_turn(self: &Arc<Self>) -> Result<BarrierTurn, NoBarrier> {
        let (sender, turn) = oneshot::channel();
        {
            let mut queue = self.barriers.0.lock();
            queue.waiting.retain(|waiting| !waiting.is_closed());
            if queue.waiting.len() >= QUEUE_MAX {
                return Err(NoBarrier::Full);
            }
            queue.waiting.push_back(sender);
            if !queue.served {
                queue.served = true;
                let distributed = self.clone();
                self.background.spawn(async move { distributed.serve_turns().await });
            }
        }
        match tokio::time::timeout(TURN_TIMEOUT, turn).await {
            Ok(Ok(turn)) => Ok(turn),
            Ok(Err(_)) => Err(NoBarrier::Hindered("this proxy is shutting down".to_owned())),
            Err(_) => Err(NoBarrier::Hindered(self.barriers.0.lock().hindrance.clone())),
        }
    }

    /// Runs one barrier after another until the queue is empty.
    async fn serve_turns(self: Arc<Self>) {
        loop {
            {
                let mut queue = self.barriers.0.lock();
                queue.waiting.retain(|waiting| !waiting.is_closed());
                if queue.waiting.is_empty() {
                    queue.served = false;
                    return;
                }
            }
            if self.stop.or(self.serve_turn()).await.is_none() {
                // Dropping the senders notifies the waiters.
                self.barriers.0.lock().waiting.clear();
                return;
            }
        }
    }

    /// Runs one barrier for the reads that were queued before it is requested.
    async fn serve_turn(&self) {
        let Some((since, turns)) = self.raise_barrier().await else {
            tokio::time::sleep(PAUSE_MIN).await;
            return;
        };
        // The only faults injected here are crashes and pauses.
        let _ = fault::point("barrier.after_raise", ShardId(0)).await;
        let closed = tokio::time::timeout(CLOSE_WITHIN, self.wait_until_enforced(since)).await;
        if !matches!(closed, Ok(true)) {
            // These reads keep their place for the next barrier.
            self.put_back(turns);
            self.end_barrier(since).await;
            self.barriers.0.lock().in_vain = self.meta.catalog().epoch;
            return;
        }
        let until = Instant::now() + OPEN_WITHIN;
        let window = Arc::new(BarrierWindow::default());
        let (busy, mut idle) = mpsc::channel(1);
        let (tell, verdict) = watch::channel(None);
        for waiting in turns {
            let (window, busy, verdict) = (window.clone(), busy.clone(), verdict.clone());
            // If the read was cancelled, the turn is dropped.
            let _ = waiting.send(BarrierTurn { until, window, busy, verdict });
        }
        drop(busy);
        // Nothing is ever sent: `recv` returns when all turns are dropped.
        let _ = tokio::time::timeout_at(until.into(), idle.recv()).await;
        *window.ending.lock() = true;
        let _ = fault::point("barrier.before_end", ShardId(0)).await;
        tell.send_replace(Some(self.end_barrier(since).await));
        tokio::time::sleep(OWN_REST).await;
    }

    /// Requests a barrier once none is up and no proxy lags behind the catalog. Returns its epoch
    /// and the reads that share it; `None` means try again.
    async fn raise_barrier(&self) -> Option<(Epoch, Vec<oneshot::Sender<BarrierTurn>>)> {
        let stood = self.meta.catalog().barrier.is_some();
        match self.wait_while(barrier).await {
            Ok(()) if stood => tokio::time::sleep(REST).await,
            Ok(()) => {}
            Err(HeldTooLong::Still | HeldTooLong::TooMany) => {
                self.set_blocker("another proxy's barrier has not ended".to_owned());
                return None;
            }
        }
        match self.poll_barrier(None).await {
            Ok(BarrierStep::Raise) => {}
            Ok(BarrierStep::Queue) => return None,
            Ok(BarrierStep::Wait(_) | BarrierStep::Open | BarrierStep::Lost) => return None,
            Err(hindrance) => {
                self.set_blocker(hindrance);
                tokio::time::sleep(PAUSE_MAX).await;
                return None;
            }
        }
        let by = self.ledgers.incarnation()?;
        let turns: Vec<_> = {
            let mut queue = self.barriers.0.lock();
            let count = queue.waiting.len().min(SHARED_MAX);
            queue.waiting.drain(..count).collect()
        };
        match self.meta.propose(Change::RaiseBarrier { by }).await {
            Ok(applied) => Some((applied.epoch, turns)),
            Err(error) => {
                let moved = matches!(&error, ProposeError::Rejected(why)
                    if why.kind == RejectionKind::Moved);
                self.put_back(turns);
                if !moved {
                    self.set_blocker(error.to_string());
                }
                None
            }
        }
    }

    /// Waits until every proxy enforces the barrier on commits. Returns false if it was released.
    async fn wait_until_enforced(&self, since: Epoch) -> bool {
        let mut pause = PAUSE_MIN;
        loop {
            match self.poll_barrier(Some(since)).await {
                Ok(BarrierStep::Open) => return true,
                Ok(BarrierStep::Lost | BarrierStep::Queue | BarrierStep::Raise) => return false,
                Ok(BarrierStep::Wait(_)) => {}
                Err(hindrance) => self.set_blocker(hindrance),
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    /// Reads the current state and decides the next step. An error describes what blocks progress.
    async fn poll_barrier(&self, mine: Option<Epoch>) -> Result<BarrierStep, String> {
        // The barrier must be read before the leases; see [`BarrierObservation`].
        let catalog = self.meta.catalog();
        let (epoch, standing) = (catalog.epoch, catalog.barrier);
        drop(catalog);
        let in_vain = self.barriers.0.lock().in_vain;
        let needed = mine.unwrap_or(epoch);
        let status = self.meta.cluster_status().await.map_err(|error| error.to_string())?;
        // An unconfirmed status may lack a lease that was granted since.
        if !status.confirmed || status.epoch < needed {
            return Err("the metadata service has no confirmed leader".to_owned());
        }
        let leases = Leases::admitting(status);
        let seen = BarrierObservation {
            in_vain,
            barrier: standing,
            holders: &leases.holders,
            unfenced: leases.unfenced,
        };
        match next(&seen, mine, Rules::default()) {
            BarrierStep::Wait(lagging) => Err(leases.name(lagging, mine.unwrap_or(in_vain))),
            step => Ok(step),
        }
    }

    /// Ends the barrier. Returns true only if it was still up.
    async fn end_barrier(&self, since: Epoch) -> bool {
        match self.meta.propose(Change::EndBarrier { since }).await {
            Ok(_) => true,
            Err(error) => {
                tracing::debug!(%error, "a commit barrier was released early or cannot be ended");
                self.set_blocker(format!(
                    "the barrier was released early or could not be ended: {error}"
                ));
                false
            }
        }
    }

    fn put_back(&self, turns: Vec<oneshot::Sender<BarrierTurn>>) {
        let mut queue = self.barriers.0.lock();
        turns.into_iter().rev().for_each(|turn| queue.waiting.push_front(turn));
    }

    fn set_blocker(&self, hindrance: String) {
        self.barriers.0.lock().hindrance = hindrance;
    }
}
