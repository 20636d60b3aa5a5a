//! Executes `Rehearse` plans (staged writes), which cannot be pushed down to the shards. The rows
//! needed are locked on their shards and copied to temporary tables on a compute node, as for a
//! `Compute` plan. The statement runs there unchanged. Its row changes are then applied to the
//! shards by primary key in the same transaction, and the client gets the compute node's response.

mod batch;
mod follow;
mod ids;
mod outcome;

use super::{
    compute::{answer, scratch::Scratch},
    read_back::{read_insert_id, sets_insert_id},
    single::{Attempt, Forwarded, SingleRun},
    transaction::{Access, written::Note},
    write::Steps,
};
use crate::{
    error::{
        SqlError,
        failure::{BackendFailure, Failure, server_error},
    },
    execute::Executor,
};
use bytes::Bytes;
use shardline_backend::{
    TextLimits,
    state::{SessionState, SqlLiteral},
};
use shardline_model::{catalog::Catalog, id::ShardId, sql::quote_qualified};
use shardline_router::plan::{InsertId, Rehearsal};
use shardline_wire::{
    Capabilities,
    relay::{End, EndKind},
};
use std::sync::Arc;

/// The compute node's response to the statement.
struct Rehearsed {
    forwarded: Forwarded,
    capabilities: Capabilities,
    insert_id: InsertId,
    /// LAST_INSERT_ID() after a statement that calls LAST_INSERT_ID(expr).
    last_insert_id: Option<u64>,
}

/// The state of applying one staged write to the shards.
struct Applying<'a> {
    plan: &'a Rehearsal,
    note: &'a Note,
    steps: Steps,
}

impl Executor {
    /// Runs the write on temporary copies, then applies it to the shards. `catalog` is released
    /// before the commit, which takes a newer one.
    pub(crate) async fn run_rehearsal(
        &mut self,
        plan: &Rehearsal,
        run: SingleRun<'_>,
        shards: Vec<ShardId>,
        note: &Note,
        catalog: Arc<Catalog>,
    ) -> Result<(), Failure> {
        let own = !self.transaction.is_transactional();
        if own {
            self.transaction.begin_statement();
        }
        let applying = Applying { plan, note, steps: Steps::new(own) };
        let rehearsed = self.rehearse(applying, &run, shards).await;
        drop(catalog);
        let rehearsed = if own { self.end_statement(rehearsed).await? } else { rehearsed? };
        self.tell_rehearsed(&run, rehearsed).await
    }

    async fn rehearse(
        &mut self,
        mut applying: Applying<'_>,
        run: &SingleRun<'_>,
        shards: Vec<ShardId>,
    ) -> Result<Rehearsed, Failure> {
        let plan = applying.plan;
        let shared = self.shared.clone();
        let _turn = self.turn_to_compute(&shared).await?;
        for fetch in plan.compute.fetches.iter().filter(|fetch| fetch.locked) {
            for part in &fetch.parts {
                self.written.note(part.shard, applying.note)?;
            }
        }
        let mut scratch = self.open_scratch(&plan.compute, shards).await?;
        let rehearsed = self.rehearse_on(&mut scratch, plan, run).await;
        let applied = match rehearsed {
            Ok(rehearsed) => {
                let End { affected_rows, rows, .. } = rehearsed.forwarded.end;
                self.apply_outcomes(&mut applying, &mut scratch, affected_rows.max(rows))
                    .await
                    .map(|()| rehearsed)
            }
            Err(failure) => Err(failure),
        };
        match &applied {
            // The connection is marked as having the full session state, but has only part.
            Ok(_) if run.traits.assigns_variables => scratch.give_up(),
            Ok(_) => match scratch.run("ROLLBACK").await {
                Ok(()) => scratch.clear().await,
                Err(_) => scratch.give_up(),
            },
            // Closing the connection drops its tables and stops any running statement.
            Err(_) => {
                scratch.give_up();
                self.undo_steps(&applying.steps).await;
            }
        }
        applied
    }

