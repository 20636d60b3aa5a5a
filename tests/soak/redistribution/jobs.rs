//! Controls jobs as an operator would: starts them, sets their desired state and waits.

use anyhow::{Context, Result, bail, ensure};
use mysql_async::prelude::Queryable;
use shardline_meta_client::MetaClient;
use shardline_model::{
    change::Change,
    id::JobId,
    moves::{DesiredState, JobKind, JobPhase, JobState, NewMove, StopPoint, Throttle},
};
use shardline_tests::{Cluster, wait};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

/// Timeout, generous enough for a loaded machine.
const LIMIT: Duration = Duration::from_secs(300);

/// The jobs of a cluster.
#[derive(Clone)]
pub(crate) struct Jobs {
    pub(crate) meta: Arc<MetaClient>,
    /// Whether a failed job is retried, as an operator would do.
    pub(crate) retry: bool,
}

impl Jobs {
    /// Starts a job that runs through the cutover of all its moves.
    pub(crate) async fn begin(&self, moves: Vec<NewMove>) -> Result<JobId> {
        self.begin_until(moves, DesiredState::GoOn(StopPoint::Moved)).await
    }

    pub(crate) async fn begin_until(
        &self,
        moves: Vec<NewMove>,
        wish: DesiredState,
    ) -> Result<JobId> {
        let state = JobState {
            phase: JobPhase::Planned,
            wish,
            owner: None,
            throttle: Throttle::default(),
            last_error: None,
            totals: Default::default(),
        };
        let (kind, summary) = (JobKind::Partial, format!("{} moves", moves.len()));
        let job = Change::CreateJob { kind, summary, created_unix_s: 0, state };
        let job = self.meta.propose(job).await?.job.context("a job")?;
        self.meta.propose(Change::BeginMoves { job, moves }).await?;
        Ok(job)
    }

    pub(crate) async fn wish(&self, id: JobId, wish: DesiredState) -> Result<()> {
        // The driver writes the job too, and the leader may just have died.
        for _ in 0..100 {
            let job = self.meta.catalog().jobs.get(&id).cloned().context("the job")?;
            let state = JobState { wish, ..job.state.clone() };
            if self.meta.propose(Change::SetJob { id, from: job.since, state }).await.is_ok() {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        bail!("the job changes all the time")
    }

    /// Resumes a failed job toward its desired state.
    pub(crate) async fn try_again(&self, id: JobId) -> Result<()> {
        let job = self.meta.catalog().jobs.get(&id).cloned().context("the job")?;
        let state = JobState { phase: JobPhase::Planned, owner: None, ..job.state.clone() };
        // Another change of it comes first: its next failure is tried again.
        drop(self.meta.propose(Change::SetJob { id, from: job.since, state }).await);
        Ok(())
    }

    /// Waits for a phase and returns the time taken.
    pub(crate) async fn reaches(&self, id: JobId, phase: JobPhase) -> Result<Duration> {
        let began = Instant::now();
        loop {
            let job = self.meta.catalog().jobs.get(&id).cloned().context("the job")?;
            if job.state.phase == phase {
                return Ok(began.elapsed());
            }
            if job.state.phase == JobPhase::Failed {
                ensure!(self.retry, "it failed: {:?}", job.state.last_error);
                println!("it failed and is tried again: {:?}", job.state.last_error);
                self.try_again(id).await?;
            }
            ensure!(began.elapsed() < LIMIT, "it is {}, not {phase}", job.state.phase);
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Starts a resharding job.
    pub(crate) async fn alter(
        &self,
        cluster: &Cluster,
        table: &str,
        clause: &str,
    ) -> Result<JobId> {
        let mut client = cluster.connect(0).await?;
        let before = self.meta.catalog().last_ids.job;
        client.query_drop(format!("ALTER TABLE {table} {clause} ASYNC")).await?;
        let made = async || {
            let last = self.meta.catalog().last_ids.job;
            ensure!(last > before, "there is no job");
            Ok(JobId(last))
        };
        wait::until("the job is heard of", LIMIT, made).await
    }

    /// Runs a job through its cutover, then rolls it back.
    pub(crate) async fn there_and_back(&self, job: JobId) -> Result<()> {
        let there = self.reaches(job, JobPhase::Watching).await?;
        tokio::time::sleep(Duration::from_millis(200)).await;
        self.wish(job, DesiredState::RollBack).await?;
        let back = self.reaches(job, JobPhase::RolledBack).await?;
        println!("there in {there:?}, back in {back:?}");
        Ok(())
    }

    /// Runs a job through its cutover, then finishes it.
    pub(crate) async fn for_good(&self, job: JobId) -> Result<()> {
        let there = self.reaches(job, JobPhase::Watching).await?;
        self.wish(job, DesiredState::Finish).await?;
        let finished = self.reaches(job, JobPhase::Finished).await?;
        println!("there in {there:?}, done with in {finished:?}");
        Ok(())
    }
}
