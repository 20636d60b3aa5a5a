//! Deletes saved data after its time. While a shard has no verified primary, that may be its last copy.

use crate::Supervisor;
use shardline_model::retention_clock::RetentionClock;
use std::{sync::Arc, time::Duration};

const INTERVAL: Duration = Duration::from_secs(3_600);
const RETRY_PAUSE: Duration = Duration::from_secs(10);

impl Supervisor {
    /// Never returns.
    pub(super) async fn expire_saved_data(self: Arc<Self>) {
        loop {
            if let Some(saved) = self.saved.get().cloned()
                && self.has_verified_primaries().await
            {
                let now = RetentionClock::of(&self.catalog()).earliest(shardline_base::unix_s());
                tokio::task::spawn_blocking(move || saved.expire(now));
                tokio::time::sleep(INTERVAL).await;
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    async fn has_verified_primaries(&self) -> bool {
        let shards = Vec::from_iter(self.catalog().shards.values().cloned());
        for shard in shards.iter().filter(|it| !it.replicas.is_empty()) {
            if self.verified_primary(shard).await.is_err() {
                return false;
            }
        }
        true
    }
}
