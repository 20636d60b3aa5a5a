//! Errors about guards, holds and table locks.

use super::{RetryClass, SqlError};
use shardline_model::er;
use shardline_txn_driver::error::TxnError;

impl SqlError {
    /// A statement timed out waiting for a database's guard to be raised.
    pub fn guard_not_raised(database: &str, hindrance: &str) -> Self {
        let hindrance =
            if hindrance.is_empty() { "activation is still in progress" } else { hindrance };
        Self::rolled_back(
            "guard_not_raised",
            &format!(
                "timed out waiting for all proxies to enable the lock checks that cross-shard \
                 writes need in database '{database}': {hindrance}"
            ),
        )
    }

    /// A write to a database that only follows the source of an import.
    pub fn follows_source(import: u32) -> Self {
        let text = format!(
            "The database is read-only, because it follows the source of import {import}. Hint: \
             see `shardline import status {import}`, then write to the source or cut over"
        );
        Self::new(1290, b"HY000", "follows_source", RetryClass::Never, text)
    }

    /// A read of a standby's table that is incomplete, or ahead of the others.
    pub fn being_copied(database: &str, table: &str, import: u32) -> Self {
        let text = format!(
            "Table {database}.{table} cannot be read yet, because import {import} is copying it. \
             Hint: see `shardline import status {import}`, and retry"
        );
        Self::new(1205, b"HY000", "being_copied", RetryClass::Statement, text)
    }

    /// A statement timed out waiting for a cutover.
    pub fn held_too_long(limit: std::time::Duration) -> Self {
        Self::held(
            "held_too_long",
            &format!(
                "the statement waited {} s for the cutover of rows that it uses; SHOW JOBS shows \
                 the progress",
                limit.as_secs()
            ),
        )
    }

    /// A statement timed out waiting for a schema change on one of its tables.
    pub fn held_by_schema_change(limit: std::time::Duration) -> Self {
        Self::held(
            "held_by_schema_change",
            &format!(
                "the statement waited {} s for a schema change on a table that it uses; SHOW \
                 JOBS shows the progress",
                limit.as_secs()
            ),
        )
    }

    /// A key refers to a column that the table does not have.
    pub fn no_such_key_column(name: &str) -> Self {
        let reason = format!("Key column '{name}' doesn't exist in table");
        Self::new(1072, b"42000", "no_such_key_column", RetryClass::Never, reason)
    }

    /// Replaces the key name in a server's "Duplicate entry" error with the client-visible one.
    pub fn for_key(mut self, key: &str) -> Self {
        const MARK: &[u8] = b" for key '";
        let at = self.message.windows(MARK.len()).rposition(|part| part == MARK);
        if let Some(at) = at {
            self.message.truncate(at + MARK.len());
            self.message.extend_from_slice(key.as_bytes());
            self.message.push(b'\'');
        }
        self
    }

    /// A statement timed out waiting for another session's table lock.
    pub fn table_lock_timeout() -> Self {
        let text = "Lock wait timeout exceeded; try restarting transaction (another session has locked \
             the table or has an open transaction)";
        Self::new(1205, b"HY000", "table_lock_timeout", RetryClass::Statement, text.to_owned())
    }

    /// Table locks could not be acquired or released.
    pub fn tables_not_locked(reason: &str) -> Self {
        let text = format!("cannot update table locks in the metadata service: {reason}");
        Self::new(1205, b"HY000", "tables_not_locked", RetryClass::Statement, text)
    }

    /// The statement conflicts with a read lock that the session itself holds.
    pub fn conflicting_read_lock() -> Self {
        let text = "Can't execute the query because you have a conflicting read lock";
        Self::new(1223, b"HY000", "conflicting_read_lock", RetryClass::Never, text.to_owned())
    }

    /// The session writes a table that it has locked with a READ lock.
    pub fn table_locked_for_read(table: &str) -> Self {
        let text = format!("Table '{table}' was locked with a READ lock and can't be updated");
        Self::new(1099, b"HY000", "table_locked_for_read", RetryClass::Never, text)
    }

    /// A schema change on a table whose rows are being moved between shards.
    pub fn table_moves(reason: String) -> Self {
        let hint = "check the progress with SHOW JOBS";
        Self::not_supported(reason, hint)
    }

    /// The limit on statements waiting for a cutover is reached.
    pub fn too_many_held(limit: usize) -> Self {
        let why = format!("{limit} statements are already waiting for a cutover");
        Self::held("too_many_held", &why)
    }

    fn held(kind: &'static str, why: &str) -> Self {
        Self::new(
            er::LOCK_WAIT_TIMEOUT,
            b"HY000",
            kind,
            RetryClass::Statement,
            format!("Lock wait timeout exceeded: {why}. Try restarting transaction"),
        )
    }

    /// A transaction reads rows that moved to a shard after its snapshot there was opened.
    pub fn snapshot_before_cutover() -> Self {
        Self::rolled_back(
            "snapshot_before_cutover",
            "rows that it reads were moved to another shard after its snapshot of that shard was \
             taken",
        )
    }

    /// A transaction waits for a swap, which may be waiting for one of its metadata locks.
    pub fn blocks_schema_change() -> Self {
        Self::rolled_back(
            "blocks_schema_change",
            "it waited for a schema change that may need one of its metadata locks",
        )
    }

    /// A database's guard was lowered while a transaction was requesting it.
    pub fn guard_not_up() -> Self {
        Self::rolled_back(
            "guard_not_up",
            "the proxies are still enabling the lock checks that cross-shard writes need",
        )
    }
}

impl From<TxnError> for SqlError {
    fn from(error: TxnError) -> Self {
        match error {
            TxnError::UnknownDatabase(database) => Self::unknown_database(&database),
            TxnError::GuardNotRaised(database, why) => Self::guard_not_raised(&database, &why),
            TxnError::Unreachable(shard, reason) => Self::shard_unreachable(&shard, &reason),
            TxnError::NotUndoable(reason, advice) => Self::not_undoable(&reason, advice),
        }
    }
}
