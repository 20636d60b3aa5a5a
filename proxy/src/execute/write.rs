//! Executes `Write` plans: a statement's parts run atomically on several shards. Outside a
//! transaction, the statement runs in an implicit one.

mod upsert;

use super::{
    Position,
    load::LinesByShard,
    lock_order::NO_WAIT,
    transaction::{
        Access, Chain, Verb,
        branches::{QueuedPreamble, WatchFailure},
        savepoint_sql,
    },
};
use crate::execute::Executor;
use bytes::Bytes;
use shardline_backend::PooledConnection;
use shardline_error::failure::{BackendFailure, Failure};
use shardline_model::{catalog::Catalog, er, id::ShardId};
use shardline_results::diagnostics::{add_infos, renumber};
use shardline_router::plan::{
    AffectedRows, ChosenRows, InsertId, ShardStatement, UpsertAttempt, Write,
};
use shardline_wire::{OkPacket, Status};
use std::{collections::BTreeSet, sync::Arc};

/// The savepoint that a statement inside a transaction rolls back to if one of its parts fails.
const SAVEPOINT: &str = "_shardline_statement";

/// How a part of a write is rolled back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RollbackMethod {
    /// By rolling back the statement's implicit transaction.
    Rollback,
    /// To a savepoint set just before the part.
    Savepoint,
    /// To the savepoint that an earlier step set on the shard.
    LastSavepoint,
}

/// How the parts of a write take their locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LockOrder {
    /// All shards at once.
    Together,
    /// All shards at once, failing if a row is locked.
    WithoutWaiting,
    /// Shard by shard, so that two such statements cannot deadlock across shards.
    ByShard,
}

/// The shards that one statement has written so far.
#[derive(Debug)]
pub(crate) struct WriteSteps {
    /// Whether the statement runs in its own implicit transaction.
    own: bool,
    written: BTreeSet<ShardId>,
}

impl WriteSteps {
    pub(crate) fn new(own: bool) -> Self {
        WriteSteps { own, written: BTreeSet::new() }
    }

    /// Returns how the next part on a shard would be rolled back.
    pub(super) fn undone(&self, shard: ShardId) -> RollbackMethod {
        if self.own {
            RollbackMethod::Rollback
        } else if self.written.contains(&shard) {
            RollbackMethod::LastSavepoint
        } else {
            RollbackMethod::Savepoint
        }
    }

    /// Records the shards written by a successful step.
    pub(super) fn wrote(&mut self, write: &Write) {
        self.written.extend(write.parts.iter().map(|part| part.shard));
    }

    /// The shards with a savepoint from before the statement.
    pub(super) fn saved(&self) -> impl Iterator<Item = ShardId> + '_ {
        self.written.iter().copied().filter(|_| !self.own)
    }
}

/// A part that was sent.
pub(super) struct SentPart<'a> {
    pub(crate) sql: &'a [u8],
    pub(super) connection: PooledConnection,
    pub(super) entry: QueuedPreamble,
}

/// A part that got its response or could not be sent.
pub(super) struct AnsweredPart<'a> {
    pub(crate) sql: &'a [u8],
    pub(super) connection: PooledConnection,
    pub(super) answer: Result<OkPacket, BackendFailure>,
}

impl Executor {
    /// Runs a write on its shards and responds with one OK packet. `catalog` is released before the
    /// commit, which takes a newer one.
    pub(crate) async fn run_write(
        &mut self,
        plan: &Write,
        position: Position,
        catalog: Arc<Catalog>,
    ) -> Result<(), Failure> {
        let own = !self.transaction.is_transactional();
        if own {
            self.transaction.begin_statement();
        }
        self.allow_no_wait(own);
        let mut written = self.write_with_indexes(plan, WriteSteps::new(own), &catalog).await;
        if self.restart_in_order(&written).await {
            written = Box::pin(self.write_with_indexes(plan, WriteSteps::new(own), &catalog)).await;
        }
        drop(catalog);
        let (done, insert_id) = if own { self.end_statement(written).await? } else { written? };
        self.answer_write(plan, &done, insert_id, position)
    }

