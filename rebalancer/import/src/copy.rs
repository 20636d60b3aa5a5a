//! Copies the chunks of a table. Each is a short read without locks. The binlog later corrects the
//! rows that changed meanwhile.

use crate::{
    error::{ImportError, Result},
    row_text::RowText,
    server::Server,
    shape::Shape,
    writer::{Destination, RowLists, Step},
};
use shardline_codec::Query;
use shardline_mysql::connection::{Error, NextRow};
use shardline_replicate::{
    apply::Applier,
    checkpoint::CopyProgress,
    copy::{CHUNK_BYTES_MAX, ChunkCopy},
    key::KeyRange,
};
use shardline_wire::row::TextRow;
use std::{ops::RangeInclusive, sync::Arc};

/// Bounds on the rows of a chunk.
pub(crate) const CHUNK_ROWS: RangeInclusive<u64> = 500..=50_000;

/// The copy of one table.
pub(crate) struct TableCopy<'a> {
    pub(crate) shape: Arc<Shape>,
    pub(crate) destination: Destination,
    pub(crate) origin: &'a mut Server,
    pub(crate) writers: &'a Applier<Server>,
}

impl Server {
    /// Streams the rows of a query for [`Shape::select_list`].
    pub(crate) async fn each_row(
        &mut self,
        shape: &Shape,
        sql: &str,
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
}

/// The rows that were read of a range.
#[derive(Default)]
struct Chunk {
    lists: RowLists,
    rows: u64,
    bytes: usize,
    /// Whether rows beyond the size limit were skipped.
    is_cut: bool,
}

impl TableCopy<'_> {
    async fn read(&mut self, range: &KeyRange, bytes_max: usize) -> Result<Chunk> {
        let sql = self.shape.keyed().select(&self.shape.select_list(), range);
        let mut chunk = Chunk::default();
        let add = |row: &RowText| {
            chunk.is_cut = chunk.bytes > bytes_max;
            if !chunk.is_cut {
                chunk.lists.push(&self.destination, row);
                chunk.rows += 1;
                chunk.bytes += row.text().len();
            }
        };
        self.origin.each_row(&self.shape, &sql, add).await?;
        Ok(chunk)
    }
}

impl ChunkCopy for TableCopy<'_> {
    type Error = ImportError;

    fn source(&mut self) -> &mut impl Query<Error = ImportError> {
        self.origin
    }

    async fn copy(
        &mut self,
        mut range: KeyRange,
        before: &CopyProgress,
    ) -> Result<Option<CopyProgress>> {
        let mut chunk = self.read(&range, CHUNK_BYTES_MAX).await?;
        if chunk.is_cut {
            range = self.shape.keyed().shorten(self.origin, &range, chunk.rows).await?;
            chunk = self.read(&range, usize::MAX).await?;
        }
        let Chunk { mut lists, rows, bytes, .. } = chunk;

        let insert = |list| Step::Insert(self.shape.clone(), list);
        let distributed = lists.0.remove(&None).into_iter().flatten().map(insert).collect();
        // Taking turns among the shards keeps them all busy.
        let mut local: Vec<_> =
            lists.0.into_values().flat_map(|it| it.into_iter().enumerate()).collect();
        local.sort_by_key(|(turn, _)| *turn);
        let local = local.into_iter().map(|(_, list)| vec![insert(list)]).collect();
        self.writers.apply_all(local).await?;
        self.writers.apply_all(vec![distributed]).await?;
        Ok(Some(before.after(range.until, rows, bytes as u64)))
    }
}
