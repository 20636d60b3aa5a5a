//! Jobs that wait for another job. A queued job has no moves yet, only a catalog record with its
//! goal. A plan depends on the placement of its colocation groups, so the jobs of a group are planned
//! and run in the order in which they were requested.

use super::Rebalancing;
use crate::{
    PlanRequest,
    control::records::{VersionedRecord, numeric_record_name},
};
use serde::{Deserialize, Serialize};
use shardline_admin::error::{OperationError, Problem};
use shardline_meta_client::pause::Activity;
use shardline_model::{
    catalog::Catalog,
    change::{Change, JOB_TEXT_BYTES_MAX},
    id::{Epoch, GroupId, JobId},
    moves::{JobPhase, JobState},
};
use shardline_rebalancer::plan::RebalancePlan;
use std::collections::BTreeSet;

const KIND: &str = "queued-job";
/// Maximum number of queued jobs.
const QUEUED_MAX: usize = 100;

/// The record of a queued job.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct QueuedJob {
    pub(super) id: JobId,
    pub(super) goal: PlanRequest,
    /// The colocation groups that the goal covers.
    pub(super) groups: BTreeSet<GroupId>,
    pub(super) blocker: Blocker,
}

/// The job that a queued job waits for.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Blocker {
    /// An earlier job on the same groups, for as long as it is running.
    Earlier(JobId),
    /// A job that uses the same rows or tables, until it has ended.
    Conflicting(JobId),
}

impl Blocker {
    fn job(self) -> JobId {
        let (Self::Earlier(job) | Self::Conflicting(job)) = self;
        job
    }

    fn blocks(self, catalog: &Catalog) -> bool {
        match self {
            Self::Earlier(job) => catalog.is_job_running(job),
            Self::Conflicting(job) => {
                catalog.jobs.get(&job).is_some_and(|it| !it.state.phase.is_over())
            }
        }
    }
}

fn queued_jobs(catalog: &Catalog) -> impl Iterator<Item = QueuedJob> {
    let records = catalog.records.get(KIND).into_iter().flat_map(|all| all.values());
    let all = records.filter_map(|record| serde_json::from_str::<QueuedJob>(&record.text).ok());
    all.filter(|it| is_waiting(catalog, it.id))
}

/// Returns the job that a queued job waits for.
pub(super) fn queued_behind(catalog: &Catalog, id: JobId) -> Option<JobId> {
    let id = Some(id).filter(|id| is_waiting(catalog, *id))?;
    queued_jobs(catalog).find(|it| it.id == id).map(|it| it.blocker.job())
}

/// Returns the last job that is running on one of the groups, or was queued for one before job `id`.
pub(super) fn earlier_job(
    catalog: &Catalog,
    groups: &BTreeSet<GroupId>,
    id: Option<JobId>,
) -> Option<JobId> {
    let moving = catalog.moves.values().filter(|it| groups.contains(&it.group)).map(|it| it.job);
    let queued = queued_jobs(catalog).filter(|it| !it.groups.is_disjoint(groups)).map(|it| it.id);
    let running = moving.filter(|job| catalog.is_job_running(*job));
    running.chain(queued.filter(|other| id.is_none_or(|id| *other < id))).max()
}

/// Returns the job whose moves or schema change keep job `id` from starting the plan.
pub(super) fn conflicting_job(catalog: &Catalog, id: JobId, plan: &RebalancePlan) -> Option<JobId> {
    catalog.check(&Change::BeginMoves { job: id, moves: plan.new_moves() }).err()?.blocking_job()
}

fn is_waiting(catalog: &Catalog, id: JobId) -> bool {
    catalog.jobs.get(&id).is_some_and(|job| job.state.phase == JobPhase::Planned)
        && catalog.transfers_of(id).next().is_none()
}

impl Rebalancing {
    /// Makes a job without moves wait.
    pub(super) async fn enqueue(&self, queued: &QueuedJob) -> Result<(), OperationError> {
        if queued_jobs(&self.control.catalog()).count() >= QUEUED_MAX {
            let message = format!("the limit of {QUEUED_MAX} queued jobs is reached");
            return Err(OperationError::precondition("limit", message));
        }
        self.control.keep(KIND, &numeric_record_name(queued.id.0), None, queued).await
    }

    /// Cancels the queued jobs that would drain a shard.
    pub(crate) async fn cancel_queued_drains(&self, shard: &str) -> Result<(), OperationError> {
        let catalog = self.control.catalog();
        for queued in queued_jobs(&catalog).filter(|it| it.goal.drain.as_deref() == Some(shard)) {
            self.end_unstarted(queued.id, JobPhase::Cancelled, Some("the drain was undone"))
                .await?;
        }
        Ok(())
    }

    /// Starts the queued jobs whose turn has come, oldest first.
    pub(crate) async fn start_queued_jobs(&self) {
        for VersionedRecord { name, version, value } in self.control.read_records(KIND) {
            if let Err(error) = self.advance(&name, version, value).await {
                tracing::warn!(job = name, %error, "starting a queued job postponed");
            }
        }
    }

    async fn advance(
        &self,
        name: &str,
        version: Epoch,
        mut queued: QueuedJob,
    ) -> Result<(), OperationError> {
        let catalog = self.control.catalog();
        if is_waiting(&catalog, queued.id) {
            if queued.blocker.blocks(&catalog) || Activity::Jobs.is_paused(&catalog) {
                return Ok(());
            }
            match self.try_start(&catalog, &queued).await {
                Ok(None) => {}
                Ok(Some(blocker)) => {
                    queued.blocker = blocker;
                    return self.control.keep(KIND, name, Some(version), &queued).await;
                }
                Err(error) if error.problem == Problem::Unavailable => return Err(error),
                Err(error) => {
                    let reason = format!("{}; cancel this job and start a new one", error.message);
                    self.end_unstarted(queued.id, JobPhase::Failed, Some(&reason)).await?;
                }
            }
        }
        self.control.forget(KIND, name, version).await
    }

    /// Plans and starts a queued job, or returns the next job that is in its way.
    async fn try_start(
        &self,
        catalog: &Catalog,
        queued: &QueuedJob,
    ) -> Result<Option<Blocker>, OperationError> {
        if let Some(job) = earlier_job(catalog, &queued.groups, Some(queued.id)) {
            return Ok(Some(Blocker::Earlier(job)));
        }
        let plan = self.plan_of_now(&queued.goal).await?;
        if plan.moves.is_empty() {
            return self.end_unstarted(queued.id, JobPhase::Finished, None).await.map(|()| None);
        }
        let begin = Change::BeginMoves { job: queued.id, moves: plan.new_moves() };
        let Err(error) = self.control.propose(begin).await else { return Ok(None) };
        let catalog = self.control.latest_catalog().await?;
        conflicting_job(&catalog, queued.id, &plan)
            .map(|it| Some(Blocker::Conflicting(it)))
            .ok_or(error)
    }

    /// Gives a job its last phase, unless it has got moves or has been cancelled meanwhile.
    pub(super) async fn end_unstarted(
        &self,
        id: JobId,
        phase: JobPhase,
        reason: Option<&str>,
    ) -> Result<(), OperationError> {
        let reason = reason.map(|it| it[..it.floor_char_boundary(JOB_TEXT_BYTES_MAX)].to_owned());
        self.change_job(id, |catalog, job| {
            Ok(match is_waiting(catalog, id) {
                true => JobState { phase, last_error: reason.clone(), ..job.state.clone() },
                false => job.state.clone(),
            })
        })
        .await
    }
}
