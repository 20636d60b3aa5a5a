//! The `shardline import` commands.

use super::{
    access::print_output,
    arguments::Output,
    client::ApiClient,
    confirm,
    import_arguments::{
        self as arguments, CutoverArguments, ImportVerb, JobArguments, OldServerChoice,
        SourceArguments, StartArguments, StepArguments, SwitchArguments,
    },
    import_show as show,
    operator_arguments::WaitArguments,
    shard::client,
};
use serde_json::{Value, json};
use shardline_admin::exit::{ExitReason, Failure};
use shardline_config::environment::password_in;
use shardline_operations::{
    imports::{CheckReport, ImportRequest, ImportUntil, ImportView, OldServer, State},
    view::Listing,
};
use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

const PATH: &str = "/api/v1/imports";
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The least time between two lines of progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// A wait ends if the API is unreachable, or the import has a problem, for this long.
const PATIENCE: Duration = Duration::from_secs(60);

pub(super) async fn run(verb: &ImportVerb) -> Result<(), Failure> {
    match verb {
        ImportVerb::Check(source) => check(source, &request(source)?).await.map(drop),
        ImportVerb::Start(arguments) => start(arguments).await,
        ImportVerb::Status(arguments::StatusArguments { job: None, api }) => {
            let all: Listing<ImportView> = client(api)?.get(PATH).await?;
            print_output(&all, api.output, || show::list(&all.items))
        }
        ImportVerb::Status(arguments::StatusArguments { job: Some(id), api }) => {
            let view: ImportView = client(api)?.get(&format!("{PATH}/{id}")).await?;
            print_output(&view, api.output, || show::import(&view) + &show::rehearsal(&view))
        }
        ImportVerb::Watch(JobArguments { job, wait, api }) => {
            let client = client(api)?;
            watch(&client, client.get(&format!("{PATH}/{job}")).await?, *wait, api.output)
                .await
                .map(drop)
        }
        ImportVerb::Verify(arguments::VerifyArguments { import, repair }) => {
            let view = step(import, "verify", json!({ "repair": repair })).await?;
            match view.verification.filter(|_| view.pending.is_none()).map(|it| it.differing) {
                Some(rows @ 1..) => Err(Failure::new(
                    ExitReason::Failed,
                    format!("{rows} rows or definitions differ"),
                )
                .hint(if *repair {
                    format!("they differ after the repair too; `shardline import status {}` names them. Stop direct writes to the following side, and change values that it cannot store", view.id)
                } else {
                    format!("run `shardline import verify {} --repair`", view.id)
                })),
                _ => Ok(()),
            }
        }
        ImportVerb::Cutover(CutoverArguments {
            switch: SwitchArguments { step, force },
            old_server,
        }) => {
            let (old_server, what) = match old_server {
                OldServerChoice::Auto => (
                    OldServer::Auto,
                    ", and make the old server read-only if clients may still use it",
                ),
                OldServerChoice::ReadOnly => {
                    (OldServer::ReadOnly, ", and make the old server read-only")
                }
                OldServerChoice::Unchanged => (OldServer::Unchanged, ""),
                OldServerChoice::Lost => {
                    (OldServer::Lost, " for good, without the old server's last changes")
                }
            };
            let body = json!({ "old_server": old_server, "force": force });
            confirmed(step, "cutover", &format!("make the cluster serve the databases{what}"), body)
                .await
        }
        ImportVerb::Rollback(SwitchArguments { step, force }) => {
            let what = "make the old server serve the databases again";
            confirmed(step, "rollback", what, json!({ "force": force })).await
        }
        ImportVerb::Finish(step) => {
            confirmed(
                step,
                "finish",
                "stop updating the old server, which rules out a rollback",
                json!({}),
            )
            .await
        }
        ImportVerb::Cancel(arguments::CancelArguments { step, force }) => {
            let what =
                "drop the databases from the cluster, so that clients must use the old server";
            let body = if *force { json!({ "force": true }) } else { json!({}) };
            confirmed(step, "cancel", what, body).await
        }
        ImportVerb::Throttle(arguments::ThrottleArguments { job, max_mbps, api }) => {
            let (path, body) = (format!("{PATH}/{job}:throttle"), json!({ "max_mbps": max_mbps }));
            let view: ImportView = client(api)?.post(&path, &body).await?;
            print_output(&view, api.output, || show::import(&view))
        }
    }
}

