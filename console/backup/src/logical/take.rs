//! Takes a backup: sessions that share one consistent snapshot dump all tables, slice by slice.

use super::{
    configuration, definitions,
    encryption::Recipients,
    manifest::{DatabaseEntry, FORMAT, Manifest, PartEntry, RuleEntry, TableEntry},
    part::PartWriter,
    progress::Progress,
    retry::Retry,
    server_settings::{default_collations, hidden_functions, result_settings},
    session::Session,
    slice::{SliceQueue, TableSize},
    snapshot::ConsistentSnapshot,
    store::{DraftBackup, Store},
    table_reader::TableReader,
    tables,
    target::Target,
    worker_pool::{WORKERS_MAX, WorkerPool},
};
use parking_lot::Mutex;
use shardline_admin::error::OperationError;
use shardline_meta_client::MetaClient;
use shardline_model::reference_systems::ReferenceSystems;
use shardline_model::{catalog::Catalog, sql::quote_identifier, version::ClusterVersion};
use shardline_replicate::key::KeyRange;
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

/// Target uncompressed size of a data file. Files are the unit of parallelism in a restore.
const PART_BYTES: u64 = 64 << 20;
/// The start of the names of data files.
const ROWS_PREFIX: &str = "rows-";
/// The cluster version from which every process reads backup format 4.
const EXACT_VERSION: ClusterVersion = ClusterVersion(11);

/// Parameters of a backup.
pub struct BackupOptions {
    /// Backup id.
    pub id: String,
    /// The destination.
    pub store: Store,
    /// The cluster to read.
    pub source: Target,
    /// Databases to back up; empty means all.
    pub databases: Vec<String>,
    /// Number of parallel sessions.
    pub workers: usize,
    /// Public keys to encrypt the rows to.
    pub recipients: Recipients,
    /// Snapshot time to record, in Unix seconds; `None` means the actual time.
    pub moment_unix_s: Option<u64>,
}

struct DumpState {
    draft: Arc<DraftBackup>,
    tables: Vec<TableReader>,
    meta: Arc<MetaClient>,
    slices: SliceQueue,
    /// The number of rows of each table that is read in several slices.
    counts: Mutex<Vec<(usize, u64)>>,
    parts: Mutex<Vec<(usize, PartEntry)>>,
    numbers: AtomicU64,
    progress: Arc<Progress>,
}

/// Takes a backup, and starts again if a schema change or a cutover invalidates its snapshot. A
/// failed backup leaves no files.
///
/// # Errors
/// A database does not exist, a shard or the disk fails, or the schema changes during every attempt.
pub async fn take(
    wanted: &BackupOptions,
    progress: &Arc<Progress>,
) -> Result<Manifest, OperationError> {
    let draft = Arc::new(wanted.store.begin(&wanted.id, wanted.recipients.clone()).await?);
    let mut retry = Retry::new(&wanted.source, progress);
    let (mut manifest, catalog) = loop {
        match Box::pin(dump(wanted, &draft, progress)).await {
            Ok(dumped) => break dumped,
            Err(error) => retry.wait_after(error).await?,
        }
        draft.remove_files(ROWS_PREFIX).await?;
    };

    progress.begin("finalizing backup", 0);
    let draft = Arc::into_inner(draft).ok_or_else(still_running)?;
    // A backup made from an archive reads a temporary cluster, whose accounts are meaningless.
    let is_whole = wanted.databases.is_empty() && wanted.moment_unix_s.is_none();
    let items = if is_whole { configuration::items(&catalog) } else { Vec::new() };
    let finish = async move {
        if !items.is_empty() {
            manifest.configuration = Some(configuration::write(&draft, &items)?);
        }
        draft.finish(&manifest).await.map(|()| manifest)
    };
    WorkerPool::start("backup", 1)?.run(finish).await
}

