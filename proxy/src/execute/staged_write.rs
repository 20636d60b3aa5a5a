//! Executes staged writes, which cannot be pushed down to the shards. The rows
//! needed are locked on their shards and copied to temporary tables on a compute node, as for a
//! `Compute` plan. The statement runs there unchanged. Its row changes are then applied to the
//! shards by primary key in the same transaction, and the client gets the compute node's response.

mod batch;
mod conflicts;
mod ids;
mod index_maintenance;
mod moved_keys;
mod row_delta;
mod time_zone;

use super::{
    Executor,
    compute::scratch::ComputeConnection,
    read_back::{read_insert_id, sets_insert_id},
    single::{ForwardedResponse, SingleRun},
    transaction::{Access, write_set::WriteSetEntry},
    write::WriteSteps,
};
use bytes::Bytes;
use conflicts::Lookup;
use ids::Placeholders;
use shardline_backend::{
    TextLimits,
    state::{SessionState, SqlLiteral},
    variables::ID_SERIES,
};
use shardline_error::{
    SqlError,
    failure::{BackendFailure, Failure, server_error},
};
use shardline_model::{catalog::Catalog, id::ShardId, sql::quote_qualified};
use shardline_router::plan::{InsertId, StagedWrite};
use shardline_txn_driver::open::BackendThread;
use shardline_wire::{
    Capabilities,
    relay::{EndKind, ResponseSummary},
};
use std::sync::Arc;

/// The compute node's response to the statement.
struct StagedResponse {
    forwarded: ForwardedResponse,
    capabilities: Capabilities,
    insert_id: InsertId,
    /// LAST_INSERT_ID() after a statement that may generate ids, or calls LAST_INSERT_ID(expr).
    last_insert_id: Option<u64>,
}

impl StagedResponse {
    /// Reports the id that replaced the first placeholder.
    fn with_generated_id(mut self, id: Option<u64>) -> Self {
        if let Some(id) = id {
            (self.forwarded.end.last_insert_id, self.last_insert_id) = (id, Some(id));
        }
        self
    }
}

/// The state of applying one staged write to the shards.
struct StagedApply<'a> {
    plan: &'a StagedWrite,
    note: &'a WriteSetEntry,
    steps: WriteSteps,
    lookup: Lookup,
    placeholders: Option<Placeholders>,
    /// The first id that a server has generated for a placeholder.
    first_id: Option<u64>,
}

/// The table on the compute node that has the rows of a plan's numbered outcome before the statement.
fn old_rows_table(outcome: &shardline_router::plan::RowDelta, number: usize) -> String {
    quote_qualified(&outcome.table.database, &format!("_shardline_before_{number}"))
}

impl Executor {
    /// Runs the write on temporary copies, then applies it to the shards. `catalog` is released
    /// before the commit, which takes a newer one.
    pub(crate) async fn run_staged_write(
        &mut self,
        plan: &StagedWrite,
        run: SingleRun<'_>,
        shards: Vec<ShardId>,
        note: &WriteSetEntry,
        catalog: Arc<Catalog>,
    ) -> Result<(), Failure> {
        let own = !self.transaction.is_transactional();
        let around = self.running.catalog.replace(catalog);
        if own {
            self.transaction.begin_statement();
        }
        // The statement must be able to run again, unseen by the client.
        let is_optimistic = plan.conflicts.is_some()
            && !self.is_temporary(&plan.compute.fetches[0].table)
            && !(run.traits.returns_rows
                || run.traits.assigns_variables
                || plan.compute.stays_home);
        self.allow_no_wait(own);
        let mut lookup = match is_optimistic {
            true if own => self.first_lookup(plan).await,
            true => Lookup::Existing,
            false => Lookup::ByKey,
        };
        let rehearsed = loop {
            let steps = WriteSteps::new(own);
            let attempt =
                StagedApply { plan, note, steps, lookup, placeholders: None, first_id: None };
            let done = self.stage_and_apply(attempt, &run, shards.clone()).await;
            if self.restart_in_order(&done).await {
                lookup = lookup.without_assumption();
                continue;
            }
            let error = if let Err(Failure::Sql(error)) = &done { error.number } else { 0 };
            match lookup.after_error(error) {
                Some(next) if own && self.restart_statement().await => lookup = next,
                Some(next) if !own && self.transaction.is_open() => lookup = next,
                _ => break done,
            }
            self.diagnostics.clear();
        };
        self.running.catalog = around;
        let rehearsed = if own { self.end_statement(rehearsed).await? } else { rehearsed? };
        self.finish_staged_response(&run, rehearsed).await
    }

