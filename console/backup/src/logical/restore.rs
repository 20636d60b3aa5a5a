//! Restores a backup into a cluster: creates the schema on the current shards, loads the rows
//! through the proxy's routing, verifies row counts, and builds the global indexes.

use super::{
    checkpoint::{Checkpoint, CheckpointWriter},
    checks,
    compare::compare,
    counters,
    create_table::{
        adapt_create_table, colocation, declare_period, global_indexes, keep_order_of_unique_keys,
        omit_unsupported_defaults, set_clause, shorten_damaged_defaults,
    },
    definitions,
    events::DisabledEvents,
    foreign_keys, hidden_digits,
    leftover::{self, Leftover},
    load::{Loader, TableLoad},
    losses::{history_partitions_note, losses},
    manifest::{Manifest, TableEntry},
    merge_tables, orphans,
    progress::Progress,
    replace::{self, Replacement},
    server_settings::stopword_notes,
    session::{Login, Session},
    store::StoredBackup,
    table_reader::TableReader,
    target::Target,
    zones,
};
use crate::{empty_geometry, engines::needs_ascending_ids};
use parking_lot::Mutex;
use shardline_admin::error::OperationError;
use shardline_model::{
    catalog::Catalog,
    er, reserved_names,
    sql::{quote_identifier, quote_qualified, quote_string},
};
use shardline_mysql::account::Account;
use shardline_router::row_owner::RowOwners;
use shardline_syntax::ddl::{Element, ShownTable};
use std::sync::{Arc, atomic::Ordering};

/// The distribution clause of an unsharded table.
pub(super) const SINGLE: &str = "SINGLE";

/// Mark the message of a sharding clause that a proxy does not support, or cannot parse.
const REFUSED: [&str; 2] = ["ERROR 1235 ", "ERROR 1064 "];

/// Marks the message of an error in SQLSTATE class 22, as from an expression.
const DATA_EXCEPTION: &str = " (22";
/// ER_BAD_NULL_ERROR, which a virtual `NOT NULL` column may cause.
const BAD_NULL: &str = "ERROR 1048 ";

/// The code of the error after which a resumed restore starts again from its beginning.
const NOT_RESUMABLE: &str = "not_resumable";

/// The backup's databases that already contain tables in `catalog`.
pub fn nonempty_databases(manifest: &Manifest, catalog: &Catalog) -> Vec<String> {
    let has_tables = |name: &&String| {
        catalog.databases.get(*name).is_some_and(|database| !database.tables.is_empty())
    };
    manifest.databases.iter().map(|database| &database.name).filter(has_tables).cloned().collect()
}

/// Whether a database of the cluster has routines or events.
///
/// # Errors
/// Its home shard is unreachable.
pub async fn has_programs(
    catalog: &Catalog,
    account: &Account,
    name: &str,
) -> Result<bool, OperationError> {
    let home = catalog.databases.get(name).and_then(|it| catalog.shards.get(&it.home));
    let Some(home) = home else { return Ok(false) };
    let routines = format!(
        "SELECT 1 FROM information_schema.routines WHERE CAST(routine_schema AS BINARY) = {} LIMIT 1",
        quote_string(name)
    );
    let mut server = Session::on_server(&home.primary, account).await?;
    Ok(!server.texts(&routines).await?.is_empty()
        || catalog.events().iter().any(|it| it.0.database == name))
}

/// What a restore leaves to its caller.
pub struct Restored {
    /// Notes on objects that were not restored as they were.
    pub notes: Vec<String>,
    /// The backup's enabled events, which must wait for their definers.
    pub events: DisabledEvents,
}

