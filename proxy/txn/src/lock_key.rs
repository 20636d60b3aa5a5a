//! Lock keys: what an in-doubt transaction keeps others from writing, and what a write must find
//! unlocked. Plain data, with no SQL.
//!
//! Keys are unique within a *lock space*. The tables of a colocation group share one space, so a
//! shard key locks its rows in all of them: a foreign key or join between them has the same shard
//! key on both sides, and undoing a parent row that has gained another transaction's child would
//! fail or cascade. A broadcast or single table has its own space.

use crate::xid::Xid;
use shardline_model::id::{GroupId, TableId};
use smallvec::{SmallVec, smallvec};
use std::{collections::BTreeSet, fmt};
use xxhash_rust::xxh3::xxh3_64;

/// Maximum keys that a transaction locks individually in one space on one shard. Beyond it, the
/// transaction locks the whole space.
pub const KEYS_PER_SPACE_MAX: usize = 256;
/// Maximum lock rows per branch, which bounds its prepare packet and `branch.locks`.
pub const LOCKS_PER_BRANCH_MAX: usize = 2_048;

/// The scope within which lock keys are unique.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum LockSpace {
    /// The tables of a colocation group; keys are shard keys.
    Group(GroupId),
    /// A broadcast or single table; keys are primary keys.
    Table(TableId),
}

impl LockSpace {
    /// The upper half of the space's keys: even for groups and odd for tables, to keep them apart.
    fn number(self) -> u64 {
        match self {
            LockSpace::Group(group) => group.0 << 1,
            LockSpace::Table(table) => table.0 << 1 | 1,
        }
    }
}

/// The key of an `rlock` row, `BINARY(16)`: the space and a 64-bit hash. A hash collision only
/// causes an unnecessary wait.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LockKey(pub [u8; 16]);

impl LockKey {
    /// Returns the lock for a key's canonical text (`shardline_model::hash::canonical_text`), which
    /// is the same for values that are equal under the column's collation.
    pub fn of_key(space: LockSpace, canonical_text: &[u8]) -> Self {
        // Hash 0 is reserved for the whole space.
        Self::new(space, xxh3_64(canonical_text).max(1))
    }

    /// The lock of a whole space.
    pub fn of_space(space: LockSpace) -> Self {
        Self::new(space, 0)
    }

    /// The greatest key of a space.
    fn last_of(space: LockSpace) -> Self {
        Self::new(space, u64::MAX)
    }

    fn new(space: LockSpace, hash: u64) -> Self {
        Self((u128::from(space.number()) << 64 | u128::from(hash)).to_be_bytes())
    }

    /// The whole-space lock of the same space.
    pub fn space_lock(self) -> Self {
        Self((u128::from_be_bytes(self.0) >> 64 << 64).to_be_bytes())
    }
}

impl fmt::Debug for LockKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let both = u128::from_be_bytes(self.0);
        write!(f, "{}/{:016x}", (both >> 64) as u64, both as u64)
    }
}

/// The rows of a space that a statement writes, or locks by `FOR UPDATE` or `FOR SHARE`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AffectedKeys {
    /// The rows with these keys, given as canonical texts.
    Keys(Vec<Vec<u8>>),
    /// Rows that the statement does not identify by key.
    Unpinned,
}

/// What a transaction locks on one shard: the union over its statements there.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LockSet {
    keys: BTreeSet<LockKey>,
}

/// A transaction needs more locks than one branch may hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a distributed transaction locks more than {LOCKS_PER_BRANCH_MAX} keys on one shard")]
pub struct TooManyLocks;

impl LockSet {
    /// Adds the rows that one statement wrote. Escalates to the whole space beyond
    /// [`KEYS_PER_SPACE_MAX`] keys.
    ///
    /// # Errors
    /// The set has more than [`LOCKS_PER_BRANCH_MAX`] locks even after escalation.
    pub fn add(&mut self, space: LockSpace, touched: &AffectedKeys) -> Result<(), TooManyLocks> {
        let whole = LockKey::of_space(space);
        if self.keys.contains(&whole) {
            return Ok(());
        }
        match touched {
            AffectedKeys::Keys(texts) => {
                self.keys.extend(texts.iter().map(|text| LockKey::of_key(space, text)));
            }
            AffectedKeys::Unpinned => {
                self.keys.insert(whole);
            }
        }
        let in_space = || whole..=LockKey::last_of(space);
        if self.keys.contains(&whole) || self.keys.range(in_space()).count() > KEYS_PER_SPACE_MAX {
            self.keys.retain(|key| !in_space().contains(key));
            self.keys.insert(whole);
        }
        if self.keys.len() > LOCKS_PER_BRANCH_MAX { Err(TooManyLocks) } else { Ok(()) }
    }

    /// The keys in sorted order. Every transaction inserts its lock rows in this order, so that two
    /// transactions cannot deadlock on them.
    pub fn keys(&self) -> impl ExactSizeIterator<Item = LockKey> + '_ {
        self.keys.iter().copied()
    }

    /// Whether nothing is locked.
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Whether a whole space is locked.
    pub fn has_spaces(&self) -> bool {
        self.keys.iter().any(|key| key.space_lock() == *key)
    }

    /// Encodes the set for `branch.locks`, 16 bytes per key.
    pub fn to_bytes(&self) -> Vec<u8> {
        self.keys.iter().flat_map(|key| key.0).collect()
    }

    /// Decodes `branch.locks`; `None` if the bytes are not from [`LockSet::to_bytes`].
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (keys, rest) = bytes.as_chunks::<16>();
        (rest.is_empty() && keys.len() <= LOCKS_PER_BRANCH_MAX)
            .then(|| Self { keys: keys.iter().copied().map(LockKey).collect() })
    }
}

