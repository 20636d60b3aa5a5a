//! Overflow permits for connections beyond the pool limit. A transaction keeps its connections
//! while it waits for another, so the full pools of two shards can deadlock. A few such
//! transactions at a time get a permit to open what they need on any shard. They can then finish
//! and release their connections to the next ones.

use arc_swap::ArcSwap;
use std::{sync::Arc, time::Duration};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Pool connections per overflow permit.
const CONNECTIONS_PER_PASS: usize = 8;
/// Delay before a holder takes a permit. A pool that is not deadlocked serves it sooner.
const OVERFLOW_DELAY: Duration = Duration::from_millis(50);

/// An overflow permit, owned by the first connection that was opened with it.
pub type OverflowPermit = OwnedSemaphorePermit;

/// The overflow permits that all pools of a proxy share.
#[derive(Clone, Debug)]
pub(crate) struct OverflowPermits(Arc<ArcSwap<Semaphore>>);

impl OverflowPermits {
    /// Creates the permits for pools of `connections_max` connections each.
    pub(super) fn new(connections_max: usize) -> Self {
        Self(Arc::new(ArcSwap::new(permits(connections_max))))
    }

    /// Follows a new pool limit. Permits that are in use do not count against it.
    pub(super) fn resize(&self, connections_max: usize) {
        self.0.store(permits(connections_max));
    }

    /// Waits for a permit, for a holder that has just joined a queue. Cancel-safe.
    pub(super) async fn pass(&self) -> Option<OverflowPermit> {
        tokio::time::sleep(OVERFLOW_DELAY).await;
        self.0.load_full().acquire_owned().await.ok()
    }
}

fn permits(connections_max: usize) -> Arc<Semaphore> {
    Arc::new(Semaphore::new(
        connections_max.div_ceil(CONNECTIONS_PER_PASS).min(Semaphore::MAX_PERMITS),
    ))
}
