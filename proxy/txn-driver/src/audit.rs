//! The auditor: checks in the binlogs of all shards that each distributed transaction was atomic.
//! No I/O: it takes local transactions and returns verdicts. [`gather`] builds them from binlog
//! events, and [`follow`] reads the binlogs.
//!
//! It relies on only these protocol facts: a `branch` row is written in the branch's own local
//! transaction, a `gtx` row in the anchor's, and a branch is compensated in the local transaction
//! that deletes its row. So for a committed transaction, every branch must have had a row, and
//! deleting it must change no data. For an aborted one, each branch row must be deleted together
//! with the exact inverse of the branch's changes. Intervening writes by others show up there too.
//!
//! Shards are read in rounds. Everything that happened, on any shard, before an event read in one
//! round has been read by the end of the next. A transaction that began before the first round may
//! be incomplete in what was read, and is not judged.

pub mod follow;
pub(crate) mod gather;

use shardline_model::id::ShardId;
use shardline_txn::{outcome::Decision, xid::Xid};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Maximum number of transactions tracked at once; beyond it, the oldest gets no verdict.
const OPEN_MAX: usize = 100_000;
/// Maximum number of decisions remembered for late branches.
const DONE_MAX: usize = 20_000;
/// Maximum rows of one branch that an alarm shows.
const ROWS_MAX: usize = 8;
/// Rounds after which a transaction that is known only from fence rows is dropped.
const ROUNDS_MAX: u64 = 3_600;

/// A local transaction's changes as a checksum: after images minus before images. The sums of two
/// exactly inverse transactions add up to 0; those of others almost never do.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ChangeChecksum {
    /// The wrapping sum of the row image hashes.
    pub sum: u128,
    /// The first few changes, as text.
    pub rows: Vec<String>,
    /// Why the changes could not be read; `None` if they could.
    pub(crate) unread: Option<String>,
    /// A hash of the column definitions of each changed table.
    pub(crate) shapes: BTreeMap<String, u64>,
}

/// A commit protocol step that a local transaction performs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ProtocolStep {
    /// A branch committed locally.
    Prepared { xid: Xid, anchor: ShardId, branches: Vec<ShardId> },
    /// A branch was fenced and can never commit.
    Fenced { xid: Xid },
    /// A branch was forgotten or compensated.
    Removed { xid: Xid },
    /// An operator resolved a stuck branch.
    Resolved { xid: Xid },
    /// The decision was recorded.
    Decided { xid: Xid, decision: Decision, branches: Vec<ShardId> },
    /// The decision row was modified.
    Turned { xid: Xid },
}

/// A local transaction that performs at least one protocol step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AuditedLocalTxn {
    pub(crate) notes: Vec<ProtocolStep>,
    pub changes: ChangeChecksum,
}

/// The audit result of a transaction; reported once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The transaction took effect on all its shards or on none.
    Agreed(Decision),
    /// The transaction was not atomic.
    Violation(Violation),
    /// The transaction was aborted, and an operator chose which changes remain.
    Resolved,
    /// The transaction's start was not read.
    Unseen,
    /// Some of the transaction's rows could not be read.
    Unread(String),
}

/// A transaction that took effect on only some of its shards, or changed after its decision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The transaction.
    pub xid: Xid,
    /// The shard that recorded its decision, if one was observed.
    pub anchor: Option<ShardId>,
    /// The shards on which it has branches.
    pub branches: Vec<ShardId>,
    /// A description of the violation.
    pub reason: String,
    /// The affected rows.
    pub rows: Vec<String>,
}

/// Tracks distributed transactions across binlogs until each has a verdict.
#[derive(Debug, Default)]
pub(crate) struct Auditor {
    /// The number of completed rounds.
    rounds: u64,
    open: BTreeMap<Xid, AuditedTxn>,
    done: BTreeMap<Xid, Decision>,
    done_order: VecDeque<Xid>,
    dropped: usize,
}

#[derive(Debug, Default)]
struct AuditedTxn {
    first_round: u64,
    anchor: Option<ShardId>,
    branches: BTreeSet<ShardId>,
    decided: Option<(Decision, u64)>,
    parts: BTreeMap<ShardId, BranchRecord>,
    /// One of the transaction's rows existed before the audit started.
    began_earlier: bool,
    wrong: Option<String>,
}

#[derive(Debug, Default)]
struct BranchRecord {
    prepared: Option<ChangeChecksum>,
    fenced: bool,
    removed: Option<(ChangeChecksum, u64)>,
    resolved: bool,
}

