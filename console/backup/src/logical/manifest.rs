//! The backup manifest: the snapshot time, the schema, and the expected content of every file.

use super::checksum::RowChecksum;
use serde::{Deserialize, Serialize};
pub use shardline_codec::object::{DefinitionEntry, ObjectSettings};
use shardline_codec::{default_collations::DefaultCollations, stopwords::Stopwords};
use shardline_syntax::ddl::ShownTable;

/// The current backup format version. Version 2 added encryption, and version 3 the accounts and
/// policies of cluster version 10. Version 4 has text in its own character set, stored generated
/// columns, row history, and the settings of stored programs.
pub const FORMAT: u32 = 4;

/// The description of one backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// Backup format version.
    pub format: u32,
    /// Backup id.
    pub id: String,
    /// Cluster name.
    pub cluster: String,
    /// The version of Shardline that wrote it.
    pub version: String,
    /// Time of the snapshot, in Unix seconds.
    pub moment_unix_s: u64,
    /// Catalog epoch at the snapshot.
    pub epoch: u64,
    /// Shard names at the snapshot, oldest first.
    pub shards: Vec<String>,
    /// The databases in the backup.
    pub databases: Vec<DatabaseEntry>,
    /// The tables, in creation order.
    pub tables: Vec<TableEntry>,
    /// Views and stored programs. Triggers are in firing order.
    pub definitions: Vec<DefinitionEntry>,
    /// Rules for new tables.
    pub rules: Vec<RuleEntry>,
    /// Names of the SQL accounts, without credentials.
    pub users: Vec<String>,
    /// The file with accounts, console users and settings; separate because it has password hashes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub configuration: Option<PartEntry>,
    /// Public keys that the rows are encrypted to; empty if the backup is not encrypted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub recipients: Vec<String>,
    /// Whether the shards ran MariaDB. Like the next fields, it is stored with the server settings.
    #[serde(skip)]
    pub is_mariadb: bool,
    /// The shards' default collations; none in the backups of earlier releases.
    #[serde(skip)]
    pub default_collations: DefaultCollations,
    /// The lowercase names of its functions that the shards also had built in.
    #[serde(skip)]
    pub hidden_functions: std::collections::BTreeSet<String>,
    /// Their other settings that affect results.
    #[serde(skip)]
    pub result_settings: shardline_model::result_settings::ResultSettings,
}

/// A database in a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatabaseEntry {
    /// Database name.
    pub name: String,
    /// The `CREATE DATABASE` statement.
    pub create: String,
}

/// A table in a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableEntry {
    /// Database name.
    pub database: String,
    /// Table name.
    pub name: String,
    /// The `CREATE TABLE` statement.
    pub create: String,
    /// The distribution clause; `None` for the default distribution.
    pub clause: Option<String>,
    /// Column names, in the order used in the data files.
    pub columns: Vec<String>,
    /// Whether the files have all versions of each row. The last two `columns` are then its period.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub history: bool,
    /// The stored generated columns, whose values end each row as a comment.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub generated: Vec<String>,
    /// The next AUTO_INCREMENT value that the cluster would allocate.
    pub next_id: Option<u64>,
    /// The table's global indexes.
    pub global_indexes: Vec<GlobalIndexEntry>,
    /// Row count and checksum of the whole table.
    pub content: RowChecksum,
    /// The table's data files.
    pub parts: Vec<PartEntry>,
    /// Those of its full-text indexes. They are stored with the server settings.
    #[serde(skip)]
    pub stopwords: Option<Stopwords>,
}

impl TableEntry {
    /// Parses its `CREATE TABLE`.
    pub(super) fn definition(&self) -> ShownTable<'_> {
        ShownTable::parse(&self.create)
    }

    /// The number of `columns` before those of the period.
    pub(super) fn period_at(&self) -> usize {
        self.columns.len().saturating_sub(if self.history { 2 } else { 0 })
    }

    /// The qualified name, `database.table`.
    pub fn full_name(&self) -> String {
        format!("{}.{}", self.database, self.name)
    }
}

/// A global index of a table in a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GlobalIndexEntry {
    /// Index name.
    pub name: String,
    /// The indexed columns.
    pub columns: Vec<String>,
    /// Whether the index is non-unique.
    #[serde(default)]
    pub repeats: bool,
}

/// A data file with rows of one table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartEntry {
    /// File name within the backup directory.
    pub file: String,
    /// File size, in bytes.
    pub bytes: u64,
    /// Uncompressed size, in bytes.
    pub text_bytes: u64,
    /// SHA-256 of the file, in hexadecimal.
    pub sha256: String,
    /// Row count and checksum of the file.
    pub content: RowChecksum,
}

/// A rule for tables that are created without a distribution clause.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleEntry {
    /// Database name or pattern.
    pub database: String,
    /// Table name or pattern.
    pub table: String,
    /// The distribution clause to apply.
    pub clause: String,
}

impl Manifest {
    /// Whether it has format 4 or a later one.
    pub(super) fn is_exact(&self) -> bool {
        self.format >= 4
    }

    pub(super) fn database_names(&self) -> Vec<String> {
        self.databases.iter().map(|database| database.name.clone()).collect()
    }

    /// Total number of rows in all tables.
    pub fn rows(&self) -> u64 {
        self.tables.iter().map(|table| table.content.rows).sum()
    }

    /// Iterates over all data files with their tables.
    pub fn parts(&self) -> impl Iterator<Item = (&TableEntry, &PartEntry)> {
        self.tables.iter().flat_map(|table| table.parts.iter().map(move |part| (table, part)))
    }

    /// Total size of all data files, in bytes.
    pub fn bytes(&self) -> u64 {
        self.parts().map(|(_, part)| part.bytes).sum()
    }
}
