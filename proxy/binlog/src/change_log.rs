//! One transaction's row changes, cut into chunks that the caller stores, and read back newest
//! first. Memory holds one chunk at a time. The encoding never outlives the process.

use crate::{
    error::DecodeError,
    reader::Reader,
    rows::{RowImages, Rows},
    table_map::TableMap,
    transaction::{CollectError, RowChange},
};
use bytes::Bytes;
use std::sync::Arc;

/// Maximum number of changes in a batch.
const BATCH_ROWS: usize = 64;
/// A batch takes no further event once it has this many bytes.
const BATCH_BYTES: usize = 256 << 10;

const ROWS: u8 = 0;
const SAVEPOINT: u8 = 1;
const ROLLBACK_TO: u8 = 2;
const FIELD: &str = "change log entry";

/// What a transaction did.
pub(crate) enum LogEntry {
    Rows(Rows),
    Savepoint(Bytes),
    /// Servers log this, instead of omitting the rows, after a nontransactional change.
    RollbackTo(Bytes),
}

/// The end of a transaction's changes, and the number of chunks before it.
#[derive(Debug, Default)]
pub struct ChangeLog {
    tables: Vec<Arc<TableMap>>,
    tail: Vec<u8>,
    chunks: usize,
    hints: Vec<Bytes>,
}

impl ChangeLog {
    pub(crate) fn push(&mut self, entry: LogEntry) {
        let (tag, name) = match entry {
            LogEntry::Rows(rows) => {
                let table = self.table_index(rows.table()) as u32;
                self.tail.push(ROWS);
                self.tail.extend(table.to_le_bytes());
                return rows.store(&mut self.tail);
            }
            LogEntry::Savepoint(name) => {
                if name.starts_with(b"_shardline_") && name.contains(&b' ') {
                    self.hints.push(name.clone());
                }
                (SAVEPOINT, name)
            }
            LogEntry::RollbackTo(name) => (ROLLBACK_TO, name),
        };
        self.tail.push(tag);
        put_sized(&mut self.tail, &name);
    }

    /// One map per table suffices: its metadata lock lasts as long as the transaction.
    fn table_index(&mut self, table: &Arc<TableMap>) -> usize {
        let is_same = |it: &Arc<TableMap>| it.table == table.table && it.database == table.database;
        self.tables.iter().rposition(is_same).unwrap_or_else(|| {
            self.tables.push(table.clone());
            self.tables.len() - 1
        })
    }

    /// Takes the next chunk and its index, once it has `bytes` bytes.
    pub(crate) fn take_chunk(&mut self, bytes: usize) -> Option<(usize, Vec<u8>)> {
        (self.tail.len() >= bytes).then(|| {
            self.chunks += 1;
            (self.chunks - 1, std::mem::take(&mut self.tail))
        })
    }

    /// The changed tables.
    pub fn tables(&self) -> &[Arc<TableMap>] {
        &self.tables
    }

    /// Applies [`TableMap::with_precisions`] to each table.
    pub fn set_precisions(&mut self, digits_of: impl Fn(&TableMap, usize) -> u8) {
        for table in &mut self.tables {
            *table = table.clone().with_precisions(|column| digits_of(table, column));
        }
    }

    /// Takes the savepoint names of the form `_shardline_KIND DATA`, in lower case.
    pub fn take_hints(&mut self) -> Vec<Bytes> {
        std::mem::take(&mut self.hints)
    }

    /// Starts reading at the last change.
    pub fn reverse(self) -> Result<ReverseReader, CollectError> {
        let Self { tables, tail, chunks, .. } = self;
        let mut reader = ReverseReader { tables, chunks, ..ReverseReader::default() };
        reader.load(tail)?;
        Ok(reader)
    }
}

/// The next thing that a [`ReverseReader`] has or needs.
#[derive(Debug)]
pub enum ReverseStep {
    /// The changes before those of the previous batch. Within the batch they are in binlog order.
    Batch(Vec<RowChange>),
    /// The chunk with this index must be passed to [`ReverseReader::load`].
    Load(usize),
    /// All changes were returned.
    End,
}

