//! Lock keys: what an in-doubt transaction keeps others from writing, and what a write must find
//! unlocked. Plain data, with no SQL.
//!
//! Keys are unique within a *lock space*. The tables of a colocation group share one space, so a
//! shard key locks its rows in all of them: a foreign key or join between them has the same shard
//! key on both sides, and undoing a parent row that has gained another transaction's child would
//! fail or cascade. A broadcast or single table has its own space.
//!
//! Locks have three levels: a space, a key, and a row within a key. A lock conflicts with those
//! above it, and [`LockScope`] says whether a statement conflicts with those below.

use crate::xid::Xid;
use shardline_model::{
    id::{GroupId, TableId},
    lock_scope::{LockScope, ROW_LOCKS_MAX, RowHash},
};
use smallvec::SmallVec;
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};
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

/// The key of an `rlock` row, `BINARY(16)`: the space and a 64-bit hash of the key. A row's lock
/// has the row's hash in the last 32 bits. A hash collision only causes an unnecessary wait.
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

    /// The lock of a row with this key.
    pub fn row(self, row: RowHash) -> Self {
        self.with_last_bits(row.0.max(1))
    }

    /// The range that contains this key's lock and those of its rows.
    fn with_rows(self) -> LockRange {
        (self.with_last_bits(0), self.with_last_bits(u32::MAX))
    }

    fn with_last_bits(self, bits: u32) -> Self {
        Self((u128::from_be_bytes(self.0) >> 32 << 32 | u128::from(bits)).to_be_bytes())
    }

    /// The whole-space lock of the same space.
    pub fn space_lock(self) -> Self {
        Self((u128::from_be_bytes(self.0) >> 64 << 64).to_be_bytes())
    }
}

/// The first and the last lock of a range. Two ranges are either disjoint or nested.
pub type LockRange = (LockKey, LockKey);

impl fmt::Debug for LockKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let both = u128::from_be_bytes(self.0);
        write!(f, "{}/{:016x}", (both >> 64) as u64, both as u64)
    }
}

/// The rows of a space that a statement writes, or locks by `FOR UPDATE` or `FOR SHARE`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AffectedKeys {
    /// Rows with these keys, given as canonical texts.
    Keys(Vec<(Vec<u8>, LockScope)>),
    /// Rows that the statement does not identify by key.
    Unpinned,
}

/// What a transaction locks on one shard: the union over its statements there.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LockSet {
    keys: BTreeSet<LockKey>,
    /// The row locks among `keys`, each with the lock that replaces it on escalation.
    rows: BTreeMap<LockKey, LockKey>,
}

/// A transaction needs more locks than one branch may hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a distributed transaction locks more than {LOCKS_PER_BRANCH_MAX} keys on one shard")]
pub struct TooManyLocks;

impl LockSet {
    /// Adds the rows that one statement wrote. Escalates from rows to their keys beyond
    /// [`ROW_LOCKS_MAX`] rows, and to the whole space beyond [`KEYS_PER_SPACE_MAX`] keys.
    ///
    /// # Errors
    /// The set has more than [`LOCKS_PER_BRANCH_MAX`] locks even after escalation.
    pub fn add(&mut self, space: LockSpace, touched: &AffectedKeys) -> Result<(), TooManyLocks> {
        let whole = LockKey::of_space(space);
        if self.keys.contains(&whole) {
            return Ok(());
        }
        match touched {
            AffectedKeys::Keys(keys) => {
                for (text, scope) in keys {
                    self.add_key(LockKey::of_key(space, text), *scope);
                }
            }
            AffectedKeys::Unpinned => {
                self.keys.insert(whole);
            }
        }
        let in_space = || whole..=LockKey::last_of(space);
        let is_full =
            |keys: &BTreeSet<LockKey>| keys.range(in_space()).count() > KEYS_PER_SPACE_MAX;
        let is_over_limit =
            self.rows.len() > ROW_LOCKS_MAX || self.keys.len() > LOCKS_PER_BRANCH_MAX;
        if !self.rows.is_empty() && (is_over_limit || is_full(&self.keys)) {
            let rows = std::mem::take(&mut self.rows);
            self.keys.retain(|key| !rows.contains_key(key));
            self.keys.extend(rows.into_values());
        }
        if self.keys.contains(&whole) || is_full(&self.keys) {
            self.keys.retain(|key| !in_space().contains(key));
            self.rows.retain(|row, _| !in_space().contains(row));
            self.keys.insert(whole);
        }
        if self.keys.len() > LOCKS_PER_BRANCH_MAX { Err(TooManyLocks) } else { Ok(()) }
    }

