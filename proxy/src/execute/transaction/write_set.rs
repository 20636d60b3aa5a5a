//! The open transaction's write set per shard: what its branches will lock, and what must be free
//! of other locks. Statements record it only when it can matter; for anything unrecorded, the worst
//! case is assumed.

use super::old_values::{ReplacedRowSet, ReplacedRows};
use shardline_error::SqlError;
use shardline_model::id::ShardId;
use shardline_router::{
    access_set::{AccessSet, AccessedRows, Keys, RowKeySpace},
    plan::TableName,
};
use shardline_txn::lock_key::{AffectedKeys, LockCheck, LockSet, LockSpace, TooManyLocks};
use shardline_txn_driver::announce::{ShardChecks, UnlockedReads};
use smallvec::SmallVec;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// A write set entry: what one statement writes or locks.
#[derive(Clone, Debug, Default)]
pub(crate) struct WriteSetEntry {
    /// The databases involved.
    pub(crate) databases: SmallVec<Arc<str>, 1>,
    /// The rows involved; `None` if they were not computed.
    pub(crate) touches: Option<AccessSet>,
    /// The statement writes nothing, but locks unspecified rows.
    pub(crate) reads: bool,
    /// See [`UnlockedReads`].
    pub(crate) unlocked: Option<Box<ShardChecks>>,
    pub(crate) replaced: Vec<ReplacedRows>,
    /// The statement needs the [`shardline_model::time_zone_log`].
    pub(crate) logs_time_zone: bool,
    pub(crate) unlogged_uses: Vec<UnloggedUse>,
}

/// A generated column that reads a session variable which the binary log omits.
#[derive(Clone, Debug)]
pub(crate) struct UnloggedUse {
    pub(crate) table: Arc<TableName>,
    pub(crate) column: String,
    pub(crate) variable: &'static str,
}

impl WriteSetEntry {
    /// The lock check of a statement that is a transaction by itself.
    pub(crate) fn check(&self, shard: ShardId) -> LockCheck {
        self.touches.as_ref().map_or_else(LockCheck::everything, |touches| check_of(shard, touches))
    }
}

/// A transaction's write set.
#[derive(Debug, Default)]
pub(crate) struct WriteSet {
    /// The distinct databases involved.
    databases: SmallVec<Arc<str>, 1>,
    shards: SmallVec<(ShardId, ShardWriteSet), 2>,
    pub(crate) unlocked: UnlockedReads,
    replaced: BTreeMap<ShardId, ReplacedRowSet>,
    /// Whether an entry has asked for it. It then holds for all later writes of the transaction.
    pub(crate) logs_time_zone: bool,
    /// The shards where an explicit id was looked up, which an earlier transaction may have deleted.
    pub(crate) looked_up: BTreeSet<ShardId>,
}

/// A transaction's write set on one shard.
#[derive(Clone, Debug, Default)]
pub(crate) struct ShardWriteSet {
    /// The locks that the branch takes.
    pub(crate) locks: LockSet,
    /// The lock check to pass before committing.
    pub(crate) check: LockCheck,
    /// The written tables, which need compensation if another branch fails.
    pub(crate) tables: SmallVec<Arc<TableName>, 2>,
    /// Whether the write set is complete. If not, the shard can only be the anchor.
    pub(crate) whole: bool,
}

impl WriteSet {
    /// Adds a statement's entry for the shard.
    ///
    /// # Errors
    /// The transaction locks too many keys.
    pub(crate) fn note(&mut self, shard: ShardId, note: &WriteSetEntry) -> Result<(), SqlError> {
        note.replaced.iter().for_each(|rows| self.add_replaced(shard, rows));
        self.logs_time_zone |= note.logs_time_zone;
        for database in &note.databases {
            if !self.databases.contains(database) {
                self.databases.push(database.clone());
            }
        }
        let at = match self.shards.iter().position(|(known, _)| *known == shard) {
            Some(at) => at,
            None => {
                self.shards
                    .push((shard, ShardWriteSet { whole: true, ..ShardWriteSet::default() }));
                self.shards.len() - 1
            }
        };
        let on_shard = &mut self.shards[at].1;
        if note.reads {
            on_shard.check.merge(&LockCheck::everything());
            return Ok(());
        }
        let Some(touches) = &note.touches else {
            on_shard.whole = false;
            return Ok(());
        };
        for table in &touches.tables {
            if !on_shard.tables.contains(table) {
                on_shard.tables.push(table.clone());
            }
        }
        for rows in &touches.rows {
            let Some((space, touched)) = touched_on(shard, rows) else { continue };
            on_shard.add(space, &touched)?;
        }
        Ok(())
    }

