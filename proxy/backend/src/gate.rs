//! The checks of a new connection that `read_only` cannot express. A shard without replicas starts
//! writable whether or not it still has its data, and one that has lost data is writable for repair.

use shardline_base::Admission;
use shardline_model::{catalog::ServerAddress, id::ShardId};
use std::{fmt::Debug, sync::Arc};

/// Decides whether a shard's server may be used.
pub trait ServerGate: Debug + Send + Sync {
    /// Admits the connections to a shard without replicas that were opened before this call.
    /// Cancel-safe.
    fn admit(self: Arc<Self>, shard: ShardId) -> Admission;

    /// Waits, for a limited time, until clients may use the shard. Cancel-safe.
    fn admit_clients(self: Arc<Self>, shard: ShardId) -> Admission;

    /// Whether a replica is known to have other rows than its GTIDs imply.
    fn has_diverged(&self, shard: ShardId, replica: &ServerAddress) -> bool;
}
