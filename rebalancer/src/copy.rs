//! The initial copy: reads the existing rows in chunks. Each chunk is read right after a marker is
//! written to the sender's binlog, and is applied when the change stream reaches that marker.
//! Earlier changes are already in the chunk; later ones are applied on top of it.

use crate::{
    JobThrottle,
    batch::RowGroup,
    error::{MoveError, Side},
    fault,
    in_flight::{ChunkRows, InFlight},
    parameters,
    session::{READING, Session},
    state::FlowStateSql,
    table::Table,
    zoned_rows,
};
use bytes::BytesMut;
use shardline_binlog::literal;
use shardline_mysql::{account::Endpoint, connection::NextRow};
use shardline_replicate::{
    checkpoint::CopyProgress, chunk::Chunker, copy::CHUNK_BYTES_MAX, key::KeyRange,
};
use shardline_wire::row::TextRow;
use std::{sync::Arc, time::Instant};
use tokio::sync::{Semaphore, mpsc};

const WHAT: &str = "reading rows to copy";
/// Target size of a chunk, in bytes.
const CHUNK_BYTES: f64 = (2 << 20) as f64;
/// Bounds on the number of rows that one chunk scans.
const CHUNK_ROWS_MIN: u64 = 16;
const CHUNK_ROWS_MAX: u64 = 100_000;

/// State shared by the task that splits tables into key ranges and by the readers.
#[derive(Clone)]
pub(crate) struct InitialCopy {
    pub(crate) side: Side,
    pub(crate) endpoint: Endpoint,
    pub(crate) names: FlowStateSql,
    pub(crate) tables: Vec<Arc<Table>>,
    pub(crate) run: Arc<InFlight>,
    /// Permits for chunks that are read but not yet written; `places_max` in total.
    pub(crate) places: Arc<Semaphore>,
    pub(crate) places_max: u32,
    pub(crate) pace: Arc<JobThrottle>,
    /// Whether the receiver has bulk execution.
    pub(crate) has_bulk: bool,
}

/// A primary key range of a table, copied as one or more chunks.
#[derive(Debug)]
pub(crate) struct ChunkRange {
    table: usize,
    number: u64,
    range: KeyRange,
}

impl InitialCopy {
    /// Splits the uncopied part of each table into key ranges.
    pub(crate) async fn split_tables(
        self,
        copied: Vec<CopyProgress>,
        pieces: mpsc::Sender<ChunkRange>,
    ) -> Result<(), MoveError> {
        let mut session = Session::open(self.side, &self.endpoint, READING).await?;
        for (table, copied) in self.tables.iter().zip(copied) {
            if copied.done {
                continue;
            }
            let row_bytes = row_bytes(&mut session, table).await?;
            let rows = (CHUNK_BYTES / row_bytes.max(16.0) / table.units.share().max(0.001)) as u64;
            // Beside clients, a chunk must occupy a server for only milliseconds.
            let divisor = || if self.pace.is_throttling() { 4 } else { 1 };
            let rows = || (rows.min(CHUNK_ROWS_MAX) / divisor()).max(CHUNK_ROWS_MIN);
            let mut chunker = if table.units.is_computed() {
                Chunker::new(&table.rows, copied.key)
            } else {
                Chunker::counting_covered_rows(&table.rows, copied.key)
            };
            while let Some(range) = chunker.next(&mut session, rows()).await? {
                let number = self.run.begin_range(table.number, range.until.clone());
                let sent = pieces.send(ChunkRange { table: table.number, number, range }).await;
                sent.map_err(|_| MoveError::Stopped)?;
            }
        }
        Ok(())
    }

    /// Reads key ranges until the channel closes.
    pub(crate) async fn read(
        self,
        place: u32,
        pieces: Arc<tokio::sync::Mutex<mpsc::Receiver<ChunkRange>>>,
    ) -> Result<(), MoveError> {
        let mut session = Session::open(self.side, &self.endpoint, READING).await?;
        loop {
            let piece = pieces.lock().await.recv().await;
            let Some(piece) = piece else { return Ok(()) };
            let mut after = Some(piece.range.after);
            while let Some(from) = after.take() {
                let turn = self.pace.acquire_chunk_permit().await;
                let begun = Instant::now();
                let range = KeyRange { after: from, until: piece.range.until.clone() };
                let bytes;
                (after, bytes) =
                    self.read_chunk(&mut session, place, piece.table, piece.number, &range).await?;
                if self.pace.is_throttling() {
                    // Writes affect clients too, so time them: wait for all permits.
                    let written = self.places.acquire_many(self.places_max).await;
                    drop(written.map_err(|_| MoveError::Stopped)?);
                }
                self.pace.pause(bytes, begun.elapsed()).await;
                drop(turn);
            }
        }
    }

