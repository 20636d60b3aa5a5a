//! What a server of a replica group is told, by whoever has the claim on it. Nothing is decided here. The words are
//! MariaDB's: see [`Dialect`].

use crate::{
    claim::Claim,
    gtid::History,
    member::{Member, MemberError, ORDER_MAX, PAUSE},
};
use shardline_admin::dialect::Dialect;
use shardline_model::{catalog::ServerAddress, sql::quote_string};
use std::time::{Duration, Instant};

/// How long a replica may take to apply what it has received.
const APPLY_MAX: Duration = Duration::from_secs(120);
/// Longer than anybody waits: the most that MySQL takes, 49 days.
const WAITING_COMMITS: [&str; 4] = [
    "SET GLOBAL rpl_semi_sync_master_timeout = 4294967295",
    "SET GLOBAL rpl_semi_sync_master_wait_point = AFTER_SYNC",
    "SET GLOBAL rpl_semi_sync_master_wait_no_slave = ON",
    "SET GLOBAL rpl_semi_sync_master_enabled = ON",
];
/// Somebody has asked MySQL to refuse writes, and waits; or it does so already.
const PENDING: &str = "SELECT 1 FROM DUAL WHERE @@super_read_only OR EXISTS \
     (SELECT 1 FROM information_schema.processlist WHERE info LIKE 'SET GLOBAL super_read_only%' \
     AND state LIKE 'Waiting for %lock%')";
/// It is seen at once.
const PENDING_MAX: Duration = Duration::from_secs(2);
/// Everybody's connections; not those of replicas, and not our own.
const CLIENTS: &str = "SELECT id FROM information_schema.processlist WHERE id <> CONNECTION_ID() \
     AND command NOT LIKE 'Binlog Dump%' AND command NOT IN ('Daemon', 'Slave_IO', 'Slave_SQL', \
     'Slave_worker') AND user NOT IN ('system user', 'event_scheduler', 'unauthenticated user')";
/// A replica that lets go of its primary calls there once more, and waits so long for one that hangs.
const SHORT_FAREWELL: &str = "SET GLOBAL rpl_semi_sync_slave_kill_conn_timeout = 1";

impl Claim {
    /// One order.
    pub(super) async fn order(&mut self, sql: &str) -> Result<(), MemberError> {
        self.ask(sql, ORDER_MAX).await.map(drop)
    }

    /// One order in MariaDB's words.
    pub(super) async fn order_of_its_own(&mut self, sql: &str) -> Result<(), MemberError> {
        self.order(&self.dialect.says(sql)).await
    }

    /// It takes no writes any more, from nobody.
    ///
    /// # Errors
    /// It refuses, or there is no answer.
    pub async fn refuse_writes(&mut self) -> Result<(), MemberError> {
        self.order(self.dialect.refuse_writes()).await
    }

    /// It replicates from nobody any more.
    ///
    /// # Errors
    /// It refuses, or there is no answer.
    pub async fn stop_replicating(&mut self) -> Result<(), MemberError> {
        self.order_of_its_own("STOP SLAVE").await?;
        self.order_of_its_own("RESET SLAVE ALL").await
    }

    /// Its commits wait for nobody any more.
    ///
    /// # Errors
    /// It refuses, or there is no answer.
    pub async fn stop_waiting(&mut self) -> Result<(), MemberError> {
        self.order_of_its_own("SET GLOBAL rpl_semi_sync_master_enabled = OFF").await
    }

    /// Makes it a primary: it applies what it has received, then it takes writes.
    ///
    /// # Errors
    /// It does not; it may be told again.
    pub async fn lead(&mut self) -> Result<(), MemberError> {
        if self.status().await?.replication.is_some() {
            self.apply_all().await?;
            self.stop_replicating().await?;
        }
        for sql in WAITING_COMMITS {
            self.order_of_its_own(sql).await?;
        }
        self.order("SET GLOBAL read_only = OFF").await
    }