    async fn stage_and_apply(
        &mut self,
        mut applying: StagedApply<'_>,
        run: &SingleRun<'_>,
        shards: Vec<ShardId>,
    ) -> Result<StagedResponse, Failure> {
        let plan = applying.plan;
        let shared = self.shared.clone();
        let _turn = self.acquire_compute_permit(&shared).await?;
        let locked =
            plan.compute.fetches.iter().filter(|fetch| fetch.locked).map(|fetch| &fetch.parts);
        for part in locked.chain(plan.conflicts.iter().map(|conflicts| &conflicts.parts)).flatten()
        {
            self.connections.written_mut().note(part.shard, applying.note)?;
        }
        let mut scratch = self.open_scratch(&plan.compute, shards).await?;
        let rehearsed = self.stage_on(&mut scratch, &mut applying, run).await;
        let applied = match rehearsed {
            Ok(rehearsed) => {
                let ResponseSummary { affected_rows, rows, .. } = rehearsed.forwarded.end;
                self.apply_row_deltas(&mut applying, &mut scratch, affected_rows.max(rows))
                    .await
                    .map(|()| rehearsed.with_generated_id(applying.first_id))
            }
            Err(failure) => Err(failure),
        };
        match &applied {
            // The connection is marked as having the full session state, but has only part.
            _ if run.traits.assigns_variables => scratch.give_up(),
            Err(Failure::Client(_)) => scratch.give_up(),
            _ => {
                scratch.defer("ROLLBACK");
                scratch.release();
            }
        }
        if applied.is_err() {
            self.undo_steps(&applying.steps).await?;
        }
        applied
    }

    /// Fetches the rows and runs the statement on the compute node.
    async fn stage_on(
        &mut self,
        scratch: &mut ComputeConnection,
        applying: &mut StagedApply<'_>,
        run: &SingleRun<'_>,
    ) -> Result<StagedResponse, Failure> {
        let plan = applying.plan;
        self.fill_all(&plan.compute, scratch, true).await?;
        if let Some(conflicts) = &plan.conflicts {
            self.fill_conflicts(plan, conflicts, applying.lookup, scratch).await?;
            self.finish_filling(scratch).await?;
        }
        time_zone::enter(plan, scratch, self.state())?;
        for (number, outcome) in plan.outcomes.iter().enumerate() {
            let Some(fill) = &outcome.keep else { continue };
            let name = old_rows_table(outcome, number);
            scratch.copy_table(&name, &outcome.table, fill).await?;
            if let Some(statements) = &outcome.recompute {
                scratch.name_of_copy(&outcome.table)?;
                statements.iter().for_each(|sql| scratch.defer(sql));
            }
        }
        // The client may see output from here on, so the statement cannot start again.
        self.allow_no_wait(false);
        self.step(|it| format!("run the statement on {}", it.shard_name(scratch.shard())));
        let outgoing = scratch.outgoing(&plan.compute, run.outgoing);
        let run = SingleRun { shard: scratch.shard(), outgoing, held: true, ..*run };
        let numbered = self.reserve_ids(scratch, plan, &run).await?;
        applying.placeholders = Placeholders::of(plan, numbered.as_ref());
        scratch.reopen_targets(plan);
        // Only temporary tables may be written, apart from a sequence.
        let access = if plan.compute.stays_home { "READ WRITE" } else { "READ ONLY" };
        scratch.defer_transaction(&self.staging_state()?, access)?;
        // The response does not tell a generated id from an explicit one, and has neither with RETURNING.
        let sets_id = numbered.is_some() || sets_insert_id(run.outgoing.sql());
        if sets_id {
            scratch.defer(&format!("DO LAST_INSERT_ID({})", self.values().last_insert_id));
        }
        let forwarded = self.forward_staged(scratch, &run).await?;
        let capabilities = scratch.connection.capabilities();
        if forwarded.end.warnings > 0 {
            self.fetch_warnings(&mut scratch.connection, forwarded.end.warnings).await;
        }
        if run.traits.assigns_variables {
            self.read_back_variables(&mut scratch.connection, run.outgoing.sql()).await?;
        }
        let last_insert_id = match sets_id {
            true => read_insert_id(&mut scratch.connection)
                .await
                .map_err(|error| scratch.failure(error))?,
            false => None,
        };
        scratch.prepare_to_fill(&plan.compute, self.state())?;
        time_zone::enter(plan, scratch, self.state())?;
        let insert_id = self.check_ids(scratch, plan, numbered, &forwarded.end).await?;
        Ok(StagedResponse { forwarded, capabilities, insert_id, last_insert_id })
    }

