//! An apply worker: one of the connections that write a flow's rows. It applies queued work in
//! order and in batches, and saves its position in the same transaction. A replaced driver's
//! transaction finds another owner in the worker's state row and is rolled back.

use crate::{
    batch::{Batch, RowGroup, STATEMENT_BYTES, Statement, build_group_upserts},
    error::{MoveError, Side},
    fault,
    in_flight::{ApplyWork, InFlight},
    lock_retry::LockRetry,
    session::{Session, WRITING},
    state::FlowStateSql,
    table::Table,
};
use shardline_binlog::position::Position;
use shardline_mysql::{account::Endpoint, connection::text};
use std::{
    collections::VecDeque,
    sync::{Arc, atomic::Ordering},
};
use tokio::sync::mpsc;

/// Approximate maximum number of rows per transaction.
const ROWS_MAX: usize = 4_000;
/// Approximate maximum size of a transaction, in bytes.
const BYTES_MAX: usize = 4 << 20;
/// Maximum number of binlog transactions batched into one transaction.
const GATHERED_MAX: usize = 2_000;
/// Bytes reserved in a packet in addition to the statement.
const STATEMENT_ROOM: usize = 1_024;

/// The state of one apply worker.
pub(crate) struct ApplyWorker {
    pub(crate) number: usize,
    pub(crate) side: Side,
    pub(crate) endpoint: Endpoint,
    pub(crate) names: FlowStateSql,
    pub(crate) tables: Vec<Arc<Table>>,
    pub(crate) run: Arc<InFlight>,
    /// Changes up to this position are already applied and are skipped.
    pub(crate) written: Position,
    pub(crate) work: mpsc::Receiver<ApplyWork>,
}

/// Work that is written in one transaction.
#[derive(Default)]
struct ApplyBatch {
    batch: Batch,
    chunk: Vec<Statement>,
    numbers: Vec<u64>,
    position: Option<Position>,
    permits: Vec<Arc<tokio::sync::OwnedSemaphorePermit>>,
}

