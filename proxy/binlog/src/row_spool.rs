//! Holds a transaction's undecoded rows events until it ends, because it may still roll some back.
//! A large one goes to an unnamed temporary file, which disappears with the process.

use crate::{
    error::DecodeError, reader::Reader, rows::Rows, table_map::TableMap, transaction::CollectError,
};
use std::{
    collections::VecDeque, fs::File, io, ops::Range, os::unix::fs::FileExt, path::PathBuf,
    sync::Arc,
};

/// The events in memory are written to the file when they have this many bytes.
const CHUNK_BYTES: usize = 1 << 20;
const FIELD: &str = "buffered rows event";

/// The directory for temporary files. `/tmp` is in memory on many systems.
pub fn directory() -> PathBuf {
    std::env::var_os("TMPDIR").map_or_else(|| "/var/tmp".into(), PathBuf::from)
}

/// Creates an unnamed file in [`directory`], or else in the system's.
pub fn temporary_file() -> io::Result<File> {
    tempfile::tempfile_in(directory()).or_else(|_| tempfile::tempfile())
}

/// A queue of rows events. All are pushed before the first is popped.
#[derive(Debug, Default)]
pub(crate) struct RowSpool {
    pub(crate) tables: Vec<Arc<TableMap>>,
    /// The chunk that is being popped.
    head: VecDeque<Rows>,
    file: Option<File>,
    chunks: VecDeque<Range<u64>>,
    /// The events after the last chunk, each with its index in `tables`.
    tail: VecDeque<(u32, Rows)>,
    tail_bytes: usize,
    pub(crate) pushed: usize,
    popped: usize,
    /// The numbers of the events that were rolled back, in order.
    undone: VecDeque<Range<usize>>,
}

fn failed(error: &io::Error) -> CollectError {
    CollectError::Spool { directory: directory(), reason: error.to_string() }
}

impl RowSpool {
    pub(crate) fn push(&mut self, rows: Rows) -> Result<(), CollectError> {
        // One map per table suffices: its metadata lock lasts as long as the transaction.
        let table = rows.table();
        let known = self
            .tables
            .iter()
            .rposition(|it| it.table == table.table && it.database == table.database);
        let index = known.unwrap_or_else(|| {
            self.tables.push(table.clone());
            self.tables.len() - 1
        });
        self.pushed += 1;
        self.tail_bytes += rows.bytes() + size_of::<Rows>();
        self.tail.push_back((index as u32, rows));
        if self.tail_bytes >= CHUNK_BYTES {
            self.write_tail().map_err(|error| failed(&error))?;
        }
        Ok(())
    }

    fn write_tail(&mut self) -> io::Result<()> {
        let mut chunk = Vec::with_capacity(std::mem::take(&mut self.tail_bytes));
        for (table, rows) in self.tail.drain(..) {
            chunk.extend(table.to_le_bytes());
            rows.store(&mut chunk);
        }
        let start = self.chunks.back().map_or(0, |last| last.end);
        self.chunks.push_back(start..start + chunk.len() as u64);
        let file = self.file.take().map_or_else(temporary_file, Ok)?;
        self.file.insert(file).write_all_at(&chunk, start)
    }

    /// Discards all but the first `kept` of the events that were pushed.
    pub(crate) fn roll_back(&mut self, kept: usize) {
        self.undone.truncate(self.undone.partition_point(|it| it.start < kept));
        self.undone.push_back(kept..self.pushed);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.popped == self.pushed
    }

    /// Returns the next event that was not rolled back.
    pub(crate) fn pop(&mut self) -> Result<Option<Rows>, CollectError> {
        while !self.is_empty() {
            if self.head.is_empty() {
                self.read_chunk()?;
            }
            let rows =
                self.head.pop_front().or_else(|| self.tail.pop_front().map(|(_, rows)| rows));
            let number = self.popped;
            self.popped += 1;
            self.undone.drain(..self.undone.partition_point(|it| it.end <= number));
            if !self.undone.front().is_some_and(|it| it.contains(&number)) {
                return Ok(rows);
            }
        }
        Ok(None)
    }

    fn read_chunk(&mut self) -> Result<(), CollectError> {
        let Some((file, range)) = self.file.as_ref().zip(self.chunks.pop_front()) else {
            return Ok(());
        };
        let mut chunk = vec![0; (range.end - range.start) as usize];
        file.read_exact_at(&mut chunk, range.start).map_err(|error| failed(&error))?;
        let mut chunk = Reader::new(chunk.into());
        while !chunk.is_empty() {
            let table = self
                .tables
                .get(chunk.u32(FIELD)? as usize)
                .ok_or(DecodeError::Invalid { field: FIELD })?;
            self.head.push_back(Rows::load(table.clone(), &mut chunk)?);
        }
        Ok(())
    }
}
