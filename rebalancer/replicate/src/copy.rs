//! Copies a table chunk by chunk, under a throttle. Chunks are sized by their duration and bytes.

use crate::{
    checkpoint::CopyProgress,
    chunk::{Chunker, KeyedTable},
    key::KeyRange,
    throttle::JobThrottle,
};
use shardline_codec::Query;
use std::{
    ops::RangeInclusive,
    time::{Duration, Instant},
};

/// The intended duration of a chunk without clients, and beside them.
const IDLE_CHUNK_TIME: Duration = Duration::from_millis(400);
const BUSY_CHUNK_TIME: Duration = Duration::from_millis(25);
/// A chunk aims at no more bytes than this.
const CHUNK_BYTES: f64 = (8 << 20) as f64;
/// A reader that buffers a chunk ends it early at this size.
pub const CHUNK_BYTES_MAX: usize = 16 << 20;
const GROWTH_MAX: f64 = 4.0;
/// How long a step waits for a paused throttle before it returns to its caller.
const PERMIT_WAIT: Duration = Duration::from_millis(300);

/// A feature's source, mapping and sink.
pub trait ChunkCopy {
    /// Why a chunk failed.
    type Error;

    /// The session that finds the chunk boundaries.
    fn source(&mut self) -> &mut impl Query<Error = Self::Error>;

    /// Copies the rows of `range`, or the first of them, and returns the new progress. `None`
    /// means that nothing was copied, and that the range is to be tried again.
    fn copy(
        &mut self,
        range: KeyRange,
        before: &CopyProgress,
    ) -> impl Future<Output = Result<Option<CopyProgress>, Self::Error>>;
}

/// The copy of one table.
#[derive(Clone, Debug)]
pub struct Copier {
    table: KeyedTable,
    progress: CopyProgress,
    bounds: RangeInclusive<u64>,
    chunk_rows: u64,
}

impl Copier {
    /// Resumes at `progress`. Only large rows make a chunk smaller than `bounds`, which are in rows.
    pub fn new(table: KeyedTable, progress: CopyProgress, bounds: RangeInclusive<u64>) -> Self {
        Self { table, progress, chunk_rows: *bounds.start(), bounds }
    }

    /// What has been copied.
    pub fn progress(&self) -> &CopyProgress {
        &self.progress
    }

    /// Copies one chunk, and pauses as the throttle demands. Returns whether it made progress.
    ///
    /// # Errors
    /// The chunk failed.
    pub async fn step<C: ChunkCopy>(
        &mut self,
        copy: &mut C,
        throttle: &JobThrottle,
    ) -> Result<bool, C::Error> {
        if self.progress.done {
            return Ok(false);
        }
        let Ok(_permit) = tokio::time::timeout(PERMIT_WAIT, throttle.acquire_chunk_permit()).await
        else {
            return Ok(false);
        };

        let begun = Instant::now();
        let mut chunker = Chunker::new(&self.table, self.progress.key.clone());
        let Some(range) = chunker.next(copy.source(), self.chunk_rows).await? else {
            return Ok(false);
        };
        let Some(progress) = copy.copy(range, &self.progress).await? else {
            self.chunk_rows = self.chunk_rows.div_ceil(2);
            return Ok(false);
        };

        let (rows, bytes) =
            (progress.rows - self.progress.rows, progress.bytes - self.progress.bytes);
        let wanted = if throttle.is_throttling() { BUSY_CHUNK_TIME } else { IDLE_CHUNK_TIME };
        let bytes_max =
            throttle.bytes_per_second().map_or(CHUNK_BYTES, |rate| rate.min(CHUNK_BYTES));
        let rows_max = bytes_max * rows.max(1) as f64 / bytes.max(1) as f64;
        self.resize(wanted.div_duration_f64(begun.elapsed()), rows_max as u64);
        self.progress = progress;
        throttle.pause(bytes, begun.elapsed()).await;
        Ok(true)
    }

    fn resize(&mut self, factor: f64, rows_max: u64) {
        let rows = (self.chunk_rows as f64 * factor.min(GROWTH_MAX)) as u64;
        self.chunk_rows = rows.clamp(*self.bounds.start(), *self.bounds.end()).min(rows_max).max(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_large_rows_shrink_a_chunk_below_its_bounds() {
        let table = KeyedTable::by_primary_key("t", Default::default());
        let mut copier = Copier::new(table, CopyProgress::default(), 100..=1_000);
        for (factor, rows_max, expected) in
            [(99.0, 5_000, 400), (99.0, 5_000, 1_000), (0.0, 5_000, 100), (1.0, 0, 1)]
        {
            copier.resize(factor, rows_max);
            assert_eq!(copier.chunk_rows, expected);
        }
    }
}
