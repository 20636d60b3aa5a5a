//! Catalog state of active schema changes: the statement to run on each shard, its undo statement,
//! and the catalog changes to apply once all shards are done. A proxy that takes over a change
//! finds everything here, except each shard's progress, which it reads from the shard.

use crate::version::{Requires, Since};
use crate::{
    binlog::Logged,
    catalog::{Catalog, ColocationGroup, Column},
    change::Change,
    id::{Epoch, Incarnation, JobId, MoveId, ShardId, TableId},
    moves::MoveState,
    shadow::Shadow,
    swap::{Attachments, Swap},
};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// Maximum number of concurrent schema changes.
pub const SCHEMA_CHANGES_MAX: usize = 64;
/// Maximum combined size of a schema change's statement and undo statement, in bytes.
pub const SCHEMA_SQL_BYTES_MAX: usize = 1 << 20;
/// Number of ended schema changes that stay in the job list.
pub const SCHEMA_JOBS_KEPT: usize = 32;
/// The named lock, on the first shard that serves, by which `shard add` makes schema changes wait.
pub const SHARD_ADD_LOCK: &str = "_shardline.shard_add";

/// An active schema change, possibly applied on only some of the shards.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SchemaChange {
    /// The schema change id, from the same sequence as move ids.
    pub id: MoveId,
    /// The job that runs the change.
    pub job: JobId,
    /// The objects that it alters or depends on. No other active change may overlap them.
    pub objects: BTreeSet<SchemaObject>,
    /// The tables whose definitions change.
    pub tables: BTreeSet<TableId>,
    /// Whether statements on the tables run throughout, because no result depends on the change.
    pub online: bool,
    /// The statements and catalog changes to apply.
    pub work: Arc<SchemaWork>,
    /// The proxy incarnation that drives the change.
    pub owner: Incarnation,
    /// The current stage.
    pub stage: SchemaStage,
    /// The epoch that set the stage.
    pub since: Epoch,
    /// With a shadow table: the state, and how many holds in a row ended without a cutover.
    #[serde(default, with = "Since::<4>")]
    pub copy: Option<(MoveState, u32)>,
}

/// A schema object that a change reserves.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum SchemaObject {
    /// A database and everything in it.
    Database(String),
    /// A table, as (database, name).
    Table(String, String),
}

/// The start of the table name that stands for a stored program.
const PROGRAM_PREFIX: &str = "_shardline_program_";

impl SchemaObject {
    /// Stands for a routine or a trigger. Changes of two with the same hash merely wait for each other.
    pub fn program(database: &str, name: &str) -> Self {
        let hash = crc32fast::hash(crate::function::fold_name(name).as_bytes());
        Self::Table(database.to_owned(), format!("{PROGRAM_PREFIX}{hash}"))
    }

    /// Returns the name of the object's database.
    pub fn database(&self) -> &str {
        match self {
            SchemaObject::Database(name) | SchemaObject::Table(name, _) => name,
        }
    }

    /// Whether the objects are the same, or one contains the other.
    pub fn overlaps(&self, other: &SchemaObject) -> bool {
        match (self, other) {
            (SchemaObject::Table(..), SchemaObject::Table(..)) => self == other,
            (SchemaObject::Database(_), _) | (_, SchemaObject::Database(_)) => {
                self.database() == other.database()
            }
        }
    }
}

/// The work of a schema change: first on each shard, then in the catalog.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SchemaWork {
    /// The statement for the servers, in the session's character set.
    pub forward: Vec<u8>,
    /// The undo statement for one shard, in UTF-8; `None` if the change is irreversible.
    pub back: Option<String>,
    /// How to detect whether a shard has applied the change.
    pub told: ApplyDetection,
    /// The settings of the session that issued the change.
    pub settings: SchemaSettings,
    /// Idempotent statements to run on each shard after `forward`.
    pub also: Vec<String>,
    /// Rows to backfill into another table before the change ends, while both are in use.
    pub fill: Option<SchemaFill>,
    /// Further backfills, run after `fill`.
    #[serde(default, with = "Since::<4>")]
    pub more_fills: Vec<SchemaFill>,
    /// Steps that run on each shard instead of `forward` and `back`.
    #[serde(default, with = "Since::<4>")]
    pub swap: Option<Swap>,
    /// The shadow table that is built instead of running `forward`.
    #[serde(default, with = "Since::<4>")]
    pub shadow: Option<Shadow>,
    /// What the cluster binlog gets; nothing for a change that clients cannot see.
    #[serde(default, with = "Since::<9>")]
    pub logged: Option<Logged>,
    /// The catalog changes, applied in a single epoch.
    pub changes: Vec<Change>,
}

/// SQL fragments that backfill one table from another. Concurrent writers update both tables.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SchemaFill {
    /// The shards that store the source rows.
    pub from: BTreeSet<ShardId>,
    /// A locking query that returns, per row: the target shard number, the parenthesized SQL
    /// values, the sort key values, and a predicate that finds the row in the target table.
    /// `{after}` is a placeholder for the keyset pagination condition.
    pub rows: String,
    /// The sort key columns, as parenthesized SQL.
    pub order: String,
    /// The INSERT statement up to its value list.
    pub insert: String,
    /// The DELETE statement for the target table, up to its WHERE condition.
    pub delete: String,
    /// The key name to report in duplicate-key errors.
    pub key: String,
}