/// The keys that a statement must find unlocked on a shard once it holds its row locks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LockCheck {
    /// Individual `rlock` keys: the statement's keys and the whole-space lock of each.
    pub keys: SmallVec<[LockKey; 4]>,
    /// Whole spaces (first and last key) that must have no `rlock` row: for a statement that does
    /// not identify its rows by key, and for the child tables of a broadcast table.
    pub spaces: SmallVec<[(LockKey, LockKey); 1]>,
    /// Transactions that are known to have committed, so that their lock rows are no conflict.
    pub committed: Vec<Xid>,
}

impl LockCheck {
    /// Creates the check for a statement on one table.
    pub fn of(space: LockSpace, touched: &AffectedKeys) -> Self {
        let mut check = Self::default();
        check.add(space, touched);
        check
    }

    /// Adds another table of the same statement.
    pub fn add(&mut self, space: LockSpace, touched: &AffectedKeys) {
        let bounds = (LockKey::of_space(space), LockKey::last_of(space));
        let keys: BTreeSet<LockKey> = match touched {
            AffectedKeys::Keys(texts) if texts.len() <= KEYS_PER_SPACE_MAX => {
                texts.iter().map(|text| LockKey::of_key(space, text)).chain([bounds.0]).collect()
            }
            AffectedKeys::Keys(_) | AffectedKeys::Unpinned => {
                if !self.spaces.contains(&bounds) {
                    self.spaces.push(bounds);
                }
                return;
            }
        };
        self.keys
            .extend(keys.into_iter().filter(|key| !self.keys.contains(key)).collect::<Vec<_>>());
    }

    /// Creates a check that conflicts with any lock, for a transaction with an unknown write set.
    pub fn everything() -> Self {
        let all = (LockKey([0; 16]), LockKey([u8::MAX; 16]));
        Self { spaces: smallvec![all], ..Self::default() }
    }

    /// Adds another statement's check.
    pub fn merge(&mut self, other: &Self) {
        let keys: BTreeSet<LockKey> =
            self.keys.drain(..).chain(other.keys.iter().copied()).collect();
        self.keys.extend(keys);
        for bounds in &other.spaces {
            if !self.spaces.contains(bounds) {
                self.spaces.push(*bounds);
            }
        }
        // A whole space subsumes its keys.
        let Self { keys, spaces, .. } = self;
        keys.retain(|key| !spaces.iter().any(|(first, last)| (*first..=*last).contains(key)));
        if keys.len() > LOCKS_PER_BRANCH_MAX {
            *self = Self::everything();
        }
    }

    /// Whether there is nothing to check.
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.spaces.is_empty()
    }

    /// Adds the locks that the transaction will take.
    #[must_use]
    pub fn and(mut self, locks: &LockSet) -> Self {
        let keys = locks.keys().collect();
        self.merge(&Self { keys, ..Self::default() });
        self
    }

    /// Whether the lock `key` conflicts with this check.
    pub fn meets(&self, key: LockKey) -> bool {
        self.keys.contains(&key)
            || self.spaces.iter().any(|(first, last)| (*first..=*last).contains(&key))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: LockSpace = LockSpace::Group(GroupId(7));
    const TABLE: LockSpace = LockSpace::Table(TableId(7));

    fn keys(texts: &[&str]) -> AffectedKeys {
        AffectedKeys::Keys(texts.iter().map(|text| text.as_bytes().to_vec()).collect())
    }

    #[test]
    fn a_key_is_met_by_itself_and_by_its_space() {
        let mut locks = LockSet::default();
        locks.add(GROUP, &keys(&["5"])).expect("few locks");
        let met = |check: LockCheck, locks: &LockSet| locks.keys().any(|key| check.meets(key));
        assert!(met(LockCheck::of(GROUP, &keys(&["4", "5"])), &locks));
        assert!(!met(LockCheck::of(GROUP, &keys(&["4"])), &locks));
        assert!(met(LockCheck::of(GROUP, &AffectedKeys::Unpinned), &locks));
        assert!(!met(LockCheck::of(TABLE, &AffectedKeys::Unpinned), &locks));
        locks.add(GROUP, &AffectedKeys::Unpinned).expect("few locks");
        assert_eq!(locks.keys().collect::<Vec<_>>(), [LockKey::of_space(GROUP)]);
        assert!(met(LockCheck::of(GROUP, &keys(&["4"])), &locks));
    }

    #[test]
    fn many_keys_become_their_space() {
        let mut locks = LockSet::default();
        locks.add(TABLE, &keys(&["x"])).expect("few locks");
        for number in 0..=KEYS_PER_SPACE_MAX {
            locks.add(GROUP, &keys(&[&number.to_string()])).expect("few locks");
        }
        assert_eq!(locks.keys().len(), 2);
        assert_eq!(LockSet::from_bytes(&locks.to_bytes()), Some(locks));
        assert_eq!(LockSet::from_bytes(&[0; 15]), None);
    }

    #[test]
    fn the_number_of_locks_is_bounded() {
        let mut locks = LockSet::default();
        let full = (0..).find(|number| {
            locks.add(LockSpace::Table(TableId(*number)), &AffectedKeys::Unpinned).is_err()
        });
        assert_eq!(full, Some(LOCKS_PER_BRANCH_MAX as u64));
    }
}
