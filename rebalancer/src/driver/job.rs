//! Runs one job: spawns a task for each move, and updates the job's phase in the catalog.

use super::{Driver, replicas::ReplicaLagMonitor, transfer::TransferRun};
use crate::{ClientLatency, JobThrottle, LoadReport, fault::point, pace, workflow};
use shardline_model::{
    change::{Change, JOB_TEXT_BYTES_MAX},
    id::{Incarnation, JobId, MoveId},
    moves::{Job, JobPhase, JobState},
};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::task::JoinHandle;

/// Polling interval for the moves of a job.
const PAUSE: Duration = Duration::from_millis(100);

/// Polling interval for client latency, which proxies report every second.
const LOAD_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Feeds client latency and replica lag to a job's throttle until the task is aborted.
async fn monitor_load(driver: Arc<Driver>, job: JobId, pace: Arc<JobThrottle>) {
    let mut replicas = ReplicaLagMonitor::default();
    let mut ticks = tokio::time::interval(LOAD_POLL_INTERVAL);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        // No load reports are available while the catalog has no leader.
        let Ok(status) = driver.meta.cluster_status().await else { continue };
        let clients = ClientLatency::of(status.leases.iter().filter_map(|lease| lease.load));
        pace.set_load(LoadReport { replica_lag_ms: replicas.lag_ms(&driver, job).await, clients });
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
}

impl Drop for JobRun {
    fn drop(&mut self) {
        self.hears.abort();
        self.driver.paces.lock().remove(&self.id);
    }
}

/// A move's task, aborted on drop.
struct MoveTask(JoinHandle<Result<(), String>>);

impl Drop for MoveTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl JobRun {
    pub(super) fn new(driver: Arc<Driver>, id: JobId, me: Incarnation) -> Self {
        let pace: Arc<JobThrottle> = Arc::default();
        driver.paces.lock().insert(id, pace.clone());
        let hears = tokio::spawn(monitor_load(driver.clone(), id, pace.clone()));
        Self { driver, id, me, moves: BTreeMap::new(), pace, hears }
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
            self.pace.set_throttle(pace::throttle(&job.state.throttle, pace::minute_of_day()));
            self.begin_moves();
            let failed = self.reap_failed_move().await;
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

    fn begin_moves(&mut self) {
        let catalog = self.driver.meta.catalog();
        for one in catalog.transfers_of(self.id) {
            let (driver, pace) = (&self.driver, &self.pace);
            self.moves.entry(one.id).or_insert_with(|| {
                let names = (self.id, one.id);
                let run = TransferRun::drive(driver.clone(), names, self.me, pace.clone());
                MoveTask(tokio::spawn(run))
            });
        }
    }

    /// Reaps one finished move task, and returns its error if it failed.
    async fn reap_failed_move(&mut self) -> Option<String> {
        let ended = self.moves.iter().find(|(_, task)| task.0.is_finished()).map(|(id, _)| *id)?;
        let mut task = self.moves.remove(&ended)?;
        self.driver.status.lock().remove(&ended);
        match (&mut task.0).await {
            Ok(Ok(())) => None,
            Ok(Err(error)) => Some(format!("move {ended}: {error}")),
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
                state = JobState { phase: JobPhase::Failed, last_error: Some(error), ..state };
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
