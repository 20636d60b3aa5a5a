//! State shared by a running flow's tasks: the work in flight, in binlog order, and its waiters. A
//! [`InFlight`] lasts from one start of the flow to its next failure; waiters and counters outlive it.

use crate::{
    batch::{RowGroup, RowOp},
    progress::ProgressCounters,
};
use parking_lot::Mutex;
use shardline_binlog::position::Position;
use shardline_replicate::checkpoint::{CopyProgress, Tracker};
use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Instant, SystemTime, UNIX_EPOCH},
};
use tokio::sync::{OwnedSemaphorePermit, oneshot};

/// Maximum number of concurrent marker waiters.
const WAITERS_MAX: usize = 10_000;

/// The rows of a chunk, ready for the apply workers.
#[derive(Debug)]
pub(crate) struct ChunkRows {
    /// Index of the table within the move.
    pub(crate) table: usize,
    /// The rows, grouped by statement.
    pub(crate) groups: Vec<RowGroup>,
    /// Total number of rows.
    pub(crate) rows: u64,
    /// Bytes of their statements.
    pub(crate) bytes: u64,
    /// The key range's number, if this is its last chunk.
    pub(crate) piece: Option<u64>,
    /// Counts this chunk against the limit on chunks in flight.
    pub(crate) permit: Arc<OwnedSemaphorePermit>,
}

/// Work for an apply worker, in binlog order.
#[derive(Debug)]
pub(crate) enum ApplyWork {
    /// Changes of one transaction.
    Changes {
        /// Sequence number in the tracker.
        number: u64,
        /// The binlog position after the transaction.
        position: Position,
        /// Whether more parts of the transaction follow, so that `position` is not reached yet.
        has_more: bool,
        /// This worker's row changes.
        ops: Vec<RowOp>,
    },
    /// Rows of one chunk.
    Rows {
        /// Sequence number in the tracker.
        number: u64,
        /// Index of the table within the move.
        table: usize,
        /// The rows, grouped by statement.
        rows: Vec<RowGroup>,
        /// Released once the rows are written.
        permit: Arc<OwnedSemaphorePermit>,
    },
}

/// A waiter for a marker to be applied.
#[derive(Debug)]
enum Waiter {
    Drain(oneshot::Sender<Position>),
    Heartbeat(Instant),
}

/// Markers that were written to the sender's binlog and are not applied yet.
#[derive(Debug, Default)]
pub(crate) struct BinlogMarkers {
    last: AtomicU64,
    waiting: Mutex<HashMap<u64, Waiter>>,
    /// Latency of the last heartbeat in microseconds, plus 1; 0 before the first.
    latency_us: AtomicU64,
}

impl BinlogMarkers {
    /// Returns a new, strictly increasing marker number.
    pub(crate) fn next(&self) -> u64 {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let now = u64::try_from(now.as_micros()).unwrap_or(u64::MAX);
        let next = |last: u64| Some(now.max(last + 1));
        match self.last.try_update(Ordering::Relaxed, Ordering::Relaxed, next) {
            Ok(last) | Err(last) => now.max(last + 1),
        }
    }

    /// Returns a receiver that completes once everything before the marker is applied.
    pub(crate) fn wait(&self, mark: u64) -> oneshot::Receiver<Position> {
        let (sender, receiver) = oneshot::channel();
        let mut waiting = self.waiting.lock();
        if waiting.len() < WAITERS_MAX {
            waiting.insert(mark, Waiter::Drain(sender));
        }
        receiver
    }

    /// Registers a heartbeat marker, whose latency is measured.
    pub(crate) fn heartbeat(&self, mark: u64) {
        let mut waiting = self.waiting.lock();
        if waiting.len() < WAITERS_MAX {
            waiting.insert(mark, Waiter::Heartbeat(Instant::now()));
        }
    }

    fn reached(&self, mark: u64, position: &Position) {
        match self.waiting.lock().remove(&mark) {
            Some(Waiter::Drain(sender)) => drop(sender.send(position.clone())),
            Some(Waiter::Heartbeat(sent)) => {
                let us = u64::try_from(sent.elapsed().as_micros()).unwrap_or(u64::MAX - 1);
                self.latency_us.store(us + 1, Ordering::Relaxed);
            }
            None => {}
        }
    }

