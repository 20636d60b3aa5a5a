//! What a session has read or written, which a replica must show before it serves the session.

use shardline_model::id::ShardId;
use smallvec::SmallVec;
use std::time::Instant;

/// What a session that reads from replicas has seen.
#[derive(Debug, Default)]
pub(crate) struct Seen {
    /// A primary was asked since the last look at the clock.
    primary: bool,
    /// The moment of that look: replicas must show everything of it.
    until: Option<Instant>,
    /// Shards with the replica that was read last. What that one has shown it does not lose.
    pub(crate) last: SmallVec<[(ShardId, ShardId); 4]>,
}

impl Seen {
    /// A primary is asked.
    pub(crate) fn ask_primary(&mut self) {
        self.primary = true;
    }

    /// What a replica has to show at least, when it is looked at now.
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
