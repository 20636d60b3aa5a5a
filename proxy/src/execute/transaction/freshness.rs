//! What a session has read or written, which a replica must show before it serves the session.

use shardline_model::id::ShardId;
use smallvec::SmallVec;
use std::time::Instant;

/// The freshness that a session requires of replicas.
#[derive(Debug, Default)]
pub(crate) struct ReplicaFreshness {
    /// Whether a primary was used since `until` was last updated.
    primary: bool,
    /// Replicas must show everything that was committed before this time.
    until: Option<Instant>,
    /// The last replica read for each shard. Reads from the same replica are monotonic.
    pub(crate) last: SmallVec<(ShardId, ShardId), 4>,
    /// Whether the running read lost its replica, and is being retried on the primaries.
    pub(crate) lost_replica: bool,
}

impl ReplicaFreshness {
    /// Records that the session used a primary.
    pub(crate) fn ask_primary(&mut self) {
        self.primary = true;
    }

    /// Returns the time that a replica must have caught up to, for a read at `now`.
    pub(crate) fn until(&mut self, now: Instant) -> Option<Instant> {
        if std::mem::take(&mut self.primary) {
            self.until = Some(now);
        }
        self.until
    }

    pub(crate) fn read(&mut self, home: ShardId, replica: ShardId) {
        self.last.retain(|(shard, _)| *shard != home);
        self.last.push((home, replica));
    }
}
