//! Restores a backup into a cluster: creates the schema on the current shards, loads the rows
//! through the proxy's routing, verifies row counts, and builds the global indexes.

use super::{
    load::{Loader, TableLoad},
    manifest::{Manifest, TableEntry},
    progress::Progress,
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
    sync::Arc,
    time::{Duration, Instant},
};

/// Timeout for new tables to appear in this process's catalog.
const SEEN_MAX: Duration = Duration::from_secs(30);
const LOOK_PAUSE: Duration = Duration::from_millis(20);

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

/// Drops the `dropped` databases and restores a backup. Returns notes on objects not restored.
///
/// # Errors
/// A statement fails, a file is corrupt, or a row count differs. The restore can be rerun.
pub async fn restore(
    kept: &Arc<StoredBackup>,
    target: &Target,
    dropped: &[String],
    workers: usize,
    progress: &Arc<Progress>,
) -> Result<Vec<String>, OperationError> {
    let crew = WorkerPool::start("restore", workers)?;
    progress.begin("creating tables", 0);
    let catalog = Catalog::clone(&target.meta.catalog());
    let shards = catalog.open_shards().into_iter().filter_map(|id| catalog.shards.get(&id));
    let shards: Vec<String> = shards.map(|shard| shard.name.clone()).collect();
    let (login, source, dropped) = (target.login.clone(), kept.clone(), dropped.to_vec());
    crew.run(async move {
        let mut session = Session::open(&login).await?;
        define(&mut session, &source.manifest, &dropped, &shards).await?;
        session.close().await;
        Ok(())
    })
    .await?;
    let tables = prepare_tables(target, &kept.manifest).await?;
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
    let (login, source) = (target.login.clone(), kept.clone());
    crew.run(async move {
        let mut session = Session::open(&login).await?;
        let notes = conclude(&mut session, &source.manifest).await?;
        session.close().await;
        Ok(notes)
    })
    .await
}

async fn define(
    session: &mut Session,
    manifest: &Manifest,
    dropped: &[String],
    shards: &[String],
) -> Result<(), OperationError> {
    for name in dropped {
        session.run(&format!("DROP DATABASE IF EXISTS {}", quote_identifier(name))).await?;
    }
    for database in &manifest.databases {
        let create = &database.create;
        let create = create.replacen("CREATE DATABASE", "CREATE DATABASE IF NOT EXISTS", 1);
        session.run(&create).await?;
    }
    // Retry tables that refer to a table created later.
    let mut left: Vec<&TableEntry> = manifest.tables.iter().collect();
    while !left.is_empty() {
        let (before, mut later, mut last) = (left.len(), Vec::new(), None);
        for table in left {
            session.run(&format!("USE {}", quote_identifier(&table.database))).await?;
            if let Err(error) =
                session.run(&adapt_create_table(table, &manifest.shards, shards)).await
            {
                later.push(table);
                last = Some(error);
            }
        }
        match last {
            Some(error) if later.len() == before => return Err(error),
            Some(_) | None => left = later,
        }
    }
    Ok(())
}

/// Adapts a `CREATE TABLE` to the current shards, replacing missing ones round-robin. Unique global
/// indexes become plain keys until the rows are loaded.
fn adapt_create_table(table: &TableEntry, before: &[String], now: &[String]) -> String {
    let mut create = table.create.clone();
    for index in &table.global_indexes {
        let name = quote_identifier(&index.name);
        create =
            create.replacen(&format!("\n  UNIQUE KEY {name} ("), &format!("\n  KEY {name} ("), 1);
    }
    let Some(clause) = &table.clause else { return create };
    let mut placed = clause.clone();
    for (place, name) in before.iter().enumerate() {
        if now.contains(name) || now.is_empty() {
            continue;
        }
        let on = |name: &String| format!(" ON {}", quote_identifier(name));
        placed = placed.replace(&on(name), &on(&now[place % now.len()]));
    }
    let carrier = |clause: &str| format!("/*!999999 {clause} */");
    create.replacen(&carrier(clause), &carrier(&placed), 1)
}

/// Waits for the tables to appear in the catalog, and restores their AUTO_INCREMENT counters.
async fn prepare_tables(
    target: &Target,
    manifest: &Manifest,
) -> Result<Vec<TableLoad>, OperationError> {
    let begun = Instant::now();
    let catalog = loop {
        let catalog = Catalog::clone(&target.meta.catalog());
        let missing = manifest
            .tables
            .iter()
            .find(|table| catalog.table(&table.database, &table.name).is_none());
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
    for entry in &manifest.tables {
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

/// Verifies row counts, then creates global indexes, views and stored programs. Returns notes.
async fn conclude(
    session: &mut Session,
    manifest: &Manifest,
) -> Result<Vec<String>, OperationError> {
    for table in &manifest.tables {
        let name = quote_qualified(&table.database, &table.name);
        let counted = session.texts(&format!("SELECT COUNT(*) FROM {name}")).await?;
        let counted = counted.first().and_then(|row| row.first()).cloned().unwrap_or_default();
        if counted != table.content.rows.to_string() {
            let (table, rows) = (table.full_name(), table.content.rows);
            let message = format!("{table} has {counted} rows, but {rows} were restored");
            return Err(OperationError::failed("rows", message)
                .hint("check for concurrent writes to the table, then rerun the restore"));
        }
        for index in &table.global_indexes {
            let repeats = index.repeats;
            let columns: Vec<String> =
                index.columns.iter().map(|column| quote_identifier(column)).collect();
            let (index, columns) = (quote_identifier(&index.name), columns.join(", "));
            let unique = if repeats { "" } else { "UNIQUE " };
            let create = format!("CREATE {unique}INDEX {index} ON {name} ({columns}) GLOBAL");
            session.run(&create).await?;
        }
    }
    let mut notes = Vec::new();
    for one in &manifest.definitions {
        session.run(&format!("USE {}", quote_identifier(&one.database))).await?;
        if let Err(error) = session.run(&one.create).await {
            notes.push(format!(
                "cannot restore {} {}.{}: {}",
                one.kind, one.database, one.name, error.message
            ));
        }
    }
    Ok(notes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_that_are_gone_are_replaced_in_turn() {
        let clause = "SHARD BY RANGE (`d`) (VALUES LESS THAN (1) ON `s1`, VALUES LESS THAN (MAXVALUE) ON `s3`)";
        let create =
            format!("CREATE TABLE `t` (\n  `d` int\n) /*!999999 {clause} */ ENGINE=InnoDB");
        let table = TableEntry { create, clause: Some(clause.into()), ..TableEntry::default() };
        let names =
            |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
        let before = names(&["s1", "s2", "s3"]);
        assert_eq!(adapt_create_table(&table, &before, &before), table.create);
        let two = adapt_create_table(&table, &before, &names(&["s1", "s2"]));
        assert!(two.contains("(1) ON `s1`") && two.contains("(MAXVALUE) ON `s1`"), "{two}");
        let others = adapt_create_table(&table, &before, &names(&["a", "b"]));
        assert!(others.contains("(1) ON `a`") && others.contains("(MAXVALUE) ON `a`"), "{others}");
    }
}