    /// Returns the lag in milliseconds: the age of the oldest pending heartbeat or the latency of
    /// the last completed one, whichever is greater.
    pub(crate) fn lag_ms(&self) -> Option<u64> {
        let sent = |waiter: &Waiter| match waiter {
            Waiter::Heartbeat(sent) => Some(*sent),
            Waiter::Drain(_) => None,
        };
        let oldest = self.waiting.lock().values().filter_map(sent).min();
        let last = self.latency_us.load(Ordering::Relaxed).checked_sub(1)?;
        let open = oldest.map_or(0, |sent| u64::try_from(sent.elapsed().as_micros()).unwrap_or(0));
        Some(last.max(open) / 1_000)
    }

    /// Discards the pending heartbeats of a failed run, which will never arrive.
    pub(crate) fn forget_heartbeats(&self) {
        self.waiting.lock().retain(|_, waiter| matches!(waiter, Waiter::Drain(_)));
    }
}

/// The key ranges of one table that are in flight.
#[derive(Debug, Default)]
struct TableCopyTracker {
    tracker: Tracker<Option<Vec<String>>>,
    copied: CopyProgress,
}

/// Progress that takes effect once all earlier work is written.
#[derive(Debug)]
struct Checkpoint {
    position: Position,
    mark: Option<u64>,
    chunk: Option<Chunk>,
}

#[derive(Debug)]
struct Chunk {
    table: usize,
    piece: Option<u64>,
    rows: u64,
    bytes: u64,
}

#[derive(Debug, Default)]
struct InFlightState {
    tracker: Tracker<Checkpoint>,
    chunks: HashMap<u64, oneshot::Receiver<ChunkRows>>,
    tables: Vec<TableCopyTracker>,
    /// The binlog position up to which all work is applied.
    applied: Position,
}

/// Tracks the work in flight between one start of a flow and its next failure.
#[derive(Debug)]
pub(crate) struct InFlight {
    inner: Mutex<InFlightState>,
    pub(crate) marks: Arc<BinlogMarkers>,
    pub(crate) meter: Arc<ProgressCounters>,
}

impl InFlight {
    pub(crate) fn new(
        marks: Arc<BinlogMarkers>,
        meter: Arc<ProgressCounters>,
        from: Position,
        copied: Vec<CopyProgress>,
    ) -> Self {
        let pieces = |copied| TableCopyTracker { tracker: Tracker::default(), copied };
        let tables = copied.into_iter().map(pieces).collect();
        let inner = InFlightState { tables, applied: from, ..InFlightState::default() };
        Self { inner: Mutex::new(inner), marks, meter }
    }

    /// Returns the position up to which the binlog is applied on the receiver.
    pub(crate) fn applied(&self) -> Position {
        self.inner.lock().applied.clone()
    }

    /// Returns the copy progress of each table.
    pub(crate) fn copied(&self) -> Vec<CopyProgress> {
        self.inner.lock().tables.iter().map(|table| table.copied.clone()).collect()
    }

    /// Registers a key range that ends at `last` (`None`: end of table) and returns its number.
    pub(crate) fn begin_range(&self, table: usize, last: Option<Vec<String>>) -> u64 {
        self.inner.lock().tables[table].tracker.begin(1, last)
    }

    /// Registers a chunk for a marker that is about to be written.
    pub(crate) fn expect_chunk(&self, mark: u64) -> oneshot::Sender<ChunkRows> {
        let (sender, receiver) = oneshot::channel();
        self.inner.lock().chunks.insert(mark, receiver);
        sender
    }

    /// Takes the chunk registered for a marker, if any.
    pub(crate) fn chunk_at(&self, mark: u64) -> Option<oneshot::Receiver<ChunkRows>> {
        self.inner.lock().chunks.remove(&mark)
    }

    /// Registers a transaction whose changes go to `lanes` apply workers.
    pub(crate) fn begin_changes(&self, position: &Position, lanes: usize) -> u64 {
        let point = Checkpoint { position: position.clone(), mark: None, chunk: None };
        self.begin(lanes, point)
    }

    /// Registers a marker that has no chunk.
    pub(crate) fn begin_mark(&self, position: &Position, mark: u64) {
        let point = Checkpoint { position: position.clone(), mark: Some(mark), chunk: None };
        self.begin(0, point);
    }