impl ApplyWorker {
    /// Applies work until the queue closes.
    pub(crate) async fn run(mut self) -> Result<(), MoveError> {
        let mut session = Session::open(self.side, &self.endpoint, WRITING).await?;
        LockRetry::begin(&mut session).await?;
        let limit = packet_limit(&mut session, self.side).await?;
        let mut queue = VecDeque::new();
        loop {
            if queue.is_empty() {
                match self.work.recv().await {
                    Some(work) => queue.push_back(work),
                    None => return Ok(()),
                }
            }
            while queue.len() < GATHERED_MAX
                && let Ok(work) = self.work.try_recv()
            {
                queue.push_back(work);
            }
            let gathered = self.gather(&mut queue);
            self.write(&mut session, &gathered, limit).await?;
            if let Some(position) = gathered.position {
                self.written = position;
            }
            self.run.meter.rows_streamed.fetch_add(gathered.batch.rows() as u64, Ordering::Relaxed);
            for number in gathered.numbers {
                self.run.part_done(number);
            }
        }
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
                Some(ApplyWork::Changes { number, position, ops }) => {
                    gathered.numbers.push(number);
                    if position <= self.written {
                        continue;
                    }
                    ops.into_iter().for_each(|op| gathered.batch.push(op));
                    gathered.position = Some(position);
                }
                Some(ApplyWork::Rows { number, table, rows, permit }) => {
                    if gathered.batch.rows() > 0 {
                        // Changes that precede a chunk must be applied before it.
                        queue.push_front(ApplyWork::Rows { number, table, rows, permit });
                        break;
                    }
                    gathered.numbers.push(number);
                    bytes += rows.iter().map(RowGroup::bytes).sum::<usize>();
                    gathered.chunk.extend(build_group_upserts(&self.tables[table], rows));
                    gathered.permits.push(permit);
                }
            }
        }
        gathered
    }

    async fn write(
        &self,
        session: &mut Session,
        gathered: &ApplyBatch,
        limit: usize,
    ) -> Result<(), MoveError> {
        let mut statements = gathered.batch.statements(&self.tables);
        let statements = if statements.is_empty() { &gathered.chunk } else { &mut statements };
        if statements.is_empty() {
            return Ok(());
        }
        for statement in statements.iter() {
            self.check_length(statement, limit)?;
        }
        let position = gathered.position.as_ref().unwrap_or(&self.written);
        let mut turn = LockRetry::default();
        while let Err(error) = self.transaction(session, statements, position).await {
            turn.again(session, error).await?;
        }
        turn.done(session).await
    }

    /// Checks the packet limit. An oversized row is always alone in its statement.
    fn check_length(&self, statement: &Statement, limit: usize) -> Result<(), MoveError> {
        let bytes = statement.sql().len() + STATEMENT_ROOM;
        if bytes <= limit {
            return Ok(());
        }
        let is_of =
            |table: &&Arc<Table>| statement.sql().starts_with(table.replace_sql().as_bytes());
        let table = self.tables.iter().find(is_of);
        let table = table.map_or_else(|| "a table".to_owned(), |table| table.name.clone());
        Err(MoveError::RowTooLarge { table, bytes, side: self.side, limit })
    }

    async fn transaction(
        &self,
        session: &mut Session,
        statements: &[Statement],
        position: &Position,
    ) -> Result<(), MoveError> {
        const WHAT: &str = "writing moved rows";
        fault::point("lane.begin").await?;
        let mut packet =
            format!("BEGIN; {}", self.names.save_lane(self.number, position)).into_bytes();
        let mut guards = vec![None, None];
        let mut first = true;
        for statement in statements {
            if packet.len() + statement.sql().len() > STATEMENT_BYTES {
                self.send(session, &packet, &guards, first, WHAT).await?;
                first = false;
                packet.clear();
                guards.clear();
            }
            if !packet.is_empty() {
                packet.extend_from_slice(b"; ");
            }
            packet.extend_from_slice(statement.sql());
            guards.push(match statement {
                Statement::Guard(table, _) => Some(*table),
                Statement::Write(_) => None,
            });
        }
        self.send(session, &packet, &guards, first, WHAT).await?;
        fault::point("lane.commit").await?;
        session.one(WHAT, "COMMIT").await?;
        fault::point("lane.committed").await
    }

    /// Sends part of a transaction and checks the results. The first part starts the transaction.
    async fn send(
        &self,
        session: &mut Session,
        packet: &[u8],
        guards: &[Option<usize>],
        first: bool,
        what: &'static str,
    ) -> Result<(), MoveError> {
        if packet.is_empty() {
            return Ok(());
        }
        let answers = session.run(what, packet).await?;
        if first && answers.get(1).is_none_or(|answer| answer.affected != 1) {
            return Err(MoveError::NotOwner { id: self.names.id.clone() });
        }
        for (guard, answer) in guards.iter().zip(&answers) {
            let Some(table) = guard.and_then(|number| self.tables.get(number)) else { continue };
            if !answer.rows.is_empty() {
                let rows: Vec<String> = answer.rows.iter().filter_map(|row| text(row, 0)).collect();
                let rows = format!("{} = {}", table.guards().join(", "), rows.join(", "));
                let table = table.name.clone();
                return Err(MoveError::Collision { table, side: self.side, rows });
            }
        }
        Ok(())
    }
}

/// Returns the server's `max_allowed_packet`, in bytes.
pub(crate) async fn packet_limit(session: &mut Session, side: Side) -> Result<usize, MoveError> {
    const WHAT: &str = "max_allowed_packet";
    let answer = session.one(WHAT, "SELECT @@global.max_allowed_packet").await?;
    let limit = answer.text(0).and_then(|text| text.parse().ok());
    limit.ok_or(MoveError::Answer { side, what: WHAT })
}
