//! The cutover of a schema change. Until the tables are being renamed, any waiting statement may
//! release the hold, and the attempt is repeated later. From then on, whichever driver owns the job
//! completes the renames, or undoes them.

use super::{ShadowRun, ShardError, all, direction};
use crate::{MoveError, cutover_preparation::Anchors, fault::point, state::Direction};
use futures_util::future::join_all;
use shardline_model::{
    catalog::Catalog,
    change::Change,
    moves::{MoveState, hold_max},
    repair::{
        lost_commits::Stage,
        schema_log::{Entry, State},
    },
    schema::{SchemaChange, SchemaStage},
    sql::quote_qualified,
    swap::{Attachments, conflict::RelatedTables},
    version::Requires,
};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

/// The driver releases a hold this long before the waiting statements would.
const MARGIN: Duration = Duration::from_millis(100);
const POLL_INTERVAL: Duration = Duration::from_millis(3);
/// How long a table may stay in use once open transactions are blocked. One that has the table
/// would wait for the hold, and the hold for it.
const BLOCKED_MAX: Duration = Duration::from_millis(60);
/// The first delay after an aborted attempt. It doubles up to 32 times as much.
const BACK_OFF: Duration = Duration::from_millis(250);

const CHANGING: &str = "a foreign key or trigger is changing";

/// Why an attempt did not reach the renames.
enum Abort {
    Later(&'static str),
    Failed(ShardError),
}

impl From<ShardError> for Abort {
    fn from(error: ShardError) -> Self {
        Abort::Failed(error)
    }
}

impl ShadowRun {
    /// Makes one cutover attempt.
    pub(super) async fn attempt(
        &mut self,
        one: &SchemaChange,
        direction: Direction,
    ) -> Result<(), ShardError> {
        let catalog = Catalog::clone(&self.driver.meta.catalog());
        let table = catalog.table_by_id(self.job.table.id).unwrap_or(&self.job.table);
        let swap = SchemaChange { tables: catalog.tables_of_swap(table), ..one.clone() };
        let read = self.read_attachments(one, &catalog, direction).await;
        // What was read, or has failed, may be a half-applied change.
        if !keeps_attachments(&catalog, &self.driver.meta.catalog(), &swap) {
            self.not_before = Instant::now() + BACK_OFF;
            self.last_error = Some(format!("cutover postponed: {CHANGING}"));
            return Ok(());
        }
        let attachments = Arc::new(read?);
        all(join_all(self.links.iter_mut().map(|link| link.advance())).await)?;
        let begun = Instant::now();
        let prepared = self.prepare_swap(one, (&catalog, &attachments), direction).await;
        let Some(now) = self.current() else { return Ok(()) };
        if now.stage.is_running() {
            self.swap(&now, &attachments, false).await?;
            (self.pause, self.attempts) = (Some(begun.elapsed()), 0);
            self.last_error = None;
            tracing::info!(schema_change = %self.id, pause = ?self.pause, "cutover completed");
            return Ok(());
        }
        if now.holds() {
            self.set(&now, Some(now.copy_state().released())).await;
        }
        self.not_before = Instant::now() + BACK_OFF * (1 << self.attempts.min(5));
        self.attempts += 1;
        match prepared {
            Err(Abort::Failed(error)) => return Err(error),
            Err(Abort::Later(reason)) => {
                tracing::info!(schema_change = %self.id, reason, "cutover aborted; will retry");
                self.last_error = Some(format!("cutover postponed: {reason}"));
            }
            Ok(()) => {}
        }
        Ok(())
    }

    /// Reads what the cutover carries over. Fails if it would lose or break a part of the definition.
    async fn read_attachments(
        &mut self,
        one: &SchemaChange,
        catalog: &Catalog,
        direction: Direction,
    ) -> Result<Attachments, ShardError> {
        let changes = match direction {
            Direction::Forward => &one.work.changes,
            Direction::Reverse => &self.job.shadow.reverse_changes,
        };
        let attachments = self.links[0].attachments(catalog, direction, changes).await;
        let attachments = attachments.map_err(|error| (0, error))?;
        all(join_all(self.links.iter_mut().map(|it| it.check_definitions(catalog, direction)))
            .await)?;
        self.compare_triggers().await?;
        Ok(attachments)
    }

