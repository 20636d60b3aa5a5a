//! Tables as their shard describes them: what an undo is written from, and whether a table may be
//! written by a transaction over several shards at all.

use crate::{
    control::{Control, ControlError},
    error::TxnError,
};
use parking_lot::Mutex;
use shardline_backend::TextResult;
use shardline_binlog::{
    RowChange, literal,
    undo::{TableDefinition, UndoError, definition},
};
use shardline_model::{
    catalog::{Catalog, TableKind},
    id::{Epoch, ShardId},
};
use shardline_router::plan::TableName;
use shardline_txn::{
    lock_key::LockSpace,
    sql::{Packet, Part},
};
use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
    time::{Duration, Instant},
};

/// Tables whose check is remembered.
const CHECKED_MAX: usize = 16_384;
/// How long a check holds: what is done on a server behind the proxies' back has no epoch.
const CHECK_AGE: Duration = Duration::from_secs(60);

/// Engines that write their changes at once. The binlog has these outside the transaction.
const NONTRANSACTIONAL: [&str; 7] =
    ["MyISAM", "MEMORY", "Aria", "MRG_MyISAM", "CSV", "ARCHIVE", "BLACKHOLE"];

/// Definitions of tables, by database and name.
pub(super) type Definitions = BTreeMap<(String, String), TableDefinition>;

/// A table of a shard.
type OnShard = (ShardId, Arc<TableName>);

/// Tables whose changes were found to be undoable.
#[derive(Debug, Default)]
pub struct Checked {
    tables: Mutex<HashMap<OnShard, Known>>,
}

#[derive(Debug)]
struct Known {
    epoch: Epoch,
    at: Instant,
    undo: Undo,
}

/// What it takes to compensate the changes of a table.
#[derive(Clone, Debug)]
enum Undo {
    /// These other spaces must be locked too.
    Locking(Vec<LockSpace>),
    /// Its engine has no transactions: its changes stay, as they do after ROLLBACK on one server.
    Nontransactional,
}

/// Why a definition cannot be had.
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
    let packet = definition::queries(database, table)
        .iter()
        .fold(Packet::default(), |packet, query| packet.then(Part::Plain, query));
    let mut connection = control.connection(shard).await?;
    let answer = connection.run(&packet).await?;
    connection.release();
    if let Some((_, error)) = answer.failed {
        return Err(ControlError::Refused(error).into());
    }
    let mut rows = answer.results.into_iter().map(|result| text_rows(result.rows));
    let answers = std::array::from_fn(|_| rows.next().unwrap_or_default());
    Ok(TableDefinition::from_rows(database, table, answers)?)
}

