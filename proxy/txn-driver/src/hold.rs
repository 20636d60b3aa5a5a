//! Waits while the catalog blocks a commit, or a barrier request, behind a barrier. A waiter that
//! times out releases the barrier with a compare-and-set, which fails if it is a different barrier
//! by then, and continues once the catalog shows the release.

use crate::Distributed;
use shardline_meta_client::{ProposeError, RejectionKind};
use shardline_model::{catalog::Catalog, change::Change, id::Epoch};
use shardline_txn::barrier::{BlockedAction, blocked_action};
use std::{
    sync::atomic::{AtomicUsize, Ordering},
    time::{Duration, Instant},
};

/// Maximum number of blocked statements; further ones fail at once. Most configurations allow no
/// more sessions than this.
const HELD_AT_ONCE: usize = 16_384;
/// Retry interval while a block cannot be released.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// A catalog entry that blocks statements.
#[derive(Debug)]
pub struct CatalogBlock {
    /// The epoch that created the entry, which identifies it uniquely.
    pub since: Epoch,
    /// The catalog change that releases the entry.
    pub release: Change,
}

/// Returns the commit barrier, if one is up.
pub fn barrier(catalog: &Catalog) -> Option<CatalogBlock> {
    let since = catalog.barrier?.since;
    Some(CatalogBlock { since, release: Change::EndBarrier { since } })
}

/// Why a wait failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeldTooLong {
    /// The block could not be released, or new ones kept replacing it.
    Still,
    /// Too many statements are waiting.
    TooMany,
}

/// The statements that the catalog blocks.
#[derive(Debug, Default)]
pub(crate) struct BlockedStatements {
    waiting: AtomicUsize,
    /// Held by the one waiter that releases the block; the others observe the result.
    releasing: tokio::sync::Mutex<()>,
}

/// Counts a statement as waiting, until dropped.
struct BlockedStatementGuard<'a>(&'a AtomicUsize);

impl BlockedStatements {
    fn enter(&self) -> Option<BlockedStatementGuard<'_>> {
        let before = self.waiting.fetch_add(1, Ordering::Relaxed);
        let place = BlockedStatementGuard(&self.waiting);
        (before < HELD_AT_ONCE).then_some(place)
    }
}

impl Drop for BlockedStatementGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Distributed {
    /// Waits until `standing` finds no block in the catalog; a later catalog may have one again.
    /// The caller should not hold a catalog meanwhile. Cancel-safe.
    pub async fn wait_while(
        &self,
        standing: impl Fn(&Catalog) -> Option<CatalogBlock>,
    ) -> Result<(), HeldTooLong> {
        let mut epochs = self.meta.subscribe();
        let Some(_place) = self.holds.enter() else { return Err(HeldTooLong::TooMany) };
        let begun = Instant::now();
        let mut behind = (Epoch::default(), begun);
        loop {
            epochs.borrow_and_update();
            let Some(now_standing) = standing(&self.meta.catalog()) else { return Ok(()) };
            if behind.0 != now_standing.since {
                behind = (now_standing.since, Instant::now());
            }
            let pause = match blocked_action(behind.1.elapsed(), begun.elapsed()) {
                BlockedAction::Wait(pause) => pause,
                BlockedAction::GiveUp => return Err(HeldTooLong::Still),
                BlockedAction::Release => {
                    self.release(now_standing).await;
                    RETRY_PAUSE
                }
            };
            // The catalog is rechecked after a change and after a timeout alike.
            let _ = tokio::time::timeout(pause, epochs.changed()).await;
        }
    }

    /// Releases a block, unless another waiter is already doing so.
    async fn release(&self, standing: CatalogBlock) {
        let Ok(_turn) = self.holds.releasing.try_lock() else { return };
        let released = self.meta.propose(standing.release);
        match tokio::time::timeout(RELEASE_LIMIT, released).await {
            Ok(Ok(_)) => {
                tracing::warn!(since = %standing.since, "released a commit barrier that blocked statements for too long");
            }
            // The block was already released.
            Ok(Err(ProposeError::Rejected(why))) if why.kind == RejectionKind::Moved => {}
            Ok(Err(error)) => {
                tracing::warn!(%error, "cannot release a commit barrier that is blocking statements");
            }
            Err(_) => {
                tracing::warn!("timed out releasing a commit barrier that is blocking statements")
            }
        }
    }
}

/// Timeout for a release, after which the catalog is rechecked.
const RELEASE_LIMIT: Duration = Duration::from_secs(1);
