//! A schema change from the session's side: it is written into the catalog, somebody drives it, and the session
//! waits. What another one names waits until that is over, and is prepared anew.

use super::{check_rests, prepare::Prepared, reshard};
use crate::{
    cluster::{
        schema::full_name,
        schema_change::{self, of_state},
    },
    error::{SqlError, failure::Failure},
    execute::Executor,
    session::Session,
};
use shardline_meta_client::{ProposeError, RejectionKind};
use shardline_model::{
    catalog::Catalog,
    change::Change,
    id::{Incarnation, JobId, TableId},
    schema::{NewSchemaChange, SchemaFill, SchemaObject, SchemaSettings, SchemaTold, SchemaWork},
};
use shardline_router::plan::{Ddl, TableName};
use std::{
    collections::BTreeSet,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

/// How long a schema change may hold others up while it waits for open transactions and for the servers, where the
/// session does not say less.
const HOLD_MAX: Duration = Duration::from_secs(50);
/// How long it waits behind other schema changes, where the session does not say: a server's `lock_wait_timeout`.
const WAIT: Duration = Duration::from_secs(86_400);
/// How long it takes at most to drop a table that nobody uses.
const CLEARING_MAX: Duration = Duration::from_secs(10);
/// A statement may be long.
const SUMMARY_BYTES_MAX: usize = 400;

/// What is to be done, before it is known under which settings and by whom.
pub(super) struct Wanted {
    pub(super) objects: BTreeSet<SchemaObject>,
    pub(super) tables: BTreeSet<TableId>,
    pub(super) online: bool,
    pub(super) forward: Vec<u8>,
    pub(super) back: Option<String>,
    pub(super) told: SchemaTold,
    pub(super) also: Vec<String>,
    pub(super) fill: Option<SchemaFill>,
    pub(super) changes: Vec<Change>,
    /// Tables that it needs, which are made before by changes of their own.
    pub(super) first: Vec<(TableName, Wanted)>,
    /// Tables that are of no use once it is made.
    pub(super) behind: Vec<TableName>,
}

impl Wanted {
    /// The same as the catalog takes it.
    pub(super) fn asked_by(self, owner: Incarnation, settings: SchemaSettings) -> NewSchemaChange {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let Wanted { objects, tables, online, forward, back, told, also, fill, changes, .. } = self;
        let mut summary = String::from_utf8_lossy(&forward).into_owned();
        let cut = summary.floor_char_boundary(SUMMARY_BYTES_MAX);
        summary.truncate(cut);
        let work = SchemaWork { forward, back, told, settings, also, fill, changes };
        let created_unix_s = now.as_secs();
        NewSchemaChange { objects, tables, online, work, owner, summary, created_unix_s }
    }
}

/// A table as an object of schema changes.
pub(super) fn object(table: &TableName) -> SchemaObject {
    SchemaObject::Table(table.database.clone(), table.table.clone())
}

impl Session {
    /// Prepares a schema change and makes it.
    pub(super) async fn change_schema(
        &mut self,
        ddl: &Ddl,
        deadline: Instant,
    ) -> Result<(), Failure> {
        loop {
            let catalog = self.exec.catalog();
            check_rests(&catalog, &ddl.kind)?;
            let wanted = match self.prepared(&catalog, ddl).await? {
                Prepared::Change(wanted) => wanted,
                Prepared::Answered => return Ok(()),
                Prepared::Unique(table, keys) => {
                    drop(catalog);
                    for key in &keys {
                        Box::pin(self.add_global_index(&table, (key, true), deadline)).await?;
                    }
                    return Ok(());
                }
            };
            // Its driver waits until nobody uses this one.
            drop(catalog);
            if self.made_with_tables(*wanted, deadline).await? {
                return Ok(());
            }
        }
    }

    /// The same with the tables that it needs, and without those that it leaves behind.
    async fn made_with_tables(
        &mut self,
        mut wanted: Wanted,
        deadline: Instant,
    ) -> Result<bool, Failure> {
        let first = std::mem::take(&mut wanted.first);
        let mut useless = std::mem::take(&mut wanted.behind);
        let (mut there, mut made) = (Vec::new(), Ok(true));
        for (name, wanted) in first {
            made = apply(&mut self.exec, wanted, deadline).await;
            if !matches!(made, Ok(true)) {
                break;
            }
            there.push(name);
        }
        if matches!(made, Ok(true)) {
            made = apply(&mut self.exec, wanted, deadline).await;
        }
        if !matches!(made, Ok(true)) {
            useless = there;
        }
        for table in &useless {
            // One that a change uses by now which somebody else drives to its end stays.
            let dropped = self.drop_table(table, Instant::now() + CLEARING_MAX).await;
            if let Err(Failure::Sql(error)) = dropped {
                tracing::warn!(%error, table = %table.table, "a table of an index is left");
            }
        }
        made
    }

    /// Drops tables, one after the other: a server that drops several at once may drop some of them alone.
    pub(super) async fn drop_tables(
        &mut self,
        tables: &[TableName],
        if_exists: bool,
        deadline: Instant,
    ) -> Result<(), Failure> {
        for table in tables {
            super::check_database(&table.database)?;
        }
        let catalog = self.exec.catalog();
        let known = |table: &&TableName| {
            let found = catalog.table(&table.database, &table.table);
            found.is_some_and(|found| !(if_exists && found.is_view()))
        };
        let (mut there, missing): (Vec<_>, Vec<_>) = tables.iter().partition(known);
        drop(catalog);
        while !there.is_empty() {
            let count = there.len();
            let mut left = Vec::new();
            for table in there {
                match self.drop_table(table, deadline).await {
                    Ok(()) => {}
                    // The table that refers to it may be one of these.
                    Err(Failure::Sql(error)) if REFERRED_TO.contains(&error.number) => {
                        left.push((table, error));
                    }
                    Err(failure) => return Err(failure),
                }
            }
            if left.len() == count {
                let first = left.into_iter().next();
                return first.map_or(Ok(()), |(_, error)| Err(error.into()));
            }
            there = left.into_iter().map(|(table, _)| table).collect();
        }
        if missing.is_empty() {
            return Ok(());
        }
        self.unknown_tables(missing.into_iter(), if_exists)
    }

    async fn drop_table(&mut self, table: &TableName, deadline: Instant) -> Result<(), Failure> {
        loop {
            let catalog = self.exec.catalog();
            let check = catalog.check_table_rests(&table.database, &table.table);
            check.map_err(|error| SqlError::table_moves(error.to_string()))?;
            let Some(found) = catalog.table(&table.database, &table.table) else { return Ok(()) };
            if found.is_view() {
                return Err(SqlError::is_a_view(&table.database, &table.table).into());
            }
            let found = found.id;
            if catalog.is_global_index(found) {
                let instead = "drop it by DROP INDEX name ON its table";
                return Err(super::global::is_one(&table.table, instead).into());
            }
            let indexes = catalog.global_indexes_of(found);
            let indexes = indexes.filter_map(|index| catalog.table_by_id(index.table));
            let indexes: Vec<TableName> = indexes
                .map(|own| TableName { database: own.database.clone(), table: own.name.clone() })
                .collect();
            drop(catalog);
            let (database, name) = (table.database.clone(), table.table.clone());
            let wanted = Wanted {
                objects: BTreeSet::from([object(table)]),
                tables: BTreeSet::from([found]),
                online: false,
                forward: format!("DROP TABLE {}", full_name(table)).into_bytes(),
                back: None,
                told: SchemaTold::Again(vec![super::NO_TABLE_TO_DROP]),
                also: Vec::new(),
                fill: None,
                changes: vec![Change::DropTable { database, name }],
                first: Vec::new(),
                behind: Vec::new(),
            };
            if apply(&mut self.exec, wanted, deadline).await? {
                self.forget_sequences();
                for index in &indexes {
                    Box::pin(self.drop_table(index, deadline)).await?;
                }
                return Ok(());
            }
        }
    }

    /// Begins the job that spreads a table anew.
    pub(super) async fn reshard(
        &mut self,
        wanted: super::reshard::Wanted<'_>,
    ) -> Result<(), Failure> {
        let shared = self.exec.shared.clone();
        let (at_rest, catalog) = self.exec.begin_schema_change(&shared).await?;
        let check = catalog.check_table_rests(&wanted.table.database, &wanted.table.table);
        check.map_err(|error| SqlError::table_moves(error.to_string()))?;
        let job: JobId = reshard::begin_reshard(&mut self.exec, &catalog, wanted).await?;
        // Its job waits for everybody who holds an older catalog.
        drop::<(_, std::sync::Arc<Catalog>)>((at_rest, catalog));
        match wanted.background {
            true => reshard::note_job(&mut self.exec, job),
            false => reshard::wait_for_reshard(&mut self.exec, job).await?,
        }
        Ok(())
    }
}

/// Until when a schema change waits for its turn.
pub(super) fn schema_deadline(exec: &Executor) -> Instant {
    let set = exec.state.variable("lock_wait_timeout");
    let set = set.and_then(|seconds| seconds.as_str().parse().ok()).map(Duration::from_secs);
    Instant::now() + set.unwrap_or(WAIT).min(WAIT)
}

/// Makes a schema change; false when another one was in its way, so that it is to be prepared anew.
pub(super) async fn apply(
    exec: &mut Executor,
    wanted: Wanted,
    deadline: Instant,
) -> Result<bool, Failure> {
    let lease = exec.shared.lease.load_full().filter(|lease| lease.valid());
    let me = lease.ok_or_else(SqlError::no_lease)?.incarnation();
    let objects = wanted.objects.clone();
    let new = wanted.asked_by(me, of_state(&exec.state));
    let mut epochs = exec.shared.meta.subscribe();
    let proposing = exec.shared.schema_changes.proposing();
    let begun = exec.shared.meta.propose(Change::BeginSchemaChange(Box::new(new))).await;
    let proposing = begun.is_ok().then_some(proposing);
    let id = match begun {
        Ok(applied) => applied.first_move,
        Err(ProposeError::Rejected(why)) if why.kind == RejectionKind::Moved => {
            if Instant::now() >= deadline {
                return Err(SqlError::held_up("another schema change (SHOW JOBS)").into());
            }
            exec.registration.set_state("waiting for a schema change");
            let shared = exec.shared.clone();
            // Whoever prepares holds a catalog, which the other one may be waiting for.
            let wait = async {
                while epochs.changed().await.is_ok() {
                    let catalog = shared.meta.catalog();
                    if objects.iter().all(|one| catalog.schema_change_of(one).is_none()) {
                        return;
                    }
                }
            };
            let waited = exec.watched(tokio::time::timeout_at(deadline.into(), wait)).await;
            exec.registration.set_state("");
            return waited.map(|_| false);
        }
        Err(ProposeError::Rejected(why)) => {
            return Err(SqlError::invalid_sharding(why.to_string()).into());
        }
        Err(error) => {
            let operation = "the schema change";
            return Err(SqlError::metadata_unavailable(operation, &error.to_string()).into());
        }
    };
    let id = id.ok_or_else(|| SqlError::internal("a schema change without a number"))?;
    let shared = exec.shared.clone();
    let deadline = deadline.min(Instant::now() + HOLD_MAX);
    let mut asked = schema_change::begin(&shared, id, me, deadline);
    drop(proposing);
    exec.registration.set_state("changing the schema");
    let ended = exec.watched(&mut asked.ended).await;
    exec.registration.set_state("");
    match ended {
        Ok(Ok(Ok(warnings))) => {
            exec.diagnostics.extend(warnings);
            Ok(true)
        }
        Ok(Ok(Err(error))) => Err(error.into()),
        Ok(Err(_)) => {
            Err(SqlError::held_up("the end of this proxy; SHOW JOBS says how far it is").into())
        }
        Err(failure) => {
            asked.give_up();
            Err(failure)
        }
    }
}

/// What a server says of a table that a foreign key refers to.
const REFERRED_TO: [u16; 3] = [1217, 1451, 3730];
