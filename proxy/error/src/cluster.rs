//! Errors about shards, transactions and the cluster.

use super::{RetryClass, SqlError};
use shardline_model::er;

impl SqlError {
    /// A shard did not create a function that the proxy needs to call a stored function.
    pub fn helper_function_missing() -> Self {
        let message = "A shard did not accept a write in time, which the first call of a stored function \
                       needs. The statement changed nothing. Retry when the shard is back (see SHOW SHARDS), \
                       or after the cutover if the database is being imported";
        Self::new(1429, b"08001", "shard_unreachable", RetryClass::Statement, message.to_owned())
    }

    /// A shard is unreachable; the statement did not run on it.
    pub fn shard_unreachable(shard: &str, reason: &str) -> Self {
        Self::new(
            1429,
            b"08001",
            "shard_unreachable",
            RetryClass::Statement,
            format!(
                "Shard {shard} is unreachable: {reason}. The statement did not run there; other \
                 shards are unaffected. Retry when the shard is back (see SHOW SHARDS)"
            ),
        )
    }

    /// KILL of a session whose proxy does not respond.
    pub fn proxy_unreachable(id: u64, reason: &str) -> Self {
        Self::new(
            1429,
            b"08001",
            "proxy_unreachable",
            RetryClass::Statement,
            format!(
                "The proxy that owns thread {id} is unreachable: {reason}. Retry, or connect to \
                 that proxy directly (`shardline status` lists the proxies)"
            ),
        )
    }

    /// A distributed transaction wrote something that could not be compensated.
    pub fn not_undoable(reason: &str, advice: &str) -> Self {
        Self::new(
            er::NOT_SUPPORTED_YET,
            b"42000",
            "not_undoable",
            RetryClass::Never,
            format!(
                "A distributed transaction must be able to undo its writes: {reason}. {advice}"
            ),
        )
    }

    /// Whether the shard was unreachable, so that another shard could be tried.
    pub fn is_unreachable_shard(&self) -> bool {
        self.metric == "shard_unreachable"
    }

    /// Whether a server was unreachable or lost, and the statement changed nothing.
    pub fn is_server_loss(&self) -> bool {
        matches!(self.metric, "shard_unreachable" | "shard_lost")
            && self.retry == RetryClass::Statement
    }

    /// No shard is in the catalog.
    pub fn no_shards() -> Self {
        Self::new(
            1429,
            b"08001",
            "shard_unreachable",
            RetryClass::Statement,
            "The cluster has no shards. Add one with `shardline up` or in cluster.yaml".into(),
        )
    }

    /// No connection in a shard's pool became free.
    pub fn shard_busy(shard: &str, reason: &str) -> Self {
        Self::new(
            1040,
            b"08004",
            "shard_busy",
            RetryClass::Statement,
            format!(
                "Too many connections: shard {shard} is busy: {reason}. The statement did not \
                 run there; retry, or raise limits.shard_connections_max"
            ),
        )
    }

    /// A backend connection was lost outside a transaction, after the statement was sent.
    pub fn shard_lost(shard: &str, reason: &str, wrote: bool) -> Self {
        let (retry, consequence) = if wrote {
            (
                RetryClass::Unknown,
                "The change may or may not have been applied; check before retrying",
            )
        } else {
            (RetryClass::Statement, "No data was changed; the statement can be retried")
        };
        Self::new(
            1158,
            b"08S01",
            "shard_lost",
            retry,
            format!(
                "Lost connection to shard {shard} during the statement: {reason}. {consequence}"
            ),
        )
    }

    /// A backend connection that held a branch of the open transaction was lost.
    pub fn transaction_lost(shard: &str, reason: &str) -> Self {
        Self::new(
            er::LOCK_DEADLOCK,
            b"40001",
            "transaction_lost",
            RetryClass::Transaction,
            format!(
                "Transaction rolled back: its part on shard {shard} was lost: {reason}. No changes \
                 were committed; try restarting transaction"
            ),
        )
    }

    /// Whether the proxy could not learn the outcome of the statement's commit.
    pub fn may_have_committed(&self) -> bool {
        !self.is_from_server() && self.retry == RetryClass::Unknown && self.state.starts_with(b"08")
    }

