//! Checks that a database which a failed restore left has not been put to use since. Only then may a
//! restore replace it without the operator's consent.

use super::{
    manifest::TableEntry,
    objects::{KINDS, list_sql},
    progress::Progress,
    replace::{DISPLACED_PREFIX, tables_of},
    row_inclusion::{RowInclusion, Side},
    row_values::split_generated,
    session::Session,
    slice::{SliceQueue, TableSize},
    store::StoredBackup,
    table_reader::TableReader,
    target::Target,
    worker_pool::WorkerPool,
};
use shardline_admin::error::OperationError;
use shardline_model::{
    catalog::Catalog, id::TableId, reserved_names::is_staged, sql::quote_qualified,
};
use std::{io, sync::Arc};

/// Adds a row without its generated values.
fn add_row(
    rows: &mut RowInclusion,
    side: Side,
    table: &TableEntry,
    row: &[u8],
) -> Result<(), OperationError> {
    match table.generated.is_empty() {
        true => rows.add(side, row),
        false => rows.add(side, &split_generated(row).0),
    }
    .map_err(temporary_file_error)
}

fn temporary_file_error(error: io::Error) -> OperationError {
    OperationError::precondition("occupied", format!("cannot use a temporary file: {error}"))
}

fn backup_rows(backup: &StoredBackup, table: &TableEntry) -> Result<RowInclusion, OperationError> {
    let damaged = |error: io::Error| OperationError::precondition("damaged", error.to_string());
    let mut rows = RowInclusion::new(table.content.rows);
    for part in &table.parts {
        let mut reader = backup.read(part).map_err(damaged)?;
        while let Some(row) = reader.next_row().map_err(damaged)? {
            add_row(&mut rows, Side::Superset, table, row)?;
        }
    }
    Ok(rows)
}

/// A database that a failed restore of `backup` has left.
#[derive(Clone)]
pub struct Leftover {
    /// Its name.
    pub database: String,
    /// The backup of that restore.
    pub backup: Arc<StoredBackup>,
}

/// The tables of a [`Leftover`], each with its name in the backup.
pub(super) type LeftoverTables = Vec<(TableId, String)>;

impl Leftover {
    /// Refuses a database that has a row or an object which is not from the backup.
    ///
    /// # Errors
    /// It has one, or cannot be read.
    pub async fn check_unused(
        &self,
        target: &Target,
        progress: &Arc<Progress>,
    ) -> Result<(), OperationError> {
        let checked = async {
            check_objects(&self.backup, target, &self.database).await?;
            self.check_rows(target, self.tables(&target.catalog().await?), progress).await
        };
        checked.await.map_err(|error| {
            let message = format!(
                "cannot replace database {} without --overwrite; nothing was changed: {}",
                self.database, error.message
            );
            OperationError { message, ..error }
        })
    }

    /// The tables that clients may have used.
    pub(super) fn tables(&self, catalog: &Catalog) -> LeftoverTables {
        let is_internal = |name: &str| is_staged(name) || name.starts_with(DISPLACED_PREFIX);
        tables_of(catalog, &self.database)
            .filter(|it| !it.is_view() && !is_internal(&it.name))
            .map(|it| (it.id, it.name.clone()))
            .collect()
    }

    /// Fails if one of these tables, whatever its name now, has a row that is not from the backup.
    pub(super) async fn check_rows(
        &self,
        target: &Target,
        tables: LeftoverTables,
        progress: &Arc<Progress>,
    ) -> Result<(), OperationError> {
        progress.begin("checking the rows of the earlier restore", 0);
        let (backup, target, progress) = (self.backup.clone(), target.clone(), progress.clone());
        let pool = WorkerPool::start("restore-check", 1)?;
        pool.run(async move {
            let mut session = Session::open(&target.login).await?;
            check_tables(&mut session, &backup, &target, &tables, &progress).await?;
            session.close().await;
            Ok(())
        })
        .await
    }
}