/// Restores a backup. The `replaced` databases keep their tables until all rows are loaded. Those
/// that are `unused` must not be written to meanwhile.
///
/// # Errors
/// A statement fails, a file is corrupt, or a row count differs. The restore can be rerun.
pub async fn restore(
    kept: &Arc<StoredBackup>,
    target: &Target,
    (replaced, unused): (&[String], &[Leftover]),
    workers: usize,
    progress: &Arc<Progress>,
) -> Result<Restored, OperationError> {
    let manifest = &kept.manifest;
    let catalog = target.catalog().await?;
    let mut saved = Checkpoint::find(&catalog, manifest);
    let Restored { mut notes, events } = loop {
        progress.check()?;
        let is_staged = match &saved {
            Some(saved) => {
                saved.table_names(&catalog).iter().any(|it| reserved_names::is_staged(it))
            }
            None => !replaced.is_empty(),
        };
        let restored = async {
            if is_staged {
                return overwrite(
                    kept,
                    target,
                    (replaced, unused),
                    saved.take(),
                    workers,
                    progress,
                )
                .await;
            }
            // The options may have been changed since the earlier attempt.
            for database in manifest.databases.iter().filter(|_| saved.is_some()) {
                Session::for_schema_changes(target).await?.redefine_database(database).await?;
            }
            let notes =
                load_tables(kept, manifest.tables.clone(), target, saved.take(), workers, progress)
                    .await?;
            let created = definitions::create(target, manifest).await?;
            Ok(Restored { notes: [notes, created.notes].concat(), ..created })
        };
        match restored.await {
            Err(error) if error.code == NOT_RESUMABLE => {
                tracing::warn!(%error, "restarting the restore")
            }
            restored => break restored?,
        }
    };
    notes.extend(checks::notes(target, manifest).await?);
    notes.extend(stopword_notes(manifest, target).await?);
    progress.begin("checking foreign keys", 0);
    notes.extend(orphans::find(target, manifest, replaced).await?);
    notes.extend(losses(manifest).iter().map(|loss| format!("not in the backup: {loss}")));
    let limited =
        manifest.tables.iter().filter(|it| it.definition().has_limited_history_partitions());
    notes.extend(limited.map(|it| history_partitions_note(&it.full_name())));
    Ok(Restored { notes, events })
}

async fn overwrite(
    kept: &Arc<StoredBackup>,
    target: &Target,
    (replaced, unused): (&[String], &[Leftover]),
    saved: Option<Checkpoint>,
    workers: usize,
    progress: &Arc<Progress>,
) -> Result<Restored, OperationError> {
    let manifest = &kept.manifest;
    let resumed =
        saved.as_ref().map(|it| it.table_names(&target.meta.catalog())).unwrap_or_default();
    let replacement = Replacement::begin(target, manifest, replaced, resumed).await?;
    let mut events = DisabledEvents::default();
    let swapped = async {
        let notes =
            load_tables(kept, replacement.staged.clone(), target, saved, workers, progress).await?;
        events.stop(target, replaced, progress).await?;
        for leftover in unused {
            leftover.check_unused(target, progress).await?;
        }
        progress.check()?;
        progress.begin("replacing the old tables", 0);
        let catalog = target.catalog().await?;
        let unused = Vec::from_iter(unused.iter().map(|it| (it, it.tables(&catalog))));
        Ok::<_, OperationError>((notes, replacement.swap().await?, unused))
    };
    let (mut notes, displaced, unused) = match swapped.await {
        Ok(swapped) => swapped,
        Err(error) => {
            if let Err(error) = replacement.discard_staged().await {
                tracing::warn!(%error, "cannot drop the tables of a failed restore; the next does");
            }
            let mut message = format!("no existing table was dropped: {}", error.message);
            if events.enable(target).await.is_err() {
                message +=
                    "; the databases' events stay disabled until you run ALTER EVENT .. ENABLE";
            }
            return Err(OperationError { message, ..error });
        }
    };
    let finished = async {
        notes.extend(replacement.hand_over(&displaced).await?);
        let created = definitions::create(target, manifest).await?;
        notes.extend(created.notes);
        notes.extend(replacement.renamed_checks());
        // A write may have come between the last check and the exchange.
        for (leftover, tables) in unused {
            leftover.check_rows(target, tables, progress).await?;
        }
        notes.extend(replacement.drop_displaced(&displaced).await?);
        Ok(Restored { notes, events: created.events })
    };
    finished.await.map_err(|error: OperationError| {
        let message = format!(
            "the rows are restored, but constraints and stored programs may be missing, so run the \
             restore again; the old tables are named {}*, in their database or the recycle bin: {}",
            replace::DISPLACED_PREFIX,
            error.message
        );
        OperationError { message, ..error }
    })
}

