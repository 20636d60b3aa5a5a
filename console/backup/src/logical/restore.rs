//! Restores a backup into a cluster: creates the schema on the current shards, loads the rows
//! through the proxy's routing, verifies row counts, and builds the global indexes.

use super::{
    create_table::{adapt_create_table, colocation, global_indexes, set_clause},
    load::{Loader, TableLoad},
    manifest::{DefinitionEntry, Manifest, TableEntry},
    progress::Progress,
    replace::{self, Replacement},
    session::{Login, Session},
    slice::TableReader,
    store::StoredBackup,
    worker_pool::WorkerPool,
};
use parking_lot::Mutex;
use shardline_admin::error::OperationError;
use shardline_meta_client::MetaClient;
use shardline_model::{
    catalog::Catalog,
    sql::{quote_identifier, quote_qualified},
};
use shardline_router::row_owner::RowOwners;
use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

/// Timeout for new tables to appear in this process's catalog.
const SEEN_MAX: Duration = Duration::from_secs(30);
const LOOK_PAUSE: Duration = Duration::from_millis(20);
/// The distribution clause of an unsharded table.
pub(super) const SINGLE: &str = "SINGLE";
/// A backup does not record the SQL mode of a routine or trigger. These change the syntax.
const SQL_MODES: [&str; 4] = ["", ",ANSI_QUOTES", ",NO_BACKSLASH_ESCAPES", ",ORACLE"];

/// The cluster to restore into.
#[derive(Clone)]
pub struct Target {
    /// Login for one of its proxies.
    pub login: Login,
    /// Client of its metadata service.
    pub meta: Arc<MetaClient>,
}

/// The backup's databases that already contain tables in `catalog`.
pub fn nonempty_databases(manifest: &Manifest, catalog: &Catalog) -> Vec<String> {
    let has_tables = |name: &&String| {
        catalog.databases.get(*name).is_some_and(|database| !database.tables.is_empty())
    };
    manifest.databases.iter().map(|database| &database.name).filter(has_tables).cloned().collect()
}

/// Restores a backup. The `replaced` databases keep their tables until all rows are loaded. Returns
/// notes on objects that were not restored as they were.
///
/// # Errors
/// A statement fails, a file is corrupt, or a row count differs. The restore can be rerun.
pub async fn restore(
    kept: &Arc<StoredBackup>,
    target: &Target,
    replaced: &[String],
    workers: usize,
    progress: &Arc<Progress>,
) -> Result<Vec<String>, OperationError> {
    let manifest = &kept.manifest;
    if replaced.is_empty() {
        let notes = load_tables(kept, manifest.tables.clone(), target, workers, progress).await?;
        return Ok([notes, create_definitions(&target.login, manifest).await?].concat());
    }
    let replacement = Replacement::begin(target, manifest, replaced).await?;
    let swapped = async {
        let notes =
            load_tables(kept, replacement.staged.clone(), target, workers, progress).await?;
        progress.begin("replacing the old tables", 0);
        Ok::<_, OperationError>((notes, replacement.swap().await?))
    };
    let (mut notes, displaced) = match swapped.await {
        Ok(swapped) => swapped,
        Err(error) => {
            if let Err(error) = replacement.discard_staged().await {
                tracing::warn!(%error, "cannot drop the tables of a failed restore; the next does");
            }
            let message = format!("no existing table was dropped: {}", error.message);
            return Err(OperationError { message, ..error });
        }
    };
    let finished = async {
        replacement.hand_over(&displaced).await?;
        notes.extend(create_definitions(&target.login, manifest).await?);
        replacement.drop_displaced(&displaced).await
    };
    finished.await.map_err(|error| {
        let message = format!(
            "the rows are restored, but constraints and stored programs may be missing, so run the \
             restore again; the old tables are named {}*, in their database or the recycle bin: {}",
            replace::DISPLACED_PREFIX,
            error.message
        );
        OperationError { message, ..error }
    })?;
    Ok(notes)
}

