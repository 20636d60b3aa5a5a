//! Proxy-wide handling of table locks: waits until all proxies honor a lock, or until a lock is
//! released. Sessions implement the effect of locks on statements.

use super::context::Shared;
use shardline_meta_client::rpc::{ClusterStatus, IncarnationState};
use shardline_model::{
    catalog::Catalog,
    change::Change,
    id::Epoch,
    table_lock::{LockHolder, LockMode, TableLock},
};
use shardline_registry::Registry;
use std::time::{Duration, Instant};

/// How long to wait for all proxies to honor a lock before releasing it temporarily. The
/// transactions it waits for may themselves be waiting for statements that it blocks.
const SETTLE_MAX: Duration = Duration::from_millis(500);
/// Initial interval between checks of the proxies' acknowledgments.
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(20);
/// Interval between checks of whether a lock's holder has failed.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// Identifies an observed lock by its holder and epoch.
pub(crate) type ObservedLock = (LockHolder, Epoch);

/// Whether a local transaction keeps this proxy from acknowledging a lock.
pub(crate) fn is_hindered(lock: &TableLock, registry: &Registry) -> bool {
    let excludes_readers = lock.tables.values().any(|mode| *mode == LockMode::Write);
    registry.has_older_transaction(lock.since, !excludes_readers)
}

/// Waits until no proxy runs a statement or transaction that the lock excludes. Returns false on
/// timeout. The caller must not hold a catalog. Cancel-safe.
pub(crate) async fn await_acknowledged(shared: &Shared, since: Epoch) -> bool {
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

/// Whether all proxies honor the epoch `since`. An unconfirmed status may miss a new lease, and an
/// ended but unfenced incarnation may still have statements in flight.
fn all_keep_to(status: &ClusterStatus, since: Epoch) -> bool {
    status.confirmed
        && status.epoch >= since
        && status.incarnations.iter().all(|one| one.state != IncarnationState::Ended)
        && status.leases.iter().all(|lease| lease.acknowledged.is_some_and(|epoch| epoch >= since))
}

/// Waits until all `locks` are released; false at `deadline`. The caller must not hold a catalog.
/// Cancel-safe.
pub(crate) async fn await_release(
    shared: &Shared,
    locks: &[ObservedLock],
    deadline: Instant,
) -> bool {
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

fn stands(catalog: &Catalog, (holder, since): &ObservedLock) -> bool {
    catalog.table_locks.get(holder).is_some_and(|lock| lock.since == *since)
}

/// Releases a table lock if its holder's proxy has failed and been fenced.
async fn free_if_gone(shared: &Shared, (holder, since): &ObservedLock) {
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
            Ok(_) => tracing::warn!(%holder, "released the table locks of a failed proxy"),
            Err(error) => tracing::debug!(%error, "cannot release table locks"),
        }
    }
}
