//! The `shardline job` command and job watching: a progress bar on a terminal, otherwise progress
//! lines. Ctrl-C stops watching but never stops the job.

use super::{
    arguments::Output,
    client::ApiClient,
    operator_arguments::{JobVerbArguments, WaitArguments},
    shard::client,
    show::{self, table},
};
use serde::Serialize;
use shardline_admin::{
    exit::{ExitReason, Failure},
    time::format_utc,
};
use shardline_operations::{EventView, JobVerb, JobView, view::Listing};
use std::{
    io::{IsTerminal, Write},
    time::{Duration, Instant},
};

/// Interval between status polls.
const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// Interval between progress lines when standard error is not a terminal.
const LINE_PAUSE: Duration = Duration::from_secs(10);
/// Width of the progress bar in characters.
const BAR: usize = 24;
/// The width of a terminal that does not report one.
const COLUMNS_DEFAULT: u16 = 80;
/// Maximum number of consecutive failed polls.
const FAILURES_MAX: u32 = 20;

pub(super) async fn run(verb: &JobVerbArguments) -> Result<(), Failure> {
    match verb {
        JobVerbArguments::List(arguments) => {
            let all: Listing<JobView> = client(arguments)?.get("/api/v1/jobs").await?;
            match arguments.output {
                Output::Json => print_json(&all),
                Output::Table => {
                    list(&all.items);
                    Ok(())
                }
            }
        }
        JobVerbArguments::Show(arguments) => {
            print(&find(&client(&arguments.api)?, arguments.id).await?, arguments.api.output)
        }
        JobVerbArguments::Wait(arguments) => {
            let wait = WaitArguments { no_wait: false, timeout_s: arguments.timeout_s };
            watch(&client(&arguments.api)?, arguments.id, wait, arguments.api.output).await
        }
        JobVerbArguments::Logs(arguments) => {
            let path = format!("/api/v1/jobs/{}/events", arguments.id);
            let all: Listing<EventView> = client(&arguments.api)?.get(&path).await?;
            match arguments.api.output {
                Output::Json => print_json(&all),
                Output::Table => {
                    for event in &all.items {
                        println!("{} {}", format_utc(event.unix_s), event.text);
                    }
                    Ok(())
                }
            }
        }
    }
}

impl WaitArguments {
    /// Returns what is left of the timeout of a command that began at `begun`.
    pub(super) fn after(self, begun: Instant) -> Self {
        let timeout_s = self.timeout_s.map(|limit| limit.saturating_sub(begun.elapsed().as_secs()));
        Self { timeout_s, ..self }
    }
}

pub(super) async fn find(api: &ApiClient, id: u64) -> Result<JobView, Failure> {
    api.get(&format!("/api/v1/jobs/{id}")).await
}

pub(super) fn print(job: &JobView, output: Output) -> Result<(), Failure> {
    match output {
        Output::Json => print_json(job),
        Output::Table => {
            show::job(job);
            Ok(())
        }
    }
}

pub(super) fn print_json(value: &impl Serialize) -> Result<(), Failure> {
    let text = serde_json::to_string_pretty(value)
        .map_err(|error| Failure::new(ExitReason::Failed, error))?;
    println!("{text}");
    Ok(())
}

/// Shows a job's progress until it ends, fails, is paused or needs an operator's decision.
pub(super) async fn watch(
    api: &ApiClient,
    id: u64,
    wait: WaitArguments,
    output: Output,
) -> Result<(), Failure> {
    if wait.no_wait {
        let job = find(api, id).await?;
        if output == Output::Json {
            return print_json(&job);
        }
        println!("job {id} {}: {} · shardline rebalance watch {id}", beginning(&job), job.summary);
        return Ok(());
    }
    let job = wait_or_detach(api, id, wait.timeout_s).await?;
    print(&job, output)?;
    has_succeeded(&job)
}

/// Says whether a new job has started or is queued.
pub(super) fn beginning(job: &JobView) -> String {
    match job.phase == "planned" && job.moves.is_empty() {
        true => format!("is queued and waits for {}", job.waits_for),
        false => "started".to_owned(),
    }
}

/// Gives a job a new goal, and waits until the job has reached it.
pub(super) async fn steer(
    api: &ApiClient,
    id: u64,
    verb: JobVerb,
    wait: WaitArguments,
    output: Output,
) -> Result<(), Failure> {
    let asked: JobView = api.post(&format!("/api/v1/jobs/{id}:{}", verb.name()), &()).await?;
    if wait.no_wait {
        return print(&asked, output);
    }
    let job = wait_or_detach(api, id, wait.timeout_s).await?;
    print(&job, output)?;
    has_succeeded(&job)?;
    if job.wish == asked.wish || (verb == JobVerb::Cutover && job.phase == "finished") {
        return Ok(());
    }
    let message = format!("job {id} got another goal meanwhile, and is in phase '{}'", job.phase);
    Err(Failure::new(ExitReason::Failed, message).hint(format!("shardline job logs {id}")))
}

/// Waits for jobs that finish without operator action.
pub(super) async fn wait_for_all(
    api: &ApiClient,
    ids: &[u64],
    wait: WaitArguments,
) -> Result<(), Failure> {
    let begun = Instant::now();
    for id in ids.iter().filter(|_| !wait.no_wait) {
        has_succeeded(&wait_or_detach(api, *id, wait.after(begun).timeout_s).await?)?;
    }
    Ok(())
}

