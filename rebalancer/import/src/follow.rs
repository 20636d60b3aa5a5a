//! Applies the origin's binlog to the target.
//!
//! Every row change is written as "delete the old key, replace the new row". That is correct for a
//! row in any later state too, so the copy needs no snapshot and a checkpoint may lag.
//! [`cascades`] are the exception. A schema change that cannot be replayed exactly makes its tables be
//! copied again.

mod batch;
pub(crate) mod cascades;
mod direct_writes;
mod orphans;
mod reader;
mod statement;
mod unlogged;

use crate::{
    error::{ImportError, Result},
    job::{Name, ObjectKind, Position, State},
    link::Link,
    sequences,
    server::Server,
    shape::Shape,
    tables,
    tracker::Tracker,
    writer::{self, Destination},
};
use batch::Batch;
use cascades::{CascadeLog, PendingCascades, Witness};
use reader::{Change, Logged};
use shardline_base::unix_s;
use shardline_binlog::control::Query;
use shardline_model::{id::Epoch, import::Side};
use shardline_replicate::{apply::Applier, logged};
use shardline_syntax::ddl::ShownTable;
use statement::Effect;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};
use xxhash_rust::xxh3::xxh3_64;

pub(crate) use reader::Reader;

/// The size at which a batch is committed, at the end of an origin's transaction.
const BATCH_BYTES: usize = 8 << 20;
const BATCH_ROWS: usize = 20_000;
/// How long to wait at a time for a transaction that the origin has already logged.
const READ_WAIT: Duration = Duration::from_secs(1);
/// How often rows that do not match a table's definition make it be copied again.
const MISMATCHES_MAX: u32 = 3;
/// A schema change that is repeated finds its object, column or key present or absent.
const ALREADY_DONE: [u16; 7] = [1050, 1060, 1061, 1068, 1091, 1146, 1826];
/// How long a schema change may take on the target.
const SCHEMA_CHANGE_MAX: Duration = Duration::from_secs(7 * 86_400);

/// What the target has beyond the stored checkpoint. It is kept to what one batch can repeat.
#[derive(Default)]
struct Unsaved {
    rows: usize,
    bytes: usize,
    /// Whether it has a statement, at which a batch ends.
    has_statement: bool,
}

