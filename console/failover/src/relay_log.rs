//! Starts a replica's SQL thread without discarding its relay log, which may hold the only copy of
//! acknowledged commits. MariaDB deletes that log when replication by GTID starts from a full stop.

use crate::{
    claim::Claim,
    gtid::GtidHistory,
    log_events::FIRST_EVENT,
    member::{Member, MemberError},
    probe::ServerStatus,
};
use shardline_admin::dialect::Dialect;
use shardline_binlog::{Position, gtid::MariadbGtid};
use shardline_model::sql::quote_string;
use std::ops::ControlFlow;

/// A statement that is logged, and changes no data.
pub(super) const EMPTY_TRANSACTION: &str = "FLUSH QUERY CACHE";
const HOLE: &str = "its relay log lacks transactions that precede the ones it has";

/// Whether a replica cannot open its relay log or its replication metadata, as after a power cut.
pub(super) fn has_damaged_files(error: &MemberError) -> bool {
    error.reason == HOLE
        || [1201, 1380, 1871, 1872]
            .iter()
            .any(|number| error.reason.contains(&format!("ERROR {number} ")))
}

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
        let tail = self.relay_log_tail(&status.history).await?;
        Ok(status.received().with(&tail.passed).with(&tail.complete))
    }

    /// A MariaDB replica commits this position with its rows, so it outlasts a lost binary log.
    pub(super) async fn applier_position(&mut self) -> Result<GtidHistory, MemberError> {
        let text = self.value("SELECT @@gtid_slave_pos").await?.unwrap_or_default();
        GtidHistory::parse(&text).ok_or_else(|| self.error("cannot parse gtid_slave_pos"))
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
    /// Starts the SQL thread of a replica in the given state, unless it runs. Removes a delay that
    /// would hold it up.
    pub(super) async fn start_applier(&mut self, status: &ServerStatus) -> Result<(), MemberError> {
        let is_applying = status.replication.as_ref().is_some_and(|one| one.applying);
        let must_replay = status.has_unread_relay_log() || status.is_delaying();
        if is_applying && !must_replay {
            return Ok(());
        }
        if self.dialect == Dialect::Mysql
            && status.has_unread_relay_log()
            && !status.has_applied_all()
        {
            self.check_no_hole(status.history.clone()).await?;
        }
        // After a restart, the SQL thread's own commits would wait for a replica.
        self.step_down().await?;
        self.configure_applier().await?;
        match self.dialect {
            Dialect::Mariadb if must_replay => self.replay_relay_log().await?,
            Dialect::Mysql if status.is_delaying() => self.replay_without_delay().await?,
            Dialect::Mariadb | Dialect::Mysql => {}
        }
        self.execute_translated("START SLAVE SQL_THREAD").await
    }

    /// MySQL would apply the transactions after a hole first, and fetch the missing ones later. Each file
    /// begins with the GTIDs that the earlier ones should have.
    async fn check_no_hole(&mut self, mut seen: GtidHistory) -> Result<(), MemberError> {
        let [file, _] = self.columns(["Relay_Log_File", "Relay_Log_Pos"]).await?;
        let mut has_hole = false;
        let visit = |event: &[String]| {
            let [_, _, kind, _, _, info] = event else { return ControlFlow::Continue(()) };
            if kind == "Previous_gtids" {
                has_hole |=
                    GtidHistory::parse(info).is_some_and(|earlier| !seen.contains(&earlier));
            } else if kind.starts_with("Gtid")
                && let Some(gtid) = info.split('\'').nth(1).and_then(GtidHistory::parse)
            {
                seen = std::mem::take(&mut seen).with(&gtid);
            }
            ControlFlow::Continue(())
        };
        self.visit_events("RELAYLOG", Position { file, offset: FIRST_EVENT }, visit).await?;
        if has_hole { Err(self.error(HOLE)) } else { Ok(()) }
    }

    /// MySQL keeps the relay log of a stopped replica only if the change names a position in it.
    async fn replay_without_delay(&mut self) -> Result<(), MemberError> {
        self.stop_replica().await?;
        let [file, offset] = self.columns(["Relay_Log_File", "Relay_Log_Pos"]).await?;
        self.execute(&format!(
            "CHANGE REPLICATION SOURCE TO SOURCE_AUTO_POSITION = 0, SOURCE_DELAY = 0, \
             RELAY_LOG_FILE = {}, RELAY_LOG_POS = {offset}",
            quote_string(&file)
        ))
        .await?;
        self.execute("START REPLICA SQL_THREAD").await?;
        self.wait_for_applier(ServerStatus::has_applied_all).await?;
        self.stop_replica().await?;
        self.execute("CHANGE REPLICATION SOURCE TO SOURCE_AUTO_POSITION = 1").await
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
        for (domain, server, sequence) in unlogged {
            self.log_gtid(MariadbGtid { domain, server, sequence }).await?;
        }
        Ok(())
    }

    async fn log_gtid(&mut self, gtid: MariadbGtid) -> Result<(), MemberError> {
        let origin = format!("gtid_domain_id = {}, server_id = {}", gtid.domain, gtid.server);
        self.execute(&format!("SET SESSION {origin}, gtid_seq_no = {}", gtid.sequence)).await?;
        let logged = self.execute(EMPTY_TRANSACTION).await;
        self.execute("SET SESSION gtid_domain_id = DEFAULT, server_id = DEFAULT").await?;
        logged
    }

    /// Applies the relay log's complete transactions by file position, then returns to GTIDs.
    async fn replay_relay_log(&mut self) -> Result<(), MemberError> {
        self.execute("STOP SLAVE").await?;
        let applied = self.status().await?.history;
        let tail = self.relay_log_tail(&applied).await?;
        if tail.has_hole {
            return Err(self.error(HOLE));
        }

        // Replication resumes at the binary log's position, and must apply nothing twice.
        for gtid in tail.passed.position() {
            if applied.last_number(gtid.domain) < Some(gtid.sequence) {
                self.log_gtid(gtid).await?;
            }
        }

        if let Some(Position { file, offset }) = tail.start.filter(|_| !tail.complete.is_empty()) {
            let file = quote_string(&file);
            self.execute(&format!(
                "CHANGE MASTER TO MASTER_USE_GTID = no, MASTER_DELAY = 0, RELAY_LOG_FILE = {file}, \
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
