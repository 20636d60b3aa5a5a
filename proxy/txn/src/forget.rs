//! The ledger of an incarnation's own transactions: allocates xids, tracks the in-doubt ones, and
//! forgets the committed ones in batches. No I/O.
//!
//! A committed transaction's lock rows and branch rows are deleted first. Once all its branches
//! have confirmed that, its `gtx` row is deleted together with raising a *watermark*: on this
//! shard, no transaction of this incarnation below it is in doubt. The abort packet is rejected
//! below the watermark, so a resolver that was paused throughout cannot decide the transaction
//! again. A `gtx` row that is not below the watermark, because an older one is in doubt, waits.
//!
//! Only the incarnation knows its in-doubt transactions, so only it deletes its `gtx` rows while it
//! is alive; afterwards the sweep does. Any proxy may delete a committed transaction's branch rows.

use crate::{
    lock_key::LockSet,
    rules::{Rule, Rules},
    xid::Xid,
};
use shardline_model::id::{Incarnation, ShardId};
use smallvec::SmallVec;
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::{Duration, Instant},
};

/// A batch starts when this many branches are waiting on one shard, since each shard gets its own
/// packet (measured: 2.6-2.9x cheaper than one at a time).
pub const BATCH_MIN: usize = 50;
/// Maximum number of transactions in a batch.
pub const BATCH_MAX: usize = 500;
/// A smaller batch starts once a transaction has waited this long.
pub const BATCH_AGE: Duration = Duration::from_millis(500);
/// Maximum number of in-doubt transactions. At the limit, no distributed commit begins.
pub const IN_DOUBT_MAX: usize = 65_536;
/// Maximum backlog to forget. Further transactions keep their rows until a scan finds them.
pub const WAITING_MAX: usize = 65_536;

/// A committed transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedTxn {
    /// The transaction's id.
    pub xid: Xid,
    /// The shard that has its `gtx` row.
    pub anchor: ShardId,
    /// Its branches, each with the keys that it locked.
    pub branches: SmallVec<(ShardId, LockSet), 2>,
}

/// An instruction to the driver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Run a branch's forget packet, as one local transaction -> [`Event::Branches`].
    ForgetBranches {
        /// The branches' shard.
        shard: ShardId,
        /// The branches whose rows to delete, after the lock rows that still carry their xid.
        branches: Vec<(Xid, LockSet)>,
    },
    /// Run an anchor's forget packet, as one local transaction -> [`Event::Decisions`].
    ForgetDecisions {
        /// The anchor shard.
        anchor: ShardId,
        /// The `gtx` rows to delete; all are COMMITTED.
        xids: Vec<Xid>,
        /// The new watermark.
        below: u64,
    },
    /// Deliver [`Event::Time`] at this time.
    WakeAt(Instant),
}

/// An input to the ledger.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The transaction's `gtx` row says COMMITTED.
    Committed(CommittedTxn),
    /// The transaction's `gtx` row says ABORTED, or none of its branches ever committed.
    Aborted(Xid),
    /// The result of [`Command::ForgetBranches`]: whether it succeeded.
    Branches(ShardId, bool),
    /// The result of [`Command::ForgetDecisions`]: whether it succeeded.
    Decisions(ShardId, bool),
    /// Time has passed.
    Time,
}

#[derive(Debug)]
pub(crate) enum BatchInFlight {
    None,
    Branches { batch: Vec<CommittedTxn>, unanswered: BTreeSet<ShardId>, failed: BTreeSet<ShardId> },
    Decisions { batch: Vec<CommittedTxn>, unanswered: BTreeSet<ShardId> },
}

/// The state machine that tracks one incarnation's transactions until they are forgotten.
#[derive(Debug)]
pub struct Ledger {
    incarnation: Incarnation,
    next: u64,
    in_doubt: BTreeSet<u64>,
    waiting: VecDeque<(Instant, CommittedTxn)>,
    /// The number of branches in `waiting` on each shard.
    waiting_on: BTreeMap<ShardId, usize>,
    /// Transactions that could not be forgotten. One batch of them is retried at `again`, so that
    /// an unavailable shard is not retried in a tight loop.
    failed: VecDeque<CommittedTxn>,
    again: Option<Instant>,
    /// Transactions whose branches are forgotten and whose `gtx` rows wait for the watermark.
    kept: BTreeMap<u64, CommittedTxn>,
    flight: BatchInFlight,
    rules: Rules,
}

