//! Test restore: restores a backup into a temporary local cluster, compares every row, and removes
//! the cluster. This proves that the backup is restorable and measures the recovery time.

use crate::logical::{
    compare::compare, definitions::LOST, progress::Progress, restore::restore, session::Login,
    store::StoredBackup, target::Target,
};
use crate::server_dump::environment::copy_reference_data;
use rustix::process::{Pid, Signal, kill_process};
use shardline_admin::{error::OperationError, exit::Failure, secret::random};
use shardline_base::{Shutdown, chain};
use shardline_local::{
    account::write_secret,
    child::{ChildCommand, Spawner},
    directory::{ClusterDir, RunState},
};
use shardline_meta_client::{ClientConfig, MetaClient};
use shardline_model::catalog::ServerAddress;
use shardline_mysql::account::Account;
use std::{
    ffi::OsString,
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    process::Stdio,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::process::Child;

/// Timeouts for the cluster to become ready, and to stop.
const READY_MAX: Duration = Duration::from_secs(180);
const STOP_MAX: Duration = Duration::from_secs(60);
const LOOK_PAUSE: Duration = Duration::from_millis(100);
/// Maximum start attempts. Another cluster that restarts can reclaim the chosen ports.
const STARTS_MAX: usize = 3;
/// The temporary cluster's only account.
const USER: &str = "sandbox";
/// Prefix of the environment variables that the temporary cluster must not inherit.
const OURS: &str = "SHARDLINE_";
/// Variables that it does inherit, because they locate the server binaries.
const KEPT: [&str; 2] = ["SHARDLINE_MARIADBD", "SHARDLINE_SEARCH_PATH"];

/// The result of a test restore.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TestRestoreResult {
    /// Time to start the cluster and restore all rows.
    pub recovery: Duration,
    /// Objects that were not restored, and tables whose rows differ from the backup.
    pub findings: Vec<String>,
}

/// A temporary cluster with a random password. Stops on drop or when this process exits.
pub struct Sandbox {
    dir: PathBuf,
    child: Child,
    run: RunState,
    password: String,
    /// Owns the thread that spawned the child, which exits when that thread does.
    _spawner: Spawner,
}

fn failed(failure: Failure) -> OperationError {
    OperationError::failed("sandbox", failure.message)
}

/// Restores into a temporary cluster of `shards` shards and compares all rows. Its servers get the named
/// time zones of `zone_source`, since events may need them.
///
/// # Errors
/// The cluster does not start, or the restore fails.
pub async fn test_restore(
    kept: &Arc<StoredBackup>,
    shards: u32,
    server: Option<&Path>,
    zone_source: Option<(&ServerAddress, &Account)>,
    workers: usize,
    progress: &Arc<Progress>,
) -> Result<TestRestoreResult, OperationError> {
    progress.begin("starting a temporary cluster", 0);
    let begun = Instant::now();
    let dir = kept.room().join(format!(".{}.sandbox", kept.manifest.id));
    let wanted = ["--shards".into(), shards.to_string().into()];
    let sandbox = Sandbox::start(&dir, &wanted, server, READY_MAX).await?;
    let target = sandbox.target().await?;
    let proved = async {
        let catalog = target.catalog().await?;
        for (source, shard) in zone_source.iter().cycle().zip(catalog.shards.values()) {
            // The backup must be verifiable while its cluster is damaged.
            if let Err(error) =
                copy_reference_data(*source, (&shard.primary, &target.account)).await
            {
                tracing::warn!(%error, "cannot copy the time zones and spatial reference systems to the temporary cluster");
            }
        }
        // The events stay disabled, or they would change the rows.
        let mut findings = restore(kept, &target, (&[], &[]), workers, progress).await?.notes;
        let recovery = begun.elapsed();
        findings.retain(|note| note.starts_with(LOST));
        findings.extend(compare(&kept.manifest, &target, workers, progress).await?);
        Ok::<_, OperationError>(TestRestoreResult { recovery, findings })
    };
    let proved = proved.await;
    target.meta.stop().await;
    let stopped = sandbox.stop().await;
    let proof = proved?;
    stopped.map(|()| proof)
}

/// Path of the configuration file that declares the cluster's account.
fn file_of(dir: &Path) -> PathBuf {
    dir.with_extension("yaml")
}

fn remove(dir: &Path) -> Result<(), OperationError> {
    drop(fs::remove_file(file_of(dir)));
    match ClusterDir::open(dir).map_err(failed)? {
        Some(folder) => folder.purge().map(drop).map_err(failed),
        // The directory was never initialized as a cluster.
        None => match fs::remove_dir_all(dir) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                let message = format!("cannot remove {}: {error}", dir.display());
                Err(OperationError::failed("files", message))
            }
            Ok(()) | Err(_) => Ok(()),
        },
    }
}