    /// Writes base rows before index entries, so that errors match those of a single server.
    async fn write_with_indexes(
        &mut self,
        plan: &Write,
        mut steps: WriteSteps,
        catalog: &Catalog,
    ) -> Result<(Vec<OkPacket>, InsertId), Failure> {
        let located = Box::pin(self.on_located_shards(plan)).await?;
        let plan = located.as_ref().unwrap_or(plan);
        let found = self.read_index_entries_before(plan).await?;
        let narrowed;
        let plan = match plan.choice.as_deref() {
            Some(choice) => {
                let chosen = ChosenRows::Counts(Box::pin(self.lock_first_rows(choice)).await?);
                let parts = choice.narrow(&plan.parts, &chosen);
                narrowed = Write { parts, locks_rows: false, choice: None, ..plan.clone() };
                &narrowed
            }
            None => plan,
        };
        let done = self.write_in_lock_order(plan, &steps).await;
        let done = done.map_err(|failure| upsert::or_staged(plan, failure))?;
        steps.wrote(plan);
        let rest = async {
            for rows in upsert::new_entries(plan, &done)? {
                self.step(|it| {
                    format!("write global index {} on {}", rows.index, it.shard_names(&rows.parts))
                });
                let write = Write::of_rows(rows.parts.clone());
                let written = self.write_parts(&write, |shard| steps.undone(shard)).await;
                written
                    .map_err(|failure| upsert::or_staged(plan, of_index(failure, &rows.index)))?;
                steps.wrote(&write);
            }
            for (follow, before) in plan.follows.iter().zip(found) {
                self.change_index(follow, before, &mut steps, catalog).await?;
            }
            self.taken_id(plan, &done).await
        };
        let rest = rest.await;
        if rest.is_err() {
            self.undo_steps(&steps).await?;
        }
        Ok((done, rest?))
    }

    /// Returns the plan for only the shards that have its rows, if a unique key identifies them.
    async fn on_located_shards(&mut self, plan: &Write) -> Result<Option<Write>, Failure> {
        let rows = self.locate(plan.locator.as_deref(), &plan.parts).await?;
        // Each part has the whole LIMIT.
        let Some(rows) = rows.filter(|rows| rows.0.len() == 1 || plan.choice.is_none()) else {
            return Ok(None);
        };
        let parts = rows.narrow(&plan.parts, self.mode());
        let mut follows = plan.follows.clone();
        for follow in &mut follows {
            follow.before = rows.narrow(&follow.before, self.mode());
        }
        Ok(Some(Write { parts, follows, locks_rows: false, choice: None, ..plan.clone() }))
    }

    /// Runs the client's statement on its shards.
    async fn write_in_lock_order(
        &mut self,
        plan: &Write,
        steps: &WriteSteps,
    ) -> Result<Vec<OkPacket>, Failure> {
        self.step(|it| format!("write on {}", it.shard_names(&plan.parts)));
        // Index maintenance has already locked the rows.
        let needs_order = plan.locks_rows && plan.parts.len() > 1 && plan.follows.is_empty();
        let order = match self.begin_locking(needs_order) {
            true => LockOrder::WithoutWaiting,
            false if needs_order => LockOrder::ByShard,
            false => LockOrder::Together,
        };
        let (lines, undone) = (LinesByShard::default(), |shard| steps.undone(shard));
        let done = self.write_portions(plan, &lines, undone, true, order).await?;
        self.allow_no_wait(false);
        Ok(done)
    }

    /// Returns the plan's insert id or, for offered ids, the first one that a new row used.
    async fn taken_id(&mut self, plan: &Write, done: &[OkPacket]) -> Result<InsertId, Failure> {
        let InsertId::Offered { first, count, .. } = plan.insert_id else {
            return Ok(plan.insert_id);
        };
        let copies = if plan.affected == AffectedRows::Copies { 1 } else { done.len() };
        let is_new = |ok: &OkPacket| {
            (first..first + count).contains(&ok.last_insert_id)
                && (ok.info.is_empty()
                    || memchr::memmem::find(&ok.info, b"Duplicates: 0 ").is_some())
        };
        let affected: u64 = done.iter().take(copies).map(|ok| ok.affected_rows).sum();
        if affected == count && done.iter().all(is_new) {
            return Ok(InsertId::Generated(first));
        }
        let Some(taken) = plan.taken.as_ref().filter(|_| affected > 0) else {
            return Ok(plan.insert_id);
        };
        let mut ids = Vec::new();
        for part in plan.parts.iter().take(copies) {
            let values = self
                .query_branch(part.shard, taken.as_bytes())
                .await?
                .into_iter()
                .flatten()
                .flatten();
            ids.extend(values.filter_map(|id| std::str::from_utf8(&id).ok()?.parse::<u64>().ok()));
        }
        Ok(ids.into_iter().min().map_or(plan.insert_id, InsertId::Generated))
    }