impl Ledger {
    /// Creates the ledger of a new incarnation.
    pub fn new(incarnation: Incarnation, rules: Rules) -> Self {
        Self {
            incarnation,
            next: 1,
            in_doubt: BTreeSet::new(),
            waiting: VecDeque::new(),
            waiting_on: BTreeMap::new(),
            failed: VecDeque::new(),
            again: None,
            kept: BTreeMap::new(),
            flight: BatchInFlight::None,
            rules,
        }
    }

    /// Allocates the xid of a new commit; `None` if [`IN_DOUBT_MAX`] are in doubt. Each commit
    /// must end with [`Event::Committed`] or [`Event::Aborted`], from its coordinator or, after a
    /// handover, from the resolver that this process starts for it.
    pub fn begin(&mut self) -> Option<Xid> {
        if self.in_doubt.len() >= IN_DOUBT_MAX {
            return None;
        }
        let counter = self.next;
        self.next += 1;
        self.in_doubt.insert(counter);
        Some(Xid { incarnation: self.incarnation, counter })
    }

    /// Returns the numbers of in-doubt transactions and of committed ones not yet forgotten.
    pub fn sizes(&self) -> (usize, usize) {
        (self.in_doubt.len(), self.unforgotten())
    }

    /// Handles one event.
    pub fn step(&mut self, now: Instant, event: Event) -> Vec<Command> {
        match event {
            Event::Committed(one) => {
                self.in_doubt.remove(&one.xid.counter);
                if self.unforgotten() < WAITING_MAX {
                    for (shard, _) in &one.branches {
                        *self.waiting_on.entry(*shard).or_default() += 1;
                    }
                    self.waiting.push_back((now, one));
                }
                self.start(now)
            }
            Event::Aborted(xid) => {
                self.in_doubt.remove(&xid.counter);
                Vec::new()
            }
            Event::Branches(shard, done) => self.branches_answered(now, shard, done),
            Event::Decisions(shard, done) => self.decisions_answered(now, shard, done),
            Event::Time => self.start(now),
        }
    }

    /// Every counter below the watermark is decided, so a missing `gtx` row there was forgotten.
    fn watermark(&self) -> u64 {
        if !self.rules.keeps(Rule::WatermarkGuardsForgotten) {
            return 0;
        }
        self.in_doubt.first().copied().unwrap_or(self.next)
    }

    fn unforgotten(&self) -> usize {
        self.waiting.len() + self.failed.len() + self.kept.len()
    }

    fn start(&mut self, now: Instant) -> Vec<Command> {
        if !matches!(self.flight, BatchInFlight::None) {
            return Vec::new();
        }
        let due = self.waiting.front().map(|(since, _)| *since + BATCH_AGE);
        let enough = self.waiting.len() >= BATCH_MAX
            || self.waiting_on.values().any(|count| *count >= BATCH_MIN)
            || due.is_some_and(|due| now >= due);
        let batch: Vec<_> = if enough {
            self.take_waiting()
        } else if self.again.is_some_and(|again| now >= again) {
            let count = self.failed.len().min(BATCH_MAX);
            self.failed.drain(..count).collect()
        } else {
            let below = self.watermark();
            let ripe = self.take_kept(below);
            if !ripe.is_empty() {
                return self.forget_decisions(ripe);
            }
            let later = (!self.kept.is_empty()).then(|| now + BATCH_AGE);
            let wake = [due, self.again, later].into_iter().flatten().min();
            return wake.map(Command::WakeAt).into_iter().collect();
        };
        if self.failed.is_empty() {
            self.again = None;
        }
        if !self.rules.keeps(Rule::ForgetDecisionLast) {
            return self.forget_decisions(batch);
        }
        self.forget_branches(batch)
    }

    /// Takes up to one batch of the transactions that wait to be forgotten.
    fn take_waiting(&mut self) -> Vec<CommittedTxn> {
        let count = self.waiting.len().min(BATCH_MAX);
        let batch: Vec<_> = self.waiting.drain(..count).map(|(_, one)| one).collect();
        for (shard, _) in batch.iter().flat_map(|one| &one.branches) {
            self.waiting_on.entry(*shard).and_modify(|count| *count -= 1);
        }
        batch
    }

