//! Schema changes under way, as the catalog has them: what is run on each shard, what undoes it, and what
//! the catalog becomes when every shard has done it. What drives them along is elsewhere; whoever takes
//! one over finds everything here, and on the shards how far each of them is.

use crate::{
    catalog::{Catalog, ColocationGroup, Column},
    change::Change,
    id::{Epoch, Incarnation, JobId, MoveId, ShardId, TableId},
};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The largest number of schema changes under way.
pub const SCHEMA_CHANGES_MAX: usize = 64;
/// The longest statement of one, in bytes.
pub const SCHEMA_SQL_BYTES_MAX: usize = 1 << 20;
/// Schema changes that are over and still listed among the jobs.
pub const SCHEMA_JOBS_KEPT: usize = 32;

/// A schema change that some shards may have made and others not.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SchemaChange {
    /// Its id, of the same numbers as those of moves.
    pub id: MoveId,
    /// The job that it is.
    pub job: JobId,
    /// What it changes, and what must stay as it is meanwhile: no other one names any of it.
    pub objects: BTreeSet<SchemaObject>,
    /// The tables whose definitions change.
    pub tables: BTreeSet<TableId>,
    /// Whether statements on them go on all the way: no answer depends on it.
    pub online: bool,
    /// What is done.
    pub work: Arc<SchemaWork>,
    /// The life of the proxy that drives it.
    pub owner: Incarnation,
    /// How far it is.
    pub stage: SchemaStage,
    /// The epoch that made the stage.
    pub since: Epoch,
}

/// Something of a schema.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum SchemaObject {
    /// A database with all that is in it.
    Database(String),
    /// A table: its database and its name.
    Table(String, String),
}

impl SchemaObject {
    /// Its database.
    pub fn database(&self) -> &str {
        match self {
            SchemaObject::Database(name) | SchemaObject::Table(name, _) => name,
        }
    }

    /// Whether a change of the one is a change of the other.
    pub fn overlaps(&self, other: &SchemaObject) -> bool {
        match (self, other) {
            (SchemaObject::Table(..), SchemaObject::Table(..)) => self == other,
            (SchemaObject::Database(_), _) | (_, SchemaObject::Database(_)) => {
                self.database() == other.database()
            }
        }
    }
}

/// What is done on each shard, and then in the catalog.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SchemaWork {
    /// The statement for the servers, in the session's character set.
    pub forward: Vec<u8>,
    /// What undoes it on a shard, in UTF-8; None where nothing does.
    pub back: Option<String>,
    /// How it is told whether a shard has done it.
    pub told: SchemaTold,
    /// What the session had set.
    pub settings: SchemaSettings,
    /// More statements for each shard, which come behind that one and do no harm when they are run again.
    pub also: Vec<String>,
    /// Rows that are brought to another table before the end, while both are in use.
    pub fill: Option<SchemaFill>,
    /// Changes of the catalog, made in one epoch.
    pub changes: Vec<Change>,
}

/// Rows of one table that another one gets, in statements as text. Whoever changes them changes both.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SchemaFill {
    /// The shards that have the rows.
    pub from: BTreeSet<ShardId>,
    /// A query for rows, which locks them: the number of the shard that gets it, its values as SQL in parentheses, the values
    /// of what it is ordered by, and what is true for it where it is brought. `{after}` stands for the condition that goes
    /// on behind a row.
    pub rows: String,
    /// What it is ordered by, as SQL in parentheses.
    pub order: String,
    /// What comes before the values.
    pub insert: String,
    /// What takes away rows of the other table on a shard, up to their condition.
    pub delete: String,
    /// The name of the key that says that values are there twice.
    pub key: String,
}

/// The definitions of tables whose collations the catalog has recorded wrongly.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct CollationCorrection {
    /// Each table's columns.
    pub tables: Vec<(TableId, Vec<Column>)>,
    /// The colocation groups whose key types change.
    pub groups: Vec<ColocationGroup>,
}

/// How it is told whether a shard has made a schema change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SchemaTold {
    /// By its definitions: they are others than before.
    ByDefinition,
    /// It is not: doing it again does no harm. Errors of these numbers say that it was done.
    Again(Vec<u16>),
}

/// What a session has set that a schema change depends on.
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
    /// Session variables and the literals that they were set to.
    pub variables: Vec<(String, String)>,
}

/// How far a schema change is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SchemaStage {
    /// Nothing has been done.
    Waiting,
    /// New statements on its tables wait, so that open transactions on them come to their end.
    Locking,
    /// All statements on its tables wait, and some shards may have done it.
    Running {
        /// What each shard's definitions were before, as a number that tells them from others.
        before: BTreeMap<ShardId, u64>,
        /// Whether it is undone where it was done.
        back: bool,
    },
}

impl SchemaStage {
    /// Whether new statements on its tables wait.
    pub fn holds(&self) -> bool {
        match self {
            SchemaStage::Waiting => false,
            SchemaStage::Locking | SchemaStage::Running { .. } => true,
        }
    }

    /// Whether nobody may take it back.
    pub fn is_firm(&self) -> bool {
        match self {
            SchemaStage::Waiting | SchemaStage::Locking => false,
            SchemaStage::Running { .. } => true,
        }
    }
}

/// How a schema change has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SchemaEnd {
    /// Every shard has made it.
    Done,
    /// No shard has it.
    Undone,
}

/// A schema change as it is asked for.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct NewSchemaChange {
    /// What it changes, and what must stay as it is meanwhile.
    pub objects: BTreeSet<SchemaObject>,
    /// The tables whose definitions change.
    pub tables: BTreeSet<TableId>,
    /// Whether statements on them go on all the way.
    pub online: bool,
    /// What is done.
    pub work: SchemaWork,
    /// Who drives it.
    pub owner: Incarnation,
    /// What it is in one line, for people.
    pub summary: String,
    /// The asker's clock, in seconds since 1970.
    pub created_unix_s: u64,
}

impl SchemaChange {
    /// The tables that get their numbers from another one on.
    pub fn restarts(&self) -> impl Iterator<Item = (&str, &str, u64)> {
        restarts(&self.work.changes)
    }

    /// Whether new statements on its tables wait.
    pub fn holds(&self) -> bool {
        !self.online && self.stage.holds()
    }
}

impl Catalog {
    /// The schema change that a table waits for, if there is one.
    pub fn schema_hold_of(&self, table: TableId) -> Option<&Arc<SchemaChange>> {
        self.schema_changes.values().find(|one| one.holds() && one.tables.contains(&table))
    }

    /// The schema change under way that names something of this.
    pub fn schema_change_of(&self, object: &SchemaObject) -> Option<&Arc<SchemaChange>> {
        self.schema_changes.values().find(|one| one.objects.iter().any(|own| own.overlaps(object)))
    }
}

/// Databases and names of tables whose numbers go on from another one, and that number.
pub fn restarts(changes: &[Change]) -> impl Iterator<Item = (&str, &str, u64)> {
    changes.iter().filter_map(|change| match change {
        Change::RestartSequence { database, name, next } => Some((&**database, &**name, *next)),
        _ => None,
    })
}