impl Sandbox {
    /// Starts a cluster in `dir` with the `up` arguments `wanted`, removing any leftovers there.
    /// `server` is the server binary of the source cluster, if known.
    pub async fn start(
        dir: &Path,
        wanted: &[OsString],
        server: Option<&Path>,
        patience: Duration,
    ) -> Result<Self, OperationError> {
        remove(dir)?;
        let server = server.into_iter().flat_map(|path| ["--mariadbd".into(), path.into()]);
        let wanted = &wanted.iter().cloned().chain(server).collect::<Vec<OsString>>();
        let begun = Instant::now();
        let mut started = Self::start_anew(dir, wanted, patience).await;
        for _ in 1..STARTS_MAX {
            match &started {
                Err(error) if begun.elapsed() < patience => {
                    tracing::warn!(%error, "temporary cluster failed to start; retrying");
                }
                Ok(_) | Err(_) => break,
            }
            drop(remove(dir));
            started = Self::start_anew(dir, wanted, patience).await;
        }
        if started.is_err() {
            // Report the start failure rather than a cleanup failure.
            drop(remove(dir));
        }
        started
    }

    async fn start_anew(
        dir: &Path,
        wanted: &[OsString],
        patience: Duration,
    ) -> Result<Self, OperationError> {
        let password = random(24)?;
        let broken = |error: &dyn std::error::Error| {
            OperationError::failed(
                "sandbox",
                format!("cannot start a temporary cluster: {}", chain(error)),
            )
        };
        let program = std::env::current_exe().map_err(|error| broken(&error))?;
        // `up` refuses a directory with logs in it that it has not claimed.
        ClusterDir::open_or_take(dir).map_err(failed)?;
        let log = dir.join("logs").join("up.log");
        let made = fs::create_dir_all(dir.join("logs")).and_then(|()| File::create(&log));
        let accounts =
            format!("apiVersion: shardline/v1\nusers:\n  {USER}: {{ password: \"{password}\" }}\n");
        write_secret(&file_of(dir), &accounts).map_err(|error| broken(&error))?;
        let out = made.map_err(|error| broken(&error))?;
        let errors = out.try_clone().map_err(|error| broken(&error))?;
        let spawner = Spawner::start(program.clone()).map_err(|error| broken(&error))?;
        let command = ChildCommand {
            program,
            arguments: [
                "up".into(),
                "--paused".into(),
                "--dir".into(),
                dir.into(),
                "--config".into(),
                file_of(dir).into(),
            ]
            .into_iter()
            .chain(wanted.iter().cloned())
            .collect(),
            environment: Vec::new(),
            stdout: Stdio::from(out),
            stderr: Stdio::from(errors),
        };
        let ours = std::env::vars_os().map(|(name, _)| name).filter(|name| {
            let name = name.to_string_lossy();
            name.starts_with(OURS) && !KEPT.contains(&name.as_ref())
        });
        let child = spawner.spawn_without(command, ours.collect()).await;
        let mut child = child.map_err(|error| broken(&error))?;
        let run = ready(dir, &log, &mut child, patience).await?;
        Ok(Self { dir: dir.to_owned(), child, run, password, _spawner: spawner })
    }

    /// Connects to the cluster. The caller stops the metadata client.
    pub async fn target(&self) -> Result<Target, OperationError> {
        let login = Login {
            host: "127.0.0.1".to_owned(),
            port: self.run.sql_port,
            user: USER.to_owned(),
            password: self.password.clone(),
        };
        let own = shardline_local::Account::load_or_create(&self.dir.join("backend.password"))
            .map_err(|error| OperationError::failed("sandbox", chain(&error)))?;
        let account = Account { user: own.user, password: own.password, roots: None };
        let client = ClientConfig::new(self.run.meta.clone());
        let meta = MetaClient::connect(client, &Shutdown::new()).await;
        let meta = meta.map_err(|error| OperationError::unavailable("sandbox", chain(&error)))?;
        Ok(Target { login, meta, account })
    }

    /// Stops the cluster and removes its directory.
    pub async fn stop(mut self) -> Result<(), OperationError> {
        let pid = self.child.id().and_then(|pid| Pid::from_raw(pid.try_into().ok()?));
        if let Some(pid) = pid {
            // The process may have exited already.
            let _ = kill_process(pid, Signal::TERM);
        }
        if tokio::time::timeout(STOP_MAX, self.child.wait()).await.is_err() {
            // The database servers exit with their parent.
            self.child.kill().await.map_err(|error| {
                OperationError::failed(
                    "sandbox",
                    format!("cannot stop the temporary cluster: {error}"),
                )
            })?;
        }
        remove(&self.dir)
    }
}

/// Waits until the cluster accepts statements.
async fn ready(
    dir: &Path,
    log: &Path,
    child: &mut Child,
    patience: Duration,
) -> Result<RunState, OperationError> {
    let begun = Instant::now();
    loop {
        if let Some(folder) = ClusterDir::open(dir).map_err(failed)?
            && let Some(run) = folder.run_state().map_err(failed)?
            && run.ready
        {
            return Ok(run);
        }
        let ended = child.try_wait().ok().flatten();
        if ended.is_some() || begun.elapsed() > patience {
            let said = fs::read_to_string(log).unwrap_or_default();
            // The directory is about to be removed.
            let kept = dir.with_file_name("failed-start.log");
            let path = if fs::write(&kept, &said).is_ok() { &kept } else { log }.display();
            let cause = crate::error_log::error_lines(&said);
            let message = format!("the temporary cluster did not start (log: {path}): {cause}");
            return Err(OperationError::failed("sandbox", message)
                .hint("it needs disk space next to the backup and a database server binary"));
        }
        tokio::time::sleep(LOOK_PAUSE).await;
    }
}
