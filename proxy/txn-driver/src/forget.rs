//! Drives the incarnation's ledger: allocates xids and forgets committed transactions in batches.
//! Also caches the latest commits, so that this proxy's lock checks need not query their anchors.

use crate::{
    control::{Control, ControlError},
    fault,
};
use parking_lot::Mutex;
use shardline_base::Shutdown;
use shardline_model::id::{Incarnation, ShardId};
use shardline_txn::{
    forget::{Command, CommittedTxn, Event, Ledger},
    outcome::Decision,
    rules::Rules,
    sql::{self, Packet},
    xid::Xid,
};
use std::{
    collections::{HashSet, VecDeque},
    sync::Arc,
    time::Instant,
};
use tokio::{sync::Notify, task::JoinSet};

/// Maximum number of cached committed xids.
const REMEMBERED_MAX: usize = 65_536;

/// The current incarnation's ledger and its pending commands.
pub struct LedgerDriver {
    control: Arc<Control>,
    state: Mutex<LedgerDriverState>,
    remembered: Mutex<RecentCommits>,
    wanted: Notify,
}

#[derive(Default)]
struct LedgerDriverState {
    ledger: Option<(Incarnation, Ledger)>,
    /// Packets to send. At most one batch is in flight, so there is at most one per shard.
    packets: Vec<(Incarnation, Forget)>,
    /// When the ledger next needs [`Event::Time`].
    wake: Option<Instant>,
}

/// A forget packet and its target shard.
enum Forget {
    Branches(ShardId, Packet),
    Decisions(ShardId, Packet),
}

#[derive(Default)]
struct RecentCommits {
    known: HashSet<Xid>,
    order: VecDeque<Xid>,
}

impl LedgerDriver {
    /// Starts without an incarnation, so no commit can begin yet.
    pub fn new(control: Arc<Control>) -> Self {
        LedgerDriver {
            control,
            state: Mutex::default(),
            remembered: Mutex::default(),
            wanted: Notify::new(),
        }
    }

    /// Switches to a new incarnation, or to none. Scans find what the old one had not forgotten.
    pub(crate) fn set_incarnation(&self, incarnation: Option<Incarnation>) {
        let mut state = self.state.lock();
        if state.ledger.as_ref().map(|(current, _)| *current) == incarnation {
            return;
        }
        *state = LedgerDriverState {
            ledger: incarnation.map(|new| (new, Ledger::new(new, Rules::default()))),
            ..LedgerDriverState::default()
        };
    }

    /// The current incarnation, if any.
    pub fn incarnation(&self) -> Option<Incarnation> {
        self.state.lock().ledger.as_ref().map(|(incarnation, _)| *incarnation)
    }

    /// Allocates the xid of a new commit; `None` if there is no incarnation or too many commits are
    /// in doubt. End it with [`LedgerDriver::committed`] or [`LedgerDriver::aborted`].
    pub fn begin(&self) -> Option<Xid> {
        self.state.lock().ledger.as_mut()?.1.begin()
    }

    /// Records that a transaction's `gtx` row says COMMITTED.
    pub fn committed(&self, committed: CommittedTxn) {
        let xid = committed.xid;
        self.remembered.lock().add(xid);
        self.step(xid.incarnation, Event::Committed(committed));
    }

    /// Records that a transaction's `gtx` row says ABORTED, or that no branch committed.
    pub fn aborted(&self, xid: Xid) {
        self.step(xid.incarnation, Event::Aborted(xid));
    }

    /// Returns a transaction's decision, if it is cached.
    pub(crate) fn decision(&self, xid: Xid) -> Option<Decision> {
        self.remembered.lock().known.contains(&xid).then_some(Decision::Committed)
    }

    /// Returns the numbers of in-doubt transactions and of committed ones not yet forgotten.
    pub(crate) fn sizes(&self) -> (usize, usize) {
        self.state.lock().ledger.as_ref().map_or((0, 0), |(_, ledger)| ledger.sizes())
    }

