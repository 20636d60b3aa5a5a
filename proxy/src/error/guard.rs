//! Errors about guards.

use super::{RetryClass, SqlError, number};
use shardline_txn_driver::error::TxnError;

impl SqlError {
    /// A database's guard is not on within the time that a statement waits for it.
    pub fn guard_not_raised(database: &str, hindrance: &str) -> Self {
        let hindrance = if hindrance.is_empty() { "it is being raised" } else { hindrance };
        Self::rolled_back(
            "guard_not_raised",
            &format!(
                "writing on several shards waits until all proxies check locks in database \
                 '{database}': {hindrance}"
            ),
        )
    }

    /// A statement waited for too long for units that change their shard.
    pub fn held_too_long(limit: std::time::Duration) -> Self {
        Self::held(
            "held_too_long",
            &format!(
                "rows that it touches have been changing their shard for {} s; SHOW JOBS says how far they are",
                limit.as_secs()
            ),
        )
    }

    /// A statement on a table whose definition has been changing for too long.
    pub fn held_by_schema_change(limit: std::time::Duration) -> Self {
        Self::held(
            "held_by_schema_change",
            &format!(
                "the definition of a table that it names has been changing for {} s; SHOW JOBS says how far it is",
                limit.as_secs()
            ),
        )
    }

    /// A key that a table does not have.
    pub fn no_such_key_column(name: &str) -> Self {
        let reason = format!("Key column '{name}' doesn't exist in table");
        Self::new(1072, b"42000", "no_such_key_column", RetryClass::Never, reason)
    }

    /// A server's "Duplicate entry" with the name of the key that the client knows.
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

    /// Another session has locked a table for too long.
    pub fn table_lock_timeout() -> Self {
        let text = "Lock wait timeout exceeded; try restarting transaction (another session has locked the table, \
                    or its transaction is not over)";
        Self::new(1205, b"HY000", "table_lock_timeout", RetryClass::Statement, text.to_owned())
    }

    /// Table locks could be neither taken nor given up.
    pub fn tables_not_locked(reason: &str) -> Self {
        let text = format!("the metadata service did not change the table locks: {reason}");
        Self::new(1205, b"HY000", "tables_not_locked", RetryClass::Statement, text)
    }

    /// The session itself lets nobody write.
    pub fn conflicting_read_lock() -> Self {
        let text = "Can't execute the query because you have a conflicting read lock";
        Self::new(1223, b"HY000", "conflicting_read_lock", RetryClass::Never, text.to_owned())
    }

    /// The session itself has locked the table against writes.
    pub fn table_locked_for_read(table: &str) -> Self {
        let text = format!("Table '{table}' was locked with a READ lock and can't be updated");
        Self::new(1099, b"HY000", "table_locked_for_read", RetryClass::Never, text)
    }

    /// A schema change of a table whose rows are changing their shard.
    pub fn table_moves(reason: String) -> Self {
        let hint = "SHOW JOBS says how far it is";
        Self::not_supported(reason, hint)
    }

    /// More statements wait for units that change their shard than may.
    pub fn too_many_held(limit: usize) -> Self {
        let why = format!("{limit} statements wait for rows that change their shard already");
        Self::held("too_many_held", &why)
    }

    fn held(kind: &'static str, why: &str) -> Self {
        Self::new(
            number::LOCK_WAIT_TIMEOUT,
            b"HY000",
            kind,
            RetryClass::Statement,
            format!("Lock wait timeout exceeded: {why}. Try restarting transaction"),
        )
    }

    /// A transaction reads rows that came to a shard after it had begun to read there.
    pub fn snapshot_before_cutover() -> Self {
        Self::rolled_back(
            "snapshot_before_cutover",
            "rows that it reads came to a shard after it had begun there, and its snapshot does not have them",
        )
    }

    /// The guard of a database was lowered while it was asked for.
    pub fn guard_not_up() -> Self {
        Self::rolled_back("guard_not_up", "the proxies are just agreeing on how writes check locks")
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
