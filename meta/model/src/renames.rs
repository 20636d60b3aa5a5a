//! The names that an ALTER TABLE changes within a table. The shard key and the global indexes follow
//! them, which two definitions alone would not allow.

use crate::{catalog::Table, global_index::GlobalIndex, version::ClusterVersion};
use serde::{Deserialize, Serialize};

/// From this version, the columns of shard keys and global indexes can be renamed, and a global
/// index survives a type change of its columns.
pub const KEY_CHANGES_VERSION: ClusterVersion = ClusterVersion(7);

/// Names as (old, new). All apply at once, so two names can be swapped.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Renames {
    /// The table's columns.
    pub columns: Vec<(String, String)>,
    /// Its global indexes.
    pub global_indexes: Vec<(String, String)>,
}

fn rename(renames: &[(String, String)], name: &mut String) {
    if let Some((_, new)) = renames.iter().find(|(old, _)| old.eq_ignore_ascii_case(name)) {
        name.clone_from(new);
    }
}

impl Renames {
    /// Returns the table with its columns renamed. The shard key refers to them by position.
    pub fn table(&self, table: &Table) -> Table {
        let mut table = table.clone();
        let columns = table.columns.iter_mut().map(|column| &mut column.name);
        let keys = table.unique_keys.iter_mut().flat_map(|key| &mut key.columns);
        columns.chain(keys).for_each(|name| rename(&self.columns, name));
        table
    }

    /// Returns a global index of the table under the new names.
    pub fn global_index(&self, index: &GlobalIndex) -> GlobalIndex {
        let mut index = index.clone();
        rename(&self.global_indexes, &mut index.name);
        let columns = index.columns.iter_mut().chain(&mut index.kept);
        columns.for_each(|name| rename(&self.columns, name));
        index
    }
}
