//! Suspends the expiry of binary logs that a compensation may need.

use crate::{Operations, SCHEDULE_PAUSE};
use futures_util::future::join_all;
use shardline_admin::{error::OperationError, server::place};
use shardline_model::catalog::{ServerAddress, Shard};

/// A server's own `binlog_expire_logs_seconds`, as stored while its expiry is suspended.
pub(crate) type SuspendedExpiry = u64;

/// The kind of the [`SuspendedExpiry`] records, which are named by the server's address.
const SUSPENDED: &str = "suspended-binlog-expiry";
/// The setting, and whether a branch has been unresolved for half of it or for ten minutes.
const EXPIRY: &str = "SELECT @@global.binlog_expire_logs_seconds, EXISTS (SELECT 1 FROM _shardline.branch \
     WHERE state = 1 AND ABS(TIMESTAMPDIFF(SECOND, prepared_at, UTC_TIMESTAMP())) \
     > LEAST(600, GREATEST(5, @@global.binlog_expire_logs_seconds DIV 2)))";

impl Operations {
    /// Never returns.
    pub(crate) async fn keep_undo_data(&self) {
        loop {
            tokio::time::sleep(SCHEDULE_PAUSE).await;
            if !self.recovery.leads() {
                continue;
            }
            let shards = Vec::from_iter(self.control.catalog().shards.values().cloned());
            // The monitor reports a server that does not respond.
            join_all(
                shards.iter().map(|it| tokio::time::timeout(SCHEDULE_PAUSE, self.adjust_shard(it))),
            )
            .await;
        }
    }

    /// The primary decides, because a delayed replica always has old branches.
    async fn adjust_shard(&self, shard: &Shard) {
        let adjust = |address, may_be_needed| async move {
            let adjusted = self.adjust_expiry(address, may_be_needed).await;
            let server = place(address);
            adjusted
                .map_err(|error| tracing::debug!(server, %error, "cannot check binlog expiry"))
                .ok()
        };
        if let Some(is_needed) = adjust(&shard.primary, true).await {
            join_all(shard.replicas.iter().map(|it| adjust(it, is_needed))).await;
        }
    }

    /// Returns whether the server's binary logs are needed.
    async fn adjust_expiry(
        &self,
        address: &ServerAddress,
        may_be_needed: bool,
    ) -> Result<bool, OperationError> {
        let name = place(address);
        let mut server = self.control.server(&name, address).await?;
        let row = server.texts(EXPIRY).await?.concat();
        let [seconds, has_branch] = row.as_slice() else { return Ok(false) };
        let is_needed = may_be_needed && has_branch == "1";
        let seconds: SuspendedExpiry = seconds.parse().unwrap_or(0);
        let record = self
            .control
            .read_records::<SuspendedExpiry>(SUSPENDED)
            .into_iter()
            .find(|it| it.name == name);
        match (is_needed, record) {
            (true, record) if seconds > 0 => {
                self.control.keep(SUSPENDED, &name, record.map(|it| it.version), &seconds).await?;
                let error = server.run("SET GLOBAL binlog_expire_logs_seconds = 0").await.err();
                tracing::warn!(
                    server = name,
                    ?error,
                    "suspending binlog expiry for an unresolved transaction"
                );
            }
            (false, Some(record)) => {
                // Otherwise a restart or the operator has set it.
                if seconds == 0 {
                    server
                        .run(&format!("SET GLOBAL binlog_expire_logs_seconds = {}", record.value))
                        .await?;
                }
                self.control.forget(SUSPENDED, &name, record.version).await?;
            }
            _ => {}
        }
        Ok(is_needed)
    }
}
