//! Marks a shard that goes on without some of its commits, and keeps clients off it until its own
//! tables are repaired.

use crate::{PAUSE, Supervisor, SupervisorError};
use shardline_model::id::ShardId;
use shardline_repair::lost_commits::{self, Stage};
use std::time::{Duration, Instant};

/// Why clients cannot use a shard.
pub const UNDER_REPAIR: &str =
    "it has lost data and is being repaired; see shardline inspect data show";
/// Part of the description of a loss that is certain: the server lacks a recorded position.
pub const CERTAIN_LOSS: &str = "which the shard had";
/// How long a new connection waits for the repair.
const READMISSION_MAX: Duration = Duration::from_secs(10);

impl Supervisor {
    pub(crate) async fn wait_until_readmitted(&self, shard: ShardId) -> Result<(), String> {
        let begun = Instant::now();
        while Stage::Rows.is_pending(&self.meta.catalog(), shard) {
            if begun.elapsed() > READMISSION_MAX {
                return Err(UNDER_REPAIR.to_owned());
            }
            tokio::time::sleep(PAUSE).await;
        }
        Ok(())
    }

    /// Marks a shard. This must precede the change that lets it serve.
    pub(crate) async fn mark_lost_commits(&self, shard: ShardId) -> Result<(), SupervisorError> {
        self.propose(lost_commits::mark(&self.catalog(), shard)).await.map(drop)
    }
}
