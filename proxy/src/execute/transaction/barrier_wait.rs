//! Admission control for commit barriers. Commits requested after a barrier was raised wait until
//! it is lifted. So do single-shard `strict` reads; cross-shard ones raise their own barrier.

use crate::execute::{
    Executor,
    relay::{Interruption, interruption},
};
use shardline_error::{SqlError, failure::Failure};
use shardline_model::catalog::Catalog;
use shardline_txn_driver::hold::{HeldTooLong, barrier};
use std::sync::Arc;
use tokio::sync::RwLockReadGuard;

/// Maximum number of consecutive barriers that a schema change waits for.
const SCHEMA_CHANGE_WAITS_MAX: usize = 16;

impl Executor {
    /// Waits until no barrier is up. Work started then counts as requested before the next one.
    pub(crate) async fn until_admitted(&mut self) -> Result<(), Failure> {
        self.admitted().await?.map_err(|too_long| SqlError::blocked_by(text(too_long)).into())
    }

    /// Waits for the barrier before a COMMIT. On error the caller must roll back.
    pub(super) async fn admit_commit(&mut self) -> Result<(), Failure> {
        if self.catalog().barrier.is_none() {
            return Ok(());
        }
        let admitted = Box::pin(self.admitted()).await?;
        admitted.map_err(|too_long| SqlError::commit_blocked_by(text(too_long)).into())
    }

    async fn admitted(&mut self) -> Result<Result<(), HeldTooLong>, Failure> {
        let distributed = self.shared.distributed.clone();
        self.await_interruptibly(distributed.wait_while(barrier)).await
    }

    /// Takes the guard needed to start a job that changes a table. This proxy acknowledges no
    /// barrier while the guard is held, so a barrier never sees the job half started.
    pub(crate) async fn begin_schema_change<'a>(
        &mut self,
        cluster: &'a shardline_ddl::Cluster,
    ) -> Result<(RwLockReadGuard<'a, ()>, Arc<Catalog>), Failure> {
        for _ in 0..SCHEMA_CHANGE_WAITS_MAX {
            let alone = cluster.schema_changes.at_rest.read().await;
            let catalog = self.catalog();
            if catalog.barrier.is_none() {
                return Ok((alone, catalog));
            }
            drop((alone, catalog));
            self.until_admitted().await?;
        }
        Err(SqlError::blocked_by(text(HeldTooLong::Still)).into())
    }

    /// Awaits an external event, unless the statement is killed or the client disconnects.
    pub(crate) async fn await_interruptibly<T>(
        &mut self,
        wait: impl Future<Output = T>,
    ) -> Result<T, Failure> {
        self.await_event(wait, true).await
    }

    /// Like [`Executor::await_interruptibly`], but KILL QUERY does not end the wait.
    pub(crate) async fn await_while_connected<T>(
        &mut self,
        wait: impl Future<Output = T>,
    ) -> Result<T, Failure> {
        self.await_event(wait, false).await
    }

    async fn await_event<T>(
        &mut self,
        wait: impl Future<Output = T>,
        is_killable: bool,
    ) -> Result<T, Failure> {
        tokio::pin!(wait);
        tokio::select! {
            biased;
            done = &mut wait => Ok(done),
            event = interruption(&mut self.client, &self.registration.kill, is_killable) => {
                Err(match event {
                    Interruption::Query => SqlError::interrupted().into(),
                    Interruption::Lost(lost) => lost.into(),
                })
            }
        }
    }
}

fn text(too_long: HeldTooLong) -> &'static str {
    match too_long {
        HeldTooLong::Still => "a commit barrier that was not lifted in time",
        HeldTooLong::TooMany => "a commit barrier (too many statements are already waiting)",
    }
}
