//! An apply worker: one of the connections that write a flow's rows. It applies queued work in
//! order and in batches, and saves its position in the same transaction. A replaced driver's
//! transaction finds another owner in the worker's state row and is rolled back.

use crate::{
    batch::{Batch, Guard, Method, RowGroup, RowOp, RowState, STATEMENT_BYTES, Statement},
    error::{MoveError, Side},
    fault,
    in_flight::{ApplyWork, InFlight},
    lock_retry::LockRetry,
    session::{READING, Session, WRITING},
    state::FlowStateSql,
    table::Table,
    zoned_rows,
};
use shardline_binlog::position::Position;
use shardline_codec::generated::{UTC, set_time_zone};
use shardline_model::{er, time_zone_log};
use shardline_mysql::{account::Endpoint, connection::text};
use shardline_replicate::apply::Sink;
use std::time::{Duration, Instant};
use std::{
    collections::VecDeque,
    sync::{Arc, atomic::Ordering},
};

/// Approximate maximum number of rows per transaction.
const ROWS_MAX: usize = 4_000;
/// Approximate maximum size of a transaction, in bytes.
const BYTES_MAX: usize = 4 << 20;
/// How long changes are collected for one transaction during the initial copy.
const BATCHING_DELAY: Duration = Duration::from_millis(100);
/// Bytes reserved in a packet in addition to the statement.
const STATEMENT_ROOM: usize = 1_024;

/// How long a row waits for a conflicting row outside the move to go away.
const COLLISION_MAX: Duration = Duration::from_secs(15);
const COLLISION_PAUSE: Duration = Duration::from_millis(100);

/// The state of one apply worker.
pub(crate) struct ApplyWorker {
    pub(crate) number: usize,
    pub(crate) side: Side,
    pub(crate) endpoint: Endpoint,
    /// The server that the rows come from.
    pub(crate) sender: (Side, Endpoint),
    pub(crate) names: FlowStateSql,
    pub(crate) tables: Vec<Arc<Table>>,
    pub(crate) run: Arc<InFlight>,
    /// Changes up to this position are already applied and are skipped.
    pub(crate) written: Position,
}

/// An apply worker with its connections.
pub(crate) struct ShardSink {
    worker: ApplyWorker,
    session: Session,
    /// Opened when it is first needed.
    sender: Option<Session>,
    packet_limit: usize,
}

/// Work that is written in one transaction.
#[derive(Default)]
struct ApplyBatch {
    batch: Batch,
    /// Copied rows, with the index of their table.
    chunk: Vec<(usize, RowGroup)>,
    numbers: Vec<u64>,
    position: Option<Position>,
    permits: Vec<Arc<tokio::sync::OwnedSemaphorePermit>>,
}

impl Sink for ShardSink {
    type Work = ApplyWork;
    type Error = MoveError;
    const BATCH_MAX: usize = 2_000;

    /// During the initial copy, lag does not matter, and a commit for each of the sender's would
    /// compete with the receiver's clients.
    fn batching_delay(&self, work: &ApplyWork) -> Option<Duration> {
        (matches!(work, ApplyWork::Changes { .. }) && self.worker.run.is_copying())
            .then_some(BATCHING_DELAY)
    }

    async fn apply(
        &mut self,
        work: ApplyWork,
        queue: &mut VecDeque<ApplyWork>,
    ) -> Result<(), MoveError> {
        let worker = &mut self.worker;
        queue.push_front(work);
        let mut gathered = worker.gather(queue);
        worker.read_zoned_rows(&mut self.sender, &mut gathered.batch).await?;
        worker.write(&mut self.session, &mut gathered, self.packet_limit).await?;

        if let Some(position) = gathered.position {
            worker.written = position;
        }
        worker.run.meter.rows_streamed.fetch_add(gathered.batch.rows() as u64, Ordering::Relaxed);
        for number in gathered.numbers {
            worker.run.part_done(number);
        }
        Ok(())
    }
}

impl ApplyWorker {
    pub(crate) async fn connect(self) -> Result<ShardSink, MoveError> {
        let mut session = Session::open(self.side, &self.endpoint, WRITING).await?;
        LockRetry::begin(&mut session).await?;
        let packet_limit = packet_limit(&mut session, self.side).await?;
        Ok(ShardSink { worker: self, session, sender: None, packet_limit })
    }

    /// Replaces the logged rows of tables with [`Table::zoned`] by their current versions.
    async fn read_zoned_rows(
        &self,
        sender: &mut Option<Session>,
        batch: &mut Batch,
    ) -> Result<(), MoveError> {
        for table in &self.tables {
            let keys = table.zoned.as_ref().map(|_| batch.upserted_keys(table.number));
            let Some(keys) = keys.filter(|keys| !keys.is_empty()) else { continue };
            let session = match sender {
                Some(session) => session,
                None => sender.insert(Session::open(self.sender.0, &self.sender.1, READING).await?),
            };
            let tuples = zoned_rows::read_current(session, table, &keys).await?;
            for (key, tuple) in keys.into_iter().zip(tuples) {
                let change = tuple.map_or(RowState::Delete, RowState::Upsert);
                batch.push(RowOp { table: table.number, key, change });
            }
        }
        Ok(())
    }

