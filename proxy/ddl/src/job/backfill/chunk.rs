//! Writes the index entries of one key range, while clients keep writing.
//!
//! The range is locked with its gaps until the entries are written, so neither a client nor a
//! compensation can change it. The entries commit only if no transaction on either table is still in
//! doubt then. A committed entry is therefore always right, and a range can be copied twice.

use super::{Failed, connection::Connection, is_transient};
use crate::{
    Cluster,
    index_table::PAGE,
    job::{in_doubt, shards::ShardFailure},
};
use futures_util::future::join_all;
use shardline_codec::{Query, Row};
use shardline_model::{
    er,
    id::ShardId,
    schema::{SchemaChange, SchemaFill},
};
use shardline_mysql::connection::text;
use shardline_replicate::{
    checkpoint::CopyProgress,
    copy::ChunkCopy,
    key::{KeyColumns, KeyRange},
};
use std::collections::{BTreeMap, BTreeSet};

/// The backfill of one index from one shard.
pub(super) struct IndexCopy<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) change: &'a SchemaChange,
    pub(super) fill: &'a SchemaFill,
    pub(super) key: KeyColumns,
    pub(super) source: Connection,
    pub(super) targets: &'a mut [Connection],
}

/// The entries for one shard: their values, and the conditions that match them.
#[derive(Default)]
struct Entries {
    values: Vec<String>,
    conditions: Vec<String>,
}

fn by_owner(rows: &[Row]) -> Option<BTreeMap<ShardId, Entries>> {
    let mut shards = BTreeMap::<_, Entries>::new();
    for row in rows {
        let entries = shards.entry(ShardId(text(row, 0)?.parse().ok()?)).or_default();
        entries.values.push(text(row, 1)?);
        entries.conditions.push(text(row, 3)?);
    }
    Some(shards)
}

/// Writes entries in a transaction, which it begins if `is_first`, and leaves open.
async fn write(
    target: &mut Connection,
    fill: &SchemaFill,
    Entries { values, conditions }: Entries,
    is_first: bool,
) -> Result<(), Failed> {
    if is_first {
        target.begin("READ COMMITTED").await?;
    }
    let insert = format!("{}{}", fill.insert, values.join(","));
    match target.execute(&insert).await {
        Err((_, ShardFailure::ServerError(error))) if error.number == er::DUP_ENTRY => {}
        inserted => return inserted.map(drop),
    }
    // Clients or an earlier attempt have added some of them.
    target.execute(&format!("{}{}", fill.delete, conditions.join(" OR "))).await?;
    match target.execute(&insert).await {
        Err((shard, ShardFailure::ServerError(error))) if error.number == er::DUP_ENTRY => {
            Err((shard, ShardFailure::ServerError(error.for_key(&fill.key))))
        }
        inserted => inserted.map(drop),
    }
}

impl IndexCopy<'_> {
    /// Writes the entries of one page. `begun` has the targets with an open transaction.
    async fn write_page(
        &mut self,
        rows: &[Row],
        begun: &mut BTreeSet<ShardId>,
    ) -> Result<(), Failed> {
        let no_owner =
            (self.source.shard, ShardFailure::Lost("an index entry has no shard".into()));
        let is_open = |shard: &ShardId| self.targets.iter().any(|target| target.shard == *shard);
        let mut entries = by_owner(rows).filter(|it| it.keys().all(is_open)).ok_or(no_owner)?;

        let mut writes = Vec::new();
        for target in self.targets.iter_mut() {
            let Some(entries) = entries.remove(&target.shard) else { continue };
            let is_first = begun.insert(target.shard);
            writes.push(write(target, self.fill, entries, is_first));
        }
        join_all(writes).await.into_iter().collect()
    }

    /// Leaves all transactions open. `None` if they must be rolled back.
    async fn prepare(
        &mut self,
        range: KeyRange,
        before: &CopyProgress,
    ) -> Result<Option<CopyProgress>, Failed> {
        self.source.begin("REPEATABLE READ").await?;
        let select = self.fill.rows.replace("{after}", &self.key.within(&range));
        let (query, lock) = select.split_at(select.rfind(" LOCK ").unwrap_or(select.len()));

        // The range may exceed the query's limit. Its locks keep the offsets stable.
        let (mut rows, mut bytes) = (0, 0);
        let mut shards = BTreeSet::new();
        let written = loop {
            let page = self.source.query(format!("{query} OFFSET {rows}{lock}").as_bytes()).await?;
            rows += page.len();
            bytes += page
                .iter()
                .filter_map(|row| row.get(1)?.as_ref())
                .map(|it| it.len())
                .sum::<usize>();
            let written = self.write_page(&page, &mut shards).await;
            if written.is_err() || page.len() < PAGE {
                break written;
            }
        };

        shards.insert(self.source.shard);
        // A duplicate may be of a transaction that aborts.
        if !in_doubt::are_resolved(self.cluster, &self.change.tables, Vec::from_iter(shards)).await
        {
            return Ok(None);
        }
        written?;
        // If the locks are lost after this, a client that changes a row waits for its entry.
        self.source.execute("DO 0").await?;
        Ok(Some(before.after(range.until, rows as u64, bytes as u64)))
    }
}

impl ChunkCopy for IndexCopy<'_> {
    type Error = Failed;

    fn source(&mut self) -> &mut impl Query<Error = Failed> {
        &mut self.source
    }

    async fn copy(
        &mut self,
        range: KeyRange,
        before: &CopyProgress,
    ) -> Result<Option<CopyProgress>, Failed> {
        let progress = match self.prepare(range, before).await {
            Err(failed) if is_transient(&failed) => None,
            prepared => prepared?,
        };
        let end = if progress.is_some() { "COMMIT" } else { "ROLLBACK" };
        let mut ends = Vec::new();
        for target in self.targets.iter_mut() {
            ends.push(target.execute(end));
        }
        join_all(ends).await.into_iter().collect::<Result<Vec<_>, _>>()?;
        self.source.execute("ROLLBACK").await?;
        Ok(progress)
    }
}
