//! The `shardline up` command: validates its inputs first, then runs the cluster.

use super::arguments::UpArguments;
use crate::up::{cluster::Cluster, detach, plan::Wishes, summary};
use shardline_admin::{
    exit::{Failure, Reason},
    time::parse_ms,
};
use shardline_backup::archive::bring::Past;
use shardline_config as config;
use shardline_local::{
    Programs,
    directory::{Folder, RunState},
};
use shardline_mysql::version::unsupported_server;
use std::{env, path::PathBuf, time::Duration};

/// How long to wait for the process that holds the directory lock to publish its run state.
const WHO_WAIT: Duration = Duration::from_secs(3);
/// Startup timeout for a detached cluster, including loading the demo.
const READY_WAIT: Duration = Duration::from_secs(180);
/// Startup timeout for a detached cluster that is restored from an archive.
const BACK_WAIT: Duration = Duration::from_secs(24 * 3_600);

/// Runs a cluster, or reports that it is already running.
pub(super) fn run(arguments: &UpArguments) -> Result<(), Failure> {
    if arguments.in_background {
        detach::leave_terminal();
    }
    let file = match &arguments.config {
        Some(path) => Some(config::load(path, |name| env::var(name).ok())?),
        None => None,
    };
    let programs = find_programs(arguments)?;
    let past = past(arguments)?;
    let folder = Folder::open_or_take(&arguments.dir.dir)?;
    let Some(lock) = folder.lock()? else { return already_running(&folder, arguments) };
    if arguments.detach && !arguments.in_background {
        drop(lock);
        let patience = if past.is_some() { BACK_WAIT } else { READY_WAIT };
        return detach::run(&folder, env::args_os(), patience);
    }
    let cluster = Cluster {
        folder,
        wishes: Wishes {
            shards: arguments.shards,
            sql_port: arguments.sql_port,
            console_port: arguments.console_port,
            first_port: arguments.first_port,
            meta_nodes: arguments.meta_nodes,
            replicas: arguments.replicas,
            names: past.iter().flat_map(Past::shard_names).collect(),
            compute: arguments.compute,
        },
        file,
        programs,
        telemetry: super::telemetry(&arguments.log)?,
        demo: arguments.demo,
        load: arguments.load,
        past,
    };
    let control = super::runtime("control", 2)?;
    let data = super::runtime("proxy", 1)?;
    let result = control.block_on(cluster.run(data.handle().clone()));
    data.shutdown_timeout(Duration::from_secs(1));
    control.shutdown_timeout(Duration::from_secs(1));
    drop(lock);
    result
}

/// Resolves `--archive` and `--at` to a recovery point; `None` without `--archive`.
fn past(arguments: &UpArguments) -> Result<Option<Past>, Failure> {
    let Some(folder) = &arguments.archive else { return Ok(None) };
    let folder = std::path::absolute(folder)
        .map_err(|error| Failure::new(Reason::Usage, format!("{}: {error}", folder.display())))?;
    let at_ms = match arguments.at.as_deref() {
        Some(text) => Some(parse_ms(text).ok_or_else(|| {
            Failure::new(Reason::Usage, format!("invalid time '{text}' for --at"))
                .hint("use a UTC time such as \"2026-11-21 14:05:00\"")
        })?),
        None => None,
    };
    Ok(Some(Past::find(&folder, at_ms)?))
}

fn find_programs(arguments: &UpArguments) -> Result<Programs, Failure> {
    let folders = match &arguments.search_path {
        Some(path) => env::split_paths(path).collect::<Vec<PathBuf>>(),
        None => Programs::default_folders(),
    };
    let programs = Programs::find(arguments.mariadbd.as_deref(), &folders)?;
    match unsupported_server(&programs.version, None) {
        None => Ok(programs),
        Some(reason) => {
            let message = format!("{} is not supported: {reason}", programs.server.display());
            Err(Failure::new(Reason::Unavailable, message)
                .hint("specify another server binary with --mariadbd"))
        }
    }
}

/// Handles `up` on a running cluster. Succeeds if the options match what is running.
fn already_running(folder: &Folder, arguments: &UpArguments) -> Result<(), Failure> {
    let run = who(folder)?;
    let pid = run.pid;
    let differs = |what: &str, has: String, asked: String| {
        Failure::new(
            Reason::Precondition,
            format!("already running (pid {pid}) with {what} {has}, not {asked}"),
        )
        .hint(format!("stop it first: shardline down --dir {}", folder.root().display()))
    };
    if let Some(asked) = arguments.sql_port.filter(|port| *port != run.sql_port) {
        return Err(differs("SQL port", run.sql_port.to_string(), asked.to_string()));
    }
    if let Some(asked) = arguments.console_port.filter(|port| *port != run.console_port) {
        return Err(differs("console port", run.console_port.to_string(), asked.to_string()));
    }
    if let Some(asked) = arguments.shards.filter(|count| *count as usize != run.shards.len()) {
        return Err(differs("shards:", run.shards.len().to_string(), asked.to_string()));
    }
    let ready = if run.ready { "" } else { ", not ready yet" };
    crate::terminal::announce(&format!(
        "✓ already running (pid {pid}{ready})\n{}",
        summary::lines(folder, &run, None)
    ));
    Ok(())
}

fn who(folder: &Folder) -> Result<RunState, Failure> {
    let begun = std::time::Instant::now();
    loop {
        if let Some(run) = folder.run_state()? {
            return Ok(run);
        }
        if begun.elapsed() > WHO_WAIT {
            return Err(Failure::new(
                Reason::Precondition,
                format!("another process is starting or stopping in {}", folder.root().display()),
            )
            .hint("try again in a few seconds"));
        }
        std::thread::sleep(Duration::from_millis(50));
    }
}
