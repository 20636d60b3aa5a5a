//! Runs one job: spawns a task for each move, and updates the job's phase in the catalog.

use super::{Driver, replicas::ReplicaLagMonitor, shadow::ShadowRun, transfer::TransferRun};
use crate::{JobThrottle, fault::point, workflow};
use shardline_base::unix_s;
use shardline_model::{
    change::{Change, JOB_TEXT_BYTES_MAX},
    id::{Incarnation, JobId, MoveId},
    moves::{DesiredState, Job, JobKind, JobPhase, JobTotals, MoveState},
    reshard::TransferKind,
    version::ClusterVersion,
};
use shardline_replicate::throttle::{LOAD_POLL_INTERVAL, throttle};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::task::JoinHandle;

/// Polling interval for the moves of a job.
const PAUSE: Duration = Duration::from_millis(100);

/// Feeds client latency and replica lag to a job's throttle until the task is aborted.
async fn monitor_load(driver: Arc<Driver>, job: JobId, pace: Arc<JobThrottle>) {
    let mut replicas = ReplicaLagMonitor::default();
    let mut ticks = tokio::time::interval(LOAD_POLL_INTERVAL);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        pace.measure(&driver.meta, replicas.lag_ms(&driver, job).await).await;
    }
}

/// The cluster version from which a job stores its figures.
const TOTALS_VERSION: ClusterVersion = ClusterVersion(4);

fn highest(one: JobTotals, other: JobTotals) -> JobTotals {
    JobTotals {
        rows: one.rows.max(other.rows),
        bytes: one.bytes.max(other.bytes),
        pause_ms: one.pause_ms.max(other.pause_ms),
    }
}

/// A job that this process is running.
pub(super) struct JobRun {
    driver: Arc<Driver>,
    id: JobId,
    me: Incarnation,
    moves: BTreeMap<MoveId, MoveTask>,
    /// The throttle shared by all copies of the job.
    pace: Arc<JobThrottle>,
    /// The task that feeds load reports to `pace`.
    hears: JoinHandle<()>,
    /// The highest figures seen for each move; its own restart at a cutover.
    seen: BTreeMap<MoveId, JobTotals>,
}

impl Drop for JobRun {
    fn drop(&mut self) {
        self.hears.abort();
        self.driver.paces.lock().remove(&self.id);
    }
}

/// A move's task, aborted on drop.
struct MoveTask {
    handle: JoinHandle<Result<(), String>>,
    /// What the operator had requested when it started.
    wish: DesiredState,
}

impl Drop for MoveTask {
    fn drop(&mut self) {
        self.handle.abort();
    }
}

impl JobRun {
    pub(super) fn new(driver: Arc<Driver>, id: JobId, me: Incarnation) -> Self {
        let pace: Arc<JobThrottle> = Arc::default();
        driver.paces.lock().insert(id, pace.clone());
        let hears = tokio::spawn(monitor_load(driver.clone(), id, pace.clone()));
        Self { driver, id, me, moves: BTreeMap::new(), pace, hears, seen: BTreeMap::new() }
    }

    /// Runs until the job ends, fails, or gets another owner.
    pub(super) async fn run(mut self) {
        if point("job.adopted").await.is_err() {
            return;
        }
        while let Some(job) = self.owned_job() {
            if job.state.phase == JobPhase::Failed {
                break;
            }
            let bytes_left = self.observe();
            self.pace.set_throttle(throttle(&job.state.throttle, unix_s(), bytes_left));
            self.begin_moves(job.state.wish);
            let failed = self.reap_failed_move(job.state.wish).await;
            if !self.update_phase(&job, failed).await {
                tokio::time::sleep(PAUSE).await;
            }
            if job.state.phase.is_over() {
                break;
            }
        }
        for id in self.moves.keys() {
            self.driver.status.lock().remove(id);
        }
    }

    /// Returns the job, if this process still owns it and its lease is valid.
    fn owned_job(&self) -> Option<Arc<Job>> {
        let job = self.driver.meta.catalog().jobs.get(&self.id).cloned()?;
        let serves = (self.driver.incarnation)() == Some(self.me);
        (serves && job.state.owner == Some(self.me)).then_some(job)
    }

