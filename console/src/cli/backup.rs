//! The `shardline backup` and `restore` commands. The work runs on the server, so Ctrl-C only stops
//! watching it.

use super::{
    arguments::Output,
    backup_archive,
    backup_arguments::{
        BackupCreateArguments, BackupDeleteArguments, BackupVerb, BackupVerifyArguments,
        RestorePlanArguments, RestoreStartArguments, RestoreStatusArguments, RestoreVerb,
    },
    backup_schedule,
    client::ApiClient,
    confirm,
    job::print_json,
    operator_arguments::{ApiArguments, WaitArguments},
    shard::client,
    show::{self, table},
};
use serde::de::DeserializeOwned;
use shardline_admin::{
    exit::{ExitReason, Failure},
    time::format_utc,
};
use shardline_backup::logical::{encryption::Identities, progress::ProgressView};
use shardline_local::account::write_secret;
use shardline_operations::{
    recovery::{
        backups::{BackupRequest, BackupView, FAILED, VerifyRequest},
        restores::{RestorePlan, RestoreRequest, RestoreView},
    },
    view::Listing,
};
use std::{
    io::{IsTerminal, Write},
    path::Path,
    time::{Duration, Instant},
};

/// Interval between status polls.
const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// Interval between progress lines when standard error is not a terminal.
const LINE_PAUSE: Duration = Duration::from_secs(10);
/// State of a backup, verification or restore that is in progress.
const RUNNING: &str = "running";

/// State and progress of a backup, verification or restore.
type ProgressStatus<'a> = (&'a str, Option<&'a ProgressView>);

pub(super) async fn backup(verb: &BackupVerb) -> Result<(), Failure> {
    match verb {
        BackupVerb::Create(arguments) => create(arguments).await,
        BackupVerb::List(arguments) => {
            let all: Listing<BackupView> = client(arguments)?.get("/api/v1/backups").await?;
            match arguments.output {
                Output::Json => print_json(&all),
                Output::Table => {
                    println!("{}", list(&all.items));
                    Ok(())
                }
            }
        }
        BackupVerb::Show(arguments) => {
            let path = backup_path(&arguments.id);
            print(&client(&arguments.api)?.get(&path).await?, arguments.api.output)
        }
        BackupVerb::Verify(arguments) => verify(arguments).await,
        BackupVerb::Cancel(arguments) => {
            cancel(&arguments.api, &backup_path(&arguments.id), backup_now).await
        }
        BackupVerb::Delete(arguments) => delete(arguments).await,
        BackupVerb::Schedule(verb) => backup_schedule::run(verb).await,
        BackupVerb::Archive(verb) => backup_archive::run(verb).await,
        BackupVerb::Key(arguments) => key(&arguments.file),
    }
}

pub(super) async fn restore(verb: &RestoreVerb) -> Result<(), Failure> {
    match verb {
        RestoreVerb::Plan(arguments) => plan(arguments).await,
        RestoreVerb::Start(arguments) => start(arguments).await,
        RestoreVerb::Cancel(arguments) => {
            cancel(&arguments.api, &format!("/api/v1/restores/{}", arguments.id), restore_now).await
        }
        RestoreVerb::Status(arguments) => status(arguments).await,
    }
}

fn backup_path(id: &str) -> String {
    format!("/api/v1/backups/{id}")
}

fn backup_now(backup: &BackupView) -> ProgressStatus<'_> {
    (&backup.state, backup.progress.as_ref())
}

fn check_now(backup: &BackupView) -> ProgressStatus<'_> {
    let state = backup.verification.as_ref().map_or("", |check| check.state.as_str());
    (state, backup.progress.as_ref())
}

fn restore_now(restore: &RestoreView) -> ProgressStatus<'_> {
    (&restore.state, restore.progress.as_ref())
}

