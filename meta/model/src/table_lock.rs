//! Table locks from LOCK TABLES and FLUSH TABLES WITH READ LOCK. They are cluster-wide, so they are
//! stored in the catalog. This defines which locks conflict; the proxies implement the waiting.

use crate::id::{Epoch, Incarnation, TableId};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt};

/// Maximum number of sessions that hold table locks at once.
pub const TABLE_LOCKS_MAX: usize = 256;
/// Maximum number of tables that one session may lock.
pub const LOCKED_TABLES_MAX: usize = 4_096;

/// The proxy session that holds table locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LockHolder {
    /// The incarnation of the session's proxy.
    pub by: Incarnation,
    /// The session's connection id.
    pub session: u32,
}

impl fmt::Display for LockHolder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "session {} of proxy incarnation {}", self.session, self.by)
    }
}

/// The mode of a table lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum LockMode {
    /// All sessions, including the holder, may only read.
    Read,
    /// Other sessions may neither read nor write.
    Write,
}

/// All locks of one session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableLock {
    /// The epoch at which the locks were acquired.
    pub since: Epoch,
    /// The locked tables and their modes.
    pub tables: BTreeMap<TableId, LockMode>,
    /// Whether this is a global read lock, which blocks all writes.
    pub everything: bool,
}

impl TableLock {
    /// Whether the two sets of locks conflict.
    pub fn excludes(&self, other: &TableLock) -> bool {
        let writes = |one: &TableLock| one.tables.values().any(|mode| *mode == LockMode::Write);
        if (self.everything && writes(other)) || (other.everything && writes(self)) {
            return true;
        }
        self.tables.iter().any(|(table, mode)| {
            let both = other.tables.get(table);
            both.is_some_and(|other| *mode == LockMode::Write || *other == LockMode::Write)
        })
    }

    /// Whether these locks block another session's statement on `tables`.
    pub fn blocks(&self, mut tables: impl Iterator<Item = TableId>, writes: bool) -> bool {
        (self.everything && writes)
            || tables.any(|table| match self.tables.get(&table) {
                Some(LockMode::Write) => true,
                Some(LockMode::Read) => writes,
                None => false,
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lock(tables: &[(u64, LockMode)], everything: bool) -> TableLock {
        let tables = tables.iter().map(|(id, mode)| (TableId(*id), *mode)).collect();
        TableLock { since: Epoch(1), tables, everything }
    }

    #[test]
    fn readers_share_and_writers_do_not() {
        use LockMode::{Read, Write};
        let all = lock(&[], true);
        for (one, other, expected) in [
            (lock(&[(1, Read)], false), lock(&[(1, Read)], false), false),
            (lock(&[(1, Read)], false), lock(&[(1, Write)], false), true),
            (lock(&[(1, Write)], false), lock(&[(2, Write)], false), false),
            (all.clone(), lock(&[(1, Read)], false), false),
            (all.clone(), lock(&[(1, Write)], false), true),
            (all.clone(), all, false),
        ] {
            assert_eq!(one.excludes(&other), expected, "{one:?} {other:?}");
            assert_eq!(other.excludes(&one), expected, "{other:?} {one:?}");
        }
    }

    #[test]
    fn statements_wait_for_what_excludes_them() {
        use LockMode::{Read, Write};
        let one = |id| [TableId(id)].into_iter();
        assert!(lock(&[(1, Write)], false).blocks(one(1), false));
        assert!(!lock(&[(1, Write)], false).blocks(one(2), true));
        assert!(!lock(&[(1, Read)], false).blocks(one(1), false));
        assert!(lock(&[(1, Read)], false).blocks(one(1), true));
        assert!(lock(&[], true).blocks(std::iter::empty(), true));
        assert!(!lock(&[], true).blocks(one(1), false));
    }
}
