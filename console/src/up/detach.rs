//! Implements `--detach`: reruns the command in the background, and waits in the foreground until
//! it is ready or has failed.

use super::summary;
use shardline_admin::exit::{ExitReason, Failure};
use shardline_local::directory::{ClusterDir, RunState};
use std::{
    ffi::OsString,
    fs,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

const POLL: Duration = Duration::from_millis(50);
/// Environment variable set on the background process.
const IN_BACKGROUND: &str = "SHARDLINE_IN_BACKGROUND";

/// Reruns this command without `--detach` and waits up to `patience` for it to be ready. If it
/// fails to start, returns the error that it printed.
pub fn run(
    folder: &ClusterDir,
    arguments: impl Iterator<Item = OsString>,
    patience: Duration,
) -> Result<(), Failure> {
    let logs = folder.path("logs");
    fs::create_dir_all(&logs).map_err(shardline_local::LocalError::file("create", &logs))?;
    let log = logs.join("shardline.log");
    let errors = logs.join("start-errors.log");
    let mut child = spawn(&log, &errors, arguments)?;
    let deadline = Instant::now() + patience;
    loop {
        if let Some(run) = ready(folder, child.id())? {
            crate::terminal::announce(&format!(
                "{}\nLogs in {}",
                summary::lines(folder, &run, None),
                log.display()
            ));
            return Ok(());
        }
        let ended = child.try_wait().map_err(|error| Failure::new(ExitReason::Failed, error))?;
        if let Some(status) = ended {
            return Err(failure_of(
                status.code(),
                &fs::read_to_string(&errors).unwrap_or_default(),
            ));
        }
        if Instant::now() >= deadline {
            return Err(Failure::new(
                ExitReason::TimedOut,
                format!(
                    "the cluster is not ready after {} s; it is still starting in the background",
                    patience.as_secs()
                ),
            )
            .hint(format!("see {}", log.display())));
        }
        std::thread::sleep(POLL);
    }
}

/// Leaves the terminal's session, so that closing the terminal does not stop the cluster.
pub fn leave_terminal() {
    // This fails only for a process group leader, which has no need to detach.
    rustix::process::setsid().ok();
}

fn spawn(
    log: &std::path::Path,
    errors: &std::path::Path,
    arguments: impl Iterator<Item = OsString>,
) -> Result<Child, Failure> {
    let failed =
        |error: std::io::Error| Failure::new(ExitReason::Failed, format!("cannot detach: {error}"));
    let program = std::env::current_exe().map_err(failed)?;
    let log = fs::OpenOptions::new().create(true).append(true).open(log).map_err(failed)?;
    let errors = fs::File::create(errors).map_err(failed)?;
    Command::new(program)
        .args(arguments.skip(1).filter(|argument| argument != "--detach"))
        .env_remove("SHARDLINE_DETACH")
        .env(IN_BACKGROUND, "true")
        .stdin(Stdio::null())
        .stdout(log)
        .stderr(errors)
        .spawn()
        .map_err(failed)
}

fn ready(folder: &ClusterDir, pid: u32) -> Result<Option<RunState>, Failure> {
    Ok(folder.run_state()?.filter(|run| run.pid == pid && run.ready))
}

/// Reconstructs the background process's failure from its exit code and standard error.
fn failure_of(code: Option<i32>, printed: &str) -> Failure {
    let reasons = [
        ExitReason::Usage,
        ExitReason::Unavailable,
        ExitReason::Precondition,
        ExitReason::TimedOut,
    ];
    let reason = reasons
        .into_iter()
        .find(|reason| code == Some(i32::from(reason.code())))
        .unwrap_or(ExitReason::Failed);
    let text = printed.trim().strip_prefix("error: ").unwrap_or(printed.trim());
    match text.split_once("\n  hint: ") {
        Some((message, hint)) => Failure::new(reason, message).hint(hint),
        None if text.is_empty() => {
            Failure::new(reason, "the background process exited with no error output")
        }
        None => Failure::new(reason, text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_failure_of_the_background_is_told_as_it_was() {
        let original = Failure::new(ExitReason::Unavailable, "no mariadbd").hint("install it");
        let told = failure_of(Some(4), &format!("{original}\n"));
        assert_eq!(told.reason, original.reason);
        assert_eq!(told.to_string(), original.to_string());
        assert_eq!(failure_of(None, "").reason, ExitReason::Failed);
    }
}