impl Auditor {
    /// The number of transactions that await a verdict.
    pub(crate) fn open(&self) -> usize {
        self.open.len()
    }

    /// Records the next local transaction of a shard.
    pub(crate) fn observe(&mut self, shard: ShardId, local: &AuditedLocalTxn) {
        for note in &local.notes {
            self.note(shard, note, &local.changes);
        }
        while self.open.len() > OPEN_MAX {
            let oldest = self.open.iter().min_by_key(|(_, record)| record.first_round);
            let Some(xid) = oldest.map(|(xid, _)| *xid) else { break };
            self.open.remove(&xid);
            self.dropped += 1;
        }
    }

    fn note(&mut self, shard: ShardId, note: &ProtocolStep, changes: &ChangeChecksum) {
        let round = self.rounds;
        match note {
            ProtocolStep::Prepared { xid, anchor, branches } => {
                let record = self.record(*xid);
                record.anchor = Some(*anchor);
                record.branches.extend(branches.iter().copied());
                record.part(shard).prepared = Some(changes.clone());
            }
            ProtocolStep::Fenced { xid } => self.record(*xid).part(shard).fenced = true,
            ProtocolStep::Removed { xid } => {
                if !self.open.contains_key(xid) && self.done.contains_key(xid) {
                    // A swept fence row, or a branch of a transaction that already has a verdict.
                    return;
                }
                let record = self.record(*xid);
                let part = record.part(shard);
                if part.prepared.is_none() {
                    record.began_earlier = true;
                } else {
                    part.removed = Some((changes.clone(), round));
                }
            }
            ProtocolStep::Resolved { xid } => {
                let record = self.record(*xid);
                record.began_earlier |= record.part(shard).prepared.is_none();
                let part = record.part(shard);
                part.resolved = true;
                part.removed = Some((changes.clone(), round));
            }
            ProtocolStep::Decided { xid, decision, branches } => {
                let record = self.record(*xid);
                record.branches.extend(branches.iter().copied());
                match (record.anchor, record.decided) {
                    (_, Some((other, _))) if other != *decision => {
                        record.wrong = Some("the transaction has two conflicting decisions".into());
                    }
                    (Some(anchor), _) if anchor != shard => {
                        record.wrong = Some(format!(
                            "the decision was recorded on {shard} instead of the anchor"
                        ));
                    }
                    _ => {}
                }
                record.anchor.get_or_insert(shard);
                record.decided.get_or_insert((*decision, round));
            }
            ProtocolStep::Turned { xid } => {
                self.record(*xid).wrong = Some("the recorded decision was changed".into());
            }
        }
    }

    fn record(&mut self, xid: Xid) -> &mut AuditedTxn {
        let (rounds, done) = (self.rounds, &self.done);
        self.open.entry(xid).or_insert_with(|| AuditedTxn {
            first_round: rounds,
            decided: done.get(&xid).map(|decision| (*decision, rounds)),
            ..AuditedTxn::default()
        })
    }

    /// Ends a round and returns the new verdicts. Every binlog must have been read at least to
    /// where it ended when the previous round finished.
    pub(crate) fn round_ends(&mut self) -> Vec<(Xid, Verdict)> {
        let round = self.rounds;
        let judged = self.open.iter().filter_map(|(xid, record)| {
            let verdict = record.verdict(*xid, round)?;
            Some((*xid, record.decided, verdict))
        });
        let judged: Vec<_> = judged.collect();
        let mut verdicts = Vec::with_capacity(judged.len());
        for (xid, decided, verdict) in judged {
            self.open.remove(&xid);
            if let Some((decision, _)) = decided {
                self.remember(xid, decision);
            }
            verdicts.push((xid, verdict));
        }
        self.rounds += 1;
        verdicts
    }

    /// Returns the number of transactions dropped without a verdict since the last call.
    pub(crate) fn take_dropped(&mut self) -> usize {
        std::mem::take(&mut self.dropped)
    }

    fn remember(&mut self, xid: Xid, decision: Decision) {
        if self.done.insert(xid, decision).is_none() {
            self.done_order.push_back(xid);
        }
        if self.done_order.len() > DONE_MAX
            && let Some(oldest) = self.done_order.pop_front()
        {
            self.done.remove(&oldest);
        }
    }
}

impl ChangeChecksum {
    /// Finds a table whose definition differs in `later`.
    fn altered(&self, later: &ChangeChecksum) -> Option<&String> {
        let other = |(table, shape): &(&String, &u64)| {
            later.shapes.get(*table).is_some_and(|now| now != *shape)
        };
        self.shapes.iter().find(other).map(|(table, _)| table)
    }
}

