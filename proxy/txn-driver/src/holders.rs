//! Finds the holders of the locks that conflict with a write. A committed transaction's lock rows
//! remain until it is forgotten, but count as free.

use crate::{Distributed, anchor::holder_of};
use shardline_model::id::ShardId;
use shardline_txn::{
    commit::HolderState,
    coordinator::{RETRY_PAUSE, lock_poll_pause},
    lock_key::LockCheck,
    outcome::Decision,
    sql::{self, HOLDERS_MAX},
    xid::Xid,
};
use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

/// The holders of the conflicting locks on a shard.
#[derive(Debug)]
pub struct LockConflicts {
    /// Whether any of the locks is still held.
    pub holders: HolderState,
    /// The holders that have committed; a prepare takes over their locks.
    pub(crate) freed: Vec<Xid>,
}

/// The holders that a writer, which already has its row locks, waits for: those found by its first
/// check. A later holder did not write the same rows, since writes precede their lock rows.
#[derive(Debug, Default)]
pub struct AwaitedHolders(Option<BTreeSet<Xid>>);

impl AwaitedHolders {
    fn counts(&self, xid: Xid) -> bool {
        self.0.as_ref().is_none_or(|waited| waited.contains(&xid))
    }
}

impl Distributed {
    /// Waits until the transactions that now lock these rows have committed or are compensated.
    /// Returns false after `timeout`.
    pub async fn until_free(&self, shard: ShardId, check: &LockCheck, timeout: Duration) -> bool {
        let (since, mut waited) = (Instant::now(), AwaitedHolders::default());
        if self.announcements().is_clear(&[(shard, check.clone())]).await {
            return true;
        }
        loop {
            match self.holders(shard, check, None, &mut waited).await.holders {
                HolderState::Free => return true,
                HolderState::Held if since.elapsed() >= timeout => return false,
                HolderState::Held => self.pause_for_holders(shard, check, since).await,
            }
        }
    }

    /// Pauses a writer that has been waiting since `since` for locks that conflict with `check`. It
    /// wakes as soon as this proxy's own holders are decided; those of other proxies are polled.
    pub async fn pause_for_holders(&self, shard: ShardId, check: &LockCheck, since: Instant) {
        match self.commits.end_of_conflicts(shard, check) {
            Some(ended) => tokio::time::timeout(RETRY_PAUSE, ended).await.unwrap_or_default(),
            None => tokio::time::sleep(lock_poll_pause(since.elapsed())).await,
        }
    }

    /// Finds the holders, other than `own`, of locks that conflict with `check` on a shard. All
    /// calls that share `waited` must run while the writer holds the same row locks.
    pub async fn holders(
        &self,
        shard: ShardId,
        check: &LockCheck,
        own: Option<Xid>,
        waited: &mut AwaitedHolders,
    ) -> LockConflicts {
        let mut met = LockConflicts { holders: HolderState::Held, freed: Vec::new() };
        let rows = match self.control.query(shard, &sql::find_lock_holders(check)).await {
            Ok(result) => result.rows,
            Err(error) => {
                tracing::debug!(%shard, %error, "cannot check for conflicting locks");
                return met;
            }
        };
        // The result may be truncated.
        if rows.len() >= HOLDERS_MAX {
            return met;
        }
        let (mut asked, mut left) = (Vec::new(), BTreeSet::new());
        for row in &rows {
            let Some((xid, anchor)) = holder_of(row) else { return met };
            if Some(xid) == own {
                continue;
            }
            match (self.ledgers.decision(xid), anchor) {
                (Some(Decision::Committed), _) => met.freed.push(xid),
                (Some(Decision::Aborted) | None, _) if !waited.counts(xid) => {}
                (Some(Decision::Aborted) | None, Some(anchor)) => asked.push((xid, anchor)),
                // Lock rows are deleted together with the branch row, so check again.
                (Some(Decision::Aborted) | None, None) => drop(left.insert(xid)),
            }
        }
        left.extend(asked.iter().map(|(xid, _)| *xid));
        for xid in self.committed(&asked).await {
            left.remove(&xid);
            met.freed.push(xid);
        }
        if left.is_empty() {
            met.holders = HolderState::Free;
        }
        waited.0 = Some(left);
        met
    }
}
