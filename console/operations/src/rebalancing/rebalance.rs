//! Starts and controls jobs. The desired state is written to the catalog, where the job's driver
//! picks it up.

use super::{
    Rebalancing,
    goals::goals_by_group,
    queue::{self, Blocker, QueuedJob},
};
use crate::{
    JobVerb, JobView, PlanRequest, StartRequest, StartResult, ThrottleRequest, UntilRequest,
};
use shardline_admin::{error::OperationError, time::parse_ms};
use shardline_base::unix_s;
use shardline_meta_client::{ProposeError, RejectionKind, pause::Activity};
use shardline_model::{
    catalog::Catalog,
    change::{Change, JOB_TEXT_BYTES_MAX},
    id::{JobId, MoveId},
    moves::{DesiredState, Job, JobKind, JobPhase, JobState, MoveState, StopPoint, Throttle},
};
use shardline_rebalancer::{plan::RebalancePlan, workflow::Step};
use std::{collections::BTreeSet, time::Duration};

/// Maximum attempts to update a job, which its driver updates concurrently.
const ATTEMPTS_MAX: usize = 50;
/// Maximum number of times to replan when the cluster changes during planning.
const PLANS_MAX: usize = 10;
/// Timeout for verification.
const VERIFY_MAX: Duration = Duration::from_secs(3_600);
/// Time allowed for the driver to report a failure.
const FAILURE_WAIT: Duration = Duration::from_millis(500);
/// State of a move before its cutover.
const INCOMING: &str = "incoming";
/// Summary suffix of a job that waits for a manual cutover, so that it still does after a resume.
const WAITS_FOR_CUTOVER: &str = " (waits for cutover)";

impl Rebalancing {
    /// Starts a job from an existing plan, or from a goal that is planned first. A job with a goal
    /// is queued behind the running jobs on its tables.
    ///
    /// # Errors
    /// The plan is stale, or it conflicts with a job that it cannot wait for.
    pub async fn start(&self, request: StartRequest) -> Result<StartResult, OperationError> {
        let throttle = update_throttle(Throttle::default(), &request.throttle)?;
        let (mut groups, mut earlier) = (BTreeSet::new(), None);
        let plan = match (request.plan, &request.goal) {
            (Some(plan), None) => plan,
            (None, Some(goal)) => {
                let plan = self.plan_of_now(goal).await?;
                let catalog = self.control.catalog();
                groups.extend(goals_by_group(&catalog, goal)?.into_keys());
                earlier = queue::earlier_job(&catalog, &groups, None);
                plan
            }
            (Some(_), Some(_)) | (None, None) => {
                return Err(OperationError::usage("specify either a plan or a goal"));
            }
        };
        if earlier.is_none() && !plan.is_current(&self.control.catalog()) {
            return Err(OperationError::new(
                shardline_admin::error::Problem::Stale,
                "stale_plan",
                format!(
                    "the plan is out of date: shards, tables or placements changed after catalog \
                     version {}",
                    plan.epoch
                ),
            )
            .hint("create a new plan: shardline rebalance plan"));
        }
        if earlier.is_none() && plan.moves.is_empty() {
            return Ok(StartResult { job: None, table_jobs: Vec::new(), plan });
        }
        let id = self.create(&plan, request.until, throttle).await?;
        let queued = |blocker| request.goal.map(|goal| QueuedJob { id, goal, groups, blocker });
        if let Err(error) = self.begin_or_enqueue(id, &plan, earlier, queued).await {
            self.end_unstarted(id, JobPhase::Cancelled, Some(&error.message)).await?;
            return Err(error.hint("run `shardline job list` to check for conflicting jobs"));
        }
        Ok(StartResult { job: Some(self.job(id.0).await?), table_jobs: Vec::new(), plan })
    }

    /// Plans until the result is current; other jobs may finish while sizes are measured.
    pub(crate) async fn plan_of_now(
        &self,
        goal: &PlanRequest,
    ) -> Result<RebalancePlan, OperationError> {
        let mut plan = self.plan(goal).await?;
        for _ in 0..PLANS_MAX {
            if plan.is_current(&self.control.catalog()) {
                break;
            }
            plan = self.plan(goal).await?;
        }
        Ok(plan)
    }

