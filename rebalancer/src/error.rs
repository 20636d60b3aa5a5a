//! Errors of data moves, and which of them are retryable.

use shardline_base::chain;
use shardline_binlog::{position::Position, transaction::CollectError, undo::UndoError};
use shardline_model::er;
use shardline_mysql::connection::Error;
use shardline_wire::ErrPacket;
use std::fmt;

/// One of the two servers of a move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Side {
    /// The server that owns the units when the move starts.
    Source,
    /// The server that receives the units.
    Target,
}

impl Side {
    /// Returns the opposite side.
    pub fn other(self) -> Side {
        match self {
            Side::Source => Side::Target,
            Side::Target => Side::Source,
        }
    }
}

impl fmt::Display for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Side::Source => "source",
            Side::Target => "target",
        })
    }
}

/// An error during a data move.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MoveError {
    /// The connection could not be established, or was lost.
    #[error("the {side} is unreachable: {reason}")]
    Lost {
        /// The unreachable server.
        side: Side,
        /// The connection error and its causes.
        reason: String,
    },
    /// A server returned an error for a statement.
    #[error("statement failed on the {side} ({what}): {error}")]
    Refused {
        /// The server that returned the error.
        side: Side,
        /// The operation that failed.
        what: &'static str,
        /// The server's error.
        error: ErrPacket,
    },
    /// A server has `read_only` set.
    #[error(
        "the {side} is read-only: either it is no longer its shard's primary, or read_only was \
         set on it"
    )]
    ReadOnly {
        /// The read-only server.
        side: Side,
    },
    /// A server's response could not be parsed.
    #[error("unexpected response from the {side} ({what})")]
    Answer {
        /// The server that responded.
        side: Side,
        /// The operation that failed.
        what: &'static str,
    },
    /// Another driver owns the move.
    #[error("another driver has taken over move {id}")]
    NotOwner {
        /// The move id.
        id: String,
    },
    /// The move's state does not allow the requested step.
    #[error("move {id} cannot {step}: {reason}")]
    Step {
        /// The move id.
        id: String,
        /// The requested step, as a verb phrase.
        step: &'static str,
        /// Why the step is not possible.
        reason: String,
    },
    /// The binlog was purged before it was read.
    #[error(
        "binlog position {position} on the {side} was purged before it could be read ({reason}); \
         if the shard has lost data instead, see `shardline shard journal`; otherwise cancel the move, \
         increase binlog_expire_logs_seconds, then start it again"
    )]
    Purged {
        /// The server whose binlog was purged.
        side: Side,
        /// The position from which reading was to resume.
        position: Position,
        /// The server's error message.
        reason: String,
    },
    /// The change stream started on a different server.
    #[error(
        "the {side} changed from server {expected} to {found}, for example in a failover, and the \
         new server has no GTID checkpoint of the move or lacks the binlog since then; {}",
        without_positions(*side)
    )]
    OtherServer {
        /// The side whose server changed.
        side: Side,
        /// Identity of the server on which the stream started.
        expected: String,
        /// Identity of the current server.
        found: String,
    },
    /// A moving table was changed by DDL.
    #[error(
        "DDL changed {table} during the move, at binlog position {position}: {statement}; cancel \
         the move and start it again"
    )]
    Ddl {
        /// `database.table`.
        table: String,
        /// The statement, truncated if long.
        statement: String,
        /// The statement's binlog position.
        position: Position,
    },
    /// Rows of a moving table were logged as a statement.
    #[error(
        "a write to {table} was logged in statement format, at binlog position {position}: \
         {statement}; set binlog_format=ROW for all sessions, cancel the move and start it again"
    )]
    Statement {
        /// `database.table`.
        table: String,
        /// The statement, truncated if long.
        statement: String,
        /// The statement's binlog position.
        position: Position,
    },
    /// The binlog cannot be read or decoded.
    #[error("cannot read the binlog of the {side} at {position}: {reason}")]
    Log {
        /// The server whose binlog is unreadable.
        side: Side,
        /// The position at which reading failed.
        position: Position,
        /// The error and its causes.
        reason: String,
    },
    /// A row cannot be moved.
    #[error("cannot move a row of {table}: {reason}")]
    Row {
        /// `database.table`.
        table: String,
        /// Why the row cannot be moved.
        reason: String,
    },
    /// A cutover would lose or break a part of the table's definition.
    #[error("cannot replace table {table}: {reason}")]
    Definition {
        /// The table's name.
        table: String,
        /// What would be lost, and the way out.
        reason: String,
    },
    /// The copy that a job would delete may be the only readable one.
    #[error(
        "the serving copy of {table} cannot be read ({cause}), so the job's other copy may be the last; \
         repair the table directly on its server with those rows, then resume the job"
    )]
    LastCopy {
        /// The table's quoted name.
        table: String,
        /// Why the serving copy cannot be read.
        cause: String,
    },
    /// A row exceeds the receiver's `max_allowed_packet`.
    #[error(
        "a row of {table} needs a {bytes}-byte statement, but max_allowed_packet on the {side} \
         is {limit}; increase it"
    )]
    RowTooLarge {
        /// `database.table`.
        table: String,
        /// Required packet size, in bytes.
        bytes: usize,
        /// The receiving server.
        side: Side,
        /// The receiver's `max_allowed_packet`, in bytes.
        limit: usize,
    },
    /// A moved row has the same unique key value as a receiver's row outside the moving units.
    #[error(
        "duplicate key in {table}: a moved row conflicts with a row on the {side} that is not \
         part of the move ({rows}); change one of the two values, or cancel the move"
    )]
    Collision {
        /// `database.table`.
        table: String,
        /// The receiving server.
        side: Side,
        /// The conflicting key values.
        rows: String,
    },
    /// The receiving server's disk is full.
    #[error("the {side} is out of disk space: {reason}; the move resumes once space is freed")]
    DiskFull {
        /// The server that is out of space.
        side: Side,
        /// The server's error message.
        reason: String,
    },
    /// An operation timed out.
    #[error("{what} timed out after {limit_ms} ms")]
    TimedOut {
        /// The operation that timed out.
        what: &'static str,
        /// The limit in milliseconds.
        limit_ms: u64,
    },
    /// A fault injected at the named point.
    #[error("injected fault at {0}")]
    Fault(&'static str),
    /// The move's tasks ended.
    #[error("the move was stopped")]
    Stopped,
}

