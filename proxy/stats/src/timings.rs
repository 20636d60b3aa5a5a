//! Divides a statement's latency into phases, which therefore add up to it.

use serde::{Deserialize, Serialize};
use std::time::Duration;

/// What a statement is doing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Phase {
    /// Waiting for a backend connection or a compute node.
    Connection,
    /// Waiting for row locks, table locks, an in-doubt transaction or a cutover.
    Locks,
    /// Planning, waiting for the shards, and relaying their responses.
    #[default]
    Shards,
    /// Loading a compute node, and running the statement there.
    Compute,
    /// Merging the shards' rows, and sending them.
    Merge,
    /// Committing.
    Commit,
}

impl Phase {
    /// The names of the phases, in the order of [`Timings`].
    pub const NAMES: [&str; 6] = ["connection", "locks", "shards", "compute", "merge", "commit"];
}

/// The time that a statement spent in each [`Phase`], in microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timings(pub [u64; 6]);

impl Timings {
    pub(super) fn add(&mut self, phase: Phase, time: Duration) {
        self.0[phase as usize] += time.as_micros() as u64;
    }

    /// Gives `last` the time that is not accounted for, and moves the sampled waits for row locks
    /// out of the shards' time.
    pub(super) fn finish(mut self, last: Phase, took: Duration, lock_wait: Duration) -> Self {
        let counted: u64 = self.0.iter().sum();
        self.0[last as usize] += (took.as_micros() as u64).saturating_sub(counted);
        let moved = self.0[Phase::Shards as usize].min(lock_wait.as_micros() as u64);
        self.0[Phase::Shards as usize] -= moved;
        self.0[Phase::Locks as usize] += moved;
        self
    }
}
