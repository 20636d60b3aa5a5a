//! What a backup says of itself: which moment it is, which tables there are, and what every file must hold.

use super::content::Content;
use serde::{Deserialize, Serialize};

/// The newest version of the form: from 2 on rows may be encrypted.
pub const FORMAT: u32 = 2;

/// A backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// The version of the form.
    pub format: u32,
    /// The backup's name.
    pub id: String,
    /// The cluster.
    pub cluster: String,
    /// The version of Shardline that wrote it.
    pub version: String,
    /// The moment, in seconds since 1970.
    pub moment_unix_s: u64,
    /// The catalog's version at that moment.
    pub epoch: u64,
    /// The shards that there were, the oldest first.
    pub shards: Vec<String>,
    /// The databases.
    pub databases: Vec<DatabaseEntry>,
    /// The tables, in the order in which they were made.
    pub tables: Vec<TableEntry>,
    /// Views and stored programs of the servers.
    pub definitions: Vec<DefinitionEntry>,
    /// Rules for new tables.
    pub rules: Vec<RuleEntry>,
    /// Clients' accounts, without anything secret.
    pub users: Vec<String>,
    /// Accounts, users of the console, and how the cluster is set: in a file of its own, since there are hashes in it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub configuration: Option<PartEntry>,
    /// Public keys that its rows are encrypted for; none where they are not.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub recipients: Vec<String>,
}

/// A database.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatabaseEntry {
    /// Its name.
    pub name: String,
    /// The statement that makes it.
    pub create: String,
}

/// A table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableEntry {
    /// Its database.
    pub database: String,
    /// Its name.
    pub name: String,
    /// The statement that makes it.
    pub create: String,
    /// How it is spread; None where that is what is usual.
    pub clause: Option<String>,
    /// The columns of a row, in the order of the files.
    pub columns: Vec<String>,
    /// From here on the cluster gives out numbers for its AUTO_INCREMENT column.
    pub next_id: Option<u64>,
    /// Indexes over all shards.
    pub global_indexes: Vec<GlobalIndexEntry>,
    /// Its rows.
    pub content: Content,
    /// Its files.
    pub parts: Vec<PartEntry>,
}

impl TableEntry {
    /// `database.table`.
    pub fn full_name(&self) -> String {
        format!("{}.{}", self.database, self.name)
    }
}

/// An index over all shards.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GlobalIndexEntry {
    /// Its name.
    pub name: String,
    /// Its columns.
    pub columns: Vec<String>,
    /// Several rows may have the same values.
    #[serde(default)]
    pub repeats: bool,
}

/// A file with rows of one table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartEntry {
    /// Its name in the backup's folder.
    pub file: String,
    /// Its length.
    pub bytes: u64,
    /// The length of its text.
    pub text_bytes: u64,
    /// SHA-256 of the file, in hexadecimal digits.
    pub sha256: String,
    /// Its rows.
    pub content: Content,
}

/// A view or a stored program.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DefinitionEntry {
    /// `VIEW`, `PROCEDURE` ...
    pub kind: String,
    /// Its database.
    pub database: String,
    /// Its name.
    pub name: String,
    /// The statement that makes it.
    pub create: String,
}

/// A rule for tables that are made without a clause.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleEntry {
    /// The database, or a pattern.
    pub database: String,
    /// The table, or a pattern.
    pub table: String,
    /// The clause.
    pub clause: String,
}

impl Manifest {
    /// Rows of all tables.
    pub fn rows(&self) -> u64 {
        self.tables.iter().map(|table| table.content.rows).sum()
    }

    /// All files with their tables.
    pub fn parts(&self) -> impl Iterator<Item = (&TableEntry, &PartEntry)> {
        self.tables.iter().flat_map(|table| table.parts.iter().map(move |part| (table, part)))
    }

    /// The length of all files.
    pub fn bytes(&self) -> u64 {
        self.parts().map(|(_, part)| part.bytes).sum()
    }
}
