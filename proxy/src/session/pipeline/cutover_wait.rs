//! The session's side of cutover holds. A statement on held units waits for the cutover and is then
//! replanned. A transaction already on the old owner continues, and the proxy acknowledges the hold
//! only after it ends. See [`crate::cluster::holds`].

use super::planned::{AnnotatedPlan, PlanObstacle, PlannedStatement};
use crate::{
    cluster::holds::{HELD_STATEMENT_MAX, ObservedHold, SCHEMA_HELD_STATEMENT_MAX},
    execute::{
        block::Block,
        relay::{Interruption, interruption},
        settings::ReadConsistency,
        transaction::{Chain, Verb},
    },
    session::Session,
};
use shardline_ddl::held_names::swaps_shown_by;
use shardline_error::{SqlError, failure::Failure};
use shardline_model::{
    catalog::Catalog,
    id::{Epoch, MoveId, ShardId},
    reshard::{Transfer, TransferKind},
};
use shardline_registry::COMPOUND;
use shardline_router::{
    plan::{Plan, Single, Target},
    template::{BindInput, Template},
};
use smallvec::SmallVec;
use std::time::{Duration, Instant};

/// A transaction's shards, each with an epoch no newer than that of its first statement there. An import's
/// source also stands for its copy in the cluster.
pub(crate) type EnteredShards = SmallVec<(ShardId, Epoch), 4>;

/// Interval between attempts to release an expired hold.
const AGAIN_AFTER: Duration = Duration::from_millis(20);
/// How long an open transaction waits for a running swap. To attach a foreign key, a server locks tables
/// that are not held, and it cannot see this wait to detect the deadlock.
const SWAP_WAIT_MAX: Duration = Duration::from_secs(5);

impl Session {
    /// Records the shards that a plan is about to use, under a catalog snapshot of `epoch` that is
    /// still held. Outside a transaction, the snapshot alone marks the work in progress.
    pub(super) fn enter_shards(&mut self, annotated: &AnnotatedPlan, epoch: Epoch) {
        let AnnotatedPlan { plan, used_imports, .. } = annotated;
        let transactional = self.exec.transaction.is_transactional();
        let writes = match plan {
            Plan::Single(single) => single.traits.writes || single.traits.locks,
            Plan::Scatter(scatter) => scatter.traits.locks,
            Plan::Compute(compute) => compute.statement.traits.locks,
            Plan::Write(_) | Plan::StagedWrite(_) => true,
            Plan::Steps(_)
            | Plan::Ddl(_)
            | Plan::Session(_)
            | Plan::Rewrite(..)
            | Plan::Refuse(_) => false,
        };
        if writes || transactional {
            used_imports.iter().for_each(|source| self.enter_shard(*source, epoch));
        }
        if writes && transactional {
            self.exec.registration.set_writing(true);
        }
        match plan {
            Plan::Single(Single { target: Target::Shard(shard), .. }) if transactional => {
                self.enter_shard(*shard, epoch);
            }
            Plan::Scatter(scatter) if transactional => {
                scatter.parts.iter().for_each(|part| self.enter_shard(part.shard, epoch));
            }
            Plan::Compute(compute) if transactional => {
                compute.shards().into_iter().for_each(|shard| self.enter_shard(shard, epoch));
            }
            // A multi-shard write is a transaction even under autocommit.
            Plan::Write(write) if transactional || write.alone().is_none() => {
                write.shards().into_iter().for_each(|shard| self.enter_shard(shard, epoch));
            }
            Plan::StagedWrite(rehearsal) => {
                rehearsal.shards().into_iter().for_each(|shard| self.enter_shard(shard, epoch));
            }
            // A plan that can run on any shard is recorded afterwards.
            Plan::Single(_)
            | Plan::Scatter(_)
            | Plan::Compute(_)
            | Plan::Write(_)
            | Plan::Steps(_)
            | Plan::Ddl(_)
            | Plan::Session(_)
            | Plan::Rewrite(..)
            | Plan::Refuse(_) => {}
        }
    }

    pub(super) fn enter_shard(&mut self, shard: ShardId, epoch: Epoch) {
        if self.entered.iter().all(|(entered, _)| *entered != shard) {
            self.entered.push((shard, epoch));
            self.exec.registration.set_branches(&self.entered);
        }
    }

    /// Like [`Self::enter_shards`], for a block, which may begin a transaction.
    pub(crate) fn enter_block(&mut self, block: &Block, epoch: Epoch) {
        if !block.notes.is_empty() {
            self.exec.registration.set_writing(true);
        }
        if self.exec.transaction.is_transactional() {
            self.exec.count_statement(Instant::now());
        }
        self.enter_shard(block.shard, epoch);
    }