/// Polls `path` and shows progress until the work ends. `look` extracts the state and progress.
async fn watch<T: DeserializeOwned>(
    api: &ApiClient,
    path: &str,
    wait: WaitArguments,
    look: fn(&T) -> ProgressStatus<'_>,
) -> Result<T, Failure> {
    let (begun, terminal) = (Instant::now(), std::io::stderr().is_terminal());
    let mut told = None::<Instant>;
    loop {
        let now: T = api.get(path).await?;
        let (state, progress) = look(&now);
        if state != RUNNING || wait.no_wait {
            if terminal && told.is_some() {
                eprintln!();
            }
            return Ok(now);
        }
        let timed_out = |limit| begun.elapsed() >= Duration::from_secs(limit);
        if wait.timeout_s.is_some_and(timed_out) {
            let seconds = begun.elapsed().as_secs();
            return Err(Failure::new(
                ExitReason::TimedOut,
                format!("timed out after {seconds} s; the operation is still running"),
            ));
        }
        let due = terminal || told.is_none_or(|told| told.elapsed() >= LINE_PAUSE);
        if let Some(progress) = progress.filter(|_| due) {
            print_progress(progress, terminal);
            told = Some(Instant::now());
        }
        tokio::select! {
            () = tokio::time::sleep(POLL_INTERVAL) => {}
            _ = tokio::signal::ctrl_c() => {
                eprintln!();
                return Err(Failure::new(ExitReason::Detached, "stopped watching; the operation is still running"));
            }
        }
    }
}

/// Cancels the backup or restore at `path`, and waits for its end.
async fn cancel<T: DeserializeOwned + serde::Serialize>(
    arguments: &ApiArguments,
    path: &str,
    look: fn(&T) -> ProgressStatus<'_>,
) -> Result<(), Failure> {
    let api = client(arguments)?;
    let _: T = api.post(&format!("{path}:cancel"), &()).await?;
    let ended = watch(&api, path, WaitArguments { no_wait: false, timeout_s: None }, look).await?;
    if look(&ended).0 == shardline_operations::recovery::backups::COMPLETE {
        return Err(Failure::new(ExitReason::Failed, "it completed before it could be cancelled"));
    }
    match arguments.output {
        Output::Json => print_json(&ended)?,
        Output::Table => println!("✓ cancelled"),
    }
    Ok(())
}

fn print_progress(progress: &ProgressView, terminal: bool) {
    let ProgressView { step, rows, rows_expected, bytes } = progress;
    let rows = match rows_expected {
        0 => String::new(),
        all => format!(": {} of about {} rows", show::count(*rows), show::count(*all)),
    };
    let line = format!("{step}{rows}, {}", show::bytes(*bytes));
    if terminal {
        std::eprint!("\r\x1b[2K{}", shardline_admin::terminal::escape_control_characters(&line));
        std::io::stderr().flush().ok();
    } else {
        eprintln!("{line}");
    }
}

/// Generates a key pair locally, without contacting the cluster.
fn key(file: &Path) -> Result<(), Failure> {
    if file.exists() {
        let message = format!("{} already exists", file.display());
        return Err(Failure::new(ExitReason::Precondition, message));
    }
    let (secret, public) = Identities::generate();
    write_secret(file, &secret)?;
    println!("{public}");
    eprintln!(
        "Secret key written to {}. Keep a copy apart from the backups: they cannot be read \
         without it.",
        file.display()
    );
    Ok(())
}

async fn create(arguments: &BackupCreateArguments) -> Result<(), Failure> {
    let request = BackupRequest {
        to: arguments.to.clone(),
        databases: arguments.databases.clone(),
        workers: arguments.workers,
        at: arguments.at.clone(),
        encrypt_for: arguments.encrypt_for.clone(),
    };
    let api = client(&arguments.api)?;
    let begun: BackupView = api.post("/api/v1/backups", &request).await?;
    let done = watch(&api, &backup_path(&begun.id), arguments.wait, backup_now).await?;
    print(&done, arguments.api.output)?;
    let is_part = |entry: &&str| entry.ends_with(')') && !entry.starts_with('(');
    let (parts, tables): (Vec<_>, Vec<_>) =
        done.omitted.iter().map(String::as_str).partition(is_part);
    for part in parts {
        eprintln!("warning: the backup is incomplete for {part}");
    }
    if !tables.is_empty() {
        eprintln!(
            "warning: the backup omits tables that the cluster has not registered: {}\n  \
             hint: register them with CREATE DATABASE IF NOT EXISTS, check that every shard is \
             reachable, then take another backup",
            tables.join(", ")
        );
    }
    check_final_state(&done.state, done.error.as_deref(), "the backup")
}