    /// Dequeues as much work as fits in one transaction.
    fn gather(&self, queue: &mut VecDeque<ApplyWork>) -> ApplyBatch {
        let mut gathered = ApplyBatch::default();
        let mut bytes = 0;
        while gathered.batch.rows() < ROWS_MAX && gathered.batch.bytes() + bytes < BYTES_MAX {
            match queue.pop_front() {
                None => break,
                Some(work @ ApplyWork::Changes { .. }) if bytes > 0 => {
                    // Changes that follow a chunk must be applied after it.
                    queue.push_front(work);
                    break;
                }
                Some(ApplyWork::Changes { number, position, has_more, ops }) => {
                    gathered.numbers.push(number);
                    if position <= self.written {
                        continue;
                    }
                    ops.into_iter().for_each(|op| gathered.batch.push(op));
                    if !has_more {
                        gathered.position = Some(position);
                    }
                }
                Some(ApplyWork::Rows { number, table, rows, permit }) => {
                    if gathered.batch.rows() > 0 {
                        // Changes that precede a chunk must be applied before it.
                        queue.push_front(ApplyWork::Rows { number, table, rows, permit });
                        break;
                    }
                    gathered.numbers.push(number);
                    bytes += rows.iter().map(RowGroup::bytes).sum::<usize>();
                    gathered.chunk.extend(rows.into_iter().map(|rows| (table, rows)));
                    gathered.permits.push(permit);
                }
            }
        }
        gathered
    }

    async fn write(
        &self,
        session: &mut Session,
        gathered: &mut ApplyBatch,
        limit: usize,
    ) -> Result<(), MoveError> {
        let position = gathered.position.clone().unwrap_or_else(|| self.written.clone());
        let (mut turn, mut progressed) = (LockRetry::default(), Instant::now());
        let mut method = Method::Insert;
        loop {
            let mut statements = gathered.batch.statements(&self.tables, method);
            let chunk = gathered.chunk.iter();
            statements.extend(
                chunk.flat_map(|(table, rows)| rows.statements(&self.tables[*table], method)),
            );
            for statement in &statements {
                self.check_length(statement, limit)?;
            }
            let collided = match statements.is_empty() {
                true => Ok(None),
                false => self.transaction(session, &statements, &position).await,
            };
            let guard = match collided {
                Ok(None) => return turn.done(session).await,
                Ok(Some(guard)) => guard,
                Err(MoveError::Refused { error, .. })
                    if error.code == er::DUP_ENTRY && method == Method::Insert =>
                {
                    session.one("rolling back", "ROLLBACK").await?;
                    method = Method::CheckAndReplace;
                    continue;
                }
                Err(error) => {
                    turn.again(session, error).await?;
                    continue;
                }
            };
            session.one("rolling back", "ROLLBACK").await?;
            method = Method::Insert;
            match self.withdraw_outdated(session, guard, gathered).await? {
                None => progressed = Instant::now(),
                Some(_) if progressed.elapsed() < COLLISION_MAX => {
                    tokio::time::sleep(COLLISION_PAUSE).await
                }
                Some(rows) => {
                    let table = self.tables[guard.table].name.clone();
                    return Err(MoveError::Collision { table, side: self.side, rows });
                }
            }
        }
    }

    /// Handles a collision. A row whose shard key has changed since it was read collides with its own
    /// new version, and is not written. Otherwise the other row may be such a version, which its own move
    /// will delete. Returns the first value that still collides.
    async fn withdraw_outdated(
        &self,
        session: &mut Session,
        guard: &Guard,
        gathered: &mut ApplyBatch,
    ) -> Result<Option<String>, MoveError> {
        const WHAT: &str = "checking a duplicate key";
        let Table { sql_name, rows, .. } = &*self.tables[guard.table];
        let (inside, key) = (&rows.filter, &guard.key.0);
        let numbered = guard.values.iter().enumerate();
        let cases: String =
            numbered.map(|(at, value)| format!(" WHEN {key} = {value} THEN {at}")).collect();
        let all = guard.values.join(", ");
        let sql = format!(
            "SELECT CASE{cases} END FROM {sql_name} WHERE {key} IN ({all}) AND NOT {inside}"
        );
        let found = session.one(WHAT, &sql).await?.rows;
        let mut sender = Session::open(self.sender.0, &self.sender.1, READING).await?;
        for value in
            found.iter().filter_map(|row| guard.values.get(text(row, 0)?.parse::<usize>().ok()?))
        {
            let sql = format!("SELECT 1 FROM {sql_name} WHERE {key} = {value} AND {inside}");
            if !sender.one(WHAT, &sql).await?.rows.is_empty() {
                return Ok(Some(format!("{key} = {value}")));
            }
            gathered.batch.withdraw(guard, value);
            for (_, rows) in gathered.chunk.iter_mut().filter(|it| it.0 == guard.table) {
                rows.withdraw(guard, value);
            }
        }
        Ok(found.is_empty().then(|| format!("a value of {key}")))
    }