/// Waits until a job stops advancing or the user presses Ctrl-C, which leaves it running.
async fn wait_or_detach(
    api: &ApiClient,
    id: u64,
    timeout_s: Option<u64>,
) -> Result<JobView, Failure> {
    let interrupt = tokio::signal::ctrl_c();
    // A request or its retries may outlast the timeout.
    let overdue =
        Duration::from_secs(timeout_s.unwrap_or(u32::MAX.into()).min(u32::MAX.into()) + 1);
    tokio::select! {
        watched = wait_until_stopped(api, id, timeout_s) => watched,
        () = tokio::time::sleep(overdue) => {
            Err(Failure::new(ExitReason::TimedOut, format!("job {id} did not report its phase within the timeout"))
                .hint(format!("shardline job wait {id}")))
        }
        _ = interrupt => {
            eprintln!();
            Err(Failure::new(ExitReason::Detached, format!("stopped watching; job {id} is still running"))
                .hint(format!("shardline job wait {id}")))
        }
    }
}

fn has_succeeded(job: &JobView) -> Result<(), Failure> {
    let id = job.id;
    match job.phase.as_str() {
        "failed" => {
            let why = job.last_error.as_deref().unwrap_or("see its log");
            Err(Failure::new(ExitReason::Failed, format!("job {id} failed: {why}"))
                .hint(job.next_steps.join(" · ")))
        }
        _ => Ok(()),
    }
}

async fn wait_until_stopped(
    api: &ApiClient,
    id: u64,
    timeout_s: Option<u64>,
) -> Result<JobView, Failure> {
    let (begun, terminal) = (Instant::now(), std::io::stderr().is_terminal());
    let (mut told, mut failures) = (None::<Instant>, 0);
    let mut phase = String::new();
    loop {
        let job = match find(api, id).await {
            Ok(job) => job,
            // The proxy may be restarting.
            Err(failure)
                if failure.reason == ExitReason::Unavailable && failures < FAILURES_MAX =>
            {
                failures += 1;
                tokio::time::sleep(POLL_INTERVAL * failures).await;
                continue;
            }
            Err(failure) => return Err(failure),
        };
        failures = 0;
        let still = has_stopped(&job);
        if terminal {
            bar(&job);
        } else if still
            || phase != job.phase
            || told.is_none_or(|told| told.elapsed() >= LINE_PAUSE)
        {
            eprintln!("job {id}: {}", show::progress(&job));
            (told, phase) = (Some(Instant::now()), job.phase.clone());
        }
        if still {
            if terminal {
                eprintln!();
            }
            return Ok(job);
        }
        if timeout_s.is_some_and(|limit| begun.elapsed() >= Duration::from_secs(limit)) {
            return Err(Failure::new(
                ExitReason::TimedOut,
                format!(
                    "job {id} is in phase '{}' after the {} s timeout; it is still running",
                    job.phase,
                    begun.elapsed().as_secs()
                ),
            )
            .hint(format!("shardline job wait {id}")));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns whether the job has ended or needs operator action to advance.
fn has_stopped(job: &JobView) -> bool {
    let goes_on = match job.phase.as_str() {
        "ready" => job.wish != "ready",
        "watching" => job.wish != "moved",
        "paused" => job.wish != "paused",
        phase => phase != "failed",
    };
    job.is_over || !goes_on
}

fn bar(job: &JobView) {
    let done = (job.percent / 100.0 * BAR as f64) as usize;
    let bar = format!("{}{}", "█".repeat(done.min(BAR)), "░".repeat(BAR.saturating_sub(done)));
    let (colour, plain) = match std::env::var_os("NO_COLOR") {
        None => ("\x1b[36m", "\x1b[0m"),
        Some(_) => ("", ""),
    };
    // A line that wraps cannot be overwritten.
    let columns = rustix::termios::tcgetwinsize(std::io::stderr()).map_or(0, |size| size.ws_col);
    let columns = usize::from(if columns == 0 { COLUMNS_DEFAULT } else { columns });
    let bar = if columns >= 3 * BAR { format!("{colour}{bar}{plain} ") } else { String::new() };
    let room = columns.saturating_sub(if bar.is_empty() { 1 } else { BAR + 2 });
    let progress: String = show::progress(job).chars().take(room).collect();
    std::eprint!(
        "\r\x1b[2K{bar}{}",
        shardline_admin::terminal::escape_control_characters(&progress)
    );
    std::io::stderr().flush().ok();
}

fn list(jobs: &[JobView]) {
    let mut table =
        table(&["JOB", "SUMMARY", "PHASE", "PROGRESS", "ROWS", "LONGEST PAUSE", "LAST ERROR"]);
    for job in jobs {
        let pause = job.pause_ms.map_or_else(|| "-".to_owned(), |pause| format!("{pause} ms"));
        table.add_row([
            job.id.to_string(),
            job.summary.clone(),
            job.phase.clone(),
            format!("{:.0} %", job.percent.floor()),
            show::count(job.rows_copied),
            pause,
            job.last_error.clone().unwrap_or_else(|| "-".to_owned()),
        ]);
    }
    println!("{table}");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_stands_still_where_a_person_decides() {
        let job = |phase: &str, wish: &str| JobView {
            phase: phase.into(),
            wish: wish.into(),
            ..JobView::default()
        };
        assert!(has_stopped(&job("watching", "moved")));
        assert!(!has_stopped(&job("watching", "finished")));
        assert!(has_stopped(&job("failed", "moved")));
        assert!(!has_stopped(&job("copying", "moved")));
        assert!(has_stopped(&JobView { is_over: true, ..job("cancelled", "cancelled") }));
    }
}
