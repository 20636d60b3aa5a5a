//! Applies the origin's binlog to the target.
//!
//! Every row change is written as "delete the old key, replace the new row". That is correct for a
//! row in any later state too, so the copy needs no snapshot and a checkpoint may lag.
//! [`cascades`] are the exception.

mod batch;
pub(crate) mod cascades;
mod direct_definitions;
mod direct_writes;
mod events;
mod orphans;
mod reader;
mod recopy;
mod schema_changes;
mod statement;
mod transaction;
mod unlogged;
pub(crate) mod unlogged_definitions;

use crate::{
    error::{ImportError, Result},
    job::{Name, Position},
    link::Link,
    server::Server,
    shape::Shape,
    tracker::Tracker,
};
use batch::Batch;
use cascades::CascadeLog;
use reader::{Change, Logged};
use shardline_base::unix_s;
use shardline_model::id::Epoch;
use shardline_replicate::apply::Applier;
use statement::Effect;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};
use transaction::{OpenTransaction, Unsaved};

pub(crate) use reader::Reader;

/// How long to wait at a time for a transaction that the origin has already logged.
const READ_WAIT: Duration = Duration::from_secs(1);

/// What the follower knows besides its checkpoint.
#[derive(Default)]
pub(crate) struct Follower {
    reader: Option<Reader>,
    scan: Option<direct_writes::Scan>,
    /// The end of the binlog when the reader was opened, until a batch has been read from it. The target
    /// may have rows up to there, and a shorter batch would put older states beside them.
    resumed_before: Option<Position>,
    transaction: Option<OpenTransaction>,
    unsaved: Unsaved,
    cascades: CascadeLog,
    /// Whether a cascade has been applied since this was last cleared.
    pub(crate) has_cascaded: bool,
    /// Whether the origin has logged no statement that may change an account since they were read.
    pub(crate) has_current_accounts: bool,
    /// The sessions that work off the first backlog.
    writers: Option<Applier<Server>>,
    /// The shapes of the target's tables; `None` for a sequence.
    shapes: BTreeMap<Name, Option<Arc<Shape>>>,
    /// The plan epoch of the catalog that they are from.
    planned: Epoch,
    mismatches: BTreeMap<Name, u32>,
    /// The tables and sequences that have changed since this was last cleared.
    pub(crate) changed: BTreeSet<Name>,
    /// The JSON columns in which typed values were seen since the last verification began.
    pub(crate) typed_json: BTreeSet<String>,
}

impl Link {
    /// Applies one batch, after waiting up to `wait` for its start. Returns false if there was none.
    pub(crate) async fn follow(&mut self, tracker: &mut Tracker, wait: Duration) -> Result<bool> {
        self.apply_batch(tracker, wait, None).await
    }

    /// Like [`Self::follow`], and ends the batch when it reaches `until`.
    async fn apply_batch(
        &mut self,
        tracker: &mut Tracker,
        wait: Duration,
        until: Option<&Position>,
    ) -> Result<bool> {
        let (mut batch, mut wait) = (Batch::default(), wait);
        let (mut reached, mut is_inside_transaction) = (None::<Position>, false);
        loop {
            let logged = self.next_logged(tracker, std::mem::take(&mut wait)).await?;
            let position = reached.as_ref().unwrap_or(&tracker.job.checkpoint.position);
            let Some(logged) = logged else {
                let resumed_before = self.follower.resumed_before.as_ref();
                if !is_inside_transaction && resumed_before.is_none_or(|it| !position.precedes(it))
                {
                    break;
                }
                wait = READ_WAIT;
                continue;
            };
            let Logged { start, changes, statement, incident, end, unix_s: logged_s, landmark } =
                logged;
            // It must also grow while this transaction fails.
            tracker.job.lag_s = logged_s.map_or(0, |logged_s| unix_s().saturating_sub(logged_s));
            if landmark.is_some() {
                tracker.job.checkpoint.landmark = landmark;
            }
            let unfit = self.add(&mut batch, &changes, &start, tracker).await?;
            if unfit.is_some() && is_inside_transaction {
                // Its earlier parts are read again.
                self.roll_back().await?;
            } else if unfit.is_some() || statement.is_some() {
                self.commit(std::mem::take(&mut batch), Some(start.clone()), tracker).await?;
                self.follower.unsaved.has_statement = true;
            }
            if let Some(table) = unfit {
                return self.copy_unfit(table, tracker).await.map(|()| true);
            }
            if let Some(statement) = statement {
                let effect = match &statement {
                    Some(query) => {
                        statement::effect(query, &tracker.job.settings.databases, self.folds_names)
                    }
                    None => self.unknown_effect(incident.as_deref(), &start, tracker).await?,
                };
                self.follower.has_current_accounts &= effect == Effect::Elsewhere;
                self.apply_effect(effect, statement.as_ref(), (&start, end), tracker).await?;
                return Ok(true);
            }
            is_inside_transaction = end.is_none();
            let position = reached.insert(end.unwrap_or(start));
            if is_inside_transaction {
                if batch.is_full() {
                    self.write_part(std::mem::take(&mut batch), position, tracker).await?;
                    self.import_accounts_if_due(tracker).await?;
                    tracker.save_if_due().await?;
                }
            } else if batch.is_full()
                || self.follower.transaction.is_some()
                || until.is_some_and(|until| !position.precedes(until))
            {
                break;
            }
        }
        let has_read = reached.is_some();
        self.commit(batch, reached, tracker).await?;
        self.import_accounts_if_due(tracker).await?;
        tracker.save_if_due().await.map(|()| has_read)
    }

