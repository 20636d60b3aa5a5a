//! The commit barrier. While the catalog has one, proxies admit no new commits, so its owner can
//! open a consistent snapshot on all shards. This is the catalog state only; the proxies raise the
//! barrier and wait on it.

use crate::id::{Epoch, Incarnation};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The cluster-wide commit barrier. At most one exists at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Barrier {
    /// The incarnation that raised the barrier.
    pub by: Incarnation,
    /// The epoch that raised the barrier. It is unique, so successfully ending the barrier with
    /// this epoch proves that the barrier stayed up throughout.
    pub since: Epoch,
}

impl fmt::Display for Barrier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "raised (epoch {}, incarnation {})", self.since, self.by)
    }
}
