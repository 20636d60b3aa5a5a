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
    key::{Key, KeyRange},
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
    /// Streams the rows of a query for [`Shape::select_list`]. If they exceed the size of a chunk,
    /// it skips the rest, and returns the key of the last one that it passed on.
    pub(crate) async fn each_row(
        &mut self,
        shape: &Shape,
        sql: &str,
        mut each: impl FnMut(&RowText),
    ) -> Result<Option<Key>> {
        let (mut row, mut bytes, mut last) = (RowText::default(), 0, None);
        let read = async {
            self.connection.start_rows(sql).await?;
            while let NextRow::Row(payload) = self.connection.next_row().await? {
                if last.is_some() {
                    continue;
                }
                row.clear();
                for (codec, value) in shape.codecs.iter().zip(TextRow::new(&payload)) {
                    let value = value.map_err(|_| Error::Malformed)?;
                    row.push(|out| codec.push_literal(out, value));
                }
                each(&row);
                bytes += row.text().len();
                if bytes > CHUNK_BYTES_MAX {
                    let key = shape.key.iter().map(|at| TextRow::new(&payload).nth(*at)?.ok()?);
                    last = Some(shape.columns_at(&shape.key).literals(&key.collect::<Vec<_>>()));
                }
            }
            Ok(last)
        };
        let read = read.await;
        read.map_err(|error| self.failed(error))
    }
}

impl ChunkCopy for TableCopy<'_> {
    type Error = ImportError;

    fn source(&mut self) -> &mut impl Query<Error = ImportError> {
        self.origin
    }

    async fn copy(
        &mut self,
        range: KeyRange,
        before: &CopyProgress,
    ) -> Result<Option<CopyProgress>> {
        let sql = self.shape.keyed().select(&self.shape.select_list(), &range);
        let (mut lists, mut rows, mut bytes) = (RowLists::default(), 0, 0);
        let add = |row: &RowText| {
            lists.push(&self.destination, row);
            rows += 1;
            bytes += row.text().len() as u64;
        };
        let until = self.origin.each_row(&self.shape, &sql, add).await?.or(range.until);

        let insert = |list| Step::Insert(self.shape.clone(), list);
        let distributed = lists.0.remove(&None).into_iter().flatten().map(insert).collect();
        // Taking turns among the shards keeps them all busy.
        let mut local: Vec<_> =
            lists.0.into_values().flat_map(|it| it.into_iter().enumerate()).collect();
        local.sort_by_key(|(turn, _)| *turn);
        let local = local.into_iter().map(|(_, list)| vec![insert(list)]).collect();
        self.writers.apply_all(local).await?;
        self.writers.apply_all(vec![distributed]).await?;
        Ok(Some(before.after(until, rows, bytes)))
    }
}