/// Creates, fills and indexes `entries`, which correspond to the manifest's tables. Returns notes.
async fn load_tables(
    kept: &Arc<StoredBackup>,
    mut entries: Vec<TableEntry>,
    target: &Target,
    saved: Option<Checkpoint>,
    workers: usize,
    progress: &Arc<Progress>,
) -> Result<Vec<String>, OperationError> {
    progress.begin("creating tables", 0);
    let (catalog, mut alters) = (target.catalog().await?, Vec::new());
    let have_hidden_digits = hidden_digits::find(kept, progress).await?;
    for (entry, has_hidden_digits) in entries.iter_mut().zip(&have_hidden_digits) {
        let rule = catalog.rule_for(&entry.database, &entry.name).map(|rule| &rule.clause);
        if entry.clause.is_none() && rule.is_none() {
            // Its COMMENT may have an outdated clause.
            set_clause(entry, SINGLE);
        }
        keep_order_of_unique_keys(entry);
        if entry.clause.as_ref().or(rule).is_some_and(|clause| !clause.starts_with(SINGLE)) {
            alters
                .extend(declare_period(entry).into_iter().map(|it| (it, entry.stopwords.clone())));
        }
        let name = quote_qualified(&entry.database, &entry.name);
        if *has_hidden_digits && let Some(scales) = hidden_digits::defer(entry, rule) {
            entry.create = scales.create;
            alters.push((scales.restore, None));
        }
        let (create, indexes) = entry.definition().defer_fulltext_indexes(&name);
        entry.create = create;
        alters.extend(entry.definition().drop_defaults(&name).map(|it| (it, None)));
        alters.extend(indexes.into_iter().map(|it| (it, entry.stopwords.clone())));
        if !kept.manifest.is_exact() {
            entry.create = shorten_damaged_defaults(&entry.create);
        }
    }
    let is_resumed = saved.is_some();
    let mut notes = Vec::new();
    let mut checkpoint = saved;
    if !is_resumed {
        notes = define(target, &kept.manifest, &mut entries).await?;
        // A resumed restore would not know which tables got another placement.
        checkpoint = Checkpoint::new(&target.catalog().await?, &kept.manifest, &entries)
            .filter(|_| notes.is_empty());
    }
    let mut load =
        Arc::new(loader(kept, &entries, target, checkpoint, is_resumed, progress).await?);
    let mut loaded = load.run_workers(workers).await;
    let unused = Vec::from_iter(entries.iter().filter_map(|it| {
        let name = quote_qualified(&it.database, &it.name);
        Some((it.definition().unused_virtual_columns(&name)?, &it.stopwords))
    }));
    let reloads = loaded
        .as_ref()
        .is_err_and(|it| it.message.contains(DATA_EXCEPTION) || it.message.contains(BAD_NULL))
        && !unused.is_empty();
    if reloads {
        // A later restore must not resume with these tables.
        Checkpoint::remove(target, &kept.manifest.id).await;
        for (columns, stopwords) in unused {
            Session::open(&target.login).await?.run(&columns.drop).await?;
            // With a full-text index, MariaDB would compute the columns.
            alters.insert(0, (columns.add, stopwords.clone()));
        }
        load = Arc::new(loader(kept, &entries, target, None, true, progress).await?);
        loaded = load.run_workers(workers).await;
    }
    // Rows of the earlier attempt may have caused the error, so a retry restarts the load.
    if loaded.as_ref().err().is_none_or(|error| is_resumed && error.code == "statement") {
        Checkpoint::remove(target, &kept.manifest.id).await;
    }
    loaded?;
    notes.extend(load.tables.iter().zip(&kept.manifest.tables).filter(|(it, _)| it.has_lost_empty_geometry.load(Ordering::Relaxed)).map(|(_, it)| {
        format!("{} had empty geometry values in a nullable column, which no statement can write; they are now NULL", it.full_name())
    }));
    for (alter, stopwords) in alters {
        let mut session = Session::open(&target.login).await?;
        if session.is_mariadb().await? {
            session.run("SET system_versioning_alter_history = KEEP").await?;
        }
        session.run_with_stopwords(&alter, stopwords.as_ref()).await?;
    }
    for entry in entries.iter().filter(|it| it.definition().is_sequence) {
        counters::define_sequence(target, &entry.database, &entry.name).await?;
    }
    // Both have ignored errors.
    if is_resumed || reloads {
        let tables = entries.iter().filter(|it| it.definition().has_own_rows()).cloned().collect();
        let loaded = Manifest { format: kept.manifest.format, tables, ..Manifest::default() };
        if let Some(difference) = compare(&loaded, target, workers, progress).await?.pop() {
            return Err(OperationError::failed(
                if is_resumed { NOT_RESUMABLE } else { "rows" },
                difference,
            ));
        }
    }
    progress.begin("counting rows", kept.manifest.rows());
    count_and_index(&target.login, &entries).await?;
    for (at, entry) in entries.into_iter().enumerate() {
        let (original, loaded) = (&kept.manifest.tables[at], &load.tables[at]);
        let name = original.full_name();
        notes.extend(zones::index_notes(target, &entry, &name).await?);
        let is_doubtful = have_hidden_digits[at] || loaded.is_doubtful(kept.manifest.is_exact());
        if entry.generated.is_empty() && !is_doubtful {
            continue;
        }
        let one =
            Manifest { format: kept.manifest.format, tables: vec![entry], ..Manifest::default() };
        if !compare(&one, target, workers, progress).await?.is_empty() {
            let (entry, warnings) = (&one.tables[0], &loaded.warnings);
            notes.push(match have_hidden_digits[at] && warnings.concern_only_fixed_scales(entry) {
                true => hidden_digits::note(&name),
                false => warnings.explain_difference(entry, &name)?,
            });
        }
    }
    Ok(notes)
}

