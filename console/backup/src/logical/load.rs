//! Loads a backup's rows through a proxy, using several sessions that each load one file at a time.

use super::{
    manifest::PartEntry,
    progress::Progress,
    row_values::{push_compact, values},
    session::Session,
    store::StoredBackup,
    worker_pool::given_up,
};
use parking_lot::Mutex;
use shardline_admin::error::OperationError;
use shardline_model::id::ShardId;
use shardline_router::row_owner::RowOwners;
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

/// Target size of an INSERT. The row that reaches it is the statement's last.
const STATEMENT_BYTES: usize = 256 << 10;

/// A table being loaded.
pub(super) struct TableLoad {
    /// The INSERT prefix, up to `VALUES`.
    pub(super) insert: String,
    /// Predicts each row's shard; `None` if all rows go to the same servers.
    pub(super) spread: Option<RowOwners>,
}

/// State shared by the workers.
pub(super) struct Loader {
    /// The backup being restored.
    pub(super) kept: Arc<StoredBackup>,
    /// The tables, in manifest order.
    pub(super) tables: Vec<TableLoad>,
    /// The remaining files, each with its index into `tables`.
    pub(super) parts: Mutex<VecDeque<(usize, PartEntry)>>,
    /// Progress counters and the abort flag.
    pub(super) progress: Arc<Progress>,
}

/// A multi-row INSERT being built.
#[derive(Default)]
struct Batch {
    sql: Vec<u8>,
    rows: u64,
}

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
        while !self.progress.is_given_up() {
            let next = self.parts.lock().pop_front();
            let Some((table, part)) = next else { break };
            self.part(session, &self.tables[table], &part).await?;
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
        let mut batches: BTreeMap<Option<ShardId>, Batch> = BTreeMap::new();
        while let Some(row) = reader.next_row().map_err(damaged)? {
            let owner = table.spread.as_ref().and_then(|spread| {
                let values = values(row);
                spread.owner(|place| values.get(place).copied())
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
        }
        for batch in batches.into_values().filter(|batch| batch.rows > 0) {
            self.insert(session, batch).await?;
        }
        reader.finish(part).map_err(damaged)
    }

    async fn insert(&self, session: &mut Session, batch: Batch) -> Result<(), OperationError> {
        if self.progress.is_given_up() {
            return Err(given_up());
        }
        let (rows, bytes) = (batch.rows, batch.sql.len() as u64);
        session.run_with_retries(&batch.sql).await?;
        self.progress.count(rows, bytes);
        Ok(())
    }
}
