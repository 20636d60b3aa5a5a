//! Supervises one database server: starts it, waits until it is ready, restarts it after a crash,
//! and stops it cleanly at shutdown.

use crate::{
    Account, LocalError, ServerBinaries, ServerSettings, Spawner, child::ChildCommand, leftover,
};
use mysql_async::prelude::Queryable;
use rustix::process::Signal;
use shardline_base::{BackoffConfig, Shutdown};
use std::{
    fs,
    path::Path,
    process::Stdio,
    time::{Duration, Instant},
};
use tokio::{process::Child, sync::watch};

/// Startup timeout of a server, including crash recovery.
const READY_WAIT: Duration = Duration::from_secs(120);
/// How long a server may take to shut down cleanly before it is killed.
const STOP_WAIT: Duration = Duration::from_secs(20);
/// Interval between login attempts on a starting server.
const READY_POLL: Duration = Duration::from_millis(20);
/// Backoff between restarts.
const RESTART_PAUSES: BackoffConfig = BackoffConfig { first_ms: 100, longest_ms: 5_000 };
/// Uptime after which the restart backoff is reset.
const STEADY_AFTER: Duration = Duration::from_secs(30);
/// Number of bytes at the end of the error log that are searched for the cause of a failure.
const LOG_TAIL_BYTES: usize = 16 * 1024;

/// State of a supervised server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ServerState {
    /// Started but not yet accepting connections.
    Starting,
    /// Accepting connections.
    Running {
        /// Process id.
        pid: u32,
    },
    /// Crashed; it will be restarted.
    Down {
        /// The cause, in one line.
        reason: String,
    },
    /// Shut down on request.
    Stopped,
}

/// Keeps one database server running.
#[derive(Debug)]
pub struct Supervisor {
    /// The first of these that exists is the server's time zone.
    pub zone_files: [std::path::PathBuf; 2],
    /// Server name, used in logs.
    pub name: String,
    /// Startup settings. Their `replicated` field is overridden by the channel below.
    pub settings: ServerSettings,
    /// Whether the server starts as a member of a replica group; read at each start.
    pub replicated: watch::Receiver<bool>,
    /// The server's binaries.
    pub programs: ServerBinaries,
    /// The account used for the readiness check.
    pub account: Account,
    /// Spawns the server process.
    pub spawner: Spawner,
}

enum ServerExit {
    Shutdown,
    Died(String),
}

impl Supervisor {
    /// Runs until `shutdown`, publishing state changes on `state`.
    ///
    /// The first start must succeed; restarts are retried indefinitely.
    pub async fn run(
        self,
        shutdown: Shutdown,
        state: watch::Sender<ServerState>,
    ) -> Result<(), LocalError> {
        let mut pauses = RESTART_PAUSES.build();
        let mut started_before = false;
        loop {
            let begun = Instant::now();
            let reason = match self.start_and_watch(&shutdown, &state).await {
                Ok(ServerExit::Shutdown) => {
                    state.send_replace(ServerState::Stopped);
                    return Ok(());
                }
                Ok(ServerExit::Died(reason)) => reason,
                Err(error) if !started_before => return Err(error),
                Err(error) => shardline_base::chain(&error),
            };
            started_before = true;
            if begun.elapsed() > STEADY_AFTER {
                pauses.reset();
            }
            tracing::error!(server = %self.name, %reason, "server exited unexpectedly; restarting it");
            state.send_replace(ServerState::Down { reason });
            if shutdown.or(tokio::time::sleep(pauses.next_delay())).await.is_none() {
                state.send_replace(ServerState::Stopped);
                return Ok(());
            }
        }
    }

    async fn start_and_watch(
        &self,
        shutdown: &Shutdown,
        state: &watch::Sender<ServerState>,
    ) -> Result<ServerExit, LocalError> {
        for pid in leftover::end_all(&self.settings.data_dir).await? {
            tracing::warn!(server = %self.name, pid, "stopped a server left over from an earlier run");
        }
        state.send_replace(ServerState::Starting);
        let log_start = fs::metadata(&self.settings.error_log).map_or(0, |file| file.len());
        let mut child = self.spawn().await?;
        let pid = child.id().unwrap_or_default();
        tokio::select! {
            ready = self.wait_ready(&mut child, log_start) => ready?,
            () = shutdown.triggered() => {
                self.stop(&mut child).await;
                return Ok(ServerExit::Shutdown);
            }
        }
        tracing::info!(server = %self.name, pid, port = self.settings.listen.port(), "server is up");
        state.send_replace(ServerState::Running { pid });
        tokio::select! {
            status = child.wait() => {
                let status = status.map_or_else(|error| error.to_string(), |s| s.to_string());
                Ok(ServerExit::Died(format!("pid {pid} exited: {status}")))
            }
            () = shutdown.triggered() => {
                self.stop(&mut child).await;
                Ok(ServerExit::Shutdown)
            }
        }
    }

