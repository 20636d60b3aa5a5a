//! Jobs that wait for another job. A queued job has no moves yet, only a catalog record with its
//! goal. It is planned when its turn comes, because the other job changes what there is to move.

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
    change::Change,
    id::{Epoch, JobId},
    moves::{JobPhase, JobState},
};
use shardline_rebalancer::plan::RebalancePlan;

const KIND: &str = "queued-job";
/// Maximum number of queued jobs.
const QUEUED_MAX: usize = 100;

/// The record of a queued job.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct QueuedJob {
    id: JobId,
    /// The job that it waits for.
    behind: JobId,
    goal: PlanRequest,
}

/// Returns the job that a queued job waits for.
pub(super) fn queued_behind(catalog: &Catalog, id: JobId) -> Option<JobId> {
    let record = catalog.records.get(KIND)?.get(&numeric_record_name(id.0))?;
    let queued: QueuedJob = serde_json::from_str(&record.text).ok()?;
    is_waiting(catalog, id).then_some(queued.behind)
}

/// Returns the job whose moves or schema change keep job `id` from starting the plan.
pub(super) fn conflicting_job(catalog: &Catalog, id: JobId, plan: &RebalancePlan) -> Option<JobId> {
    catalog.check(&Change::BeginMoves { job: id, moves: plan.new_moves() }).err()?.blocking_job()
}

fn is_open(catalog: &Catalog, id: JobId) -> bool {
    catalog.jobs.get(&id).is_some_and(|job| !job.state.phase.is_over())
}

fn is_waiting(catalog: &Catalog, id: JobId) -> bool {
    is_open(catalog, id) && catalog.transfers_of(id).next().is_none()
}

impl Rebalancing {
    /// Makes job `id`, which has no moves, wait for job `behind`.
    pub(super) async fn enqueue(
        &self,
        id: JobId,
        behind: JobId,
        goal: &PlanRequest,
    ) -> Result<(), OperationError> {
        if self.control.read_records::<QueuedJob>(KIND).len() >= QUEUED_MAX {
            let message = format!("the limit of {QUEUED_MAX} queued jobs is reached");
            return Err(OperationError::precondition("limit", message));
        }
        let queued = QueuedJob { id, behind, goal: goal.clone() };
        self.control.keep(KIND, &numeric_record_name(id.0), None, &queued).await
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
            if is_open(&catalog, queued.behind) || Activity::Jobs.is_paused(&catalog) {
                return Ok(());
            }
            match self.try_start(&queued).await {
                Ok(None) => {}
                Ok(Some(other)) => {
                    queued.behind = other;
                    return self.control.keep(KIND, name, Some(version), &queued).await;
                }
                Err(error) if error.problem == Problem::Unavailable => return Err(error),
                Err(error) if is_waiting(&self.control.catalog(), queued.id) => {
                    self.give_up(queued.id, &error.message).await?;
                }
                Err(_) => {}
            }
        }
        self.control.forget(KIND, name, version).await
    }

    /// Plans and starts a queued job, or returns the next job that is in its way.
    async fn try_start(&self, queued: &QueuedJob) -> Result<Option<JobId>, OperationError> {
        let plan = self.plan_of_now(&queued.goal).await?;
        if plan.moves.is_empty() {
            let finished = self.change_job(queued.id, |catalog, job| {
                let is_waiting = is_waiting(catalog, job.id);
                let phase = if is_waiting { JobPhase::Finished } else { job.state.phase };
                Ok(JobState { phase, ..job.state.clone() })
            });
            return finished.await.map(|()| None);
        }
        let begin = Change::BeginMoves { job: queued.id, moves: plan.new_moves() };
        let Err(error) = self.control.propose(begin).await else { return Ok(None) };
        let catalog = self.control.latest_catalog().await?;
        conflicting_job(&catalog, queued.id, &plan).map(Some).ok_or(error)
    }
}