    /// Steps the ledger. Events of an ended incarnation are ignored.
    fn step(&self, incarnation: Incarnation, event: Event) {
        let mut state = self.state.lock();
        let Some((_, ledger)) =
            state.ledger.as_mut().filter(|(current, _)| *current == incarnation)
        else {
            return;
        };
        let mut wanted = false;
        for command in ledger.step(Instant::now(), event) {
            wanted = true;
            let forget = match command {
                Command::ForgetBranches { shard, branches } => {
                    Forget::Branches(shard, sql::forget_branches(&branches))
                }
                Command::ForgetDecisions { anchor, xids, below } => {
                    Forget::Decisions(anchor, sql::forget_decisions(incarnation, &xids, below))
                }
                Command::WakeAt(at) => {
                    // Every commit requests a wake-up; only the earliest matters.
                    wanted = state.wake.is_none_or(|known| at < known);
                    state.wake = Some(state.wake.map_or(at, |known| known.min(at)));
                    continue;
                }
            };
            state.packets.push((incarnation, forget));
        }
        drop(state);
        if wanted {
            self.wanted.notify_one();
        }
    }

    /// Executes the ledger's commands until shutdown.
    pub async fn run(self: Arc<Self>, shutdown: Shutdown) {
        let mut sent = JoinSet::new();
        loop {
            let (packets, wake) = {
                let mut state = self.state.lock();
                (std::mem::take(&mut state.packets), state.wake)
            };
            for (incarnation, forget) in packets {
                let ledgers = self.clone();
                sent.spawn(async move { ledgers.forget(incarnation, forget).await });
            }
            tokio::select! {
                () = shutdown.triggered() => break,
                () = self.wanted.notified() => {}
                () = sleep_until(wake) => self.time(),
                Some(_) = sent.join_next() => {}
            }
        }
        sent.shutdown().await;
    }

    fn time(&self) {
        let incarnation = {
            let mut state = self.state.lock();
            state.wake = None;
            state.ledger.as_ref().map(|(incarnation, _)| *incarnation)
        };
        if let Some(incarnation) = incarnation {
            self.step(incarnation, Event::Time);
        }
    }

    async fn forget(&self, incarnation: Incarnation, forget: Forget) {
        let (name, shard, packet) = match &forget {
            Forget::Branches(shard, packet) => ("forget.branches", *shard, packet),
            Forget::Decisions(shard, packet) => ("forget.decisions", *shard, packet),
        };
        let done = match self.send(name, shard, packet).await {
            Ok(()) => true,
            Err(error) => {
                tracing::debug!(%shard, %error, "cannot forget a batch of committed transactions yet");
                false
            }
        };
        let event = match forget {
            Forget::Branches(shard, _) => Event::Branches(shard, done),
            Forget::Decisions(shard, _) => Event::Decisions(shard, done),
        };
        self.step(incarnation, event);
    }

    async fn send(
        &self,
        name: &'static str,
        shard: ShardId,
        packet: &Packet,
    ) -> Result<(), ControlError> {
        fault::point(name, shard).await?;
        run_atomically(&self.control, shard, packet).await
    }
}

/// Runs a packet that forms one local transaction, atomically.
pub(super) async fn run_atomically(
    control: &Control,
    shard: ShardId,
    packet: &Packet,
) -> Result<(), ControlError> {
    let mut connection = control.connection(shard).await?;
    let answer = connection.run(packet).await?;
    match answer.failed {
        None => {
            connection.release();
            Ok(())
        }
        // No ROLLBACK is needed: dropping the connection rolls back.
        Some((_, error)) => Err(ControlError::Refused(error)),
    }
}

impl RecentCommits {
    fn add(&mut self, xid: Xid) {
        if !self.known.insert(xid) {
            return;
        }
        self.order.push_back(xid);
        if self.order.len() > REMEMBERED_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.known.remove(&oldest);
        }
    }
}

async fn sleep_until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at.into()).await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_so_many_are_remembered() {
        let mut remembered = RecentCommits::default();
        let xid = |counter| Xid { incarnation: Incarnation(1), counter };
        for counter in 0..=REMEMBERED_MAX as u64 {
            remembered.add(xid(counter));
            remembered.add(xid(counter));
        }
        assert_eq!(remembered.known.len(), REMEMBERED_MAX);
        assert!(!remembered.known.contains(&xid(0)) && remembered.known.contains(&xid(1)));
    }
}
