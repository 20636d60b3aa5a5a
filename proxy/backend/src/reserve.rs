//! Connections beyond the pools' limit. Transactions keep those that they have while they wait for one more, so
//! full pools of two shards can wait for each other for ever. A few such transactions at a time get a pass, with which they
//! open what they need on any shard: they end, and what they kept goes to the next ones.

use std::{sync::Arc, time::Duration};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// One pass for so many connections of a pool.
const CONNECTIONS_PER_PASS: usize = 8;
/// In a pool that moves a holder has its turn by then, and nothing has to be opened.
const PATIENCE: Duration = Duration::from_millis(50);

/// Kept by the connection that was opened with it first.
pub type Pass = OwnedSemaphorePermit;

/// The passes of all pools of a proxy.
#[derive(Clone, Debug)]
pub(crate) struct Reserve(Arc<Semaphore>);

impl Reserve {
    /// For pools of this size.
    pub(super) fn new(connections_max: usize) -> Self {
        Self(Arc::new(Semaphore::new(connections_max.div_ceil(CONNECTIONS_PER_PASS))))
    }

    /// A pass for a holder that has begun to wait just now. Cancel-safe.
    pub(super) async fn pass(&self) -> Option<Pass> {
        tokio::time::sleep(PATIENCE).await;
        self.0.clone().acquire_owned().await.ok()
    }
}
