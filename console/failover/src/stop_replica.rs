//! Stops a replica whose relay log may end inside a transaction, as when its primary has died while
//! sending one. MySQL's `STOP REPLICA` then waits a minute for the rest, but a killed applier does not.

use crate::{
    claim::Claim,
    member::{MemberError, ORDER_MAX, PAUSE},
};
use shardline_admin::dialect::Dialect;
use shardline_model::sql::kill_connection;
use std::time::{Duration, Instant};

/// How long MySQL's applier may take to publish its position.
const POSITION_DELAY_MAX: Duration = Duration::from_millis(500);
/// Lists the applier's coordinator if it waits for more events.
const IDLE_COORDINATOR: &str = "SELECT id FROM information_schema.processlist \
     WHERE user = 'system user' AND state LIKE '% has read all relay log%'";

impl Claim {
    /// Stops both replication threads. An incomplete transaction is rolled back.
    pub(super) async fn stop_replica(&mut self) -> Result<(), MemberError> {
        if self.dialect == Dialect::Mysql {
            self.end_incomplete_transaction().await?;
        }
        self.execute_translated("STOP SLAVE").await
    }

    async fn end_incomplete_transaction(&mut self) -> Result<(), MemberError> {
        let (began, mut is_killed) = (Instant::now(), false);
        self.execute("STOP REPLICA IO_THREAD").await?;
        while self.status().await?.replication.is_some_and(|it| it.applying)
            && self.place_received().await? != self.place_applied().await?
            && began.elapsed() < ORDER_MAX
        {
            if !is_killed && began.elapsed() >= POSITION_DELAY_MAX {
                for id in self.texts(IDLE_COORDINATOR).await?.concat() {
                    self.execute(&kill_connection(id)).await?;
                    is_killed = true;
                }
                // One that is still reading stops after a complete transaction.
                if !is_killed && !self.status().await?.has_applied_all() {
                    break;
                }
            }
            tokio::time::sleep(PAUSE).await;
        }
        Ok(())
    }
}
