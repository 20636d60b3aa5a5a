//! Creates a plan's temporary tables and fetches their rows, in the order that [`FetchOrder`] picks.

use super::{fill::LoadTarget, scratch::ComputeConnection};
use crate::execute::{Executor, relay::ColumnOverrides};
use shardline_backend::TextLimits;
use shardline_ddl::spec::full_name;
use shardline_error::{SqlError, failure::Failure};
use shardline_meta_client::memo::SchemaVersion;
use shardline_model::id::ShardId;
use shardline_programs::cache::DefinitionRow;
use shardline_router::{
    FunctionDefinition,
    compute::{
        fetch_order::{FetchOrder, MANY_ROWS, ScanAction, ScanId},
        keys::BATCH_MAX,
    },
    narrow_function_reads,
    plan::{Compute, Fetch, FullCopyLocation, TableName, TopRows},
};
use shardline_txn_driver::open::BackendThread;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Instant,
};

/// A scan with an inexact limit, of whose table more rows may be needed.
struct TruncatedScan<'p> {
    fetch: &'p Fetch,
    top: &'p TopRows,
    limit: u64,
    rows: u64,
}

impl Executor {
    /// Creates and loads all tables. Returns the column definitions to report to the client.
    pub(in crate::execute) async fn fill_all(
        &mut self,
        plan: &Compute,
        scratch: &mut ComputeConnection,
        transactional: bool,
    ) -> Result<ColumnOverrides, Failure> {
        let narrowed = Box::pin(self.with_narrowed_calls(plan, scratch.shard())).await;
        let plan = narrowed.as_ref().unwrap_or(plan);
        let mut order = FetchOrder::new(&plan.fetches, self.keeps_one_snapshot());
        if !order.assume_estimates() {
            self.estimate_scans(plan, &mut order, scratch.shard()).await?;
        }
        let expected = order.expected();
        if expected.iter().any(|(rows, _)| *rows >= MANY_ROWS) {
            scratch.ask_for_files().await?;
        }
        // Another connection sees neither uncommitted changes nor temporary tables. Few rows are
        // copied anyway if they supply lookup keys, which must not change before the statement runs.
        let may_stay = |(place, fetch): &(usize, &Fetch)| {
            let (rows, is_reduced) = expected[*place];
            let supplies_keys =
                order.has(*place) && order.is_source(*place) && rows <= BATCH_MAX as f64;
            let is_local = match fetch.whole {
                FullCopyLocation::Nowhere => false,
                FullCopyLocation::On(home) => home == scratch.shard() && !supplies_keys,
                FullCopyLocation::Everywhere => !(supplies_keys && is_reduced),
            };
            is_local && !transactional && !self.is_temporary(&fetch.table)
        };
        let reads_own_shard = plan.fetches_from(scratch.shard(), |it| !may_stay(&it));
        let is_there = |it: &(usize, &Fetch)| {
            may_stay(it) && (!reads_own_shard || it.1.whole == FullCopyLocation::Everywhere)
        };
        let (there, mut copied): (Vec<_>, Vec<_>) =
            plan.fetches.iter().enumerate().partition(is_there);
        for (place, fetch) in there {
            order.skip(place);
            scratch.reveal(&fetch.table);
        }
        self.step(|_| "create temporary tables".into());
        // A table that is modeled on another must be created before that one is shadowed.
        copied.sort_by_key(|(_, fetch)| fetch.temp_table.of.is_none());
        for (place, fetch) in &copied {
            match self.copy_of_temporary(fetch).await? {
                Some(make) => scratch.make_as(fetch, &make).await?,
                None => scratch.provide_table(fetch, expected[*place].0 >= MANY_ROWS).await?,
            }
        }
        for (_, fetch) in copied.iter().filter(|(at, _)| !order.has(*at)) {
            self.fill(fetch, scratch).await?;
        }
        self.fill_scans(plan, order, scratch).await?;
        let mut shown = ColumnOverrides::Own;
        for groups in &plan.groups {
            self.finish_filling(scratch).await?;
            shown = self.fill_groups(groups, scratch).await?;
        }
        self.finish_filling(scratch).await?;
        scratch.derive(plan, &self.state_without_transaction(), self.mode()).await?;
        Ok(shown)
    }

    /// Returns the plan with only those rows for its stored functions that their arguments select.
    async fn with_narrowed_calls(&self, plan: &Compute, shard: ShardId) -> Option<Compute> {
        let mut definitions = BTreeMap::new();
        for name in plan.calls.iter().map(|call| &call.function).collect::<BTreeSet<_>>() {
            let row = self.function_definition(name, shard).await?;
            let text = |column: usize| std::str::from_utf8(row.get(column)?.as_deref()?).ok();
            let mut mode = self.mode().changed_to(text(1)?).ok()?;
            (mode.utf8, mode.utf8_names) = (true, true);
            let (create, database_collation) = (text(2)?.into(), text(5)?.to_owned());
            definitions.insert(name, FunctionDefinition { create, mode, database_collation });
        }
        let catalog = self
            .running
            .catalog
            .as_ref()
            .filter(|it| !definitions.is_empty() && it.under.is_none())?;
        Some(Compute {
            fetches: narrow_function_reads(plan, &definitions, catalog)?,
            ..plan.clone()
        })
    }

