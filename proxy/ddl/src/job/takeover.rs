//! Takes over schema changes whose proxy has failed. A change that has not modified any shard is
//! cancelled; any other is completed on the remaining shards or rolled back.

use super::{drive::SchemaChangeDriver, spawn};
use crate::Cluster;
use parking_lot::Mutex;
use shardline_base::Shutdown;
use shardline_meta_client::job::{
    JobSet, Resumable, RunningJob, Takeover, Unfinished, resume_orphans,
};
use shardline_model::{
    catalog::Catalog,
    change::Change,
    id::{Incarnation, MoveId},
};
use std::{collections::BTreeMap, sync::Arc};
use tokio::sync::oneshot;

/// Runs until `stop`.
pub async fn run(cluster: Arc<Cluster>, stop: Shutdown) {
    let meta = cluster.meta.clone();
    resume_orphans(Arc::new(SchemaJobs(cluster, Mutex::default())), meta, stop).await;
}

/// The second field has the last other owner of each change.
struct SchemaJobs(Arc<Cluster>, Mutex<BTreeMap<MoveId, Incarnation>>);

impl Resumable for SchemaJobs {
    type Id = MoveId;
    const TAKEOVER: Takeover = Takeover::AfterFencing;

    fn incarnation(&self) -> Option<Incarnation> {
        self.0.lease.load_full().filter(|lease| lease.valid()).map(|lease| lease.incarnation())
    }

    fn running(&self) -> &JobSet<MoveId> {
        &self.0.schema_changes.running
    }

    fn unfinished(&self, catalog: &Catalog, me: Incarnation) -> Vec<Unfinished<MoveId>> {
        let mut owners = self.1.lock();
        owners.retain(|id, _| catalog.schema_changes.contains_key(id));
        owners.extend(
            catalog.schema_changes.values().filter(|it| it.owner != me).map(|it| (it.id, it.owner)),
        );

        let changes =
            catalog.schema_changes.values().filter(|one| one.copy.is_none()).map(|change| {
                let (id, from, stage) = (change.id, change.since, change.stage.clone());
                let claim = Change::SetSchemaChange { id, from, owner: me, stage, error: None };
                Unfinished { id, owner: Some(change.owner), claim: Some(claim) }
            });
        changes.collect()
    }

    /// A change of this proxy is no orphan while a session may be about to begin it.
    fn admits(&self, job: &Unfinished<MoveId>, me: Incarnation) -> bool {
        job.owner != Some(me) || Arc::strong_count(&self.0.schema_changes.proposers) == 1
    }

    async fn resume(self: Arc<Self>, job: RunningJob<MoveId>, me: Incarnation) {
        let mut drive = SchemaChangeDriver::new(self.0.clone(), (job.id, me), None);
        drive.predecessor = self.1.lock().get(&job.id).copied();
        spawn(&self.0, job, drive, oneshot::channel().0);
    }
}