/// Corrected definitions of tables whose collations are wrong in the catalog.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct CollationCorrection {
    /// Each table's columns.
    pub tables: Vec<(TableId, Vec<Column>)>,
    /// The colocation groups whose key types change.
    pub groups: Vec<ColocationGroup>,
}

/// How to detect whether a shard has applied a schema change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "SchemaTold")]
pub enum ApplyDetection {
    /// The shard's definitions differ from those recorded before the change.
    ByDefinition,
    /// The statement is safe to rerun. These error numbers mean that it was already applied.
    Again(Vec<u16>),
}

/// The session variables for an undo, which repeats parts of SHOW CREATE TABLE. The client's could give
/// them another meaning, or reject them.
pub const UNDO_SETTINGS: [(&str, &str); 2] = [
    ("sql_mode", "'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES'"),
    ("explicit_defaults_for_timestamp", "1"),
];

/// The session settings on which a schema change depends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SchemaSettings {
    /// The current database.
    pub database: Option<String>,
    /// `character_set_client`.
    pub client: String,
    /// `character_set_results`.
    pub results: Option<String>,
    /// `collation_connection`.
    pub collation: String,
    /// Session variables, user variables as ``@`name` ``, and the literals that they were set to.
    pub variables: Vec<(String, String)>,
}

/// The stage of a schema change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SchemaStage {
    /// Not started.
    Waiting,
    /// New statements on the tables are blocked, so that open transactions on them can drain.
    Locking,
    /// All statements on the tables are blocked, and some shards may have applied the change.
    Running {
        /// A fingerprint of each shard's definitions before the change.
        before: BTreeMap<ShardId, u64>,
        /// Whether the change is being undone on the shards that applied it.
        back: bool,
    },
    /// Open transactions are blocked too, while the shadow tables get their last changes. A waiter
    /// may still release the hold.
    Draining(Requires<4>),
    /// The shadow tables are being renamed into place, or with `true`, back again.
    Swapping(Requires<4>, Arc<Attachments>, bool),
}

impl SchemaStage {
    /// Whether this stage blocks new statements on the tables.
    pub fn holds(&self) -> bool {
        *self != SchemaStage::Waiting
    }

    /// Whether the hold is past the point where a waiter may release it.
    pub fn is_running(&self) -> bool {
        match self {
            SchemaStage::Waiting | SchemaStage::Locking | SchemaStage::Draining(_) => false,
            SchemaStage::Running { .. } | SchemaStage::Swapping(..) => true,
        }
    }
}

/// The outcome of a schema change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SchemaEnd {
    /// Applied on every shard.
    Done,
    /// Applied on no shard.
    Undone,
}

/// A request to start a schema change.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct NewSchemaChange {
    /// The objects that the change alters or depends on.
    pub objects: BTreeSet<SchemaObject>,
    /// The tables whose definitions change.
    pub tables: BTreeSet<TableId>,
    /// Whether statements on the tables keep running throughout.
    pub online: bool,
    /// The statements and catalog changes to apply.
    pub work: SchemaWork,
    /// The proxy incarnation that drives the change.
    pub owner: Incarnation,
    /// A human-readable, one-line summary.
    pub summary: String,
    /// Unix time in seconds, by the caller's clock.
    pub created_unix_s: u64,
}

impl SchemaChange {
    /// Whether it creates or drops a routine or a trigger.
    pub fn is_of_program(&self) -> bool {
        self.objects.iter().any(|object| {
            let SchemaObject::Table(_, name) = object else { return false };
            name.strip_prefix(PROGRAM_PREFIX).is_some_and(|hash| hash.parse::<u32>().is_ok())
        })
    }

    /// Returns the AUTO_INCREMENT resets in this change, as (database, table, next value).
    pub fn restarts(&self) -> impl Iterator<Item = (&str, &str, u64)> {
        restarts(&self.work.changes)
    }

    /// Returns the change's state in terms of a move.
    pub fn copy_state(&self) -> MoveState {
        let without_copy = if self.holds() { MoveState::Held } else { MoveState::Incoming };
        self.copy.map_or(without_copy, |copy| copy.0)
    }

    /// Whether the change currently blocks new statements on its tables.
    pub fn holds(&self) -> bool {
        !self.online && self.stage.holds()
    }
}

impl Catalog {
    /// Returns the schema change that blocks statements on a table, if any.
    pub fn schema_hold_of(&self, table: TableId) -> Option<&Arc<SchemaChange>> {
        self.schema_changes.values().find(|one| one.holds() && one.tables.contains(&table))
    }

    /// Returns the active schema change that overlaps `object`, if any.
    pub fn schema_change_of(&self, object: &SchemaObject) -> Option<&Arc<SchemaChange>> {
        self.schema_changes.values().find(|one| one.objects.iter().any(|own| own.overlaps(object)))
    }
}

/// Returns the AUTO_INCREMENT resets in `changes`, as (database, table, next value).
pub fn restarts(changes: &[Change]) -> impl Iterator<Item = (&str, &str, u64)> {
    changes.iter().filter_map(|change| match change {
        Change::RestartSequence { database, name, next } => Some((&**database, &**name, *next)),
        _ => None,
    })
}
