//! Finds and stops servers left over from an earlier run, identified by their data directory.

use crate::{LocalError, ports::processes};
use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use std::{
    fs,
    path::Path,
    time::{Duration, Instant},
};

/// How long a leftover server may take to shut down cleanly.
const TERM_WAIT: Duration = Duration::from_secs(15);
/// How long the kernel may take to remove a killed process.
const KILL_WAIT: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(20);

/// Returns the ids of processes started with `--datadir=<data_dir>`.
pub fn find(data_dir: &Path) -> Vec<u32> {
    let wanted = format!("--datadir={}", data_dir.display());
    processes()
        .filter(|(folder, _)| {
            fs::read(folder.join("cmdline")).is_ok_and(|line| {
                line.split(|byte| *byte == 0).any(|argument| argument == wanted.as_bytes())
            })
        })
        .map(|(_, pid)| pid)
        .collect()
}

/// Stops every process that uses `data_dir` with SIGTERM, then SIGKILL if necessary (InnoDB runs
/// crash recovery). Returns their process ids.
pub async fn end_all(data_dir: &Path) -> Result<Vec<u32>, LocalError> {
    let pids = find(data_dir);
    for pid in &pids {
        if !end(*pid, Signal::TERM, TERM_WAIT).await && !end(*pid, Signal::KILL, KILL_WAIT).await {
            return Err(LocalError::Leftover { pid: *pid, path: data_dir.to_owned() });
        }
    }
    Ok(pids)
}

/// Sends a signal and waits up to `wait` for the process to exit. Returns whether it did.
pub async fn end(pid: u32, signal: Signal, wait: Duration) -> bool {
    let Some(process) = i32::try_from(pid).ok().and_then(Pid::from_raw) else { return true };
    if kill_process(process, signal).is_err() {
        return !is_alive(pid);
    }
    let deadline = Instant::now() + wait;
    while is_alive(pid) {
        if Instant::now() >= deadline {
            return false;
        }
        tokio::time::sleep(POLL).await;
    }
    true
}

/// Returns whether a process exists and is not a zombie.
pub fn is_alive(pid: u32) -> bool {
    let Some(process) = i32::try_from(pid).ok().and_then(Pid::from_raw) else { return false };
    if test_kill_process(process) == Err(rustix::io::Errno::SRCH) {
        return false;
    }
    // The state follows the name, which is in parentheses and may contain any character.
    fs::read_to_string(format!("/proc/{pid}/stat"))
        .ok()
        .and_then(|stat| stat.rsplit_once(") ").map(|(_, rest)| rest.starts_with('Z')))
        .is_some_and(|zombie| !zombie)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_process_lives_and_no_process_has_number_zero() {
        assert!(is_alive(std::process::id()));
        assert!(!is_alive(0));
    }

    #[test]
    fn nothing_holds_a_folder_that_does_not_exist() {
        assert!(find(Path::new("/nonexistent/data")).is_empty());
    }
}