    /// Returns the row of SHOW CREATE FUNCTION.
    async fn function_definition(&self, name: &TableName, shard: ShardId) -> Option<DefinitionRow> {
        let (known, version) =
            (&self.shared.programs.functions, SchemaVersion::of(self.running.catalog.as_ref()?));
        if let Some(row) = known.get(version, name) {
            return Some(row);
        }
        let sql = format!("SHOW CREATE FUNCTION {}", full_name(name));
        let row = self.shared.distributed.control.query(shard, &sql).await.ok()?.rows.pop()?;
        let text = |column: usize| std::str::from_utf8(row.get(column)?.as_deref()?).ok();
        let mode = self.mode().changed_to(text(1)?).ok()?;
        if shardline_router::stored_text::may_be_damaged(text(2)?.as_bytes(), text(3)?, mode) {
            return None;
        }
        known.put(version, name.clone(), row.clone());
        Some(row)
    }

    /// Fetches the pending scans, with growing limits until the statement has enough rows.
    async fn fill_scans(
        &mut self,
        plan: &Compute,
        mut order: FetchOrder<'_>,
        scratch: &mut ComputeConnection,
    ) -> Result<(), Failure> {
        let before = (scratch.rows, scratch.bytes);
        while let Some(truncated) = self.fill_once(plan, order.clone(), scratch).await? {
            self.finish_filling(scratch).await?;
            match self.has_enough_rows(plan, &truncated, scratch).await? {
                Some(true) => break,
                Some(false) => order.grow(scratch.rows - before.0),
                None => order.lift_limit(),
            }
            for (_, fetch) in plan.fetches.iter().enumerate().filter(|(place, _)| order.has(*place))
            {
                scratch.delete_from(fetch, "")?;
            }
            (scratch.rows, scratch.bytes) = before;
        }
        Ok(())
    }

    async fn fill_once<'p>(
        &mut self,
        plan: &'p Compute,
        mut order: FetchOrder<'p>,
        scratch: &mut ComputeConnection,
    ) -> Result<Option<TruncatedScan<'p>>, Failure> {
        let mut truncated = None;
        while let Some((place, expected)) = order.next() {
            let (fetch, limit) = (&plan.fetches[place.0], order.limit(place));
            let (begun, before) = (Instant::now(), scratch.rows);
            self.fill_scan(fetch, &mut order, (place, expected), scratch).await?;
            let (rows, took) = ((scratch.rows - before) as u64, begun.elapsed());
            tracing::debug!(
                table = fetch.table.table,
                ?place,
                expected,
                rows,
                ?took,
                "materialized rows"
            );
            if let Some((top, limit)) =
                limit.filter(|(top, limit)| top.enough.is_some() && rows >= *limit)
            {
                truncated = Some(TruncatedScan { fetch, top, limit, rows });
            }
        }
        Ok(truncated)
    }

    fn has_lasting_snapshots(&self) -> bool {
        self.transaction.is_of_client() || self.transaction.has_snapshots()
    }

    async fn fill_scan(
        &mut self,
        fetch: &Fetch,
        order: &mut FetchOrder<'_>,
        (place, expected): (ScanId, f64),
        scratch: &mut ComputeConnection,
    ) -> Result<(), Failure> {
        // The snapshots of a client's transaction may be older than the index.
        let lookup = order.index_lookup(place).filter(|_| !self.has_lasting_snapshots());
        let ScanAction::Fetch(mut rounds) = order.take(place) else { return Ok(()) };
        if let Some(lookup) = lookup
            && let Some(shards) = self.shards_in_index(&lookup).await?
        {
            rounds.iter_mut().for_each(|parts| parts.retain(|part| shards.contains(&part.shard)));
        }
        let choice = order.scan(place).top.as_ref().and_then(|top| top.choice.as_deref());
        let mut gathering = order.gathering(place);
        for mut parts in rounds {
            if let Some(choice) = choice {
                parts = Box::pin(self.narrow_read(choice, &parts)).await?.unwrap_or(parts);
            }
            // A row that two references need is fetched twice.
            let may_repeat = fetch.scans.len() > 1;
            let filling = LoadTarget { fetch, expected, may_repeat, gathering: &mut gathering };
            self.fill_with(&parts, filling, scratch).await?;
        }
        order.done(place, gathering);
        Ok(())
    }

    /// Returns whether the first rows of a truncated table, over all shards, yield the whole
    /// result. `None` if the check fails; the statement then reports any error itself.
    async fn has_enough_rows(
        &mut self,
        plan: &Compute,
        TruncatedScan { fetch, top, limit, rows }: &TruncatedScan<'_>,
        scratch: &mut ComputeConnection,
    ) -> Result<Option<bool>, Failure> {
        self.step(|_| format!("check whether {limit} rows of {} are enough", fetch.table.table));
        let mut query = top.enough.clone().unwrap_or_default();
        if let Some(rest) = &top.after_limit {
            query.extend(format!("{limit}{rest}").bytes());
        } else if rows > limit && !top.order.is_empty() {
            scratch.delete_from(fetch, &top.clauses(true, rows - limit))?;
        }
        self.try_in_session(plan, &query, scratch).await
    }

    /// Runs a statement made from the client's text on the temporary tables, under the session's
    /// settings. Returns whether it returned a row, or `None` if the server rejected it.
    pub(in crate::execute) async fn try_in_session(
        &mut self,
        plan: &Compute,
        sql: &[u8],
        scratch: &mut ComputeConnection,
    ) -> Result<Option<bool>, Failure> {
        let place =
            BackendThread { shard: scratch.shard(), thread: scratch.connection.thread_id() };
        scratch.defer_state(&self.state_without_transaction())?;
        let run = scratch.query_after_deferred(sql, TextLimits::default());
        let (result, is_killed) = self.working(&[place], run).await?;
        if is_killed {
            scratch.connection.poison();
            return Err(SqlError::interrupted().into());
        }
        let found = scratch.unless_rejected(result)?.map(|result| !result.rows.is_empty());
        scratch.prepare_to_fill(plan, self.state())?;
        Ok(found)
    }
}
