//! Locks on tables, as a proxy sees them beside its sessions: when everybody keeps to one, and when one is
//! over. What they mean for statements is in `session/locked.rs`.

use super::{context::Shared, registry::Registry};
use shardline_meta_client::rpc::{ClusterStatus, IncarnationState};
use shardline_model::{
    catalog::Catalog,
    change::Change,
    id::Epoch,
    table_lock::{LockHolder, LockMode, TableLock},
};
use std::time::{Duration, Instant};

/// How long a lock stands before all proxies keep to it, until it is given up for a while: what it waits for
/// may wait for what it keeps off.
const SETTLE_MAX: Duration = Duration::from_millis(500);
/// Between two looks at the proxies.
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(20);
/// How often it is looked whether a holder is gone.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// A lock as it was seen.
pub(crate) type SeenLock = (LockHolder, Epoch);

/// Whether a transaction here keeps this proxy from acknowledging a lock.
pub(crate) fn is_hindered(lock: &TableLock, registry: &Registry) -> bool {
    let excludes_readers = lock.tables.values().any(|mode| *mode == LockMode::Write);
    registry.has_older_transaction(lock.since, !excludes_readers)
}

/// Until no statement and no transaction that the lock excludes is under way anywhere: true. False when that
/// takes too long. The caller holds no catalog. Cancel-safe.
pub(crate) async fn settled(shared: &Shared, since: Epoch) -> bool {
    let deadline = Instant::now() + SETTLE_MAX;
    let mut pause = PAUSE_MIN;
    loop {
        let status = shared.meta.cluster_status().await;
        if status.is_ok_and(|status| all_keep_to(&status, since)) {
            return true;
        }
        if Instant::now() >= deadline {
            return false;
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(PAUSE_MAX);
    }
}

/// What is not confirmed may miss a lease that was given since. An incarnation that is over but not fenced may
/// have sent what is still to come.
fn all_keep_to(status: &ClusterStatus, since: Epoch) -> bool {
    status.confirmed
        && status.epoch >= since
        && status.incarnations.iter().all(|one| one.state != IncarnationState::Ended)
        && status.leases.iter().all(|lease| lease.acknowledged.is_some_and(|epoch| epoch >= since))
}

/// Until none of these locks stands: true; false at the deadline. The caller holds no catalog. Cancel-safe.
pub(crate) async fn released(shared: &Shared, locks: &[SeenLock], deadline: Instant) -> bool {
    let mut epochs = shared.meta.subscribe();
    let mut look_at = Instant::now() + LOOK_INTERVAL;
    loop {
        epochs.borrow_and_update();
        if !locks.iter().any(|lock| stands(&shared.meta.catalog(), lock)) {
            return true;
        }
        if Instant::now() >= deadline {
            return false;
        }
        tokio::select! {
            _ = epochs.changed() => {}
            () = tokio::time::sleep_until(look_at.min(deadline).into()) => {
                for lock in locks {
                    free_if_gone(shared, lock).await;
                }
                look_at = Instant::now() + LOOK_INTERVAL;
            }
        }
    }
}

fn stands(catalog: &Catalog, (holder, since): &SeenLock) -> bool {
    catalog.table_locks.get(holder).is_some_and(|lock| lock.since == *since)
}

/// Gives up what a proxy has held that is gone, and of which no shard takes anything any more.
async fn free_if_gone(shared: &Shared, (holder, since): &SeenLock) {
    let Ok(status) = shared.meta.cluster_status().await else { return };
    if !status.confirmed {
        return;
    }
    let state = status.incarnations.iter().find(|one| one.incarnation == holder.by);
    let is_gone = match state.map(|one| one.state) {
        Some(IncarnationState::Live(_) | IncarnationState::Ended) => false,
        Some(IncarnationState::Fenced { .. }) | None => true,
    };
    if is_gone {
        let change = Change::UnlockTables { holder: *holder, since: *since };
        match shared.meta.propose(change).await {
            Ok(_) => tracing::warn!(%holder, "table locks of a proxy that is gone were given up"),
            Err(error) => tracing::debug!(%error, "table locks cannot be given up"),
        }
    }
}
