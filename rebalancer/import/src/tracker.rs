//! The owner's copy of an import's record. Every write is a compare-and-set, so a previous owner
//! fails at its next one.

use crate::{
    Importer,
    error::{ImportError, Result},
    job::{self, JOBS, Job, Request},
};
use shardline_model::{catalog::Catalog, id::Epoch, import::ImportRoute};
use shardline_replicate::throttle::JobThrottle;
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

/// The interval between checkpoints. What was done since the last one is repeated after a crash.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// How long this process's catalog may take to show a change.
const CATALOG_WAIT_MAX: Duration = Duration::from_secs(30);

/// An import that this process owns.
pub(crate) struct Tracker {
    pub(crate) importer: Arc<Importer>,
    /// The state in memory. It describes only what has happened.
    pub(crate) job: Job,
    pub(crate) throttle: Arc<JobThrottle>,
    /// Set while a verification has taken the checkpoint's suspicion, which stays stored until that ends.
    pub(crate) owes_verification: bool,
    saved: (Job, Epoch, Instant),
}

impl Importer {
    /// Returns a catalog with every change that was complete before the call.
    pub(crate) async fn fresh_catalog(&self) -> Result<Catalog> {
        let status = self.meta.cluster_status().await;
        let epoch = status.map_err(|error| ImportError::Metadata(error.to_string()))?.epoch;
        let deadline = Instant::now() + CATALOG_WAIT_MAX;
        while self.meta.catalog().epoch < epoch {
            if Instant::now() > deadline {
                return Err(ImportError::Metadata("this proxy's catalog is behind".into()));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(self.catalog())
    }
}

impl Tracker {
    pub(crate) fn new(importer: Arc<Importer>, job: Job, version: Epoch) -> Self {
        Self {
            importer,
            throttle: Arc::default(),
            owes_verification: false,
            saved: (job.clone(), version, Instant::now()),
            job,
        }
    }

    pub(crate) async fn save(&mut self) -> Result<()> {
        let mut job = self.job.clone();
        job.checkpoint.is_suspect |= self.owes_verification;
        if job != self.saved.0 {
            let change = job::put(JOBS, job.id.to_string(), Some(self.saved.1), &job);
            let epoch = self.importer.meta.propose(change).await?.epoch;
            self.saved = (job, epoch, Instant::now());
        }
        Ok(())
    }

    pub(crate) fn is_position_saved(&self) -> bool {
        self.job.checkpoint.position == self.saved.0.checkpoint.position
    }

    /// The epoch of the last save.
    pub(crate) fn saved_at(&self) -> Epoch {
        self.saved.1
    }

    pub(crate) async fn save_if_due(&mut self) -> Result<()> {
        // A standby's readers wait for the tables in this list.
        let is_awaited = self.job.checkpoint.recopied != self.saved.0.checkpoint.recopied;
        match is_awaited || self.saved.2.elapsed() >= SAVE_INTERVAL {
            true => self.save().await,
            false => Ok(()),
        }
    }

    /// Returns the import's current route, with its version.
    pub(crate) async fn route(&self) -> Result<Option<(ImportRoute, Epoch)>> {
        Ok(self.importer.fresh_catalog().await?.import_route(self.job.id))
    }

    pub(crate) fn pending(&self) -> Option<(u64, Request)> {
        self.job.pending(&self.importer.meta.catalog())
    }

    /// Whether the operator has asked to discard what only the old server has.
    pub(crate) fn accepts_loss(&self) -> bool {
        matches!(
            self.pending(),
            Some((_, Request::Verify { repair: true } | Request::Rollback { force: true }))
        )
    }

    /// Records the outcome of a request.
    pub(crate) async fn answer(&mut self, serial: u64, error: Option<&ImportError>) -> Result<()> {
        self.job.answered = (serial, error.map(ToString::to_string));
        self.save().await
    }
}
