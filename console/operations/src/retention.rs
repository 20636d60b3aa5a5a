//! Keeps retention from deleting too early: advances the [`RetentionClock`], and suspends the expiry
//! of binary logs that a compensation may need.

use crate::{Operations, SCHEDULE_PAUSE};
use futures_util::future::join_all;
use shardline_admin::{error::OperationError, server::place};
use shardline_base::unix_s;
use shardline_model::{
    catalog::{ServerAddress, Shard},
    retention_clock::{self, RetentionClock},
};
use std::time::{Duration, Instant};

const LEADER_POLL: Duration = Duration::from_secs(1);
const CLOCK_INTERVAL: Duration = Duration::from_secs(600);
/// The kind of the records with a server's own `binlog_expire_logs_seconds`, by its address.
const SUSPENDED: &str = "suspended-binlog-expiry";
/// The setting, and whether a branch has been unresolved for half of it or for ten minutes.
const EXPIRY: &str = "SELECT @@global.binlog_expire_logs_seconds, EXISTS (SELECT 1 FROM _shardline.branch \
     WHERE state = 1 AND ABS(TIMESTAMPDIFF(SECOND, prepared_at, UTC_TIMESTAMP())) \
     > LEAST(600, GREATEST(5, @@global.binlog_expire_logs_seconds DIV 2)))";

impl Operations {
    /// Never returns.
    pub(crate) async fn advance_retention_clock(&self) {
        let mut updated = None::<Instant>;
        loop {
            tokio::time::sleep(LEADER_POLL).await;
            if !self.recovery.leads() {
                updated = None;
            } else if updated.is_none_or(|at| at.elapsed() >= CLOCK_INTERVAL)
                && self.store_clock(updated.map_or(0, |at| at.elapsed().as_secs())).await.is_ok()
            {
                updated = Some(Instant::now());
            }
        }
    }

    async fn store_clock(&self, elapsed_s: u64) -> Result<(), OperationError> {
        let (kind, now) = (retention_clock::KIND, unix_s());
        let old = self.control.read_records::<RetentionClock>(kind).pop();
        let new = old.as_ref().map(|it| it.value).unwrap_or_default().advanced(elapsed_s, now);
        if !new.agrees_with(now) {
            tracing::warn!(
                "the clock has jumped, or the cluster was down; retention follows within a day"
            );
        }
        self.control.keep(kind, kind, old.map(|it| it.version), &new).await
    }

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
        if let Ok(is_needed) = self.adjust_expiry(&shard.primary, true).await {
            join_all(shard.replicas.iter().map(|it| self.adjust_expiry(it, is_needed))).await;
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
        let seconds: u64 = seconds.parse().unwrap_or(0);
        let record =
            self.control.read_records::<u64>(SUSPENDED).into_iter().find(|it| it.name == name);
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