/// Queues the files that are not loaded yet. If it `is_resumed`, some of their rows may be.
async fn loader(
    kept: &Arc<StoredBackup>,
    entries: &[TableEntry],
    target: &Target,
    checkpoint: Option<Checkpoint>,
    is_resumed: bool,
    progress: &Arc<Progress>,
) -> Result<Loader, OperationError> {
    let mut tables = prepare_tables(target, &kept.manifest, entries).await?;
    let files_loaded = checkpoint.as_ref().map_or(0, |it| it.files);
    progress.begin(
        if is_resumed { "loading the remaining rows" } else { "loading rows" },
        kept.manifest.rows(),
    );
    let (mut parts, mut is_loaded) = (Vec::new(), Vec::new());
    for (place, table) in tables.iter_mut().enumerate() {
        let entry = &entries[place];
        if !entry.definition().has_own_rows() {
            continue;
        }
        let mut loaded = files_loaded.saturating_sub(is_loaded.len());
        if is_resumed && loaded < entry.parts.len() {
            if entry.definition().has_primary_key() {
                table.ignore_errors();
            } else if !entry.definition().is_sequence {
                let emptied = leftover::empty_table(kept, target, entry, progress).await;
                emptied.map_err(|error| OperationError::failed(NOT_RESUMABLE, error.message))?;
                loaded = 0;
            }
        }
        for (at, part) in entry.parts.iter().enumerate() {
            if at < loaded {
                progress.count(part.content.rows, 0);
            } else {
                parts.push((is_loaded.len(), (place, part.clone())));
            }
            is_loaded.push(at < loaded);
        }
    }
    if is_resumed {
        tracing::info!(files = is_loaded.len(), remaining = parts.len(), "resuming the restore");
    }
    let checkpoint = checkpoint.map(|it| CheckpointWriter::new(it, &is_loaded));
    if let Some(checkpoint) = &checkpoint {
        checkpoint.save(target, &kept.manifest.id, None).await;
    }
    let (kept, target, progress) = (kept.clone(), target.clone(), progress.clone());
    Ok(Loader { kept, target, tables, parts: Mutex::new(parts.into()), checkpoint, progress })
}

