//! Executes `Compute` plans. The rows that a statement may need are materialized on one server, in
//! temporary tables named after the real ones, and the statement runs there unchanged. These tables
//! are private to the connection, disappear with it, and are not written to the binlog.
//!
//! The compute node is a shard's server. It already has every table definition, the broadcast
//! tables and the single tables homed there; outside a transaction these need no copy, unless a single
//! table must match rows that are fetched from that server.

pub(super) mod answer;
pub(crate) mod estimate;
mod fill;
mod groups;
mod materialize;
mod recheck;
mod rows;
pub(super) mod scratch;
mod table_set;
mod tables;

use self::scratch::ComputeConnection;
use super::{
    relay::ColumnOverrides,
    single::SingleRun,
    transaction::{Chain, Verb},
};
use crate::{cluster::context::Shared, execute::Executor};
use shardline_backend::{ConnClass, ConnRequest};
use shardline_error::{SqlError, failure::Failure};
use shardline_model::id::ShardId;
use shardline_router::plan::Compute;
use shardline_stats::Phase;
use tokio::sync::OwnedSemaphorePermit;

impl Executor {
    /// Materializes the rows on one of `shards`, runs the statement there and forwards the
    /// response. The shard in `run` is ignored.
    pub(crate) async fn run_compute(
        &mut self,
        plan: &Compute,
        run: SingleRun<'_>,
        mut shards: Vec<ShardId>,
    ) -> Result<(), Failure> {
        let shared = self.shared.clone();
        let _turn = self.acquire_compute_permit(&shared).await?;
        if let Some(home) = plan.home.filter(|_| run.traits.locks_names) {
            return Box::pin(self.compute_with_locks(home, plan, run)).await;
        }
        let mut again = shards.len() > 1 && !plan.stays_home;
        loop {
            let mut scratch = self.open_scratch(plan, shards.clone()).await?;
            let answered = self.compute_on(&mut scratch, plan, run).await;
            match &answered {
                // The node held only copies and the plan is still valid: retry on another server.
                Err(Failure::Sql(error))
                    if again && scratch.is_lost() && self.running.catalog.is_some() =>
                {
                    tracing::warn!(%error, "lost the compute node; retrying on another server");
                    shards.retain(|shard| *shard != scratch.shard());
                    scratch.give_up();
                    again = false;
                    continue;
                }
                Err(Failure::Client(_)) => scratch.give_up(),
                _ => scratch.release(),
            }
            self.observed.enter(Phase::Shards);
            return answered;
        }
    }

    /// Runs a compute plan on the connection that holds the session's named locks.
    async fn compute_with_locks(
        &mut self,
        home: ShardId,
        plan: &Compute,
        run: SingleRun<'_>,
    ) -> Result<(), Failure> {
        let had_locks = self.connections.has_named_locks();
        let connection = self.connection_of_locks(home).await?;
        let mut scratch = ComputeConnection::new(connection, &self.shared, None);
        let mut answered = scratch.prepare_to_fill(plan, self.state());
        if answered.is_ok() {
            answered = self.compute_on(&mut scratch, plan, run).await;
        }
        if matches!(answered, Ok(()) | Err(Failure::Forwarded)) {
            self.connections.keep_named_locks(scratch.into_connection().await);
        } else {
            scratch.give_up();
            if had_locks {
                self.connections.keep_named_locks(None);
            }
        }
        answered
    }

    async fn compute_on(
        &mut self,
        scratch: &mut ComputeConnection,
        plan: &Compute,
        run: SingleRun<'_>,
    ) -> Result<(), Failure> {
        let shown = self.fill_at_once(plan, scratch).await?;
        let (shard, outgoing) = (scratch.shard(), scratch.outgoing(plan, run.outgoing));
        let run = SingleRun { shard, outgoing, held: true, shown: &shown, ..run };
        self.step(|it| format!("run the statement on {}", it.shard_name(shard)));
        let is_numbered =
            scratch.send_statement(&self.state_without_transaction(), outgoing).await?;
        // Replacing a stored function waits for the catalog snapshots that are in use.
        if !self.transaction.is_transactional() && plan.calls.is_empty() {
            // All rows are fetched, so a later cutover cannot affect the result.
            self.running.release_catalog();
        }
        let forwarded = self.forward_from(scratch, &run, is_numbered).await?;
        self.finish_compute_response(scratch, &run, forwarded).await
    }

