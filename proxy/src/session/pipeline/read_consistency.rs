//! Derives what a statement reads, for a `shardline_read_consistency` above `local`.
//! [`crate::execute::consistency`] enforces the level.

use super::planned::{AnnotatedPlan, PlannedStatement};
use crate::{
    execute::{
        consistency::{Prepared, ReadKind, ReadSet},
        settings::ReadConsistency,
        snapshots::SnapshotScope,
        statement::{Statement, single_run},
        transaction::{
            Chain, Verb,
            commit::is_guarded,
            write_set::{WriteSetEntry, check_of},
        },
    },
    session::Session,
};
use shardline_backend::config::ReadFrom;
use shardline_error::{SqlError, failure::Failure};
use shardline_model::{catalog::Catalog, id::ShardId};
use shardline_router::{
    plan::{Plan, Single, Target},
    template::{BindInput, Template},
};
use shardline_txn_driver::isolation::Isolation;
use smallvec::SmallVec;
use std::sync::Arc;

impl Session {
    /// Returns what the statement reads; `None` if the session's level requires nothing of it.
    pub(super) fn read_set(
        &self,
        template: &Template,
        input: &BindInput<'_>,
        plan: &Plan,
    ) -> Option<Box<ReadSet>> {
        let (exec, traits) = (&self.exec, template.traits());
        let in_transaction = exec.transaction.is_transactional();
        let is_guarded = is_guarded(input.catalog, template.touched_databases());
        let uses_replicas =
            exec.settings.read_from != ReadFrom::Primary && !exec.settings.overrides_defaults();
        if exec.settings.read_consistency == ReadConsistency::Local
            || (traits.locks_names && matches!(plan, Plan::Single(_)))
            || (!in_transaction && (traits.writes || uses_replicas))
            || !(is_guarded
                || exec.reads_strictly()
                || (in_transaction && is_sharded(input.catalog)))
        {
            return None;
        }
        let mut shards: SmallVec<ShardId, 4> = match plan {
            Plan::Single(Single { target: Target::Shard(shard), .. }) => SmallVec::from([*shard]),
            Plan::Single(_) if !template.touched_databases().is_empty() => {
                self.shards_for(input.sql, input.catalog)
            }
            Plan::Scatter(scatter) => scatter.parts.iter().map(|part| part.shard).collect(),
            Plan::Compute(compute) => compute.shards().into(),
            Plan::Single(_) | Plan::Write(_) | Plan::StagedWrite(_) => SmallVec::new(),
            Plan::Steps(_)
            | Plan::Ddl(_)
            | Plan::Session(_)
            | Plan::Rewrite(..)
            | Plan::Refuse(_) => return None,
        };
        let is_cross_shard = !matches!(plan, Plan::Single(_));
        if is_cross_shard {
            shards.sort_unstable();
            shards.dedup();
        }
        let kind = match exec.isolation() {
            _ if traits.writes || shards.is_empty() => ReadKind::Write,
            // On one shard, a checked read would make the sequence read-only.
            _ if traits.locks && !(traits.locks_only_sequences && is_cross_shard) => {
                ReadKind::Locking
            }
            Isolation::Serializable if in_transaction => ReadKind::Locking,
            Isolation::ReadUncommitted if !exec.settings.overrides_defaults() => return None,
            _ => ReadKind::Consistent,
        };
        let touches = (is_guarded && kind != ReadKind::Write).then(|| template.touches(input));
        let touches = touches.unwrap_or_default();
        Some(Box::new(ReadSet {
            kind,
            checks: shards.into_iter().map(|shard| (shard, check_of(shard, &touches))).collect(),
            is_guarded,
            is_cross_shard,
            may_open_snapshot: !template.touched_databases().is_empty()
                && (!traits.opens_no_snapshot || is_cross_shard),
            opens_snapshot: matches!(plan, Plan::Write(write) if write.taken.is_some()),
            is_repeatable: !traits.assigns_variables
                && !traits.locks_names
                && !traits.locks_only_sequences
                && template.side_effects().is_none(),
            digest: template.digest().key,
            attempt: 0,
        }))
    }

    /// Returns the entry for a plain read under SERIALIZABLE, which may lock any row.
    pub(super) fn note_of_locking_read(&self, catalog: &Catalog) -> Option<WriteSetEntry> {
        if catalog.guards.is_empty()
            || !self.exec.transaction.reads_lock(self.exec.state().is_serializable())
        {
            return None;
        }
        let databases = catalog.guards.keys().map(|name| name.as_str().into()).collect();
        Some(WriteSetEntry { databases, reads: true, ..WriteSetEntry::default() })
    }

    /// Prepares a statement for the fast path, and returns whether that was possible.
    pub(super) fn is_ready_now(&mut self, read: &ReadSet, catalog: &Catalog) -> bool {
        self.check_isolation().is_ok() && self.exec.prepare_read_now(read, catalog)
    }

