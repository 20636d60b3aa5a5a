//! Maintains a local copy of the catalog from a stream of watch events. No I/O.

use crate::{codec::Message, frame, rpc::WatchEvent};
use shardline_model::{catalog::Catalog, id::Epoch, version::ClusterVersion};
use std::sync::Arc;

#[derive(Debug, Default)]
pub(crate) struct CatalogReplica {
    catalog: Option<Arc<Catalog>>,
    /// Snapshot chunks received so far.
    parts: Vec<u8>,
}

/// The effect of one watch event.
#[derive(Debug)]
pub(crate) enum ReplicaUpdate {
    /// The event produced a new catalog.
    Advanced(Arc<Catalog>),
    /// The catalog is unchanged.
    Unchanged,
    /// The stream has ended. Holds the leader's address, if known.
    Moved(Option<String>),
}

/// The stream does not continue from the local catalog, so a snapshot is required.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum StreamGap {
    #[error("received epoch {got}, which does not follow the local epoch {have:?}")]
    Epoch { have: Option<Epoch>, got: Epoch },
    #[error("cannot apply the change for epoch {epoch} to the local catalog: {reason}")]
    Change { epoch: Epoch, reason: String },
    #[error("a catalog snapshot of {bytes} bytes exceeds the size limit")]
    TooLong { bytes: u64 },
    #[error("cannot decode the catalog snapshot: {reason}")]
    Undecodable { reason: String },
}

impl CatalogReplica {
    /// Returns the epoch to resume from; `None` if a snapshot is required.
    pub(crate) fn epoch(&self) -> Option<Epoch> {
        self.catalog.as_ref().map(|catalog| catalog.epoch)
    }

    /// Makes the next stream start with a snapshot. The old catalog stays in use.
    pub(crate) fn forget(&mut self) {
        *self = Self::default();
    }

    /// Discards any partial snapshot when a new stream starts.
    pub(crate) fn restart(&mut self) {
        self.parts = Vec::new();
    }

    /// Applies one event.
    pub(crate) fn step(&mut self, event: WatchEvent) -> Result<ReplicaUpdate, StreamGap> {
        match event {
            WatchEvent::Snapshot { part, remaining_bytes, version } => {
                self.part(&part, remaining_bytes, version)
            }
            WatchEvent::Change { epoch, change } => {
                let gap = || StreamGap::Epoch { have: self.epoch(), got: epoch };
                let old = self.catalog.as_ref().ok_or_else(gap)?;
                if old.epoch.0.checked_add(1) != Some(epoch.0) {
                    return Err(gap());
                }
                let mut new = Catalog::clone(old);
                new.apply(&change)
                    .map_err(|error| StreamGap::Change { epoch, reason: error.to_string() })?;
                Ok(self.advance(new))
            }
            WatchEvent::Alive { epoch } if self.epoch() == Some(epoch) => {
                Ok(ReplicaUpdate::Unchanged)
            }
            WatchEvent::Alive { epoch } => Err(StreamGap::Epoch { have: self.epoch(), got: epoch }),
            WatchEvent::Moved { leader } => Ok(ReplicaUpdate::Moved(leader)),
        }
    }

    fn part(
        &mut self,
        part: &[u8],
        remaining_bytes: u64,
        version: ClusterVersion,
    ) -> Result<ReplicaUpdate, StreamGap> {
        let bytes = (self.parts.len() as u64 + part.len() as u64).saturating_add(remaining_bytes);
        if bytes > frame::SNAPSHOT_BYTES_MAX {
            return Err(StreamGap::TooLong { bytes });
        }
        self.parts.extend_from_slice(part);
        if remaining_bytes > 0 {
            return Ok(ReplicaUpdate::Unchanged);
        }
        let whole = std::mem::take(&mut self.parts);
        let catalog = Catalog::decode(version, &whole).map_err(|error| StreamGap::Undecodable {
            reason: crate::caller::error_chain(&error),
        })?;
        if self.catalog.as_deref() == Some(&catalog) {
            return Ok(ReplicaUpdate::Unchanged);
        }
        Ok(self.advance(catalog))
    }

    fn advance(&mut self, catalog: Catalog) -> ReplicaUpdate {
        let catalog = Arc::new(catalog);
        self.catalog = Some(catalog.clone());
        ReplicaUpdate::Advanced(catalog)
    }
}

#[cfg(test)]
mod tests;