    /// Commits or rolls back a statement's implicit transaction.
    pub(crate) async fn end_statement<T>(
        &mut self,
        done: Result<T, Failure>,
    ) -> Result<T, Failure> {
        let verb = if done.is_ok() { Verb::Commit } else { Verb::Rollback };
        let finish = self.transaction.finish(verb, Chain::No);
        let finished = self.finish(finish).await;
        // The client gets the first error.
        let done = done?;
        finished?;
        Ok(done)
    }

    /// Rolls back the completed steps of a failed statement inside the client's transaction.
    pub(crate) async fn undo_steps(&mut self, steps: &WriteSteps) -> Result<(), Failure> {
        for shard in steps.saved() {
            if !self.transaction.is_branch(shard) {
                continue;
            }
            let Ok(connection) = self.connection(shard).await else { continue };
            let connection = self.roll_back_part(connection, SAVEPOINT).await?;
            self.hold_or_release(connection);
        }
        Ok(())
    }

    /// Runs the parts and returns their responses in shard order. If one fails, the others are
    /// rolled back.
    pub(super) async fn write_parts(
        &mut self,
        plan: &Write,
        undone: impl Fn(ShardId) -> RollbackMethod,
    ) -> Result<Vec<OkPacket>, Failure> {
        self.write_portions(plan, &LinesByShard::default(), undone, false, LockOrder::Together)
            .await
    }

