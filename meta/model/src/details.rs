//! The foreign keys, triggers and key prefixes of a table. Every shard has their definitions too;
//! the catalog has them so that a proxy can enforce those that one shard cannot.

use crate::{
    catalog::{Catalog, Table, TableKind},
    sql::{quote_identifier, quote_qualified},
    table_definition::ColocateWith,
    version::ClusterVersion,
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The cluster version from which the catalog has table details.
pub const DETAILS_VERSION: ClusterVersion = ClusterVersion(4);
/// Maximum number of triggers on one table.
pub const TRIGGERS_MAX: usize = 256;
/// Maximum size of a trigger's body, in bytes.
pub const TRIGGER_BYTES_MAX: usize = 256 << 10;
/// The invisible primary key column of a distributed table that was declared without a primary key.
pub const ROW_ID: &str = "_shardline_row_id";
/// The default of [`ROW_ID`]: ascending on each server, and unique among servers.
pub const ROW_ID_DEFAULT: &str =
    "UNHEX(CONCAT(LPAD(HEX(UUID_SHORT()),16,'0'),LEFT(SHA2(UUID(),256),16)))";

/// What a table's definition says beyond its columns and unique keys.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TableDetails {
    /// The constraints, as the servers report them.
    pub constraints: Constraints,
    /// The triggers. Those with the same timing and event fire in this order.
    pub triggers: Vec<Trigger>,
    /// The table that its COLOCATE clause names, while that table does not exist.
    pub awaited: Option<ColocateWith>,
}

/// The constraints of a table.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Constraints {
    /// The foreign keys of which it is the child table.
    pub foreign_keys: Vec<ForeignKey>,
    /// The unique keys with a column prefix: the key's name, and each part's length or 0.
    pub prefixes: Vec<(String, Vec<u32>)>,
    /// The name and expression of each generated column, in table order. The hidden ones of
    /// functional indexes follow, with empty names.
    pub generated: Vec<(String, String)>,
}

/// An update of one table's details.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum DetailsChange {
    /// Sets the constraints.
    Constraints(Constraints),
    /// Sets the constraints, unless the table has details already.
    FirstConstraints(Constraints),
    /// Adds a trigger, last or beside another one.
    AddTrigger(Box<Trigger>, Option<TriggerOrder>),
    /// Removes the trigger with this name.
    DropTrigger(String),
    /// Sets the table to colocate with later.
    Await(Option<ColocateWith>),
    /// Merges its colocation group into that of the awaited table, which has the same placement.
    JoinAwaited,
}

/// The position of a new trigger.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TriggerOrder {
    /// `FOLLOWS name`.
    Follows(String),
    /// `PRECEDES name`.
    Precedes(String),
}

/// A foreign key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForeignKey {
    /// The constraint name.
    pub name: String,
    /// The referencing columns.
    pub columns: Vec<String>,
    /// The database of the parent table.
    pub parent_database: String,
    /// The parent table, which need not exist.
    pub parent_table: String,
    /// The referenced columns.
    pub parent_columns: Vec<String>,
    /// What deleting a parent row does.
    pub on_delete: ReferentialAction,
    /// What changing a referenced value does.
    pub on_update: ReferentialAction,
}

/// A referential action.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReferentialAction {
    /// `RESTRICT` or `NO ACTION`.
    Restrict,
    /// `CASCADE`.
    Cascade,
    /// `SET NULL`.
    SetNull,
}

/// A trigger.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trigger {
    /// The name, unique in its database.
    pub name: String,
    /// `BEFORE` rather than `AFTER`.
    pub is_before: bool,
    /// The kind of row change that fires it.
    pub event: RowEvent,
    /// The body. Since 0.11.0, its string variables name their collations.
    pub body: String,
    /// The `sql_mode` that it was created with.
    pub sql_mode: String,
    /// The `collation_connection` that it was created with.
    pub collation: String,
    /// The account whose privileges it runs with; `None` for those of the session.
    pub definer: Option<String>,
}

/// A kind of row change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RowEvent {
    /// A row is inserted.
    Insert,
    /// A row is updated.
    Update,
    /// A row is deleted.
    Delete,
}

impl ForeignKey {
    /// Whether `table` is the parent table.
    pub fn references(&self, table: &Table) -> bool {
        self.parent_table == table.name && self.parent_database == table.database
    }

    /// Describes the key as the messages of errors 1451 and 1452 do.
    pub fn describe(&self, child: &Table) -> String {
        let list = |names: &[String]| {
            names.iter().map(|name| quote_identifier(name)).collect::<Vec<_>>().join(", ")
        };
        let parent = match self.parent_database == child.database {
            true => quote_identifier(&self.parent_table),
            false => quote_qualified(&self.parent_database, &self.parent_table),
        };
        let clause = |event: &str, action: ReferentialAction| match action {
            ReferentialAction::Restrict => String::new(),
            ReferentialAction::Cascade => format!(" ON {event} CASCADE"),
            ReferentialAction::SetNull => format!(" ON {event} SET NULL"),
        };
        format!(
            "{}, CONSTRAINT {} FOREIGN KEY ({}) REFERENCES {parent} ({}){}{}",
            quote_qualified(&child.database, &child.name),
            quote_identifier(&self.name),
            list(&self.columns),
            list(&self.parent_columns),
            clause("DELETE", self.on_delete),
            clause("UPDATE", self.on_update),
        )
    }

