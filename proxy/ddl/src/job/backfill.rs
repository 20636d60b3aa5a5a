//! Fills the tables of new global indexes on the copy engine, one source shard after the other.

pub(super) mod checkpoint;
mod chunk;
mod connection;
mod zone;

use super::{
    in_doubt,
    shards::{ShardFailure, open_shards},
};
use crate::{Cluster, index_table::PAGE};
use checkpoint::Checkpoint;
use chunk::IndexCopy;
use connection::Connection;
use shardline_base::unix_s;
use shardline_error::SqlError;
use shardline_model::{
    er,
    id::{Incarnation, ShardId},
    schema::{SchemaChange, SchemaFill, SchemaObject},
    sql::quote_qualified,
};
use shardline_replicate::{
    checkpoint::CopyProgress,
    chunk::KeyedTable,
    copy::Copier,
    throttle::{JobThrottle, throttle},
};
use shardline_txn_driver::fault::point;
use std::{
    ops::RangeInclusive,
    time::{Duration, Instant},
};

/// A failure and the shard on which it occurred.
type Failed = (ShardId, ShardFailure);

/// Bounds on the rows of a chunk, with room for concurrent inserts.
const CHUNK_ROWS: RangeInclusive<u64> = 200..=PAGE as u64 - 50;
/// Rows per transaction that empties an index.
const CLEARED_ROWS: u64 = 2_000;
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(1);
/// Delay before retrying rows that other transactions have locked.
const PAUSE: Duration = Duration::from_millis(50);

struct Backfill<'a> {
    cluster: &'a Cluster,
    change: &'a SchemaChange,
    is_wanted: &'a (dyn Fn() -> bool + Sync),
    throttle: JobThrottle,
}

/// Fills the change's indexes, until `is_wanted` returns false. `predecessor` owned it before.
pub(super) async fn run(
    cluster: &Cluster,
    change: &SchemaChange,
    predecessor: Option<Incarnation>,
    is_wanted: &(dyn Fn() -> bool + Sync),
) -> Result<(), Failed> {
    let backfill = Backfill { cluster, change, is_wanted, throttle: JobThrottle::default() };
    let limits = || {
        let catalog = cluster.meta.catalog();
        catalog
            .jobs
            .get(&change.job)
            .map(|job| throttle(&job.state.throttle, unix_s(), 0))
            .unwrap_or_default()
    };
    tokio::select! {
        // Statements wait for a change that is not online, so that runs at full speed.
        never = backfill.throttle.follow(&cluster.meta, limits), if change.online => match never {},
        filled = Box::pin(backfill.fill_all(predecessor)) => filled,
    }
}

fn is_transient((_, failure): &Failed) -> bool {
    matches!(failure, ShardFailure::ServerError(error) if [er::LOCK_DEADLOCK, er::LOCK_WAIT_TIMEOUT].contains(&error.number))
}

impl Backfill<'_> {
    async fn fill_all(&self, predecessor: Option<Incarnation>) -> Result<(), Failed> {
        let Self { cluster, change, .. } = *self;
        let fills: Vec<&SchemaFill> =
            change.work.fill.iter().chain(&change.work.more_fills).collect();
        let shards = open_shards(&cluster.meta.catalog());
        let zone = Box::pin(zone::choose(cluster, change, &fills)).await?;
        let mut targets = Vec::new();
        for shard in shards {
            targets.push(Connection::open(cluster, &change.work, shard, zone).await?);
        }

        let saved = Checkpoint::read(cluster, change.id)
            .filter(|it| it.owner == change.owner || Some(it.owner) == predecessor);
        if saved.is_none() && predecessor.is_some() {
            for target in &mut targets {
                for fill in &fills {
                    self.clear(target, fill).await?;
                }
            }
        }
        let (done, mut key) = saved.map(|it| (it.parts, it.key)).unwrap_or_default();
        let parts: Vec<_> =
            fills.iter().flat_map(|fill| fill.from.iter().map(|shard| (*fill, *shard))).collect();
        let mut saved_at = Instant::now();
        for (parts, (fill, shard)) in parts.into_iter().enumerate().skip(done) {
            let mut source = Connection::open(cluster, &change.work, shard, zone).await?;
            let table = self.source_table(&mut source, fill).await?;
            let mut copy = IndexCopy {
                cluster,
                change,
                fill,
                key: table.key.clone(),
                source,
                targets: &mut targets,
            };
            let start = CopyProgress { key: std::mem::take(&mut key), ..CopyProgress::default() };
            let mut copier = Copier::new(table, start, CHUNK_ROWS);
            while !copier.progress().done {
                self.check_wanted(shard)?;
                if saved_at.elapsed() >= CHECKPOINT_INTERVAL {
                    let key = copier.progress().key.clone();
                    Checkpoint { owner: change.owner, parts, key }.save(cluster, change.id).await;
                    saved_at = Instant::now();
                }
                point("backfill.chunk", shard)
                    .await
                    .map_err(|it| (shard, ShardFailure::Lost(it.to_string())))?;
                if !copier.step(&mut copy, &self.throttle).await? {
                    tokio::time::sleep(PAUSE).await;
                }
            }
        }
        Ok(())
    }

    fn check_wanted(&self, shard: ShardId) -> Result<(), Failed> {
        if (self.is_wanted)() {
            Ok(())
        } else {
            Err((shard, ShardFailure::ServerError(SqlError::interrupted())))
        }
    }

    /// Reads the table from the shard, because the catalog has its definition from before the change.
    async fn source_table(
        &self,
        source: &mut Connection,
        fill: &SchemaFill,
    ) -> Result<KeyedTable, Failed> {
        for object in &self.change.objects {
            if let SchemaObject::Table(database, name) = object
                && fill.rows.contains(&format!(" FROM {} ", quote_qualified(database, name)))
                && let Some(table) = KeyedTable::read(source, database, name).await?
            {
                return Ok(table);
            }
        }
        let error =
            SqlError::internal(format!("the table of index '{}' has no primary key", fill.key));
        Err((source.shard, ShardFailure::ServerError(error)))
    }

    /// Deletes the entries of a proxy of an earlier release, which may be outdated.
    async fn clear(&self, target: &mut Connection, fill: &SchemaFill) -> Result<(), Failed> {
        let delete = format!("{}TRUE LIMIT {CLEARED_ROWS}", fill.delete);
        loop {
            self.check_wanted(target.shard)?;
            target.begin("READ COMMITTED").await?;
            let deleted = match target.execute(&delete).await {
                Err(failed) if is_transient(&failed) => None,
                deleted => Some(deleted?),
            };
            if deleted.is_none()
                || !in_doubt::are_resolved(self.cluster, &self.change.tables, vec![target.shard])
                    .await
            {
                target.execute("ROLLBACK").await?;
                tokio::time::sleep(PAUSE).await;
                continue;
            }
            target.execute("COMMIT").await?;
            if deleted < Some(CLEARED_ROWS) {
                return Ok(());
            }
        }
    }
}
