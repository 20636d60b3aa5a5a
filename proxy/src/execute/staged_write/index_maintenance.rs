//! Global index maintenance for pushed-down writes. The indexed columns are read with locks before
//! the write and again after it; the difference is applied in the same transaction.

use super::{
    batch::{Batch, RowChangeKind, condition_in_session},
    row_delta::StepWriter,
};
use crate::execute::{
    Executor, compute::scratch::takes_strictly, transaction::write_set::WriteSetEntry,
    write::WriteSteps,
};
use bytes::Bytes;
use shardline_backend::TextLimits;
use shardline_error::{SqlError, failure::Failure};
use shardline_model::{catalog::Catalog, id::ShardId};
use shardline_router::plan::{IndexMaintenance, ShardStatement, Write};
use std::collections::{BTreeMap, BTreeSet};

/// An index entry: the id of the shard that owns it, then its columns.
type Row = Vec<Option<Bytes>>;

/// Limits on the index entries that one statement may change.
const LIMITS: TextLimits = TextLimits { rows_max: usize::MAX, bytes_max: 64 << 20 };
/// Maximum number of rows re-read per query.
const AGAIN_MAX: usize = 500;

/// The entries of one index, each with the shard that stores its base table row.
#[derive(Default)]
pub(crate) struct IndexEntries(Vec<(ShardId, Row)>);

impl Executor {
    /// Reads the index entries of the rows that a statement is about to change.
    pub(crate) async fn read_index_entries_before(
        &mut self,
        plan: &Write,
    ) -> Result<Vec<IndexEntries>, Failure> {
        let mut all = Vec::with_capacity(plan.follows.len());
        for follow in &plan.follows {
            self.step(|_| "lock the rows and read their index entries".into());
            all.push(self.read_index_entries(&follow.before).await?);
        }
        Ok(all)
    }

    async fn read_index_entries(
        &mut self,
        parts: &[ShardStatement],
    ) -> Result<IndexEntries, Failure> {
        let mut found = IndexEntries::default();
        for part in parts {
            let rows = self.query_branch_within(part.shard, &part.sql, LIMITS).await?;
            found.0.extend(rows.into_iter().map(|row| (part.shard, row)));
        }
        Ok(found)
    }

    /// Updates an index with the difference between `before` and the current rows.
    pub(crate) async fn change_index(
        &mut self,
        follow: &IndexMaintenance,
        before: IndexEntries,
        steps: &mut WriteSteps,
        catalog: &Catalog,
    ) -> Result<(), Failure> {
        self.step(|_| {
            format!("update global index {}", follow.outcome.index.as_deref().unwrap_or(""))
        });
        let after = match &follow.after {
            Some(head) => {
                let after =
                    self.read_index_entries(&reread_queries(follow, head, &before)?).await?;
                if after.0.len() < before.0.len() {
                    let index = follow.outcome.index.as_deref().unwrap_or_default();
                    return Err(SqlError::internal(format!(
                        "cannot update global index '{index}': a changed row was not found again \
                         by its primary key"
                    ))
                    .into());
                }
                after
            }
            None => IndexEntries::default(),
        };
        let is_there = |row: &Row| row.iter().skip(1).take(follow.indexed).all(Option::is_some);
        let rows = |found: IndexEntries| -> BTreeSet<Row> {
            found.0.into_iter().map(|(_, row)| row).filter(is_there).collect()
        };
        let (before, after) = (rows(before), rows(after));
        let own = self.begin_writing(takes_strictly(&follow.outcome.columns))?;
        let written = async {
            let gone: Vec<&Row> = before.difference(&after).collect();
            self.change_entries(RowChangeKind::Gone, follow, &gone, steps, catalog).await?;
            let new: Vec<&Row> = after.difference(&before).collect();
            self.change_entries(RowChangeKind::New, follow, &new, steps, catalog).await
        };
        let written = written.await;
        self.end_writing(own);
        written
    }

    async fn change_entries(
        &mut self,
        step: RowChangeKind,
        follow: &IndexMaintenance,
        rows: &[&Row],
        steps: &mut WriteSteps,
        catalog: &Catalog,
    ) -> Result<(), Failure> {
        if rows.is_empty() {
            return Ok(());
        }
        let touches = follow.touches(rows.iter().map(|row| &row[1..]), catalog);
        let note = WriteSetEntry {
            databases: touches.databases.clone(),
            touches: Some(touches),
            ..WriteSetEntry::default()
        };
        let mut writing = StepWriter { note: &note, steps };
        let outcome = &follow.outcome;
        let mut batches: BTreeMap<ShardId, Batch> = BTreeMap::new();
        for row in rows {
            let owner = row.first().and_then(Option::as_ref);
            let owner = owner.and_then(|text| std::str::from_utf8(text).ok()?.parse().ok());
            let owner = owner.map(ShardId).filter(|shard| outcome.shards.contains(shard));
            let owner = owner.ok_or_else(|| SqlError::no_owner(&outcome.table.table))?;
            let values =
                if step == RowChangeKind::Gone { outcome.key.len() } else { outcome.columns.len() };
            let mut values = row.iter().skip(1).take(values).map(|value| value.as_deref());
            let batch = batches.entry(owner).or_default();
            batch.push(step, outcome, &mut values)?;
            if batch.is_full(step) {
                self.ship_batches(&mut writing, outcome, step, &mut batches).await?;
            }
        }
        self.ship_batches(&mut writing, outcome, step, &mut batches).await.map(drop)
    }
}

/// Builds the queries that re-read the same rows by primary key.
fn reread_queries(
    follow: &IndexMaintenance,
    head: &str,
    before: &IndexEntries,
) -> Result<Vec<ShardStatement>, SqlError> {
    let mut apart: BTreeMap<ShardId, Vec<&Row>> = BTreeMap::new();
    for (shard, row) in &before.0 {
        apart.entry(*shard).or_default().push(row);
    }
    let mut parts = Vec::new();
    for (shard, rows) in apart {
        for rows in rows.chunks(AGAIN_MAX) {
            let mut sql = head.as_bytes().to_vec();
            for (number, row) in rows.iter().enumerate() {
                sql.extend_from_slice(if number > 0 { b" OR " } else { b"" });
                let keyed = 1 + follow.indexed;
                let values = row.iter().skip(keyed).map(|value| value.as_deref());
                condition_in_session(&follow.keys, values, &mut sql)?;
            }
            sql.extend_from_slice(b" FOR UPDATE");
            parts.push(ShardStatement { shard, sql });
        }
    }
    Ok(parts)
}
