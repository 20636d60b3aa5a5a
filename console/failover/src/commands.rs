//! Administrative commands that a claim holder runs on a server of a replica group. No decisions
//! are made here. The SQL uses MariaDB's terms; [`Dialect`] translates them.

use crate::{
    claim::{Claim, LOCK},
    gtid::GtidHistory,
    member::{IDENTITY_TABLE, Member, MemberError, ORDER_MAX, PAUSE},
    probe::ServerStatus,
};
use shardline_admin::dialect::Dialect;
use shardline_backup::server_dump::SESSION_LOCK;
use shardline_model::{
    catalog::ServerAddress,
    sql::{kill_connection, quote_string},
};
use std::{
    convert::Infallible,
    time::{Duration, Instant},
};

/// Timeout for a replica to apply its relay log.
const APPLY_MAX: Duration = Duration::from_secs(120);
/// How long a promotion lets a replica's clients block its SQL thread.
const BLOCKED_MAX: Duration = Duration::from_secs(1);
/// Enables lossless semi-synchronous commits, with MySQL's maximum timeout of 49 days.
const WAITING_COMMITS: [&str; 4] = [
    "SET GLOBAL rpl_semi_sync_master_timeout = 4294967295",
    "SET GLOBAL rpl_semi_sync_master_wait_point = AFTER_SYNC",
    "SET GLOBAL rpl_semi_sync_master_wait_no_slave = ON",
    "SET GLOBAL rpl_semi_sync_master_enabled = ON",
];
/// Returns a row if MySQL's `super_read_only` is on, or a request for it is waiting for a lock.
const PENDING: &str = "SELECT 1 FROM DUAL WHERE @@super_read_only OR EXISTS \
     (SELECT 1 FROM information_schema.processlist WHERE info LIKE 'SET GLOBAL super_read_only%' \
     AND state LIKE 'Waiting for %lock%')";
/// Timeout for that request to appear in the process list. It normally does at once.
const PENDING_MAX: Duration = Duration::from_secs(2);
/// Lists client connections, excluding replication threads and our own connection. A killed dump
/// thread has only its state to show for that, and on MariaDB it can hang in it.
const CLIENTS: &str = "SELECT id FROM information_schema.processlist WHERE id <> CONNECTION_ID() \
     AND command NOT LIKE 'Binlog Dump%' AND command NOT IN ('Daemon', 'Slave_IO', 'Slave_SQL', \
     'Slave_worker') AND user NOT IN ('system user', 'event_scheduler', 'unauthenticated user') \
     AND IFNULL(state, '') <> 'Waiting to finalize termination'";
/// Selects the connection that waits for a replica on behalf of its commit group.
const IS_WAITING: &str = "state LIKE 'Waiting for semi-sync ACK%'";
/// Selects at least the connections that are in a commit group.
const MAY_BE_COMMITTING: &str =
    "command NOT IN ('Sleep', 'clone') AND IFNULL(state, '') NOT LIKE 'Waiting for %lock'";
/// A stopping replica connects to its primary once more. This limits the wait if the primary hangs.
const SHORT_FAREWELL: &str = "SET GLOBAL rpl_semi_sync_slave_kill_conn_timeout = 1";

impl Member {
    /// Raises the data directory's stamp to the value of an SQL expression, and gives the directory
    /// an identity unless it has one.
    pub(super) async fn write_stamp(&mut self, stamp: &str) -> Result<(), MemberError> {
        let settings = "SET SESSION sql_log_bin = 0, lock_wait_timeout = 1, autocommit = 1";
        let create = format!(
            "CREATE TABLE IF NOT EXISTS {IDENTITY_TABLE} \
             (id INT PRIMARY KEY, uuid CHAR(36) NOT NULL, stamp BIGINT NOT NULL) ENGINE = InnoDB"
        );
        let raise = format!(
            "INSERT INTO {IDENTITY_TABLE} VALUES (1, UUID(), {stamp}) \
             ON DUPLICATE KEY UPDATE stamp = GREATEST(stamp, {stamp})"
        );
        self.ask(settings, ORDER_MAX).await?;
        if self.ask(&raise, ORDER_MAX).await.is_err() {
            for sql in [settings, &create, &raise] {
                self.ask(sql, ORDER_MAX).await?;
            }
        }
        Ok(())
    }