/// Turns a failed or interrupted state into a failure with exit code 1.
fn check_final_state(state: &str, error: Option<&str>, what: &str) -> Result<(), Failure> {
    match state {
        FAILED | "interrupted" => {
            let why = error.unwrap_or("the process that ran it has exited");
            Err(Failure::new(ExitReason::Failed, format!("{what} ended in state '{state}': {why}")))
        }
        _ => Ok(()),
    }
}

async fn verify(arguments: &BackupVerifyArguments) -> Result<(), Failure> {
    let request = VerifyRequest {
        restore: arguments.restore,
        shards: arguments.shards,
        workers: arguments.workers,
        identity: arguments.identity.clone(),
    };
    let (api, path) = (client(&arguments.api)?, backup_path(&arguments.id));
    let _: BackupView = api.post(&format!("{path}:verify"), &request).await?;
    let done = watch(&api, &path, arguments.wait, check_now).await?;
    print(&done, arguments.api.output)?;
    let check = done.verification.unwrap_or_default();
    match check.findings.first() {
        Some(first) => Err(Failure::new(ExitReason::Findings, first)
            .hint("take another backup; run shardline backup show to see all findings")),
        None => check_final_state(&check.state, None, "the verification"),
    }
}

async fn delete(arguments: &BackupDeleteArguments) -> Result<(), Failure> {
    let (api, id) = (client(&arguments.api)?, &arguments.id);
    let path = backup_path(id);
    if arguments.consent.dry_run {
        let backup: BackupView = api.get(&path).await?;
        println!("would delete {}/{id} ({})", backup.place, show::bytes(backup.bytes));
        return Ok(());
    }
    confirm::ask(&format!("delete backup {id} and its files"), id, arguments.consent)?;
    let gone: BackupView = api.post(&format!("{path}:delete"), &()).await?;
    match arguments.api.output {
        Output::Json => print_json(&gone),
        Output::Table => {
            println!("✓ backup {id} deleted");
            Ok(())
        }
    }
}

async fn plan(arguments: &RestorePlanArguments) -> Result<(), Failure> {
    let request = RestoreRequest {
        backup: arguments.source.backup.clone(),
        from: arguments.source.from.clone(),
        ..RestoreRequest::default()
    };
    let plan: RestorePlan = client(&arguments.api)?.post("/api/v1/restores:plan", &request).await?;
    match arguments.api.output {
        Output::Json => print_json(&plan),
        Output::Table => {
            print_plan(&plan);
            Ok(())
        }
    }
}

fn print_plan(plan: &RestorePlan) {
    println!("Backup     {} of cluster {}, in {}", plan.backup, plan.from_cluster, plan.place);
    println!("As of      {}", format_utc(plan.moment_unix_s));
    println!(
        "Creates    {} tables with {} rows in {}",
        plan.tables,
        show::count(plan.rows),
        plan.databases.join(", ")
    );
    println!("Shards     {} → {}", plan.shards_before.join(" "), plan.shards.join(" "));
    if !plan.leftover.is_empty() {
        println!("Recreates  {}: left over from an incomplete restore", plan.leftover.join(", "));
    }
    if !plan.occupied.is_empty() {
        println!(
            "Not empty  {}: requires --overwrite, which deletes the contents; the recycle bin \
             takes only InnoDB tables without system versioning",
            plan.occupied.join(", ")
        );
    }
}