    async fn create(
        &self,
        plan: &RebalancePlan,
        until: UntilRequest,
        throttle: Throttle,
    ) -> Result<JobId, OperationError> {
        let wish = match until {
            UntilRequest::Ready => DesiredState::GoOn(StopPoint::Ready),
            UntilRequest::Moved => DesiredState::GoOn(StopPoint::Moved),
            UntilRequest::Finished => DesiredState::Finish,
        };
        let state = JobState {
            phase: JobPhase::Planned,
            wish,
            owner: None,
            throttle,
            last_error: None,
            totals: Default::default(),
        };
        let mut summary = plan.goal.clone();
        let marker = if until == UntilRequest::Ready { WAITS_FOR_CUTOVER } else { "" };
        summary.truncate(summary.floor_char_boundary(JOB_TEXT_BYTES_MAX - marker.len()));
        summary.push_str(marker);
        let create =
            Change::CreateJob { kind: JobKind::Partial, summary, created_unix_s: unix_s(), state };
        let id = self.control.propose(create).await?.job;
        id.ok_or_else(|| OperationError::failed("metadata", "no job id was assigned"))
    }

    /// Gives a new job its moves, or else the record that `queued` makes for a job with a goal.
    async fn begin_or_enqueue(
        &self,
        id: JobId,
        plan: &RebalancePlan,
        earlier: Option<JobId>,
        queued: impl FnOnce(Blocker) -> Option<QueuedJob>,
    ) -> Result<(), OperationError> {
        let (blocker, refusal) = match earlier {
            Some(job) => (Some(Blocker::Earlier(job)), Ok(())),
            None => {
                let begin = Change::BeginMoves { job: id, moves: plan.new_moves() };
                let Err(error) = self.control.propose(begin).await else { return Ok(()) };
                let catalog = self.control.latest_catalog().await?;
                let other = queue::conflicting_job(&catalog, id, plan);
                (
                    other.filter(|it| catalog.is_job_running(*it)).map(Blocker::Conflicting),
                    Err(error),
                )
            }
        };
        match blocker.and_then(queued) {
            Some(queued) => self.enqueue(&queued).await,
            None => refusal,
        }
    }

    /// Changes a job's desired state.
    ///
    /// # Errors
    /// The job's current state does not allow `verb`.
    pub async fn job_verb(&self, id: u64, verb: JobVerb) -> Result<JobView, OperationError> {
        self.change_job(JobId(id), |catalog, job| apply_verb(catalog, job, verb)).await?;
        self.job(id).await
    }

