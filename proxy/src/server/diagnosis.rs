//! What the operations layer needs from a proxy during an incident: rules, the audit, lock waits,
//! and Shardline's own tables on the shards.

use super::handle::{ProxyHandle, StringTable, seen};
use crate::session::statements::transactions;
use shardline_audit::SqlAudit;
use shardline_error::SqlError;
use shardline_governor::RuleHits;
use shardline_model::id::ShardId;
use shardline_router::plan::ResolveChoice;
use shardline_txn_driver::{control::ControlError, setup_steps::texts};
use std::sync::Arc;

impl ProxyHandle {
    /// Returns what each statement rule has done on this proxy.
    pub fn rule_hits(&self) -> Vec<RuleHits> {
        self.shared().governor.hits(&self.shared().meta.catalog())
    }

    /// Returns this proxy's SQL audit.
    pub fn audit(&self) -> Arc<SqlAudit> {
        self.shared().audit.clone()
    }

    /// Lists the backend connections that sessions use, as session, shard and server thread.
    pub fn backend_threads(&self) -> Vec<(u32, ShardId, u32)> {
        let all = self.shared().registry.backend_threads().into_iter();
        all.map(|(session, place)| (session, place.shard, place.thread)).collect()
    }

    /// Returns a shard's row lock waits, as the waiting and the blocking server thread.
    ///
    /// # Errors
    /// The shard does not respond.
    pub async fn blocked_threads(&self, shard: ShardId) -> Result<Vec<(u32, u32)>, ControlError> {
        self.shared().distributed.control.blocked_threads(shard).await
    }

    /// Runs a statement on a shard's primary, with the backend account.
    ///
    /// # Errors
    /// The shard does not respond, or rejects the statement.
    pub async fn query_shard(
        &self,
        shard: ShardId,
        sql: &str,
    ) -> Result<Vec<Vec<Option<String>>>, ControlError> {
        self.shared().distributed.control.query(shard, sql).await.map(texts)
    }

    /// Resolves a transaction's stuck branches, as `CALL shardline.txn_resolve` does.
    ///
    /// # Errors
    /// The transaction has no stuck branch, or a shard fails.
    pub async fn resolve_transaction(
        &self,
        xid: &str,
        choice: ResolveChoice,
        shard: Option<&str>,
    ) -> Result<StringTable, SqlError> {
        match transactions::resolve_transaction(self.shared(), xid, choice, shard).await {
            Ok(table) => Ok(seen(table)),
            Err(shardline_error::failure::Failure::Sql(error)) => Err(error),
            Err(_) => Err(SqlError::internal("cannot resolve the transaction")),
        }
    }
}