    /// Whether a running [`COMPOUND`] statement has no branches yet, which would keep its entry.
    pub(crate) fn is_in_compound(&self) -> bool {
        self.entered.iter().any(|(shard, _)| *shard == COMPOUND)
            && self.exec.transaction.branches().is_empty()
    }

    /// Syncs the recorded shards with the transaction's branches after a command.
    pub(crate) fn sync_entered_shards(&mut self) {
        self.sync_entered_shards_within(false);
    }

    /// The same after a nested statement. `is_in_compound` is from before it.
    pub(crate) fn sync_entered_shards_within(&mut self, is_in_compound: bool) {
        if self.entered.is_empty() && !self.exec.transaction.is_open() {
            return;
        }
        let branches = self.exec.transaction.branches();
        let same = branches.len() == self.entered.len()
            && self.entered.iter().all(|(shard, _)| branches.contains(shard));
        if branches.is_empty() {
            self.exec.registration.set_writing(false);
        }
        if same {
            return;
        }
        // Its steps may have entered their shards under a hold that waits for it.
        let keeps_compound = is_in_compound || !branches.is_empty();
        self.entered.retain(|(shard, _)| {
            branches.contains(shard)
                || (*shard == COMPOUND && keeps_compound)
                || (shard.is_import_source() && !branches.is_empty())
        });
        // Their entry epoch is unknown, but the acknowledgement of any later hold sees them.
        let epoch = self.exec.catalog().epoch;
        for shard in branches {
            if self.entered.iter().all(|(entered, _)| *entered != shard) {
                self.entered.push((shard, epoch));
            }
        }
        self.exec.registration.set_branches(&self.entered);
    }

    /// Whether the transaction entered one of the transfer's owners before epoch `since`.
    fn was_there_before(&self, one: &Transfer, since: Epoch) -> bool {
        let on_owner =
            |(shard, epoch): &(ShardId, Epoch)| one.owners.contains(shard) && *epoch < since;
        self.entered.iter().any(on_owner)
    }

    /// Checks whether data moves or table locks prevent the plan from running now.
    pub(super) fn check_moves(
        &self,
        template: &Template,
        input: &BindInput<'_>,
        plan: &Plan,
    ) -> Result<(), PlanObstacle> {
        if !input.catalog.table_locks.is_empty() {
            self.check_table_locks(template, input.catalog)?;
        }
        let found = |id: &MoveId| input.catalog.transfer(*id);
        self.check_holds(&template.waits(input, plan), input.catalog)?;
        let traits = template.traits();
        if self.entered.is_empty() || traits.writes || traits.locks {
            return Ok(());
        }
        if self.predates(template.rebuilt()) {
            return Err(PlanObstacle::SnapshotTooOld);
        }
        let arrived = template.arrived(input, plan);
        match arrived.iter().filter_map(found).any(|one| {
            let snapshot = self.exec.transaction.snapshot();
            self.was_there_before(&one, one.owned_since)
                || snapshot.is_some_and(|it| it.predates(one.owned_since))
        }) {
            true => Err(PlanObstacle::SnapshotTooOld),
            false => Ok(()),
        }
    }

    /// Fails if the statement must wait for one of these transfers.
    fn check_holds(&self, ids: &[MoveId], catalog: &Catalog) -> Result<(), PlanObstacle> {
        let must_wait = |one: &Transfer| {
            let firm =
                matches!(one.kind, TransferKind::DrainingSchema | TransferKind::RunningSchema);
            firm || !self.was_there_before(one, one.since)
        };
        let holds = ids.iter().filter_map(|id| catalog.transfer(*id)).filter(must_wait);
        let holds = SmallVec::from_iter(holds.map(|one| ObservedHold::of(&one)));
        if holds.is_empty() { Ok(()) } else { Err(PlanObstacle::Held(holds)) }
    }

    /// Holds a statement that shows definitions while a swap may have taken them apart.
    #[cold]
    pub(super) fn check_swaps(&self, sql: &[u8], catalog: &Catalog) -> Result<(), PlanObstacle> {
        let swaps = swaps_shown_by(catalog, sql, self.exec.state().database());
        self.check_holds(&Vec::from_iter(swaps.iter().map(|it| it.id)), catalog)
    }

    /// Whether [`Session::check_moves`] can fail for this template.
    pub(super) fn may_meet_moves(&self, template: &Template) -> bool {
        template.may_wait()
            || (!self.entered.is_empty()
                && (template.may_have_arrived() || self.predates(template.rebuilt())))
    }

    fn predates(&self, epoch: Epoch) -> bool {
        self.entered.iter().any(|(shard, entered)| *shard != COMPOUND && *entered < epoch)
    }

