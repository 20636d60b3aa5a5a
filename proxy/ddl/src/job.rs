//! Runs schema changes on all shards as cluster jobs. A change is recorded in the catalog before
//! any shard is modified, is driven by one proxy, and is taken over by another if that proxy fails.
//! Sessions submit changes and wait for them. Modules are listed in reading order.

mod settings;
pub mod unlogged_settings;

mod attempt_lock;
mod in_doubt;
pub(crate) mod row_probe;
mod shard_add;
mod shards;

mod name_exchange;
mod swap;

mod backfill;
mod compare;
mod log;
mod relocate;

mod applied;
mod drive;
mod partial_drop;
mod progress;
pub mod propagation;
pub mod takeover;

pub use progress::{acknowledge_holds, all_acknowledged};
pub use settings::{of_state, use_settings_for_definitions, with_undo_collation};
pub(crate) use swap::ShardDefinitions;

use crate::Cluster;
use drive::SchemaChangeDriver;
use shardline_backend::TextResult;
use shardline_error::SqlError;
use shardline_meta_client::job::{JobControl, JobSet, RunningJob};
use shardline_model::id::{Incarnation, MoveId, TableId};
use std::{sync::Arc, time::Instant};
use tokio::{runtime::Handle, sync::oneshot};

/// A proxy's state for schema changes.
pub struct SchemaChanges {
    /// The runtime for drivers, which may outlive the requesting sessions.
    background: Handle,
    /// The changes that this proxy is driving.
    running: JobSet<MoveId>,
    /// Cloned by each task that is between proposing a schema change and calling [`begin`].
    proposers: Arc<()>,
    /// Read-locked while shard schemas may differ; commit barriers are not acknowledged then.
    pub at_rest: Arc<tokio::sync::RwLock<()>>,
}

/// The result of a schema change: the first shard's warnings, or the error for the client.
pub type SchemaChangeResult = Result<TextResult, SqlError>;

/// The requesting session's handle to a schema change.
pub struct SchemaChangeHandle {
    /// Receives the result.
    pub ended: oneshot::Receiver<SchemaChangeResult>,
    /// Cancels the change if that is still possible.
    pub(crate) control: Arc<JobControl>,
}

/// What a change checks before it runs. It is not stored, because a takeover cancels a waiting change.
#[derive(Default)]
pub struct Preconditions {
    /// A table that must be empty.
    pub(crate) assumes_empty: Option<TableId>,
    /// The tables whose foreign keys and triggers its steps repeat.
    pub(crate) assumes_unchanged: Option<shardline_model::swap::conflict::RelatedTables>,
    /// A statement that must get its metadata lock on every shard.
    pub(crate) drain: Option<String>,
}

impl SchemaChanges {
    pub(crate) fn new() -> Self {
        Self {
            background: Handle::current(),
            running: JobSet::default(),
            proposers: Arc::default(),
            at_rest: Arc::default(),
        }
    }

    /// Returns a guard to hold from proposing a schema change until [`begin`]. In between, the
    /// change is in the catalog without a driver and would otherwise look abandoned.
    pub fn proposing(&self) -> Arc<()> {
        self.proposers.clone()
    }
}

/// Starts driving a session's schema change. It waits for open transactions until `deadline`.
pub fn begin(
    cluster: &Arc<Cluster>,
    id: MoveId,
    me: Incarnation,
    deadline: Instant,
    preconditions: Preconditions,
) -> SchemaChangeHandle {
    let (told, ended) = oneshot::channel();
    let Some(job) = cluster.schema_changes.running.start(id) else {
        return SchemaChangeHandle { ended, control: Arc::default() };
    };
    let control = job.control.clone();
    let mut driver =
        SchemaChangeDriver::new(cluster.clone(), (id, me), Some((deadline, control.clone())));
    driver.preconditions = preconditions;
    spawn(cluster, job, driver, told);
    SchemaChangeHandle { ended, control }
}

fn spawn(
    cluster: &Arc<Cluster>,
    job: RunningJob<MoveId>,
    mut drive: SchemaChangeDriver,
    told: oneshot::Sender<SchemaChangeResult>,
) {
    cluster.schema_changes.background.spawn(async move {
        drive.reply = Some(told);
        let ended = drive.run().await;
        let reply = drive.reply.take();
        drop((drive, job));
        // The session may be gone.
        let _ = reply.map(|it| it.send(ended));
    });
}
