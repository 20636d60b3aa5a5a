//! Fetches and locks the existing rows that an upsert's new rows conflict with.
//!
//! Locking a key that does not exist locks the gap around it, and two upserts into one gap then
//! deadlock. So the first attempt locks only rows that it has seen, by primary key. If it has missed
//! one, the shard rejects the new row as a duplicate, and the second attempt locks by unique key.

use super::batch::condition;
use crate::execute::{Executor, compute::scratch::ComputeConnection};
use shardline_backend::TextLimits;
use shardline_error::failure::Failure;
use shardline_meta_client::memo::SchemaVersion;
use shardline_model::{id::ShardId, sql::quote_qualified};
use shardline_router::{
    compute::keys::{any_of, in_rounds},
    plan::{
        ConflictProbe, Conflicts, Fetch, KeyColumn, Scatter, ShardStatement, StagedWrite, shard_tag,
    },
};
use std::collections::BTreeMap;

/// Maximum number of conditions in one query.
const BATCH_MAX: usize = 500;
/// Maximum number of values of one unique key; with more, the whole table is fetched.
const KEYS_MAX: usize = 1_000_000;

/// For each shard, conditions of which a row must match one.
type Conditions = BTreeMap<ShardId, Vec<Vec<u8>>>;

impl Executor {
    /// Adds the conflicting rows to the target's temporary table, once the statement's input is there.
    pub(super) async fn fill_conflicts(
        &mut self,
        plan: &StagedWrite,
        conflicts: &Conflicts,
        is_optimistic: bool,
        scratch: &mut ComputeConnection,
    ) -> Result<(), Failure> {
        let fetch = &plan.compute.fetches[0];
        let conditions = match (&conflicts.known, &conflicts.probe) {
            _ if conflicts.may_have_prefix && self.has_prefix_key(fetch, scratch).await? => None,
            (Some(known), _) => Some(
                conflicts
                    .parts
                    .iter()
                    .map(|it| (it.shard, vec![known.clone().into_bytes()]))
                    .collect(),
            ),
            (None, Some(probe)) => self.probe_keys(plan, probe, conflicts, scratch).await?,
            (None, None) => None,
        };
        let Some(mut conditions) = conditions else {
            return self.fill_more(fetch, &conflicts.parts, scratch).await;
        };
        // The conditions' literals assume this state.
        let own = self.begin_writing(true)?;
        let filled = async {
            let mut hint = "";
            if let Some(target) = plan.outcomes.first().filter(|_| is_optimistic) {
                conditions = self.existing_keys(fetch, conflicts, &target.key, &conditions).await?;
                hint = " FORCE INDEX (PRIMARY)";
            }
            for parts in queries(&conflicts.parts, fetch.head, hint, &conditions) {
                self.fill_more(fetch, &parts, scratch).await?;
            }
            Ok(())
        };
        let filled = filled.await;
        self.end_writing(own);
        filled
    }

    /// Returns conditions on the primary keys of the rows that match now.
    async fn existing_keys(
        &mut self,
        fetch: &Fetch,
        conflicts: &Conflicts,
        key: &[KeyColumn],
        conditions: &Conditions,
    ) -> Result<Conditions, Failure> {
        let lock = fetch.lock.as_ref().map_or(0, |lock| lock.len() + 1);
        let mut found = Conditions::new();
        self.step(|_| format!("find the conflicting rows of {}", fetch.table.table));
        for mut parts in queries(&conflicts.parts, fetch.head, "", conditions) {
            for ShardStatement { shard, sql } in &mut parts {
                let head = shard_tag(*shard) + &conflicts.select_keys;
                *sql = [head.as_bytes(), &sql[fetch.head..sql.len() - lock]].concat();
            }
            for row in self.peek(&Scatter::step(parts)).await? {
                let mut sql = Vec::new();
                condition(key, &mut row.key.iter().map(|value| Some(value.as_slice())), &mut sql)?;
                found.entry(row.shard).or_default().push(sql);
            }
        }
        Ok(found)
    }

    /// Has the compute node evaluate the new rows; `None` if it cannot, or there are too many.
    async fn probe_keys(
        &mut self,
        plan: &StagedWrite,
        probe: &ConflictProbe,
        conflicts: &Conflicts,
        scratch: &mut ComputeConnection,
    ) -> Result<Option<Conditions>, Failure> {
        self.step(|_| "compute the keys of the new rows".into());
        if !scratch
            .provide_like(&probe.table, &plan.compute.fetches[0].table, &probe.create)
            .await?
        {
            return Ok(None);
        }
        if self.try_in_session(&plan.compute, &probe.fill, scratch).await?.is_none() {
            return Ok(None);
        }
        let mut conditions = Conditions::new();
        for (key, query) in &probe.keys {
            let query = format!("{query} LIMIT {}", KEYS_MAX + 1);
            let limits = TextLimits {
                rows_max: usize::MAX,
                bytes_max: self.shared.settings().config.limits.compute_bytes_max,
            };
            let rows = match scratch.try_query(query.as_bytes(), limits).await? {
                Some(result) if result.rows.len() <= KEYS_MAX => result.rows,
                _ => return Ok(None),
            };
            for row in rows {
                let mut values = row.iter().map(Option::as_deref);
                let owner = values.next().flatten().and_then(|text| std::str::from_utf8(text).ok());
                let owner = owner
                    .and_then(|text| text.parse().ok())
                    .filter(|owner| *owner > 0)
                    .map(ShardId);
                let mut sql = Vec::new();
                condition(key, &mut values, &mut sql)?;
                for part in
                    conflicts.parts.iter().filter(|it| owner.is_none_or(|owner| owner == it.shard))
                {
                    conditions.entry(part.shard).or_default().push(sql.clone());
                }
            }
        }
        Ok(Some(conditions))
    }

    /// Whether a unique key covers only a prefix of a column, so that unequal values can conflict.
    async fn has_prefix_key(
        &self,
        fetch: &Fetch,
        scratch: &mut ComputeConnection,
    ) -> Result<bool, Failure> {
        let known = &self.shared.memos.prefix_keys;
        let version =
            self.running.catalog.as_deref().filter(|it| it.under.is_none()).map(SchemaVersion::of);
        if let Some(has_one) = version.and_then(|version| known.get(version, &fetch.table)) {
            return Ok(has_one);
        }
        let table = quote_qualified(&fetch.table.database, &fetch.table.table);
        let sql = format!("SHOW INDEX FROM {table} WHERE Non_unique = 0 AND Sub_part IS NOT NULL");
        let has_one = !scratch.query(&sql).await?.rows.is_empty();
        version.into_iter().for_each(|version| known.put(version, fetch.table.clone(), has_one));
        Ok(has_one)
    }
}

/// Adds the conditions to `parts`, in batches.
fn queries(
    parts: &[ShardStatement],
    head: usize,
    hint: &str,
    conditions: &Conditions,
) -> Vec<Vec<ShardStatement>> {
    in_rounds(parts.iter().map(|part| {
        let batches = conditions.get(&part.shard).into_iter().flat_map(|all| all.chunks(BATCH_MAX));
        batches.map(|batch| part.with_condition(head, hint, &any_of(batch))).collect()
    }))
}
