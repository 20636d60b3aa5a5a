//! Cancels a session's statement on its server. A statement that has reached its commit cannot be
//! cancelled, and may wait for a replica without a limit. Its connection is then closed, so that
//! the session can report an unknown outcome.

use crate::{BackendError, PoolSet, TextLimits};
use shardline_model::{
    id::ShardId,
    sql::{kill_connection, kill_query},
};
use std::{sync::Arc, time::Duration};
use tokio::{sync::oneshot, task::JoinHandle};

/// How long a cancelled statement may take to finish its commit.
const COMMIT_GRACE: Duration = Duration::from_secs(1);

/// A `KILL QUERY` in flight.
#[derive(Debug)]
pub struct Cancellation {
    /// Dropped when the session no longer waits for the statement.
    waiting: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

impl Cancellation {
    /// Starts to cancel the statement of the backend connection `thread`.
    pub fn start(pools: Arc<PoolSet>, shard: ShardId, thread: u32) -> Self {
        let (waiting, ended) = oneshot::channel();
        let task = tokio::spawn(async move {
            if let Err(error) = cancel(&pools, shard, thread, ended).await {
                tracing::debug!(%error, "cannot kill a statement");
            }
        });
        Self { waiting, task }
    }

    /// Waits until the kill can no longer hit the connection's next statement.
    pub async fn finish(self) {
        drop(self.waiting);
        // A task that panicked killed nothing.
        let _ = self.task.await;
    }
}

async fn cancel(
    pools: &PoolSet,
    shard: ShardId,
    thread: u32,
    mut ended: oneshot::Receiver<()>,
) -> Result<(), BackendError> {
    let mut control = pools.connect_control(shard).await?;
    control.query_ok(kill_query(thread).as_bytes()).await?;

    // One member of a commit group waits for the replica, and the others wait for that member.
    let awaits_replica = format!(
        "SELECT 1 FROM information_schema.processlist WHERE id = {thread} \
         AND state RLIKE 'semi-sync|^Commit$|handler commit|Writing to binlog' AND EXISTS \
         (SELECT 1 FROM information_schema.processlist WHERE state LIKE '%semi-sync ACK%')"
    );
    while tokio::time::timeout(COMMIT_GRACE, &mut ended).await.is_err() {
        let found = control.query_rows(awaits_replica.as_bytes(), TextLimits::default()).await?;
        if !found.rows.is_empty() {
            control.query_ok(kill_connection(thread).as_bytes()).await?;
            break;
        }
        // A server forgets a kill that arrives before the statement has started.
        control.query_ok(kill_query(thread).as_bytes()).await?;
    }
    control.close();
    Ok(())
}
