//! `Compute` plans: one server gets the rows that a statement may need, in temporary tables under
//! the tables' own names, and runs it as it is written. Nobody else sees these tables, they die
//! with the connection, and no binlog knows of them.
//!
//! Which server: that of a shard. It already has every table's definition, the rows of broadcast
//! tables and of the single tables at home there, which need no copy outside a transaction.

mod again;
pub(super) mod answer;
mod definition;
mod fill;
mod groups;
mod keys;
pub(super) mod literal;
mod rows;
pub(super) mod scratch;

pub(crate) use scratch::expected_rows;

use self::{
    fill::Filling,
    keys::{KEYS_MAX, Next, Order},
    scratch::{MANY_ROWS, Scratch},
};
use super::{
    relay::ShownAs,
    single::SingleRun,
    transaction::{Chain, Verb},
};
use crate::{
    cluster::context::Shared,
    error::{SqlError, failure::Failure},
    execute::Executor,
};
use shardline_model::id::ShardId;
use shardline_router::plan::{Compute, Fetch, Whole};
use std::time::Instant;
use tokio::sync::SemaphorePermit;

impl Executor {
    /// Brings the rows together and forwards the server's answer. `run` has the statement; its
    /// shard is chosen here, of these.
    pub(crate) async fn run_compute(
        &mut self,
        plan: &Compute,
        run: SingleRun<'_>,
        mut shards: Vec<ShardId>,
    ) -> Result<(), Failure> {
        let shared = self.shared.clone();
        let _turn = self.turn_to_compute(&shared).await?;
        if let Some(home) = plan.home.filter(|_| run.traits.locks_names) {
            return Box::pin(self.compute_with_locks(home, plan, run)).await;
        }
        let mut again = shards.len() > 1 && !plan.stays_home;
        loop {
            let mut scratch = self.open_scratch(plan, shards.clone()).await?;
            let answered = self.compute_on(&mut scratch, plan, run).await;
            match &answered {
                Ok(()) | Err(Failure::Answered) => scratch.clear().await,
                // No row was there alone, and the plan is still good: another server does it.
                Err(Failure::Sql(error)) if again && scratch.is_lost() && self.in_use.is_some() => {
                    tracing::warn!(%error, "a server was lost that rows were brought to");
                    shards.retain(|shard| *shard != scratch.shard());
                    scratch.give_up();
                    again = false;
                    continue;
                }
                // Closing the connection takes its tables away, and stops what it still does.
                Err(_) => scratch.give_up(),
            }
            return answered;
        }
    }

    /// The same on the connection that has the session's named locks.
    async fn compute_with_locks(
        &mut self,
        home: ShardId,
        plan: &Compute,
        run: SingleRun<'_>,
    ) -> Result<(), Failure> {
        let had_locks = self.named_locks.is_any();
        let connection = self.connection_of_locks(home).await?;
        let mut scratch = Scratch::new(connection, &self.shared.config.limits);
        let mut answered = scratch.prepare_to_fill(plan, &self.state).await;
        if answered.is_ok() {
            answered = self.compute_on(&mut scratch, plan, run).await;
        }
        if matches!(answered, Ok(()) | Err(Failure::Answered)) {
            self.named_locks.keep_unknown(scratch.into_connection().await);
        } else {
            scratch.give_up();
            if had_locks {
                self.named_locks.keep_unknown(None);
            }
        }
        answered
    }

    async fn compute_on(
        &mut self,
        scratch: &mut Scratch,
        plan: &Compute,
        run: SingleRun<'_>,
    ) -> Result<(), Failure> {
        let shown = self.fill_at_once(plan, scratch).await?;
        if !self.transaction.is_transactional() {
            // Every shard has answered: its rows are those of now, wherever they go.
            self.in_use = None;
        }
        let (shard, outgoing) = (scratch.shard(), scratch.outgoing(plan, run.outgoing));
        let run = SingleRun { shard, outgoing, held: true, shown: &shown, ..run };
        self.answer_from(scratch, run).await
    }

