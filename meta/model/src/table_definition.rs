//! The table definition and distribution that CREATE TABLE declares, with shard names resolved and
//! bounds in canonical form. The router parses the syntax.

use crate::{
    catalog::{Column, UniqueKey},
    definer::Definer,
    id::ShardId,
    key::Key,
    placement::RangeUnit,
    version::Since,
};
use serde::{Deserialize, Serialize};

/// A new table, as the servers describe it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TableDefinition {
    /// The database name.
    pub database: String,
    /// The table name.
    pub name: String,
    /// Columns in order.
    pub columns: Vec<Column>,
    /// The primary key first (if any), then the other unique keys.
    pub unique_keys: Vec<UniqueKey>,
    /// Index into `columns` of the AUTO_INCREMENT column.
    pub auto_increment: Option<usize>,
    /// The SELECT of a view, as in [`crate::catalog::Table::view`].
    pub view: Option<String>,
    /// A view's definer, as in [`crate::catalog::Table::definer`].
    #[serde(default, with = "Since::<3>")]
    pub definer: Option<Definer>,
}

/// How a new table is distributed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum TableSharding {
    /// `SHARD BY ..`.
    Sharded {
        /// The shard-key columns, in order.
        columns: Vec<String>,
        /// The sharding function.
        function: ShardingFunction,
        /// `COLOCATE (table)`: the table whose placement is shared.
        colocate: Option<ColocateWith>,
    },
    /// `BROADCAST`.
    Broadcast,
    /// `SINGLE`: all rows on one shard.
    Single {
        /// The shard; `None` for the database's home shard.
        shard: Option<ShardId>,
    },
}

/// The table named in a COLOCATE clause.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ColocateWith {
    /// The database name.
    pub database: String,
    /// The table name.
    pub table: String,
}

/// The sharding function of a new table.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ShardingFunction {
    /// Hash slots, distributed evenly over all shards that accept data.
    Hash,
    /// Key ranges. If empty, the home shard owns all keys, or COLOCATE supplies the ranges.
    Range {
        /// The ranges, in ascending order.
        units: Vec<RangeUnit>,
    },
    /// Value lists. With neither units nor a default, the home shard owns all keys.
    List {
        /// Sets of keys and their owners.
        units: Vec<ListUnit>,
        /// Owner of every other key.
        default: Option<ShardId>,
    },
}

/// `VALUES IN (..) ON shard`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ListUnit {
    /// The listed keys.
    pub keys: Vec<Key>,
    /// The shard that owns the keys.
    pub shard: ShardId,
}