/// Removes the rows of a partly loaded table and their history, unless one is not from the backup.
pub(super) async fn empty_table(
    backup: &Arc<StoredBackup>,
    target: &Target,
    entry: &TableEntry,
    progress: &Arc<Progress>,
) -> Result<(), OperationError> {
    let (backup, target, entry, progress) =
        (backup.clone(), target.clone(), entry.clone(), progress.clone());
    let emptied = async move {
        let name = quote_qualified(&entry.database, &entry.name);
        let mut session = Session::open(&target.login).await?;
        if !is_staged(&entry.name) {
            // Clients can write to it.
            session.run(&format!("LOCK TABLES {name} WRITE")).await?;
            let id = target.catalog().await?.table(&entry.database, &entry.name).map(|it| it.id);
            let tables = Vec::from_iter(id.map(|id| (id, entry.name.clone())));
            check_tables(&mut session, &backup, &target, &tables, &progress).await?;
        }

        if entry.history {
            // A system-versioned table cannot be truncated.
            session.run(&format!("DELETE FROM {name}")).await?;
            session.run(&format!("DELETE HISTORY FROM {name}")).await?;
        } else {
            session.run(&format!("TRUNCATE {name}")).await?;
        }
        session.run("UNLOCK TABLES").await
    };
    WorkerPool::start("restore-check", 1)?.run(emptied).await
}

async fn check_objects(
    backup: &StoredBackup,
    target: &Target,
    database: &str,
) -> Result<(), OperationError> {
    let mut session = Session::open(&target.login).await?;
    for kind in KINDS {
        let definitions = backup.manifest.definitions.iter();
        let known =
            Vec::from_iter(definitions.filter(|it| it.kind == kind && it.database == database));
        let names = session.texts(&list_sql(kind, database)).await?.concat();
        if let Some(name) = names.iter().find(|name| known.iter().all(|it| it.name != **name)) {
            let message = format!("{kind} {database}.{name} is not from the backup");
            return Err(OperationError::precondition("occupied", message));
        }
    }
    session.close().await;
    Ok(())
}

async fn check_tables(
    session: &mut Session,
    backup: &StoredBackup,
    target: &Target,
    tables: &LeftoverTables,
    progress: &Progress,
) -> Result<(), OperationError> {
    let catalog = target.catalog().await?;
    for (id, original) in tables {
        let Some(table) = catalog.table_by_id(*id) else { continue };
        let name = quote_qualified(&table.database, &table.name);
        let mut entries = backup.manifest.tables.iter();
        let entry = entries.find(|it| it.database == table.database && it.name == *original);
        let is_sequence = entry.is_some_and(|it| it.definition().is_sequence);
        let written = if is_sequence { "next_not_cached_value <> start_value" } else { "TRUE" };
        if entry.is_some_and(|it| !it.definition().has_own_rows())
            || session
                .rows(format!("SELECT 1 FROM {name} WHERE {written} LIMIT 1"))
                .await?
                .is_empty()
        {
            continue;
        }

        let used = || {
            OperationError::precondition(
                "occupied",
                format!("{name} has rows that are not from the backup"),
            )
        };
        let entry = &TableEntry { name: table.name.clone(), ..entry.ok_or_else(used)?.clone() };
        let reader = TableReader::of(entry, &backup.manifest, &catalog)?;
        let mut inclusion = backup_rows(backup, entry)?;
        let slices = SliceQueue::new(target, [(&reader, TableSize::of(entry))]);
        let mut rows = 0;
        while let Some((_, slice)) = slices.next().await? {
            let check = |row: &[u8]| {
                rows += 1;
                if rows > entry.content.rows {
                    return Err(used());
                }
                add_row(&mut inclusion, Side::Subset, entry, row)?;
                progress.check()
            };
            reader.rows(session, &slice, check).await?;
        }
        if !inclusion.holds().map_err(temporary_file_error)? {
            return Err(used());
        }
    }
    Ok(())
}