async fn define(
    target: &Target,
    manifest: &Manifest,
    entries: &mut [TableEntry],
) -> Result<Vec<String>, OperationError> {
    let catalog = Catalog::clone(&target.meta.catalog());
    let shards: Vec<String> =
        catalog.open_shards().into_iter().map(|id| catalog.shard_name(id)).collect();
    let (mut session, mut notes) = (Session::for_schema_changes(target).await?, Vec::new());
    for database in &manifest.databases {
        let create = &database.create;
        let create = create.replacen("CREATE DATABASE", "CREATE DATABASE IF NOT EXISTS", 1);
        session.run(&create).await?;
        if catalog.databases.get(&database.name).is_some_and(|it| it.tables.is_empty()) {
            session.redefine_database(database).await?;
        }
    }
    let is_mariadb = session.is_mariadb().await?;
    // Retry tables that refer to a table created later.
    let mut left: Vec<_> = entries.iter_mut().zip(&manifest.tables).collect();
    for (table, original) in &mut left {
        notes.extend(omit_unsupported_defaults(table, &original.full_name()));
    }
    while !left.is_empty() {
        let (before, mut failed) = (left.len(), Vec::new());
        for (table, original) in left {
            session.run(&format!("USE {}", quote_identifier(&table.database))).await?;
            if table.definition().has_engine("MEMORY") {
                // The table keeps the limit that it is created with, and its rows have a fixed length.
                let bytes = table.content.rows.saturating_mul(1 << 16);
                session
                    .run(&format!(
                        "SET max_heap_table_size = CAST(GREATEST(@@global.max_heap_table_size, {bytes}) AS UNSIGNED)"
                    ))
                    .await?;
            }
            let mut create = adapt_create_table(table, &manifest.shards, &shards);
            if table.content.rows > 0 && needs_ascending_ids(&table.definition()) {
                create = ShownTable::parse(&create).without_counter();
            }
            if is_mariadb {
                create = ShownTable::parse(&create).for_mariadb();
            }
            match create_table(&mut session, table, &create).await {
                Ok(omitted) => notes.extend(omitted),
                Err(error) => failed.push((table, original, error)),
            }
        }
        if failed.len() == before {
            let (table, original, error) = &mut failed[0];
            // ALTER TABLE can lead to a sharding that CREATE TABLE refuses, as with a narrowed key.
            let is_misplaced = REFUSED.iter().any(|it| error.message.contains(it))
                || !has_own_placement(original, manifest);
            let dropped = foreign_keys::drop_incompatible(
                &mut session,
                target,
                (table, &manifest.tables),
                error,
            );
            if let Some(note) = dropped.await? {
                notes.push(note);
            } else if table.clause.as_deref() == Some(SINGLE) || !is_misplaced {
                return Err(error.clone());
            } else {
                set_clause(table, SINGLE);
                notes.push(format!(
                    "{} is a single table: {}",
                    original.full_name(),
                    error.message
                ));
            }
        }
        left = failed.into_iter().map(|(table, original, _)| (table, original)).collect();
    }
    session.close().await;
    Ok(notes)
}