/// Writes the rows of one snapshot. Returns their manifest, and the catalog at the snapshot.
async fn dump(
    wanted: &BackupOptions,
    draft: &Arc<DraftBackup>,
    progress: &Arc<Progress>,
) -> Result<(Manifest, Catalog), OperationError> {
    progress.begin("opening a consistent snapshot", 0);
    let workers = wanted.workers.clamp(1, WORKERS_MAX);
    let crew = WorkerPool::start("backup", workers)?;
    let source = &wanted.source;
    let moment = ConsistentSnapshot::open(&crew, &source.login, &source.meta, workers).await?;
    let ConsistentSnapshot { mut sessions, catalog, unix_s } = moment;
    let unix_s = wanted.moment_unix_s.unwrap_or(unix_s);
    let mut manifest = build_manifest(wanted, &catalog, unix_s)?;
    progress.begin("reading schema", 0);
    let Some(first) = sessions.pop() else {
        return Err(OperationError::failed("sessions", "no session was opened"));
    };
    let mut servers = source.servers(&catalog).await?;
    manifest.tables = tables::read(source, &mut servers, &catalog, &manifest).await?;
    manifest.definitions = definitions::read(&mut servers, &catalog, &manifest).await?;
    manifest.result_settings =
        result_settings(&mut servers, ReferenceSystems::on_any_server).await?;
    if let Some(server) = servers.values_mut().next() {
        manifest.is_mariadb = server.is_mariadb().await?;
        manifest.default_collations = default_collations(server).await?;
        manifest.hidden_functions = hidden_functions(server, &manifest).await?;
    }
    for server in servers.into_values() {
        server.close().await;
    }
    let readings = manifest.tables.iter().map(|entry| TableReader::of(entry, &manifest, &catalog));
    let tables = readings.collect::<Result<Vec<_>, _>>()?;
    let DumpPlan { session, mut manifest, sizes } = crew.run(plan(first, manifest)).await?;
    sessions.push(session);
    progress.begin("reading tables", sizes.iter().map(|it| it.rows).sum());
    let work = Arc::new(DumpState {
        draft: draft.clone(),
        slices: SliceQueue::new(source, tables.iter().zip(sizes)),
        tables,
        meta: source.meta.clone(),
        counts: Mutex::default(),
        parts: Mutex::default(),
        numbers: AtomicU64::new(1),
        progress: progress.clone(),
    });
    let all = sessions.into_iter().map(|session| work.clone().run(session));
    crew.all(all).await?;
    let DumpState { parts, counts, .. } = Arc::into_inner(work).ok_or_else(still_running)?;
    let mut parts = parts.into_inner();
    parts.sort_by(|one, other| one.1.file.cmp(&other.1.file));
    for (table, part) in parts {
        manifest.tables[table].content.join(part.content);
        manifest.tables[table].parts.push(part);
    }
    for (table, count) in counts.into_inner() {
        let entry = &manifest.tables[table];
        if entry.content.rows != count {
            let (name, read) = (entry.full_name(), entry.content.rows);
            let message = format!("{name} has {count} rows, but its key ranges returned {read}");
            return Err(OperationError::failed("rows", message).hint("run CHECK TABLE on it"));
        }
    }
    Ok((manifest, catalog))
}

fn still_running() -> OperationError {
    OperationError::failed("broken", "a backup worker is still running")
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
    let rule = |rule: &shardline_model::catalog::TableRule| RuleEntry {
        database: rule.database.clone(),
        table: rule.table.clone(),
        clause: rule.clause.clone(),
    };
    Ok(Manifest {
        // The oldest version that can hold it, so that older releases can read the backup.
        format: match catalog.version {
            version if version >= EXACT_VERSION => FORMAT,
            version if version >= shardline_policy::POLICY_VERSION => 3,
            _ => 1 + u32::from(!wanted.recipients.is_empty()),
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
        rules: catalog.rules.iter().map(rule).collect(),
        users: catalog.users.keys().cloned().collect(),
        recipients: wanted.recipients.texts(),
        ..Manifest::default()
    })
}

/// What there is to dump.
struct DumpPlan {
    session: Session,
    manifest: Manifest,
    sizes: Vec<TableSize>,
}

/// Reads the databases and table sizes.
async fn plan(mut session: Session, mut manifest: Manifest) -> Result<DumpPlan, OperationError> {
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
            let size = TableSize { rows: number(4).unwrap_or(0), bytes: number(6).unwrap_or(0) };
            let table = row.first().cloned().unwrap_or_default();
            sizes.insert((database.name.clone(), table), size);
        }
    }
    let size = |it: &TableEntry| sizes.get(&(it.database.clone(), it.name.clone())).copied();
    let sizes = manifest.tables.iter().map(|it| size(it).unwrap_or_default()).collect();
    Ok(DumpPlan { session, manifest, sizes })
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
        while let Some((table, slice)) = self.slices.next().await? {
            self.progress.check()?;
            self.copy(session, table, &slice).await?;
            if !slice.after.is_empty() && slice.until.is_none() {
                let count = self.tables[table].count(session).await?;
                self.counts.lock().push((table, count));
            }
        }
        Ok(())
    }

    async fn copy(
        &self,
        session: &mut Session,
        table: usize,
        slice: &KeyRange,
    ) -> Result<(), OperationError> {
        let reading = &self.tables[table];
        let mut open: Option<PartWriter> = None;
        reading
            .rows(session, slice, |row| {
                self.progress.check()?;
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
        reading.check_unchanged(&self.meta.catalog())?;
        open.map_or(Ok(()), |part| self.keep(table, part))
    }

    fn begin(&self, reading: &TableReader) -> Result<PartWriter, OperationError> {
        let recipients = &self.draft.recipients;
        let sealed = if recipients.is_empty() { "" } else { ".age" };
        let name =
            format!("{ROWS_PREFIX}{:06}.sql.zst{sealed}", self.numbers.fetch_add(1, Relaxed));
        let file = self.draft.create(&name)?;
        let part = PartWriter::new(name, file, recipients, reading.file_head());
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