    /// Fails if a shard has a trigger that the first one lacks, since the cutover gives all shards the
    /// triggers of that one.
    async fn compare_triggers(&mut self) -> Result<(), ShardError> {
        let found = all(join_all(self.links.iter_mut().map(|link| link.triggers())).await)?;
        for (at, triggers) in found.iter().enumerate() {
            if let Some(trigger) = triggers.difference(&found[0]).next() {
                let other = self.driver.meta.catalog().shard_name(self.links[0].shard);
                let reason = format!(
                    "trigger {} is missing or different on shard {other}; correct it on the shard, then resume the job",
                    trigger.name
                );
                return Err((
                    at,
                    MoveError::Definition { table: self.job.table.name.clone(), reason },
                ));
            }
        }
        Ok(())
    }

    pub(super) fn current(&self) -> Option<Arc<SchemaChange>> {
        self.driver.meta.catalog().schema_changes.get(&self.id).cloned()
    }

    /// Holds the table, makes both versions equal, and records that the renames begin.
    async fn prepare_swap(
        &mut self,
        one: &SchemaChange,
        (before, attachments): (&Catalog, &Arc<Attachments>),
        direction: Direction,
    ) -> Result<(), Abort> {
        const RELEASED: Abort = Abort::Later("waiting statements released the hold");
        if !Stage::Schema.pending(before).is_empty() {
            return Err(Abort::Later("the schema of a shard is being repaired"));
        }
        let deadline = Instant::now() + hold_max(one.copy.map_or(0, |copy| copy.1)) - MARGIN;
        let held = match direction {
            Direction::Forward => MoveState::Held,
            Direction::Reverse => MoveState::HeldBack,
        };
        if !self.set(one, Some(held)).await {
            return Err(RELEASED);
        }
        let one = self.current().filter(|one| one.holds()).ok_or(RELEASED)?;
        point("shadow.held").await.map_err(|error| (0, error))?;
        self.wait_until_unused(&one, direction, (deadline, Duration::MAX)).await?;
        if !self.set_stage(&one, SchemaStage::Draining(Requires)).await {
            return Err(RELEASED);
        }
        let one = self.current().filter(|one| one.holds()).ok_or(RELEASED)?;
        self.wait_until_unused(&one, direction, (deadline, BLOCKED_MAX)).await?;
        let (shards, left) =
            (self.driver.shards(), deadline.saturating_duration_since(Instant::now()));
        let drained = self.links.iter_mut().map(|link| {
            let mut anchors = Anchors::new(shards.clone());
            async move {
                let is_settled = link.settle(&mut anchors, left).await?;
                if is_settled { link.drain().await.map(|()| true) } else { Ok(false) }
            }
        });
        if all(join_all(drained).await)?.contains(&false) {
            return Err(Abort::Later("a distributed transaction is in doubt"));
        }
        crate::shadow::exchange_dropped_values(&mut self.links).await?;
        if direction == Direction::Reverse {
            self.advance_sequence(before).await?;
        }
        point("shadow.drained").await.map_err(|error| (0, error))?;
        loop {
            if !keeps_attachments(before, &self.driver.meta.catalog(), &one) {
                return Err(Abort::Later(CHANGING));
            }
            if self
                .set_stage(&one, SchemaStage::Swapping(Requires, attachments.clone(), false))
                .await
            {
                return Ok(());
            }
            if Instant::now() >= deadline || self.current().is_none_or(|now| now.since != one.since)
            {
                return Err(RELEASED);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// If a revert gives AUTO_INCREMENT back, makes it continue after the ids that clients have chosen meanwhile.
    async fn advance_sequence(&mut self, catalog: &Catalog) -> Result<(), Abort> {
        let table = self.job.table.id;
        let column = self.job.shadow.reverse_changes.iter().find_map(|change| match change {
            Change::ReplaceTable { columns, auto_increment, .. } => columns.get((*auto_increment)?),
            _ => None,
        });
        let is_lost = catalog.table_by_id(table).is_some_and(|it| it.auto_increment.is_none());
        let Some(column) = column.filter(|_| is_lost) else { return Ok(()) };

        all(join_all(self.links.iter_mut().map(|it| it.check_reverted_ids(&column.name))).await)?;
        let reads = self.links.iter_mut().map(|link| link.highest_reverted_id(&column.name));
        let highest = all(join_all(reads).await)?.into_iter().max().unwrap_or(0);
        let advanced = self.driver.meta.reserve(table, 0, Some(highest.saturating_add(1))).await;
        advanced
            .map(drop)
            .map_err(|_| Abort::Later("the AUTO_INCREMENT sequence cannot be advanced"))
    }

    /// Waits until all proxies obey the hold, then at most `limit` until each shard has had a moment
    /// in which no transaction used the held tables.
    async fn wait_until_unused(
        &mut self,
        one: &SchemaChange,
        direction: Direction,
        (deadline, limit): (Instant, Duration),
    ) -> Result<(), Abort> {
        let meta = &self.driver.meta;
        while !meta.cluster_status().await.is_ok_and(|it| it.is_schema_hold_acknowledged(one.since))
        {
            if Instant::now() >= deadline {
                return Err(Abort::Later("a statement on the table is still running"));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let catalog = meta.catalog();
        let held = catalog.tables().filter(|it| one.tables.contains(&it.id) && !it.is_view());
        let names: Vec<String> = held.map(|it| quote_qualified(&it.database, &it.name)).collect();
        drop(catalog);
        let (names, begun) = (&names, Instant::now());
        let waits = self.links.iter_mut().map(|link| async move {
            while !link.is_unused(names, direction).await? {
                if Instant::now() >= deadline || begun.elapsed() >= limit {
                    return Ok(false);
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            Ok::<_, MoveError>(true)
        });
        match all(join_all(waits).await)?.contains(&false) {
            true => Err(Abort::Later("an open transaction uses the table")),
            false => Ok(()),
        }
    }

    async fn set_stage(&self, one: &SchemaChange, stage: SchemaStage) -> bool {
        let (id, from, owner) = (self.id, one.since, one.owner);
        self.propose(Change::SetSchemaChange { id, from, owner, stage, error: None }).await
    }

    /// Renames the tables on all shards, and ends the hold. If a shard rejects that, all shards get
    /// their previous table back, and the error is returned afterwards.
    pub(super) async fn swap(
        &mut self,
        one: &SchemaChange,
        attachments: &Arc<Attachments>,
        undo: bool,
    ) -> Result<(), ShardError> {
        let (state, direction) = (one.copy_state(), direction(one.copy_state()));
        let entry = Entry::of(&self.driver.meta.catalog(), one);
        let outcome =
            if (direction == Direction::Forward) == undo { State::Undone } else { State::Done };
        let log = entry.map(|it| {
            [
                format!("REPLACE {}", it.row(one.job, one.since, State::Begun)),
                outcome.update(one.job),
            ]
        });
        let swaps =
            self.links.iter_mut().map(|link| link.swap(attachments, direction, undo, log.as_ref()));
        let to = match (all(join_all(swaps).await), direction) {
            (Ok(_), _) if undo => state.released(),
            (Ok(_), Direction::Forward) => MoveState::Outgoing,
            (Ok(_), Direction::Reverse) => MoveState::Incoming,
            (Err((at, error @ MoveError::Refused { .. })), _) if !undo && !error.is_retryable() => {
                let back = SchemaStage::Swapping(Requires, attachments.clone(), true);
                if self.set_stage(one, back).await
                    && let Some(now) = self.current()
                {
                    Box::pin(self.swap(&now, attachments, true)).await?;
                }
                return Err((at, error));
            }
            (Err(error), _) => return Err(error),
        };
        while !undo
            && let Err(error) =
                self.driver.binlog.log_change(one, direction == Direction::Reverse).await
        {
            tracing::warn!(schema_change = %self.id, %error, "cannot write to the cluster binlog yet");
            tokio::time::sleep(BACK_OFF).await;
            if self.current().is_none_or(|now| now.since != one.since) || !(self.job.is_owner)() {
                return Ok(());
            }
        }
        point("shadow.swapped").await.map_err(|error| (0, error))?;
        self.set(one, Some(to)).await;
        Ok(())
    }
}

/// Whether the table of a swap and its related tables have not changed since the earlier catalog, and no
/// other schema change is about to change them.
fn keeps_attachments(before: &Catalog, now: &Catalog, swap: &SchemaChange) -> bool {
    let table = swap.work.shadow.as_ref().and_then(|shadow| before.table_by_id(shadow.table));
    let has_conflict = |catalog: &Catalog| {
        let others = catalog.schema_changes.values();
        let mut open = others.filter(|it| it.work.shadow.is_none() || it.stage.is_running());
        open.any(|it| it.may_disturb(swap) || it.conflicts_with(swap, catalog))
    };
    table.is_some_and(|table| {
        RelatedTables::of(before, table).are_unchanged(now)
            && now.tables_of_swap(table) == swap.tables
    }) && !has_conflict(before)
        && !has_conflict(now)
}
