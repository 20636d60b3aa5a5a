//! Loads a backup's rows through a proxy, using several sessions that each load one file at a time.

use super::{
    checkpoint::CheckpointWriter,
    manifest::{PartEntry, TableEntry},
    progress::Progress,
    row_values::{push_compact, split_generated, values, without_introducer},
    session::Session,
    slice::INSERT_HISTORY,
    store::StoredBackup,
    target::Target,
    zones::RowZones,
};
use parking_lot::Mutex;
use shardline_admin::error::OperationError;
use shardline_codec::generated::{UTC, set_time_zone};
use shardline_model::id::ShardId;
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
}

impl TableLoad {
    /// The count of the rows afterwards shows whether one was skipped.
    pub(super) fn ignore_errors(&mut self) {
        if self.insert.starts_with("INSERT INTO ") {
            self.insert.insert_str("INSERT".len(), " IGNORE");
        }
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

/// A multi-row INSERT being built.
#[derive(Default)]
struct Batch {
    sql: Vec<u8>,
    rows: u64,
}

/// The open statements of one time zone, by shard.
type Batches = BTreeMap<Option<ShardId>, Batch>;

impl Loader {
    /// Worker loop: loads files until none are left.
    pub(super) async fn run(self: Arc<Self>, mut session: Session) -> Result<(), OperationError> {
        let written = self.write(&mut session).await;
        if written.is_err() {
            self.progress.give_up();
        }
        session.close().await;
        written
    }

    async fn write(&self, session: &mut Session) -> Result<(), OperationError> {
        // Stored rows may have bypassed their CHECK constraints.
        if session.is_mariadb().await? {
            session.run("SET check_constraint_checks = 0").await?;
        }
        loop {
            self.progress.check()?;
            let next = self.parts.lock().pop_front();
            let Some((number, (table, part))) = next else { break };
            self.part(session, &self.tables[table], &part).await?;
            if let Some(checkpoint) = &self.checkpoint {
                checkpoint.save(&self.target, &self.kept.manifest.id, Some(number)).await;
            }
        }
        Ok(())
    }

    async fn part(
        &self,
        session: &mut Session,
        table: &TableLoad,
        part: &PartEntry,
    ) -> Result<(), OperationError> {
        let damaged = |error: std::io::Error| {
            OperationError::precondition("damaged", format!("{}: {error}", part.file))
        };
        let mut reader = self.kept.read(part).map_err(damaged)?;
        if table.entry.history {
            session.run(INSERT_HISTORY).await?;
        }
        let mut zones = RowZones::open(&self.target, &table.entry).await?;
        let (mut batches, mut pending, mut pending_bytes) = (Batches::new(), Vec::new(), 0);
        while let Some(row) = reader.next_row().map_err(damaged)? {
            if let Some(zones) = &mut zones {
                if pending_bytes + row.len() > STATEMENT_BYTES {
                    self.insert_local(session, table, zones.localize(&pending).await?).await?;
                    (pending, pending_bytes) = (Vec::new(), 0);
                }
                pending_bytes += row.len();
                pending.push(row.to_vec());
            } else if table.entry.generated.is_empty() {
                self.add(session, table, &mut batches, row).await?;
            } else {
                self.add(session, table, &mut batches, &split_generated(row).0).await?;
            }
        }
        if let Some(zones) = &mut zones {
            self.insert_local(session, table, zones.localize(&pending).await?).await?;
        }
        self.flush(session, batches).await?;
        reader.finish(part).map_err(damaged)
    }

    /// Inserts each row in its time zone.
    async fn insert_local(
        &self,
        session: &mut Session,
        table: &TableLoad,
        mut rows: Vec<(String, Vec<u8>)>,
    ) -> Result<(), OperationError> {
        rows.sort_by(|one, other| one.0.cmp(&other.0));
        for rows in rows.chunk_by(|one, other| one.0 == other.0).collect::<Vec<_>>() {
            session.run(&set_time_zone(&rows[0].0)).await?;
            let mut batches = Batches::new();
            for (_, row) in rows {
                self.add(session, table, &mut batches, row).await?;
            }
            self.flush(session, batches).await?;
        }
        session.run(&set_time_zone(UTC)).await
    }

    /// Adds a row to its shard's statement, and sends that if it is full.
    async fn add(
        &self,
        session: &mut Session,
        table: &TableLoad,
        batches: &mut Batches,
        row: &[u8],
    ) -> Result<(), OperationError> {
        let row = &*table.writable(row);
        let owner = table.spread.as_ref().and_then(|spread| {
            let values = values(row);
            spread.owner(|place| values.get(place).copied().map(without_introducer))
        });
        let batch = batches.entry(owner).or_default();
        if batch.rows == 0 {
            batch.sql.extend_from_slice(table.insert.as_bytes());
        } else {
            batch.sql.push(b',');
        }
        if row.len() < STATEMENT_BYTES {
            batch.sql.extend_from_slice(row);
        } else {
            push_compact(&mut batch.sql, row);
        }
        batch.rows += 1;
        // Rows with an unknown owner may belong to different shards, so send each alone.
        let alone = table.spread.is_some() && owner.is_none();
        if alone || batch.sql.len() >= STATEMENT_BYTES {
            let full = std::mem::take(batch);
            self.insert(session, full).await?;
        }
        Ok(())
    }

    async fn flush(&self, session: &mut Session, batches: Batches) -> Result<(), OperationError> {
        for batch in batches.into_values().filter(|batch| batch.rows > 0) {
            self.insert(session, batch).await?;
        }
        Ok(())
    }

    async fn insert(&self, session: &mut Session, batch: Batch) -> Result<(), OperationError> {
        self.progress.check()?;
        let (rows, bytes) = (batch.rows, batch.sql.len() as u64);
        session.run_with_retries(&batch.sql).await?;
        self.progress.count(rows, bytes);
        Ok(())
    }
}