    /// Stops receiving and waits until all that was received is applied; what it has then.
    ///
    /// # Errors
    /// It does not apply it, or not in time.
    pub async fn apply_all(&mut self) -> Result<History, MemberError> {
        self.order_of_its_own("STOP SLAVE IO_THREAD").await?;
        let deadline = Instant::now() + APPLY_MAX;
        loop {
            let status = self.status().await?;
            if status.has_applied_all() {
                return Ok(status.history);
            }
            let stopped = status.replication.as_ref().is_some_and(|one| !one.applying);
            if stopped {
                let error = status.replication.and_then(|one| one.error).unwrap_or_default();
                return Err(self.error(format!("it does not apply what it has received: {error}")));
            }
            if Instant::now() >= deadline {
                let limit = APPLY_MAX.as_secs();
                return Err(self.error(format!("it has not applied all within {limit} s")));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Ends all clients' connections, and waits until they are gone, so that nobody is told of a commit
    /// any more.
    ///
    /// # Errors
    /// Some are left.
    pub async fn end_clients(&mut self) -> Result<(), MemberError> {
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
                return Err(self.error(format!("{} connections do not end", ids.len())));
            }
            for id in ids {
                // It may have ended by itself.
                let _ = self.order(&format!("KILL CONNECTION {id}")).await;
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    pub(super) async fn set_acknowledges(&mut self, on: bool) -> Result<(), MemberError> {
        let sql = format!("SET GLOBAL rpl_semi_sync_slave_enabled = {}", u8::from(on));
        self.order_of_its_own(&sql).await
    }

    /// Makes it a replica of `source`, from where it is, that acknowledges or does not.
    ///
    /// # Errors
    /// It is none yet; it may be told again.
    pub async fn follow(
        &mut self,
        source: &ServerAddress,
        acknowledges: bool,
    ) -> Result<(), MemberError> {
        self.step_down().await?;
        self.order_of_its_own("STOP SLAVE").await?;
        // What had waited is among what it has only now.
        let has = self.status().await?.history;
        let all = Member::new(source.clone(), self.account.clone()).status().await?.history;
        if let Some(gtid) = has.missing_in(&all) {
            return Err(self.error(format!("it has {gtid}, which its primary lacks")));
        }
        self.set_acknowledges(acknowledges).await?;
        let dialect = self.dialect;
        let own = match dialect {
            Dialect::Mariadb => {
                self.order(SHORT_FAREWELL).await?;
                self.value("SELECT @@gtid_binlog_pos").await?
            }
            // It knows by itself what it has.
            Dialect::Mysql => None,
        };
        if let Some(own) = own.filter(|own| !own.is_empty()) {
            self.order(&format!("SET GLOBAL gtid_slave_pos = {}", quote_string(&own))).await?;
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
            // The replica has the authority's certificate under a name of its own.
            let path = self.value("SELECT @@global.ssl_ca").await?.unwrap_or_default();
            options.extend([
                ("MASTER_SSL", "1".to_owned()),
                ("MASTER_SSL_CA", quote_string(&path)),
                ("MASTER_SSL_VERIFY_SERVER_CERT", "1".to_owned()),
            ]);
        } else if dialect == Dialect::Mysql {
            // Without TLS the password is sent for this key alone.
            options.push(("GET_MASTER_PUBLIC_KEY", "1".to_owned()));
        }
        let options = options.into_iter();
        let options = options.map(|(name, value)| format!("{} = {value}", dialect.says(name)));
        let (change, by_gtid) = (dialect.says("CHANGE MASTER TO"), dialect.by_gtid());
        let sql = format!("{change} {by_gtid}, {}", options.collect::<Vec<_>>().join(", "));
        let changed = self.order(&sql).await;
        let password = self.account.password.clone();
        changed.map_err(|error| self.error(error.reason.replace(&password, "...")))?;
        self.order_of_its_own("START SLAVE").await
    }

    /// It is no primary any more, if it was one: it has no clients, takes no writes and waits for no replica.
    pub(super) async fn step_down(&mut self) -> Result<(), MemberError> {
        self.end_clients().await?;
        if self.dialect == Dialect::Mysql {
            return self.shut_out().await;
        }
        self.refuse_writes().await?;
        // Whoever came in between.
        self.end_clients().await?;
        // Nobody waits here any more who could be told of a commit by this. The thread that applies may
        // wait too, for a replica that will not come: stopping it would wait for that.
        self.stop_waiting().await
    }

    /// The same for MySQL, where commits go on waiting whose clients are gone, and nobody refuses writes before they are
    /// done. Who asks for that keeps others from beginning any; then the waiting may end.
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
            // Whoever came in between.
            self.end_clients_but(own).await?;
            self.stop_waiting().await
        };
        let (refused, released) = tokio::join!(refused, released);
        refused.and(released)
    }
}
