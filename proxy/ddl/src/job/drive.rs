//! Drives one schema change to completion. Each step is recorded in the catalog before it runs, and
//! only the owning proxy runs it, under a valid lease.

mod waiting;

use super::{
    Preconditions, SchemaChangeResult,
    applied::Attempts,
    attempt_lock, backfill, compare, log,
    name_exchange::NameExchange,
    partial_drop,
    progress::{self, has_single_table, unless_done_already},
    relocate,
    shards::{self, Direction, Locks, ShardFailure},
    swap,
};
use crate::Cluster;
use shardline_backend::TextResult;
use shardline_base::{Backoff, BackoffConfig};
use shardline_error::SqlError;
use shardline_meta_client::{ProposeError, RejectionKind, job::JobControl};
use shardline_model::{
    catalog::Catalog,
    change::{Change, ChangeResult},
    id::{Epoch, Incarnation, MoveId, ShardId},
    moves::DesiredState,
    schema::{ApplyDetection, SchemaChange, SchemaEnd, SchemaStage},
};
use shardline_txn_driver::fault::point;
use std::{collections::BTreeMap, sync::Arc, time::Instant};

/// Backoff between attempts.
const ATTEMPTS: BackoffConfig = BackoffConfig { first_ms: 20, longest_ms: 1_000 };
/// Attempts on a shard that rejects an irreversible change, before the job shows the error.
const REFUSALS_MAX: u32 = 3;

/// The driver of a schema change that this process owns.
pub(super) struct SchemaChangeDriver {
    cluster: Arc<Cluster>,
    id: MoveId,
    me: Incarnation,
    /// The requesting session's deadline and cancellation flag; `None` after a takeover.
    asker: Option<(Instant, Arc<JobControl>)>,
    /// Takes the result, unless the session has already got an error.
    pub(super) reply: Option<tokio::sync::oneshot::Sender<SchemaChangeResult>>,
    attempts: Backoff,
    /// Shards known to have applied or undone the change.
    done: BTreeMap<ShardId, Direction>,
    outcomes: Attempts,
    /// Warnings from the first shard.
    warnings: TextResult,
    /// Why the change is being rolled back or has not finished.
    error: Option<SqlError>,
    refusals: u32,
    /// Whether any shard may have been changed.
    touched: bool,
    /// Whether this driver has begun to send statements.
    has_attempted: bool,
    /// Whether an earlier attempt, of any driver, may have sent statements.
    is_retry: bool,
    pub(super) preconditions: Preconditions,
    /// The owner before a takeover.
    pub(super) predecessor: Option<Incarnation>,
    /// Whether every shard has recorded that the change begins.
    is_logged: bool,
    /// Whether the row relocation has started.
    filled: bool,
    /// While held, this proxy does not acknowledge commit barriers.
    at_rest: Option<tokio::sync::OwnedRwLockReadGuard<()>>,
}

/// What the driver does after a step.
enum DriverAction {
    /// Re-read the catalog.
    Look,
    /// Re-read the catalog after a backoff.
    Pause,
    /// Stop: the change has ended.
    Over,
}

impl SchemaChangeDriver {
    pub(super) fn new(
        cluster: Arc<Cluster>,
        (id, me): (MoveId, Incarnation),
        asker: Option<(Instant, Arc<JobControl>)>,
    ) -> Self {
        Self {
            cluster,
            id,
            me,
            asker,
            reply: None,
            attempts: ATTEMPTS.build(),
            done: BTreeMap::new(),
            outcomes: Attempts::default(),
            warnings: TextResult::default(),
            error: None,
            refusals: 0,
            touched: false,
            has_attempted: false,
            is_retry: false,
            preconditions: Preconditions::default(),
            predecessor: None,
            is_logged: false,
            filled: false,
            at_rest: None,
        }
    }