fn request(source: &SourceArguments) -> Result<ImportRequest, Failure> {
    let read = |path: &PathBuf| {
        std::fs::read_to_string(path).map_err(|error| {
            Failure::new(ExitReason::Usage, format!("cannot read {}: {error}", path.display()))
        })
    };
    let password = source.password_file.as_ref().map(read).transpose()?.unwrap_or_default();
    Ok(ImportRequest {
        from: source.from.clone(),
        user: source.user.clone(),
        password: password_in(&password).to_owned(),
        databases: source.database.clone(),
        tls_ca: source.tls_ca.as_ref().map(read).transpose()?,
        primary: source.primary.clone(),
        accounts: source.accounts,
        advise: source.advise,
        follow_only: source.follow_only,
        ..ImportRequest::default()
    })
}

/// Prints the check's report, and fails if it has an obstacle.
async fn check(source: &SourceArguments, request: &ImportRequest) -> Result<(), Failure> {
    let report: CheckReport = client(&source.api)?.post(&format!("{PATH}:check"), request).await?;
    print_output(&report, source.api.output, || show::check(&report))?;
    match report.obstacles().count() {
        0 => Ok(()),
        count => Err(Failure::new(ExitReason::Precondition, format!("obstacles found: {count}"))
            .hint("apply the fixes, and check again")),
    }
}

async fn start(arguments: &StartArguments) -> Result<(), Failure> {
    let StartArguments { source, until, max_mbps, rehearse_percent, consent, wait } = arguments;
    let (until, what) = match until {
        arguments::ImportUntil::Ready => (ImportUntil::Ready, ""),
        arguments::ImportUntil::Finished => {
            (ImportUntil::Finished, ", and cut over without a way back")
        }
    };
    let request = ImportRequest {
        until,
        max_mbps: *max_mbps,
        rehearse_percent: *rehearse_percent,
        ..request(source)?
    };
    if consent.dry_run || source.api.output != Output::Json {
        check(source, &request).await?;
    }
    if consent.dry_run {
        return Ok(());
    }
    confirm::ask(
        &format!("import {} from {}{what}", source.database.join(", "), source.from),
        "import",
        *consent,
    )?;
    let client = client(&source.api)?;
    watch(&client, client.post(&format!("{PATH}:start"), &request).await?, *wait, source.api.output)
        .await
        .map(drop)
}

async fn confirmed(
    arguments: &StepArguments,
    verb: &str,
    what: &str,
    body: Value,
) -> Result<(), Failure> {
    if arguments.consent.dry_run {
        println!("would {what}");
        return Ok(());
    }
    confirm::ask(what, verb, arguments.consent)?;
    step(&arguments.import, verb, body).await.map(drop)
}

/// Requests a step, and waits for its outcome.
async fn step(
    JobArguments { job, wait, api }: &JobArguments,
    verb: &str,
    body: Value,
) -> Result<ImportView, Failure> {
    let client = client(api)?;
    let view = watch(
        &client,
        client.post(&format!("{PATH}/{job}:{verb}"), &body).await?,
        *wait,
        api.output,
    )
    .await?;
    match &view.failure {
        Some(failure) => Err(Failure::new(ExitReason::Failed, format!("{verb} failed: {failure}"))),
        None => Ok(view),
    }
}

fn needs_operator(view: &ImportView) -> bool {
    let waits =
        matches!(view.state, State::Ready | State::CutOver) && view.until == ImportUntil::Ready;
    view.pending.is_none() && (waits || view.state.has_ended())
}

/// Shows progress until the import needs an operator, and then prints it.
async fn watch(
    client: &ApiClient,
    mut view: ImportView,
    wait: WaitArguments,
    output: Output,
) -> Result<ImportView, Failure> {
    let (id, began) = (view.id, Instant::now());
    let (mut shown, mut healthy_at) = (None::<(State, Instant, String)>, began);
    let again = format!("the import continues; see `shardline import watch {id}`");
    while !wait.no_wait && !needs_operator(&view) {
        if wait.timeout_s.is_some_and(|seconds| began.elapsed().as_secs() >= seconds) {
            return Err(Failure::new(
                ExitReason::TimedOut,
                format!("import {id} is still {}", view.state_text()),
            )
            .hint(again));
        }
        let line = show::progress(&view);
        let is_due = shown.as_ref().is_none_or(|(state, at, last)| {
            *state != view.state || (at.elapsed() >= PROGRESS_INTERVAL && *last != line)
        });
        if is_due && output != Output::Json {
            eprintln!("{line}");
            shown = Some((view.state, Instant::now(), line));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        let trouble = match client.get(&format!("{PATH}/{id}")).await {
            Ok(next) => {
                view = next;
                view.problem
                    .as_ref()
                    .map(|problem| Failure::new(ExitReason::Failed, problem).hint(&again))
            }
            Err(failure) => Some(failure),
        };
        match trouble {
            Some(failure) if healthy_at.elapsed() > PATIENCE => return Err(failure),
            Some(_) => {}
            None => healthy_at = Instant::now(),
        }
    }
    print_output(&view, output, || show::import(&view)).map(|()| view)
}