    /// Compares the source and target of a job's moves, and returns the job. If they differ, the
    /// job fails and its error names the row.
    ///
    /// # Errors
    /// No move can be verified yet, or another process drives the job.
    pub async fn verify(&self, id: u64) -> Result<JobView, OperationError> {
        let catalog = self.control.catalog();
        let job = super::jobs::find_job(&catalog, id)?;
        check_open(job)?;
        if job.kind == JobKind::Schema {
            let message = format!("job {id} is a schema change, whose rows stay on their servers");
            return Err(OperationError::precondition("not_now", message));
        }
        if job.state.phase == JobPhase::Failed {
            return Err(OperationError::precondition("not_now", format!("job {id} has failed"))
                .hint(format!("shardline rebalance status {id}")));
        }
        let copied: Vec<_> = self.job(id).await?.moves;
        let copied = copied.iter().filter(|one| one.copied && one.state == INCOMING);
        let copied = copied.map(|one| MoveId(one.id));
        let is_first = |id: &MoveId| catalog.moves.get(id).is_none_or(|one| one.first() == *id);
        let copied: Vec<MoveId> = copied.filter(is_first).collect();
        if copied.is_empty() {
            let message = format!("job {id} has no copied data that is waiting for cutover");
            return Err(OperationError::precondition("not_now", message)
                .hint("data is always verified automatically before cutover"));
        }
        let driver = self
            .driver
            .get()
            .filter(|driver| copied.iter().all(|id| driver.status().contains_key(id)));
        let driver = driver.ok_or_else(|| {
            let who = job.state.owner.map_or_else(|| "no proxy".to_owned(), |one| one.to_string());
            OperationError::precondition(
                "elsewhere",
                format!("job {id} is run by {who}, not by this process"),
            )
            .hint("use that proxy's API with --api HOST:PORT; `shardline status` lists proxies")
        })?;
        driver.verify_again(copied.iter().copied());
        let verifies = || {
            let status = driver.status();
            let at_it = |id: &MoveId| {
                let step = status.get(id).map(|one| one.step);
                driver.is_to_verify(*id) || step == Some(Step::Verify)
            };
            copied.iter().any(at_it)
                && !super::jobs::find_job(&self.control.catalog(), id)
                    .is_ok_and(|job| job.state.phase == JobPhase::Failed)
        };
        let begun = std::time::Instant::now();
        while verifies() {
            if begun.elapsed() > VERIFY_MAX {
                let message = format!("job {id} is still being verified");
                return Err(OperationError::timed_out("verify", message)
                    .hint(format!("shardline rebalance status {id}")));
            }
            tokio::time::sleep(crate::control::LOOK_PAUSE).await;
        }
        // A difference takes a short time to reach the catalog.
        tokio::time::sleep(FAILURE_WAIT).await;
        self.job(id).await
    }

    /// Updates a job's throttle.
    ///
    /// # Errors
    /// The job has ended, or the time window is invalid.
    pub async fn throttle(
        &self,
        id: u64,
        request: &ThrottleRequest,
    ) -> Result<JobView, OperationError> {
        self.change_job(JobId(id), |_, job| {
            check_open(job)?;
            let throttle = update_throttle(job.state.throttle, request)?;
            Ok(JobState { throttle, ..job.state.clone() })
        })
        .await?;
        self.job(id).await
    }

    pub(crate) async fn change_job(
        &self,
        id: JobId,
        change: impl Fn(&Catalog, &Job) -> Result<JobState, OperationError>,
    ) -> Result<(), OperationError> {
        for _ in 0..ATTEMPTS_MAX {
            let catalog = self.control.catalog();
            let job = super::jobs::find_job(&catalog, id.0)?;
            let state = change(&catalog, job)?;
            // Any change ends the pause of a recovered cluster for this job.
            if state == job.state && !Activity::Jobs.holds(&catalog, job.since) {
                return Ok(());
            }
            let from = job.since;
            match self.control.meta.propose(Change::SetJob { id, from, state }).await {
                Ok(_) => return Ok(()),
                // The driver updated the job first.
                Err(ProposeError::Rejected(why)) if why.kind == RejectionKind::Moved => {
                    tokio::time::sleep(crate::control::LOOK_PAUSE).await;
                }
                Err(ProposeError::Rejected(why)) => return Err(OperationError::rejected(&why)),
                Err(error) => {
                    let reason = shardline_base::chain(&error);
                    return Err(OperationError::unavailable("metadata", reason));
                }
            }
        }
        Err(OperationError::failed("busy", format!("too many concurrent updates to job {}", id.0)))
    }
}

fn check_open(job: &Job) -> Result<(), OperationError> {
    match job.state.phase.is_over() {
        true => Err(OperationError::precondition(
            "over",
            format!("job {} has already ended ({})", job.id.0, job.state.phase),
        )
        .hint("start a new job: shardline rebalance start")),
        false => Ok(()),
    }
}

/// Returns the verbs that the job's current state allows.
pub(super) fn allowed_verbs(catalog: &Catalog, job: &Job) -> Vec<JobVerb> {
    JobVerb::ALL.into_iter().filter(|verb| apply_verb(catalog, job, *verb).is_ok()).collect()
}