    /// Like [`Self::write_parts`], but each part may also read lines of a LOAD DATA file.
    async fn write_portions(
        &mut self,
        plan: &Write,
        scans: &LinesByShard,
        undone: impl Fn(ShardId) -> RollbackMethod,
        warns: bool,
        order: LockOrder,
    ) -> Result<Vec<OkPacket>, Failure> {
        let mut waiting: Vec<_> =
            plan.parts.iter().zip(self.connections_of(&plan.parts).await?).collect();
        waiting.sort_by_key(|(part, _)| part.shard);
        let numbers = |shard: ShardId| match scans.get(shard) {
            Some(portion) => &portion.numbers[..],
            None => plan.rows.get(&shard).map(Vec::as_slice).unwrap_or_default(),
        };
        let (mut answered, first) = (Vec::<AnsweredPart<'_>>::new(), self.diagnostics.len());
        while !waiting.is_empty() && answered.iter().all(|part| part.answer.is_ok()) {
            let count = if order == LockOrder::ByShard { 1 } else { waiting.len() };
            let mut running = Vec::new();
            for (ShardStatement { shard, sql }, mut connection) in waiting.drain(..count) {
                match self.send_write(&mut connection, sql, undone(*shard), order).await {
                    Ok(entry) => running.push(SentPart { sql, connection, entry }),
                    Err(error) => {
                        answered.push(AnsweredPart { sql, connection, answer: Err(error) })
                    }
                }
            }
            if !scans.is_empty() {
                running = self.distribute_lines(running, &mut answered, scans).await?;
            }
            for sent in running {
                // All copies of a broadcast table give the same warnings.
                let warns = warns && (answered.is_empty() || plan.affected == AffectedRows::Sum);
                let numbers = warns.then(|| numbers(sent.connection.shard()));
                answered.push(self.read_part(plan, sent, numbers).await?);
            }
        }
        waiting.into_iter().for_each(|(_, idle)| self.hold_or_release(idle));
        self.diagnostics.order_by_rows(first);
        earliest_error_first(&mut answered, numbers, scans.is_empty());
        self.settle_parts(plan, answered, undone).await
    }

    /// Reads a part's response and, given the positions of its rows, its warnings.
    async fn read_part<'a>(
        &mut self,
        plan: &Write,
        SentPart { sql, mut connection, entry }: SentPart<'a>,
        numbers: Option<&[u64]>,
    ) -> Result<AnsweredPart<'a>, Failure> {
        let answer = match self.read_entry(&mut connection, entry).await {
            Err(failure) => Err(failure),
            Ok(()) => match self.read_next_ok_watched(&mut connection).await {
                Ok(Ok(ok)) => Ok(ok),
                Ok(Err(error)) => Err(BackendFailure::Told(error)),
                Err(WatchFailure::Backend(failure)) => Err(failure),
                Err(WatchFailure::Client(lost)) => return Err(lost.into()),
            },
        };
        if let (Ok(OkPacket { warnings: count @ 1.., .. }), Some(numbers)) = (&answer, numbers) {
            let before = self.diagnostics.len();
            self.fetch_warnings(&mut connection, *count).await;
            self.diagnostics.renumber(before, numbers);
        }
        if plan.load.as_ref().is_some_and(|load| load.assigns_variables) {
            match &answer {
                Ok(_) => self.read_back_variables(&mut connection, sql).await?,
                Err(BackendFailure::Told(_)) => {
                    self.read_back_after_error(&mut connection, sql).await;
                }
                Err(_) => {}
            }
        }
        Ok(AnsweredPart { sql, connection, answer })
    }

    /// Runs one step of a LOAD DATA statement.
    pub(crate) async fn write_step(
        &mut self,
        plan: &Write,
        scans: &LinesByShard,
        steps: &mut WriteSteps,
    ) -> Result<Vec<OkPacket>, Failure> {
        let done = self
            .write_portions(plan, scans, |shard| steps.undone(shard), true, LockOrder::Together)
            .await?;
        steps.wrote(plan);
        Ok(done)
    }

    async fn send_write(
        &mut self,
        connection: &mut PooledConnection,
        sql: &[u8],
        undone: RollbackMethod,
        order: LockOrder,
    ) -> Result<QueuedPreamble, BackendFailure> {
        let savepoint = (undone == RollbackMethod::Savepoint).then(|| savepoint_sql(SAVEPOINT));
        let prefixed = (order == LockOrder::WithoutWaiting).then(|| [NO_WAIT, sql].concat());
        let sql = prefixed.as_deref().unwrap_or(sql);
        self.send_batched(connection, Access::WRITE, savepoint.as_deref(), sql).await
    }

    /// Returns the connections to the transaction, successful parts first: a failed part may end
    /// the transaction, which must know about the others by then.
    async fn settle_parts(
        &mut self,
        plan: &Write,
        mut answered: Vec<AnsweredPart<'_>>,
        undone: impl Fn(ShardId) -> RollbackMethod,
    ) -> Result<Vec<OkPacket>, Failure> {
        answered.sort_by_key(|part| match part.answer {
            Ok(_) => 0,
            Err(BackendFailure::Told(_)) => 1,
            Err(BackendFailure::Lost(_)) => 2,
        });
        let failed = answered.iter().any(|part| part.answer.is_err());
        let (mut done, mut outcome) = (Vec::with_capacity(answered.len()), Ok(()));
        let mut is_rolled_back = false;
        for AnsweredPart { sql, mut connection, answer } in answered {
            if is_rolled_back {
                // Closing it rolls back this branch too.
                connection.poison();
                continue;
            }
            let (shard, had_begun) = (connection.shard(), self.transaction.has_begun());
            let left = match answer {
                Ok(_) if failed && undone(shard) != RollbackMethod::Rollback => {
                    match self.roll_back_part(connection, SAVEPOINT).await {
                        Ok(connection) => self.leave(connection, Access::READ, false).await,
                        Err(lost) => Err(lost),
                    }
                }
                Ok(ok) => {
                    let wrote = may_have_written(sql, &ok);
                    let opens_snapshot = !plan.opens_no_snapshot;
                    let access = Access { writes: wrote, opens_snapshot, ..Access::READ };
                    self.count_rows(ok.affected_rows);
                    done.push(ok);
                    self.leave(connection, access, false).await
                }
                Err(BackendFailure::Told(error)) => {
                    let left = self.leave(connection, Access::READ, true).await;
                    Err(left.err().unwrap_or_else(|| error.into()))
                }
                Err(lost) => {
                    connection.poison();
                    drop(connection);
                    Err(self.lost(shard, Access::WRITE, lost).await)
                }
            };
            // The client must get the error that has ended its transaction.
            is_rolled_back = left.is_err() && had_begun && !self.transaction.has_begun();
            outcome = if is_rolled_back { left } else { outcome.and(left) };
        }
        outcome.map(|()| done)
    }

    fn answer_write(
        &mut self,
        plan: &Write,
        done: &[OkPacket],
        insert_id: InsertId,
        position: Position,
    ) -> Result<(), Failure> {
        let packets = || done.iter();
        let affected_rows = match plan.affected {
            AffectedRows::Sum => packets().map(|ok| ok.affected_rows).sum(),
            AffectedRows::Copies => packets().map(|ok| ok.affected_rows).max().unwrap_or(0),
        };
        let inserts = plan.parts.iter().any(|part| inserts(&part.sql));
        // All parts end with the same clauses.
        let shortest = plan.parts.iter().min_by_key(|part| part.sql.len());
        let updates = packets().any(|ok| ok.info.is_empty())
            && shortest.is_some_and(|part| {
                part.sql.windows(9).any(|word| word.eq_ignore_ascii_case(b"DUPLICATE"))
            });
        let infos: Vec<_> = match plan.affected {
            // A server omits the info string for a single row.
            AffectedRows::Sum if inserts && done.len() > 1 => {
                packets().map(|ok| info_of_rows(ok, updates)).collect()
            }
            AffectedRows::Sum => packets().map(|ok| ok.info.clone()).collect(),
            AffectedRows::Copies => packets().map(|ok| ok.info.clone()).take(1).collect(),
        };
        let last_insert_id = match insert_id {
            InsertId::None => 0,
            InsertId::FromServer | InsertId::IfGenerated { .. } | InsertId::Offered { .. } => {
                packets()
                    .map(|ok| ok.last_insert_id)
                    .find(|id| ![0, UpsertAttempt::CONFLICT_ID].contains(id))
                    .unwrap_or(0)
            }
            InsertId::Generated(id) if affected_rows > 0 => id,
            InsertId::Explicit { shown, .. } if affected_rows > 0 => shown,
            InsertId::Generated(_) | InsertId::Explicit { .. } => 0,
        };
        self.note_affected(affected_rows);
        if matches!(
            insert_id,
            InsertId::Generated(_) | InsertId::Offered { is_set: true, .. } | InsertId::FromServer
        ) && last_insert_id > 0
        {
            self.values_mut().last_insert_id = last_insert_id;
        }
        let ok = OkPacket {
            affected_rows,
            last_insert_id,
            status: self.status(position),
            warnings: self.diagnostics.count(),
            info: add_infos(&infos).unwrap_or_default().into(),
            session: Vec::new(),
        };
        self.client.queue_ok(&ok);
        Ok(())
    }

    /// Returns the status flags for a response that the proxy generates.
    pub(crate) fn status(&self, position: Position) -> Status {
        let mut status = Status::NONE;
        let flags = [
            (self.transaction.autocommit(), Status::AUTOCOMMIT),
            (self.transaction.is_open(), Status::IN_TRANS),
            (self.transaction.is_read_only(), Status::IN_TRANS_READONLY),
            (position == Position::MoreFollow, Status::MORE_RESULTS),
            (self.mode().no_backslash_escapes, Status::NO_BACKSLASH_ESCAPES),
            (self.mode().ansi_quotes && self.mode().is_mariadb(), Status::ANSI_QUOTES),
        ];
        for (set, flag) in flags {
            if set {
                status |= flag;
            }
        }
        status
    }
}

