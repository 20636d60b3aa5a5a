//! Starts a replica's SQL thread without discarding its relay log, which may hold the only copy of
//! acknowledged commits. MariaDB deletes that log when replication by GTID starts from a full stop.

use crate::{
    claim::Claim,
    gtid::GtidHistory,
    member::{Member, MemberError},
    probe::ServerStatus,
};
use shardline_admin::dialect::Dialect;
use shardline_binlog::Position;
use shardline_model::sql::quote_string;

impl Member {
    /// All transactions of a server in the given state, with those in an unread relay log.
    ///
    /// # Errors
    /// The server does not respond.
    pub async fn stored_transactions(
        &mut self,
        status: &ServerStatus,
    ) -> Result<GtidHistory, MemberError> {
        if self.dialect == Dialect::Mysql || !status.has_unread_relay_log() {
            return Ok(status.received());
        }
        Ok(status.received().with(&self.relay_log_tail(&status.history).await?.complete))
    }

    /// The position of a MariaDB replica's SQL thread, which counts empty transactions too.
    ///
    /// # Errors
    /// The server does not respond.
    pub async fn passed_transactions(&mut self) -> Result<GtidHistory, MemberError> {
        if self.dialect == Dialect::Mysql {
            return Ok(GtidHistory::default());
        }
        // With other settings, the log may lack transactions that did change rows.
        let passed = "SELECT IF(@@sync_binlog = 1 AND @@log_slave_updates, @@gtid_slave_pos, '')";
        Ok(self.value(passed).await?.and_then(|text| GtidHistory::parse(&text)).unwrap_or_default())
    }
}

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

    /// Logs the GTIDs that the SQL thread has passed without logging them, if nothing else keeps
    /// `is_done` from holding. The I/O thread must be stopped, or the primary locked.
    ///
    /// A MariaDB primary logs a transaction of which only a savepoint remains, but its replicas
    /// do not. If that is the last one, their history would never contain what they received.
    pub(super) async fn log_empty_transactions(
        &mut self,
        is_done: impl Fn(&ServerStatus) -> bool,
    ) -> Result<(), MemberError> {
        if self.dialect == Dialect::Mysql {
            return Ok(());
        }
        let passed = self.passed_transactions().await?;
        let mut status = self.status().await?;
        let unlogged = passed.last_missing_in(&status.history);
        status.history = status.history.with(&passed);
        if !is_done(&status) {
            return Ok(());
        }
        for (domain, server, number) in unlogged {
            let gtid = format!("gtid_domain_id = {domain}, server_id = {server}");
            self.execute(&format!("SET SESSION {gtid}, gtid_seq_no = {number}")).await?;
            // It is logged, and changes no data.
            let logged = self.execute("FLUSH QUERY CACHE").await;
            self.execute("SET SESSION gtid_domain_id = DEFAULT, server_id = DEFAULT").await?;
            logged?;
        }
        Ok(())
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