    async fn spawn(&self) -> Result<Child, LocalError> {
        let temporary = self.settings.temporary_dir();
        fs::create_dir_all(&temporary).map_err(LocalError::file("create", &temporary))?;
        let path = &self.settings.error_log;
        let log = fs::OpenOptions::new()
            .create(true)
            .append(true)
            .open(path)
            .map_err(LocalError::file("open", path))?;
        let replicated = *self.replicated.borrow();
        let settings = ServerSettings { replicated, ..self.settings.clone() };
        settings.postpone_binlog_expiry()?;
        let zone = self.zone_files.iter().find_map(|file| file.canonicalize().ok());
        self.spawner
            .spawn(ChildCommand {
                program: self.programs.server.clone(),
                arguments: settings.arguments(&self.programs),
                environment: Vec::from_iter(zone.map(|file| ("TZ".into(), file.into()))),
                stdout: Stdio::null(),
                stderr: Stdio::from(log),
            })
            .await
    }

    async fn wait_ready(&self, child: &mut Child, log_start: u64) -> Result<(), LocalError> {
        let deadline = Instant::now() + READY_WAIT;
        loop {
            let last_error = match check_ready(&self.settings.socket, &self.account).await {
                Ok(()) => return Ok(()),
                Err(error) => error,
            };
            if let Ok(Some(status)) = child.try_wait() {
                return Err(LocalError::EndedAtStart {
                    name: self.name.clone(),
                    status: status.to_string(),
                    log: errors_in_log(&self.settings.error_log, log_start),
                });
            }
            if Instant::now() >= deadline {
                self.stop(child).await;
                return Err(LocalError::NotReady {
                    name: self.name.clone(),
                    seconds: READY_WAIT.as_secs(),
                    last_error,
                });
            }
            tokio::time::sleep(READY_POLL).await;
        }
    }

    /// Shuts the server down cleanly, or kills it after a timeout and relies on InnoDB recovery.
    async fn stop(&self, child: &mut Child) {
        let Some(pid) = child.id() else { return };
        if let Some(process) = i32::try_from(pid).ok().and_then(rustix::process::Pid::from_raw)
            && rustix::process::kill_process(process, Signal::TERM).is_ok()
            && tokio::time::timeout(STOP_WAIT, child.wait()).await.is_ok()
        {
            tracing::info!(server = %self.name, pid, "server stopped");
            return;
        }
        tracing::error!(server = %self.name, pid, "server did not stop in time; killing it");
        if let Err(error) = child.kill().await {
            tracing::error!(server = %self.name, pid, %error, "cannot kill the server");
        }
    }
}

/// Checks readiness by logging in through the socket and running `SELECT 1`.
async fn check_ready(socket: &Path, account: &Account) -> Result<(), String> {
    let options = mysql_async::OptsBuilder::default()
        .socket(Some(socket.display().to_string()))
        .user(Some(&account.user))
        .pass(Some(&account.password));
    let mut connection =
        mysql_async::Conn::new(options).await.map_err(|error| shardline_base::chain(&error))?;
    connection.query_drop("SELECT 1").await.map_err(|error| shardline_base::chain(&error))?;
    connection.disconnect().await.map_err(|error| shardline_base::chain(&error))
}

/// Returns the last 3 `[ERROR]` lines logged after byte `start`, or a pointer to the log.
pub fn errors_in_log(path: &Path, start: u64) -> String {
    let text = fs::read(path).unwrap_or_default();
    let start = usize::try_from(start).unwrap_or(0).min(text.len());
    let fresh = &text[start.max(text.len().saturating_sub(LOG_TAIL_BYTES))..];
    let fresh = String::from_utf8_lossy(fresh);
    let errors: Vec<&str> = fresh.lines().filter(|line| line.contains("[ERROR]")).collect();
    if errors.is_empty() {
        return format!("see {}", path.display());
    }
    errors[errors.len().saturating_sub(3)..].join(" | ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_fresh_errors_are_quoted() {
        let folder = tempfile::tempdir().expect("tempdir");
        let path = folder.path().join("log");
        fs::write(&path, "x [ERROR] old\nx [Note] fine\nx [ERROR] new\n").expect("file");
        assert_eq!(errors_in_log(&path, 14), "x [ERROR] new");
    }
}
