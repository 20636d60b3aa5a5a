//! Loads a backup's rows through a proxy, using several workers that each read one file at a time.

use super::{
    checkpoint::CheckpointWriter,
    insert_pool::{Insert, InsertPool},
    load_warnings::LoadWarnings,
    manifest::{PartEntry, TableEntry},
    progress::Progress,
    row_values::{each_value, push_compact, split_generated, values, without_introducer},
    store::StoredBackup,
    table_reader::INSERT_HISTORY,
    target::Target,
    worker_pool::WorkerPool,
    zones::RowZones,
};
use parking_lot::Mutex;
use shardline_admin::error::OperationError;
use shardline_codec::generated::RowSettings;
use shardline_model::id::ShardId;
use shardline_replicate::apply::Applier;
use shardline_router::row_owner::RowOwners;
use std::{
    borrow::Cow,
    collections::{BTreeMap, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

/// Target size of an INSERT. The row that reaches it is the statement's last.
const STATEMENT_BYTES: usize = 256 << 10;

/// A table being loaded.
pub(super) struct TableLoad {
    /// The table, under the name that it is loaded as.
    pub(super) entry: TableEntry,
    /// The INSERT prefix, up to `VALUES`.
    pub(super) insert: String,
    /// Predicts each row's shard; `None` if all rows go to the same servers.
    pub(super) spread: Option<RowOwners>,
    /// The indexes of the columns that may have an [`crate::empty_geometry`], and whether each is
    /// nullable.
    pub(super) spatial: BTreeMap<usize, bool>,
    /// Whether such a value has become NULL.
    pub(super) has_lost_empty_geometry: AtomicBool,
    pub(super) warnings: Arc<LoadWarnings>,
    /// See [`Insert::turn`]; `None` without a global index.
    pub(super) turn: Option<Arc<tokio::sync::Mutex<()>>>,
}

impl TableLoad {
    /// The count of the rows afterwards shows whether one was skipped.
    pub(super) fn ignore_errors(&mut self) {
        if self.insert.starts_with("INSERT INTO ") {
            self.insert.insert_str("INSERT".len(), " IGNORE");
        }
    }

    /// Whether only a comparison can show that the rows are the backup's. Other differences are expected
    /// of lost geometry values, and unless the backup's format `is_exact`.
    pub(super) fn is_doubtful(&self, is_exact: bool) -> bool {
        let may_differ = !is_exact || self.has_lost_empty_geometry.load(Ordering::Relaxed);
        self.warnings.out_of_range(&self.entry).is_some() || (self.warnings.is_any() && !may_differ)
    }

    fn settings(&self, rows: &RowSettings) -> String {
        let history =
            if self.entry.history { INSERT_HISTORY.replacen("SET", ",", 1) } else { String::new() };
        rows.statement() + &history
    }

    fn writable<'r>(&self, row: &'r [u8]) -> Cow<'r, [u8]> {
        if self.spatial.is_empty() {
            return Cow::Borrowed(row);
        }
        let mut values = values(row);
        for (at, value) in values.iter_mut().enumerate() {
            if let Some(is_nullable) = self.spatial.get(&at)
                && matches!(without_introducer(value), b"x''" | b"''")
            {
                *value = b"NULL";
                self.has_lost_empty_geometry.fetch_or(*is_nullable, Ordering::Relaxed);
            }
        }
        Cow::Owned([b"(", &values.join(&b',')[..], b")"].concat())
    }
}

/// State shared by the workers.
pub(super) struct Loader {
    /// The backup being restored.
    pub(super) kept: Arc<StoredBackup>,
    /// The cluster.
    pub(super) target: Target,
    /// The tables, in manifest order.
    pub(super) tables: Vec<TableLoad>,
    /// The remaining files, each with its number and its index into `tables`.
    pub(super) parts: Mutex<VecDeque<(usize, (usize, PartEntry))>>,
    /// `None` if the restore could not be resumed.
    pub(super) checkpoint: Option<CheckpointWriter>,
    /// Progress counters and the abort flag.
    pub(super) progress: Arc<Progress>,
}

impl Loader {
    /// Loads all remaining files.
    pub(super) async fn run_workers(
        self: &Arc<Self>,
        workers: usize,
    ) -> Result<(), OperationError> {
        let threads = WorkerPool::start("restore", workers)?;
        let pool = InsertPool::new(self.target.clone(), workers.max(1), self.progress.clone());
        let loaded = threads
            .all(Vec::from_iter((0..workers.max(1)).map(|_| self.clone().run(pool.clone()))))
            .await;
        pool.close().await;
        loaded.map(drop)
    }

    /// Worker loop: loads files until none are left.
    async fn run(self: Arc<Self>, pool: InsertPool) -> Result<(), OperationError> {
        let applier = pool.applier();
        loop {
            let parts = self.next_parts();
            if parts.is_empty() {
                return Ok(());
            }
            for (number, (table, part)) in parts {
                self.progress.check()?;
                let read =
                    self.read(&part, &mut FileWriter::new(&applier, &self.tables[table])).await;
                // Also after an error, so that no statement overtakes a retry.
                read.and(applier.wait().await).inspect_err(|_| self.parts.lock().clear())?;
                if let Some(checkpoint) = &self.checkpoint {
                    checkpoint.save(&self.target, &self.kept.manifest.id, Some(number)).await;
                }
            }
        }
    }

