//! Starts a replica's SQL thread without discarding its relay log, which may hold the only copy of
//! acknowledged commits. MariaDB deletes that log when replication by GTID starts from a full stop.

use crate::{claim::Claim, member::MemberError, probe::ServerStatus};
use shardline_admin::dialect::Dialect;
use shardline_binlog::Position;
use shardline_model::sql::quote_string;

impl Claim {
    /// Starts the SQL thread of a replica in the given state, unless it runs.
    pub(super) async fn start_applier(&mut self, status: &ServerStatus) -> Result<(), MemberError> {
        let is_applying = status.replication.as_ref().is_some_and(|one| one.applying);
        if is_applying && !status.has_unread_relay_log() {
            return Ok(());
        }
        // After a restart, the SQL thread's own commits would wait for a replica.
        self.step_down().await?;
        if self.dialect == Dialect::Mariadb && status.has_unread_relay_log() {
            self.replay_relay_log().await?;
        }
        self.execute_translated("START SLAVE SQL_THREAD").await
    }

    /// Applies the relay log's complete transactions by file position, then returns to GTIDs.
    async fn replay_relay_log(&mut self) -> Result<(), MemberError> {
        self.execute("STOP SLAVE").await?;
        let applied = self.status().await?.history;
        let tail = self.relay_log_tail(&applied).await?;
        if let Some(Position { file, offset }) = tail.start.filter(|_| !tail.complete.is_empty()) {
            let file = quote_string(&file);
            self.execute(&format!(
                "CHANGE MASTER TO MASTER_USE_GTID = no, RELAY_LOG_FILE = {file}, \
                 RELAY_LOG_POS = {offset}"
            ))
            .await?;
            // Parallel workers drop their queues when the reader stops at a torn last event.
            let workers = self.value("SELECT @@slave_parallel_threads").await?.unwrap_or_default();
            self.execute("SET GLOBAL slave_parallel_threads = 0").await?;
            self.execute("START SLAVE SQL_THREAD").await?;
            let replayed = self.wait_for_applier(|now| now.history.contains(&tail.complete)).await;
            self.execute("STOP SLAVE").await?;
            self.execute(&format!("SET GLOBAL slave_parallel_threads = {workers}")).await?;
            replayed?;
        }
        self.execute("CHANGE MASTER TO MASTER_USE_GTID = slave_pos").await
    }
}
