//! The errors in Raft responses. Only earlier releases send the details of a storage error.

use crate::raft_types::{LogId, Vote};
use serde::{Deserialize, Serialize};
use std::ops::Bound;

/// Why a node did not carry out a request.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Failure<E = NeverRejected> {
    #[serde(rename = "APIError")]
    Rejected(E),
    Fatal(Fatal),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum NeverRejected {}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum SnapshotError {
    SnapshotMismatch(SnapshotMismatch),
}

/// A chunk does not continue the snapshot that the node is receiving.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct SnapshotMismatch {
    pub(crate) expect: SnapshotOffset,
    pub(crate) got: SnapshotOffset,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct SnapshotOffset {
    pub(crate) id: String,
    pub(crate) offset: u64,
}

/// Raft has stopped on the node.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Fatal {
    StorageError(Box<StorageError>),
    Panicked,
    Stopped,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum StorageError {
    Defensive {
        source: DefensiveError,
    },
    #[serde(rename = "IO")]
    Io {
        source: IoError,
    },
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct DefensiveError {
    subject: Subject,
    violation: Violation,
    backtrace: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct IoError {
    subject: Subject,
    verb: Verb,
    source: Cause,
    backtrace: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
enum Subject {
    Store,
    Vote,
    Logs,
    Log(LogId),
    LogIndex(u64),
    Apply(LogId),
    StateMachine,
    Snapshot(Option<SnapshotSignature>),
    None,
}

#[derive(Debug, Serialize, Deserialize)]
struct SnapshotSignature {
    last_log_id: Option<LogId>,
    last_membership_log_id: Option<LogId>,
    snapshot_id: String,
}

#[derive(Debug, Serialize, Deserialize)]
enum Violation {
    VoteNotAscending { curr: Vote, to: Vote },
    NonIncrementalVote { curr: Vote, to: Vote },
    DirtyLog { higher_index_log_id: LogId, lower_index_log_id: LogId },
    LogIndexNotFound { want: u64, got: Option<u64> },
    RangeEmpty { start: Option<u64>, end: Option<u64> },
    RangeNotHalfOpen { start: Bound<u64>, end: Bound<u64> },
    LogsEmpty,
    StoreLogsEmpty,
    LogsNonConsecutive { prev: Option<LogId>, next: LogId },
    ApplyNonConsecutive { prev: Option<LogId>, next: LogId },
    AppliedWontConflict { last_applied: Option<LogId>, first_conflict_log_id: LogId },
    PurgeNonApplied { last_applied: Option<LogId>, purge_upto: LogId },
}

#[derive(Debug, Serialize, Deserialize)]
enum Verb {
    Read,
    Write,
    Seek,
    Delete,
}

#[derive(Debug, Serialize, Deserialize)]
struct Cause {
    typ: Option<String>,
    msg: String,
    source: Option<Box<Cause>>,
    context: Vec<String>,
    backtrace: Option<String>,
}
