//! Takes a backup: sessions that share one consistent snapshot dump all tables, slice by slice.

use super::{
    configuration,
    encryption::Recipients,
    manifest::{
        DatabaseEntry, DefinitionEntry, FORMAT, GlobalIndexEntry, Manifest, PartEntry, RuleEntry,
        TableEntry,
    },
    part::PartWriter,
    progress::Progress,
    replace::STAGED_PREFIX,
    session::{Login, Session},
    slice::{Slice, TableReader},
    snapshot::ConsistentSnapshot,
    store::{DraftBackup, Store},
    worker_pool::{WORKERS_MAX, WorkerPool, given_up},
};
use parking_lot::Mutex;
use shardline_admin::error::OperationError;
use shardline_meta_client::MetaClient;
use shardline_model::event::Event;
use shardline_model::{
    catalog::{Catalog, Table},
    sql::quote_identifier,
};
use shardline_router::utf8_literal;
use std::{
    collections::{BTreeMap, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

/// Target uncompressed size of a data file. Files are the unit of parallelism in a restore.
const PART_BYTES: u64 = 64 << 20;

/// Parameters of a backup.
pub struct BackupOptions {
    /// Backup id.
    pub id: String,
    /// The destination.
    pub store: Store,
    /// Login for the proxy to read through.
    pub login: Login,
    /// Client of the metadata service.
    pub meta: Arc<MetaClient>,
    /// Databases to back up; empty means all.
    pub databases: Vec<String>,
    /// Number of parallel sessions.
    pub workers: usize,
    /// Views and stored programs.
    pub definitions: Vec<DefinitionEntry>,
    /// Public keys to encrypt the rows to.
    pub recipients: Recipients,
    /// Snapshot time to record, in Unix seconds; `None` means the actual time.
    pub moment_unix_s: Option<u64>,
}

struct DumpState {
    draft: DraftBackup,
    tables: Vec<TableReader>,
    slices: Mutex<VecDeque<(usize, Slice)>>,
    parts: Mutex<Vec<(usize, PartEntry)>>,
    numbers: AtomicU64,
    progress: Arc<Progress>,
}

/// Takes a backup. A failed backup leaves no files.
///
/// # Errors
/// A database does not exist, a shard or the disk fails, or the schema changes concurrently.
pub async fn take(
    wanted: &BackupOptions,
    progress: &Arc<Progress>,
) -> Result<Manifest, OperationError> {
    let draft = wanted.store.begin(&wanted.id, wanted.recipients.clone()).await?;
    progress.begin("opening a consistent snapshot", 0);
    let workers = wanted.workers.clamp(1, WORKERS_MAX);
    let crew = WorkerPool::start("backup", workers)?;
    let moment = ConsistentSnapshot::open(&crew, &wanted.login, &wanted.meta, workers).await?;
    let ConsistentSnapshot { mut sessions, catalog, unix_s } = moment;
    let unix_s = wanted.moment_unix_s.unwrap_or(unix_s);
    let mut manifest = build_manifest(wanted, &catalog, unix_s)?;
    let tables: Vec<Arc<Table>> = tables_of(&catalog, &manifest);
    progress.begin("reading schema", 0);
    let Some(first) = sessions.pop() else {
        return Err(OperationError::failed("sessions", "no session was opened"));
    };
    let readings: Vec<TableReader> = tables.iter().map(|table| TableReader::of(table)).collect();
    let entries = tables.iter().zip(&readings).map(|(table, reading)| TableEntry {
        database: table.database.clone(),
        name: table.name.clone(),
        clause: shardline_router::clause::of_table::clause_text(table, &catalog),
        columns: reading.columns.clone(),
        global_indexes: global_indexes(&catalog, table),
        ..TableEntry::default()
    });
    manifest.tables = entries.collect();
    for (table, entry) in tables.iter().zip(&mut manifest.tables) {
        if table.auto_increment.is_some() {
            entry.next_id = Some(next_id(&wanted.meta, table).await?);
        }
    }
    let planned = crew.run(plan(first, manifest, readings)).await?;
    let DumpPlan { session, mut manifest, tables, slices, rows } = planned;
    sessions.push(session);
    progress.begin("reading tables", rows);
    let work = Arc::new(DumpState {
        draft,
        tables,
        slices: Mutex::new(slices),
        parts: Mutex::default(),
        numbers: AtomicU64::new(1),
        progress: progress.clone(),
    });
    let all = sessions.into_iter().map(|session| work.clone().run(session));
    crew.all(all).await?;
    let Some(DumpState { draft, parts, .. }) = Arc::into_inner(work) else {
        return Err(OperationError::failed("broken", "a backup worker is still running"));
    };
    let mut parts = parts.into_inner();
    parts.sort_by(|one, other| one.1.file.cmp(&other.1.file));
    for (table, part) in parts {
        manifest.tables[table].content.join(part.content);
        manifest.tables[table].parts.push(part);
    }
    progress.begin("finalizing backup", 0);
    // A backup made from an archive reads a temporary cluster, whose accounts are meaningless.
    let is_whole = wanted.databases.is_empty() && wanted.moment_unix_s.is_none();
    let items = if is_whole { configuration::items(&catalog) } else { Vec::new() };
    crew.run(async move {
        if !items.is_empty() {
            manifest.configuration = Some(configuration::write(&draft, &items)?);
        }
        draft.finish(&manifest).await.map(|()| manifest)
    })
    .await
}

fn build_manifest(
    wanted: &BackupOptions,
    catalog: &Catalog,
    unix_s: u64,
) -> Result<Manifest, OperationError> {
    let missing = wanted.databases.iter().find(|name| !catalog.databases.contains_key(*name));
    if let Some(missing) = missing {
        return Err(OperationError::not_found("database", missing));
    }
    let chosen = |name: &String| wanted.databases.is_empty() || wanted.databases.contains(name);
    let names = catalog.databases.keys().filter(|name| chosen(name));
    let definitions = wanted.definitions.iter().filter(|one| chosen(&one.database));
    let events = catalog.events().into_iter().filter(|it| chosen(&it.0.database));
    let events = events.flat_map(|(event, _)| event_entries(&event));
    let rule = |rule: &shardline_model::catalog::TableRule| RuleEntry {
        database: rule.database.clone(),
        table: rule.table.clone(),
        clause: rule.clause.clone(),
    };
    Ok(Manifest {
        // The oldest version that can hold it, so that older releases can read the backup.
        format: match catalog.version >= shardline_policy::POLICY_VERSION {
            true => FORMAT,
            false => 1 + u32::from(!wanted.recipients.is_empty()),
        },
        id: wanted.id.clone(),
        cluster: catalog.cluster.clone(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        moment_unix_s: unix_s,
        epoch: catalog.epoch.0,
        shards: catalog.shards.values().map(|shard| shard.name.clone()).collect(),
        databases: names
            .map(|name| DatabaseEntry { name: name.clone(), create: String::new() })
            .collect(),
        tables: Vec::new(),
        definitions: definitions.map(|one| with_definer(one, catalog)).chain(events).collect(),
        rules: catalog.rules.iter().map(rule).collect(),
        users: catalog.users.keys().cloned().collect(),
        configuration: None,
        recipients: wanted.recipients.texts(),
    })
}

/// Returns the statements that restore an event, which takes its settings from the session.
fn event_entries(event: &Event) -> [DefinitionEntry; 2] {
    let (mode, zone) = (utf8_literal(&event.sql_mode), utf8_literal(&event.time_zone));
    let settings = format!("SET sql_mode = {mode}, time_zone = {zone}");
    [("EVENT SETTINGS", settings), ("EVENT", event.create_sql())].map(|(kind, create)| {
        let (database, name) = (event.database.clone(), event.name.clone());
        DefinitionEntry { kind: kind.to_owned(), database, name, create }
    })
}

/// Only the catalog has the definers of views and functions.
fn with_definer(entry: &DefinitionEntry, catalog: &Catalog) -> DefinitionEntry {
    let DefinitionEntry { kind, database, name, create } = entry;
    let definer = match kind.as_str() {
        "VIEW" => catalog.table(database, name).and_then(|view| view.definer.clone()),
        "FUNCTION" => catalog.function(database, name).and_then(|uses| uses.definer),
        _ => None,
    };
    let create =
        definer.map_or_else(|| create.clone(), |definer| definer.rewrite_show_create(create));
    DefinitionEntry { create, ..entry.clone() }
}

/// The tables to dump, in creation order. Excludes views, global indexes and unfinished restores.
fn tables_of(catalog: &Catalog, manifest: &Manifest) -> Vec<Arc<Table>> {
    let chosen = |table: &&Arc<Table>| {
        let database = manifest.databases.iter().any(|one| one.name == table.database);
        // An index table outlives its index for a moment.
        let is_internal =
            [STAGED_PREFIX, "_shardline_index_"].iter().any(|it| table.name.starts_with(it));
        database && !is_internal && !table.is_view() && !catalog.is_global_index(table.id)
    };
    let mut tables: Vec<Arc<Table>> = catalog.tables().filter(chosen).cloned().collect();
    tables.sort_by_key(|table| table.id);
    tables
}

fn global_indexes(catalog: &Catalog, table: &Table) -> Vec<GlobalIndexEntry> {
    let entry = |index: &Arc<shardline_model::global_index::GlobalIndex>| GlobalIndexEntry {
        name: index.name.clone(),
        columns: index.columns.clone(),
        repeats: !index.unique,
    };
    // CREATE TABLE makes the others, which `CREATE INDEX .. GLOBAL` cannot express.
    let indexes = catalog.global_indexes_of(table.id);
    indexes
        .filter(|index| !index.filling && table.sharding().is_some())
        .filter(|index| !index.is_primary() && (index.is_whole() || !index.unique))
        .map(entry)
        .collect()
}

/// The next AUTO_INCREMENT value, above that of every existing or deleted row.
async fn next_id(meta: &MetaClient, table: &Table) -> Result<u64, OperationError> {
    let asked = meta.reserve(table.id, 0, None).await;
    let asked = asked
        .map_err(|error| OperationError::unavailable("metadata", shardline_base::chain(&error)))?;
    Ok(asked.start)
}

/// The tables and slices to dump.
struct DumpPlan {
    session: Session,
    manifest: Manifest,
    tables: Vec<TableReader>,
    slices: VecDeque<(usize, Slice)>,
    rows: u64,
}

/// Reads the schema and table sizes, and splits large tables. Orders slices largest first.
async fn plan(
    mut session: Session,
    mut manifest: Manifest,
    tables: Vec<TableReader>,
) -> Result<DumpPlan, OperationError> {
    let mut sizes = BTreeMap::new();
    let missing = || OperationError::failed("definition", "SHOW CREATE returned no definition");
    for database in &mut manifest.databases {
        let name = quote_identifier(&database.name);
        let shown = session.texts(&format!("SHOW CREATE DATABASE {name}")).await?;
        let text = shown.into_iter().next().and_then(|row| row.into_iter().nth(1));
        database.create = text.ok_or_else(missing)?;
        for row in session.texts(&format!("SHOW TABLE STATUS FROM {name}")).await? {
            // Columns: Name, Engine, Version, Row_format, Rows, Avg_row_length, Data_length.
            let number = |place: usize| row.get(place).and_then(|text| text.parse::<u64>().ok());
            let size = (number(4).unwrap_or(0), number(6).unwrap_or(0));
            let table = row.first().cloned().unwrap_or_default();
            sizes.insert((database.name.clone(), table), size);
        }
    }
    let (mut slices, mut rows) = (Vec::new(), 0);
    for (place, (entry, reading)) in manifest.tables.iter_mut().zip(&tables).enumerate() {
        let shown = session.texts(&format!("SHOW CREATE TABLE {}", reading.name)).await?;
        let text = shown.into_iter().next().and_then(|row| row.into_iter().nth(1));
        entry.create = text.ok_or_else(missing)?;
        let size = sizes.get(&(entry.database.clone(), entry.name.clone()));
        let (counted, bytes) = size.copied().unwrap_or_default();
        rows += counted;
        let cut = reading.slices(&mut session, bytes).await?;
        let each = bytes / cut.len().max(1) as u64;
        slices.extend(cut.into_iter().map(|slice| (each, place, slice)));
    }
    slices.sort_by_key(|(bytes, ..)| std::cmp::Reverse(*bytes));
    let slices = slices.into_iter().map(|(_, place, slice)| (place, slice)).collect();
    Ok(DumpPlan { session, manifest, tables, slices, rows })
}

impl DumpState {
    /// Worker loop: dumps slices until none are left.
    async fn run(self: Arc<Self>, mut session: Session) -> Result<(), OperationError> {
        let read = self.read(&mut session).await;
        if read.is_err() {
            self.progress.give_up();
        }
        session.close().await;
        read
    }

    async fn read(&self, session: &mut Session) -> Result<(), OperationError> {
        while !self.progress.is_given_up() {
            let next = self.slices.lock().pop_front();
            let Some((table, slice)) = next else { break };
            self.copy(session, table, slice).await?;
        }
        Ok(())
    }

    async fn copy(
        &self,
        session: &mut Session,
        table: usize,
        slice: Slice,
    ) -> Result<(), OperationError> {
        let reading = &self.tables[table];
        let mut open: Option<PartWriter> = None;
        reading
            .rows(session, slice, |row| {
                if self.progress.is_given_up() {
                    return Err(given_up());
                }
                if let Some(full) = open.take_if(|part| part.text_bytes() >= PART_BYTES) {
                    self.keep(table, full)?;
                }
                let part = match &mut open {
                    Some(part) => part,
                    none => none.insert(self.begin(reading)?),
                };
                self.progress.count(1, row.len() as u64);
                part.push(row).map_err(|error| disk(&error))
            })
            .await?;
        open.map_or(Ok(()), |part| self.keep(table, part))
    }

    fn begin(&self, reading: &TableReader) -> Result<PartWriter, OperationError> {
        let recipients = &self.draft.recipients;
        let sealed = if recipients.is_empty() { "" } else { ".age" };
        let name = format!("rows-{:06}.sql.zst{sealed}", self.numbers.fetch_add(1, Relaxed));
        let file = self.draft.create(&name)?;
        let part = PartWriter::new(name, file, recipients, reading.insert());
        part.map_err(|error| disk(&error))
    }

    fn keep(&self, table: usize, part: PartWriter) -> Result<(), OperationError> {
        let entry = part.finish().map_err(|error| disk(&error))?;
        self.parts.lock().push((table, entry));
        Ok(())
    }
}

fn disk(error: &std::io::Error) -> OperationError {
    OperationError::failed("disk", format!("cannot write the backup: {error}"))
        .hint("check free disk space, or choose another directory with --to")
}
