//! The feed for watchers: the newest catalog and a ring buffer of recent changes, each encoded once
//! for all subscribers. A subscriber is a position in the ring, not a queue, so a slow one costs no
//! memory. One that falls off the ring gets a snapshot.

use parking_lot::Mutex;
use shardline_meta_client::{
    codec::{CodecError, Encoded, Message},
    rpc::WatchEvent,
};
use shardline_model::{catalog::Catalog, change::Change, id::Epoch};
use std::{collections::VecDeque, sync::Arc};
use tokio::sync::watch;

const CHANGES_MAX: usize = 4_096;
/// Maximum total size of the ring, in bytes. The newest change is always retained.
const BYTES_MAX: usize = 32 << 20;

/// A change as an encoded [`WatchEvent`].
pub(crate) type EncodedChange = Arc<Encoded>;

/// The newest catalog, the recent changes that led to it, and an epoch notifier.
pub(crate) struct WatchFeed {
    ring: Mutex<Ring>,
    epoch: watch::Sender<Epoch>,
}

#[derive(Default)]
struct Ring {
    catalog: Arc<Catalog>,
    /// The changes that led to `catalog`, without gaps, oldest first.
    changes: VecDeque<EncodedChange>,
    bytes: usize,
}

/// What a subscriber needs next.
pub(crate) enum WatchUpdate {
    /// The subscriber is up to date.
    Nothing,
    /// The next change, with the epoch that it creates.
    Change(Epoch, EncodedChange),
    /// The full catalog, for a subscriber that is too far behind, or ahead after a reset.
    Snapshot(Arc<Catalog>),
}

impl WatchFeed {
    pub(crate) fn new(catalog: Arc<Catalog>) -> Self {
        let epoch = watch::Sender::new(catalog.epoch);
        Self { ring: Mutex::new(Ring { catalog, ..Ring::default() }), epoch }
    }

    /// Appends the change that produced `catalog`.
    pub(crate) fn push(
        &self,
        catalog: Arc<Catalog>,
        change: &Arc<Change>,
    ) -> Result<(), CodecError> {
        let epoch = catalog.epoch;
        let event = WatchEvent::Change { epoch, change: change.clone() };
        let encoded = Arc::new(event.encode()?);
        let mut ring = self.ring.lock();
        ring.catalog = catalog;
        ring.bytes += encoded.bytes.len();
        ring.changes.push_back(encoded);
        while ring.changes.len() > CHANGES_MAX || (ring.bytes > BYTES_MAX && ring.changes.len() > 1)
        {
            ring.bytes -= ring.changes.pop_front().map_or(0, |dropped| dropped.bytes.len());
        }
        drop(ring);
        self.epoch.send_replace(epoch);
        Ok(())
    }

    /// Replaces the catalog and clears the ring.
    pub(crate) fn reset(&self, catalog: Arc<Catalog>) {
        let epoch = catalog.epoch;
        *self.ring.lock() = Ring { catalog, ..Ring::default() };
        self.epoch.send_replace(epoch);
    }

    /// Returns what a subscriber at epoch `have` needs next.
    pub(crate) fn after(&self, have: Option<Epoch>) -> WatchUpdate {
        let ring = self.ring.lock();
        let newest = ring.catalog.epoch;
        let behind = have.and_then(|have| newest.0.checked_sub(have.0));
        match behind {
            Some(0) => WatchUpdate::Nothing,
            Some(behind) if behind <= ring.changes.len() as u64 => {
                let at = ring.changes.len() - behind as usize;
                WatchUpdate::Change(Epoch(newest.0 - behind + 1), ring.changes[at].clone())
            }
            Some(_) | None => WatchUpdate::Snapshot(ring.catalog.clone()),
        }
    }

    /// Returns a receiver that is notified of each new epoch.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Epoch> {
        self.epoch.subscribe()
    }
}

#[cfg(test)]
mod tests;
