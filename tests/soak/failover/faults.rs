//! What happens to servers.

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, kill_process};
use shardline_tests::random::Random;
use std::{path::PathBuf, time::Instant};

/// What happens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// kill -9; its process is started again.
    KillPrimary,
    /// SIGSTOP, until the shard works without it.
    StopPrimary,
    /// `read_only` is set behind everybody's back.
    ReadOnlyPrimary,
    /// Its disk is full until the shard works without it; then there is room, and it is started again.
    FullPrimary,
    /// kill -9.
    KillReplica,
    /// SIGSTOP for a while.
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

/// Something that happened.
#[derive(Debug)]
pub(crate) struct Struck {
    pub(crate) server: String,
    pub(crate) at: Instant,
    /// The process that does nothing until it is healed.
    pub(crate) stopped: Option<u32>,
    /// The file that makes its disk full.
    pub(crate) full: Option<PathBuf>,
}

impl Struck {
    /// A stopped server goes on.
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