/// Returns the job's state after `verb`, or why the verb is not allowed.
fn apply_verb(catalog: &Catalog, job: &Job, verb: JobVerb) -> Result<JobState, OperationError> {
    check_open(job)?;
    let moves: Vec<MoveState> = catalog.transfers_of(job.id).map(|one| one.state).collect();
    let refuse = |why: String| Err(OperationError::precondition("not_now", why));
    let (id, phase) = (job.id.0, job.state.phase);
    if let Some(other) = queue::queued_behind(catalog, job.id).filter(|_| verb != JobVerb::Cancel) {
        return refuse(format!(
            "job {id} is queued behind job {}: it can only be cancelled",
            other.0
        ));
    }
    let change = catalog.schema_changes.values().find(|one| one.job == job.id);
    let shadow = change.and_then(|one| one.work.shadow.as_ref());
    if verb == JobVerb::Rollback && shadow.is_some_and(|shadow| shadow.reverse.is_none()) {
        return refuse(format!(
            "job {id} cannot be reverted: the old primary key cannot be restored"
        ));
    }
    if job.kind == JobKind::Schema && shadow.is_none() {
        if verb != JobVerb::Cancel || change.is_none_or(|one| one.stage.is_running()) {
            return refuse(format!(
                "job {id} is a schema change without a copy: it can only be cancelled, and only \
                 before it starts on the first shard"
            ));
        }
        return Ok(JobState { wish: DesiredState::Cancel, ..job.state.clone() });
    }
    let any_moved = moves.iter().any(|state| !state.is_owned_by_source());
    let any_purging = moves.contains(&MoveState::Purging);
    let all_moved = moves.iter().all(|state| !state.is_owned_by_source());
    if any_purging && verb != JobVerb::Resume {
        return refuse(format!("job {id} is finishing and can no longer be rolled back"));
    }
    let wish = match verb {
        JobVerb::Pause => match job.state.wish {
            DesiredState::GoOn(_) | DesiredState::Finish => DesiredState::Pause,
            DesiredState::Pause => return refuse(format!("job {id} is already paused")),
            DesiredState::Cancel | DesiredState::RollBack => {
                return refuse(format!("cannot pause job {id} during a rollback or cancel"));
            }
        },
        JobVerb::Resume => match (job.state.wish, phase) {
            (DesiredState::Pause, _) if any_moved => DesiredState::GoOn(StopPoint::Moved),
            (DesiredState::Pause, _) if let Some(shadow) = shadow => shadow.wish,
            (DesiredState::Pause, _) if job.summary.ends_with(WAITS_FOR_CUTOVER) => {
                DesiredState::GoOn(StopPoint::Ready)
            }
            (DesiredState::Pause, _) => DesiredState::GoOn(StopPoint::Moved),
            (wish, JobPhase::Failed) => wish,
            (
                DesiredState::GoOn(_)
                | DesiredState::Finish
                | DesiredState::Cancel
                | DesiredState::RollBack,
                _,
            ) => {
                return refuse(format!("job {id} is {phase}, not paused or failed"));
            }
        },
        JobVerb::Cutover if all_moved => {
            return refuse(format!("job {id} has already been cut over"));
        }
        JobVerb::Cutover => DesiredState::GoOn(StopPoint::Moved),
        JobVerb::Rollback if !any_moved => {
            return Err(OperationError::precondition(
                "not_now",
                format!("cannot roll back job {id}: nothing has been cut over yet"),
            )
            .hint(format!("cancel it instead: shardline rebalance cancel {id}")));
        }
        JobVerb::Rollback => DesiredState::RollBack,
        JobVerb::Finish if !all_moved || moves.is_empty() => {
            return Err(OperationError::precondition(
                "not_now",
                format!("cannot finish job {id}: its cutover is not complete"),
            )
            .hint(format!("run `shardline rebalance cutover {id}` or `shardline job wait {id}`")));
        }
        JobVerb::Finish => DesiredState::Finish,
        JobVerb::Cancel if any_moved => {
            return Err(OperationError::precondition(
                "not_now",
                format!("cannot cancel job {id}: data has already been cut over"),
            )
            .hint(format!("roll it back instead: shardline rebalance rollback {id}")));
        }
        JobVerb::Cancel => DesiredState::Cancel,
    };
    let mut state = JobState { wish, ..job.state.clone() };
    if moves.is_empty() {
        // The job never had moves, or its final state was not written.
        state.phase = JobPhase::Cancelled;
    } else if phase == JobPhase::Failed {
        // Clear the failure so that a driver picks the job up again.
        (state.phase, state.owner) = (JobPhase::Preparing, None);
    }
    Ok(state)
}

