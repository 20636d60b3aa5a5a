//! Endpoints to plan rebalances and to start, control and monitor jobs.

use super::Empty;
use crate::{
    call::{Call, Reply},
    endpoint::{AccessRule, Endpoint},
};
use serde_json::Value;
use shardline_admin::error::OperationError;
use shardline_model::access::Scope;
use shardline_operations::{
    EventView, JobVerb, JobView, PlanRequest, StartRequest, StartResult, ThrottleRequest,
    view::Listing,
};
use std::sync::Arc;

const READ: AccessRule = AccessRule::Any(&[Scope::Read]);
const OPERATE: AccessRule = AccessRule::Any(&[Scope::Operate]);
const CHANGE: AccessRule = AccessRule::Any(&[Scope::Change]);

pub(super) fn table() -> Vec<Endpoint> {
    let mut all = vec![
        Endpoint::post::<PlanRequest, Value, _>("planRebalance", "/rebalances:plan", READ, plan)
            .cli("rebalance plan")
            .does("Plan a rebalance without moving any data")
            .unaudited(),
        Endpoint::get::<Listing<JobView>, _>("listRebalances", "/rebalances", READ, list)
            .cli("job list")
            .does("List all jobs"),
        Endpoint::post::<StartRequest, StartResult, _>(
            "startRebalance",
            "/rebalances",
            CHANGE,
            start,
        )
        .cli("rebalance start")
        .does("Start a rebalance job from a plan or a goal")
        .starts_job(),
        Endpoint::get::<Listing<JobView>, _>("listJobs", "/jobs", READ, list)
            .cli("job list")
            .does("List jobs, newest first"),
        Endpoint::get::<JobView, _>("getJob", "/jobs/{id}", READ, show)
            .cli("job show")
            .does("Show a job"),
        Endpoint::get::<Listing<EventView>, _>("listJobEvents", "/jobs/{id}/events", READ, events)
            .cli("job logs")
            .does("List the job events that this process observed"),
        Endpoint::post::<ThrottleRequest, JobView, _>(
            "throttleJob",
            "/jobs/{id}:throttle",
            OPERATE,
            throttle,
        )
        .cli("rebalance throttle")
        .does("Set a job's throttle limits"),
        Endpoint::post::<Empty, JobView, _>("verifyJob", "/jobs/{id}:verify", OPERATE, verify)
            .cli("rebalance verify")
            .does("Compare a job's copied rows between source and target"),
    ];
    all.extend(verbs());
    all
}

fn verbs() -> [Endpoint; 6] {
    let verb = |id, path, rule, cli, does, run| {
        Endpoint::post::<Empty, JobView, _>(id, path, rule, run).cli(cli).does(does)
    };
    [
        verb(
            "pauseJob",
            "/jobs/{id}:pause",
            OPERATE,
            "rebalance pause",
            "Pause a job",
            steer as fn(_) -> _,
        ),
        verb(
            "resumeJob",
            "/jobs/{id}:resume",
            OPERATE,
            "rebalance resume",
            "Resume a paused or failed job",
            steer,
        ),
        verb(
            "cutoverJob",
            "/jobs/{id}:cutover",
            CHANGE,
            "rebalance cutover",
            "Cut the moved data over to its target shards",
            steer,
        ),
        verb(
            "rollbackJob",
            "/jobs/{id}:rollback",
            CHANGE,
            "rebalance rollback",
            "Roll the moved data back to its source shards",
            steer,
        ),
        verb(
            "finishJob",
            "/jobs/{id}:finish",
            CHANGE,
            "rebalance finish",
            "Finish a job; it can no longer be rolled back",
            steer,
        ),
        verb("cancelJob", "/jobs/{id}:cancel", CHANGE, "rebalance cancel", "Cancel a job", steer),
    ]
}

async fn plan(call: Arc<Call>) -> Result<Reply, OperationError> {
    let request: PlanRequest = call.body()?;
    Reply::of(&call.operations().rebalancing.plan(&request).await?)
}

async fn start(call: Arc<Call>) -> Result<Reply, OperationError> {
    let request: StartRequest = call.body()?;
    let started: StartResult = call.operations().rebalancing.start(request).await?;
    if let Some(job) = &started.job {
        call.audit_target(&format!("job {}", job.id));
        call.audit_after(&job.summary);
    }
    Reply::accepted(&started)
}

async fn list(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&Listing::of("JobList", call.operations().rebalancing.jobs().await))
}

async fn show(call: Arc<Call>) -> Result<Reply, OperationError> {
    Reply::of(&call.operations().rebalancing.job(call.number("id")?).await?)
}

async fn events(call: Arc<Call>) -> Result<Reply, OperationError> {
    let events = call.operations().rebalancing.job_events(call.number("id")?)?;
    Reply::of(&Listing::of("EventList", events))
}

async fn throttle(call: Arc<Call>) -> Result<Reply, OperationError> {
    let (id, request): (_, ThrottleRequest) = (call.number("id")?, call.body()?);
    noted_before(&call, id).await?;
    changed(&call, &call.operations().rebalancing.throttle(id, &request).await?)
}

async fn verify(call: Arc<Call>) -> Result<Reply, OperationError> {
    let Empty {} = call.body()?;
    changed(&call, &call.operations().rebalancing.verify(call.number("id")?).await?)
}

/// Handles all job control endpoints. The verb comes from the `operationId`, as in `pauseJob`.
async fn steer(call: Arc<Call>) -> Result<Reply, OperationError> {
    let Empty {} = call.body()?;
    let id = call.number("id")?;
    let verb = call.operation.strip_suffix("Job").unwrap_or_default();
    let verb = JobVerb::of(verb).ok_or_else(|| OperationError::not_found("job action", verb))?;
    noted_before(&call, id).await?;
    changed(&call, &call.operations().rebalancing.job_verb(id, verb).await?)
}

/// Summarizes a job for the audit log: phase, desired state and throttle.
fn state(job: &JobView) -> Value {
    serde_json::json!({
        "phase": job.phase, "wish": job.wish, "max_mbps": job.max_mbps, "lag_max_ms": job.lag_max_ms,
        "p99_max_ms": job.p99_max_ms,
        "window": job.window,
    })
}

async fn noted_before(call: &Call, id: u64) -> Result<(), OperationError> {
    call.audit_before(&state(&call.operations().rebalancing.job(id).await?));
    Ok(())
}

fn changed(call: &Call, job: &JobView) -> Result<Reply, OperationError> {
    call.audit_target(&format!("job {}", job.id));
    call.audit_after(&state(job));
    Reply::of(job)
}
