//! Writes batches to the target. After the first backlog, each commit there is between two of the
//! origin's transactions, so a transaction that fills several batches keeps the target's open.

use super::{
    batch::{self, Batch, RowChange},
    cascades::{PendingCascades, Witness},
};
use crate::{
    error::Result,
    job::{Name, Position, State},
    link::Link,
    sequences,
    tracker::Tracker,
    writer::{self, Destination, Step},
};
use shardline_model::import::Side;
use std::collections::BTreeSet;

/// A cluster's binlog limits its transactions. With one, a larger transaction is committed in parts.
const LOGGED_BYTES_MAX: usize = 256 << 20;

/// The target's transaction.
pub(super) struct OpenTransaction {
    tables: BTreeSet<Name>,
    /// The start of the origin's last transaction with a cascade.
    cascaded_at: Option<Position>,
    /// Some of its rows as they were before it, if it may have a cascade.
    before: Option<Witness>,
    logged_bytes: usize,
}

/// What the target has beyond the stored checkpoint. It is kept to what one batch can repeat.
#[derive(Default)]
pub(super) struct Unsaved {
    rows: usize,
    bytes: usize,
    /// Whether it has a statement, at which a batch ends.
    pub(super) has_statement: bool,
}

impl Link {
    /// Writes and commits a batch that ends at `reached`.
    pub(super) async fn commit(
        &mut self,
        batch: Batch,
        reached: Option<Position>,
        tracker: &mut Tracker,
    ) -> Result<()> {
        self.write(batch, false, tracker).await?;
        self.end_transaction(reached, tracker).await
    }

    /// Writes a batch that ends within the origin's transaction at `start`.
    pub(super) async fn write_part(
        &mut self,
        batch: Batch,
        start: &Position,
        tracker: &mut Tracker,
    ) -> Result<()> {
        self.write(batch, true, tracker).await?;

        let is_limited =
            self.target.side == Side::Cluster && tracker.importer.meta.catalog().has_binlog();
        match &self.follower.transaction {
            Some(open) if !is_limited || open.logged_bytes < LOGGED_BYTES_MAX => Ok(()),
            _ => self.end_transaction(Some(start.clone()), tracker).await,
        }
    }

    /// Discards the parts that are written and not committed.
    pub(super) async fn roll_back(&mut self) -> Result<()> {
        match self.follower.transaction.take() {
            Some(_) => self.target.run("ROLLBACK").await,
            None => Ok(()),
        }
    }

    async fn write(
        &mut self,
        mut batch: Batch,
        has_more: bool,
        tracker: &mut Tracker,
    ) -> Result<()> {
        self.follower.resumed_before = None;
        self.limit_unsaved(&batch, tracker).await?;
        if batch.has_nontransactional_changes() {
            self.end_transaction(None, tracker).await?;
        }
        // A standby may lose its source at any time, so no row may be ahead of its sequence.
        if self.target.side == Side::Cluster && tracker.job.settings.follows_only {
            for name in &batch.sequences {
                sequences::copy(&mut self.origin, &mut self.target, name).await?;
            }
        }
        if batch.changes.iter().any(RowChange::lacks_generated_values) {
            let is_exact = Box::pin(self.read_unlogged(&mut batch.changes, &batch.last)).await?;
            tracker.job.checkpoint.is_suspect |= !is_exact;
        }

        if tracker.job.state == State::CatchingUp {
            self.write_in_parallel(batch, tracker).await
        } else if batch.rows > 0 {
            self.write_in_transaction(batch, has_more, tracker).await
        } else {
            Ok(())
        }
    }

    /// The target is not consistent yet, so a batch need not be atomic. The first verification follows.
    async fn write_in_parallel(&mut self, batch: Batch, tracker: &Tracker) -> Result<()> {
        let writers = match &mut self.follower.writers {
            Some(writers) => writers,
            none => none.insert(writer::writers(&self.sides.cluster).await?),
        };
        let catalog = tracker.importer.catalog();
        for sequences in batch.phases(|shape| Destination::of(shape, Some(&catalog))) {
            writers.apply_all(sequences).await?;
        }
        Ok(())
    }

