//! Restarts the statements that keep a guard from being raised, or a commit from being admitted,
//! while they wait for a row lock. The lock's holder may be that commit, so neither could proceed.

use super::context::Shared;
use futures_util::future::join_all;
use shardline_base::Shutdown;
use shardline_model::{
    guard::GuardState,
    id::{Epoch, ShardId},
};
use shardline_txn_driver::open::BackendThread;
use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

/// Interval between looks at the servers' lock waits. Most statements end before the first.
const PERIOD: Duration = Duration::from_millis(50);
/// Timeout for a shard; the look then continues without it.
const ANSWER_LIMIT: Duration = Duration::from_millis(500);

/// Runs until shutdown.
pub(crate) async fn run(shared: Arc<Shared>, stop: Shutdown) {
    let mut epochs = shared.meta.subscribe();
    let watch = async {
        loop {
            if let Some(since) = blocked_guard(&shared) {
                restart_waiters(&shared, since).await;
            } else if epochs.changed().await.is_err() {
                return;
            }
        }
    };
    let _: Option<()> = stop.or(watch).await;
}

/// Restarts the unchecked writes that wait for a row lock and block a commit, until shutdown.
pub(crate) async fn restart_unchecked(shared: Arc<Shared>, stop: Shutdown) {
    let watch = async {
        loop {
            let announcements = shared.distributed.announcements();
            while announcements.until_a_write_blocks().await {
                let before = announcements.blocking_writes();
                let shards: BTreeSet<ShardId> = before.iter().map(|it| it.thread.shard).collect();
                let waiting =
                    join_all(shards.into_iter().map(|it| waiting_on(&shared, it))).await.concat();
                for write in announcements.blocking_writes() {
                    if before.contains(&write)
                        && waiting.contains(&write.thread)
                        && let Some(session) = shared.registry.find(write.session.into())
                    {
                        session.kill.request_restart();
                    }
                }
            }
            tokio::time::sleep(PERIOD).await;
        }
    };
    let _: Option<()> = stop.or(watch).await;
}

/// The epoch of the latest guard that is being raised, if an older catalog is still in use.
fn blocked_guard(shared: &Shared) -> Option<Epoch> {
    let catalog = shared.meta.catalog();
    let raising = catalog.guards.values().filter(|guard| guard.state == GuardState::Raising);
    let since = raising.map(|guard| guard.since).max()?;
    (shared.meta.oldest_in_use() < since).then_some(since)
}

async fn restart_waiters(shared: &Shared, since: Epoch) {
    let (seen, mut restarted) = (Instant::now(), BTreeSet::new());
    loop {
        tokio::time::sleep(PERIOD).await;
        if blocked_guard(shared) != Some(since) {
            return;
        }
        let mut running = shared.registry.running_since_before(seen);
        // A procedure is one command, and its later statements have the new catalog.
        running.retain(|(session, _)| !restarted.contains(&session.id));
        let shards: BTreeSet<ShardId> = running.iter().map(|(_, place)| place.shard).collect();
        let waiting = join_all(shards.into_iter().map(|shard| waiting_on(shared, shard))).await;
        for (session, place) in running {
            if waiting.iter().flatten().any(|waiter| *waiter == place) {
                restarted.insert(session.id);
                session.kill.request_restart();
            }
        }
    }
}

pub(super) async fn waiting_on(shared: &Shared, shard: ShardId) -> Vec<BackendThread> {
    let asked = shared.distributed.control.waiting_threads(shard);
    let threads = tokio::time::timeout(ANSWER_LIMIT, asked).await.ok().and_then(Result::ok);
    threads.into_iter().flatten().map(|thread| BackendThread { shard, thread }).collect()
}