    /// Notes the figures of the moves, and returns an estimate of the bytes that are left to copy.
    fn observe(&mut self) -> u64 {
        let (status, mut left) = (self.driver.status.lock(), 0.0);
        for (id, status) in self.moves.keys().filter_map(|id| Some((*id, status.get(id)?))) {
            let (progress, seen) = (&status.progress, self.seen.entry(id).or_default());
            let pause_ms = status.pause.map(|it| u64::try_from(it.as_millis()).unwrap_or(u64::MAX));
            let (rows, bytes) = (progress.rows_copied, progress.bytes_copied);
            *seen = highest(*seen, JobTotals { rows, bytes, pause_ms });
            let rows_left = progress.rows_estimated.saturating_sub(rows);
            left += rows_left as f64 * bytes as f64 / rows.max(1) as f64;
        }
        left as u64
    }

    fn begin_moves(&mut self, wish: DesiredState) {
        let catalog = self.driver.meta.catalog();
        for one in catalog.transfers_of(self.id) {
            let (driver, pace) = (&self.driver, &self.pace);
            self.moves.entry(one.id).or_insert_with(|| {
                let names = (self.id, one.id);
                let (driver, pace) = (driver.clone(), pace.clone());
                let handle = match one.kind {
                    TransferKind::Rows => {
                        tokio::spawn(TransferRun::drive(driver, names, self.me, pace))
                    }
                    TransferKind::Schema
                    | TransferKind::DrainingSchema
                    | TransferKind::RunningSchema => {
                        tokio::spawn(ShadowRun::drive(driver, one.id, self.me, pace))
                    }
                };
                MoveTask { handle, wish }
            });
        }
    }

    /// Reaps one finished move task, and returns its error if it failed.
    async fn reap_failed_move(&mut self, wish: DesiredState) -> Option<String> {
        let ended =
            self.moves.iter().find(|(_, task)| task.handle.is_finished()).map(|(id, _)| *id)?;
        let mut task = self.moves.remove(&ended)?;
        self.driver.status.lock().remove(&ended);
        match (&mut task.handle).await {
            Ok(Ok(())) => None,
            // The step may have begun before the job was told to end, so a new task tries that once.
            Ok(Err(error))
                if matches!(wish, DesiredState::Cancel | DesiredState::Finish)
                    && task.wish != wish =>
            {
                tracing::warn!(job = %self.id, %error, "a step failed while its job was ended");
                None
            }
            Ok(Err(error)) => {
                Some(match self.driver.meta.catalog().schema_changes.contains_key(&ended) {
                    true => error,
                    false => format!("move {ended}: {error}"),
                })
            }
            Err(error) => Some(format!("move {ended}: driver task ended unexpectedly: {error}")),
        }
    }

    /// Updates the job's phase in the catalog if it changed. Returns whether it was written.
    async fn update_phase(&self, job: &Job, failed: Option<String>) -> bool {
        let catalog = self.driver.meta.catalog();
        let left = catalog.transfers_of(self.id).count();
        let steps: Vec<_> = {
            let status = self.driver.status.lock();
            let known = |id| status.get(id).map(|one| (one.state, one.step));
            self.moves.keys().filter_map(known).collect()
        };
        let mut state = job.state.clone();
        match failed {
            Some(mut error) => {
                let cut = error.floor_char_boundary(JOB_TEXT_BYTES_MAX);
                error.truncate(cut);
                tracing::error!(job = %self.id, %error, "job failed");
                // No operator watches a plain ALTER TABLE: it succeeds, or changes nothing.
                let is_unattended = job.kind == JobKind::Schema
                    && state.wish == DesiredState::Finish
                    && catalog.transfers_of(self.id).all(|one| one.state == MoveState::Incoming);
                state.last_error = Some(error);
                match is_unattended {
                    true => state.wish = DesiredState::Cancel,
                    false => state.phase = JobPhase::Failed,
                }
            }
            // Some moves have not published their status yet.
            None if left > 0 && steps.len() < left => {}
            None => {
                state.phase = workflow::phase(job.state.wish, if left == 0 { &[] } else { &steps })
            }
        }
        if state == job.state {
            return false;
        }
        if catalog.version >= TOTALS_VERSION {
            let sum = self.seen.values().fold(JobTotals::default(), |sum, one| JobTotals {
                rows: sum.rows + one.rows,
                bytes: sum.bytes + one.bytes,
                pause_ms: sum.pause_ms.max(one.pause_ms),
            });
            state.totals = highest(state.totals, sum);
        }
        drop(catalog);
        if let JobKind::Full { table } = job.kind
            && state.phase.is_over()
        {
            (self.driver.end_reshard)(table).await;
        }
        let change = Change::SetJob { id: self.id, from: job.since, state };
        match self.driver.change(change).await {
            Ok(done) => done.is_some(),
            Err(error) => {
                tracing::warn!(job = %self.id, %error, "failed to update the job's phase in the catalog");
                false
            }
        }
    }
}