/// What the follower knows besides its checkpoint.
#[derive(Default)]
pub(crate) struct Follower {
    reader: Option<Reader>,
    scan: Option<direct_writes::Scan>,
    /// The end of the binlog when the reader was opened, until a batch has been read from it. The target
    /// may have rows up to there, and a shorter batch would put older states beside them.
    resumed_before: Option<Position>,
    unsaved: Unsaved,
    cascades: CascadeLog,
    /// Whether a cascade has been applied since this was last cleared.
    pub(crate) has_cascaded: bool,
    /// How many verifications in a row have repaired rows beside cascades.
    pub(crate) uncertain_repairs: u32,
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
        let mut reached = None::<Position>;
        loop {
            let logged = self.next_logged(tracker, std::mem::take(&mut wait)).await?;
            let position = reached.as_ref().unwrap_or(&tracker.job.checkpoint.position);
            let Some(logged) = logged else {
                if !self.follower.resumed_before.as_ref().is_some_and(|it| position.precedes(it)) {
                    break;
                }
                wait = READ_WAIT;
                continue;
            };
            let Logged { start, changes, statement, end, unix_s: logged_s, landmark } = logged;
            if landmark.is_some() {
                tracker.job.checkpoint.landmark = landmark;
            }
            let unfit = self.add(&mut batch, &changes, &start, tracker).await?;
            if unfit.is_some() || statement.is_some() {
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
                    None => Effect::Unknown,
                };
                self.follower.has_current_accounts &= effect == Effect::Elsewhere;
                self.apply_effect(effect, statement.as_ref(), (&start, end), tracker).await?;
                return Ok(true);
            }
            tracker.job.lag_s = logged_s.map_or(0, |logged_s| unix_s().saturating_sub(logged_s));
            // A transaction that is too large for one batch is repeated from its start.
            let position = reached.insert(end.unwrap_or(start));
            let is_there = until.is_some_and(|until| !position.precedes(until));
            if is_there || batch.bytes >= BATCH_BYTES || batch.rows >= BATCH_ROWS {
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
        let (checkpoint, mut rows) = (&tracker.job.checkpoint, Vec::with_capacity(changes.len()));
        for run in changes.chunk_by(|one, other| Arc::ptr_eq(&one.table, &other.table)) {
            let name = Name(run[0].table.database.to_string(), run[0].table.table.to_string());
            if checkpoint.is_copied(&name, at) {
                continue;
            }
            let written = match self.shape_of(&name, tracker).await? {
                Some(Some(shape)) => {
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
                None if checkpoint.overlaps_copy(&name, at) => {}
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

    async fn commit(
        &mut self,
        mut batch: Batch,
        reached: Option<Position>,
        tracker: &mut Tracker,
    ) -> Result<()> {
        self.follower.resumed_before = None;
        self.limit_unsaved(&batch, tracker).await?;
        // A standby may lose its source at any time, so no row may be ahead of its sequence.
        if self.target.side == Side::Cluster && tracker.job.settings.follows_only {
            for name in &batch.sequences {
                sequences::copy(&mut self.origin, &mut self.target, name).await?;
            }
        }
        if batch.changes.iter().any(batch::RowChange::lacks_generated_values) {
            let is_exact = Box::pin(self.read_unlogged(&mut batch.changes, &batch.last)).await?;
            tracker.job.checkpoint.is_suspect |= !is_exact;
        }
        // The first verification follows in any case.
        let cascaded = batch.cascaded.take().filter(|_| tracker.job.state != State::CatchingUp);
        if let Some((first, _)) = &cascaded {
            self.follower.has_cascaded = true;
            let checkpoint = &mut tracker.job.checkpoint;
            if !checkpoint.is_suspect && checkpoint.has_later_copy(first) {
                checkpoint.is_suspect = true;
                tracker.save().await?;
            }
        }
        if tracker.job.state == State::CatchingUp {
            // The target is not consistent yet, so a batch need not be atomic.
            let writers = match &mut self.follower.writers {
                Some(writers) => writers,
                none => none.insert(writer::writers(&self.sides.cluster).await?),
            };
            let catalog = tracker.importer.catalog();
            for sequences in batch.phases(|shape| Destination::of(shape, Some(&catalog))) {
                writers.apply_all(sequences).await?;
            }
        } else if batch.rows > 0 {
            self.follower.writers = None;
            let mut pending = None;
            if let Some((_, at)) = cascaded.clone() {
                let before = Witness::before(&batch, &mut self.target).await?;
                pending = Some(PendingCascades { at, end: reached.clone(), before });
            }
            self.commit_atomically(batch, pending, tracker).await?;
        }
        reached.into_iter().for_each(|position| tracker.job.checkpoint.advance(position));
        if cascaded.is_some() {
            tracker.save().await?;
        }
        Ok(())
    }

    async fn commit_atomically(
        &mut self,
        batch: Batch,
        cascades: Option<PendingCascades>,
        tracker: &mut Tracker,
    ) -> Result<()> {
        let tables = Vec::from_iter(batch.tables.clone());
        self.protect_direct_writes(&tables, tracker).await?;
        let steps = batch.phases(|_| Destination::Unknown).into_iter().flatten().flatten();
        let (autocommitted, atomic): (Vec<_>, Vec<_>) = steps.partition(writer::Step::autocommits);
        for step in autocommitted {
            self.target.run_step(step).await?;
        }

        self.target.run("BEGIN").await?;
        for step in atomic {
            self.target.run_step(step).await?;
        }
        // The batch may have waited for a client's locks. Now it holds them itself.
        if let Err(error) = self.protect_direct_writes(&tables, tracker).await {
            return self.target.run("ROLLBACK").await.and(Err(error));
        }
        if let Some(cascades) = cascades {
            self.follower.cascades.record(cascades, &mut self.target, tracker).await?;
        }
        self.target.commit().await?;
        tracker.job.checkpoint.is_suspect |= std::mem::take(&mut self.target.has_guessed_zone);
        Ok(())
    }

    /// Saves the checkpoint if the first batch after a crash could end before this one does.
    async fn limit_unsaved(&mut self, batch: &Batch, tracker: &mut Tracker) -> Result<()> {
        if batch.rows == 0 || tracker.job.state == State::CatchingUp {
            return Ok(());
        }
        let unsaved = &mut self.follower.unsaved;
        let is_full = unsaved.has_statement
            || unsaved.rows + batch.rows >= BATCH_ROWS
            || unsaved.bytes + batch.bytes >= BATCH_BYTES;
        if is_full {
            tracker.save().await?;
        }
        if tracker.is_position_saved() {
            *unsaved = Unsaved::default();
        }
        unsaved.rows += batch.rows;
        unsaved.bytes += batch.bytes;
        Ok(())
    }

    async fn copy_unfit(&mut self, table: Name, tracker: &mut Tracker) -> Result<()> {
        let count = self.follower.mismatches.entry(table.clone()).or_default();
        *count += 1;
        if *count > MISMATCHES_MAX {
            return Err(ImportError::Blocked(format!(
                "the binlog's rows of {table} do not match its definition; all sessions need \
                 binlog_row_image=FULL"
            )));
        }
        self.copy_anew(&[table], tracker).await
    }

    /// Copies tables again, and reads on from the checkpoint.
    pub(crate) async fn copy_anew(&mut self, tables: &[Name], tracker: &mut Tracker) -> Result<()> {
        self.protect_direct_writes(tables, tracker).await?;
        (self.follower.reader, self.follower.scan) = (None, None);
        self.follower.shapes.clear();
        self.follower.changed.extend(tables.iter().cloned());
        self.recopy(tables, tracker).await
    }

    async fn apply_effect(
        &mut self,
        effect: Effect,
        query: Option<&Query>,
        (at, end): (&Position, Option<Position>),
        tracker: &mut Tracker,
    ) -> Result<()> {
        let checkpoint = &mut tracker.job.checkpoint;
        match effect {
            Effect::Nothing => {}
            Effect::Elsewhere => {
                checkpoint.has_foreign_statements |= tracker.job.settings.follows_only
            }
            Effect::Objects(kind, names) => {
                checkpoint.stale.extend(names.into_iter().map(|name| (kind, name)));
                checkpoint.has_stale_list = true;
                if kind == ObjectKind::Sequence {
                    // The next table or row may need it.
                    self.sync_kinds(&[kind], tracker).await?;
                }
            }
            Effect::Replay(names) | Effect::Copy(names)
                if names.iter().all(|it| checkpoint.is_copied(it, at)) => {}
            Effect::Replay(names) if !names.iter().any(|it| checkpoint.overlaps_copy(it, at)) => {
                checkpoint.has_stale_list = true;
                checkpoint.is_suspect |= query.is_some_and(statement::needs_verification);
                if !self.replay(query, &names, tracker).await? {
                    return self.copy_instead(query, names, tracker).await;
                }
            }
            Effect::Replay(names) | Effect::Copy(names) => {
                return self.copy_instead(query, names, tracker).await;
            }
            Effect::Database(name) => {
                tables::define_database((&mut self.origin, &mut self.target), &self.dialect, &name)
                    .await?;
                (tracker.job.checkpoint.has_stale_list, tracker.job.checkpoint.is_suspect) =
                    (true, true);
            }
            Effect::Unknown => (checkpoint.has_stale_list, checkpoint.is_suspect) = (true, true),
        }
        end.into_iter().for_each(|position| tracker.job.checkpoint.advance(position));
        match tracker.job.checkpoint.schema_before.take() {
            Some(_) => tracker.save().await,
            None => tracker.save_if_due().await,
        }
    }

    /// Copies the tables of a schema change that is not replayed. A rename also changes the foreign keys
    /// that refer to them.
    async fn copy_instead(
        &mut self,
        query: Option<&Query>,
        mut names: Vec<Name>,
        tracker: &mut Tracker,
    ) -> Result<()> {
        if query.is_some_and(statement::renames) {
            let catalog = tracker.importer.fresh_catalog().await?;
            let parents = names.iter().filter_map(|it| catalog.table(&it.0, &it.1));
            let children = parents.flat_map(|it| catalog.children_of(it));
            let children = children.map(|(it, _)| Name(it.database.clone(), it.name.clone()));
            let mut children = BTreeSet::from_iter(children);
            children
                .retain(|it| tracker.job.settings.databases.contains(&it.0) && !names.contains(it));
            names.extend(children);
        }
        self.copy_anew(&names, tracker).await
    }

    /// Runs a schema change on the target, once. Returns false if its tables must be copied instead.
    async fn replay(
        &mut self,
        query: Option<&Query>,
        tables: &[Name],
        tracker: &mut Tracker,
    ) -> Result<bool> {
        let Some((query, sql)) = query.and_then(|it| Some((it, str::from_utf8(&it.sql).ok()?)))
        else {
            return Ok(false);
        };
        self.protect_direct_writes(tables, tracker).await?;
        self.follower.shapes.clear();
        if tables.iter().any(|it| tracker.job.checkpoint.partial.contains(it)) {
            tracker.job.checkpoint.schema_before = None;
            return Ok(false);
        }
        let mut definitions = String::new();
        for table in tables {
            let create = self.target.create_table(table).await?.unwrap_or_default();
            let shown = ShownTable::parse(&create);
            if statement::may_differ(query, &shown, self.has_other_version()) {
                tracker.job.checkpoint.schema_before = None;
                return Ok(false);
            }
            definitions.extend([shown.without_counter(), ";".into()]);
        }
        let now = xxh3_64(definitions.as_bytes());
        let is_repeated = match tracker.job.checkpoint.schema_before.replace(now) {
            Some(before) if before != now => return Ok(true),
            // A swap can leave all definitions as they were, and a second run would undo it.
            Some(_) if statement::renames(query) => {
                tracker.job.checkpoint.schema_before = None;
                return Ok(false);
            }
            before => before.is_some(),
        };
        tracker.save().await?;
        let is_ours = tracker.job.settings.databases.iter().any(|it| **it == *query.database);
        self.target.use_database(if is_ours { &query.database } else { &tables[0].0 }).await?;
        let sql_mode = logged::sql_mode(query);
        let mark = if self.target.side == Side::Source { direct_writes::OWN_COMMENT } else { "" };
        let sql = format!("{mark}{}", self.dialect.adapt(sql, &sql_mode));
        let usual = std::mem::replace(&mut self.target.connection.timeout, SCHEMA_CHANGE_MAX);
        let done = self.target.run_in_mode(sql.as_bytes(), &sql_mode).await;
        self.target.connection.timeout = usual;
        match done {
            Err(error)
                if is_repeated && error.code().is_some_and(|it| ALREADY_DONE.contains(&it)) =>
            {
                Ok(true)
            }
            Err(error) if error.is_rejection() => {
                tracing::warn!(import = tracker.job.id, %error, "copying the tables of a schema change again");
                tracker.job.checkpoint.schema_before = None;
                Ok(false)
            }
            done => done.map(|()| true),
        }
    }
}
