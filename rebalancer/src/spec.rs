//! The specification of a move: its rows, tables, source and target. The caller builds this plain
//! data from the catalog, and it must be identical after a restart.

use crate::state::Direction;
use shardline_model::{
    key::KeyType,
    placement::Units,
    reshard::{RowOwner, RowRoute},
};
use shardline_mysql::account::Endpoint;

/// Maximum length of a move id or owner name, in bytes.
pub const NAME_MAX: usize = 64;
/// Maximum number of tables in a move.
pub const TABLES_MAX: usize = shardline_model::change::TABLES_MAX;

/// A table whose rows move.
#[derive(Clone, Debug, PartialEq)]
pub struct TableSpec {
    /// Database name.
    pub database: String,
    /// Table name.
    pub table: String,
    /// The shard key columns, in order.
    pub key_columns: Vec<String>,
    /// The types of the shard key.
    pub key_types: Vec<KeyType>,
    /// The rows to move.
    pub units: MovedRows,
    /// Whether the proxies know its foreign keys, and so enforce them and run their cascades while
    /// its rows move.
    pub proxies_enforce_keys: bool,
}

impl TableSpec {
    /// `database.table`.
    pub fn full_name(&self) -> String {
        format!("{}.{}", self.database, self.table)
    }
}

/// The rows that a move transfers.
#[derive(Clone, Debug, PartialEq)]
pub enum MovedRows {
    /// The rows in some units of one placement.
    Units(Vec<Units>),
    /// Every row.
    All,
    /// The rows whose owner changes in a reshard. The key is the old and new shard key combined.
    Crossing(RowRoute),
}

impl From<Units> for MovedRows {
    fn from(units: Units) -> Self {
        MovedRows::Units(vec![units])
    }
}

/// The specification of one move.
#[derive(Clone, Debug)]
pub struct MoveSpec {
    /// The move's id, at most [`NAME_MAX`] bytes; never reused.
    pub id: String,
    /// The current driver's unique name, at most [`NAME_MAX`] bytes. Once this owner has started,
    /// the servers reject the writes of any earlier one.
    pub owner: String,
    /// The tables, of any number of colocation groups.
    pub tables: Vec<TableSpec>,
    /// The server that currently owns the rows.
    pub source: Endpoint,
    /// The server that receives the rows.
    pub target: Endpoint,
}

impl MoveSpec {
    /// Whether rows must be transferred in `direction`. They need not be if the sending side is a
    /// broadcast table: every write already goes to all of its copies.
    pub fn needs_transfer(&self, direction: Direction) -> bool {
        self.tables.iter().any(|table| match (&table.units, direction) {
            (MovedRows::Units(_) | MovedRows::All, _) => true,
            (MovedRows::Crossing(crossing), Direction::Forward) => crossing.from != RowOwner::Every,
            (MovedRows::Crossing(crossing), Direction::Reverse) => crossing.to != RowOwner::Every,
        })
    }
}