    /// Whether every shard that stores a child row also stores its parent row.
    pub fn is_colocated(&self, child: &Table, parent: &Table) -> bool {
        match (&child.kind, &parent.kind) {
            (_, TableKind::Broadcast) => true,
            (TableKind::Single { shard }, TableKind::Single { shard: other }) => shard == other,
            (TableKind::Sharded(own), TableKind::Sharded(other)) => {
                let is_paired = |(from, to): (&str, &str)| {
                    let mut pairs = self.columns.iter().zip(&self.parent_columns);
                    pairs.any(|(a, b)| a.eq_ignore_ascii_case(from) && b.eq_ignore_ascii_case(to))
                };
                let mut keys = child.key_column_names().into_iter().zip(parent.key_column_names());
                own.group == other.group && keys.all(is_paired)
            }
            (TableKind::Sharded(_), TableKind::Single { .. })
            | (TableKind::Single { .. }, TableKind::Sharded(_))
            | (TableKind::Broadcast, TableKind::Sharded(_) | TableKind::Single { .. }) => false,
        }
    }
}

impl Table {
    /// Returns the foreign keys of which this is the child table.
    pub fn foreign_keys(&self) -> &[ForeignKey] {
        self.details.as_ref().map_or(&[], |details| &details.constraints.foreign_keys)
    }

    /// Returns the triggers.
    pub fn triggers(&self) -> &[Trigger] {
        self.details.as_ref().map_or(&[], |details| &details.triggers)
    }

    /// Returns the primary key's columns; empty if there is none.
    pub fn primary_key(&self) -> &[String] {
        let key = self.unique_keys.first().filter(|key| key.name == "PRIMARY");
        key.map_or(&[], |key| &key.columns)
    }

    /// Whether Shardline added its primary key, [`ROW_ID`].
    pub fn has_row_id(&self) -> bool {
        self.column(ROW_ID).is_some()
    }

    /// Whether only the cluster's sequence keeps the AUTO_INCREMENT column unique across shards.
    pub fn relies_on_generated_ids(&self) -> bool {
        let (Some(id), Some(sharding)) = (self.auto_increment, self.sharding()) else {
            return false;
        };
        let is_id =
            |columns: &[String]| matches!(columns, [one] if self.column_index(one) == Some(id));
        sharding.key_columns != [id] && self.unique_keys.iter().any(|key| is_id(&key.columns))
    }
}

impl Catalog {
    /// Whether the catalog has the details of every table. Tables from before
    /// [`DETAILS_VERSION`] get theirs shortly after the upgrade is finalized.
    pub fn has_all_details(&self) -> bool {
        self.version >= DETAILS_VERSION && self.tables_without_details().next().is_none()
    }

    /// Returns the base tables whose details are unknown.
    pub fn tables_without_details(&self) -> impl Iterator<Item = &Arc<Table>> {
        self.tables().filter(|table| table.details.is_none() && !table.is_view())
    }

    /// Returns a foreign key's parent table, if it exists.
    pub fn parent_of(&self, key: &ForeignKey) -> Option<&Arc<Table>> {
        self.table(&key.parent_database, &key.parent_table).filter(|table| !table.is_view())
    }

    /// Returns the foreign keys that reference a table, with their child tables, in the order in
    /// which InnoDB checks them.
    pub fn children_of(&self, parent: &Table) -> Vec<(&Arc<Table>, &ForeignKey)> {
        let keys = self.tables().flat_map(|child| {
            let keys = child.foreign_keys().iter().filter(|key| key.references(parent));
            keys.map(move |key| (child, key))
        });
        let mut keys: Vec<_> = keys.collect();
        let index = |key: &ForeignKey| {
            let mut indexes = parent.unique_keys.iter();
            let found = indexes.position(|one| one.columns.starts_with(&key.parent_columns));
            found.unwrap_or(usize::MAX)
        };
        keys.sort_by_key(|(child, key)| (index(key), &child.database, &key.name));
        keys
    }

    /// Whether a table has triggers or takes part in a foreign key.
    pub fn has_effects(&self, table: &Table) -> bool {
        !table.triggers().is_empty()
            || !table.foreign_keys().is_empty()
            || !self.children_of(table).is_empty()
    }

    /// Whether a move, a reshard or a schema change is copying rows of the table.
    pub fn is_moving(&self, table: &Table) -> bool {
        self.has_unowned_rows(table) || self.shadow_of(table.id).is_some()
    }

    /// Whether a shard may have copies of rows that another owns, during a move or a reshard.
    pub fn has_unowned_rows(&self, table: &Table) -> bool {
        self.reshard_of(table.id).is_some()
            || table.sharding().is_some_and(|own| self.move_of_group(own.group).is_some())
    }

    /// Whether the servers can enforce a foreign key by themselves. During a move they would see
    /// unowned rows, and only writers of one database check each other's locks.
    pub fn is_enforced_by_servers(&self, child: &Table, key: &ForeignKey) -> bool {
        self.parent_of(key).is_none_or(|parent| {
            let is_steady = match parent.kind {
                // A joining shard may not have received the parent row yet.
                TableKind::Broadcast if child.kind == TableKind::Broadcast => {
                    !self.is_moving(child) && !self.apart.keys().any(|it| self.is_joining(*it))
                }
                TableKind::Broadcast => !self.is_moving(child),
                TableKind::Sharded(_) | TableKind::Single { .. } => true,
            };
            key.is_colocated(child, parent)
                && child.database == parent.database
                && is_steady
                && [child, parent].iter().all(|table| self.reshard_of(table.id).is_none())
        })
    }
}
