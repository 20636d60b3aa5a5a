//! Schema changes over the shards, as jobs of the cluster: written into the catalog before the first shard is
//! touched, driven by one proxy, and taken over by another when that one is gone. Sessions ask for them
//! and wait; what is asked for is in `session/ddl`. Modules in reading order.

mod settings;

mod shards;

mod compare;
mod fill;
mod relocate;

mod drive;
pub(crate) mod takeover;

pub(crate) use drive::has_followed;
pub(crate) use settings::of_state;
pub(crate) use shards::without_counter;

use super::context::Shared;
use crate::error::SqlError;
use drive::Drive;
use shardline_backend::TextResult;
use shardline_meta_client::job::{JobControl, JobSet, RunningJob};
use shardline_model::id::{Incarnation, MoveId};
use std::{sync::Arc, time::Instant};
use tokio::{runtime::Handle, sync::oneshot};

/// What a proxy keeps about schema changes.
pub(crate) struct SchemaChanges {
    /// Where they are driven: beside the sessions, which may end before them.
    background: Handle,
    /// Those that are driven here.
    running: JobSet<MoveId>,
    /// Cloned by each task that is between proposing a schema change and calling [`begin`].
    proposers: Arc<()>,
    /// Held for reading while shards may have different schemas: no commit barrier is followed then.
    pub(crate) at_rest: Arc<tokio::sync::RwLock<()>>,
}

/// How a schema change has ended: what the first shard had to say of it, or the error for the client.
pub(crate) type Ended = Result<TextResult, SqlError>;

/// A session's side of one.
pub(crate) struct Asked {
    /// How it ends.
    pub(crate) ended: oneshot::Receiver<Ended>,
    control: Arc<JobControl>,
}

impl Asked {
    /// It is given up where that is still possible.
    pub(crate) fn give_up(&self) {
        self.control.cancel();
    }
}

impl SchemaChanges {
    /// Nothing is driven yet.
    pub(crate) fn new() -> Self {
        Self {
            background: Handle::current(),
            running: JobSet::default(),
            proposers: Arc::default(),
            at_rest: Arc::default(),
        }
    }

    /// Returns a guard to hold from the proposal of a schema change until [`begin`]. In between the
    /// change is in the catalog without a driver, and would be taken for an abandoned one.
    pub(crate) fn proposing(&self) -> Arc<()> {
        self.proposers.clone()
    }
}

/// Drives a schema change that a session has begun; open transactions are waited for until the deadline.
pub(crate) fn begin(shared: &Arc<Shared>, id: MoveId, me: Incarnation, deadline: Instant) -> Asked {
    let (told, ended) = oneshot::channel();
    let Some(job) = shared.schema_changes.running.start(id) else {
        return Asked { ended, control: Arc::default() };
    };
    let control = job.control.clone();
    spawn(
        shared,
        job,
        Drive::new(shared.clone(), (id, me), Some((deadline, control.clone()))),
        told,
    );
    Asked { ended, control }
}

fn spawn(
    shared: &Arc<Shared>,
    job: RunningJob<MoveId>,
    drive: Drive,
    told: oneshot::Sender<Ended>,
) {
    shared.schema_changes.background.spawn(async move {
        let ended = drive.run().await;
        drop(job);
        // The session may be gone.
        let _ = told.send(ended);
    });
}