    /// Runs until the change ends or another proxy owns it.
    pub(super) async fn run(&mut self) -> SchemaChangeResult {
        loop {
            let Some(change) = self.mine() else { break };
            let next = match &change.stage {
                SchemaStage::Waiting => self.wait(&change).await,
                // Left over from an interrupted attempt: a driver never rests in this stage.
                SchemaStage::Locking => self.set(&change, SchemaStage::Waiting).await,
                // The rebalancer drives a change with a shadow table.
                SchemaStage::Draining(_) | SchemaStage::Swapping(..) => DriverAction::Over,
                SchemaStage::Running { before, back } => {
                    match self.yield_to_conflicts(&change).await {
                        Some(next) => next,
                        None => self.shards(&change, before, *back).await,
                    }
                }
            };
            match next {
                DriverAction::Look => {}
                DriverAction::Pause => tokio::time::sleep(self.attempts.next_delay()).await,
                DriverAction::Over => break,
            }
        }
        backfill::checkpoint::remove_ended(&self.cluster).await;
        match self.error.take() {
            Some(error) => Err(error),
            None if self.cluster.meta.catalog().schema_changes.contains_key(&self.id) => {
                Err(SqlError::blocked_by(
                    "the loss of this proxy's lease: another proxy continues the change (see \
                     SHOW JOBS)",
                ))
            }
            None => Ok(std::mem::take(&mut self.warnings)),
        }
    }

    /// Returns the change if this process still owns it under a valid lease.
    fn mine(&self) -> Option<Arc<SchemaChange>> {
        let serves = |lease: &Arc<shardline_meta_client::ProxyLease>| {
            lease.incarnation() == self.me && lease.valid()
        };
        let serving = self.cluster.lease.load().as_ref().is_some_and(serves);
        let found = self.cluster.meta.catalog().schema_changes.get(&self.id).cloned()?;
        (serving && found.owner == self.me).then_some(found)
    }

    /// Applies or undoes the change on every shard; none is left in a different state.
    async fn shards(
        &mut self,
        change: &SchemaChange,
        before: &BTreeMap<ShardId, u64>,
        back: bool,
    ) -> DriverAction {
        let way = if back { Direction::Back } else { Direction::Forward };
        if self.at_rest.is_none() {
            self.at_rest = Some(self.cluster.schema_changes.at_rest.clone().read_owned().await);
        }
        // The previous driver may not have waited for the acknowledgments.
        if self.asker.is_none() && self.await_acknowledgments(change.since).await.is_err() {
            return DriverAction::Pause;
        }
        if point("schema.running", ShardId(0)).await.is_err() {
            return DriverAction::Pause;
        }
        if let Some(next) = self.log_begin(change).await {
            return next;
        }
        let mut done = self.each_shard(change, before, way).await;
        if done.is_ok() && way == Direction::Forward {
            done = self.run_follow_up(change, before.keys()).await;
        }
        match done {
            Ok(()) => {
                let end = if back { SchemaEnd::Undone } else { SchemaEnd::Done };
                if point("schema.before_end", ShardId(0)).await.is_err() {
                    return DriverAction::Pause;
                }
                self.end(change, end).await
            }
            Err((shard, ShardFailure::Lost(reason))) => {
                tracing::warn!(schema_change = %self.id, %shard, reason, "shard unavailable; retrying");
                DriverAction::Pause
            }
            Err((shard, ShardFailure::ServerError(error))) => {
                tracing::warn!(schema_change = %self.id, %shard, %error, "shard rejected the change");
                self.handle_rejection(change, (shard, error), (before, back)).await
            }
        }
    }

    /// Records the change on every shard. Returns what to do instead of running it, if that fails.
    async fn log_begin(&mut self, change: &SchemaChange) -> Option<DriverAction> {
        if log::blocked_by_repair(&self.cluster).is_some() {
            return Some(DriverAction::Pause);
        }
        let mut failure = None;
        for (shard, is_new) in log::begin(&self.cluster, change).await {
            match is_new {
                // The shard has lost the change, together with its record.
                Ok(true) if self.is_logged => drop(self.done.remove(&shard)),
                Ok(_) => {}
                Err(error) => failure = Some((shard, error)),
            }
        }
        let Some((shard, error)) = failure else {
            self.is_logged = true;
            return None;
        };
        tracing::warn!(schema_change = %self.id, %shard, %error, "cannot write the schema log");
        if self.is_logged || self.asker.is_none() || log::is_transient(&error) {
            return Some(DriverAction::Pause);
        }
        let name = self.cluster.meta.catalog().shard_name(shard);
        self.error = Some(SqlError::shard_unreachable(&name, &error.to_string()));
        let next = self.end(change, SchemaEnd::Undone).await;
        self.error.take_if(|_| !matches!(next, DriverAction::Over));
        Some(next)
    }

