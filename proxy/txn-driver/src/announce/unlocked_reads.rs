//! Rows that writes read without keeping a lock on them. The lock check at COMMIT would pass after
//! their compensation, although the transaction has used the aborted values.

use super::{AbortWatch, Awaited, ShardChecks};
use crate::Distributed;
use shardline_model::id::ShardId;
use shardline_txn::{coordinator::LOCK_TIMEOUT, lock_key::LockCheck};

/// The unlocked reads of one transaction.
#[derive(Clone, Debug, Default)]
pub struct UnlockedReads {
    /// The point before the first read.
    watch: Option<AbortWatch>,
    checks: Vec<(ShardId, LockCheck)>,
}

impl UnlockedReads {
    /// Whether there is nothing to confirm.
    pub fn is_empty(&self) -> bool {
        self.checks.is_empty()
    }

    /// Adds rows before they are read. Unless the announcements cover their shards,
    /// [`Distributed::until_ended`] must come first.
    pub fn add(&mut self, distributed: &Distributed, checks: &ShardChecks) {
        self.watch.get_or_insert_with(|| distributed.watch_aborts());
        for (shard, check) in checks {
            match self.checks.iter_mut().find(|(known, _)| known == shard) {
                Some((_, all)) => all.merge(check),
                None => self.checks.push((*shard, check.clone())),
            }
        }
    }

    /// Confirms that only committed transactions wrote the rows.
    ///
    /// # Errors
    /// The shard on which one stays in doubt, or may have been compensated since it was read.
    pub async fn confirm(&self, distributed: &Distributed) -> Result<(), ShardId> {
        let Some(watch) = self.watch else { return Ok(()) };
        distributed.until_ended(&self.checks).await?;
        distributed.find_abort(watch, &self.checks).await.map_or(Ok(()), Err)
    }
}

impl Distributed {
    /// Waits for the transactions that now lock these rows, and for the announcement of their end.
    ///
    /// # Errors
    /// The shard on which one has not ended in time.
    pub async fn until_ended(&self, checks: &[(ShardId, LockCheck)]) -> Result<(), ShardId> {
        let announcements = self.announcements();
        for (shard, check) in checks {
            let holders: Vec<_> =
                announcements.inspect(|it, _| it.gate.holders(*shard, check).collect());
            self.until_free(*shard, check, LOCK_TIMEOUT).await.then_some(()).ok_or(*shard)?;
            for xid in holders {
                let ended = announcements.wait(Awaited::End(xid), |it| !it.gate.is_running(xid));
                tokio::time::timeout(LOCK_TIMEOUT, ended).await.map_err(|_| *shard)?;
            }
        }
        Ok(())
    }
}
