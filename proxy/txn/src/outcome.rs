//! The outcomes of a distributed transaction, and the meaning of a present or missing `gtx` row.

use crate::xid::Xid;
use shardline_model::id::ShardId;

/// The state of a `gtx` row, which never changes once written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Decision {
    /// The transaction's changes are, or will be found, on all its participants.
    Committed,
    /// None of its changes remain once its branches are compensated.
    Aborted,
}

/// The outcome reported to the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// OK: durable on all shards.
    Committed,
    /// Error 1213 / 40001: no changes remain, or none will shortly.
    Aborted(AbortReason),
    /// SQLSTATE 08007 with the xid; `SHOW TRANSACTION STATUS` reports the eventual decision.
    Unknown,
}

/// Why a transaction was aborted, for the error message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AbortReason {
    /// A shard refused to commit its branch.
    Refused(ShardId),
    /// A key that was written on this shard is locked by another transaction.
    Locked(ShardId),
    /// The connection to a shard was lost before its response.
    Lost(ShardId),
    /// A shard did not respond in time.
    Slow,
    /// The anchor refused the decision: another process had aborted the transaction, or
    /// this proxy is fenced.
    Overruled,
    /// This proxy's lease has ended.
    Fenced,
    /// A proxy did not admit the commit in time.
    NotAdmitted,
}

impl AbortReason {
    /// Describes the reason for an error message; `name` returns a shard's name.
    pub fn text(self, name: impl Fn(ShardId) -> String) -> String {
        match self {
            AbortReason::Refused(shard) => {
                format!("shard {} refused to prepare its branch", name(shard))
            }
            AbortReason::Locked(shard) => format!(
                "a row that it wrote on shard {} is locked by an in-doubt transaction",
                name(shard)
            ),
            AbortReason::Lost(shard) => format!("lost connection to shard {}", name(shard)),
            AbortReason::NotAdmitted => {
                "timed out waiting for an unresponsive proxy, or for a write on the same rows"
                    .into()
            }
            AbortReason::Slow => "timed out waiting for the shards to prepare".into(),
            AbortReason::Overruled => {
                "the anchor shard refused to record the commit (recovery may have aborted the \
                 transaction first)"
                    .into()
            }
            AbortReason::Fenced => "this proxy has lost its lease".into(),
        }
    }
}

/// The result of inserting `gtx(xid, ABORTED)`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AbortResult {
    /// The row was inserted and is durable.
    Inserted,
    /// The transaction was already decided, according to its row or the watermark.
    Found(Decision),
    /// Another connection holds the row uncommitted (a lock wait timeout).
    Waiting,
    /// Rejected: the transaction is finished and its incarnation was swept.
    Forgotten,
    /// No result, for any reason. Retrying is always safe.
    Unreachable,
}

impl AbortResult {
    /// Interprets the read that follows a duplicate key error on the insert.
    pub fn of_duplicate(xid: Xid, reading: DecisionRead) -> Self {
        match decision_state(xid, reading) {
            // Even if forgotten: a shard that lost its latest commits has the branch row again.
            DecisionState::Committed => Self::Found(Decision::Committed),
            DecisionState::Aborted => Self::Found(Decision::Aborted),
            DecisionState::Finished => Self::Forgotten,
            // The row is gone: it was rolled back, or the watermark will cover it shortly.
            DecisionState::InDoubt => Self::Unreachable,
        }
    }
}

/// The result of resolving one branch of an aborted transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BranchResolution {
    /// The branch was compensated, or it had not committed and a fence row ensures it never will.
    Done,
    /// A row differs from what the branch wrote. Nothing was changed; its keys stay locked.
    Stuck,
    /// No response, or a possibly transient error.
    Failed,
}

/// A transaction's `gtx` row, as found by a nonlocking read of current data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DecisionRead {
    /// The row exists, with this decision.
    Row(Decision),
    /// No row. All of the incarnation's transactions with this anchor and a counter below `below`
    /// are decided ([`ALL`] once a dead incarnation is swept, 0 if there is no watermark).
    Absent {
        /// The watermark, `forgotten.below`.
        below: u64,
    },
}

/// The watermark of a swept incarnation.
pub const ALL: u64 = u64::MAX;

/// What a [`DecisionRead`] means to a process that has observed the transaction's rows or locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DecisionState {
    /// Committed; its row may already be forgotten.
    Committed,
    /// Aborted; compensation has undone it or is about to.
    Aborted,
    /// In doubt: insert ABORTED to force a decision, or wait.
    InDoubt,
    /// Decided, but the outcome is no longer recorded.
    Finished,
}

/// Interprets a reading. A missing row alone proves nothing: it may be unwritten or deleted. A live
/// incarnation's tombstones remain, so a missing row below the watermark was COMMITTED, provided
/// that the transaction prepared a branch, which its locks or SQLSTATE 08007 prove.
pub fn decision_state(xid: Xid, reading: DecisionRead) -> DecisionState {
    match reading {
        DecisionRead::Row(Decision::Committed) => DecisionState::Committed,
        DecisionRead::Row(Decision::Aborted) => DecisionState::Aborted,
        DecisionRead::Absent { below: ALL } => DecisionState::Finished,
        DecisionRead::Absent { below } if xid.counter < below => DecisionState::Committed,
        DecisionRead::Absent { .. } => DecisionState::InDoubt,
    }
}

/// The action of a read whose snapshot contains a lock (`shardline_read_consistency = committed`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadVerdict {
    /// The visible rows are committed.
    Valid,
    /// Check again shortly.
    Wait,
    /// The visible rows are being compensated, or may have been: retry in a new snapshot, or fail
    /// with error 1213 if the snapshot cannot be replaced.
    Reopen,
}

/// Decides a read's action from the state of the lock holder.
pub fn read_verdict(standing: DecisionState) -> ReadVerdict {
    match standing {
        DecisionState::Committed => ReadVerdict::Valid,
        DecisionState::InDoubt => ReadVerdict::Wait,
        DecisionState::Aborted | DecisionState::Finished => ReadVerdict::Reopen,
    }
}

/// The action of a write that holds its row locks and finds a lock by reading current data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteVerdict {
    /// The lock is free: proceed. A distributed writer takes over the lock row.
    Free,
    /// Wait, but only briefly, because compensation needs the rows that this write has locked. Then
    /// fail with error 1205 or 1213.
    Wait,
    /// The lock has since been deleted: check again.
    CheckAgain,
}

/// Decides a write's action from the state of the lock holder.
pub fn write_verdict(standing: DecisionState) -> WriteVerdict {
    match standing {
        DecisionState::Committed => WriteVerdict::Free,
        DecisionState::InDoubt | DecisionState::Aborted => WriteVerdict::Wait,
        // Lock rows are deleted before the decision row.
        DecisionState::Finished => WriteVerdict::CheckAgain,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shardline_model::id::Incarnation;

    #[test]
    fn absence_alone_decides_nothing() {
        let xid = Xid { incarnation: Incarnation(3), counter: 10 };
        let cases = [
            (DecisionRead::Row(Decision::Committed), DecisionState::Committed),
            (DecisionRead::Row(Decision::Aborted), DecisionState::Aborted),
            (DecisionRead::Absent { below: 0 }, DecisionState::InDoubt),
            (DecisionRead::Absent { below: 10 }, DecisionState::InDoubt),
            (DecisionRead::Absent { below: 11 }, DecisionState::Committed),
            (DecisionRead::Absent { below: ALL }, DecisionState::Finished),
        ];
        for (reading, expected) in cases {
            assert_eq!(decision_state(xid, reading), expected, "{reading:?}");
        }
    }
}
