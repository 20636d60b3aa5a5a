//! Background task that revokes expired leases while this node is the leader. The lease board
//! decides which leases have expired.

use crate::{command::Command, service::Context};
use openraft::{ServerState, rt::WatchReceiver};
use shardline_base::Shutdown;
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

/// Timeout for committing an expiry. The next check retries it.
const COMMIT_LIMIT: Duration = Duration::from_secs(2);

/// Checks the leases periodically until shutdown.
pub(crate) async fn run(context: Arc<Context>, shutdown: Shutdown) {
    let pause = (context.lease_ttl / 20).max(Duration::from_millis(20));
    while shutdown.or(tokio::time::sleep(pause)).await.is_some() {
        if shutdown.or(end_due_leases(&context)).await.is_none() {
            return;
        }
    }
}

async fn end_due_leases(context: &Context) {
    let metrics = context.raft.metrics();
    let term = {
        let metrics = metrics.borrow_watched();
        if metrics.state != ServerState::Leader {
            return;
        }
        metrics.current_term
    };
    if context.begin_timeline().await.is_err() {
        return;
    }
    let due = {
        let mut board = context.board.lock();
        board.lead(term);
        context.machine.with_state(|state| board.due(Instant::now(), &state.leases))
    };
    for (proxy, instance) in due {
        let expire = Command::ExpireLease { proxy, instance, term };
        match tokio::time::timeout(COMMIT_LIMIT, context.raft.client_write(expire)).await {
            Ok(Ok(_)) => tracing::warn!(%proxy, "the lease of an unresponsive proxy expired"),
            Ok(Err(error)) => tracing::debug!(%error, %proxy, "cannot commit the lease expiry"),
            Err(_) => tracing::debug!(%proxy, "timed out committing the lease expiry; retrying"),
        }
    }
}