/// Creates, fills and indexes `entries`, which correspond to the manifest's tables. Returns notes.
async fn load_tables(
    kept: &Arc<StoredBackup>,
    mut entries: Vec<TableEntry>,
    target: &Target,
    workers: usize,
    progress: &Arc<Progress>,
) -> Result<Vec<String>, OperationError> {
    let crew = WorkerPool::start("restore", workers)?;
    progress.begin("creating tables", 0);
    let notes = define(target, &kept.manifest, &mut entries).await?;
    let tables = prepare_tables(target, &entries).await?;
    progress.begin("loading rows", kept.manifest.rows());
    let parts = kept.manifest.tables.iter().enumerate();
    let parts =
        parts.flat_map(|(place, table)| table.parts.iter().map(move |part| (place, part.clone())));
    let load = Arc::new(Loader {
        kept: kept.clone(),
        tables,
        parts: Mutex::new(parts.collect()),
        progress: progress.clone(),
    });
    let all = (0..workers.max(1)).map(|_| {
        let (load, login) = (load.clone(), target.login.clone());
        async move { load.run(Session::open(&login).await?).await }
    });
    crew.all(all).await?;
    progress.begin("counting rows", kept.manifest.rows());
    count_and_index(&target.login, &entries).await?;
    Ok(notes)
}

async fn define(
    target: &Target,
    manifest: &Manifest,
    entries: &mut [TableEntry],
) -> Result<Vec<String>, OperationError> {
    let catalog = Catalog::clone(&target.meta.catalog());
    let shards: Vec<String> =
        catalog.open_shards().into_iter().map(|id| catalog.shard_name(id)).collect();
    let (mut session, mut notes) = (Session::open(&target.login).await?, Vec::new());
    for database in &manifest.databases {
        let create = &database.create;
        let create = create.replacen("CREATE DATABASE", "CREATE DATABASE IF NOT EXISTS", 1);
        session.run(&create).await?;
    }
    // Retry tables that refer to a table created later.
    let mut left: Vec<_> = entries.iter_mut().zip(&manifest.tables).collect();
    while !left.is_empty() {
        let (before, mut failed) = (left.len(), Vec::new());
        for (table, original) in left {
            session.run(&format!("USE {}", quote_identifier(&table.database))).await?;
            let create = adapt_create_table(table, &manifest.shards, &shards);
            if let Err(error) = session.run(&create).await {
                failed.push((table, original, error));
            }
        }
        if failed.len() == before {
            let (table, original, error) = &mut failed[0];
            if table.clause.as_deref() == Some(SINGLE) || has_own_placement(original, manifest) {
                return Err(error.clone());
            }
            set_clause(table, SINGLE);
            notes.push(format!("{} is a single table: {}", original.full_name(), error.message));
        }
        left = failed.into_iter().map(|(table, original, _)| (table, original)).collect();
    }
    session.close().await;
    Ok(notes)
}

/// Whether the backup alone determines a table's placement. If not, a rule of the cluster or a
/// table outside the backup does, which may be missing or unsuitable.
fn has_own_placement(table: &TableEntry, manifest: &Manifest) -> bool {
    table.clause.as_ref().is_some_and(|clause| {
        !clause.contains(" COLOCATE (")
            || manifest.tables.iter().any(|it| clause.contains(&colocation(&table.database, it)))
    })
}