    /// Checks the packet limit. An oversized row is always alone in its statement.
    fn check_length(&self, statement: &Statement, limit: usize) -> Result<(), MoveError> {
        let bytes = statement.bytes() + STATEMENT_ROOM;
        if bytes <= limit {
            return Ok(());
        }
        let is_of = |table: &&Arc<Table>| {
            ["INSERT", "REPLACE"]
                .iter()
                .any(|verb| statement.sql().starts_with(table.write_sql(verb).as_bytes()))
        };
        let table = self.tables.iter().find(is_of);
        let table = table.map_or_else(|| "a table".to_owned(), |table| table.name.clone());
        Err(MoveError::RowTooLarge { table, bytes, side: self.side, limit })
    }

    /// Runs the statements and commits. After a collision, it returns that check and stays open.
    async fn transaction<'s>(
        &self,
        session: &mut Session,
        statements: &'s [Statement],
        position: &Position,
    ) -> Result<Option<&'s Guard>, MoveError> {
        const WHAT: &str = "writing moved rows";
        fault::point("lane.begin").await?;
        if statements.iter().any(|it| matches!(it, Statement::Guard(..))) {
            // A check must lock absent values too, or the REPLACE could overwrite a client's new row.
            session.one(WHAT, "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ").await?;
        }
        let mut head = vec!["BEGIN".to_owned(), self.names.save_lane(self.number, position)];
        if *position == self.written {
            // Binlog readers recognize this transaction by its row, and only a change is logged.
            let other = Position { offset: position.offset + 1, ..position.clone() };
            head.insert(1, self.names.save_lane(self.number, &other));
        }
        if self.tables.iter().any(|table| table.zoned.is_some()) {
            // An earlier attempt may have failed in another zone.
            head.push(set_time_zone(UTC));
        }
        let logs_time_zone = session.can_log_time_zone
            && self.tables.iter().any(|table| table.definition.has_expressions());
        if logs_time_zone {
            head.push(time_zone_log::CALL.to_owned());
        }
        let (mut packet, mut guards) = (head.join("; ").into_bytes(), vec![None; head.len()]);
        let mut first = true;
        for statement in statements {
            if matches!(statement, Statement::Bulk(..))
                || packet.len() + statement.bytes() > STATEMENT_BYTES
            {
                if let Some(guard) = self.send(session, &packet, &guards, first, WHAT).await? {
                    return Ok(Some(guard));
                }
                first = false;
                packet.clear();
                guards.clear();
            }
            if let Statement::Bulk(sql, types, rows) = statement {
                let written = session.connection.run_bulk(sql, types, rows).await;
                written.map_err(|error| MoveError::of(self.side, WHAT, error))?;
                continue;
            }
            if !packet.is_empty() {
                packet.extend_from_slice(b"; ");
            }
            packet.extend_from_slice(statement.sql());
            guards.push(match statement {
                Statement::Guard(guard, _) => Some(guard),
                Statement::Write(_) | Statement::Bulk(..) | Statement::TimeZone(_) => None,
            });
            if logs_time_zone && matches!(statement, Statement::TimeZone(_)) {
                packet.extend_from_slice(format!("; {}", time_zone_log::CALL).as_bytes());
                guards.push(None);
            }
        }
        if let Some(guard) = self.send(session, &packet, &guards, first, WHAT).await? {
            return Ok(Some(guard));
        }
        fault::point("lane.commit").await?;
        session.one(WHAT, "COMMIT").await?;
        fault::point("lane.committed").await.map(|()| None)
    }

    /// Sends part of a transaction, and returns the check that failed. The first part starts the
    /// transaction.
    async fn send<'s>(
        &self,
        session: &mut Session,
        packet: &[u8],
        guards: &[Option<&'s Guard>],
        first: bool,
        what: &'static str,
    ) -> Result<Option<&'s Guard>, MoveError> {
        if packet.is_empty() {
            return Ok(None);
        }
        let answers = session.run(what, packet).await?;
        if first && answers.get(1).is_none_or(|answer| answer.affected != 1) {
            return Err(MoveError::NotOwner { id: self.names.id.clone() });
        }
        Ok(guards
            .iter()
            .zip(&answers)
            .find_map(|(guard, answer)| guard.filter(|_| !answer.rows.is_empty())))
    }
}

/// Returns the server's `max_allowed_packet`, in bytes.
pub(crate) async fn packet_limit(session: &mut Session, side: Side) -> Result<usize, MoveError> {
    const WHAT: &str = "max_allowed_packet";
    let answer = session.one(WHAT, "SELECT @@global.max_allowed_packet").await?;
    let limit = answer.text(0).and_then(|text| text.parse().ok());
    limit.ok_or(MoveError::Answer { side, what: WHAT })
}