    /// The only shard that the transaction wrote did not respond to COMMIT.
    pub fn commit_unknown(shard: &str, reason: &str) -> Self {
        Self::new(
            1180,
            b"08007",
            "commit_unknown",
            RetryClass::Unknown,
            format!(
                "No response to COMMIT from shard {shard}: {reason}. The transaction either \
                 committed in full or rolled back; check which before retrying"
            ),
        )
    }

    /// The transaction was chosen as the victim of a cross-shard deadlock.
    pub fn deadlock() -> Self {
        Self::new(
            er::LOCK_DEADLOCK,
            b"40001",
            "deadlock",
            RetryClass::Transaction,
            "Deadlock found when trying to get lock; try restarting transaction".into(),
        )
    }

    /// A distributed transaction was aborted at COMMIT. If it `is_unfinished`, some branch may not
    /// be compensated yet.
    pub fn transaction_aborted(xid: &str, why: &str, is_unfinished: bool) -> Self {
        let (state, changes) = match is_unfinished {
            true => ("is being rolled back", "Its rows stay locked until its changes are undone"),
            false => ("rolled back on all shards", "None of its changes remain"),
        };
        Self::new(
            er::LOCK_DEADLOCK,
            b"40001",
            "transaction_aborted",
            RetryClass::Transaction,
            format!("Transaction {xid} {state}: {why}. {changes}; try restarting transaction"),
        )
    }

    /// Whether a conflict or a lost connection rolled the whole transaction back.
    pub fn is_retryable_rollback(&self) -> bool {
        ["transaction_aborted", "stands_on_undecided", "transaction_lost"].contains(&self.metric)
    }

    /// A shard does not meet the requirements for distributed transactions.
    pub fn shard_not_ready(shard: &str, reason: &str) -> Self {
        Self::not_supported(
            format!("shard {shard} cannot take part in distributed transactions: {reason}"),
            "fix this on the shard's server, or write to only one shard per transaction; this \
             transaction was rolled back",
        )
    }

    /// The outcome of a distributed transaction is in doubt.
    pub fn outcome_unknown(xid: &str) -> Self {
        Self::new(
            1180,
            b"08007",
            "outcome_unknown",
            RetryClass::Unknown,
            format!(
                "No response to COMMIT of transaction {xid}. It will either commit on all shards \
                 or roll back on all; SHOW TRANSACTION STATUS '{xid}' reports the outcome once \
                 it is decided"
            ),
        )
    }

    /// The statement wrote a row locked by an in-doubt transaction, and was rolled back.
    pub fn locked_by_transaction(shard: &str) -> Self {
        Self::new(
            er::LOCK_WAIT_TIMEOUT,
            b"HY000",
            "locked_by_transaction",
            RetryClass::Statement,
            format!(
                "Lock wait timeout exceeded: a row on shard {shard} is locked by an in-doubt \
                 distributed transaction. The statement was rolled back; try restarting \
                 transaction"
            ),
        )
    }

    /// COMMIT found a conflict with an in-doubt transaction; this transaction was rolled back.
    pub fn conflicts_with_in_doubt(shard: &str) -> Self {
        Self::rolled_back(
            "stands_on_undecided",
            &format!(
                "a row that it wrote or locked on shard {shard} is locked by an in-doubt \
                 distributed transaction"
            ),
        )
    }

    /// A transaction could not be looked up or resolved.
    pub fn not_resolved(reason: &str) -> Self {
        Self::new(
            1105,
            b"HY000",
            "not_resolved",
            RetryClass::Never,
            format!("{reason}. SHOW TRANSACTIONS lists in-doubt and stuck transactions"),
        )
    }

    /// A cluster operation failed.
    pub fn operation(reason: &str, hint: Option<&str>) -> Self {
        let hint = hint.map_or_else(String::new, |hint| format!(". Hint: {hint}"));
        let message = format!("{}{hint}", reason.trim_end_matches('.'));
        Self::new(1105, b"HY000", "operation", RetryClass::Never, message)
    }

