//! The `shardline down` command: stops the process that runs a local cluster and, with `--purge`,
//! removes the cluster's directory.

use super::arguments::DownArguments;
use rustix::process::Signal;
use shardline_admin::exit::{ExitReason, Failure};
use shardline_local::{
    directory::{ClusterDir, ClusterDirLock},
    leftover,
};
use std::time::{Duration, Instant};

/// How long the running process may take to drain and stop its servers.
const STOP_WAIT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(50);

/// Stops the cluster, and deletes its data if `--purge` is given.
pub(super) fn run(arguments: &DownArguments) -> Result<(), Failure> {
    let dir = &arguments.dir.dir;
    let Some(folder) = ClusterDir::open(dir)? else {
        println!("nothing to stop: {} is not a Shardline cluster directory", dir.display());
        return Ok(());
    };
    super::runtime("down", 1)?.block_on(async {
        let _lock = stop(&folder).await?;
        for shard in folder.state()?.iter().flat_map(|state| &state.shards) {
            for pid in leftover::end_all(&folder.shard_data(&shard.name)).await? {
                println!(
                    "✓ stopped the server of {} (pid {pid}), left over from an earlier run",
                    shard.name
                );
            }
        }
        if !arguments.purge {
            println!("Data kept in {} · start again: shardline up", folder.root().display());
            return Ok(());
        }
        let root = folder.root().to_owned();
        let left = folder.purge()?;
        if left.is_empty() {
            println!("✓ removed {}", root.display());
        } else {
            println!(
                "✓ removed the cluster's files from {}; kept: {}",
                root.display(),
                left.join(", ")
            );
        }
        Ok(())
    })
}

/// Stops the running process, if any, and takes the directory lock so that no other can start.
async fn stop(folder: &ClusterDir) -> Result<ClusterDirLock, Failure> {
    if let Some(lock) = folder.lock()? {
        println!("✓ not running");
        return Ok(lock);
    }
    let begun = Instant::now();
    let mut asked = None;
    while begun.elapsed() < STOP_WAIT {
        if let Some(lock) = folder.lock()? {
            let pid = asked.map_or_else(String::new, |pid| format!(" (pid {pid})"));
            println!("✓ stopped{pid} in {:.1} s", begun.elapsed().as_secs_f32());
            return Ok(lock);
        }
        // The run state may be written shortly after the lock is taken.
        if asked.is_none()
            && let Some(run) = folder.run_state()?
        {
            leftover::end(run.pid, Signal::TERM, Duration::ZERO).await;
            asked = Some(run.pid);
        }
        tokio::time::sleep(POLL).await;
    }
    let who =
        asked.map_or_else(|| "the cluster process".to_owned(), |pid| format!("process {pid}"));
    Err(Failure::new(
        ExitReason::TimedOut,
        format!("{who} did not stop within {} s", STOP_WAIT.as_secs()),
    )
    .hint("check its log; `kill -9` is safe because the servers run crash recovery"))
}
