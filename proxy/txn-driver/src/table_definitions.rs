//! Table definitions as a shard reports them. They are used to generate undo statements, and to
//! check whether a distributed transaction may write a table at all.

use crate::{
    control::{Control, ControlError},
    error::TxnError,
};
use parking_lot::Mutex;
use shardline_backend::TextResult;
use shardline_binlog::{
    TableMap, literal,
    undo::{TableDefinition, UndoError, definition},
};
use shardline_model::{
    catalog::{Catalog, TableKind},
    id::{Epoch, ShardId},
    schema::SchemaObject,
    swap::INTERNAL_DATABASE,
};
use shardline_router::plan::TableName;
use shardline_txn::{
    lock_key::LockSpace,
    sql::{Packet, StatementRole},
};
use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
    time::{Duration, Instant},
};

/// Maximum number of tables with a cached check result.
const CHECKED_MAX: usize = 16_384;
/// Lifetime of a cached check: changes made directly on a server do not advance the epoch.
const CHECK_AGE: Duration = Duration::from_secs(60);

/// Nontransactional engines. The binlog records their changes outside the transaction.
const NONTRANSACTIONAL: [&str; 7] =
    ["MyISAM", "MEMORY", "Aria", "MRG_MyISAM", "CSV", "ARCHIVE", "BLACKHOLE"];

/// Table definitions, keyed by database and table name.
pub(super) type TableDefinitions = BTreeMap<(String, String), TableDefinition>;

type OnShard = (ShardId, Arc<TableName>);

/// A cache of the tables that passed the compensation check.
#[derive(Debug, Default)]
pub struct UndoCheckCache {
    tables: Mutex<HashMap<OnShard, CachedUndoCheck>>,
}

#[derive(Debug)]
struct CachedUndoCheck {
    epoch: Epoch,
    at: Instant,
    undo: UndoRequirement,
    is_refreshing: bool,
}

/// What it takes to compensate the changes of a table.
#[derive(Clone, Debug)]
pub(crate) enum UndoRequirement {
    /// The changes are in the binlog.
    Logged {
        /// The other lock spaces that the branch must lock.
        children: Vec<LockSpace>,
        /// Whether the table has a stored generated column.
        has_stored_columns: bool,
    },
    /// The engine is nontransactional: changes remain, as after ROLLBACK on a single server.
    Nontransactional,
}

impl UndoRequirement {
    pub(crate) fn is_nontransactional(&self) -> bool {
        matches!(self, Self::Nontransactional)
    }
}