/// Moves the error of the earliest row first, numbered within the whole statement, as on one
/// server. A duplicate key does not tell its row. It is put last if the statement `can_repeat` to find that.
fn earliest_error_first<'n>(
    answered: &mut [AnsweredPart<'_>],
    numbers: impl Fn(ShardId) -> &'n [u64],
    can_repeat: bool,
) {
    let rows = answered.iter_mut().enumerate().filter_map(|(place, part)| {
        let Err(BackendFailure::Told(error)) = &mut part.answer else { return None };
        let numbers = numbers(part.connection.shard());
        let row = renumber(&mut error.message, numbers).or(numbers.first().copied())?;
        Some((can_repeat && error.number == er::DUP_ENTRY, row, place))
    });
    if let Some((.., place)) = rows.min() {
        answered[..=place].rotate_right(1);
    }
}

/// Makes a duplicate key error name the global index.
pub(super) fn of_index(failure: Failure, index: &str) -> Failure {
    match failure {
        Failure::Sql(error) if error.number == er::DUP_ENTRY => Failure::Sql(error.for_key(index)),
        failure => failure,
    }
}

/// Whether a part, which has no comments, is INSERT or REPLACE.
fn inserts(sql: &[u8]) -> bool {
    let is = |word: &[u8]| sql.get(..word.len()).is_some_and(|s| s.eq_ignore_ascii_case(word));
    is(b"INSERT") || is(b"REPLACE")
}

/// Returns a shard's info string, generating the one that servers omit for a single row. With ON
/// DUPLICATE KEY UPDATE, an unchanged row does not count as a duplicate.
fn info_of_rows(ok: &OkPacket, updates: bool) -> Bytes {
    if !ok.info.is_empty() {
        return ok.info.clone();
    }
    let duplicates = u8::from(ok.affected_rows > 1 || (ok.affected_rows == 0 && !updates));
    format!("Records: 1  Duplicates: {duplicates}  Warnings: {}", ok.warnings).into()
}

/// Whether the statement may have changed a row; false if an UPDATE or DELETE matched none.
fn may_have_written(sql: &[u8], ok: &OkPacket) -> bool {
    let deletes = sql.get(..6).is_some_and(|verb| verb.eq_ignore_ascii_case(b"DELETE"));
    let found_none = deletes || ok.info.starts_with(b"Rows matched: 0 ");
    ok.affected_rows > 0 || ok.warnings > 0 || !found_none
}