/// Reads a [`ChangeLog`] backwards, without the changes that the transaction itself rolled back.
#[derive(Default)]
pub struct ReverseReader {
    tables: Vec<Arc<TableMap>>,
    /// The number of chunks that were not requested yet.
    chunks: usize,
    entries: Vec<LogEntry>,
    /// The remaining changes of the current event.
    changes: Vec<RowChange>,
    /// The savepoint up to which entries are skipped.
    rolled_back_to: Option<Bytes>,
}

impl ReverseReader {
    /// Supplies the chunk that [`ReverseStep::Load`] named.
    pub fn load(&mut self, chunk: Vec<u8>) -> Result<(), DecodeError> {
        let (mut chunk, invalid) =
            (Reader::new(chunk.into()), || DecodeError::Invalid { field: FIELD });
        while !chunk.is_empty() {
            self.entries.push(match chunk.u8(FIELD)? {
                ROWS => {
                    let table = self.tables.get(chunk.u32(FIELD)? as usize).ok_or_else(invalid)?;
                    LogEntry::Rows(Rows::load(table.clone(), &mut chunk)?)
                }
                SAVEPOINT => LogEntry::Savepoint(take_sized(&mut chunk)?),
                ROLLBACK_TO => LogEntry::RollbackTo(take_sized(&mut chunk)?),
                _ => return Err(invalid()),
            });
        }
        Ok(())
    }

    /// Advances towards the first change.
    ///
    /// # Errors
    /// A row cannot be decoded, or a savepoint is missing.
    pub fn step(&mut self) -> Result<ReverseStep, CollectError> {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while batch.len() < BATCH_ROWS {
            if let Some(change) = self.changes.pop() {
                batch.push(change);
            } else if let Some(entry) = self.entries.pop_if(|_| bytes < BATCH_BYTES) {
                bytes += self.decode(entry)?;
            } else {
                break;
            }
        }
        batch.reverse();
        if !batch.is_empty() {
            Ok(ReverseStep::Batch(batch))
        } else if self.chunks > 0 {
            self.chunks -= 1;
            Ok(ReverseStep::Load(self.chunks))
        } else if self.rolled_back_to.is_some() {
            Err(CollectError::RolledBack { statement: "ROLLBACK TO" })
        } else {
            Ok(ReverseStep::End)
        }
    }

    /// Returns the size of the decoded rows, in bytes.
    fn decode(&mut self, entry: LogEntry) -> Result<usize, DecodeError> {
        match entry {
            LogEntry::Savepoint(name) => drop(self.rolled_back_to.take_if(|it| *it == name)),
            LogEntry::RollbackTo(_) | LogEntry::Rows(_) if self.rolled_back_to.is_some() => {}
            LogEntry::RollbackTo(name) => self.rolled_back_to = Some(name),
            LogEntry::Rows(rows) => {
                let (table, kind, bytes) = (rows.table().clone(), rows.change(), rows.bytes());
                let checks_foreign_keys = rows.checks_foreign_keys();
                for images in rows {
                    let RowImages { before, after } = images?;
                    self.changes.push(RowChange {
                        table: table.clone(),
                        kind,
                        before,
                        after,
                        checks_foreign_keys,
                    });
                }
                return Ok(bytes);
            }
        }
        Ok(0)
    }
}

/// Appends a part of an event, which has at most 1 GiB, with its length.
pub(crate) fn put_sized(out: &mut Vec<u8>, bytes: &[u8]) {
    out.extend((bytes.len() as u32).to_le_bytes());
    out.extend_from_slice(bytes);
}

pub(crate) fn take_sized(from: &mut Reader) -> Result<Bytes, DecodeError> {
    let length = from.u32(FIELD)?;
    from.bytes(length as usize, FIELD)
}
