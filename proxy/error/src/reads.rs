//! Errors of read consistency levels, commit barriers and cursors.

use super::{RetryClass, SqlError};
use shardline_model::er;
use shardline_wire::spool::SpoolError;

impl SqlError {
    /// A read that must not see in-doubt changes timed out waiting for a decision.
    pub fn read_in_doubt(shard: &str) -> Self {
        Self::new(
            er::LOCK_WAIT_TIMEOUT,
            b"HY000",
            "read_undecided",
            RetryClass::Statement,
            format!(
                "Lock wait timeout exceeded: a row to be read on shard {shard} is locked by an \
                 in-doubt distributed transaction; retry, or read with \
                 shardline_read_consistency = local"
            ),
        )
    }

    /// A read conflicts with an aborted transaction whose compensation may be stuck.
    pub fn read_stuck(shard: &str) -> Self {
        Self::new(
            er::LOCK_WAIT_TIMEOUT,
            b"HY000",
            "read_stuck",
            RetryClass::Statement,
            format!(
                "Lock wait timeout exceeded: a row to be read on shard {shard} was written by an \
                 aborted distributed transaction that cannot be undone yet; SHOW TRANSACTIONS \
                 shows whether an operator must resolve it"
            ),
        )
    }

    /// A transaction's snapshot contains changes that were later compensated.
    pub fn read_undone(shard: &str) -> Self {
        Self::new(
            er::LOCK_DEADLOCK,
            b"40001",
            "read_undone",
            RetryClass::Transaction,
            format!(
                "Transaction rolled back: its snapshot of shard {shard} contains a row written \
                 by an aborted distributed transaction; try restarting transaction"
            ),
        )
    }

    /// A transaction cannot read a shard as of its first read.
    pub fn no_consistent_snapshot(shard: &str) -> Self {
        let why = format!("it has no snapshot of shard {shard} that is consistent with its others");
        Self::rolled_back("no_consistent_snapshot", &why)
    }

    /// A cross-shard read under READ COMMITTED could not hold back the commits on its rows.
    pub fn cannot_hold_commits() -> Self {
        Self::blocked_by(
            "an in-doubt distributed transaction or an unreachable proxy (see SHOW TRANSACTIONS)",
        )
    }

    /// Every attempt to open snapshots saw only part of a distributed transaction.
    pub fn snapshots_torn(attempts: u32) -> Self {
        Self::new(
            er::LOCK_WAIT_TIMEOUT,
            b"HY000",
            "snapshots_torn",
            RetryClass::Statement,
            format!(
                "Lock wait timeout exceeded: in each of {attempts} attempts, the shards' \
                 snapshots showed a partially visible or in-doubt distributed transaction; \
                 retry, or read with shardline_read_consistency = committed"
            ),
        )
    }

    /// Whether this error was created by [`SqlError::snapshots_torn`].
    pub fn is_torn_snapshots(&self) -> bool {
        self.metric == "snapshots_torn"
    }

    /// A `strict` read could not get a commit barrier.
    pub fn no_barrier(hindrance: &str) -> Self {
        Self::new(
            er::LOCK_WAIT_TIMEOUT,
            b"HY000",
            "no_barrier",
            RetryClass::Statement,
            format!(
                "Lock wait timeout exceeded: a strict read could not get a commit barrier: \
                 {hindrance}; retry, or read with shardline_read_consistency = atomic"
            ),
        )
    }

    /// A statement was blocked for too long before it started. `by` is a noun phrase.
    pub fn blocked_by(by: &str) -> Self {
        Self::new(
            er::LOCK_WAIT_TIMEOUT,
            b"HY000",
            "held_up",
            RetryClass::Statement,
            format!("Lock wait timeout exceeded: the statement was blocked by {by}; try again"),
        )
    }

    /// A COMMIT was blocked for too long. `by` is a noun phrase.
    pub fn commit_blocked_by(by: &str) -> Self {
        Self::rolled_back("commit_held_up", &format!("COMMIT was blocked by {by}"))
    }
}

/// Errors about cursors.
impl SqlError {
    fn of_cursor(number: u16, text: String) -> Self {
        Self::new(number, b"HY000", "cursor", RetryClass::Never, text)
    }

    /// COM_STMT_FETCH on a statement whose cursor is exhausted or was never opened.
    pub fn no_cursor(id: u32) -> Self {
        Self::of_cursor(1421, format!("The statement ({id}) has no open cursor."))
    }

    /// The session's limit on open cursors is reached.
    pub fn too_many_cursors(max: usize) -> Self {
        Self::of_cursor(
            1461,
            format!(
                "This session already has the maximum of {max} open cursors. Fetch their \
                 remaining rows, or close their statements"
            ),
        )
    }

    /// A cursor's rows could not be spooled.
    pub fn cursor_not_kept(error: &SpoolError) -> Self {
        Self::of_cursor(
            1038,
            format!(
                "The proxy cannot buffer the rows of this cursor: {error}. Select fewer rows, or \
                 read them without a cursor"
            ),
        )
    }

    /// A cursor's spooled rows could not be read back.
    pub fn cursor_lost(error: &std::io::Error) -> Self {
        Self::of_cursor(
            1105,
            format!("Cannot read the buffered rows of the cursor: {error}. Run the query again"),
        )
    }
}
