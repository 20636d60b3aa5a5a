//! Catalog lookups: tables, columns, shards and key types by name or id.

use crate::{
    catalog::{Catalog, ColocationGroup, Column, Shard, ShardStatus, Sharding, Table, TableKind},
    column_type::KeyTypeError,
    guard::GuardState,
    id::{GroupId, ShardId, TableId},
    key::KeyType,
    moves::UnitMove,
};
use std::sync::Arc;

impl Catalog {
    /// Looks up a table by its qualified name (case-sensitive, as on the servers).
    pub fn table(&self, database: &str, name: &str) -> Option<&Arc<Table>> {
        self.databases.get(database)?.tables.get(name)
    }

    /// Looks up a table by id, with a linear scan of all tables.
    pub fn table_by_id(&self, id: TableId) -> Option<&Arc<Table>> {
        self.tables().find(|table| table.id == id)
    }

    /// Returns all tables, ordered by database and name.
    pub fn tables(&self) -> impl Iterator<Item = &Arc<Table>> {
        self.databases.values().flat_map(|database| database.tables.values())
    }

    /// The name of a shard, or its id if the shard no longer exists.
    pub fn shard_name(&self, shard: ShardId) -> String {
        match self.shards.get(&shard) {
            Some(found) => found.name.clone(),
            None if shard.is_import_source() => "import source".to_owned(),
            None => shard.to_string(),
        }
    }

    /// Looks up a shard by case-insensitive name.
    pub fn shard_named(&self, name: &str) -> Option<&Arc<Shard>> {
        self.shards.values().find(|shard| shard.name.eq_ignore_ascii_case(name))
    }

    /// Returns the state of a database's guard; `Off` for an unknown database.
    pub fn guard(&self, database: &str) -> GuardState {
        self.guards.get(database).map_or(GuardState::Off, |guard| guard.state)
    }

    /// Returns the active moves in a colocation group.
    pub fn moves_of_group(&self, group: GroupId) -> impl Iterator<Item = &Arc<UnitMove>> {
        self.moves.values().filter(move |one| one.group == group)
    }

    /// Returns any one active move in a colocation group; `None` if there is none.
    pub fn move_of_group(&self, group: GroupId) -> Option<&Arc<UnitMove>> {
        self.moves_of_group(group).next()
    }

    /// Returns the ids of the shards that accept new data, in ascending order.
    pub fn open_shards(&self) -> Vec<ShardId> {
        self.shards.keys().filter(|id| !self.apart.contains_key(id)).copied().collect()
    }

    /// Whether the shard is still being added and serves no queries.
    pub fn is_joining(&self, shard: ShardId) -> bool {
        self.apart.get(&shard) == Some(&ShardStatus::Joining)
    }

    /// Whether the shard is a compute node, which owns no rows.
    pub fn is_compute_node(&self, shard: ShardId) -> bool {
        self.apart.get(&shard) == Some(&ShardStatus::Computing)
    }

    /// Returns the number of shards, excluding compute nodes.
    pub fn data_shard_count(&self) -> usize {
        self.shards.keys().filter(|shard| !self.is_compute_node(**shard)).count()
    }

    /// Returns the ids of all shards, in ascending order.
    pub fn shard_ids(&self) -> Vec<ShardId> {
        self.shards.keys().copied().collect()
    }
}

impl Column {
    /// Returns the type of a variable that holds the column's values.
    pub fn variable_type(&self) -> String {
        let declared = match self.type_name() {
            _ if self.has_inexact_members() => "longtext",
            "enum" | "set" => &self.column_type,
            "geometry" | "point" | "linestring" | "polygon" | "multipoint" | "multilinestring"
            | "multipolygon" | "geometrycollection" | "geomcollection" => "geometry",
            "vector" => "longblob",
            _ => self.column_type.split(" /*").next().unwrap_or_default(),
        };
        match &self.collation {
            Some(collation) => {
                let charset = collation.split('_').next().unwrap_or_default();
                format!("{declared} CHARACTER SET {charset} COLLATE {collation}")
            }
            None => declared.to_owned(),
        }
    }

    /// Whether a server may have replaced a character of a member, or escaped it for one SQL mode.
    pub fn has_inexact_members(&self) -> bool {
        matches!(self.type_name(), "enum" | "set") && self.column_type.contains(['?', '\\'])
    }

    /// Returns the type without its arguments and attributes, such as `varchar`.
    pub fn type_name(&self) -> &str {
        self.column_type
            .split(|letter: char| !letter.is_ascii_alphanumeric())
            .next()
            .unwrap_or_default()
    }
}

impl Table {
    /// Looks up a column by case-insensitive name.
    pub fn column(&self, name: &str) -> Option<&Column> {
        self.column_index(name).and_then(|index| self.columns.get(index))
    }

    /// Returns the index of a column by case-insensitive name.
    pub fn column_index(&self, name: &str) -> Option<usize> {
        column_index(&self.columns, name)
    }

    /// Returns the shard key and group; `None` unless the table is sharded.
    pub fn sharding(&self) -> Option<&Sharding> {
        match &self.kind {
            TableKind::Sharded(sharding) => Some(sharding),
            TableKind::Broadcast | TableKind::Single { .. } => None,
        }
    }

    /// Returns the colocation group; `None` unless the table is sharded.
    pub fn group<'a>(&self, catalog: &'a Catalog) -> Option<&'a Arc<ColocationGroup>> {
        catalog.groups.get(&self.sharding()?.group)
    }

    /// Returns the shard-key column names in order; empty unless the table is sharded.
    pub fn key_column_names(&self) -> Vec<&str> {
        let indexes = self.sharding().map_or(&[][..], |sharding| &sharding.key_columns);
        indexes
            .iter()
            .filter_map(|index| self.columns.get(*index))
            .map(|column| column.name.as_str())
            .collect()
    }

    /// Returns the types of this table's shard-key columns in order, which may differ in width from
    /// the group's. Empty unless the table is sharded.
    ///
    /// # Errors
    /// Never for a table of a valid catalog.
    pub fn key_types(&self) -> Result<Vec<KeyType>, KeyTypeError> {
        let indexes = self.sharding().map_or(&[][..], |sharding| &sharding.key_columns);
        indexes
            .iter()
            .filter_map(|index| self.columns.get(*index))
            .map(KeyType::of_shard_key)
            .collect()
    }
}

/// Returns the index of a column by case-insensitive name.
pub(crate) fn column_index(columns: &[Column], name: &str) -> Option<usize> {
    let exact = columns.iter().position(|column| column.name.eq_ignore_ascii_case(name));
    exact.or_else(|| {
        let name = name.to_lowercase();
        columns.iter().position(|column| column.name.to_lowercase() == name)
    })
}

/// Returns the position of a name in a list, compared case-insensitively.
pub(crate) fn position_of_name(names: &[String], name: &str) -> Option<usize> {
    names.iter().position(|found| found.to_lowercase() == name.to_lowercase())
}