    /// Takes one file, or all those of a table that must be loaded in order.
    fn next_parts(&self) -> Vec<(usize, (usize, PartEntry))> {
        let mut parts = self.parts.lock();
        let Some(&(_, (table, _))) = parts.front() else { return Vec::new() };
        let is_ordered =
            crate::engines::needs_ascending_ids(&self.tables[table].entry.definition());
        let count =
            if is_ordered { parts.iter().take_while(|(_, it)| it.0 == table).count() } else { 1 };
        parts.drain(..count).collect()
    }

    async fn read(
        &self,
        part: &PartEntry,
        writer: &mut FileWriter<'_>,
    ) -> Result<(), OperationError> {
        let damaged = |error: std::io::Error| {
            OperationError::precondition("damaged", format!("{}: {error}", part.file))
        };
        let entry = &writer.table.entry;
        let mut reader = self.kept.read(part).map_err(damaged)?;
        let mut zones = RowZones::open(&self.target, entry).await?;
        let (mut pending, mut pending_bytes) = (Vec::new(), 0);
        while let Some(row) = reader.next_row().map_err(damaged)? {
            if let Some(zones) = &mut zones {
                if pending_bytes + row.len() > STATEMENT_BYTES {
                    writer.add_local(zones.localize(&pending).await?).await?;
                    (pending, pending_bytes) = (Vec::new(), 0);
                }
                pending_bytes += row.len();
                pending.push(row.to_vec());
            } else if entry.generated.is_empty() {
                writer.add(row).await?;
            } else {
                writer.add(&split_generated(row).0).await?;
            }
        }
        if let Some(zones) = &mut zones {
            writer.add_local(zones.localize(&pending).await?).await?;
        }
        writer.flush().await?;
        reader.finish(part).map_err(damaged)
    }
}

/// Groups the rows of one file into statements that each reach one shard.
struct FileWriter<'a> {
    applier: &'a Applier<InsertPool>,
    table: &'a TableLoad,
    /// The `SET` for the statements that are being built.
    settings: String,
    open: BTreeMap<Option<ShardId>, Insert>,
}

impl<'a> FileWriter<'a> {
    fn new(applier: &'a Applier<InsertPool>, table: &'a TableLoad) -> Self {
        Self {
            applier,
            table,
            settings: table.settings(&RowSettings::default()),
            open: BTreeMap::new(),
        }
    }

    /// Inserts each row in its time zone.
    async fn add_local(
        &mut self,
        mut rows: Vec<(RowSettings, Vec<u8>)>,
    ) -> Result<(), OperationError> {
        rows.sort_by(|one, other| one.0.cmp(&other.0));
        for rows in rows.chunk_by(|one, other| one.0 == other.0).collect::<Vec<_>>() {
            self.settings = self.table.settings(&rows[0].0);
            for (_, row) in rows {
                self.add(row).await?;
            }
            self.flush().await?;
        }
        Ok(())
    }

    /// Adds a row to its shard's statement, and sends that if it is full.
    async fn add(&mut self, row: &[u8]) -> Result<(), OperationError> {
        let table = self.table;
        let row = &*table.writable(row);
        let owner = table.spread.as_ref().and_then(|spread| {
            spread.owner(|place| each_value(row).nth(place).map(without_introducer))
        });
        let insert = self.open.entry(owner).or_default();
        if insert.rows == 0 {
            insert.sql.extend_from_slice(table.insert.as_bytes());
        } else {
            insert.sql.push(b',');
        }
        if row.len() < STATEMENT_BYTES {
            insert.sql.extend_from_slice(row);
        } else {
            push_compact(&mut insert.sql, row);
        }
        insert.rows += 1;
        // Rows with an unknown owner may belong to different shards, so send each alone.
        let alone = table.spread.is_some() && owner.is_none();
        if alone || insert.sql.len() >= STATEMENT_BYTES {
            let full = std::mem::take(insert);
            self.send(owner, full).await?;
        }
        Ok(())
    }

    async fn flush(&mut self) -> Result<(), OperationError> {
        for (owner, insert) in std::mem::take(&mut self.open) {
            if insert.rows > 0 {
                self.send(owner, insert).await?;
            }
        }
        Ok(())
    }

    /// A shard's statements run in order, which fills its pages in order.
    async fn send(&self, owner: Option<ShardId>, insert: Insert) -> Result<(), OperationError> {
        // A long row must leave memory before the next is read.
        let is_long = insert.sql.len() > 2 * STATEMENT_BYTES;
        let table = shardline_model::sql::quote_qualified(
            &self.table.entry.database,
            &self.table.entry.name,
        );
        let warnings = self.table.warnings.clone();
        let turn =
            self.table.turn.clone().filter(|_| self.table.insert.starts_with("INSERT IGNORE"));
        let insert = Insert { table, settings: self.settings.clone(), warnings, turn, ..insert };
        self.applier.send(owner.map_or(0, |shard| shard.0 as usize), insert).await;
        if is_long || self.applier.has_failed() { self.applier.wait().await } else { Ok(()) }
    }
}
