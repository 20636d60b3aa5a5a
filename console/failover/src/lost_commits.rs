//! Marks a shard that goes on without some of its commits, and keeps clients off it until its own
//! tables are repaired.

use crate::{PAUSE, Supervisor, SupervisorError, record::GroupRecord};
use shardline_admin::server::place;
use shardline_model::{
    catalog::Shard,
    id::ShardId,
    repair::lost_commits::{self, Stage},
    supervision::NoteKind,
};
use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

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

    /// Waits until the shard can commit. DDL that waited for a replica would block that replica's rebuild.
    ///
    /// # Errors
    /// The primary does not respond, or no replica connects in time.
    pub async fn wait_for_replica(&self, shard: &Shard) -> Result<(), SupervisorError> {
        let (begun, mut primary) = (Instant::now(), self.member(&shard.primary));
        while !shard.replicas.is_empty() && primary.status().await?.acknowledging == 0 {
            if begun.elapsed() > READMISSION_MAX {
                return Err(SupervisorError::Refused(format!(
                    "shard {} cannot commit until a replica has rejoined; see shardline shard journal",
                    shard.name
                )));
            }
            tokio::time::sleep(PAUSE * 20).await;
        }
        Ok(())
    }

    /// Lets a failover proceed without the commits that only a removed replica has acknowledged.
    /// `before` is the record from before the removal, and `shard` has the remaining replicas.
    ///
    /// # Errors
    /// The catalog cannot be changed. Only a forced switchover then promotes a replica.
    pub async fn accept_removal_loss(
        &self,
        shard: &Shard,
        before: &GroupRecord,
    ) -> Result<(), SupervisorError> {
        let mut replicas: BTreeSet<_> = shard.replicas.iter().map(place).collect();
        if !before.loses_acknowledger(&replicas) {
            return Ok(());
        }
        self.mark_lost_commits(shard.id).await?;
        let text = "a replica was removed while the primary is down; may be lost: commits that only it acknowledged";
        self.note(shard, NoteKind::Done, text).await;
        replicas.retain(|name| before.server(name).is_trusted);
        let trust = |record: &mut GroupRecord| {
            for name in &replicas {
                // A probe may have found another reason for distrust since the removal.
                let server = record.server_mut(name);
                server.is_trusted |=
                    server.is_consistent() && server.instance == before.server(name).instance;
            }
        };
        self.update_record(shard, trust).await
    }

    /// Marks a shard. This must precede the change that lets it serve.
    pub(crate) async fn mark_lost_commits(&self, shard: ShardId) -> Result<(), SupervisorError> {
        self.propose(lost_commits::mark(&self.catalog(), shard)).await.map(drop)
    }
}
