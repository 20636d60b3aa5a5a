//! Fetches and locks the existing rows that an upsert's new rows conflict with.
//!
//! Locking a key that does not exist locks the gap around it, and two upserts into one gap then
//! deadlock. So the first attempt locks only rows that it has seen, by primary key. If it has missed
//! one, the shard rejects the new row as a duplicate, and the second attempt locks by unique key.
//!
//! A series of statements usually finds only new keys, or only existing ones. If the last statement on
//! the table did, the next one assumes the same, and starts again if it is wrong.

use super::batch::condition;
use crate::{
    cluster::memos::Conflicted,
    execute::{Executor, compute::scratch::ComputeConnection},
};
use shardline_backend::TextLimits;
use shardline_error::{SqlError, failure::Failure};
use shardline_meta_client::memo::SchemaVersion;
use shardline_model::{er, id::ShardId, sql::quote_qualified};
use shardline_router::{
    compute::keys::{any_of, in_rounds},
    plan::{
        ConflictProbe, Conflicts, Fetch, KeyColumn, RowDelta, Scatter, ShardStatement, StagedWrite,
        shard_tag,
    },
};
use std::collections::BTreeMap;

/// Maximum number of conditions in one query.
const BATCH_MAX: usize = 500;
/// Maximum number of values of one unique key; with more, the whole table is fetched.
const KEYS_MAX: usize = 1_000_000;

/// For each shard, conditions of which a row must match one.
type Conditions = BTreeMap<ShardId, Vec<Vec<u8>>>;

/// How an attempt finds the conflicting rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lookup {
    /// It assumes that there are none. A shard rejects any duplicate.
    AssumeNone,
    /// It assumes that every primary key exists, and locks them without waiting.
    AssumeAll,
    /// It locks only the rows that it has seen.
    Existing,
    /// It locks the unique keys, or their gaps.
    ByKey,
}

impl Lookup {
    pub(super) fn without_assumption(self) -> Self {
        if self == Self::ByKey { self } else { Self::Existing }
    }

    /// Returns the next attempt, if this one may have failed because it missed a row.
    pub(super) fn after_error(self, number: u16) -> Option<Self> {
        match (self, number) {
            (Self::AssumeNone | Self::AssumeAll, er::DUP_ENTRY) => Some(Self::Existing),
            (Self::Existing, er::DUP_ENTRY) => Some(Self::ByKey),
            _ => None,
        }
    }
}

impl Executor {
    /// Chooses the first attempt of a statement that has a transaction of its own.
    pub(super) async fn first_lookup(&self, plan: &StagedWrite) -> Lookup {
        let (Some(catalog), Some(target)) = (&self.running.catalog, plan.outcomes.first()) else {
            return Lookup::Existing;
        };
        let Some(table) = catalog.table_by_id(target.id) else { return Lookup::Existing };
        let last = self.shared.memos.conflicts.get(SchemaVersion::of(catalog), &target.id);
        // A row that the statement itself changes again could hide the duplicate from its shard.
        let is_rejected = plan.conflicts.as_ref().is_some_and(|it| it.only_skips)
            && !table.relies_on_generated_ids();
        let has_one_key =
            plan.conflicts.iter().flat_map(|it| &it.probe).any(|it| it.keys.len() == 1);
        match (last.filter(|_| !catalog.has_unowned_rows(table)), target.shards.first()) {
            (Some(Conflicted::None), Some(shard)) if is_rejected => {
                let name = target.table.clone().into();
                let can_roll_back =
                    self.shared.distributed.is_transactional(catalog, *shard, &name);
                if Box::pin(can_roll_back).await { Lookup::AssumeNone } else { Lookup::Existing }
            }
            (Some(Conflicted::All), _) if has_one_key && self.mode().is_mariadb() => {
                Lookup::AssumeAll
            }
            _ => Lookup::Existing,
        }
    }

    fn note_conflicts(&self, target: &RowDelta, found: Conflicted) {
        if let Some(catalog) = &self.running.catalog {
            self.shared.memos.conflicts.put(SchemaVersion::of(catalog), target.id, found);
        }
    }

    /// Adds the conflicting rows to the target's temporary table, once the statement's input is there.
    pub(super) async fn fill_conflicts(
        &mut self,
        plan: &StagedWrite,
        conflicts: &Conflicts,
        lookup: Lookup,
        scratch: &mut ComputeConnection,
    ) -> Result<(), Failure> {
        let (fetch, target) = (&plan.compute.fetches[0], plan.outcomes.first());
        if lookup == Lookup::AssumeNone {
            target.into_iter().for_each(|it| self.note_conflicts(it, Conflicted::None));
            return Ok(());
        }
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
        let Some(conditions) = conditions else {
            target.into_iter().for_each(|it| self.note_conflicts(it, Conflicted::Some));
            return self.fill_more(fetch, &conflicts.parts, scratch).await;
        };
        // The conditions' literals assume this state.
        let own = self.begin_writing(true)?;
        let filled = match target.filter(|_| lookup != Lookup::ByKey) {
            Some(target) => {
                self.fill_existing(plan, conflicts, target, conditions, lookup, scratch).await
            }
            None => self.fill_matching(fetch, conflicts, "", &conditions, scratch).await,
        };
        self.end_writing(own);
        filled
    }

    /// Locks and fetches the rows that match, and no gaps.
    async fn fill_existing(
        &mut self,
        plan: &StagedWrite,
        conflicts: &Conflicts,
        target: &RowDelta,
        mut conditions: Conditions,
        lookup: Lookup,
        scratch: &mut ComputeConnection,
    ) -> Result<(), Failure> {
        let fetch = &plan.compute.fetches[0];
        let (wanted, before) =
            (conditions.values().map(Vec::len).sum::<usize>(), scratch.rows_loaded());
        // Only a step on several shards does not wait, so only its gap locks cannot deadlock.
        let is_assumed = lookup == Lookup::AssumeAll && conditions.len() > 1 && wanted <= BATCH_MAX;
        if !is_assumed {
            conditions = self.existing_keys(fetch, conflicts, &target.key, &conditions).await?;
        }
        self.fill_matching(fetch, conflicts, " FORCE INDEX (PRIMARY)", &conditions, scratch)
            .await?;

        let found = match scratch.rows_loaded() - before {
            0 => Conflicted::None,
            rows if rows == wanted => Conflicted::All,
            _ => Conflicted::Some,
        };
        self.note_conflicts(target, found);
        if is_assumed && found != Conflicted::All {
            // As for a locked row, the statement starts again, which releases the gaps.
            return Err(SqlError::table_lock_timeout().into());
        }
        Ok(())
    }

    async fn fill_matching(
        &mut self,
        fetch: &Fetch,
        conflicts: &Conflicts,
        hint: &str,
        conditions: &Conditions,
        scratch: &mut ComputeConnection,
    ) -> Result<(), Failure> {
        for parts in queries(&conflicts.parts, fetch.head, hint, conditions) {
            self.fill_more(fetch, &parts, scratch).await?;
        }
        Ok(())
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
