//! Replicas that begin to acknowledge, or cease to.

use crate::{
    claim::Claim,
    member::{Member, MemberError, ORDER_MAX, PAUSE},
};
use shardline_admin::dialect::Dialect;
use shardline_model::{catalog::ServerAddress, sql::quote_string};
use std::time::{Duration, Instant};

/// What MariaDB's replicas have heard.
const HEARTBEATS: &str = "SELECT variable_value FROM information_schema.global_status \
     WHERE variable_name = 'Slave_received_heartbeats'";
/// A replica that goes on from a place, on MySQL: its primary has begun to send.
const SENT_FROM_A_PLACE: &str = "SELECT id FROM information_schema.processlist \
     WHERE command = 'Binlog Dump' AND state LIKE '%binlog%'";
/// An applier whose position stays the same for this long waits for the rest of a transaction.
/// MySQL's parallel applier updates its position every 300 ms.
const APPLIER_STALL: Duration = Duration::from_secs(1);

impl Claim {
    /// A replica acknowledges from now on, or does not any more. It applies first what it has received: a receiver that
    /// alone starts again may receive the same twice.
    ///
    /// # Errors
    /// It does not obey; it may be told again.
    pub async fn acknowledge(&mut self, on: bool) -> Result<(), MemberError> {
        self.apply_all().await?;
        self.order_of_its_own("STOP SLAVE").await?;
        self.set_acknowledges(on).await?;
        if on {
            self.acknowledge_received().await?;
        }
        self.order_of_its_own("START SLAVE").await
    }

    /// Commits may wait for what this replica has received before it acknowledged, and so hold up all that could come
    /// next. A primary takes the place in its log from which somebody wants to go on for acknowledged, but only where
    /// that is a place and no GTID.
    async fn acknowledge_received(&mut self) -> Result<(), MemberError> {
        let [file, at] = self.place_received().await?;
        if file.is_empty() {
            return Ok(());
        }
        let (dialect, from) = (self.dialect, quote_string(&file));
        let change = dialect.says("CHANGE MASTER TO");
        let [log_file, log_place] =
            ["MASTER_LOG_FILE", "MASTER_LOG_POS"].map(|it| dialect.says(it));
        let by_place = dialect.by_place();
        self.order(&format!("{change} {by_place}, {log_file} = {from}, {log_place} = {at}"))
            .await?;
        self.order_of_its_own("START SLAVE").await?;
        let deadline = Instant::now() + ORDER_MAX;
        match dialect {
            Dialect::Mariadb => self.hear_from([file, at], deadline).await?,
            Dialect::Mysql => {
                let mut source = self.source().await?;
                while !source.is_busy(SENT_FROM_A_PLACE).await? {
                    if Instant::now() >= deadline {
                        return Err(self.error("it does not reach its primary"));
                    }
                    tokio::time::sleep(PAUSE).await;
                }
            }
        }
        self.stop_between_transactions().await?;
        self.order_of_its_own("STOP SLAVE").await?;
        self.order(&format!("{change} {}", dialect.by_gtid())).await
    }

    /// Stops receiving, and waits until everything received is applied. The receiver may stop inside
    /// a transaction, which the applier can neither finish nor, for a minute on MySQL, abandon. So
    /// when the applier stands still, the receiver runs again until more has arrived.
    async fn stop_between_transactions(&mut self) -> Result<(), MemberError> {
        let deadline = Instant::now() + ORDER_MAX * 4;
        self.order_of_its_own("STOP SLAVE IO_THREAD").await?;
        let (mut last_applied, mut progressed) = (self.place_applied().await?, Instant::now());
        loop {
            let (received, applied) = (self.place_received().await?, self.place_applied().await?);
            if received == applied {
                return Ok(());
            }
            if Instant::now() >= deadline {
                return Err(self.error("it does not apply what it has received"));
            }
            if applied != last_applied {
                (last_applied, progressed) = (applied, Instant::now());
            } else if progressed.elapsed() >= APPLIER_STALL {
                self.order_of_its_own("START SLAVE IO_THREAD").await?;
                let until = Instant::now() + APPLIER_STALL;
                while Instant::now() < until && self.place_received().await? == received {
                    tokio::time::sleep(PAUSE).await;
                }
                self.order_of_its_own("STOP SLAVE IO_THREAD").await?;
                progressed = Instant::now();
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Waits until something has come from a place: that comes after the acknowledgement.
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
                return Err(self.error("it does not reach its primary"));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// The server that it replicates.
    async fn source(&mut self) -> Result<Member, MemberError> {
        let [host, port] = self.columns(["Master_Host", "Master_Port"]).await?;
        let port = port.parse().map_err(|_| self.error("it replicates nobody"))?;
        let address = ServerAddress { host, port, socket: None };
        Ok(Member::new(address, self.account.clone()))
    }

    /// How far in the primary's log it has received: a file, and a place in it.
    async fn place_received(&mut self) -> Result<[String; 2], MemberError> {
        self.columns(["Master_Log_File", "Read_Master_Log_Pos"]).await
    }

    async fn place_applied(&mut self) -> Result<[String; 2], MemberError> {
        self.columns(["Relay_Master_Log_File", "Exec_Master_Log_Pos"]).await
    }
}
