//! The lock check in memory, for a statement that has already read or locked its rows.

use super::{Announcements, Awaited};
use shardline_model::id::ShardId;
use shardline_txn::{announce::ReadStart, lock_key::LockCheck, xid::Xid};
use smallvec::SmallVec;
use std::{sync::Arc, time::Duration};

/// How long to wait for the end of a commit before the servers are asked for its decision.
const END_TIMEOUT: Duration = Duration::from_millis(50);

/// A lock check for each of a statement's shards.
pub type ShardChecks = SmallVec<(ShardId, LockCheck), 1>;

/// What the announcements say about the rows that a statement has read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadStatus {
    /// Only committed transactions wrote them.
    Committed,
    /// A commit that may have written them is still running.
    InDoubt,
    /// They may have been compensated since, or announcements were missed.
    Invalid,
}

/// The start of a read that sends no lock check. It delays no commit.
#[derive(Clone, Debug)]
pub struct WatchedRead {
    announcements: Arc<Announcements>,
    start: ReadStart,
}

impl Announcements {
    /// Starts a read; `None` if the in-doubt rows of one of its shards are not known here.
    pub fn watch(
        self: Arc<Self>,
        shards: impl IntoIterator<Item = ShardId>,
    ) -> Option<WatchedRead> {
        let start = self.inspect(|announcer, now| announcer.begin_read(now, shards))?;
        Some(WatchedRead { announcements: self, start })
    }

    /// Whether rows that the caller has locked are known not to be in doubt, after a short wait for
    /// the commits that wrote them. If not, the lock rows decide.
    pub async fn is_clear(self: Arc<Self>, checks: &[(ShardId, LockCheck)]) -> bool {
        match self.watch(checks.iter().map(|(shard, _)| *shard)) {
            Some(read) => read.decided(checks).await == ReadStatus::Committed,
            None => false,
        }
    }
}

impl WatchedRead {
    /// The running commits that lock the rows; `None` if the read is invalid.
    fn holders(&self, checks: &[(ShardId, LockCheck)]) -> Option<Vec<Xid>> {
        self.announcements.inspect(|announcer, now| {
            let mut holders = Vec::new();
            for (shard, check) in checks {
                if announcer.has_aborted_since(self.start, *shard, check) {
                    return None;
                }
                holders.extend(announcer.gate.holders(*shard, check));
            }
            announcer.is_complete_since(now, self.start).then_some(holders)
        })
    }

    /// The status of rows whose snapshot was opened between the read's start and now.
    pub fn status(&self, checks: &[(ShardId, LockCheck)]) -> ReadStatus {
        match self.holders(checks).as_deref() {
            None => ReadStatus::Invalid,
            Some([]) => ReadStatus::Committed,
            Some(_) => ReadStatus::InDoubt,
        }
    }

    /// Like [`Self::status`], after a short wait for the commits that are running now.
    pub async fn decided(&self, checks: &[(ShardId, LockCheck)]) -> ReadStatus {
        let Some(holders) = self.holders(checks) else { return ReadStatus::Invalid };
        if holders.is_empty() {
            return ReadStatus::Committed;
        }
        let ends = async {
            for xid in holders {
                self.announcements.wait(Awaited::End(xid), |it| !it.gate.is_running(xid)).await;
            }
        };
        match (tokio::time::timeout(END_TIMEOUT, ends).await, self.holders(checks)) {
            (_, None) => ReadStatus::Invalid,
            (Ok(()), Some(_)) => ReadStatus::Committed,
            (Err(_), Some(_)) => ReadStatus::InDoubt,
        }
    }
}