impl AuditedTxn {
    fn part(&mut self, shard: ShardId) -> &mut BranchRecord {
        self.parts.entry(shard).or_default()
    }

    /// Returns the verdict at the end of a round; `None` if more events are expected.
    fn verdict(&self, xid: Xid, round: u64) -> Option<Verdict> {
        let violation = |reason: String, rows: Vec<String>| {
            let branches = self.branches.iter().copied().collect();
            Verdict::Violation(Violation { xid, anchor: self.anchor, branches, reason, rows })
        };
        if let Some(wrong) = &self.wrong {
            return Some(violation(wrong.clone(), Vec::new()));
        }
        let early = self.began_earlier || self.first_round == 0;
        match self.decided {
            Some((Decision::Committed, at)) => self.committed(at, round, early, violation),
            Some((Decision::Aborted, at)) => self.aborted(at, round, violation),
            None => {
                let removed = self.parts.iter().find_map(|(shard, part)| {
                    let (changes, at) = part.removed.as_ref()?;
                    (round > *at + 1).then_some((shard, changes))
                });
                let is_known = self.parts.values().any(|part| part.prepared.is_some());
                match removed {
                    _ if self.began_earlier => Some(Verdict::Unseen),
                    Some(_) if early => Some(Verdict::Unseen),
                    Some((shard, changes)) => {
                        let reason =
                            format!("the branch on {shard} was removed without a decision");
                        Some(violation(reason, changes.rows.clone()))
                    }
                    None if !is_known && round > self.first_round + ROUNDS_MAX => {
                        Some(Verdict::Unseen)
                    }
                    None => None,
                }
            }
        }
    }

    fn committed(
        &self,
        decided: u64,
        round: u64,
        early: bool,
        violation: impl Fn(String, Vec<String>) -> Verdict,
    ) -> Option<Verdict> {
        let mut whole = true;
        for branch in &self.branches {
            let part = self.parts.get(branch);
            let prepared = part.and_then(|part| part.prepared.as_ref());
            if prepared.is_none() {
                whole = false;
                if round > decided {
                    let reason = format!(
                        "the transaction committed, but its branch on {branch} was never prepared"
                    );
                    return Some(if early {
                        Verdict::Unseen
                    } else {
                        violation(reason, Vec::new())
                    });
                }
            }
            if part.is_some_and(|part| part.fenced) {
                let reason =
                    format!("the transaction committed, but its branch on {branch} was fenced");
                return Some(violation(reason, Vec::new()));
            }
            match part.and_then(|part| part.removed.as_ref()) {
                Some((changes, _)) if changes.sum != 0 => {
                    let reason = format!(
                        "the transaction committed, but data on {branch} changed when its branch \
                         was forgotten"
                    );
                    return Some(violation(reason, changes.rows.clone()));
                }
                Some(_) => {}
                None => whole = false,
            }
        }
        whole.then_some(Verdict::Agreed(Decision::Committed))
    }

    fn aborted(
        &self,
        decided: u64,
        round: u64,
        violation: impl Fn(String, Vec<String>) -> Verdict,
    ) -> Option<Verdict> {
        if self.began_earlier {
            return Some(Verdict::Unseen);
        }
        let none = BranchRecord::default();
        let mut resolved = false;
        for branch in &self.branches {
            let part = self.parts.get(branch).unwrap_or(&none);
            match (&part.prepared, &part.removed) {
                _ if part.resolved => resolved = true,
                (Some(prepared), Some((removed, _))) => {
                    if let Some(unread) = prepared.unread.as_ref().or(removed.unread.as_ref()) {
                        return Some(Verdict::Unread(unread.clone()));
                    }
                    if prepared.sum.wrapping_add(removed.sum) != 0 {
                        if let Some(table) = prepared.altered(removed) {
                            let unread =
                                format!("{table} was altered before the transaction was undone");
                            return Some(Verdict::Unread(unread));
                        }
                        let reason = format!(
                            "the transaction aborted, but its branch on {branch} was removed \
                             without being undone"
                        );
                        let rows = prepared.rows.iter().chain(&removed.rows).cloned();
                        return Some(violation(reason, rows.collect()));
                    }
                }
                // Compensation is in progress, or the branch is stuck.
                (Some(_), None) => return None,
                (None, _) if part.fenced => {}
                // Wait for a late branch to be read.
                (None, _) if round <= decided + 1 => return None,
                (None, _) => {}
            }
        }
        Some(if resolved { Verdict::Resolved } else { Verdict::Agreed(Decision::Aborted) })
    }
}

#[cfg(test)]
mod tests;