/// Returns notes on the foreign keys that the table cannot have.
async fn create_table(
    session: &mut Session,
    table: &TableEntry,
    create: &str,
) -> Result<Vec<String>, OperationError> {
    match session.run_with_stopwords(create, table.stopwords.as_ref()).await {
        Err(error) if foreign_keys::is_malformed(&error) => {}
        Err(error) if error.server_number() == Some(er::CHECK_CONSTRAINT_DUP_NAME) => {
            let message = format!(
                "another table has a CHECK constraint with the name of one in {}; restore it under \
                 another name with --as NAME, or drop that constraint first: {error}",
                table.full_name()
            );
            return Err(OperationError { message, ..error });
        }
        Err(error)
            if merge_tables::is_misplaced(&error)
                && let Some(create) = merge_tables::without_members(create) =>
        {
            session.run(&create).await?;
            // A staged table gets its members after the exchange.
            let note = (!reserved_names::is_staged(&table.name))
                .then(|| merge_tables::lost_members(table));
            return Ok(Vec::from_iter(note));
        }
        created => return created.map(|()| Vec::new()),
    }
    let shown = ShownTable::parse(create);
    session
        .run_with_stopwords(&shown.without(Element::is_foreign_key), table.stopwords.as_ref())
        .await?;
    let keys = shown.lines(Element::is_foreign_key);
    foreign_keys::add(session, &quote_qualified(&table.database, &table.name), &keys).await
}

/// Whether the backup alone determines a table's placement. If not, a rule of the cluster or a
/// table outside the backup does, which may be missing or unsuitable.
fn has_own_placement(table: &TableEntry, manifest: &Manifest) -> bool {
    table.clause.as_ref().is_some_and(|clause| {
        !clause.contains(" COLOCATE (")
            || manifest.tables.iter().any(|it| clause.contains(&colocation(&table.database, it)))
    })
}

/// Restores the AUTO_INCREMENT counters of the new tables, and derives their INSERT statements.
async fn prepare_tables(
    target: &Target,
    manifest: &Manifest,
    entries: &[TableEntry],
) -> Result<Vec<TableLoad>, OperationError> {
    let catalog = target.catalog().await?;
    let mut all = Vec::new();
    for entry in entries {
        let missing = || OperationError::not_found("table", entry.full_name());
        let table = catalog.table(&entry.database, &entry.name).ok_or_else(missing)?;
        if entry.next_id.is_some() {
            counters::reserve(target, table, entry.next_id).await?;
        }
        let insert = TableReader::of(entry, manifest, &catalog)?.insert();
        let spread = RowOwners::of(&catalog, table, &entry.columns);
        let columns = entry
            .columns
            .iter()
            .enumerate()
            .filter_map(|(at, name)| Some((at, table.column(name)?)));
        let spatial = columns.filter(|(_, it)| empty_geometry::may_occur(it.type_name()));
        let mut load = TableLoad {
            entry: entry.clone(),
            insert,
            spread,
            spatial: spatial.map(|(at, it)| (at, it.nullable)).collect(),
            has_lost_empty_geometry: false.into(),
            warnings: Arc::default(),
            turn: catalog.global_indexes_of(table.id).next().map(|_| Arc::default()),
        };
        if load.spatial.values().any(|is_nullable| !is_nullable) {
            load.ignore_errors();
        }
        all.push(load);
    }
    Ok(all)
}

/// Verifies row counts, and builds the global indexes.
async fn count_and_index(login: &Login, entries: &[TableEntry]) -> Result<(), OperationError> {
    let mut session = Session::open(login).await?;
    // The shards' own indexes on virtual columns are in this zone.
    session.run("SET time_zone = DEFAULT").await?;
    for table in entries.iter().filter(|table| table.definition().has_own_rows()) {
        let name = quote_qualified(&table.database, &table.name);
        let versions = if table.history { " FOR SYSTEM_TIME ALL" } else { "" };
        let counted = session.texts(&format!("SELECT COUNT(*) FROM {name}{versions}")).await?;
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
