//! Enables or disables semi-synchronous acknowledgement on a replica.

use crate::{
    claim::Claim,
    member::{Member, MemberError, ORDER_MAX, PAUSE},
};
use shardline_admin::dialect::Dialect;
use shardline_backend::RECONNECT_LOCK;
use shardline_model::{
    catalog::ServerAddress,
    sql::{kill_connection, quote_string},
};
use std::time::{Duration, Instant};

/// Counts the heartbeats that a MariaDB replica has received.
const HEARTBEATS: &str = "SELECT variable_value FROM information_schema.global_status \
     WHERE variable_name = 'Slave_received_heartbeats'";
/// On a MySQL primary, finds dump threads that have started sending from binlog coordinates.
const SENT_FROM_A_PLACE: &str = "SELECT id FROM information_schema.processlist \
     WHERE command = 'Binlog Dump' AND state LIKE '%binlog%'";
/// Finds dump threads that send by GTID and are younger than this connection.
const SENT_BY_GTID: &str = "SELECT id FROM information_schema.processlist \
     WHERE command = 'Binlog Dump GTID' AND id > CONNECTION_ID()";
/// An applier whose position is unchanged for this long is waiting for the rest of a transaction.
/// MySQL's parallel applier updates its position every 300 ms.
const APPLIER_STALL: Duration = Duration::from_secs(1);

impl Claim {
    /// Enables or disables acknowledgement. Applies the relay log first, because restarting only
    /// the I/O thread may fetch the same events twice.
    ///
    /// # Errors
    /// A statement fails. The call can be retried.
    pub async fn acknowledge(&mut self, on: bool) -> Result<(), MemberError> {
        self.apply_all().await?;
        // Resuming from coordinates inside a transaction would skip its first events. Such a
        // transaction is fetched again by GTID, and its acknowledgement covers all earlier ones.
        let between = self.is_between_transactions().await?;
        let locked = match on && between && self.dialect == Dialect::Mysql {
            true => Some(self.lock_reconnect().await?),
            false => None,
        };
        // MySQL's applier cannot stop inside one, but rolls it back when the I/O thread restarts.
        if between || self.dialect == Dialect::Mariadb {
            self.execute_translated("STOP SLAVE").await?;
        }
        self.set_acknowledges(on).await?;
        if on && between {
            self.acknowledge_received().await?;
        }
        self.execute_translated("START SLAVE").await?;
        match locked {
            Some(source) => self.wait_for_dump_thread(source, SENT_BY_GTID).await,
            None => Ok(()),
        }
    }

    /// Returns a connection to the primary that holds [`RECONNECT_LOCK`].
    async fn lock_reconnect(&mut self) -> Result<Member, MemberError> {
        let mut source = self.source().await?;
        let lock = quote_string(RECONNECT_LOCK);
        let holder =
            format!("SELECT IF(GET_LOCK({lock}, 1), NULL, IFNULL(IS_USED_LOCK({lock}), 0))");
        let Some(other) = source.value(&holder).await? else { return Ok(source) };
        // A shard's commands run one at a time, so the holder is a former supervisor.
        source.ask(&kill_connection(other), ORDER_MAX).await?;
        match source.value(&holder).await? {
            Some(other) => Err(source.error(format!("connection {other} still holds {lock}"))),
            None => Ok(source),
        }
    }

    /// Waits until the query `threads` finds this replica's connection on a MySQL primary.
    async fn wait_for_dump_thread(
        &mut self,
        mut source: Member,
        threads: &str,
    ) -> Result<(), MemberError> {
        let deadline = Instant::now() + ORDER_MAX;
        while !source.is_busy(threads).await? {
            if Instant::now() >= deadline {
                return Err(self.error("replica cannot connect to its primary"));
            }
            tokio::time::sleep(PAUSE).await;
        }
        Ok(())
    }

    /// Whether the stopped I/O thread has received only whole transactions, all of them applied.
    async fn is_between_transactions(&mut self) -> Result<bool, MemberError> {
        let deadline = Instant::now() + APPLIER_STALL;
        while self.place_received().await? != self.place_applied().await? {
            if Instant::now() >= deadline {
                return Ok(false);
            }
            tokio::time::sleep(PAUSE).await;
        }
        Ok(true)
    }