    /// Takes up to one batch of transactions whose `gtx` rows may be deleted.
    fn take_kept(&mut self, below: u64) -> Vec<CommittedTxn> {
        let ripe: Vec<_> = self.kept.range(..below).map(|(at, _)| *at).take(BATCH_MAX).collect();
        ripe.into_iter().filter_map(|counter| self.kept.remove(&counter)).collect()
    }

    fn forget_branches(&mut self, batch: Vec<CommittedTxn>) -> Vec<Command> {
        let mut by_shard: BTreeMap<ShardId, Vec<(Xid, LockSet)>> = BTreeMap::new();
        for one in &batch {
            for (shard, locks) in &one.branches {
                by_shard.entry(*shard).or_default().push((one.xid, locks.clone()));
            }
        }
        let unanswered = by_shard.keys().copied().collect();
        self.flight = BatchInFlight::Branches { batch, unanswered, failed: BTreeSet::new() };
        let command = |(shard, branches)| Command::ForgetBranches { shard, branches };
        by_shard.into_iter().map(command).collect()
    }

    fn forget_decisions(&mut self, batch: Vec<CommittedTxn>) -> Vec<Command> {
        let mut by_anchor: BTreeMap<ShardId, Vec<Xid>> = BTreeMap::new();
        for one in &batch {
            by_anchor.entry(one.anchor).or_default().push(one.xid);
        }
        let unanswered = by_anchor.keys().copied().collect();
        self.flight = BatchInFlight::Decisions { batch, unanswered };
        let below = self.watermark();
        let command = |(anchor, xids)| Command::ForgetDecisions { anchor, xids, below };
        by_anchor.into_iter().map(command).collect()
    }

    fn branches_answered(&mut self, now: Instant, shard: ShardId, done: bool) -> Vec<Command> {
        let BatchInFlight::Branches { batch, unanswered, failed } = &mut self.flight else {
            return Vec::new();
        };
        if unanswered.remove(&shard) && !done {
            failed.insert(shard);
        }
        if !unanswered.is_empty() {
            return Vec::new();
        }
        let (batch, failed) = (std::mem::take(batch), std::mem::take(failed));
        self.flight = BatchInFlight::None;
        let again =
            |one: &CommittedTxn| one.branches.iter().any(|(shard, _)| failed.contains(shard));
        let (again, gone): (Vec<_>, Vec<_>) = batch.into_iter().partition(again);
        self.try_again(now, again);
        // A row at or above the watermark must stay: nothing else would reject a late abort.
        let below = self.watermark();
        let guarded = |one: &CommittedTxn| {
            one.xid.counter < below || !self.rules.keeps(Rule::WatermarkGuardsForgotten)
        };
        let (mut gone, kept): (Vec<_>, Vec<_>) = gone.into_iter().partition(guarded);
        self.kept.extend(kept.into_iter().map(|one| (one.xid.counter, one)));
        // Under constant load the ledger is never idle, so include the waiting rows now.
        gone.extend(self.take_kept(below));
        if gone.is_empty() || !self.rules.keeps(Rule::ForgetDecisionLast) {
            return self.start(now);
        }
        self.forget_decisions(gone)
    }

    fn decisions_answered(&mut self, now: Instant, anchor: ShardId, done: bool) -> Vec<Command> {
        let BatchInFlight::Decisions { batch, unanswered } = &mut self.flight else {
            return Vec::new();
        };
        let mut again = Vec::new();
        if unanswered.remove(&anchor) && !done {
            // The branch rows are already gone, but a full retry is safe: the packet is idempotent.
            again = batch.extract_if(.., |one| one.anchor == anchor).collect();
        }
        let ended = unanswered.is_empty();
        self.try_again(now, again);
        if !ended {
            return Vec::new();
        }
        match std::mem::replace(&mut self.flight, BatchInFlight::None) {
            BatchInFlight::Decisions { batch, .. }
                if !self.rules.keeps(Rule::ForgetDecisionLast) =>
            {
                self.forget_branches(batch)
            }
            BatchInFlight::None
            | BatchInFlight::Branches { .. }
            | BatchInFlight::Decisions { .. } => self.start(now),
        }
    }

    fn try_again(&mut self, now: Instant, ones: Vec<CommittedTxn>) {
        if ones.is_empty() {
            return;
        }
        self.failed.extend(ones);
        self.again = Some(now + BATCH_AGE);
    }
}

#[cfg(test)]
mod tests;