    /// Closes at least the connections that are committing. Their commits go on waiting.
    pub(super) async fn close_committing_connections(&mut self) -> Result<(), MemberError> {
        let is_dump = format!(
            "user = SUBSTRING_INDEX(USER(), '@', 1) AND IS_USED_LOCK(CONCAT('{SESSION_LOCK}', id)) <=> id"
        );
        for id in self
            .texts(&format!("{CLIENTS} AND {MAY_BE_COMMITTING} AND NOT ({is_dump})"))
            .await?
            .concat()
        {
            self.close_connection(&id).await?;
        }
        Ok(())
    }

    /// Closes all clients whenever replication stands still, for as long as the connection `claim` holds
    /// the claim.
    async fn unblock_applier(&mut self, claim: u32) -> Infallible {
        let clients = format!("{CLIENTS} AND id <> {claim} AND IS_USED_LOCK({LOCK}) = {claim}");
        let mut before = None;
        loop {
            tokio::time::sleep(BLOCKED_MAX).await;
            let now = self.status().await.ok().map(|it| it.history);
            if now == before {
                for id in self.texts(&clients).await.unwrap_or_default().concat() {
                    drop(self.close_connection(&id).await);
                }
            }
            before = now;
        }
    }

    /// Closes a connection, unless it is gone.
    pub(super) async fn close_connection(&mut self, id: &str) -> Result<(), MemberError> {
        let Err(error) = self.ask(&kill_connection(id), ORDER_MAX).await else { return Ok(()) };
        if self.is_busy(&format!("{CLIENTS} AND id = {id}")).await? { Err(error) } else { Ok(()) }
    }
}

impl Claim {
    /// Runs one administrative statement.
    pub(super) async fn execute(&mut self, sql: &str) -> Result<(), MemberError> {
        self.ask(sql, ORDER_MAX).await.map(drop)
    }

    /// Translates a statement from MariaDB's terms and runs it.
    pub(super) async fn execute_translated(&mut self, sql: &str) -> Result<(), MemberError> {
        self.execute(&self.dialect.translate(sql)).await
    }

    /// Makes the server read-only.
    ///
    /// # Errors
    /// The statement fails or times out.
    pub async fn refuse_writes(&mut self) -> Result<(), MemberError> {
        self.execute(self.dialect.refuse_writes()).await
    }

    /// Ends all writes to a primary that must not serve.
    pub(super) async fn fence(&mut self) -> Result<(), MemberError> {
        self.kill_clients().await?;
        self.refuse_writes().await?;
        // Clients that connected meanwhile may be exempt from `read_only`.
        self.kill_clients().await
    }

    /// Makes the server writable, with commits that wait for no replica.
    ///
    /// # Errors
    /// A statement fails or times out.
    pub async fn lead_alone(&mut self) -> Result<(), MemberError> {
        self.stop_waiting().await?;
        self.execute("SET GLOBAL read_only = OFF").await
    }

    /// Gives a MariaDB server a data identity unless it has one, and stamps it with this run.
    pub(super) async fn assign_identity(&mut self) -> Result<(), MemberError> {
        let status = self.status().await?;
        if !status.needs_identity() {
            return Ok(());
        }
        self.write_stamp(&status.instance.started_unix_s.to_string()).await
    }

    /// Stops replication and removes its configuration.
    ///
    /// # Errors
    /// A statement fails or times out.
    pub async fn stop_replicating(&mut self) -> Result<(), MemberError> {
        self.stop_replica().await?;
        self.execute_translated("RESET SLAVE ALL").await
    }

    /// Stops commits from waiting for replica acknowledgements.
    ///
    /// # Errors
    /// The statement fails or times out.
    pub async fn stop_waiting(&mut self) -> Result<(), MemberError> {
        self.execute_translated("SET GLOBAL rpl_semi_sync_master_enabled = OFF").await
    }

    /// Promotes the server: applies its relay log, then makes it writable.
    ///
    /// # Errors
    /// A step fails. The call can be retried.
    pub async fn lead(&mut self) -> Result<(), MemberError> {
        if self.status().await?.replication.is_some() {
            self.apply_all().await?;
            self.stop_replicating().await?;
        }
        self.restore_strict_mode().await?;
        for sql in WAITING_COMMITS {
            self.execute_translated(sql).await?;
        }
        self.execute("SET GLOBAL read_only = OFF").await
    }