    /// Acknowledges events received before acknowledgement was enabled; commits waiting for them
    /// would block all later ones. A primary treats the position that a replica requests as
    /// acknowledged, but only if it is given as binlog coordinates and not as a GTID.
    async fn acknowledge_received(&mut self) -> Result<(), MemberError> {
        let [file, at] = self.place_received().await?;
        if file.is_empty() {
            return Ok(());
        }
        let (dialect, from) = (self.dialect, quote_string(&file));
        let change = dialect.translate("CHANGE MASTER TO");
        let [log_file, log_place] =
            ["MASTER_LOG_FILE", "MASTER_LOG_POS"].map(|it| dialect.translate(it));
        let by_place = dialect.by_place();
        self.execute(&format!("{change} {by_place}, {log_file} = {from}, {log_place} = {at}"))
            .await?;
        self.execute_translated("START SLAVE").await?;
        let deadline = Instant::now() + ORDER_MAX;
        match dialect {
            Dialect::Mariadb => self.hear_from([file, at], deadline).await?,
            Dialect::Mysql => {
                let source = self.source().await?;
                self.wait_for_dump_thread(source, SENT_FROM_A_PLACE).await?;
            }
        }
        self.stop_between_transactions().await?;
        self.execute_translated("STOP SLAVE").await?;
        self.execute(&format!("{change} {}", dialect.by_gtid())).await
    }

    /// Stops the I/O thread and waits until the relay log is applied. The thread may stop inside a
    /// transaction, which the applier can neither finish nor, for a minute on MySQL, abandon. So
    /// when the applier stalls, the I/O thread runs again until more has arrived.
    async fn stop_between_transactions(&mut self) -> Result<(), MemberError> {
        let deadline = Instant::now() + ORDER_MAX * 4;
        self.execute_translated("STOP SLAVE IO_THREAD").await?;
        let (mut last_applied, mut progressed) = (self.place_applied().await?, Instant::now());
        loop {
            let (received, applied) = (self.place_received().await?, self.place_applied().await?);
            if received == applied {
                return Ok(());
            }
            if Instant::now() >= deadline {
                return Err(self.error("timed out applying the relay log"));
            }
            if applied != last_applied {
                (last_applied, progressed) = (applied, Instant::now());
            } else if progressed.elapsed() >= APPLIER_STALL {
                self.execute_translated("START SLAVE IO_THREAD").await?;
                let until = Instant::now() + APPLIER_STALL;
                while Instant::now() < until && self.place_received().await? == received {
                    tokio::time::sleep(PAUSE).await;
                }
                self.execute_translated("STOP SLAVE IO_THREAD").await?;
                progressed = Instant::now();
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Waits for an event or heartbeat after `from`, which implies the acknowledgement was sent.
    async fn hear_from(&mut self, from: [String; 2], deadline: Instant) -> Result<(), MemberError> {
        let mut heard = None;
        loop {
            let now = self.value(HEARTBEATS).await?;
            let [connected, _] = self.columns(["Slave_IO_Running", "Master_Log_File"]).await?;
            if connected == "Yes" {
                let moved = self.place_received().await? != from;
                if moved || *heard.get_or_insert_with(|| now.clone()) != now {
                    return Ok(());
                }
            }
            if Instant::now() >= deadline {
                return Err(self.error("replica cannot connect to its primary"));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// The server that this replica replicates from.
    async fn source(&mut self) -> Result<Member, MemberError> {
        let [host, port] = self.columns(["Master_Host", "Master_Port"]).await?;
        let port = port.parse().map_err(|_| self.error("replication is not configured"))?;
        let address = ServerAddress { host, port, socket: None };
        Ok(Member::new(address, self.account.clone()))
    }

    /// The primary's binlog file and offset up to which the replica has received events.
    pub(super) async fn place_received(&mut self) -> Result<[String; 2], MemberError> {
        self.columns(["Master_Log_File", "Read_Master_Log_Pos"]).await
    }

    pub(super) async fn place_applied(&mut self) -> Result<[String; 2], MemberError> {
        self.columns(["Relay_Master_Log_File", "Exec_Master_Log_Pos"]).await
    }
}