    /// Waits until it is one of the statements that may bring their rows to one server.
    pub(super) async fn turn_to_compute<'s>(
        &mut self,
        shared: &'s Shared,
    ) -> Result<SemaphorePermit<'s>, Failure> {
        let patience = shared.config.limits.checkout_timeout;
        let turn = tokio::time::timeout(patience, shared.computing.acquire());
        match self.watched(turn).await? {
            Ok(Ok(turn)) => Ok(turn),
            Ok(Err(_)) | Err(_) => Err(SqlError::shard_busy(
                "(any)",
                "as many statements as may bring their rows to one server",
            )
            .into()),
        }
    }

    /// A connection for a statement's tables, to the first server that can be reached: the one that has a table of it which
    /// no other has, one that is there to compute, or any.
    pub(super) async fn open_scratch(
        &mut self,
        plan: &Compute,
        mut shards: Vec<ShardId>,
    ) -> Result<Scratch, Failure> {
        if !shards.is_empty() {
            let first = self.registration.id as usize % shards.len();
            shards.rotate_left(first);
        }
        let catalog = self.in_use.clone().unwrap_or_else(|| self.catalog());
        shards.retain(|shard| {
            !catalog.is_joining(*shard) && (!plan.stays_home || plan.home == Some(*shard))
        });
        shards.sort_by_key(|shard| (plan.home != Some(*shard), !catalog.is_computing(*shard)));
        let mut unreachable = SqlError::no_shards();
        for shard in shards {
            match self.connection_aside(shard).await {
                Ok(connection) => {
                    let limits = &self.shared.config.limits;
                    let mut scratch = Scratch::new(connection, limits);
                    match scratch.prepare_to_fill(plan, &self.state).await {
                        Ok(()) => return Ok(scratch),
                        Err(Failure::Sql(error)) if scratch.is_lost() => unreachable = error,
                        Err(failure) => return Err(failure),
                    }
                    scratch.give_up();
                }
                Err(Failure::Sql(error)) if error.is_unreachable_shard() => unreachable = error,
                Err(failure) => return Err(failure),
            }
        }
        Err(unreachable.into())
    }

    /// Makes and fills all tables. Outside a transaction each shard's rows of several tables are those of one moment, as
    /// on one server.
    async fn fill_at_once(
        &mut self,
        plan: &Compute,
        scratch: &mut Scratch,
    ) -> Result<ShownAs, Failure> {
        if self.transaction.is_transactional() {
            return self.fill_all(plan, scratch, true).await;
        }
        if plan.fetches.len() + plan.groups.len() < 2
            && plan.fetches.iter().all(|fetch| fetch.portions.len() < 2)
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
        // Whatever went wrong may have ended it already.
        if self.transaction.is_transactional() {
            let finish = self.transaction.finish(Verb::Rollback, Chain::No);
            let finished = self.finish(finish).await;
            return filled.and_then(|filled| finished.map(|()| filled));
        }
        filled
    }

    /// Makes and fills all tables; what columns of the answer are shown as.
    async fn fill_all(
        &mut self,
        plan: &Compute,
        scratch: &mut Scratch,
        transactional: bool,
    ) -> Result<ShownAs, Failure> {
        let mut order = Order::new(&plan.fetches, self.keeps_one_snapshot());
        // Where the real tables are still to be seen.
        match plan.shards().first() {
            // It has no rows to go by.
            Some(with_rows) if self.catalog().is_computing(scratch.shard()) => {
                let mut connection = self.connection_aside(*with_rows).await?;
                scratch.estimate_by(&mut connection, &mut order, &self.state).await?;
            }
            _ => scratch.estimate(&mut order).await?,
        }
        let shard = scratch.shard();
        // What the open transaction has changed is not seen from another connection, nor are temporary tables. Few rows
        // are copied too: what others are narrowed by must not change until the statement runs.
        let is_few = |place| order.has(place) && order.expected(place) <= KEYS_MAX as f64;
        let is_there = |(place, fetch): (usize, &Fetch)| match fetch.whole {
            Whole::Nowhere => false,
            Whole::On(home) => home == shard && !transactional && !is_few(place),
            Whole::Everywhere => !transactional,
        };
        let there = plan.fetches.iter().enumerate();
        let there = there.map(|one| is_there(one) && !self.is_temporary(&one.1.table));
        let there: Vec<bool> = there.collect();
        let plain: Vec<bool> = (0..there.len()).map(|place| !order.has(place)).collect();
        for (place, fetch) in in_making_order(plan).filter(|(place, _)| !there[*place]) {
            let many = order.expected(place) >= MANY_ROWS;
            self.make_stand_in(fetch, scratch, many).await?;
        }
        while let Some((place, expected)) = order.next() {
            let Next::Bring(parts) = order.take(place) else { continue };
            if there[place.0] {
                continue;
            }
            let fetch = &plan.fetches[place.0];
            let (begun, before) = (Instant::now(), scratch.rows());
            let mut gathering = order.gathering(place);
            let filling = Filling { fetch, expected, gathering: &mut gathering };
            self.fill_with(&parts, filling, scratch).await?;
            order.done(place, gathering);
            let (came, took) = (scratch.rows() - before, begun.elapsed());
            let (table, portion) = (&fetch.table.table, place.1);
            tracing::debug!(table, portion, expected, came, ?took, "rows brought");
        }
        for (place, fetch) in plan.fetches.iter().enumerate() {
            if plain[place] && !there[place] {
                self.fill(fetch, scratch).await?;
            }
        }
        let mut shown = ShownAs::Own;
        for groups in &plan.groups {
            self.finish_filling(scratch).await?;
            shown = self.fill_groups(groups, scratch).await?;
        }
        self.finish_filling(scratch).await?;
        scratch.derive(plan, &self.state_alone()).await?;
        Ok(shown)
    }

    /// Makes an empty table that is seen in the place of the real one. With `many` rows it has no key without a use.
    pub(super) async fn make_stand_in(
        &mut self,
        fetch: &Fetch,
        scratch: &mut Scratch,
        many: bool,
    ) -> Result<(), Failure> {
        match self.copy_of_temporary(&fetch.table).await? {
            Some(make) => scratch.make_as(fetch, &make).await,
            None => scratch.make_table(fetch, many).await,
        }
    }
}

/// Its fetches with their places; first those that are made like a real table which another one is going to hide.
pub(super) fn in_making_order(plan: &Compute) -> impl Iterator<Item = (usize, &Fetch)> {
    let mut fetches: Vec<_> = plan.fetches.iter().enumerate().collect();
    fetches.sort_by_key(|(_, fetch)| fetch.stand_in.of.is_none());
    fetches.into_iter()
}