    /// Records that nothing is written on a shard.
    pub(super) fn note_unwritten(&mut self, shard: ShardId) {
        let check = self.known(shard).map(ShardWriteSet::check).unwrap_or_default();
        self.shards.retain(|(known, _)| *known != shard);
        self.shards.push((shard, ShardWriteSet { check, whole: true, ..ShardWriteSet::default() }));
    }

    pub(crate) fn add_replaced(&mut self, shard: ShardId, rows: &ReplacedRows) {
        self.replaced.entry(shard).or_default().add(rows);
    }

    pub(super) fn replaced_rows(&self, shard: ShardId) -> Option<&ReplacedRowSet> {
        self.replaced.get(&shard)
    }

    /// Locks a whole lock space on all of the transaction's shards, as if it had written there.
    ///
    /// # Errors
    /// The transaction locks too many keys.
    pub(crate) fn lock(&mut self, space: LockSpace) -> Result<(), SqlError> {
        self.shards
            .iter_mut()
            .try_for_each(|(_, on_shard)| on_shard.add(space, &AffectedKeys::Unpinned))
    }

    /// Returns the databases in the write set.
    pub(crate) fn databases(&self) -> &[Arc<str>] {
        &self.databases
    }

    /// Forgets rolled-back writes on all shards but `writers`. Their lock checks stay, because row
    /// locks may remain.
    pub(crate) fn keep(&mut self, writers: &[ShardId]) {
        for (shard, on_shard) in &mut self.shards {
            if !writers.contains(shard) {
                let check = on_shard.check();
                *on_shard = ShardWriteSet { check, whole: true, ..ShardWriteSet::default() };
            }
        }
    }

    /// Returns the shards that need a lock check before committing, with their checks.
    pub(crate) fn checked(&self) -> impl Iterator<Item = (ShardId, LockCheck)> + '_ {
        let checks = self.shards.iter().map(|(shard, on_shard)| (*shard, on_shard.check()));
        checks.filter(|(_, check)| *check != LockCheck::default())
    }

    fn known(&self, shard: ShardId) -> Option<&ShardWriteSet> {
        self.shards.iter().find(|(known, _)| *known == shard).map(|(_, on_shard)| on_shard)
    }

    /// Returns the tables written on a shard; `None` if the write set there is incomplete.
    pub(crate) fn tables(&self, shard: ShardId) -> Option<&[Arc<TableName>]> {
        self.known(shard).filter(|known| known.whole).map(|known| known.tables.as_slice())
    }

    /// Returns the write set on a shard.
    pub(crate) fn on(&self, shard: ShardId) -> ShardWriteSet {
        let on_shard = self.known(shard).cloned().unwrap_or_default();
        ShardWriteSet { check: on_shard.check(), ..on_shard }
    }

    /// Picks the anchor, the only shard that takes no locks: one with an incomplete write set, else
    /// the first that locks a whole space, else the first. `None` if two are incomplete.
    pub(crate) fn anchor(&self, writers: &[ShardId]) -> Option<ShardId> {
        let unknown = |shard: &&ShardId| self.known(**shard).is_none_or(|known| !known.whole);
        let mut all_unknown = writers.iter().filter(unknown);
        match (all_unknown.next(), all_unknown.next()) {
            (Some(_), Some(_)) => None,
            (Some(unknown), None) => Some(*unknown),
            (None, _) => {
                let wide = |shard: &&ShardId| {
                    self.known(**shard).is_some_and(|known| known.locks.has_spaces())
                };
                writers.iter().find(wide).or_else(|| writers.first()).copied()
            }
        }
    }
}

impl ShardWriteSet {
    fn add(&mut self, space: LockSpace, touched: &AffectedKeys) -> Result<(), SqlError> {
        let added = self.locks.add(space, touched);
        added.map_err(|TooManyLocks| SqlError::too_many_locks(&TooManyLocks.to_string()))?;
        self.check.merge(&LockCheck::of(space, touched));
        Ok(())
    }

    /// Returns the lock check, which covers everything if the write set is incomplete.
    fn check(&self) -> LockCheck {
        if self.whole { self.check.clone() } else { LockCheck::everything() }
    }
}