    /// Runs the follow-up work: extra statements, then row relocation or a backfill.
    async fn run_follow_up(
        &mut self,
        change: &SchemaChange,
        shards: impl Iterator<Item = &ShardId> + Clone,
    ) -> Result<(), (ShardId, ShardFailure)> {
        for sql in &change.work.also {
            for shard in shards.clone() {
                let done = shards::run_own(&self.cluster, *shard, change, sql).await;
                done.map_err(|failure| (*shard, failure))?;
            }
        }
        if let [correction @ Change::CorrectCollations(..)] = change.work.changes.as_slice() {
            let again = std::mem::replace(&mut self.filled, true) || self.asker.is_none();
            // No shard has changed until rows start to move, and after that nothing is rejected.
            self.done.clear();
            return relocate::run(&self.cluster, correction, again).await;
        }
        if change.work.fill.is_none() {
            return Ok(());
        }
        // All shards have the same schema again, and the backfill may take long.
        self.at_rest = None;
        // Without an inverse, it is too late to cancel.
        let is_wanted = || change.work.back.is_none() || self.given_up_by_hand(change).is_none();
        backfill::run(&self.cluster, change, self.predecessor, &is_wanted).await
    }

    /// Returns an error if the session or an operator has cancelled the change.
    fn given_up_by_hand(&self, change: &SchemaChange) -> Option<SqlError> {
        let catalog = self.cluster.meta.catalog();
        let cancelled =
            catalog.jobs.get(&change.job).is_some_and(|job| job.state.wish == DesiredState::Cancel);
        let gone = self.asker.as_ref().is_some_and(|(_, control)| control.is_cancelled());
        (gone || cancelled).then(SqlError::interrupted)
    }

    /// Handles a shard's rejection, undoing the change on the other shards if possible.
    async fn handle_rejection(
        &mut self,
        change: &SchemaChange,
        (shard, error): (ShardId, SqlError),
        (before, back): (&BTreeMap<ShardId, u64>, bool),
    ) -> DriverAction {
        if back {
            let name = self.cluster.meta.catalog().shard_name(shard);
            self.record_error(change, &error.on_shard(&name, "retrying the rollback")).await;
            return DriverAction::Pause;
        }
        // The first shard has to accept a program, which had no dry run, before any other gets it.
        if change.is_of_program() && self.done.is_empty() {
            if log::TRANSIENT.contains(&error.number)
                && (self.is_retry || change.work.swap.is_some())
            {
                return DriverAction::Pause;
            }
            self.error = Some(error);
            return self.end(change, SchemaEnd::Undone).await;
        }
        let unknown = match change.work.told {
            // The attempt whose connection was lost may have run.
            ApplyDetection::Again(_) if self.is_retry && log::TRANSIENT.contains(&error.number) => {
                true
            }
            ApplyDetection::Again(_) => {
                let has_begun = partial_drop::has_begun(&self.cluster, change, shard).await;
                self.asker.is_none() || has_begun.unwrap_or(true)
            }
            ApplyDetection::ByDefinition => false,
        };
        // A swap has several steps, of which some may have run.
        let others = unknown
            || change.work.swap.is_some()
            || before.keys().any(|one| self.done.contains_key(one));
        self.refusals += 1;
        if others && change.work.back.is_none() && self.refusals < REFUSALS_MAX {
            return DriverAction::Pause;
        }
        let name = self.cluster.meta.catalog().shard_name(shard);
        let error = match (others, &change.work.back) {
            (false, _) => error,
            (true, Some(_)) => error.on_shard(&name, "rolled back on the other shards"),
            // Keep retrying: the other shards cannot be rolled back.
            (true, None) => {
                self.record_error(change, &error).await;
                if partial_drop::database(change).is_some()
                    && !log::TRANSIENT.contains(&error.number)
                {
                    // Its tables stay held, so commit barriers need not wait for the operator.
                    self.at_rest = None;
                    let error = partial_drop::unfinished(error, &name, change);
                    drop(self.reply.take().map(|it| it.send(Err(error))));
                }
                return DriverAction::Pause;
            }
        };
        self.error = Some(error);
        if !others && self.asker.is_some() {
            return self.end(change, SchemaEnd::Undone).await;
        }
        self.done.clear();
        self.set(change, SchemaStage::Running { before: before.clone(), back: true }).await
    }