/// Waits for the tables to appear in the catalog, and restores their AUTO_INCREMENT counters.
async fn prepare_tables(
    target: &Target,
    entries: &[TableEntry],
) -> Result<Vec<TableLoad>, OperationError> {
    let begun = Instant::now();
    let catalog = loop {
        let catalog = Catalog::clone(&target.meta.catalog());
        let missing =
            entries.iter().find(|table| catalog.table(&table.database, &table.name).is_none());
        match missing {
            None => break catalog,
            Some(table) if begun.elapsed() > SEEN_MAX => {
                let message = format!(
                    "timed out waiting for new table {} to appear in the catalog",
                    table.full_name()
                );
                return Err(OperationError::timed_out("catalog", message));
            }
            Some(_) => tokio::time::sleep(LOOK_PAUSE).await,
        }
    };
    let mut all = Vec::new();
    for entry in entries {
        let missing = || OperationError::not_found("table", entry.full_name());
        let table = catalog.table(&entry.database, &entry.name).ok_or_else(missing)?;
        if let Some(next) = entry.next_id {
            let moved = target.meta.reserve(table.id, 0, Some(next)).await;
            moved.map_err(|error| {
                OperationError::unavailable("metadata", shardline_base::chain(&error))
            })?;
        }
        let reading = TableReader::of(table);
        if reading.columns != entry.columns {
            let message = format!("the columns of {} differ from the backup", entry.full_name());
            return Err(OperationError::precondition("columns", message));
        }
        let spread = RowOwners::of(&catalog, table, &entry.columns);
        all.push(TableLoad { insert: reading.insert(), spread });
    }
    Ok(all)
}

/// Verifies row counts, and builds the global indexes.
async fn count_and_index(login: &Login, entries: &[TableEntry]) -> Result<(), OperationError> {
    let mut session = Session::open(login).await?;
    for table in entries {
        let name = quote_qualified(&table.database, &table.name);
        let counted = session.texts(&format!("SELECT COUNT(*) FROM {name}")).await?;
        let counted = counted.first().and_then(|row| row.first()).cloned().unwrap_or_default();
        if counted != table.content.rows.to_string() {
            let (table, rows) = (table.full_name(), table.content.rows);
            let message = format!("{table} has {counted} rows, but {rows} were restored");
            return Err(OperationError::failed("rows", message)
                .hint("check for concurrent writes to the table, then rerun the restore"));
        }
        for index in global_indexes(table) {
            let repeats = index.repeats;
            let columns: Vec<String> =
                index.columns.iter().map(|column| quote_identifier(column)).collect();
            let (index, columns) = (quote_identifier(&index.name), columns.join(", "));
            let unique = if repeats { "" } else { "UNIQUE " };
            let create = format!("CREATE {unique}INDEX {index} ON {name} ({columns}) GLOBAL");
            session.run(&create).await?;
        }
    }
    session.close().await;
    Ok(())
}

/// Creates the views and stored programs. Returns a note for each that the cluster rejects.
async fn create_definitions(
    login: &Login,
    manifest: &Manifest,
) -> Result<Vec<String>, OperationError> {
    let mut session = Session::open(login).await?;
    let usual = session.texts("SELECT @@sql_mode").await?.concat().concat();
    // Each event follows an entry that changes the session's settings.
    let (events, mut left): (Vec<_>, Vec<_>) =
        manifest.definitions.iter().partition(|one| one.kind.starts_with("EVENT"));
    let mut notes = BTreeMap::new();
    // Repeat for views that use later ones.
    let mut before = usize::MAX;
    while left.len() < before {
        before = left.len();
        for mode in SQL_MODES {
            if left.is_empty()
                || session.run(&format!("SET sql_mode = '{usual}{mode}'")).await.is_err()
            {
                continue;
            }
            for one in std::mem::take(&mut left) {
                let key = (&one.database, &one.name, &one.kind);
                if one.kind == "VIEW" && !mode.is_empty() {
                    left.push(one);
                } else if let Some(note) = create_definition(&mut session, one).await? {
                    notes.entry(key).or_insert(note);
                    left.push(one);
                } else {
                    notes.remove(&key);
                }
            }
        }
    }
    session.run(&format!("SET sql_mode = '{usual}'")).await?;
    let mut notes: Vec<String> = notes.into_values().collect();
    for one in events {
        notes.extend(create_definition(&mut session, one).await?);
    }
    session.close().await;
    Ok(notes)
}

async fn create_definition(
    session: &mut Session,
    one: &DefinitionEntry,
) -> Result<Option<String>, OperationError> {
    let DefinitionEntry { kind, database, name, create } = one;
    session.run(&format!("USE {}", quote_identifier(database))).await?;
    let error = session.run(create).await.err();
    Ok(error.map(|error| format!("cannot restore {kind} {database}.{name}: {}", error.message)))
}