    /// Stops the I/O thread and waits for the relay log to be applied. Returns the GTID history.
    ///
    /// # Errors
    /// The SQL thread has stopped, or the wait times out.
    pub async fn apply_all(&mut self) -> Result<GtidHistory, MemberError> {
        let status = self.status().await?;
        if status.replication.is_none() {
            return Ok(status.history);
        }
        self.start_applier(&status).await?;
        self.execute_translated("STOP SLAVE IO_THREAD").await?;
        self.wait_for_applier(ServerStatus::has_applied_all).await
    }

    /// Like [`Self::apply_all`], but closes the sessions that block the SQL thread, and does not wait
    /// for a delay. What a delayed replica has received is known, and another may have all of that.
    ///
    /// # Errors
    /// As [`Self::apply_all`].
    pub async fn drain(&mut self) -> Result<(), MemberError> {
        let status = self.status().await?;
        if status.is_delaying() && !status.has_unread_relay_log() {
            return self.execute_translated("STOP SLAVE IO_THREAD").await;
        }
        let mut other = Member::new(self.address.clone(), self.account.clone());
        let own = self.connection_id().unwrap_or(0);
        tokio::select! {
            applied = self.apply_all() => applied.map(drop),
            never = other.unblock_applier(own) => match never {},
        }
    }

