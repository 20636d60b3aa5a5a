//! Catalog state of an online schema change that copies a table. Each shard fills a shadow table
//! with the new definition, and all shards rename it into place in one cutover. The change goes
//! through the states of a [`crate::moves::UnitMove`], and the rebalancer drives it.

use crate::{
    catalog::{Catalog, Table},
    change::Change,
    id::TableId,
    moves::DesiredState,
    schema::SchemaChange,
    sql::{quote_identifier, quote_qualified},
    swap::INTERNAL_DATABASE,
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, sync::Arc};

/// How servers print the functions that read the time of a statement.
pub const CLOCK_FUNCTIONS: [&str; 6] =
    ["curdate(", "curtime(", "current_", "now(", "utc_", "unix_timestamp("];

/// How to build a shadow table and keep it current.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Shadow {
    /// The table to change.
    pub table: TableId,
    /// The prefix of the two table names in the internal database; never reused.
    pub prefix: String,
    /// The client's statement, redirected to the shadow table, in the session's character set.
    pub alter: Vec<u8>,
    /// The `sql_mode` under which values are converted.
    pub sql_mode: String,
    /// How rows get from the old definition to the new one.
    pub forward: RowMapping,
    /// How they get back after the cutover; `None` if the change cannot be reverted.
    pub reverse: Option<RowMapping>,
    /// The catalog changes of a revert.
    pub reverse_changes: Vec<Change>,
    /// How far the job runs without operator action.
    pub wish: DesiredState,
}

/// How the rows of a source table become the rows of a target table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowMapping {
    /// The copied columns, as (source, target).
    pub columns: Vec<(String, String)>,
    /// Target columns with neither a source nor a default, each with a literal.
    pub constants: Vec<(String, String)>,
    /// Target columns without a source, whose values survive when a row is copied again.
    pub kept: Vec<String>,
    /// The columns that find a row's copy. They begin with the source's primary key.
    pub identity: Vec<IdentityColumn>,
}

/// A column whose distinct values stay distinct in the target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdentityColumn {
    /// Its name in the source.
    pub source: String,
    /// Its name in the target.
    pub target: String,
    /// Its collation in the target, if the source has another one.
    pub collation: Option<String>,
}

/// One of the two definitions of a table that is being copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Version {
    /// The definition before the change.
    Old,
    /// The definition after it.
    New,
}

impl Version {
    /// Returns the name that this version has in the internal database while it is not in use.
    pub fn name(self, prefix: &str) -> String {
        match self {
            Version::Old => format!("{prefix}_old"),
            Version::New => format!("{prefix}_new"),
        }
    }
}

/// How the server's own ALTER TABLE would make a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Algorithm {
    /// It keeps the stored values as they are, and does not check them.
    InPlace,
    /// It converts, computes and checks each row.
    Copy,
}

impl Algorithm {
    /// The comment with which [`Shadow::alter`] begins. Earlier releases write none.
    pub fn mark(self) -> &'static [u8] {
        match self {
            Self::InPlace => b"/* in place */ ",
            Self::Copy => b"/* by copy */ ",
        }
    }
}

impl Shadow {
    /// Returns the algorithm that [`Self::alter`] is marked with.
    pub fn algorithm(&self) -> Option<Algorithm> {
        [Algorithm::InPlace, Algorithm::Copy]
            .into_iter()
            .find(|it| self.alter.starts_with(it.mark()))
    }

    /// Returns the quoted, qualified form of [`Version::name`].
    pub fn sql_name(&self, version: Version) -> String {
        quote_qualified(INTERNAL_DATABASE, &version.name(&self.prefix))
    }
}

impl SchemaChange {
    /// Whether it must not run while the tables of `swap` are renamed. It may change one of them, or its
    /// foreign key could end up referencing the table that is renamed away.
    pub fn may_disturb(&self, swap: &SchemaChange) -> bool {
        let is_word = |word: &[u8]| word.eq_ignore_ascii_case(b"REFERENCES");
        self.id != swap.id
            && (!self.tables.is_disjoint(&swap.tables)
                || self.work.forward.windows("REFERENCES".len()).any(is_word))
    }
}

impl Catalog {
    /// Returns the schema change that is copying a table, or holds it for a cutover.
    pub fn shadow_of(&self, table: TableId) -> Option<&Arc<SchemaChange>> {
        let mut changes = self.schema_changes.values();
        changes.find(|one| one.work.shadow.is_some() && one.tables.contains(&table))
    }

    /// Returns a shadow copy whose tables are being renamed, so that the shards may differ.
    pub fn swapping(&self) -> Option<&Arc<SchemaChange>> {
        let mut changes = self.schema_changes.values();
        changes.find(|one| one.work.shadow.is_some() && one.stage.is_running())
    }

    /// Returns what must not be used while a table is swapped: the table, its child tables, the
    /// tables whose cascades or checks reach it, and the views of all these. An index table is
    /// used through its base table.
    pub fn tables_of_swap(&self, table: &Arc<Table>) -> BTreeSet<TableId> {
        let index = self.global_indexes.get(&table.id);
        if let Some(base) = index.and_then(|index| self.table_by_id(index.of)) {
            return self.tables_of_swap(base).into_iter().chain([table.id]).collect();
        }
        let (mut found, mut open) = (vec![table.clone()], vec![table.clone()]);
        while let Some(child) = open.pop() {
            for parent in child.foreign_keys().iter().filter_map(|key| self.parent_of(key)) {
                if found.iter().all(|known| known.id != parent.id) {
                    found.push(parent.clone());
                    open.push(parent.clone());
                }
            }
        }
        found.extend(self.children_of(table).into_iter().map(|(child, _)| child.clone()));
        let mut ids: BTreeSet<TableId> = found.iter().map(|table| table.id).collect();
        while let Some(used) = found.pop() {
            let name = quote_identifier(&used.name);
            let uses = |view: &&Arc<Table>| view.view.as_ref().is_some_and(|it| it.contains(&name));
            found.extend(self.tables().filter(uses).filter(|view| ids.insert(view.id)).cloned());
        }
        ids
    }
}
