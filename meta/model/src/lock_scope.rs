//! Decides whether an in-doubt transaction locks one row of a sharded table, or all rows with its
//! shard key value.
//!
//! Compensating a change must commute with every change that its lock admits. Rows interact only
//! through unique keys, foreign keys and triggers, which one server can enforce only within a shard
//! key value. A change locks just its row if none of them can make its compensation fail or cascade.

use crate::{
    catalog::{Catalog, Column, Table},
    id::TableId,
    version::ClusterVersion,
};

/// The cluster version from which every proxy checks for row locks.
pub const ROW_LOCKS_VERSION: ClusterVersion = ClusterVersion(5);
/// Maximum number of row locks of a statement, and of a branch. More rows lock their shard keys.
pub const ROW_LOCKS_MAX: usize = 64;

/// What a statement locks and checks within one key. `R` identifies the row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LockScope<R = RowHash> {
    /// Locks one row. Conflicts with that row's lock and with the key's.
    Row(R),
    /// Locks the key. The statement depends on no row that can have a lock of its own.
    Key,
    /// Locks the key, and also conflicts with the locks of all its rows.
    KeyAndRows,
}

/// Identifies a row within its shard key value. It is stored in `rlock`, so it must never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RowHash(pub u32);

impl RowHash {
    /// Hashes the [canonical text](crate::hash::canonical_text) of a primary key.
    pub fn of(table: TableId, canonical_text: &[u8]) -> Self {
        let mut hasher = crc32fast::Hasher::new();
        hasher.update(&table.0.to_be_bytes());
        hasher.update(canonical_text);
        Self(hasher.finalize())
    }
}

/// What a statement does with a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowAccess<'a> {
    /// Reads it, with or without a lock.
    Read,
    /// Inserts it, and fails on a duplicate key.
    Insert,
    /// Assigns the columns with these indexes.
    Update(&'a [usize]),
    /// Deletes it.
    Delete,
    /// Inserts, replaces or updates it in an unknown way.
    Any,
}

impl Catalog {
    /// Returns the scope of a statement that accesses no other table.
    pub fn lock_scope(&self, table: &Table, access: RowAccess<'_>) -> LockScope<()> {
        if table.sharding().is_none() {
            return LockScope::Key;
        }
        let (is_independent, is_local) = match access {
            RowAccess::Read => (true, true),
            _ => match self.referenced_columns(table).filter(|_| table.triggers().is_empty()) {
                Some(referenced) => (
                    is_independent(table, access, &referenced),
                    referenced.is_empty() || access == RowAccess::Insert,
                ),
                None => return LockScope::KeyAndRows,
            },
        };
        match (table.has_one_row_per_key(), is_independent) {
            (true, _) if is_independent || is_local => LockScope::Key,
            (false, true) => LockScope::Row(()),
            // A parent row is deleted only under its key's lock.
            (false, false) if access == RowAccess::Insert => LockScope::Key,
            (true | false, _) => LockScope::KeyAndRows,
        }
    }

    /// Returns the columns that foreign keys reference; `None` until all foreign keys are known.
    fn referenced_columns(&self, table: &Table) -> Option<Vec<&String>> {
        let keys = self.tables().flat_map(|child| child.foreign_keys());
        let keys = keys.filter(|key| key.references(table));
        self.has_all_details().then(|| keys.flat_map(|key| &key.parent_columns).collect())
    }
}

impl Table {
    /// Whether rows conflict on the primary key only if their values are equal. They do not with a
    /// prefix, or `WITHOUT OVERLAPS`, of which the catalog shows only the period's two columns.
    pub fn has_exact_primary_key(&self) -> bool {
        let mut prefixes = self.details.iter().flat_map(|it| &it.constraints.prefixes);
        let type_of = |name: &String| self.column(name).map(Column::type_name);
        let may_have_period = matches!(self.primary_key(), [_, .., end, start]
            if type_of(end) == type_of(start) && matches!(type_of(end), Some("date" | "datetime" | "timestamp")));
        !may_have_period && !prefixes.any(|(name, _)| name == "PRIMARY")
    }

    /// Whether a lock key identifies one row, so that the table's rows need no locks of their own.
    pub fn has_one_row_per_key(&self) -> bool {
        let Some(sharding) = self.sharding() else { return true };
        let is_in_shard_key = |name: &String| {
            self.column_index(name).is_some_and(|index| sharding.key_columns.contains(&index))
        };
        !self.primary_key().is_empty() && self.primary_key().iter().all(is_in_shard_key)
    }
}

/// Whether a change and its compensation leave all other rows free to change.
fn is_independent(table: &Table, access: RowAccess<'_>, referenced: &[&String]) -> bool {
    let unique = table.unique_keys.iter().flat_map(|key| &key.columns);
    let foreign = table.foreign_keys().iter().flat_map(|key| &key.columns);
    let names = unique.chain(foreign).chain(referenced.iter().copied()).map(String::as_str);
    let mut constrained = names.chain(table.key_column_names()).map(|it| table.column_index(it));
    let has_prefix = table.details.as_ref().is_some_and(|it| !it.constraints.prefixes.is_empty());
    let has_only_primary_key = table.unique_keys.len() == 1
        && table.foreign_keys().is_empty()
        && referenced.is_empty()
        && !has_prefix;
    let mut keeps = |assigned: &[usize]| {
        constrained.all(|index| {
            index.is_some_and(|at| !assigned.contains(&at) && !may_change(&table.columns[at]))
        })
    };
    match access {
        RowAccess::Read => true,
        // Its compensation deletes the row, which only a child row can prevent.
        RowAccess::Insert => referenced.is_empty(),
        RowAccess::Update(assigned) => keeps(assigned),
        RowAccess::Delete => has_only_primary_key,
        RowAccess::Any => has_only_primary_key && keeps(&[]),
    }
}

/// Whether an update may change a column without assigning it. The catalog omits `ON UPDATE`.
fn may_change(column: &Column) -> bool {
    column.generated
        || ["datetime", "timestamp"].iter().any(|it| column.column_type.starts_with(it))
}