/// Returns the advice to give when the saved binlog position of `side` is invalid.
fn without_positions(side: Side) -> &'static str {
    match side {
        Side::Source => "cancel the move and start it again",
        Side::Target => {
            "rollback is no longer possible and the moved rows stay in place: finish the job"
        }
    }
}

/// Retryable server errors: lock wait timeout, deadlock, shutdown, read-only, kill, network, and
/// too many prepared statements.
const TRANSIENT: [u16; 13] = [
    er::MAX_PREPARED_STMT_COUNT_REACHED,
    er::LOCK_WAIT_TIMEOUT,
    er::LOCK_DEADLOCK,
    er::SERVER_SHUTDOWN,
    er::NORMAL_SHUTDOWN,
    er::SHUTDOWN_COMPLETE,
    er::OPTION_PREVENTS_STATEMENT,
    er::QUERY_INTERRUPTED,
    er::ABORTING_CONNECTION,
    er::NET_READ_ERROR,
    er::NET_READ_INTERRUPTED,
    er::NET_ERROR_ON_WRITE,
    er::NET_WRITE_INTERRUPTED,
];
/// Errors that mean that a disk is full. MySQL gives 3664 if it has no room for a new table's definition.
const FULL: [u16; 6] = [
    er::DISK_FULL,
    er::RECORD_FILE_FULL,
    er::ERROR_ON_WRITE,
    er::EE_WRITE,
    er::SDI_OPERATION_FAILED,
    er::DISK_FULL_NOWAIT,
];

/// Whether an error means a full disk or tablespace. Error 1005 has the cause in its text.
fn is_full(error: &ErrPacket) -> bool {
    let text = || error.to_string();
    FULL.contains(&error.code)
        || error.code == 1005 && ["errno: 135", "errno: 28"].iter().any(|why| text().contains(why))
}

impl MoveError {
    /// The failure of the step `what` on one side's connection.
    pub(crate) fn of(side: Side, what: &'static str, error: Error) -> Self {
        match error {
            Error::Refused(error) if is_full(&error) => {
                MoveError::DiskFull { side, reason: error.to_string() }
            }
            Error::Refused(error) => MoveError::Refused { side, what, error },
            Error::Malformed => MoveError::Answer { side, what },
            Error::Lost(reason) | Error::Purged(reason) | Error::Binlog(reason) => {
                MoveError::Lost { side, reason }
            }
        }
    }

    /// The failure of one side's binlog stream at `position`.
    pub(crate) fn of_stream(side: Side, position: &Position, error: Error) -> Self {
        let position = position.clone();
        match error {
            Error::Purged(reason) => MoveError::Purged { side, position, reason },
            Error::Binlog(reason) => MoveError::Log { side, position, reason },
            Error::Lost(_) | Error::Refused(_) | Error::Malformed => {
                Self::of(side, "the binlog request", error)
            }
        }
    }

    /// Whether an automatic retry after a delay may succeed.
    pub fn is_retryable(&self) -> bool {
        match self {
            MoveError::Lost { .. }
            | MoveError::ReadOnly { .. }
            | MoveError::DiskFull { .. }
            | MoveError::Fault(_) => true,
            MoveError::Refused { error, .. } => TRANSIENT.contains(&error.code),
            MoveError::Answer { .. }
            | MoveError::NotOwner { .. }
            | MoveError::Step { .. }
            | MoveError::Purged { .. }
            | MoveError::OtherServer { .. }
            | MoveError::Ddl { .. }
            | MoveError::Statement { .. }
            | MoveError::Log { .. }
            | MoveError::Row { .. }
            | MoveError::Definition { .. }
            | MoveError::LastCopy { .. }
            | MoveError::RowTooLarge { .. }
            | MoveError::Collision { .. }
            | MoveError::TimedOut { .. }
            | MoveError::Stopped => false,
        }
    }

    pub(crate) fn log(side: Side, position: &Position, error: &CollectError) -> Self {
        MoveError::Log { side, position: position.clone(), reason: chain(error) }
    }

    pub(crate) fn row(error: &UndoError) -> Self {
        let table = match error {
            UndoError::NoDefinition { table }
            | UndoError::Engine { table, .. }
            | UndoError::SystemVersioned { table }
            | UndoError::Triggers { table, .. }
            | UndoError::Cascades { table, .. }
            | UndoError::UnsupportedType { table, .. }
            | UndoError::Altered { table, .. }
            | UndoError::PartialImage { table, .. }
            | UndoError::GeneratedKeyNotLogged { table, .. }
            | UndoError::Value { table, .. }
            | UndoError::TooLarge { table, .. } => table.clone(),
        };
        MoveError::Row { table, reason: error.to_string() }
    }
}