    /// Runs on one shard first, so that a rejection changes nothing, then on the rest at once.
    async fn each_shard(
        &mut self,
        change: &SchemaChange,
        before: &BTreeMap<ShardId, u64>,
        way: Direction,
    ) -> Result<(), (ShardId, ShardFailure)> {
        self.is_retry = std::mem::replace(&mut self.has_attempted, true) || self.asker.is_none();
        if self.is_retry {
            for shard in before.keys() {
                let ended = attempt_lock::end_earlier_attempt(
                    &self.cluster.distributed.control,
                    *shard,
                    self.id,
                );
                ended.await.map_err(|failure| (*shard, failure))?;
            }
        }
        let mut left = self.pending_shards(change, before, way).await?;
        left.sort_by_key(|shard| !has_single_table(&self.cluster.meta.catalog(), change, *shard));
        let Some((first, others)) = left.split_first() else { return Ok(()) };
        let is_rejected = |done: &Result<_, _>| {
            way == Direction::Forward && matches!(done, Err(ShardFailure::ServerError(_)))
        };
        let done = self.one_shard(change, *first, way).await;
        self.outcomes.record(*first, is_rejected(&done));
        let told = done.map_err(|error| (*first, error))?;
        if self.done.is_empty() && way == Direction::Forward {
            self.warnings = told;
        }
        self.done.insert(*first, way);
        if point("schema.shard_done", *first).await.is_err() {
            return Err((*first, ShardFailure::Lost("injected fault".into())));
        }
        let runs = others
            .iter()
            .map(|shard| async { (*shard, self.one_shard(change, *shard, way).await) });
        let mut failed = None;
        for (shard, done) in futures_util::future::join_all(runs).await {
            self.outcomes.record(shard, is_rejected(&done));
            match done {
                Ok(_) => {
                    self.done.insert(shard, way);
                }
                // A server's error takes precedence over a lost connection.
                Err(failure) => {
                    let told = matches!(failed, Some((_, ShardFailure::ServerError(_))));
                    if !told || matches!(failure, ShardFailure::ServerError(_)) {
                        failed = Some((shard, failure));
                    }
                }
            }
        }
        match failed {
            None => {
                self.joining(change, way).await;
                Ok(())
            }
            Some(failed) => Err(failed),
        }
    }

    /// Returns the shards that still need the step, judging by their definitions if possible.
    async fn pending_shards(
        &mut self,
        change: &SchemaChange,
        before: &BTreeMap<ShardId, u64>,
        way: Direction,
    ) -> Result<Vec<ShardId>, (ShardId, ShardFailure)> {
        let open: Vec<ShardId> =
            before.keys().copied().filter(|shard| self.done.get(shard) != Some(&way)).collect();
        let (Some(first), ApplyDetection::ByDefinition) = (open.first(), &change.work.told) else {
            return Ok(open);
        };
        let is_first_look = !self.touched;
        if is_first_look && self.asker.is_some() {
            self.touched = true;
            return Ok(open);
        }
        // A server may still be running an earlier attempt; the locks wait for it.
        let lost = |error: String| (*first, ShardFailure::Lost(error));
        let catalog = Catalog::clone(&self.cluster.meta.catalog());
        let control = &self.cluster.distributed.control;
        let locks = Locks::take(control, &catalog, &change.tables).await.map_err(lost)?;
        let now = locks.look(control, &change.objects).await;
        locks.release().await;
        let now = now.map_err(|error| lost(error.to_string()))?;
        self.touched = true;

        let leader = *before
            .keys()
            .min_by_key(|it| !has_single_table(&catalog, change, **it))
            .unwrap_or(first);
        let was_stuck =
            catalog.jobs.get(&change.job).is_some_and(|job| job.state.last_error.is_some());
        for shard in &open {
            // The previous driver has not recorded which shard rejected the change.
            if is_first_look && was_stuck && way == Direction::Forward {
                self.outcomes.record(*shard, before.get(shard) == before.get(&leader));
            }
            let mut has_applied = self.outcomes.has_applied(*shard, leader, before, &now);
            if let Some(exchange) = NameExchange::of(change) {
                has_applied |=
                    exchange.has_run(control, *shard).await.map_err(|it| lost(it.to_string()))?;
            }
            if has_applied == (way == Direction::Forward) {
                self.done.insert(*shard, way);
            }
        }
        Ok(open.into_iter().filter(|shard| self.done.get(shard) != Some(&way)).collect())
    }

