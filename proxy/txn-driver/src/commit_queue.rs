//! Runs this proxy's conflicting commits in their order of arrival. Two that prepared at once could
//! each take a lock on one shard, and then wait for the other's until one of them timed out.

use parking_lot::Mutex;
use shardline_model::id::ShardId;
use shardline_txn::{
    coordinator::LOCK_TIMEOUT,
    local_locks::{LocalLocks, ShardLock},
    lock_key::{LockCheck, LockSet},
    xid::Xid,
};
use std::collections::{BTreeSet, HashMap};
use tokio::sync::watch;

/// The commits that this proxy is running or has just ended.
#[derive(Default)]
pub(crate) struct CommitQueue(Mutex<QueueState>);

#[derive(Default)]
struct QueueState {
    locks: LocalLocks,
    /// Each channel closes when its commit ends.
    running: HashMap<Xid, watch::Sender<()>>,
}

/// A commit's place in the queue. Dropping it wakes the commits that wait for this one.
pub(crate) struct QueueEntry<'q> {
    queue: &'q CommitQueue,
    xid: Xid,
    locks: Vec<ShardLock>,
    /// For each shard, the earlier commits whose locks conflict with this one's check.
    pub(crate) earlier: Vec<(ShardId, BTreeSet<Xid>)>,
}

impl CommitQueue {
    /// Queues a commit, and waits up to [`LOCK_TIMEOUT`] for the earlier ones that conflict with it.
    pub(crate) async fn enter(
        &self,
        xid: Xid,
        checks: &HashMap<ShardId, LockCheck>,
        locks: &HashMap<ShardId, LockSet>,
    ) -> QueueEntry<'_> {
        let locks = locks.iter().flat_map(|(shard, locks)| locks.keys().map(|key| (*shard, key)));
        let mut entry =
            QueueEntry { queue: self, xid, locks: locks.collect(), earlier: Vec::new() };
        let mut ends = Vec::new();
        {
            let mut state = self.0.lock();
            for (shard, check) in checks {
                let earlier = state.locks.conflicts(*shard, check);
                ends.extend(state.ends_of(&earlier));
                entry.earlier.push((*shard, earlier));
            }
            state.locks.request(xid, &entry.locks);
            state.running.insert(xid, watch::Sender::new(()));
        }
        // After a timeout, the commit's own lock check finds the holder.
        let _ = tokio::time::timeout(LOCK_TIMEOUT, all_closed(ends)).await;
        entry
    }

    /// Returns a future that ends with the running commits whose locks conflict with a check;
    /// `None` if there are none.
    pub(crate) fn end_of_conflicts(
        &self,
        shard: ShardId,
        check: &LockCheck,
    ) -> Option<impl Future<Output = ()> + use<>> {
        let state = self.0.lock();
        let ends = state.ends_of(&state.locks.conflicts(shard, check));
        (!ends.is_empty()).then(|| all_closed(ends))
    }
}

impl QueueState {
    fn ends_of(&self, commits: &BTreeSet<Xid>) -> Vec<watch::Receiver<()>> {
        commits.iter().filter_map(|xid| Some(self.running.get(xid)?.subscribe())).collect()
    }
}

async fn all_closed(mut ends: Vec<watch::Receiver<()>>) {
    futures_util::future::join_all(ends.iter_mut().map(watch::Receiver::changed)).await;
}

impl Drop for QueueEntry<'_> {
    fn drop(&mut self) {
        let mut state = self.queue.0.lock();
        state.running.remove(&self.xid);
        state.locks.end(self.xid, std::mem::take(&mut self.locks));
    }
}