    /// Fetches the rows and runs the statement on the compute node.
    async fn rehearse_on(
        &mut self,
        scratch: &mut Scratch,
        plan: &Rehearsal,
        run: &SingleRun<'_>,
    ) -> Result<Rehearsed, Failure> {
        for (_, fetch) in super::compute::in_making_order(&plan.compute) {
            self.make_stand_in(fetch, scratch, false).await?;
        }
        for fetch in &plan.compute.fetches {
            self.fill(fetch, scratch).await?;
        }
        self.finish_filling(scratch).await?;
        for (number, outcome) in plan.outcomes.iter().enumerate() {
            if outcome.keep.is_empty() {
                continue;
            }
            let name =
                quote_qualified(&outcome.table.database, &format!("_shardline_before_{number}"));
            scratch.keep(name, &outcome.keep).await?;
        }
        scratch.derive(&plan.compute, &self.state_alone()).await?;
        let outgoing = scratch.outgoing(&plan.compute, run.outgoing);
        let run = SingleRun { shard: scratch.shard(), outgoing, held: true, ..*run };
        let numbered = self.number_rows(scratch, plan, &run).await?;
        // Only temporary tables may be written, apart from a sequence.
        let access = if plan.compute.stays_home { "WRITE" } else { "ONLY" };
        scratch.run(&format!("START TRANSACTION READ {access}")).await?;
        let sets_id = sets_insert_id(run.outgoing.sql());
        if sets_id {
            scratch.run(&format!("DO LAST_INSERT_ID({})", self.values.last_insert_id)).await?;
        }
        let forwarded = self.forward_rehearsed(scratch, &run).await?;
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
        scratch.prepare_to_fill(&plan.compute, &self.state).await?;
        let insert_id = self.check_ids(scratch, plan, numbered, &forwarded.end).await?;
        Ok(Rehearsed { forwarded, capabilities, insert_id, last_insert_id })
    }

    /// Returns the session state, with the AUTO_INCREMENT increment and offset set to 1.
    fn rehearsing_state(&self) -> Result<SessionState, Failure> {
        let mut state = self.state_alone();
        for name in ["auto_increment_increment", "auto_increment_offset"] {
            let set = state.set_variable(name, SqlLiteral::integer(1));
            set.map_err(|error| SqlError::internal(error.to_string()))?;
        }
        Ok(state)
    }

    /// Runs the statement and forwards its response, except the last packet.
    async fn forward_rehearsed(
        &mut self,
        scratch: &mut Scratch,
        run: &SingleRun<'_>,
    ) -> Result<Forwarded, Failure> {
        let state = self.rehearsing_state()?;
        let sent = answer::send(scratch, &state, run).await;
        sent.map_err(|failure| scratch.failure(failure))?;
        let forwarded = match self.forward_answer(&mut scratch.connection, run).await {
            Attempt::Answered(forwarded) => forwarded,
            Attempt::Told(error) => return Err(error.into()),
            Attempt::Lost(reason, sent) => {
                let failure = scratch.failure(BackendFailure::Lost(reason));
                return Err(super::single::broken_off(sent, failure));
            }
            Attempt::Client(lost) => return Err(lost.into()),
        };
        match (&forwarded.error, forwarded.end.kind) {
            (Some(error), _) => Err(server_error(error).into()),
            (None, EndKind::Err) => {
                Err(SqlError::internal("the compute node returned an error without a message")
                    .into())
            }
            (None, EndKind::Ok | EndKind::RowsEnd) => Ok(forwarded),
        }
    }

    async fn tell_rehearsed(
        &mut self,
        run: &SingleRun<'_>,
        rehearsed: Rehearsed,
    ) -> Result<(), Failure> {
        let Rehearsed { forwarded, capabilities, insert_id, last_insert_id } = rehearsed;
        let Forwarded { end, held, .. } = forwarded;
        if let Some(payload) = held {
            self.queue_end(capabilities, run, &end, &payload)?;
        }
        self.client.flush(&self.registration.kill).await?;
        self.note_result(insert_id, 0, &end);
        self.values.last_insert_id = last_insert_id.unwrap_or(self.values.last_insert_id);
        Ok(())
    }

    /// Runs a query on a shard inside the transaction and returns its rows.
    pub(crate) async fn ask_branch(
        &mut self,
        shard: ShardId,
        sql: &[u8],
    ) -> Result<Vec<Vec<Option<Bytes>>>, Failure> {
        self.ask_branch_within(shard, sql, TextLimits::default()).await
    }

    async fn ask_branch_within(
        &mut self,
        shard: ShardId,
        sql: &[u8],
        limits: TextLimits,
    ) -> Result<Vec<Vec<Option<Bytes>>>, Failure> {
        let mut connection = self.connection(shard).await?;
        let asked = async {
            let entry = self.queue_entry(&mut connection, Access::READ, sql).await?;
            connection.flush().await?;
            self.read_entry(&mut connection, entry).await?;
            Ok::<_, BackendFailure>(connection.query_rows(sql, limits).await?)
        };
        match asked.await {
            Ok(result) => {
                self.leave(connection, Access::READ, false).await?;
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
