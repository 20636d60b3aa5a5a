//! Global secondary indexes: cluster-managed tables, sharded by the indexed columns, that store the
//! primary key and shard key of each base table row. They store no shard ids, so rows can move.

use crate::{
    catalog::{Catalog, Column, Table, UniqueKey},
    id::TableId,
    key::KeyType,
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Maximum number of global indexes per table.
pub const GLOBAL_INDEXES_MAX: usize = 16;

/// A global secondary index.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GlobalIndex {
    /// The index table: columns `k1`, `k2`, ... for `columns`, then `p1`, `p2`, ... for `kept`.
    pub table: TableId,
    /// The base table.
    pub of: TableId,
    /// The index name.
    pub name: String,
    /// Whether the index is unique.
    pub unique: bool,
    /// The indexed columns. Rows with a NULL in any of them have no index entry.
    pub columns: Vec<String>,
    /// The base table's primary key and shard key columns, without duplicates.
    pub kept: Vec<String>,
    /// Whether the backfill is running: the index receives all new changes but may lack old rows.
    pub filling: bool,
}

impl GlobalIndex {
    /// Returns (base column, index table column) pairs, indexed columns first.
    pub fn pairs(&self) -> impl Iterator<Item = (&String, String)> {
        let keys = self.columns.iter().enumerate().map(|(at, name)| (name, format!("k{}", at + 1)));
        let kept = self.kept.iter().enumerate().map(|(at, name)| (name, format!("p{}", at + 1)));
        keys.chain(kept)
    }

    /// Returns the index as a unique key of the base table.
    pub fn key(&self) -> UniqueKey {
        UniqueKey { name: self.name.clone(), columns: self.columns.clone() }
    }

    /// Whether uniqueness holds for all rows: the index is unique and fully backfilled.
    pub fn enforces_uniqueness(&self) -> bool {
        self.unique && !self.filling
    }

    /// Returns how many leading columns identify a row's entry. A backfill may have duplicates.
    pub fn identifying_column_count(&self) -> usize {
        match self.enforces_uniqueness() {
            true => self.columns.len(),
            false => self.columns.len() + self.kept.len(),
        }
    }

    /// Returns the primary key columns of the index table.
    pub fn primary_key(&self) -> Vec<String> {
        let all =
            if self.unique { self.columns.len() } else { self.columns.len() + self.kept.len() };
        self.pairs().take(all).map(|(_, name)| name).collect()
    }
}

/// Returns the key columns that a global index stores per row; `None` without a primary key.
pub fn row_locator_columns(table: &Table) -> Option<Vec<String>> {
    let primary = table.unique_keys.first().filter(|key| key.name == "PRIMARY")?;
    let mut kept = primary.columns.clone();
    for name in table.key_column_names() {
        if !kept.iter().any(|one| one.eq_ignore_ascii_case(name)) {
            kept.push(name.to_owned());
        }
    }
    Some(kept)
}

/// Whether a column can be in a global index, whose placement must compare its values.
pub fn can_be_indexed(column: &Column) -> bool {
    let kind = column.column_type.split(|letter: char| !letter.is_ascii_alphanumeric()).next();
    kind != Some("timestamp")
        && !column.generated
        && KeyType::of_column(&Column { nullable: false, ..column.clone() }).is_ok()
}

impl Catalog {
    /// Returns the global indexes of a table.
    pub fn global_indexes_of(&self, table: TableId) -> impl Iterator<Item = &Arc<GlobalIndex>> {
        self.global_indexes.values().filter(move |index| index.of == table)
    }

    /// Returns the table's global indexes that are unique and fully backfilled.
    pub fn unique_global_indexes(&self, table: TableId) -> impl Iterator<Item = &Arc<GlobalIndex>> {
        self.global_indexes_of(table).filter(|index| index.enforces_uniqueness())
    }

    /// Looks up a table's global index by case-insensitive name.
    pub fn global_index(&self, table: &Table, name: &str) -> Option<&Arc<GlobalIndex>> {
        self.global_indexes_of(table.id).find(|index| index.name.eq_ignore_ascii_case(name))
    }

    /// Whether the table is the index table of a global index.
    pub fn is_global_index(&self, table: TableId) -> bool {
        self.global_indexes.contains_key(&table)
    }
}
