//! Keeps clients off a shard that was down when the proxy started, until its copy has been compared
//! with the proxy's catalog.

use super::keeper::CopyKeeper;
use shardline_backend::gate::ServerGate;
use shardline_base::Admission;
use shardline_model::{catalog::ServerAddress, id::ShardId};
use std::{fmt, sync::Arc};

/// Adds that check to another gate.
pub(crate) struct ClientGate {
    pub(crate) keeper: Arc<CopyKeeper>,
    pub(crate) inner: Arc<dyn ServerGate>,
}

impl fmt::Debug for ClientGate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientGate").finish_non_exhaustive()
    }
}

impl ServerGate for ClientGate {
    fn admit(self: Arc<Self>, shard: ShardId) -> Admission {
        self.inner.clone().admit(shard)
    }

    fn admit_clients(self: Arc<Self>, shard: ShardId) -> Admission {
        Box::pin(async move {
            self.keeper
                .wait_until_compared(shard)
                .await
                .map_err(|conflict| conflict.to_string())?;
            self.inner.clone().admit_clients(shard).await
        })
    }

    fn has_diverged(&self, shard: ShardId, replica: &ServerAddress) -> bool {
        self.inner.has_diverged(shard, replica)
    }
}
