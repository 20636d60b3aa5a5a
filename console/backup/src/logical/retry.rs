//! Decides whether a failed backup starts again, and waits for the job that made it fail. No snapshot
//! survives DDL on its tables or a cutover, and a backup must not delay those for hours.

use super::{progress::Progress, target::Target};
use shardline_admin::error::OperationError;
use shardline_meta_client::memo::SchemaVersion;
use shardline_model::{catalog::Catalog, id::JobId};
use std::time::{Duration, Instant};

/// Maximum number of attempts of one backup.
const ATTEMPTS_MAX: u32 = 10;
/// Maximum wait for jobs before the next attempt.
const JOB_WAIT_MAX: Duration = Duration::from_secs(6 * 3_600);
/// The pause after the first attempt. It doubles, so that the attempts outlast a series of migrations.
const FIRST_PAUSE: Duration = Duration::from_millis(500);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The attempts of one backup.
pub(super) struct Retry<'a> {
    source: &'a Target,
    progress: &'a Progress,
    failures: u32,
    /// The definitions and placements when the current attempt began.
    version: SchemaVersion,
}

impl<'a> Retry<'a> {
    pub(super) fn new(source: &'a Target, progress: &'a Progress) -> Self {
        Self { source, progress, failures: 0, version: SchemaVersion::of(&source.meta.catalog()) }
    }

    /// Waits until the next attempt is due, or returns the error if there is none.
    pub(super) async fn wait_after(&mut self, error: OperationError) -> Result<(), OperationError> {
        if ["cancelled", "disk"].contains(&error.code.as_str()) || !self.is_overtaken().await {
            return Err(error);
        }
        self.failures += 1;
        if self.failures == ATTEMPTS_MAX {
            let message = format!(
                "schema changes or cutovers ended {ATTEMPTS_MAX} attempts: {}",
                error.message
            );
            return Err(OperationError { message, ..error });
        }
        tracing::info!(%error, "the backup starts again after a schema change or a cutover");

        self.progress.clear_failure();
        let (begun, pause) = (Instant::now(), FIRST_PAUSE * (1 << (self.failures - 1)));
        while begun.elapsed() < JOB_WAIT_MAX {
            self.progress.check()?;
            let job = running_job(&self.source.meta.catalog());
            match job {
                Some(job) => self.progress.begin(&format!("waiting for job {}", job.0), 0),
                None if begun.elapsed() < pause => self.progress.begin("waiting to retry", 0),
                None => break,
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        self.version = SchemaVersion::of(&self.source.meta.catalog());
        Ok(())
    }

    /// Whether a definition or a placement has changed during the attempt, or is changing.
    async fn is_overtaken(&self) -> bool {
        self.source.catalog().await.is_ok_and(|now| {
            SchemaVersion::of(&now) != self.version
                || now.schema_changes.values().any(|it| it.stage.holds())
        })
    }
}

/// A job that is on its way to changing a definition or a placement.
fn running_job(catalog: &Catalog) -> Option<JobId> {
    let altering = catalog.schema_changes.values().map(|it| it.job);
    let moving = catalog.moves.values().map(|it| it.job);
    let resharding = catalog.reshards.values().map(|it| it.job);
    altering.chain(moving).chain(resharding).find(|job| catalog.is_job_running(*job))
}