    /// Reads and submits one chunk. Returns the key to resume after, if any, and the byte count.
    async fn read_chunk(
        &self,
        session: &mut Session,
        place: u32,
        table: usize,
        piece: u64,
        range: &KeyRange,
    ) -> Result<(Option<Vec<String>>, u64), MoveError> {
        let permit = self.places.clone().acquire_owned().await.map_err(|_| MoveError::Stopped)?;
        let mark = self.run.marks.next();
        let hand_over = self.run.expect_chunk(mark);
        session.one("writing a binlog marker", &self.names.mark(place, mark)).await?;
        fault::point("copy.marked").await?;
        let table = &self.tables[table];
        let mut builder = self.read_range(session, table, range, CHUNK_BYTES_MAX).await?;
        let mut rest = None;
        if builder.is_cut() {
            // The result was abandoned partway, so the connection is unusable.
            *session = Session::open(self.side, &self.endpoint, READING).await?;
            let start = table.rows.shorten(session, range, builder.rows).await?;
            builder = self.read_range(session, table, &start, usize::MAX).await?;
            rest = start.until.filter(|until| Some(until) != range.until.as_ref());
        }
        fault::point("copy.read").await?;
        let bytes = builder.bytes as u64;
        let chunk = ChunkRows {
            table: table.number,
            rows: builder.rows,
            bytes,
            groups: builder.groups,
            piece: rest.is_none().then_some(piece),
            permit: Arc::new(permit),
        };
        hand_over.send(chunk).map_err(|_| MoveError::Stopped)?;
        Ok((rest, bytes))
    }

    /// Reads the rows of a range, and stops beyond `bytes_max`.
    async fn read_range(
        &self,
        session: &mut Session,
        table: &Table,
        range: &KeyRange,
        bytes_max: usize,
    ) -> Result<ChunkBuilder, MoveError> {
        // A precaution: triggers skip moved rows, which is tested only for SQL text.
        let is_bulk =
            self.has_bulk && !table.has_triggers && table.written_columns().next().is_some();
        let mut builder = ChunkBuilder { is_bulk, bytes_max, ..ChunkBuilder::default() };
        session.start_rows(WHAT, &table.rows.select(&table.select_list(), range)).await?;
        match table.zoned {
            None => self.read_rows(session, table, &mut builder).await?,
            Some(_) => self.read_zoned_rows(session, table, &mut builder).await?,
        }
        Ok(builder)
    }

    /// Like [`InitialCopy::read_rows`], for a table with [`Table::zoned`].
    async fn read_zoned_rows(
        &self,
        session: &mut Session,
        table: &Table,
        builder: &mut ChunkBuilder,
    ) -> Result<(), MoveError> {
        let mut rows = Vec::new();
        loop {
            let row = session.connection.next_values().await;
            let Some(row) = row.map_err(|error| MoveError::of(self.side, WHAT, error))? else {
                break;
            };
            builder.bytes += row.iter().flatten().map(|value| value.len()).sum::<usize>();
            builder.rows += 1;
            if builder.is_cut() {
                return Ok(());
            }
            rows.push(row);
        }
        builder.groups = RowGroup::of(zoned_rows::encode(session, table, &rows).await?.iter());
        Ok(())
    }

    /// Reads the rows of the running query.
    async fn read_rows(
        &self,
        session: &mut Session,
        table: &Table,
        builder: &mut ChunkBuilder,
    ) -> Result<(), MoveError> {
        let (mut tuple, mut parameters) = (Vec::new(), BytesMut::new());
        loop {
            let payload = match session.next_row(WHAT).await? {
                NextRow::Row(payload) => payload,
                NextRow::End(_) => return Ok(()),
            };
            let row: Result<Vec<Option<&[u8]>>, _> = TextRow::new(&payload).collect();
            let row = row.map_err(|_| MoveError::Answer { side: self.side, what: WHAT })?;
            let encoded: &[u8] = if builder.is_bulk {
                parameters.clear();
                parameters::push_row(&mut parameters, table, &row)?;
                &parameters
            } else {
                tuple.clear();
                table.push_tuple(&mut tuple, &row);
                &tuple
            };
            builder.push(encoded, table.guards_of_selected(&row));
            if builder.is_cut() {
                return Ok(());
            }
        }
    }
}

/// The rows of a chunk, grouped by statement.
#[derive(Default)]
struct ChunkBuilder {
    is_bulk: bool,
    groups: Vec<RowGroup>,
    rows: u64,
    bytes: usize,
    bytes_max: usize,
}

impl ChunkBuilder {
    /// Whether the read stopped at the size limit.
    fn is_cut(&self) -> bool {
        self.bytes > self.bytes_max
    }

    fn push(&mut self, tuple: &[u8], guards: Vec<String>) {
        let open = self.groups.pop_if(|last| last.fits(tuple.len()));
        let mut group = open.unwrap_or_else(|| RowGroup::new(self.is_bulk));
        group.push(tuple, guards.into_iter());
        self.groups.push(group);
        self.rows += 1;
        self.bytes += tuple.len();
    }
}

/// Returns the server's estimate of the average row length, in bytes.
pub(crate) async fn row_bytes(session: &mut Session, table: &Table) -> Result<f64, MoveError> {
    let text = |name: &str| literal::text("utf8mb4", name.as_bytes());
    let sql = format!(
        "SELECT AVG_ROW_LENGTH FROM information_schema.TABLES \
         WHERE TABLE_SCHEMA = {} AND TABLE_NAME = {}",
        text(&table.definition.database),
        text(&table.definition.table)
    );
    let answer = session.one("reading table statistics", &sql).await?;
    Ok(answer.text(0).and_then(|text| text.parse().ok()).unwrap_or(1_000.0))
}
