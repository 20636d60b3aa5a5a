//! The tables of a schema, as far as they matter for sharding. `ddl` builds them from statements.

mod column;
mod ddl;
mod definition;

pub(crate) use column::{Column, TypeFamily};
pub(crate) use shardline_syntax::ddl::IndexKind;

use crate::{error::AdviseError, statement::Access, table_name::TableName};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of tables and views, which is the number of rules that a catalog holds.
pub const TABLES_MAX: usize = 10_000;
/// Maximum size of all definitions together, in bytes of SQL.
const DEFINITION_BYTES_MAX: usize = 64 << 20;
/// The servers' own databases, and Shardline's.
const SYSTEM_DATABASES: [&str; 5] =
    ["mysql", "sys", "information_schema", "performance_schema", "_shardline"];

/// The tables, triggers and views that a series of statements defines.
#[derive(Debug, Default)]
pub struct Schema {
    pub(crate) tables: BTreeMap<TableName, Table>,
    pub(crate) views: BTreeMap<TableName, Access>,
    /// The database that `USE` selected last.
    current: String,
    definition_bytes: usize,
}

/// One base table.
#[derive(Clone, Debug, Default)]
pub(crate) struct Table {
    pub(crate) columns: Vec<Column>,
    pub(crate) indexes: Vec<Index>,
    pub(crate) foreign_keys: Vec<ForeignKey>,
    pub(crate) triggers: Vec<Trigger>,
    /// The storage engine in lower case; `None` is the default, InnoDB.
    pub(crate) engine: Option<String>,
    /// The default collation, or else the default character set; empty if it is inherited.
    pub(crate) collation: String,
    pub(crate) is_system_versioned: bool,
    /// Whether the definition has a sharding clause of its own.
    pub(crate) has_sharding_clause: bool,
    /// The `AUTO_INCREMENT` table option, which estimates the rows of a dump without data.
    pub(crate) next_id: Option<u64>,
    pub(crate) rows: u64,
    pub(crate) bytes: u64,
}

/// An index. Its parts that are expressions have an empty name.
#[derive(Clone, Debug)]
pub(crate) struct Index {
    pub(crate) name: String,
    pub(crate) kind: IndexKind,
    pub(crate) columns: Vec<String>,
    /// The columns of which only a prefix is indexed.
    pub(crate) prefixed: Vec<String>,
}

#[derive(Clone, Debug)]
pub(crate) struct ForeignKey {
    /// The constraint's name; empty if it has none.
    pub(crate) name: String,
    pub(crate) columns: Vec<String>,
    pub(crate) parent: TableName,
    /// The referenced columns; empty for the parent's primary key.
    pub(crate) parent_columns: Vec<String>,
}

#[derive(Clone, Debug)]
pub(crate) struct Trigger {
    pub(crate) name: String,
    /// The names in the body that may be tables.
    pub(crate) tables: Vec<TableName>,
}

impl Schema {
    /// Selects the database of the statements that follow.
    pub fn use_database(&mut self, database: &str) {
        database.clone_into(&mut self.current);
    }

    /// Records a table's size as its server estimates it.
    pub fn set_size(&mut self, name: &TableName, rows: u64, bytes: u64) {
        if let Some(table) = self.tables.get_mut(name) {
            (table.rows, table.bytes) = (rows, bytes);
        }
    }

    /// Drops the tables of the system databases and, if one is `wanted`, of all other databases.
    pub(crate) fn select(&mut self, wanted: Option<&str>) -> Result<(), AdviseError> {
        self.tables.retain(|name, _| !SYSTEM_DATABASES.contains(&name.database.as_str()));
        if self.tables.is_empty() {
            return Err(AdviseError::NoTables);
        }
        let Some(wanted) = wanted else { return Ok(()) };
        let found: BTreeSet<&str> = self.tables.keys().map(|name| &*name.database).collect();
        if !found.contains(wanted) {
            let found = found.into_iter().take(20).collect::<Vec<_>>().join(", ");
            return Err(AdviseError::NoDatabase { wanted: wanted.to_owned(), found });
        }
        self.tables.retain(|name, _| name.database == wanted);
        Ok(())
    }
}

impl Table {
    /// Finds a column. Column names ignore case.
    pub(crate) fn position(&self, name: &str) -> Option<usize> {
        self.columns.iter().position(|column| same_name(&column.name, name))
    }

    pub(crate) fn primary_key(&self) -> Option<&Index> {
        self.indexes.iter().find(|index| index.kind == IndexKind::Primary)
    }

    /// Returns the primary key and the unique keys.
    pub(crate) fn unique_keys(&self) -> impl Iterator<Item = &Index> {
        let is_unique =
            |index: &&Index| matches!(index.kind, IndexKind::Primary | IndexKind::Unique);
        self.indexes.iter().filter(is_unique)
    }

    /// Returns the column of a primary key that has only one.
    pub(crate) fn id_column(&self) -> Option<usize> {
        match self.primary_key()?.columns.as_slice() {
            [only] => self.position(only),
            _ => None,
        }
    }

    pub(crate) fn is_innodb(&self) -> bool {
        self.engine.as_ref().is_none_or(|engine| engine == "innodb")
    }
}

impl Index {
    /// Whether the index has the whole of this column.
    pub(crate) fn contains(&self, column: &str) -> bool {
        let is_it = |name: &String| same_name(name, column);
        self.columns.iter().any(is_it) && !self.prefixed.iter().any(is_it)
    }

    pub(crate) fn starts_with(&self, column: &str) -> bool {
        self.columns.first().is_some_and(|name| same_name(name, column))
    }
}

/// Compares the names of columns, indexes or constraints.
pub(crate) fn same_name(left: &str, right: &str) -> bool {
    left.eq_ignore_ascii_case(right)
        || (!left.is_ascii() && left.to_lowercase() == right.to_lowercase())
}