    /// Waits until `is_done`, for as long as the SQL thread runs. Returns the GTID history.
    pub(super) async fn wait_for_applier(
        &mut self,
        is_done: impl Fn(&ServerStatus) -> bool,
    ) -> Result<GtidHistory, MemberError> {
        let deadline = Instant::now() + APPLY_MAX;
        loop {
            let status = self.status().await?;
            if is_done(&status) {
                return Ok(status.history);
            }
            self.log_empty_transactions(&is_done).await?;
            let stopped = status.replication.as_ref().is_some_and(|one| !one.applying);
            if stopped {
                // The history was read before the thread's state.
                let status = self.status().await?;
                if is_done(&status) {
                    return Ok(status.history);
                }
                let error = status.replication.and_then(|one| one.error).unwrap_or_default();
                return Err(self.error(format!(
                    "the SQL thread stopped before applying the relay log: {error}"
                )));
            }
            if Instant::now() >= deadline {
                let limit = APPLY_MAX.as_secs();
                return Err(self.error(format!("relay log not applied within {limit} s")));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Kills all client connections and waits until they are gone, so that no further commit can be
    /// acknowledged to a client.
    ///
    /// # Errors
    /// Some connections remain after the timeout.
    pub async fn kill_clients(&mut self) -> Result<(), MemberError> {
        self.end_clients_but(None).await
    }

    async fn end_clients_but(&mut self, own: Option<u32>) -> Result<(), MemberError> {
        let clients = format!("{CLIENTS}{} AND id <> {}", self.dialect.alive(), own.unwrap_or(0));
        let deadline = Instant::now() + ORDER_MAX;
        loop {
            let rows = self.ask(&clients, ORDER_MAX).await?;
            let ids: Vec<u64> = rows.into_iter().filter_map(|row| row.get::<u64, _>(0)).collect();
            if ids.is_empty() {
                return Ok(());
            }
            if Instant::now() >= deadline {
                return Err(self.error(format!("cannot kill {} connections", ids.len())));
            }
            for id in ids {
                // The connection may have closed already.
                let _ = self.execute(&kill_connection(id)).await;
            }
            // MariaDB lists a killed connection until its commit ends.
            if self.dialect == Dialect::Mariadb
                && self.is_busy(&format!("{CLIENTS} AND {IS_WAITING}")).await?
            {
                self.abandon_commits().await?;
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    pub(super) async fn set_acknowledges(&mut self, on: bool) -> Result<(), MemberError> {
        let sql = format!("SET GLOBAL rpl_semi_sync_slave_enabled = {}", u8::from(on));
        self.execute_translated(&sql).await
    }

    /// Makes the server a replica of `source` from its current position, acknowledging or not.
    ///
    /// # Errors
    /// A step fails. The call can be retried.
    pub async fn follow(
        &mut self,
        source: &ServerAddress,
        acknowledges: bool,
    ) -> Result<(), MemberError> {
        self.step_down().await?;
        self.stop_replica().await?;
        // Commits that were waiting for an acknowledgement appear in the history only now.
        let mut has = self.status().await?.history;
        let primary = Member::new(source.clone(), self.account.clone()).status().await?;
        if self.dialect == Dialect::Mysql && primary.has_waiting_commit {
            // The primary checks its own GTIDs when the replica connects.
            has = has.except_from(primary.writer);
        }
        if let Some(gtid) = has.missing_in(&primary.history) {
            return Err(
                self.error(format!("replica has transaction {gtid}, which its primary lacks"))
            );
        }
        self.set_acknowledges(acknowledges).await?;
        self.configure_applier().await?;
        let dialect = self.dialect;
        let own = match dialect {
            Dialect::Mariadb => {
                self.execute(SHORT_FAREWELL).await?;
                self.value("SELECT @@gtid_binlog_pos").await?
            }
            // MySQL positions itself automatically.
            Dialect::Mysql => None,
        };
        if let Some(own) = own.filter(|own| !own.is_empty()) {
            self.execute(&format!("SET GLOBAL gtid_slave_pos = {}", quote_string(&own))).await?;
        }
        let mut options = vec![
            ("MASTER_HOST", quote_string(&source.host)),
            ("MASTER_PORT", source.port.to_string()),
            ("MASTER_USER", quote_string(&self.account.user)),
            ("MASTER_PASSWORD", quote_string(&self.account.password)),
            ("MASTER_CONNECT_RETRY", "1".to_owned()),
            ("MASTER_HEARTBEAT_PERIOD", "0.25".to_owned()),
        ];
        if self.account.roots.is_some() {
            // The path of the CA certificate is specific to the replica.
            let path = self.value("SELECT @@global.ssl_ca").await?.unwrap_or_default();
            options.extend([
                ("MASTER_SSL", "1".to_owned()),
                ("MASTER_SSL_CA", quote_string(&path)),
                ("MASTER_SSL_VERIFY_SERVER_CERT", "1".to_owned()),
            ]);
        } else if dialect == Dialect::Mysql {
            // Without TLS, the password must be encrypted with the source's public key.
            options.push(("GET_MASTER_PUBLIC_KEY", "1".to_owned()));
        }
        let options = options.into_iter();
        let options = options.map(|(name, value)| format!("{} = {value}", dialect.translate(name)));
        let (change, by_gtid) = (dialect.translate("CHANGE MASTER TO"), dialect.by_gtid());
        let sql = format!("{change} {by_gtid}, {}", options.collect::<Vec<_>>().join(", "));
        let changed = self.execute(&sql).await;
        let password = self.account.password.clone();
        changed.map_err(|error| self.error(error.reason.replace(&password, "...")))?;
        self.execute_translated("START SLAVE").await
    }

    /// Demotes the server: kills its clients, makes it read-only and disables semi-sync waits.
    pub(super) async fn step_down(&mut self) -> Result<(), MemberError> {
        if self.dialect == Dialect::Mysql {
            self.kill_clients().await?;
            return self.shut_out().await;
        }
        self.fence().await?;
        // No client is left to receive a commit acknowledgement. The SQL thread may also be waiting
        // for a replica that will never connect, which would block stopping it.
        self.stop_waiting().await
    }

    /// Demotes a MySQL server, where killed clients' commits keep waiting and block read-only mode.
    /// A pending `super_read_only` blocks new commits, so the waits can then be released.
    async fn shut_out(&mut self) -> Result<(), MemberError> {
        let mut other = Member::new(self.address.clone(), self.account.clone());
        other.connect().await?;
        let own = other.connection_id();
        let refused = other.ask(Dialect::Mysql.refuse_writes(), ORDER_MAX);
        let released = async {
            let deadline = Instant::now() + PENDING_MAX;
            while Instant::now() < deadline && !self.is_busy(PENDING).await? {
                tokio::time::sleep(PAUSE).await;
            }
            // Kill clients that connected in the meantime.
            self.end_clients_but(own).await?;
            self.stop_waiting().await
        };
        let (refused, released) = tokio::join!(refused, released);
        refused.and(released)
    }
}