    /// Rolls back a transaction whose snapshot of a shard predates rows that were moved there,
    /// because it would miss them.
    pub(crate) async fn snapshot_too_old(&mut self) -> Failure {
        self.roll_back_with(SqlError::snapshot_before_cutover()).await
    }

    async fn roll_back_with(&mut self, error: SqlError) -> Failure {
        let finish = self.exec.transaction.finish(Verb::Rollback, Chain::No);
        // An unresponsive branch is closed, which rolls back too.
        let _ = self.exec.finish(finish).await;
        error.into()
    }

    /// Waits until all of these holds are released. The caller must hold no catalog snapshot.
    pub(super) async fn wait_for_cutover(
        &mut self,
        holds: &[ObservedHold],
        began: Instant,
    ) -> Result<(), Failure> {
        let shared = self.exec.shared.clone();
        let _place = shared.holds.wait(shared.settings().config.limits.held_statements_max)?;
        let waited_from = Instant::now();
        self.exec.registration.set_state(shardline_registry::WAITING_FOR_CUTOVER);
        let waited = self.wait_until_released(holds, began).await;
        self.exec.registration.set_state("");
        shared.metrics.held(waited_from.elapsed());
        waited
    }

    async fn wait_until_released(
        &mut self,
        holds: &[ObservedHold],
        began: Instant,
    ) -> Result<(), Failure> {
        let shared = self.exec.shared.clone();
        let mut epochs = shared.meta.subscribe();
        let schema = holds.iter().any(|hold| hold.kind != TransferKind::Rows);
        let limit = if schema { SCHEMA_HELD_STATEMENT_MAX } else { HELD_STATEMENT_MAX };
        let hold_max = holds.iter().map(|hold| hold.hold_max).max().unwrap_or_default();
        let mut take_back_at = Instant::now() + hold_max;
        let yield_at = Instant::now() + SWAP_WAIT_MAX;
        loop {
            epochs.borrow_and_update();
            let catalog: std::sync::Arc<Catalog> = shared.meta.catalog();
            if holds.iter().all(|hold| !hold.stands(&catalog)) {
                return Ok(());
            }
            let is_swap = |hold: &ObservedHold| {
                let change = catalog.schema_changes.get(&hold.id);
                change.is_some_and(|it| it.is_detaching() && it.stage.is_running())
            };
            let must_yield = Instant::now() >= yield_at && holds.iter().any(is_swap);
            drop(catalog);
            if must_yield && !self.exec.transaction.branches().is_empty() {
                return Err(Box::pin(self.roll_back_with(SqlError::blocks_schema_change())).await);
            }
            self.exec.shared.check_lease(Instant::now())?;
            let deadline = began + limit;
            if Instant::now() >= deadline {
                return Err(match schema {
                    true => SqlError::held_by_schema_change(limit),
                    false => SqlError::held_too_long(limit),
                }
                .into());
            }
            let progress = async {
                tokio::select! {
                    // A closed channel stops the proxy; until then the deadline still applies.
                    _ = epochs.changed() => {}
                    () = tokio::time::sleep_until(take_back_at.min(deadline).into()) => {
                        shared.holds.take_back(&shared.meta, holds).await;
                        take_back_at = Instant::now() + AGAIN_AFTER;
                    }
                }
            };
            tokio::select! {
                biased;
                _ = tokio::time::timeout_at(deadline.into(), progress) => {}
                event = interruption(&mut self.exec.client, &self.exec.registration.kill, true) => {
                    return Err(match event {
                        Interruption::Query => SqlError::interrupted().into(),
                        Interruption::Lost(lost) => lost.into(),
                    });
                }
            }
        }
    }
}

impl Session {
    /// Whether a planned statement must wait for a barrier. In a transaction, only COMMIT waits.
    pub(super) fn is_held(&self, planned: &PlannedStatement) -> bool {
        if planned.catalog.barrier.is_none() || self.exec.transaction.is_transactional() {
            return false;
        }
        let strict = self.exec.settings.read_consistency == ReadConsistency::Strict;
        match planned.plan.as_ref().map(|noted| &noted.plan) {
            Ok(Plan::Single(single)) => single.traits.writes || strict,
            Ok(Plan::Write(_) | Plan::StagedWrite(_) | Plan::Steps(_)) => true,
            Err(unplanned) => unplanned.may_write(),
            Ok(
                Plan::Scatter(_)
                | Plan::Compute(_)
                | Plan::Ddl(_)
                | Plan::Session(_)
                | Plan::Rewrite(..)
                | Plan::Refuse(_),
            ) => false,
        }
    }
}
