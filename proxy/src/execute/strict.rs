//! Opens snapshots of all shards behind a commit barrier, while no proxy admits commits
//! (`shardline_read_consistency = strict`).

use crate::execute::Executor;
use shardline_backend::PooledConnection;
use shardline_error::{SqlError, failure::Failure};
use shardline_txn_driver::{
    barrier::{NoBarrier, TURN_TIMEOUT},
    reads::DeadlineBackoff,
    snapshot::validated::Validated,
};
use std::time::Instant;

/// Maximum number of barriers that one read tries before it fails.
const TURNS_MAX: u32 = 8;

impl Executor {
    /// Opens a snapshot on each connection behind one barrier. The `atomic` check still applies,
    /// because distributed transactions that were in flight when the barrier was raised may be
    /// decided while it is up.
    pub(super) async fn open_behind_barrier(
        &mut self,
        connections: &mut Vec<PooledConnection>,
    ) -> Result<Validated, Failure> {
        let distributed = self.shared.distributed.clone();
        let until = Instant::now() + TURN_TIMEOUT;
        let (all, mut torn) = (connections.len(), None);
        for _ in 0..TURNS_MAX {
            if torn.is_some() {
                // A transaction that stays partially visible must not block commits repeatedly.
                self.open_validated(connections, all, DeadlineBackoff::until(until)).await?;
            }
            let turn = self.await_interruptibly(distributed.barrier_turn()).await?;
            let turn = turn.map_err(|why| SqlError::no_barrier(&text(why)))?;
            match self.open_validated(connections, all, DeadlineBackoff::until(turn.until)).await {
                Ok(validated) => {
                    validated.release_commits();
                    if self.await_interruptibly(turn.opened()).await? {
                        return Ok(validated);
                    }
                }
                Err(Failure::Sql(error)) if error.is_torn_snapshots() => torn = Some(error),
                Err(failure) => return Err(failure),
            }
            if Instant::now() >= until {
                break;
            }
        }
        Err(torn
            .unwrap_or_else(|| {
                SqlError::no_barrier(
                    "the barrier was repeatedly released before the snapshots were open",
                )
            })
            .into())
    }
}

fn text(why: NoBarrier) -> String {
    match why {
        NoBarrier::Full => "too many reads are already waiting for one".to_owned(),
        NoBarrier::Hindered(hindrance) if hindrance.is_empty() => {
            "other reads are ahead in the queue".to_owned()
        }
        NoBarrier::Hindered(hindrance) => hindrance,
    }
}