    /// Applies everything that the origin has acknowledged so far.
    pub(crate) async fn catch_up(&mut self, tracker: &mut Tracker) -> Result<()> {
        let end = self.log.end().await?;
        self.apply_until(tracker, &end).await
    }

    /// Applies every transaction before `end`, and no later one.
    pub(crate) async fn apply_until(
        &mut self,
        tracker: &mut Tracker,
        end: &Position,
    ) -> Result<()> {
        while tracker.job.checkpoint.position.precedes(end) {
            self.apply_batch(tracker, READ_WAIT, Some(end)).await?;
        }
        Ok(())
    }

    /// Catches up repeatedly until that takes less than `lag`. Returns false at `deadline`.
    pub(crate) async fn close_in(
        &mut self,
        tracker: &mut Tracker,
        lag: Duration,
        deadline: Instant,
    ) -> Result<bool> {
        while Instant::now() < deadline {
            let began = Instant::now();
            self.catch_up(tracker).await?;
            self.sync_objects(tracker).await?;
            if began.elapsed() < lag {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn next_logged(
        &mut self,
        tracker: &mut Tracker,
        wait: Duration,
    ) -> Result<Option<Logged>> {
        let reader = match &mut self.follower.reader {
            Some(reader) => reader,
            None => {
                self.follower.cascades.resume(&mut self.target, tracker).await?;
                self.follower.resumed_before = Some(self.log.end().await?);
                let (job, origin) = (&tracker.job, self.sides.reader(self.origin.side));
                let reader =
                    Reader::open(origin, &job.checkpoint.position, &job.settings.databases);
                self.follower.reader.insert(reader.await?)
            }
        };
        reader.next(wait).await
    }

    /// Returns a table's shape on the target. The outer `None` means that it has none.
    async fn shape_of(
        &mut self,
        name: &Name,
        tracker: &Tracker,
    ) -> Result<Option<Option<Arc<Shape>>>> {
        // A reshard changes the shard key.
        let planned = tracker.importer.meta.catalog().planned;
        if std::mem::replace(&mut self.follower.planned, planned) != planned {
            self.follower.shapes.clear();
        }
        if let Some(shape) = self.follower.shapes.get(name) {
            return Ok(Some(shape.clone()));
        }
        let Some(listed) = self.target.listed(&name.0, Some(&name.1)).await?.pop() else {
            return Ok(None);
        };
        let mut shape = None;
        if listed.is_table() {
            let catalog = self.target_catalog(tracker).await?;
            match self.target.shape(name, catalog.as_ref()).await {
                Err(ImportError::Blocked(_)) => return Ok(None),
                read => shape = Some(Arc::new(read?)),
            }
        }
        self.follower.shapes.insert(name.clone(), shape.clone());
        Ok(Some(shape))
    }

    /// Adds the changes of the transaction at `at`. If some do not match their table on the target,
    /// it adds none and returns that table.
    async fn add(
        &mut self,
        batch: &mut Batch,
        changes: &[Change],
        at: &Position,
        tracker: &mut Tracker,
    ) -> Result<Option<Name>> {
        let mut rows = Vec::with_capacity(changes.len());
        for run in changes.chunk_by(|one, other| Arc::ptr_eq(&one.table, &other.table)) {
            let name = Name(run[0].table.database.to_string(), run[0].table.table.to_string());
            if tracker.job.checkpoint.is_copied(&name, at) {
                continue;
            }
            let written = match self.shape_of(&name, tracker).await? {
                Some(Some(shape)) => {
                    if self.loses_json_types() {
                        for image in run.iter().filter_map(|change| change.after.as_ref()) {
                            self.find_logged_json_types(&shape, image, tracker).await?;
                        }
                    }
                    run.iter().map(|change| reader::to_literals(change, &shape)).collect()
                }
                Some(None) => {
                    batch.sequences.insert(name.clone());
                    Some(Vec::new())
                }
                None => None,
            };
            match written {
                Some(written) => rows.extend::<Vec<_>>(written),
                // The copy has a later definition, whose statement follows in the binlog.
                None if tracker.job.checkpoint.overlaps_copy(&name, at) => {}
                None => return Ok(Some(name)),
            }
            batch.tables.insert(name.clone());
            self.follower.changed.insert(name);
        }
        if !rows.is_empty() {
            batch.add_transaction(rows, at);
        }
        Ok(None)
    }
}