    /// Returns the session state, with the AUTO_INCREMENT increment and offset that the proxy uses.
    fn staging_state(&self) -> Result<SessionState, Failure> {
        let mut state = self.state_without_transaction();
        let (step, offset) = self.values().id_series.unwrap_or((1, 1));
        for (name, value) in ID_SERIES.into_iter().zip([step, offset]) {
            state.set_variable(name, SqlLiteral::integer(value as i64))?;
        }
        Ok(state)
    }

    /// Runs the statement and forwards its response, except the last packet.
    async fn forward_staged(
        &mut self,
        scratch: &mut ComputeConnection,
        run: &SingleRun<'_>,
    ) -> Result<ForwardedResponse, Failure> {
        let is_numbered = scratch.send_statement(&self.staging_state()?, run.outgoing).await?;
        let forwarded = self.forward_from(scratch, run, is_numbered).await?;
        match (&forwarded.error, forwarded.end.kind) {
            (Some(error), _) => Err(server_error(error).into()),
            (None, EndKind::Err) => {
                Err(SqlError::internal("the compute node returned an error without a message")
                    .into())
            }
            (None, EndKind::Ok | EndKind::RowsEnd) => Ok(forwarded),
        }
    }

    async fn finish_staged_response(
        &mut self,
        run: &SingleRun<'_>,
        rehearsed: StagedResponse,
    ) -> Result<(), Failure> {
        let StagedResponse { forwarded, capabilities, insert_id, last_insert_id } = rehearsed;
        let ForwardedResponse { end, held, .. } = forwarded;
        if let Some(payload) = held {
            self.queue_end(capabilities, run, &end, &payload)?;
        }
        self.client.flush(&self.registration.kill).await?;
        self.note_result(insert_id, 0, &end);
        self.values_mut().last_insert_id = last_insert_id.unwrap_or(self.values().last_insert_id);
        Ok(())
    }

    /// Runs a query on a shard inside the transaction and returns its rows.
    pub(crate) async fn query_branch(
        &mut self,
        shard: ShardId,
        sql: &[u8],
    ) -> Result<Vec<Vec<Option<Bytes>>>, Failure> {
        self.query_branch_within(shard, sql, TextLimits::default()).await
    }

    async fn query_branch_within(
        &mut self,
        shard: ShardId,
        sql: &[u8],
        limits: TextLimits,
    ) -> Result<Vec<Vec<Option<Bytes>>>, Failure> {
        let mut connection = self.connection(shard).await?;
        let asked = async {
            let entry = self.send_batched(&mut connection, Access::READ, None, sql).await?;
            self.read_entry(&mut connection, entry).await?;
            Ok::<_, BackendFailure>(())
        };
        let asked = match asked.await {
            Ok(()) => {
                // It may wait for a row lock, until a kill or the deadlock detector ends that.
                let place = BackendThread { shard, thread: connection.thread_id() };
                let watched = self.working(&[place], connection.read_rows(limits)).await;
                let (read, _) = watched.inspect_err(|_| connection.poison())?;
                read.map_err(BackendFailure::from)
            }
            Err(failure) => Err(failure),
        };
        match asked {
            Ok(result) => {
                self.leave(connection, Access::READ, false).await?;
                self.count_rows(result.rows.len() as u64);
                Ok(result.rows)
            }
            Err(BackendFailure::Told(error)) => {
                let left = self.leave(connection, Access::READ, true).await;
                Err(left.err().unwrap_or_else(|| error.into()))
            }
            Err(lost) => {
                connection.poison();
                drop(connection);
                Err(self.lost(shard, Access::READ, lost).await)
            }
        }
    }
}
