//! Copies a table in chunks of its key order. Each chunk is a short read without locks, and is
//! written while the next is read. The binlog later corrects the rows that changed meanwhile.

use crate::{
    error::Result,
    row_text::RowText,
    server::{Address, Server},
    shape::{Key, Shape},
};
use futures_util::future::try_join_all;
use shardline_codec::generated::{UTC, set_time_zone};
use shardline_model::{
    catalog::{Catalog, TableKind},
    id::ShardId,
};
use shardline_mysql::connection::{Error, NextRow};
use shardline_router::row_owner::RowOwners;
use shardline_wire::row::TextRow;
use std::{collections::BTreeMap, sync::Mutex};

/// The size that a chunk aims at, and the most that is kept of one.
const CHUNK_BYTES: (usize, usize) = (3 << 20, 32 << 20);
/// The number of rows of the first chunk, and of the largest.
const CHUNK_ROWS: (usize, usize) = (250, 50_000);
/// The size at which a statement is complete.
pub(crate) const STATEMENT_BYTES: usize = 256 << 10;
/// The number of sessions that write.
const WRITERS: usize = 4;
/// ER_DUP_ENTRY.
const DUPLICATE: u16 = 1062;

/// Reads a table chunk by chunk.
pub(crate) struct Cursor {
    /// The key of the last row read; empty before the first.
    pub(crate) after: Key,
    limit: usize,
    pub(crate) is_done: bool,
}

/// Rows that are ready to be written.
#[derive(Default)]
struct Chunk {
    /// Lists of rows, each for one shard.
    lists: Vec<Vec<u8>>,
    rows: u64,
    last: Key,
}

/// The copy of one table.
pub(crate) struct TableCopy {
    shape: Shape,
    owners: Option<RowOwners>,
    /// Whether its writes are distributed transactions, which would conflict with each other.
    is_serial: bool,
    cursor: Cursor,
    unwritten: Chunk,
}

/// What one step has written.
pub(crate) struct Written {
    pub(crate) rows: u64,
    pub(crate) bytes: usize,
    /// The key of the last row; empty if there was none.
    pub(crate) last: Key,
}

impl Server {
    /// Streams the rows of a query from [`Shape::select`].
    pub(crate) async fn each_row(
        &mut self,
        shape: &Shape,
        sql: &[u8],
        mut each: impl FnMut(&RowText),
    ) -> Result<()> {
        let mut row = RowText::default();
        let read = async {
            self.connection.start_rows(sql).await?;
            while let NextRow::Row(payload) = self.connection.next_row().await? {
                row.clear();
                for (codec, value) in shape.codecs.iter().zip(TextRow::new(&payload)) {
                    let value = value.map_err(|_| Error::Malformed)?;
                    row.push(|out| codec.push_literal(out, value));
                }
                each(&row);
            }
            Ok(())
        };
        let read = read.await;
        read.map_err(|error| self.failed(error))
    }

    /// Inserts rows. If some exist, as after a restart, it replaces them.
    pub(crate) async fn insert(&mut self, shape: &Shape, rows: &[u8]) -> Result<()> {
        match self.write(shape, "INSERT", rows).await {
            Err(error) if error.code() == Some(DUPLICATE) => self.replace(shape, rows).await,
            done => done,
        }
    }

    pub(crate) async fn replace(&mut self, shape: &Shape, rows: &[u8]) -> Result<()> {
        self.write(shape, "REPLACE", rows).await
    }

    async fn write(&mut self, shape: &Shape, verb: &str, rows: &[u8]) -> Result<()> {
        let head = shape.write_head(verb);
        let Some(schema) = &shape.zoned else { return self.run([&head, rows].concat()).await };
        for (zone, rows) in self.localize(shape, schema, rows).await? {
            self.run(set_time_zone(&zone)).await?;
            let done = self.run([&head[..], &rows].concat()).await;
            self.run(set_time_zone(UTC)).await?;
            done?;
        }
        Ok(())
    }
}

impl Cursor {
    pub(crate) fn new(after: Key) -> Self {
        Self { after, limit: CHUNK_ROWS.0, is_done: false }
    }