async fn start(arguments: &RestoreStartArguments) -> Result<(), Failure> {
    let api = client(&arguments.api)?;
    let mut request = RestoreRequest {
        backup: arguments.source.backup.clone(),
        from: arguments.source.from.clone(),
        overwrite: arguments.overwrite,
        confirm: None,
        workers: arguments.workers,
        identity: arguments.source.identity.clone(),
        configuration: arguments.configuration,
        tables: arguments.tables.clone(),
        rename: arguments.rename.clone(),
        force: arguments.force,
        dry_run: arguments.consent.dry_run,
    };
    let plan: RestorePlan = api.post("/api/v1/restores:plan", &request).await?;
    if arguments.consent.dry_run {
        print_plan(&plan);
        return Ok(());
    }
    if arguments.overwrite && !plan.occupied.is_empty() {
        let what = format!("overwrite all data in {}", plan.occupied.join(", "));
        confirm::ask(&what, &plan.cluster, arguments.consent)?;
        request.confirm = Some(plan.cluster);
    }
    let begun: RestoreView = api.post("/api/v1/restores", &request).await?;
    let path = format!("/api/v1/restores/{}", begun.id);
    let done = watch(&api, &path, arguments.wait, restore_now).await?;
    match arguments.api.output {
        Output::Json => print_json(&done)?,
        Output::Table => {
            println!("{}", restores(std::slice::from_ref(&done)));
            done.notes.iter().for_each(|note| println!("Note: {note}"));
        }
    }
    check_final_state(&done.state, done.error.as_deref(), "the restore")
}

async fn status(arguments: &RestoreStatusArguments) -> Result<(), Failure> {
    let api = client(&arguments.api)?;
    let all: Listing<RestoreView> = match &arguments.id {
        Some(id) => {
            let one: RestoreView = api.get(&format!("/api/v1/restores/{id}")).await?;
            Listing::of("RestoreList", vec![one])
        }
        None => api.get("/api/v1/restores").await?,
    };
    match arguments.api.output {
        Output::Json => print_json(&all),
        Output::Table => {
            println!("{}", restores(&all.items));
            Ok(())
        }
    }
}

fn restores(all: &[RestoreView]) -> String {
    let mut lines =
        table(&["RESTORE", "BACKUP", "STATE", "ROWS", "DURATION", "DATABASES", "ERROR"]);
    for one in all {
        lines.add_row([
            one.id.clone(),
            one.backup.clone(),
            one.state.clone(),
            show::count(one.rows),
            took(one.took_ms),
            one.databases.join(", "),
            one.error.clone().unwrap_or_else(|| "-".to_owned()),
        ]);
    }
    lines.to_string()
}

fn took(millis: Option<u64>) -> String {
    millis.map_or_else(|| "-".to_owned(), |millis| format!("{:.1} s", millis as f64 / 1_000.0))
}

fn list(all: &[BackupView]) -> String {
    let mut lines =
        table(&["BACKUP", "STATE", "AGE", "ROWS", "SIZE", "DURATION", "VERIFICATION", "IN"]);
    for one in all {
        let step = one.progress.as_ref().filter(|_| one.state == RUNNING).map(|it| &it.step);
        lines.add_row([
            one.id.clone(),
            step.map_or_else(|| one.state.clone(), |step| format!("{}: {step}", one.state)),
            one.age_s.map_or_else(|| "-".to_owned(), show::seconds),
            show::count(one.rows),
            show::bytes(one.bytes),
            took(one.took_ms),
            one.verification.as_ref().map_or("-", |check| check.state.as_str()).to_owned(),
            one.place.clone(),
        ]);
    }
    lines.to_string()
}

fn print(backup: &BackupView, output: Output) -> Result<(), Failure> {
    match output {
        Output::Json => return print_json(backup),
        Output::Table => println!("{}", list(std::slice::from_ref(backup))),
    }
    if let Some(moment_unix_s) = backup.moment_unix_s {
        println!("\nPoint in time: {}", format_utc(moment_unix_s));
    }
    if !backup.databases.is_empty() {
        println!("Databases: {}", backup.databases.join(", "));
    }
    if !backup.omitted.is_empty() {
        println!("Omitted: {}", backup.omitted.join(", "));
    }
    if let Some(check) = &backup.verification {
        println!("Verification: {} ({})", format_utc(check.began_unix_s), check.state);
        if check.recovery_ms.is_some() {
            println!("Time to restore into a new cluster: {}", took(check.recovery_ms));
        }
        if check.sealed {
            println!(
                "Only the encrypted bytes were checked; pass --identity FILE to check the rows too"
            );
        }
        check.findings.iter().for_each(|finding| println!("Finding: {finding}"));
    }
    Ok(())
}
