//! Faults injected into database servers.

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, kill_process};
use shardline_tests::random::Random;
use std::{path::PathBuf, time::Instant};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// `kill -9` of the primary, which is then restarted.
    KillPrimary,
    /// SIGSTOP of the primary, until the shard works without it.
    StopPrimary,
    /// `read_only` is set directly on the primary.
    ReadOnlyPrimary,
    /// The primary's disk is full until failover; it is then freed and the server restarted.
    FullPrimary,
    /// `kill -9` of a replica.
    KillReplica,
    /// Temporary SIGSTOP of a replica.
    StopReplica,
}

impl Fault {
    pub(crate) fn choose(random: &mut Random) -> Self {
        match random.below(9) {
            0..=1 => Fault::KillPrimary,
            2..=4 => Fault::StopPrimary,
            5 => Fault::ReadOnlyPrimary,
            6 => Fault::KillReplica,
            7 => Fault::FullPrimary,
            _ => Fault::StopReplica,
        }
    }

    pub(crate) fn is_of_primary(self) -> bool {
        match self {
            Fault::KillPrimary
            | Fault::StopPrimary
            | Fault::ReadOnlyPrimary
            | Fault::FullPrimary => true,
            Fault::KillReplica | Fault::StopReplica => false,
        }
    }
}

/// An injected fault that has not been healed.
#[derive(Debug)]
pub(crate) struct Struck {
    pub(crate) server: String,
    pub(crate) at: Instant,
    /// Pid of the stopped process, if any.
    pub(crate) stopped: Option<u32>,
    /// The marker file that simulates a full disk, if any.
    pub(crate) full: Option<PathBuf>,
}

impl Struck {
    /// Ends the fault so that the server can continue.
    pub(crate) async fn heal(self) -> Result<()> {
        if let Some(full) = &self.full {
            // A server that was made anew has lost it with its folder.
            std::fs::remove_file(full).ok();
        }
        match self.stopped {
            // By itself it would look for room again after a minute. It may have ended for the lack of it.
            Some(pid) if self.full.is_some() => signal(pid, Signal::KILL).or(Ok(())),
            Some(pid) => signal(pid, Signal::CONT),
            None => Ok(()),
        }
    }
}

pub(crate) fn signal(pid: u32, signal: Signal) -> Result<()> {
    let process = i32::try_from(pid).ok().and_then(Pid::from_raw).context("a pid")?;
    kill_process(process, signal).context("signalling a server")
}