/// Why a table definition is unavailable.
#[derive(Debug, thiserror::Error)]
pub(super) enum DefinitionError {
    #[error(transparent)]
    Control(#[from] ControlError),
    #[error(transparent)]
    Undo(#[from] UndoError),
}

/// Reads one table's definition from its shard.
pub(super) async fn read(
    control: &Control,
    shard: ShardId,
    database: &str,
    table: &str,
) -> Result<TableDefinition, DefinitionError> {
    // MySQL can hide a generated primary key, which the binlog has.
    let show_keys = |value: &str| {
        format!(
            "SET @shardline_none = NULL /*!80030 , show_gipk_in_create_table_and_information_schema = {value} */"
        )
    };
    let statements = [show_keys("ON")]
        .into_iter()
        .chain(definition::queries(database, table))
        .chain([show_keys("DEFAULT")]);
    let packet =
        statements.fold(Packet::default(), |packet, sql| packet.then(StatementRole::Plain, &sql));
    let mut connection = control.connection(shard).await?;
    let answer = connection.run(&packet).await?;
    if let Some((_, error)) = answer.failed {
        return Err(ControlError::Refused(error).into());
    }
    connection.release();
    let mut rows = answer.results.into_iter().skip(1).map(|result| text_rows(result.rows));
    let answers = std::array::from_fn(|_| rows.next().unwrap_or_default());
    Ok(TableDefinition::from_rows(database, table, answers)?)
}

/// Reads the definitions of all tables that were changed.
pub(super) async fn of_tables(
    control: &Control,
    shard: ShardId,
    tables: &[std::sync::Arc<TableMap>],
) -> Result<TableDefinitions, DefinitionError> {
    let mut all = TableDefinitions::new();
    for table in tables {
        let name = (table.database.to_string(), table.table.to_string());
        let mut found = read(control, shard, &name.0, &name.1).await?;
        // A branch is prepared only if the proxy ran its cascades, and those are logged.
        found.cascades.clear();
        found.check()?;
        all.insert(name, found);
    }
    Ok(all)
}

fn text_rows(result: TextResult) -> Vec<definition::TextRow> {
    let text = |value: Option<bytes::Bytes>| {
        value.map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
    };
    result.rows.into_iter().map(|row| row.into_iter().map(text).collect()).collect()
}

impl UndoCheckCache {
    /// Checks, before any branch commits, that a distributed transaction's changes to these tables
    /// can be compensated. Returns the lock spaces of their child tables on the same shard, which
    /// the branch must also lock: a parent row cannot be undone once it has a new child.
    ///
    /// # Errors
    /// Names the first table that fails, the cause and a remedy; or the shard cannot be queried.
    pub async fn undoable(
        &self,
        control: &Control,
        catalog: &Catalog,
        shard: ShardId,
        tables: &[Arc<TableName>],
    ) -> Result<BTreeSet<LockSpace>, TxnError> {
        let mut all = BTreeSet::new();
        for name in tables {
            if let UndoRequirement::Logged { children, .. } =
                self.undo(control, catalog, shard, name).await?
            {
                all.extend(children);
            }
        }
        Ok(all)
    }

    /// Whether a table is known to use a nontransactional engine.
    pub async fn is_nontransactional(
        &self,
        control: &Control,
        catalog: &Catalog,
        shard: ShardId,
        name: &Arc<TableName>,
    ) -> bool {
        matches!(
            self.undo(control, catalog, shard, name).await,
            Ok(UndoRequirement::Nontransactional)
        )
    }

    pub(crate) async fn undo(
        &self,
        control: &Control,
        catalog: &Catalog,
        shard: ShardId,
        name: &Arc<TableName>,
    ) -> Result<UndoRequirement, TxnError> {
        let key = (shard, name.clone());
        if let Some(known) = self.tables.lock().get(&key)
            && known.epoch == catalog.planned
            && known.at.elapsed() < CHECK_AGE
        {
            return Ok(known.undo.clone());
        }
        self.refresh(control, catalog, key).await
    }

    /// Whether the caller should repeat a table's check now, so that no commit waits for it later.
    pub(crate) fn claim_refresh(&self, key: &OnShard) -> bool {
        let mut tables = self.tables.lock();
        let aging = tables.get_mut(key).filter(|known| known.at.elapsed() > CHECK_AGE / 2);
        aging.is_some_and(|known| !std::mem::replace(&mut known.is_refreshing, true))
    }

    /// Checks a table on its server, and caches the result if it passes.
    pub(crate) async fn refresh(
        &self,
        control: &Control,
        catalog: &Catalog,
        key: OnShard,
    ) -> Result<UndoRequirement, TxnError> {
        let (shard, name) = (key.0, &key.1);
        let undo = check(control, catalog, shard, &name.database, &name.table).await?;
        let mut tables = self.tables.lock();
        if tables.len() >= CHECKED_MAX {
            tables.clear();
        }
        tables.insert(
            key,
            CachedUndoCheck {
                epoch: catalog.planned,
                at: Instant::now(),
                undo: undo.clone(),
                is_refreshing: false,
            },
        );
        Ok(undo)
    }
}

async fn check(
    control: &Control,
    catalog: &Catalog,
    shard: ShardId,
    database: &str,
    table: &str,
) -> Result<UndoRequirement, TxnError> {
    let lost =
        |error: ControlError| TxnError::Unreachable(catalog.shard_name(shard), error.to_string());
    let mut found = match read(control, shard, database, table).await {
        Ok(found) => found,
        Err(DefinitionError::Control(error)) => return Err(lost(error)),
        Err(DefinitionError::Undo(error)) => return Err(refusal(&error)),
    };
    if NONTRANSACTIONAL.iter().any(|engine| engine.eq_ignore_ascii_case(&found.engine)) {
        return Ok(UndoRequirement::Nontransactional);
    }
    let recorded = catalog.table(database, table).filter(|_| catalog.has_all_details());
    if recorded.is_some() {
        found.cascades.retain(|cascade| is_into_unregistered(catalog, cascade));
    }
    found.check().map_err(|error| refusal(&error))?;
    let has_stored_columns =
        found.columns.iter().any(|it| it.generated == shardline_binlog::undo::Generated::Stored);
    let own = space_of(catalog, database, table);
    if let Some(parent) = recorded {
        // The proxy's own checks of the other foreign keys are locking reads, which wait.
        let children = catalog.children_of(parent).into_iter();
        let children = children.filter(|(child, key)| key.is_colocated(child, parent));
        let spaces =
            children.filter_map(|(child, _)| space_of(catalog, &child.database, &child.name));
        let children = spaces.filter(|space| Some(*space) != own).collect();
        return Ok(UndoRequirement::Logged { children, has_stored_columns });
    }
    let children = control.query(shard, &children_of(database, table)).await.map_err(lost)?;
    // Only for a broadcast table does every writer go through this check.
    let is_broadcast =
        catalog.table(database, table).is_some_and(|table| table.kind == TableKind::Broadcast);
    let mut spaces = Vec::new();
    for child in text_rows(children) {
        let text = |place: usize| child.get(place).and_then(Option::as_deref).unwrap_or_default();
        let (constraint, child_database, child_table) = (text(0), text(1), text(2));
        let theirs = space_of(catalog, child_database, child_table);
        // Writers in other databases might not run lock checks.
        if let Some(theirs) = theirs.filter(|_| is_broadcast && child_database == database) {
            spaces.push(theirs);
        } else if theirs != own || own.is_none() {
            return Err(TxnError::NotUndoable(
                format!(
                    "{database}.{table} is referenced by foreign key {constraint} of \
                     {child_database}.{child_table}, which its locks do not cover"
                ),
                "Put both tables in one colocation group, drop the foreign key, or write this \
                 table only in single-shard transactions",
            ));
        }
    }
    Ok(UndoRequirement::Logged { children: spaces, has_stored_columns })
}

/// Whether the child in one of [`TableDefinition::cascades`] is unknown, so that no proxy runs it.
fn is_into_unregistered(catalog: &Catalog, cascade: &str) -> bool {
    let child_in = |database: &str| cascade.split_once(&format!(" of {database}.")).map(|it| it.1);
    let is_known = catalog.databases.iter().any(|(name, database)| {
        let is_changing =
            || catalog.schema_change_of(&SchemaObject::Database(name.clone())).is_some();
        child_in(name).is_some_and(|child| database.tables.contains_key(child) || is_changing())
    });
    !is_known && child_in(INTERNAL_DATABASE).is_none()
}

fn children_of(database: &str, table: &str) -> String {
    let text = |name: &str| literal::text("utf8mb4", name.as_bytes());
    format!(
        "SELECT CONSTRAINT_NAME, CONSTRAINT_SCHEMA, TABLE_NAME \
         FROM information_schema.REFERENTIAL_CONSTRAINTS \
         WHERE UNIQUE_CONSTRAINT_SCHEMA = {} AND REFERENCED_TABLE_NAME = {}",
        text(database),
        text(table)
    )
}

/// Returns a table's lock space; `None` if the table is not in the catalog.
fn space_of(catalog: &Catalog, database: &str, table: &str) -> Option<LockSpace> {
    let table = catalog.databases.get(database)?.tables.get(table)?;
    Some(match &table.kind {
        TableKind::Sharded(sharding) => LockSpace::Group(sharding.group),
        TableKind::Broadcast | TableKind::Single { .. } => LockSpace::Table(table.id),
    })
}

fn refusal(error: &UndoError) -> TxnError {
    let advice = match error {
        UndoError::Engine { .. } => "Convert the table with ALTER TABLE ... ENGINE=InnoDB",
        UndoError::SystemVersioned { .. } => {
            "Drop system versioning, or write the table only in single-shard transactions"
        }
        UndoError::Triggers { .. } => {
            "Drop the triggers, or write the table only in single-shard transactions"
        }
        UndoError::Cascades { .. } => {
            "Register the child with CREATE DATABASE IF NOT EXISTS, change the foreign key actions \
             to RESTRICT, or write the table only in single-shard transactions"
        }
        UndoError::UnsupportedType { .. }
        | UndoError::NoDefinition { .. }
        | UndoError::Altered { .. }
        | UndoError::PartialImage { .. }
        | UndoError::GeneratedKeyNotLogged { .. }
        | UndoError::Value { .. }
        | UndoError::TooLarge { .. } => "Write the table only in single-shard transactions",
    };
    TxnError::NotUndoable(error.to_string(), advice)
}