    async fn one_shard(
        &self,
        change: &SchemaChange,
        shard: ShardId,
        way: Direction,
    ) -> Result<TextResult, ShardFailure> {
        if let Some(swap) = &change.work.swap {
            let steps = if way == Direction::Forward { &swap.forward } else { &swap.back };
            let done =
                swap::run(&self.cluster, (shard, change), steps, || self.mine().is_some()).await;
            if !change.is_of_program() {
                return done;
            }
            return unless_done_already(change, done, way, self.is_retry);
        }
        if let Some(exchange) = NameExchange::of(change) {
            return exchange
                .run(&self.cluster, shard, change, way)
                .await
                .map(|()| TextResult::default());
        }
        unless_done_already(
            change,
            shards::run(&self.cluster, shard, change, way).await,
            way,
            self.is_retry,
        )
    }

    /// Also tries the change on joining shards. Any definition they lack is copied later.
    async fn joining(&self, change: &SchemaChange, way: Direction) {
        let catalog = self.cluster.meta.catalog();
        let joining: Vec<ShardId> =
            catalog.shards.keys().copied().filter(|shard| catalog.is_joining(*shard)).collect();
        drop(catalog);
        for shard in joining {
            match self.one_shard(change, shard, way).await {
                Ok(_) => {}
                Err(ShardFailure::ServerError(error)) => {
                    tracing::info!(%shard, %error, "joining shard gets the change later");
                }
                Err(ShardFailure::Lost(reason)) => {
                    tracing::info!(%shard, reason, "joining shard gets the change later");
                }
            }
        }
    }

    async fn end(&mut self, change: &SchemaChange, end: SchemaEnd) -> DriverAction {
        let mut also = Vec::new();
        if end == SchemaEnd::Done {
            match compare::corrections(&self.cluster, change).await {
                Ok(corrections) => also = corrections,
                Err(error) => {
                    tracing::warn!(schema_change = %self.id, %error, "cannot read the new definition; retrying");
                    return DriverAction::Pause;
                }
            }
        }
        let error = self.error.as_ref().map(|error| error.message_text());
        let Some(now) = self.mine() else { return DriverAction::Over };
        if !log::end(&self.cluster, &now, end).await {
            return DriverAction::Pause;
        }
        let ended = Change::EndSchemaChange { id: self.id, from: now.since, end, also, error };
        if end == SchemaEnd::Done && !progress::log(&self.cluster, &now, &ended).await {
            return DriverAction::Pause;
        }
        match self.cluster.meta.propose(ended).await {
            Ok(_) => {
                if let Some(exchange) = NameExchange::of(change) {
                    exchange.drop_markers(&self.cluster).await;
                }
                DriverAction::Over
            }
            Err(ProposeError::Rejected(why)) if why.kind == RejectionKind::Moved => {
                DriverAction::Look
            }
            Err(ProposeError::Rejected(why))
                if end == SchemaEnd::Done && change.work.back.is_some() =>
            {
                self.error = Some(SqlError::invalid_sharding(why.to_string()));
                self.done.clear();
                match &now.stage {
                    SchemaStage::Running { before, .. } => {
                        let stage = SchemaStage::Running { before: before.clone(), back: true };
                        self.set(&now, stage).await
                    }
                    _ => DriverAction::Pause,
                }
            }
            Err(error) => {
                tracing::warn!(schema_change = %self.id, %error, "cannot record the result yet");
                DriverAction::Pause
            }
        }
    }

    async fn set(&mut self, change: &SchemaChange, stage: SchemaStage) -> DriverAction {
        match self.change(change.since, stage).await {
            Ok(_) => DriverAction::Look,
            Err(why) => {
                tracing::debug!(schema_change = %self.id, why, "cannot record the next stage");
                DriverAction::Pause
            }
        }
    }

    async fn back_to_waiting(&mut self) {
        let Some(now) = self.mine() else { return };
        if now.stage != SchemaStage::Waiting {
            let _ = self.change(now.since, SchemaStage::Waiting).await;
        }
    }

    /// Records the error in the job.
    async fn record_error(&mut self, change: &SchemaChange, error: &SqlError) {
        let error = Some(error.message_text());
        let set = Change::SetSchemaChange {
            id: self.id,
            from: change.since,
            owner: self.me,
            stage: change.stage.clone(),
            error,
        };
        let _ = self.cluster.meta.propose(set).await;
    }

    async fn change(&self, from: Epoch, stage: SchemaStage) -> Result<Epoch, String> {
        let change =
            Change::SetSchemaChange { id: self.id, from, owner: self.me, stage, error: None };
        let applied: Result<ChangeResult, ProposeError> = self.cluster.meta.propose(change).await;
        applied.map(|applied| applied.epoch).map_err(|error| error.to_string())
    }
}
