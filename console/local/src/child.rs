//! Spawns child processes that exit when this process does, however it exits.
//!
//! The kernel sends the parent-death signal when the parent *thread* exits, so all children are
//! spawned by one thread that lives as long as its [`Spawner`]. Each child first runs this binary's
//! `exec-child` command, which requests the signal and then executes the target binary.

use crate::LocalError;
use rustix::process::{Pid, Signal, getppid, set_parent_process_death_signal};
use std::{
    ffi::OsString,
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};
use tokio::{
    process::Child,
    sync::{mpsc, oneshot},
};

/// The internal command that [`exec_child`] implements.
pub const EXEC_VERB: &str = "exec-child";

/// A process to spawn. It gets its own process group, so Ctrl-C in a terminal reaches only the
/// parent, which then shuts it down cleanly.
#[derive(Debug)]
pub struct ChildCommand {
    /// Path of the binary.
    pub program: PathBuf,
    /// Command-line arguments.
    pub arguments: Vec<OsString>,
    /// Environment variables to set.
    pub environment: Vec<(OsString, OsString)>,
    /// Destination of standard output.
    pub stdout: Stdio,
    /// Destination of standard error.
    pub stderr: Stdio,
}

struct Request {
    command: Command,
    runtime: tokio::runtime::Handle,
    reply: oneshot::Sender<std::io::Result<Child>>,
}

/// Handle to the thread that spawns processes. They receive SIGTERM when the thread exits.
#[derive(Clone, Debug)]
pub struct Spawner {
    helper: PathBuf,
    requests: mpsc::Sender<Request>,
}

impl Spawner {
    /// Starts the thread. `helper` is the path of a `shardline` binary.
    pub fn start(helper: PathBuf) -> std::io::Result<Self> {
        let (requests, mut inbox) = mpsc::channel::<Request>(16);
        std::thread::Builder::new().name("spawner".into()).spawn(move || {
            while let Some(mut request) = inbox.blocking_recv() {
                let child = {
                    let _entered = request.runtime.enter();
                    request.command.process_group(0);
                    tokio::process::Command::from(request.command).spawn()
                };
                if let Err(Ok(mut orphan)) = request.reply.send(child) {
                    // The caller is gone, so kill the orphan. It may already have exited.
                    orphan.start_kill().ok();
                }
            }
        })?;
        Ok(Self { helper, requests })
    }

    /// Starts a process. Must be called inside a tokio runtime, which reaps it.
    pub async fn spawn(&self, wanted: ChildCommand) -> Result<Child, LocalError> {
        self.spawn_without(wanted, Vec::new()).await
    }

    /// Like [`Self::spawn`], but removes `variables` from the inherited environment.
    pub async fn spawn_without(
        &self,
        wanted: ChildCommand,
        variables: Vec<OsString>,
    ) -> Result<Child, LocalError> {
        let program = wanted.program.clone();
        let mut command = Command::new(&self.helper);
        command
            .arg(EXEC_VERB)
            .arg(std::process::id().to_string())
            .arg(wanted.program)
            .args(wanted.arguments)
            .envs(wanted.environment)
            .stdin(Stdio::null())
            .stdout(wanted.stdout)
            .stderr(wanted.stderr);
        for name in variables {
            command.env_remove(name);
        }
        let (reply, answer) = oneshot::channel();
        let runtime = tokio::runtime::Handle::current();
        self.requests
            .send(Request { command, runtime, reply })
            .await
            .map_err(|_| LocalError::SpawnerGone)?;
        answer
            .await
            .map_err(|_| LocalError::SpawnerGone)?
            .map_err(|source| LocalError::Run { program, source })
    }
}

/// Implements `exec-child`: requests SIGTERM on the parent's death, then executes `program`.
/// Returns only on failure.
pub fn exec_child(parent: i32, program: &Path, arguments: &[OsString]) -> std::io::Error {
    if let Err(error) = set_parent_process_death_signal(Some(Signal::TERM)) {
        return error.into();
    }
    // The parent may have exited before the signal was requested.
    if getppid().map(Pid::as_raw_pid) != Some(parent) {
        return std::io::Error::other("the parent process has exited");
    }
    Command::new(program).args(arguments).exec()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn more_processes_than_the_queue_holds_start_at_once() {
        let spawner = Spawner::start("true".into()).expect("a thread");
        let mut starts = tokio::task::JoinSet::new();
        for spawner in vec![spawner; 100] {
            let (program, arguments, environment) = Default::default();
            let (stdout, stderr) = (Stdio::null(), Stdio::null());
            let wanted = ChildCommand { program, arguments, environment, stdout, stderr };
            starts.spawn(async move { spawner.spawn(wanted).await.map(drop) });
        }
        starts.join_all().await.into_iter().for_each(|started| started.expect("a process"));
    }
}