    /// A replica's position is not in the cluster binlog, or its request is invalid.
    pub fn binlog_unreadable(reason: &str) -> Self {
        Self::new(1236, b"HY000", "binlog", RetryClass::Never, reason.to_owned())
    }

    /// Cluster operations cannot be issued as prepared statements.
    pub fn operation_not_prepared() -> Self {
        Self::not_supported(
            "tables and procedures in the shardline database cannot be used in prepared statements",
            "send the statement as a plain text query",
        )
    }

    /// COMMIT needed a metadata lock that DDL, which waits for the transaction, had requested first.
    pub fn deadlock_with_ddl(table: &str) -> Self {
        let why = format!("its commit deadlocked with a schema change of table '{table}'");
        Self::rolled_back("transaction_aborted", &why)
    }

    /// The proxy's limit on in-doubt distributed transactions is reached.
    pub fn too_many_in_doubt() -> Self {
        Self::rolled_back(
            "too_many_undecided",
            "too many distributed transactions are in doubt (see SHOW TRANSACTIONS)",
        )
    }

    /// Converts a statement error into one that reports a rollback of the whole transaction.
    pub fn with_its_transaction(self) -> Self {
        match self.retry {
            RetryClass::Transaction => self,
            RetryClass::Never | RetryClass::Statement | RetryClass::Unknown => {
                let why = format!(
                    "one of its branches was lost when a statement failed ({})",
                    self.message_text()
                );
                Self::rolled_back("transaction_lost", &why)
            }
        }
    }

    /// A transaction that was rolled back on all shards before it prepared anything.
    pub(crate) fn rolled_back(kind: &'static str, why: &str) -> Self {
        Self::new(
            er::LOCK_DEADLOCK,
            b"40001",
            kind,
            RetryClass::Transaction,
            format!("Transaction rolled back: {why}. Try restarting transaction"),
        )
    }

    /// A write was rejected while one of its rows was in doubt.
    pub fn rejected_in_doubt() -> Self {
        let text = "Lock wait timeout exceeded: the statement conflicts with a row of an in-doubt or \
                    aborted distributed transaction; retry it";
        Self::new(
            er::LOCK_WAIT_TIMEOUT,
            b"HY000",
            "read_undecided",
            RetryClass::Statement,
            text.to_owned(),
        )
    }

    /// A write may have read a row of a transaction that has not committed.
    pub fn used_aborted_rows(shard: &str) -> Self {
        let why = format!(
            "it may have read a row of an in-doubt or aborted transaction on shard {shard}"
        );
        Self::rolled_back("stands_on_undecided", &why)
    }

    /// A transaction exceeds the lock limit of one branch.
    pub fn too_many_locks(reason: &str) -> Self {
        Self::not_supported(reason, "COMMIT more often, or write fewer tables in one transaction")
    }

    /// The proxy has lost its lease and must not serve statements.
    pub fn no_lease() -> Self {
        Self::new(
            9101,
            b"08S01",
            "no_lease",
            RetryClass::Statement,
            "SL9101 this proxy has lost its lease from the metadata service and rejects \
             statements until it acquires a new one. Hint: connect to another proxy, or check \
             `shardline status`"
                .into(),
        )
    }

    /// The metadata service did not acknowledge a change.
    pub fn metadata_unavailable(operation: &str, reason: &str) -> Self {
        Self::new(
            9102,
            b"HY000",
            "metadata_unavailable",
            RetryClass::Unknown,
            format!(
                "SL9102 {operation}: the metadata service did not respond: {reason}. Hint: reads \
                 and writes continue to work; check `shardline status`, then retry"
            ),
        )
    }

    /// A table's sequence rejected a request for AUTO_INCREMENT values.
    pub fn sequence_refused(reason: &str) -> Self {
        Self::new(
            1467,
            b"HY000",
            "sequence_refused",
            RetryClass::Never,
            format!("Failed to read auto-increment value from the cluster's sequence: {reason}"),
        )
    }

    /// Appends the shard on which the error occurred, and the resulting state, to the message.
    #[must_use]
    pub fn on_shard(mut self, shard: &str, state: &str) -> Self {
        self.message.extend_from_slice(format!(" (on shard {shard}; {state})").as_bytes());
        self
    }
}