    /// Ends the ticket of a statement that left the fast path, and runs a discarded read again.
    pub(super) async fn finish_fast_read(
        &mut self,
        read: Option<&ReadSet>,
        statement: Statement<'_>,
        done: Result<(), Failure>,
    ) -> Result<(), Failure> {
        let done = match read {
            Some(read) => self.exec.end_read_ticket(read, done),
            None => done,
        };
        let done = super::rejection::confirm(&mut self.exec, None, done).await;
        if !self.exec.running.take_reread() {
            return done;
        }
        let planned = self.plan_reread(&statement, 1);
        Box::pin(self.carry_out(planned, statement)).await
    }

    /// Runs a plan at the session's level.
    pub(super) async fn run_at_level(
        &mut self,
        (mut read, noted): (Box<ReadSet>, AnnotatedPlan),
        statement: Statement<'_>,
        catalog: Arc<Catalog>,
    ) -> Result<(), Failure> {
        if self.exec.transaction.is_transactional() {
            self.check_isolation()?;
        }
        let (Plan::Single(single @ Single { target: Target::Any, .. }), [_, ..]) =
            (&noted.plan, &read.checks[..])
        else {
            return self.run_prepared((&read, noted), statement, catalog).await;
        };
        let edited = match self.asks_of_server(single, statement.sql) {
            true => Box::pin(self.as_one_server(single, statement.sql, statement.context)).await?,
            false => None,
        };
        let single = edited.as_ref().unwrap_or(single);
        // The read can run on any of its shards: use the first that is reachable.
        let mut done = Ok(());
        for (shard, check) in std::mem::take(&mut read.checks) {
            read.checks = SmallVec::from([(shard, check)]);
            let plan = Plan::Single(Single { target: Target::Shard(shard), ..single.clone() });
            let (note, timed) = (noted.note.clone(), noted.timed);
            let noted = AnnotatedPlan { note, timed, ..AnnotatedPlan::of(plan) };
            done = Box::pin(self.run_prepared((&read, noted), statement, catalog.clone())).await;
            if !matches!(&done, Err(Failure::Sql(error)) if error.is_unreachable_shard()) {
                break;
            }
        }
        done
    }

    async fn run_prepared(
        &mut self,
        (read, mut noted): (&ReadSet, AnnotatedPlan),
        statement: Statement<'_>,
        catalog: Arc<Catalog>,
    ) -> Result<(), Failure> {
        let in_transaction = self.exec.transaction.is_transactional();
        let prepared = Box::pin(self.exec.prepare_read(read, &catalog)).await?;
        // A self-check needs a transaction of its own.
        noted.check.take_if(|_| prepared != Prepared::Ready);
        let done = match (prepared, &noted.plan, &read.checks[..]) {
            (Prepared::NeedsLockCheck, Plan::Single(single), [(shard, check)]) => {
                let run = single_run(single, *shard, &statement);
                Box::pin(self.exec.run_checked_read(run, check)).await
            }
            _ => Box::pin(self.run_plan(noted, statement, catalog)).await,
        };
        self.exec.finish_read((read, prepared), in_transaction, done).await
    }

    /// Plans a read again after `attempts` whose responses were discarded.
    pub(super) fn plan_reread(
        &mut self,
        statement: &Statement<'_>,
        attempts: u32,
    ) -> PlannedStatement {
        self.exec.shared.metrics.count_retry();
        let mut planned = self.planned(statement, None);
        if let Ok(AnnotatedPlan { reading: Some(read), .. }) = &mut planned.plan {
            read.attempt = attempts;
        }
        planned
    }

    /// At `strict`, rejects isolation levels that do not keep one snapshot.
    pub(crate) fn check_isolation(&self) -> Result<(), SqlError> {
        if !self.exec.reads_strictly() || self.exec.keeps_one_snapshot() {
            return Ok(());
        }
        Err(SqlError::not_supported(
            "shardline_read_consistency = strict requires one snapshot for the whole transaction",
            "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ, or read with \
             shardline_read_consistency = atomic",
        ))
    }

    /// START TRANSACTION WITH CONSISTENT SNAPSHOT: opens `strict` snapshots of all shards.
    pub(crate) async fn begin_snapshots(&mut self) -> Result<(), Failure> {
        self.exec.settings.raise();
        self.exec.transaction.keep_snapshots();
        let catalog = self.exec.catalog();
        let opened =
            self.exec.open_snapshots(Default::default(), SnapshotScope::Transaction, &catalog);
        let mut opened = opened.await;
        if opened.is_ok() && catalog.has_imports() {
            opened = super::import::open_snapshots(self, &catalog).await;
        }
        drop(catalog);
        if opened.is_err() && self.exec.transaction.is_transactional() {
            let finish = self.exec.transaction.finish(Verb::Rollback, Chain::No);
            // Report the first error.
            let _ = self.exec.finish(finish).await;
        }
        opened
    }
}

/// Whether more than one shard stores rows.
fn is_sharded(catalog: &Catalog) -> bool {
    catalog.shards.keys().filter(|shard| !catalog.is_compute_node(**shard)).nth(1).is_some()
}
