//! The `shardline rebalance` command: plans data moves and controls their jobs.

use super::{
    arguments::Output,
    confirm,
    job::{find, print, print_json, steer, watch},
    operator_arguments::{
        ConsentedJobArguments, JobArguments, PlanArguments, RebalanceVerb, StartArguments,
        WaitArguments,
    },
    shard::client,
    show,
};
use shardline_admin::{
    exit::{ExitReason, Failure},
    format::{self, PLAN_FORMAT, Versioned},
};
use shardline_operations::{JobVerb, JobView, StartRequest, StartResult};
use shardline_rebalancer::plan::RebalancePlan;
use std::{io::IsTerminal, path::Path, time::Instant};

pub(super) async fn run(verb: &RebalanceVerb) -> Result<(), Failure> {
    match verb {
        RebalanceVerb::Plan(arguments) => plan(arguments).await,
        RebalanceVerb::Start(arguments) => start(arguments).await,
        RebalanceVerb::Status(arguments) => {
            print(&find(&client(&arguments.api)?, arguments.id).await?, arguments.api.output)
        }
        RebalanceVerb::Watch(arguments) => {
            let wait = WaitArguments { no_wait: false, timeout_s: arguments.timeout_s };
            watch(&client(&arguments.api)?, arguments.id, wait, arguments.api.output).await
        }
        RebalanceVerb::Pause(arguments) => act(arguments, JobVerb::Pause).await,
        RebalanceVerb::Resume(arguments) => act(arguments, JobVerb::Resume).await,
        RebalanceVerb::Cutover(arguments) => {
            let JobArguments { id, api } = &arguments.job;
            steer(&client(api)?, *id, JobVerb::Cutover, arguments.wait, api.output).await
        }
        RebalanceVerb::Verify(arguments) => {
            let (api, id) = (client(&arguments.api)?, arguments.id);
            let job: JobView = api.post(&format!("/api/v1/jobs/{id}:verify"), &()).await?;
            print(&job, arguments.api.output)?;
            match job.last_error.filter(|_| job.phase == "failed") {
                Some(why) => {
                    Err(Failure::new(ExitReason::Findings, why).hint(job.next_steps.join(" · ")))
                }
                None => Ok(()),
            }
        }
        RebalanceVerb::Throttle(arguments) => {
            let (api, id) = (client(&arguments.api)?, arguments.id);
            let path = format!("/api/v1/jobs/{id}:throttle");
            let job: JobView = api.post(&path, &arguments.throttle.request()).await?;
            print(&job, arguments.api.output)
        }
        RebalanceVerb::Rollback(arguments) => {
            confirm_and_run(
                arguments,
                JobVerb::Rollback,
                "roll back all data that the job has moved",
            )
            .await
        }
        RebalanceVerb::Finish(arguments) => {
            confirm_and_run(
                arguments,
                JobVerb::Finish,
                "delete the old copies and make the move irreversible",
            )
            .await
        }
        RebalanceVerb::Cancel(arguments) => {
            confirm_and_run(
                arguments,
                JobVerb::Cancel,
                "cancel the job and delete the data copied so far",
            )
            .await
        }
    }
}

async fn plan(arguments: &PlanArguments) -> Result<(), Failure> {
    let request = arguments.goal.request(arguments.max_mbps, arguments.simulate);
    let plan: RebalancePlan =
        client(&arguments.api)?.post("/api/v1/rebalances:plan", &request).await?;
    if let Some(path) = &arguments.out {
        write(path, &plan)?;
    }
    show::plan(&plan, arguments.api.output)?;
    if let (Some(path), Output::Table) = (&arguments.out, arguments.api.output) {
        println!("next: shardline rebalance start {}", path.display());
    }
    Ok(())
}

fn write(path: &Path, plan: &RebalancePlan) -> Result<(), Failure> {
    let text = serde_json::to_string_pretty(&Versioned { format: PLAN_FORMAT, value: plan })
        .map_err(|e| Failure::new(ExitReason::Failed, e))?;
    std::fs::write(path, text).map_err(|error| {
        Failure::new(ExitReason::Failed, format!("cannot write {}: {error}", path.display()))
    })
}

/// Reads a rebalance plan file.
pub(crate) fn read(path: &Path) -> Result<RebalancePlan, Failure> {
    let wrong = |error: &dyn std::fmt::Display| {
        Failure::new(ExitReason::Usage, format!("cannot read the plan {}: {error}", path.display()))
    };
    let text = std::fs::read_to_string(path).map_err(|error| wrong(&error))?;
    format::check(path.display(), text.as_bytes(), PLAN_FORMAT)?;
    serde_json::from_str(&text).map_err(|error| wrong(&error))
}

async fn start(arguments: &StartArguments) -> Result<(), Failure> {
    let (api, output) = (client(&arguments.api)?, arguments.api.output);
    let goal = arguments.goal.request(arguments.throttle.max_mbps, false);
    let mut request = StartRequest {
        until: arguments.until.into(),
        throttle: arguments.throttle.request(),
        ..StartRequest::default()
    };
    match &arguments.plan {
        Some(path) => request.plan = Some(read(path)?),
        None => request.goal = Some(goal.clone()),
    }
    // Scripts are not asked, and a saved plan has been reviewed.
    let asks = std::io::stdin().is_terminal()
        && output == Output::Table
        && request.plan.is_none()
        && !arguments.consent.yes;
    if asks || arguments.consent.dry_run {
        let plan = match request.plan {
            Some(plan) => plan,
            None => api.post("/api/v1/rebalances:plan", &goal).await?,
        };
        show::plan(&plan, output)?;
        if arguments.consent.dry_run || plan.moves.is_empty() {
            return Ok(());
        }
        confirm::ask("start these moves", "yes", arguments.consent)?;
        (request.plan, request.goal) = (Some(plan), None);
    }
    let begun = Instant::now();
    let started: StartResult = api.post("/api/v1/rebalances", &request).await?;
    let Some(job) = &started.job else {
        return match output {
            Output::Json => print_json(&started),
            Output::Table => {
                println!("✓ nothing to move: {}", started.plan.goal);
                Ok(())
            }
        };
    };
    if output == Output::Table {
        if !asks {
            show::plan(&started.plan, output)?;
        }
        println!("job {} {}", job.id, super::job::beginning(job));
    }
    watch(&api, job.id, arguments.wait.after(begun), output).await
}

async fn act(arguments: &JobArguments, verb: JobVerb) -> Result<(), Failure> {
    let path = format!("/api/v1/jobs/{}:{}", arguments.id, verb.name());
    let job: JobView = client(&arguments.api)?.post(&path, &()).await?;
    print(&job, arguments.api.output)
}

async fn confirm_and_run(
    arguments: &ConsentedJobArguments,
    verb: JobVerb,
    what: &str,
) -> Result<(), Failure> {
    let (api, id) = (client(&arguments.api)?, arguments.id);
    if arguments.consent.dry_run {
        let job = find(&api, id).await?;
        if !job.verbs.iter().any(|possible| possible == verb.name()) {
            let message = format!(
                "job {id} is in phase '{}', which does not allow {}",
                job.phase,
                verb.name()
            );
            return Err(
                Failure::new(ExitReason::Precondition, message).hint(job.next_steps.join(" · "))
            );
        }
        println!("would {what} ({} moves)", job.moves.len());
        return Ok(());
    }
    confirm::ask(what, &id.to_string(), arguments.consent)?;
    steer(&api, id, verb, arguments.wait, arguments.api.output).await
}
