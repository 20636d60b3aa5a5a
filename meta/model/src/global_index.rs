//! Global secondary indexes: cluster-managed tables, sharded by the indexed columns, that store the
//! primary key and shard key of each base table row. They store no shard ids, so rows can move.

use crate::{
    catalog::{Catalog, Column, Table, UniqueKey},
    id::TableId,
    key::{CollatedType, KeyType},
    sql::quote_identifier,
    version::{Requires, Since},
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
    /// What the index stores of each indexed column; empty if it stores them all whole.
    #[serde(default, with = "Since::<4>")]
    pub parts: Vec<IndexPart>,
    /// How many of the last `kept` columns are outside the index table's primary key.
    #[serde(default, with = "Since::<4>")]
    pub unkeyed: usize,
}

/// What a global index stores of a column. Equal results mean equal keys on one server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IndexPart {
    /// The value.
    Whole,
    /// This many leading characters or bytes.
    Prefix(u32),
    /// The SHA-256 of the weight string of a prefix, or for 0 of the whole value.
    Digest(u32),
    /// A text that identifies the value, for types that have no fixed placement.
    Text,
    /// This many leading characters without trailing spaces, for `CHAR` with a NO PAD collation. A
    /// server pads such a prefix, so that the spaces do not count.
    TrimmedPrefix(Requires<11>, u32),
}

/// The longest string that a global index stores itself, in characters.
const STORED_CHARS_MAX: u32 = 768;

/// Whether the collation ignores trailing spaces.
fn pads(collation: &str) -> bool {
    !collation.contains("nopad") && !collation.contains("_0900_")
}

impl IndexPart {
    /// Chooses the form for a key part with a prefix length, or 0 for the whole column.
    pub fn of(column: &Column, prefix: u32) -> Self {
        let kind = column.type_name();
        let is_string = ["char", "binary", "text", "blob"].iter().any(|end| kind.ends_with(end));
        match KeyType::of_column(column) {
            _ if prefix > STORED_CHARS_MAX => Self::Digest(prefix),
            _ if prefix > 0 && kind == "char" && !column.collation.as_deref().is_none_or(pads) => {
                Self::TrimmedPrefix(Requires, prefix)
            }
            _ if prefix > 0 => Self::Prefix(prefix),
            Ok(KeyType::Enum(..) | KeyType::Timestamp(_)) => Self::Text,
            Ok(
                KeyType::Text { chars_max, .. }
                | KeyType::Collated(_, CollatedType { chars_max, .. }),
            ) if chars_max > STORED_CHARS_MAX
                && column.collation.as_deref().is_some_and(|name| name.starts_with("utf8mb4")) =>
            {
                Self::Digest(0)
            }
            Ok(_) => Self::Whole,
            Err(_) if is_string => Self::Digest(0),
            Err(_) => Self::Text,
        }
    }

    /// Returns the declared prefix length, or 0.
    pub fn prefix(self) -> u32 {
        match self {
            Self::Prefix(length) | Self::TrimmedPrefix(_, length) | Self::Digest(length) => length,
            Self::Whole | Self::Text => 0,
        }
    }

    /// Returns the type and collation of the index table's column.
    pub fn column_type(self, column: &Column) -> (String, Option<String>) {
        let collation = column.collation.clone();
        match self {
            Self::Whole => (column.column_type.clone(), collation),
            Self::Prefix(length) if collation.is_some() => {
                (format!("varchar({length})"), collation)
            }
            Self::Prefix(length) => (format!("varbinary({length})"), None),
            Self::TrimmedPrefix(_, length) => (format!("varchar({length})"), collation),
            Self::Digest(_) => ("binary(32)".to_owned(), None),
            Self::Text if column.type_name() == "enum" => ("varchar(255)".to_owned(), collation),
            Self::Text => ("varbinary(80)".to_owned(), None),
        }
    }