    /// Passes the next chunk's rows to `each`, and returns their size.
    pub(crate) async fn next(
        &mut self,
        origin: &mut Server,
        shape: &Shape,
        mut each: impl FnMut(&RowText),
    ) -> Result<usize> {
        let sql = shape.select(&shape.between(&self.after, &Key::new()), Some(self.limit));
        let (mut rows, mut bytes, mut last) = (0, 0, RowText::default());
        let keep = |row: &RowText| {
            if bytes < CHUNK_BYTES.1 {
                (rows, bytes) = (rows + 1, bytes + row.text().len());
                each(row);
                last.copy_from(row);
            }
        };
        origin.each_row(shape, &sql, keep).await?;
        self.is_done = rows < self.limit && bytes < CHUNK_BYTES.1;
        if rows > 0 {
            self.after = last.values(&shape.key);
            self.limit = (rows * CHUNK_BYTES.0 / bytes).clamp(1, CHUNK_ROWS.1.min(rows * 8));
        }
        Ok(bytes)
    }
}

/// Opens the sessions that write a copy.
pub(crate) async fn writers(target: &Address) -> Result<Vec<Server>> {
    try_join_all((0..WRITERS).map(|_| target.open())).await
}

/// Appends a row to a list of rows.
pub(crate) fn append(list: &mut Vec<u8>, row: &[u8]) {
    if !list.is_empty() {
        list.push(b',');
    }
    list.extend_from_slice(row);
}

impl TableCopy {
    /// Starts after the row with key `after`. `catalog` is the cluster's, if that is the target.
    pub(crate) fn new(shape: Shape, catalog: Option<&Catalog>, after: Key) -> Self {
        let table = catalog.and_then(|it| Some((it, it.table(&shape.name.0, &shape.name.1)?)));
        let owners = table.and_then(|(it, table)| RowOwners::of(it, table, &shape.column_names()));
        let is_serial = table.is_some_and(|(catalog, table)| match table.kind {
            TableKind::Single { .. } => false,
            TableKind::Broadcast => true,
            TableKind::Sharded(_) => {
                owners.is_none() || catalog.global_indexes_of(table.id).next().is_some()
            }
        });
        Self { shape, owners, is_serial, cursor: Cursor::new(after), unwritten: Chunk::default() }
    }

    /// Writes one chunk and reads the next; `None` when the table is complete.
    pub(crate) async fn step(
        &mut self,
        origin: &mut Server,
        writers: &mut [Server],
    ) -> Result<Option<Written>> {
        let Chunk { lists, rows, last } = std::mem::take(&mut self.unwritten);
        if self.cursor.is_done && rows == 0 {
            return Ok(None);
        }
        let (shape, bytes) = (&self.shape, lists.iter().map(Vec::len).sum());
        let queue = Mutex::new(lists.into_iter());
        let next = || queue.lock().ok()?.next();
        let count = if self.is_serial { 1 } else { writers.len() };
        let write = try_join_all(writers.iter_mut().take(count).map(async |writer| {
            while let Some(list) = next() {
                writer.insert(shape, &list).await?;
            }
            Ok(())
        }));
        let owners = self.owners.as_ref().filter(|_| !self.is_serial);
        let read = read_chunk(&mut self.cursor, origin, shape, owners);
        let (written, read): (Result<_>, _) = tokio::join!(write, read);
        self.unwritten = written.and(read)?;
        Ok(Some(Written { rows, bytes, last }))
    }
}

async fn read_chunk(
    cursor: &mut Cursor,
    origin: &mut Server,
    shape: &Shape,
    owners: Option<&RowOwners>,
) -> Result<Chunk> {
    let (mut chunk, mut open) = (Chunk::default(), BTreeMap::<Option<ShardId>, Vec<u8>>::new());
    if cursor.is_done {
        return Ok(chunk);
    }
    let add = |row: &RowText| {
        let owner = owners.and_then(|owners| owners.owner(|place| Some(row.value(place))));
        let list = open.entry(owner).or_default();
        append(list, row.text());
        chunk.rows += 1;
        if list.len() >= STATEMENT_BYTES {
            chunk.lists.push(std::mem::take(list));
        }
    };
    cursor.next(origin, shape, add).await?;
    chunk.lists.extend(open.into_values().filter(|list| !list.is_empty()));
    chunk.last.clone_from(&cursor.after);
    Ok(chunk)
}