    /// Registers a chunk, which one apply worker writes unless it is empty.
    pub(crate) fn begin_chunk(&self, position: &Position, chunk: &ChunkRows) -> u64 {
        let lanes = usize::from(!chunk.groups.is_empty());
        let (table, piece, rows, bytes) = (chunk.table, chunk.piece, chunk.rows, chunk.bytes);
        let chunk = Some(Chunk { table, piece, rows, bytes });
        self.begin(lanes, Checkpoint { position: position.clone(), mark: None, chunk })
    }

    fn begin(&self, lanes: usize, point: Checkpoint) -> u64 {
        let mut inner = self.inner.lock();
        let number = inner.tracker.begin(lanes, point);
        self.advance(&mut inner);
        number
    }

    /// Advances the position past events that need no work.
    pub(crate) fn read_up_to(&self, position: &Position) {
        let mut inner = self.inner.lock();
        if inner.tracker.open() == 0 {
            if inner.applied < *position {
                inner.applied = position.clone();
            }
        } else {
            let point = Checkpoint { position: position.clone(), mark: None, chunk: None };
            inner.tracker.begin(0, point);
        }
    }

    /// Records that an apply worker has written its part of `number`.
    pub(crate) fn part_done(&self, number: u64) {
        let mut inner = self.inner.lock();
        inner.tracker.part_done(number);
        self.advance(&mut inner);
    }

    /// Whether the initial copy is incomplete.
    pub(crate) fn is_copying(&self) -> bool {
        self.inner.lock().tables.iter().any(|table| !table.copied.done)
    }

    fn advance(&self, inner: &mut InFlightState) {
        while let Some(point) = inner.tracker.next_done() {
            if let Some(chunk) = point.chunk {
                self.meter.copied(chunk.rows, chunk.bytes);
                let table = &mut inner.tables[chunk.table];
                table.copied.rows += chunk.rows;
                table.copied.bytes += chunk.bytes;
                if let Some(piece) = chunk.piece {
                    table.tracker.part_done(piece);
                }
                while let Some(last) = table.tracker.next_done() {
                    match last {
                        Some(key) => table.copied.key = key,
                        None => table.copied.done = true,
                    }
                }
            }
            if let Some(mark) = point.mark {
                self.marks.reached(mark, &point.position);
            }
            if point.position > inner.applied {
                inner.applied = point.position;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(offset: u64) -> Position {
        Position { file: "b.000001".into(), offset }
    }

    fn run() -> InFlight {
        let copied = vec![CopyProgress::default()];
        InFlight::new(Arc::default(), Arc::default(), at(4), copied)
    }

    #[test]
    fn a_mark_is_reached_when_all_before_it_is_written() {
        let run = run();
        let mut reached = run.marks.wait(7);
        let number = run.begin_changes(&at(10), 2);
        run.begin_mark(&at(20), 7);
        run.read_up_to(&at(30));
        run.part_done(number);
        assert_eq!(run.applied(), at(4));
        assert!(reached.try_recv().is_err());
        run.part_done(number);
        assert_eq!(reached.try_recv(), Ok(at(20)));
        assert_eq!(run.applied(), at(30));
    }

    #[test]
    fn a_table_is_copied_in_order() {
        let run = run();
        let first = run.begin_range(0, Some(vec!["5".into()]));
        let second = run.begin_range(0, None);
        let permits = Arc::new(tokio::sync::Semaphore::new(2));
        let chunk = |piece| {
            let permit = permits.clone().try_acquire_owned().expect("a permit");
            ChunkRows {
                table: 0,
                groups: vec![],
                rows: 3,
                bytes: 9,
                piece: Some(piece),
                permit: Arc::new(permit),
            }
        };
        run.begin_chunk(&at(10), &chunk(second));
        assert_eq!((run.copied()[0].key.len(), run.copied()[0].done), (0, false));
        run.begin_chunk(&at(20), &chunk(first));
        let copied = &run.copied()[0];
        assert_eq!((copied.key.len(), copied.done, copied.rows), (1, true, 6));
    }

    #[test]
    fn marks_have_numbers_of_their_own() {
        let marks = BinlogMarkers::default();
        let all: Vec<u64> = (0..1_000).map(|_| marks.next()).collect();
        assert!(all.is_sorted_by(|a, b| a < b));
        assert_eq!(marks.lag_ms(), None);
        marks.heartbeat(1);
        marks.reached(1, &at(4));
        assert!(marks.lag_ms().is_some_and(|ms| ms < 1_000));
    }
}