    fn add_key(&mut self, key: LockKey, scope: LockScope) {
        match scope {
            LockScope::Row(row) => {
                if !self.keys.contains(&key) && self.keys.insert(key.row(row)) {
                    self.rows.insert(key.row(row), key);
                }
            }
            LockScope::Key | LockScope::KeyAndRows => {
                self.keys.insert(key);
            }
        }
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

    /// Whether one of the locks conflicts with a check.
    pub fn meets(&self, check: &LockCheck) -> bool {
        check.keys.iter().any(|key| self.keys.contains(key))
            || check
                .ranges
                .iter()
                .any(|(first, last)| self.keys.range(first..=last).next().is_some())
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
            .then(|| Self { keys: keys.iter().copied().map(LockKey).collect(), ..Self::default() })
    }
}

/// The keys that a statement must find unlocked on a shard once it holds its row locks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LockCheck {
    /// Individual `rlock` keys, sorted: the statement's rows, keys and whole-space locks.
    pub keys: SmallVec<LockKey, 4>,
    /// Sorted, disjoint ranges that must have no `rlock` row: whole spaces, for a statement that
    /// does not identify its rows by key, and keys with all their rows.
    pub ranges: SmallVec<LockRange, 1>,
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
        match touched {
            AffectedKeys::Keys(keys) if keys.len() <= KEYS_PER_SPACE_MAX => {
                self.keys.push(LockKey::of_space(space));
                for (text, scope) in keys {
                    let key = LockKey::of_key(space, text);
                    match scope {
                        LockScope::Row(row) => self.keys.extend([key, key.row(*row)]),
                        LockScope::Key => self.keys.push(key),
                        LockScope::KeyAndRows => self.ranges.push(key.with_rows()),
                    }
                }
            }
            AffectedKeys::Keys(_) | AffectedKeys::Unpinned => {
                self.ranges.push((LockKey::of_space(space), LockKey::last_of(space)));
            }
        }
        self.normalize();
    }

    /// Creates a check that conflicts with any lock, for a transaction with an unknown write set.
    pub fn everything() -> Self {
        let all = (LockKey([0; 16]), LockKey([u8::MAX; 16]));
        Self { ranges: SmallVec::from([all]), ..Self::default() }
    }

    /// Adds another statement's check.
    pub fn merge(&mut self, other: &Self) {
        self.keys.extend(&other.keys);
        self.ranges.extend(&other.ranges);
        self.normalize();
        let is_too_large =
            |check: &Self| check.keys.len() + check.ranges.len() > LOCKS_PER_BRANCH_MAX;
        if is_too_large(self) {
            // The rows of one key become one range.
            self.ranges.extend(self.keys.drain(..).map(LockKey::with_rows));
            self.normalize();
        }
        if is_too_large(self) {
            *self = Self::everything();
        }
    }

    /// Sorts the keys and ranges, and drops those that a range contains.
    fn normalize(&mut self) {
        let Self { keys, ranges, .. } = self;
        ranges.sort_by(|one, other| one.0.cmp(&other.0).then(other.1.cmp(&one.1)));
        ranges.dedup_by(|inner, outer| inner.1 <= outer.1);
        keys.sort();
        keys.dedup();
        keys.retain(|key| !is_in(ranges, *key));
    }

    /// Whether there is nothing to check.
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.ranges.is_empty()
    }

    /// The whole-space lock of each key and range.
    pub fn spaces(&self) -> impl Iterator<Item = LockKey> {
        self.keys
            .iter()
            .chain(self.ranges.iter().map(|(first, _)| first))
            .map(|key| key.space_lock())
    }

    /// Whether the statement identifies all its rows by key.
    pub fn is_keyed(&self) -> bool {
        self.ranges.iter().all(|(first, _)| *first != first.space_lock())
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
        self.keys.contains(&key) || is_in(&self.ranges, key)
    }
}

