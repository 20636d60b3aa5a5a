//! The check of a new connection to a shard without replicas. Such a server starts writable, so
//! `read_only` does not show whether it still has its data.

use shardline_model::id::ShardId;
use std::{fmt::Debug, future::Future, pin::Pin, sync::Arc};

/// The result of [`ServerGate::admit`]; an error explains why the server must not be used.
pub type Admission = Pin<Box<dyn Future<Output = Result<(), String>> + Send>>;

/// Decides whether a shard's only server may be used.
pub trait ServerGate: Debug + Send + Sync {
    /// Admits the connections to the shard that were opened before this call. Cancel-safe.
    fn admit(self: Arc<Self>, shard: ShardId) -> Admission;
}