    /// Returns the SQL for the stored form of `value`, which is an expression for `column`.
    pub fn sql(self, column: &Column, value: &str) -> String {
        let cut = match self.prefix() {
            0 => value.to_owned(),
            length => format!("LEFT({value}, {length})"),
        };
        match (self, column.collation.as_deref(), column.type_name()) {
            (Self::TrimmedPrefix(..), ..) => format!("RTRIM({cut})"),
            (Self::Whole | Self::Prefix(_), ..) => cut,
            (Self::Digest(_), None, _) => format!("UNHEX(SHA2({cut}, 256))"),
            (Self::Digest(_), Some(name), _) => {
                let text = if pads(name) { format!("RTRIM({cut})") } else { cut };
                format!("UNHEX(SHA2(WEIGHT_STRING({text}), 256))")
            }
            (Self::Text, _, "enum") => format!("CONCAT({value})"),
            (Self::Text, _, kind) => {
                let number = match kind {
                    "timestamp" => format!("UNIX_TIMESTAMP({value})"),
                    "float" | "double" => format!("{value} + 0e0"),
                    "set" | "bit" => format!("CAST({value} AS UNSIGNED)"),
                    _ => value.to_owned(),
                };
                format!("CAST(CAST({number} AS CHAR CHARACTER SET ascii) AS BINARY)")
            }
        }
    }
}

impl GlobalIndex {
    /// Returns (base column, index table column) pairs, indexed columns first.
    pub fn pairs(&self) -> impl Iterator<Item = (&String, String)> {
        let keys = self.columns.iter().enumerate().map(|(at, name)| (name, format!("k{}", at + 1)));
        let kept = self.kept.iter().enumerate().map(|(at, name)| (name, format!("p{}", at + 1)));
        keys.chain(kept)
    }

    /// Returns what the index table's column at this position stores.
    pub fn part(&self, position: usize) -> IndexPart {
        self.parts.get(position).copied().unwrap_or(IndexPart::Whole)
    }

    /// Whether it stores the values themselves, so that a statement's values can be looked up.
    pub fn is_whole(&self) -> bool {
        self.parts.is_empty()
    }

    /// Whether it enforces the primary key, which the shards have as a primary key too.
    pub fn is_primary(&self) -> bool {
        self.name == "PRIMARY"
    }

    /// Returns the index table's columns, each with the SQL for its value in a base table row.
    /// `prefix` qualifies the base table's columns.
    pub fn entry(&self, table: &Table, prefix: &str) -> Option<Vec<(Column, String)>> {
        let each = self.pairs().enumerate().map(|(at, (source, name))| {
            let (source, part) = (table.column(source)?, self.part(at));
            let (column_type, collation) = part.column_type(source);
            let nullable = source.nullable && at >= self.keyed_column_count();
            let (default, generated, invisible) = (None, false, false);
            let column =
                Column { name, column_type, collation, nullable, default, generated, invisible };
            Some((column, part.sql(source, &format!("{prefix}{}", quote_identifier(&source.name)))))
        });
        each.collect()
    }

    /// Returns the key's columns as in a key definition, with their prefix lengths.
    pub fn key_parts_sql(&self) -> String {
        let each = self.columns.iter().enumerate().map(|(at, name)| match self.part(at).prefix() {
            0 => quote_identifier(name),
            length => format!("{}({length})", quote_identifier(name)),
        });
        each.collect::<Vec<_>>().join(",")
    }

    /// Returns how many leading columns distinguish the entries of different rows.
    pub fn keyed_column_count(&self) -> usize {
        (self.columns.len() + self.kept.len()).saturating_sub(self.unkeyed)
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
            false => self.keyed_column_count(),
        }
    }

    /// Returns the primary key columns of the index table.
    pub fn primary_key(&self) -> Vec<String> {
        let all = if self.unique { self.columns.len() } else { self.keyed_column_count() };
        self.pairs().take(all).map(|(_, name)| name).collect()
    }
}

/// Returns the key columns that a global index stores per row: the primary key, then the rest of
/// `shard_key`. `None` without a primary key.
pub fn row_locator_columns(table: &Table, shard_key: &[&str]) -> Option<Vec<String>> {
    let mut kept = Some(table.primary_key().to_vec()).filter(|key| !key.is_empty())?;
    for name in shard_key {
        if !kept.iter().any(|one| one.eq_ignore_ascii_case(name)) {
            kept.push((*name).to_owned());
        }
    }
    Some(kept)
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