/// Whether one of the sorted, disjoint ranges contains a key.
fn is_in(ranges: &[LockRange], key: LockKey) -> bool {
    let at = ranges.partition_point(|(_, last)| *last < key);
    ranges.get(at).is_some_and(|(first, _)| *first <= key)
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: LockSpace = LockSpace::Group(GroupId(7));
    const TABLE: LockSpace = LockSpace::Table(TableId(7));

    fn keys(texts: &[&str]) -> AffectedKeys {
        AffectedKeys::Keys(
            texts.iter().map(|text| (text.as_bytes().to_vec(), LockScope::Key)).collect(),
        )
    }

    fn scoped(key: usize, scope: LockScope) -> AffectedKeys {
        AffectedKeys::Keys(vec![(key.to_string().into_bytes(), scope)])
    }

    fn row(key: usize, row: usize) -> AffectedKeys {
        scoped(key, LockScope::Row(RowHash::of(TableId(1), row.to_string().as_bytes())))
    }

    fn conflicts(locks: &LockSet, checked: &AffectedKeys) -> bool {
        locks.keys().any(|key| LockCheck::of(GROUP, checked).meets(key))
    }

    /// Proxies of different releases must agree on these bytes.
    #[test]
    fn stored_locks_never_change() {
        let key = LockKey::of_key(GROUP, b"5");
        let row = key.row(RowHash::of(TableId(3), b"1:51:9"));
        assert_eq!(format!("{key:?} {row:?}"), "14/dedb980100c87e72 14/dedb98015c14c630");
    }

    #[test]
    fn a_row_lock_conflicts_with_its_row_and_with_checks_of_all_rows() {
        let checks = [
            row(5, 1),
            row(5, 2),
            row(6, 1),
            scoped(5, LockScope::Key),
            scoped(5, LockScope::KeyAndRows),
            scoped(6, LockScope::KeyAndRows),
            AffectedKeys::Unpinned,
        ];
        for (locked, expected) in [
            (row(5, 1), [true, false, false, false, true, false, true]),
            (scoped(5, LockScope::Key), [true, true, false, true, true, false, true]),
            (scoped(5, LockScope::KeyAndRows), [true, true, false, true, true, false, true]),
            (AffectedKeys::Unpinned, [true; 7]),
        ] {
            let mut locks = LockSet::default();
            locks.add(GROUP, &locked).expect("few locks");
            assert_eq!(checks.each_ref().map(|it| conflicts(&locks, it)), expected, "{locked:?}");
        }
    }

    #[test]
    fn many_rows_escalate_to_their_keys_and_no_further() {
        let (mut locks, mut check) = (LockSet::default(), LockCheck::default());
        let rows = (0..3 * LOCKS_PER_BRANCH_MAX / 2).map(|number| row(number % 10, number));
        for row in rows.clone() {
            locks.add(GROUP, &row).expect("few locks");
            check.merge(&LockCheck::of(GROUP, &row));
        }
        assert_eq!(locks.keys().len(), 10);
        assert!(rows.clone().all(|row| conflicts(&locks, &row)) && !conflicts(&locks, &row(10, 0)));
        for row in rows {
            assert!(LockCheck::of(GROUP, &row).keys.iter().all(|key| check.meets(*key)));
        }
        assert!(!check.meets(LockKey::of_key(GROUP, b"10")));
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
