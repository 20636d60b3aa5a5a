//! The locks of one proxy's running and recent commits. No I/O. They only predict conflicts: the
//! `rlock` rows remain the authority, so a missing entry costs time and never atomicity.

use crate::{
    forget::BATCH_MAX,
    lock_key::{LockCheck, LockKey},
    xid::Xid,
};
use shardline_model::id::ShardId;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Number of ended commits whose locks are listed. The lock rows of older ones are usually deleted.
const ENDED_MAX: usize = BATCH_MAX;

/// A lock on one shard.
pub type ShardLock = (ShardId, LockKey);

/// The commit that requested each lock last.
#[derive(Debug, Default)]
pub struct LocalLocks {
    latest: BTreeMap<ShardLock, Xid>,
    ended: VecDeque<(Xid, Vec<ShardLock>)>,
}

impl LocalLocks {
    /// Returns the commits whose locks conflict with a check on a shard.
    pub fn conflicts(&self, shard: ShardId, check: &LockCheck) -> BTreeSet<Xid> {
        let ranges = check.keys.iter().map(|key| (*key, *key)).chain(check.ranges.iter().copied());
        ranges
            .flat_map(|(first, last)| self.latest.range((shard, first)..=(shard, last)))
            .map(|(_, xid)| *xid)
            .collect()
    }

    /// Records the locks that a commit is going to take.
    pub fn request(&mut self, xid: Xid, locks: &[ShardLock]) {
        self.latest.extend(locks.iter().map(|lock| (*lock, xid)));
    }

    /// Records the end of a commit that requested `locks`.
    pub fn end(&mut self, xid: Xid, locks: Vec<ShardLock>) {
        self.ended.push_back((xid, locks));
        let surplus = self.ended.len().saturating_sub(ENDED_MAX);
        for (oldest, locks) in self.ended.drain(..surplus) {
            for lock in locks {
                if self.latest.get(&lock) == Some(&oldest) {
                    self.latest.remove(&lock);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lock_key::{AffectedKeys, LockSpace};
    use shardline_model::{
        id::{GroupId, Incarnation},
        lock_scope::LockScope,
    };

    const SPACE: LockSpace = LockSpace::Group(GroupId(1));
    const SHARD: ShardId = ShardId(1);

    fn xid(counter: u64) -> Xid {
        Xid { incarnation: Incarnation(1), counter }
    }

    fn lock(key: &str) -> ShardLock {
        (SHARD, LockKey::of_key(SPACE, key.as_bytes()))
    }

    #[test]
    fn a_check_conflicts_with_the_latest_request_of_each_lock() {
        let mut locks = LocalLocks::default();
        locks.request(xid(1), &[lock("a"), lock("b")]);
        locks.request(xid(2), &[lock("a")]);
        let keyed =
            LockCheck::of(SPACE, &AffectedKeys::Keys(vec![(b"a".to_vec(), LockScope::Key)]));
        let whole = LockCheck::of(SPACE, &AffectedKeys::Unpinned);
        assert_eq!(locks.conflicts(SHARD, &keyed), [xid(2)].into());
        assert_eq!(locks.conflicts(SHARD, &whole), [xid(1), xid(2)].into());
        assert!(locks.conflicts(ShardId(2), &whole).is_empty());
    }

    #[test]
    fn an_old_commit_expires_without_its_successors_locks() {
        let mut locks = LocalLocks::default();
        locks.request(xid(1), &[lock("a"), lock("b")]);
        locks.request(xid(2), &[lock("a")]);
        locks.end(xid(1), vec![lock("a"), lock("b")]);
        (3..).take(ENDED_MAX).for_each(|counter| locks.end(xid(counter), Vec::new()));
        assert_eq!(locks.conflicts(SHARD, &LockCheck::everything()), [xid(2)].into());
    }
}