/// Applies the fields that are set in `request` to a throttle.
pub(crate) fn update_throttle(
    old: Throttle,
    request: &ThrottleRequest,
) -> Result<Throttle, OperationError> {
    let limit = |old: Option<u32>, new: Option<u32>| match new {
        None => old,
        Some(0) => None,
        Some(limit) => Some(limit),
    };
    let window = match request.window.as_deref() {
        None => old.window,
        Some("always" | "") => None,
        Some(text) => Some(window(text)?),
    };
    Ok(Throttle {
        max_mbps: limit(old.max_mbps, request.max_mbps),
        lag_max_ms: limit(old.lag_max_ms, request.lag_max_ms),
        p99_max_ms: limit(old.p99_max_ms, request.p99_max_ms),
        window,
        min_mbps: limit(old.min_mbps, request.min_mbps),
        finish_by_unix_s: match request.finish_by.as_deref() {
            None => old.finish_by_unix_s,
            Some("never" | "") => None,
            Some(text) => Some(deadline(text, unix_s())?),
        },
    })
}

/// Parses a UTC time, or a duration after `now`, into Unix seconds.
fn deadline(text: &str, now: u64) -> Result<u64, OperationError> {
    let units = [('s', 1), ('m', 60), ('h', 3_600), ('d', 86_400)].into_iter();
    let mut durations = units
        .filter_map(|(unit, s)| Some(u64::from(text.strip_suffix(unit)?.parse::<u32>().ok()?) * s));
    let time = [text, &format!("{text}:00")].into_iter().find_map(parse_ms).map(|ms| ms / 1_000);
    durations.next().map(|seconds| now + seconds).or(time).filter(|at| *at > now).ok_or_else(|| {
        OperationError::usage(format!(
            "invalid deadline {text:?}; use a future UTC time such as 2030-01-31 05:00, a duration \
             such as 8h, or never"
        ))
    })
}

/// Parses a window such as `01:00-05:00` into minutes after midnight.
fn window(text: &str) -> Result<(u16, u16), OperationError> {
    let wrong =
        || OperationError::usage(format!("invalid window {text:?}; use 01:00-05:00 or always"));
    let minute = |text: &str| {
        let (hours, minutes) = text.trim().split_once(':')?;
        let (hours, minutes): (u16, u16) = (hours.parse().ok()?, minutes.parse().ok()?);
        (hours < 24 && minutes < 60).then_some(hours * 60 + minutes)
    };
    let (from, until) = text.split_once('-').ok_or_else(wrong)?;
    Ok((minute(from).ok_or_else(wrong)?, minute(until).ok_or_else(wrong)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn windows_and_limits() {
        let asked = ThrottleRequest {
            max_mbps: Some(50),
            lag_max_ms: Some(0),
            p99_max_ms: Some(20),
            window: Some("01:00-05:30".into()),
            ..Default::default()
        };
        let old = Throttle { lag_max_ms: Some(5), ..Throttle::default() };
        let new = update_throttle(old, &asked).expect("good");
        assert_eq!(new.max_mbps, Some(50));
        assert_eq!((new.lag_max_ms, new.p99_max_ms), (None, Some(20)));
        assert_eq!(new.window, Some((60, 330)));
        let always = ThrottleRequest { window: Some("always".into()), ..Default::default() };
        assert_eq!(update_throttle(new, &always).expect("good").window, None);
        assert!(window("25:00-01:00").is_err());
        let parsed = ["2h", "1970-01-02 00:01", "1970-01-01 00:00:01", "soon"]
            .map(|it| deadline(it, 10).ok());
        assert_eq!(parsed, [Some(7_210), Some(86_460), None, None]);
    }
}
