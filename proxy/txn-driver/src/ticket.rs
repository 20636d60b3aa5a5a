//! What a statement that carries no lock check must confirm before its response is forwarded.

use crate::{
    Distributed,
    announce::{AbortWatch, CommitHold, ReadStatus, ShardChecks, UncheckedWrite, WatchedRead},
    reads::READ_TIMEOUT,
};
use shardline_model::id::ShardId;
use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

/// How long a cross-shard read may hold commits if it has not waited for any.
const QUICK_READ: Duration = Duration::from_millis(5);
/// The same after a long wait.
const QUICK_READ_MAX: Duration = Duration::from_millis(25);
/// Number of slots in a [`DigestSet`].
const DIGESTS_MAX: usize = 4_096;

/// A cross-shard read that takes longer than this opens its snapshots first, instead of holding
/// commits until it responds. The limit grows with the time that it `waited` for them, because on
/// busy servers every read is slower, and opening snapshots only adds work.
pub fn quick_read_limit(waited: Duration) -> Duration {
    (QUICK_READ + waited).min(QUICK_READ_MAX)
}

/// A statement's registration with the commit announcements.
pub enum Ticket {
    /// Conflicting commits wait for the write.
    Write(UncheckedWrite),
    /// The read runs again, with a lock check, if its rows stay in doubt.
    Watch(WatchedRead, ShardChecks),
    /// The read cannot carry a lock check, so the lock rows are then read on control connections.
    Poll(Arc<Distributed>, Option<WatchedRead>, ShardChecks),
    /// The same for a read without locks, while announcements are missed.
    Unannounced(Arc<Distributed>, Box<AbortWatch>, ShardChecks),
    /// Conflicting commits wait for the cross-shard read with this digest.
    Hold(Arc<Distributed>, CommitHold, u64),
}

/// Why a response must not reach the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unconfirmed {
    /// It may show a transaction in part, or one that was compensated. Another attempt may succeed.
    Invalid,
    /// Its rows on this shard stayed in doubt.
    InDoubt(ShardId),
}

impl fmt::Debug for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ticket").finish_non_exhaustive()
    }
}

impl Ticket {
    /// Like [`Self::confirm`], but returns the ticket unless that succeeds without waiting.
    pub fn confirm_now(self) -> Option<Self> {
        match self {
            Ticket::Write(write) => write.finish(),
            Ticket::Watch(ref read, ref checks) | Ticket::Poll(_, Some(ref read), ref checks)
                if read.status(checks) == ReadStatus::Committed => {}
            Ticket::Watch(..) | Ticket::Poll(..) | Ticket::Unannounced(..) | Ticket::Hold(..) => {
                return Some(self);
            }
        }
        None
    }

    /// Ends the ticket once every shard has begun to respond, and so has opened its snapshot.
    pub async fn confirm(self) -> Result<(), Unconfirmed> {
        let is_valid = match self {
            Ticket::Write(write) => {
                write.finish();
                true
            }
            Ticket::Watch(read, checks) => read.decided(&checks).await == ReadStatus::Committed,
            Ticket::Poll(distributed, read, checks) => {
                distributed.until_decided(&checks).await.map_err(Unconfirmed::InDoubt)?;
                match read {
                    Some(read) => read.decided(&checks).await != ReadStatus::Invalid,
                    None => true,
                }
            }
            Ticket::Unannounced(distributed, watch, checks) => {
                distributed.until_decided(&checks).await.map_err(Unconfirmed::InDoubt)?;
                distributed.find_abort(*watch, &checks).await.is_none()
            }
            Ticket::Hold(distributed, hold, digest) => {
                let delay = hold.delay();
                if delay.is_none_or(|delay| delay > quick_read_limit(hold.waited())) {
                    distributed.slow_reads.insert(digest);
                }
                delay.is_some()
            }
        };
        if is_valid { Ok(()) } else { Err(Unconfirmed::Invalid) }
    }
}

impl Distributed {
    /// Waits until the transactions that now lock these rows have committed or are compensated.
    ///
    /// # Errors
    /// The shard where one has not.
    pub async fn until_decided(&self, checks: &ShardChecks) -> Result<(), ShardId> {
        for (shard, check) in checks {
            self.until_free(*shard, check, READ_TIMEOUT).await.then_some(()).ok_or(*shard)?;
        }
        Ok(())
    }
}

/// A set of statement digests in which a new one may replace another. It holds only hints.
pub struct DigestSet(Box<[AtomicU64]>);

impl Default for DigestSet {
    fn default() -> Self {
        DigestSet((0..DIGESTS_MAX).map(|_| AtomicU64::new(u64::MAX)).collect())
    }
}

impl DigestSet {
    fn slot(&self, digest: u64) -> &AtomicU64 {
        &self.0[digest as usize % DIGESTS_MAX]
    }

    /// Whether the digest is in the set.
    pub fn contains(&self, digest: u64) -> bool {
        self.slot(digest).load(Ordering::Relaxed) == digest
    }

    /// Adds a digest.
    pub fn insert(&self, digest: u64) {
        self.slot(digest).store(digest, Ordering::Relaxed);
    }

    /// Removes a digest.
    pub fn remove(&self, digest: u64) {
        if self.contains(digest) {
            self.slot(digest).store(u64::MAX, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_may_hold_commits_longer_after_waiting_for_them() {
        let limit_ms = |waited_ms| quick_read_limit(Duration::from_millis(waited_ms)).as_millis();
        assert_eq!([0, 8, 500].map(limit_ms), [5, 13, 25]);
    }
}
