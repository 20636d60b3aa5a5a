//! The recycle bin. The rows of a dropped or truncated table stay on their shards, under a name in
//! the internal database, until they are restored or purged.

use crate::{
    catalog::{Catalog, ColocationGroup, Table},
    global_index::GlobalIndex,
    id::ShardId,
    sql::quote_qualified,
    swap::{Attachments, INTERNAL_DATABASE},
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, sync::Arc};

/// Maximum number of tables in the bin. The oldest ones are purged from half of it on.
pub const RECYCLED_MAX: usize = 1_000;

/// The recycle bin's tables and limits.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct RecycleBin {
    /// The tables, oldest first.
    pub tables: Vec<Arc<RecycledTable>>,
    /// The limits.
    pub policy: RecyclePolicy,
}

/// How long, and up to which size, tables are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecyclePolicy {
    /// Hours until a table is purged; 0 disables the bin.
    pub keep_hours: u32,
    /// The oldest tables are purged while a shard's disk has less free space, in percent.
    pub free_percent_min: u8,
}

impl Default for RecyclePolicy {
    fn default() -> Self {
        Self { keep_hours: 24, free_percent_min: 15 }
    }
}

/// A table in the recycle bin.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RecycledTable {
    /// The entry's id, from the sequence of schema change ids.
    pub id: u64,
    /// Its name in the internal database.
    pub stored_as: String,
    /// The table as it was.
    pub table: Arc<Table>,
    /// Its colocation group as it was.
    pub group: Option<Arc<ColocationGroup>>,
    /// Its global indexes, which a restore rebuilds.
    pub indexes: Vec<Arc<GlobalIndex>>,
    /// Its own constraints and triggers.
    pub attachments: Attachments,
    /// The shards that have it.
    pub shards: BTreeSet<ShardId>,
    /// Its columns, keys and options, for shards that were added later.
    pub definition: String,
    /// Whether TRUNCATE, not DROP TABLE, put it here.
    pub was_truncated: bool,
    /// When that happened, in Unix seconds.
    pub since_unix_s: u64,
    /// Whether its rows are being deleted, so that it cannot be restored.
    pub is_purging: bool,
}

/// An update of the recycle bin.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum RecycleChange {
    /// Adds a table, and assigns its id.
    Put(Arc<RecycledTable>),
    /// Makes an entry a table again, in its database and with its former placement. Under another
    /// name it has no foreign keys or triggers.
    Restore(u64, String),
    /// Marks an entry as being purged.
    Purge(u64),
    /// Removes a purged entry.
    Forget(u64),
    /// Sets the limits.
    SetPolicy(RecyclePolicy),
}

impl RecycledTable {
    /// Returns the quoted, qualified name that it has on the shards.
    pub fn sql_name(&self) -> String {
        quote_qualified(INTERNAL_DATABASE, &self.stored_as)
    }
}

impl Catalog {
    /// Looks up an entry of the recycle bin.
    pub fn recycled(&self, id: u64) -> Option<&Arc<RecycledTable>> {
        self.recycle_bin.tables.iter().find(|one| one.id == id)
    }
}