/// Returns the lock check on the shard for a statement that touches these rows.
pub(crate) fn check_of(shard: ShardId, touches: &AccessSet) -> LockCheck {
    let mut check = LockCheck::default();
    for (space, touched) in touches.rows.iter().filter_map(|rows| touched_on(shard, rows)) {
        check.add(space, &touched);
    }
    check
}

/// Returns the part of these rows that is on the shard; `None` if there is none.
fn touched_on(shard: ShardId, rows: &AccessedRows) -> Option<(LockSpace, AffectedKeys)> {
    let space = match rows.space {
        RowKeySpace::Group(group) => LockSpace::Group(group),
        RowKeySpace::Table(table) => LockSpace::Table(table),
    };
    let touched = match &rows.keys {
        Keys::Unpinned => AffectedKeys::Unpinned,
        Keys::Listed(keys) => {
            let here = keys.iter().filter(|key| key.owner.is_none_or(|owner| owner == shard));
            let keys: Vec<_> = here.map(|key| (key.canonical_text.clone(), key.scope)).collect();
            if keys.is_empty() {
                return None;
            }
            AffectedKeys::Keys(keys)
        }
    };
    Some((space, touched))
}

#[cfg(test)]
mod tests {
    use super::*;
    use shardline_model::{id::GroupId, lock_scope::LockScope};
    use shardline_router::access_set::AccessedKey;

    const SHARDS: [ShardId; 2] = [ShardId(1), ShardId(2)];

    fn note(keys: Option<Keys>) -> WriteSetEntry {
        let rows = |keys| vec![AccessedRows { space: RowKeySpace::Group(GroupId(1)), keys }];
        let touches = keys.map(|keys| AccessSet { rows: rows(keys), ..AccessSet::default() });
        WriteSetEntry {
            databases: SmallVec::from_iter(["d".into()]),
            touches,
            ..WriteSetEntry::default()
        }
    }

    fn key(owner: ShardId) -> WriteSetEntry {
        let key = AccessedKey {
            canonical_text: b"1".to_vec(),
            owner: Some(owner),
            scope: LockScope::Key,
        };
        note(Some(Keys::Listed(vec![key])))
    }

    #[test]
    fn what_was_not_noted_is_anything_and_decides() {
        let mut written = WriteSet::default();
        written.note(SHARDS[0], &key(SHARDS[0])).unwrap();
        assert_eq!(written.anchor(&SHARDS[..1]), Some(SHARDS[0]));
        written.note(SHARDS[1], &note(None)).unwrap();
        assert_eq!(written.anchor(&SHARDS), Some(SHARDS[1]));
        assert_eq!(written.on(SHARDS[1]).check, LockCheck::everything());
        assert_eq!(written.databases().len(), 1);
        written.note(SHARDS[0], &note(None)).unwrap();
        assert_eq!(written.anchor(&SHARDS), None);
        written.keep(&SHARDS[..1]);
        assert_eq!(written.anchor(&SHARDS[..1]), Some(SHARDS[0]));
        assert_eq!(written.checked().count(), 2);
        written.note(SHARDS[1], &key(SHARDS[1])).unwrap();
        assert_eq!(written.anchor(&SHARDS), Some(SHARDS[0]));
    }

    #[test]
    fn a_shard_that_locks_a_whole_space_decides_so_that_it_need_not() {
        let mut written = WriteSet::default();
        written.note(SHARDS[0], &key(SHARDS[0])).unwrap();
        written.note(SHARDS[1], &note(Some(Keys::Unpinned))).unwrap();
        assert_eq!(written.anchor(&SHARDS), Some(SHARDS[1]));
    }

    #[test]
    fn what_was_only_read_keeps_no_shard_from_being_a_branch() {
        let read = WriteSetEntry { reads: true, ..note(None) };
        let mut written = WriteSet::default();
        for shard in SHARDS {
            written.note(shard, &read).unwrap();
            written.note(shard, &key(shard)).unwrap();
        }
        assert_eq!(written.anchor(&SHARDS), Some(SHARDS[0]));
        assert_eq!(written.on(SHARDS[1]).check, LockCheck::everything());
        assert_eq!(written.on(SHARDS[1]).locks.keys().len(), 1);
    }

    #[test]
    fn a_key_of_another_shard_is_not_locked_here() {
        let mut written = WriteSet::default();
        written.note(SHARDS[0], &key(SHARDS[1])).unwrap();
        assert!(written.on(SHARDS[0]).locks.is_empty());
    }
}