    async fn write_in_transaction(
        &mut self,
        mut batch: Batch,
        has_more: bool,
        tracker: &mut Tracker,
    ) -> Result<()> {
        self.follower.writers = None;
        let (cascaded, tables) = (batch.cascaded.take(), std::mem::take(&mut batch.tables));
        if let Some((first, _)) = &cascaded {
            self.follower.has_cascaded = true;
            let checkpoint = &mut tracker.job.checkpoint;
            if !checkpoint.is_suspect && checkpoint.has_later_copy(first) {
                checkpoint.is_suspect = true;
                tracker.save().await?;
            }
        }
        if let Err(error) =
            self.protect_direct_writes(&Vec::from_iter(tables.clone()), tracker).await
        {
            return self.roll_back().await.and(Err(error));
        }
        let mut before = None;
        if self.follower.transaction.is_none() && (has_more || cascaded.is_some()) {
            before = Some(Witness::before(&batch, &mut self.target).await?);
        }

        let logged_bytes = batch.logged_bytes();
        let steps = batch.phases(|_| Destination::Unknown).into_iter().flatten().flatten();
        let (autocommitted, atomic): (Vec<_>, Vec<_>) = steps.partition(Step::autocommits);
        for step in autocommitted {
            self.target.run_step(step).await?;
        }
        let open = match &mut self.follower.transaction {
            Some(open) => open,
            none => {
                self.target.run("BEGIN").await?;
                let tables = BTreeSet::new();
                none.insert(OpenTransaction { tables, cascaded_at: None, before, logged_bytes: 0 })
            }
        };
        open.tables.extend(tables);
        open.cascaded_at = cascaded.map(|(_, last)| last).or(open.cascaded_at.take());
        open.logged_bytes += logged_bytes;
        for step in atomic {
            self.target.run_step(step).await?;
        }
        Ok(())
    }

    /// Commits the target's transaction, if there is one, and advances the checkpoint to `reached`.
    async fn end_transaction(
        &mut self,
        reached: Option<Position>,
        tracker: &mut Tracker,
    ) -> Result<()> {
        let mut has_cascade = false;
        if let Some(open) = self.follower.transaction.take() {
            // It may have waited for a client's locks. Now it holds them itself.
            let tables = Vec::from_iter(open.tables);
            if let Err(error) = self.protect_direct_writes(&tables, tracker).await {
                return self.target.run("ROLLBACK").await.and(Err(error));
            }
            if let Some(at) = open.cascaded_at {
                let pending = PendingCascades { at, end: reached.clone(), before: open.before };
                self.follower.cascades.record(pending, &mut self.target, tracker).await?;
                has_cascade = true;
            }
            self.target.commit().await?;
            tracker.job.checkpoint.is_suspect |= std::mem::take(&mut self.target.has_guessed_zone);
        }

        reached.into_iter().for_each(|position| tracker.job.checkpoint.advance(position));
        if has_cascade {
            tracker.save().await?;
        }
        Ok(())
    }

    /// Saves the checkpoint if the first batch after a crash could end before this one does.
    async fn limit_unsaved(&mut self, batch: &Batch, tracker: &mut Tracker) -> Result<()> {
        if batch.rows == 0 || tracker.job.state == State::CatchingUp {
            return Ok(());
        }
        let unsaved = &mut self.follower.unsaved;
        if unsaved.has_statement
            || batch::is_full(unsaved.rows + batch.rows, unsaved.bytes + batch.bytes)
        {
            tracker.save().await?;
        }
        if tracker.is_position_saved() && self.follower.transaction.is_none() {
            *unsaved = Unsaved::default();
        }
        unsaved.rows += batch.rows;
        unsaved.bytes += batch.bytes;
        Ok(())
    }
}