    /// Waits for a permit that limits the number of concurrent compute plans, and begins their phase.
    pub(super) async fn acquire_compute_permit(
        &mut self,
        shared: &Shared,
    ) -> Result<OwnedSemaphorePermit, Failure> {
        let patience = shared.settings().config.limits.checkout_timeout;
        let turn =
            tokio::time::timeout(patience, shared.settings().computing.clone().acquire_owned());
        self.observed.enter(Phase::Connection);
        let turn = self.await_interruptibly(turn).await?;
        self.observed.enter(Phase::Compute);
        match turn {
            Ok(Ok(turn)) => Ok(turn),
            Ok(Err(_)) | Err(_) => Err(SqlError::shard_busy(
                "(any)",
                "too many statements are already using compute nodes",
            )
            .into()),
        }
    }

    /// Connects to the first reachable server. Prefers the one that alone stores one of the
    /// statement's tables, then a dedicated compute node, then any shard.
    pub(super) async fn open_scratch(
        &mut self,
        plan: &Compute,
        mut shards: Vec<ShardId>,
    ) -> Result<ComputeConnection, Failure> {
        if !shards.is_empty() {
            let first = self.registration.id as usize % shards.len();
            shards.rotate_left(first);
        }
        let catalog = self.running.catalog.clone().unwrap_or_else(|| self.catalog());
        shards.retain(|shard| {
            !catalog.is_joining(*shard) && (!plan.stays_home || plan.home == Some(*shard))
        });
        shards.sort_by_key(|shard| (plan.home != Some(*shard), !catalog.is_compute_node(*shard)));
        let keeps_tables = plan.is_self_contained && catalog.under.is_none();
        let (planned, wanted) = (keeps_tables.then_some(catalog.planned), self.wanted());
        let class = ConnClass { kept_tables: keeps_tables, ..wanted.class };
        let mut unreachable = SqlError::no_shards();
        for shard in shards {
            match self.checkout(shard, ConnRequest { class, ..wanted }).await {
                Ok(connection) => {
                    let mut scratch = ComputeConnection::new(connection, &self.shared, planned);
                    scratch.prepare_to_fill(plan, self.state())?;
                    return Ok(scratch);
                }
                Err(Failure::Sql(error)) if error.is_unreachable_shard() => unreachable = error,
                Err(failure) => return Err(failure),
            }
        }
        Err(unreachable.into())
    }

    /// Creates and loads all tables. Outside a transaction, each shard's tables are read from one
    /// snapshot, as they would be on a single server.
    async fn fill_at_once(
        &mut self,
        plan: &Compute,
        scratch: &mut ComputeConnection,
    ) -> Result<ColumnOverrides, Failure> {
        if self.transaction.is_transactional() {
            return self.fill_all(plan, scratch, true).await;
        }
        if plan.fetches.len() + plan.groups.len() + plan.calls.len() < 2
            && plan.fetches.iter().all(|fetch| fetch.scans.len() < 2)
        {
            return self.fill_all(plan, scratch, false).await;
        }
        if plan.statement.traits.locks {
            self.transaction.begin_statement();
            self.transaction.keep_snapshots();
        } else {
            self.transaction.begin_read();
        }
        let filled = self.fill_all(plan, scratch, false).await;
        // A failure may already have ended the transaction.
        if self.transaction.is_transactional() {
            let finish = self.transaction.finish(Verb::Rollback, Chain::No);
            if !plan.statement.traits.locks && !self.temporary().is_any() {
                self.finish_in_background(&finish);
                return filled;
            }
            let finished = self.finish(finish).await;
            return filled.and_then(|filled| finished.map(|()| filled));
        }
        filled
    }
}