/// Reads the definitions of all tables that were changed.
pub(super) async fn of_changes(
    control: &Control,
    shard: ShardId,
    changes: &[RowChange],
) -> Result<Definitions, DefinitionError> {
    let mut all = Definitions::new();
    for change in changes {
        let name = (change.table.database.to_string(), change.table.table.to_string());
        if all.contains_key(&name) {
            continue;
        }
        let found = read(control, shard, &name.0, &name.1).await?;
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

impl Checked {
    /// Whether what a transaction over several shards changes in these tables of a shard can
    /// be undone if it must be. Asked before anything of it commits. The answer has the spaces of the children of
    /// broadcast tables, which it must lock too: a parent cannot be undone under a new child.
    ///
    /// # Errors
    /// The first table that cannot, why, and what to do; or the shard cannot be asked.
    pub async fn undoable(
        &self,
        control: &Control,
        catalog: &Catalog,
        shard: ShardId,
        tables: &[Arc<TableName>],
    ) -> Result<BTreeSet<LockSpace>, TxnError> {
        let mut all = BTreeSet::new();
        for name in tables {
            if let Undo::Locking(children) = self.undo(control, catalog, shard, name).await? {
                all.extend(children);
            }
        }
        Ok(all)
    }

    /// Whether a table is known to have an engine without transactions.
    pub async fn is_nontransactional(
        &self,
        control: &Control,
        catalog: &Catalog,
        shard: ShardId,
        name: &Arc<TableName>,
    ) -> bool {
        matches!(self.undo(control, catalog, shard, name).await, Ok(Undo::Nontransactional))
    }

    async fn undo(
        &self,
        control: &Control,
        catalog: &Catalog,
        shard: ShardId,
        name: &Arc<TableName>,
    ) -> Result<Undo, TxnError> {
        let key = (shard, name.clone());
        if let Some(known) = self.tables.lock().get(&key)
            && known.epoch == catalog.planned
            && known.at.elapsed() < CHECK_AGE
        {
            return Ok(known.undo.clone());
        }
        let undo = check(control, catalog, shard, &name.database, &name.table).await?;
        let mut tables = self.tables.lock();
        if tables.len() >= CHECKED_MAX {
            tables.clear();
        }
        tables
            .insert(key, Known { epoch: catalog.planned, at: Instant::now(), undo: undo.clone() });
        Ok(undo)
    }
}

async fn check(
    control: &Control,
    catalog: &Catalog,
    shard: ShardId,
    database: &str,
    table: &str,
) -> Result<Undo, TxnError> {
    let lost =
        |error: ControlError| TxnError::Unreachable(catalog.shard_name(shard), error.to_string());
    let found = match read(control, shard, database, table).await {
        Ok(found) => found,
        Err(DefinitionError::Control(error)) => return Err(lost(error)),
        Err(DefinitionError::Undo(error)) => return Err(refusal(&error)),
    };
    if NONTRANSACTIONAL.iter().any(|engine| engine.eq_ignore_ascii_case(&found.engine)) {
        return Ok(Undo::Nontransactional);
    }
    found.check().map_err(|error| refusal(&error))?;
    let own = space_of(catalog, database, table);
    let children = control.query(shard, &children_of(database, table)).await.map_err(lost)?;
    // Of no other table all writers come here.
    let is_broadcast =
        catalog.table(database, table).is_some_and(|table| table.kind == TableKind::Broadcast);
    let mut spaces = Vec::new();
    for child in text_rows(children) {
        let text = |place: usize| child.get(place).and_then(Option::as_deref).unwrap_or_default();
        let (constraint, child_database, child_table) = (text(0), text(1), text(2));
        let theirs = space_of(catalog, child_database, child_table);
        // Writers in other databases may not look for locks.
        if let Some(theirs) = theirs.filter(|_| is_broadcast && child_database == database) {
            spaces.push(theirs);
        } else if theirs != own || own.is_none() {
            return Err(TxnError::NotUndoable(
                format!(
                    "{database}.{table} is referenced by the foreign key {constraint} of \
                     {child_database}.{child_table}, which is locked apart from it"
                ),
                "Put both tables into one colocation group, drop the foreign key, or write \
                 this table in transactions on one shard",
            ));
        }
    }
    Ok(Undo::Locking(spaces))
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

/// What the table's lock keys are unique in; None for a table that the catalog does not have.
fn space_of(catalog: &Catalog, database: &str, table: &str) -> Option<LockSpace> {
    let table = catalog.databases.get(database)?.tables.get(table)?;
    Some(match &table.kind {
        TableKind::Sharded(sharding) => LockSpace::Group(sharding.group),
        TableKind::Broadcast | TableKind::Single { .. } => LockSpace::Table(table.id),
    })
}

fn refusal(error: &UndoError) -> TxnError {
    let advice = match error {
        UndoError::NoPrimaryKey { .. } => "Give it a primary key",
        UndoError::Engine { .. } => "Convert it: ALTER TABLE ... ENGINE=InnoDB",
        UndoError::SystemVersioned { .. } => {
            "Write it in transactions on one shard, or drop the versioning"
        }
        UndoError::Triggers { .. } => {
            "Drop the triggers, or write the table in transactions on one shard"
        }
        UndoError::Cascades { .. } => {
            "Make the foreign keys RESTRICT, or write the table in transactions on one shard"
        }
        UndoError::UnsupportedType { .. }
        | UndoError::NoDefinition { .. }
        | UndoError::Altered { .. }
        | UndoError::PartialImage { .. }
        | UndoError::Value { .. }
        | UndoError::TooLarge { .. } => "Write it in transactions on one shard",
    };
    TxnError::NotUndoable(error.to_string(), advice)
}
