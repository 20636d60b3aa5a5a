//! Allocates AUTO_INCREMENT values from per-table blocks reserved from the cluster's sequences. The
//! values of one call are consecutive, as drivers expect within a statement.

use crate::error::SqlError;
use shardline_meta_client::{MetaClient, ReserveError};
use shardline_model::id::TableId;
use std::{collections::HashMap, ops::Range, sync::Arc};
use tokio::sync::Mutex;

/// This proxy's reserved blocks of AUTO_INCREMENT values, by table.
pub struct Sequences {
    meta: Arc<MetaClient>,
    block: u64,
    tables: parking_lot::Mutex<HashMap<TableId, Arc<Mutex<Block>>>>,
}

/// The unused part of a table's block: `next..end`.
#[derive(Debug, Default)]
struct Block {
    next: u64,
    end: u64,
}

/// The effect of explicit ids on a sequence.
#[derive(Debug, PartialEq, Eq)]
enum Advance {
    /// The sequence is already past them.
    Done,
    /// A new block starting at this value is needed.
    ReserveFrom(u64),
}

impl Block {
    /// Takes `count` consecutive values, if enough are left.
    fn take(&mut self, count: u64) -> Option<Range<u64>> {
        if self.end - self.next < count {
            return None;
        }
        let first = self.next;
        self.next += count;
        Some(first..self.next)
    }

    /// Skips the values up to `high`, which were inserted explicitly.
    fn advance(&mut self, high: u64) -> Advance {
        if high < self.next {
            return Advance::Done;
        }
        if high < self.end {
            self.next = high + 1;
            return Advance::Done;
        }
        Advance::ReserveFrom(high.saturating_add(1))
    }
}

impl Sequences {
    /// Creates an allocator that reserves `block` values at a time from the metadata service.
    pub fn new(meta: Arc<MetaClient>, block: u64) -> Self {
        Sequences { meta, block: block.max(1), tables: parking_lot::Mutex::default() }
    }

    /// Allocates `count` consecutive values for a table.
    ///
    /// # Errors
    /// The metadata service is unavailable or rejects the reservation.
    pub async fn take(&self, table: TableId, count: u64) -> Result<Range<u64>, SqlError> {
        let block = self.block_of(table);
        let mut block = block.lock().await;
        if let Some(range) = block.take(count) {
            return Ok(range);
        }
        let wanted = self.block.max(count);
        let range = self.meta.reserve(table, wanted, None).await.map_err(reserve_error)?;
        *block = Block { next: range.start, end: range.end };
        block
            .take(count)
            .ok_or_else(|| SqlError::internal("the reserved AUTO_INCREMENT block is too small"))
    }

    /// Non-blocking [`Sequences::take`]. Returns `None` if the local block cannot supply them.
    pub fn take_now(&self, table: TableId, count: u64) -> Option<Range<u64>> {
        let tables = self.tables.lock();
        tables.get(&table)?.try_lock().ok()?.take(count)
    }

    /// Advances the sequence past `high` if that needs no waiting. If this returns false, call
    /// [`Sequences::advance`].
    pub fn advance_now(&self, table: TableId, high: u64) -> bool {
        let tables = self.tables.lock();
        let block = tables.get(&table).and_then(|block| block.try_lock().ok());
        block.is_some_and(|mut block| block.advance(high) == Advance::Done)
    }

    /// Advances the sequence past `high`, the largest id that a statement gives explicitly.
    ///
    /// # Errors
    /// The metadata service does not respond.
    pub async fn advance(&self, table: TableId, high: u64) -> Result<(), SqlError> {
        let block = self.block_of(table);
        let mut block = block.lock().await;
        let Advance::ReserveFrom(first) = block.advance(high) else { return Ok(()) };
        match self.meta.reserve(table, self.block, Some(first)).await {
            Ok(range) => *block = Block { next: range.start, end: range.end },
            // The value fits the column, but the sequence has no values after it.
            Err(ReserveError::Refused(_)) => *block = Block::default(),
            Err(error @ ReserveError::Call(_)) => return Err(reserve_error(error)),
        }
        Ok(())
    }

    /// Discards the block of every table for which `exists` returns false.
    pub fn retain(&self, mut exists: impl FnMut(TableId) -> bool) {
        self.tables.lock().retain(|table, _| exists(*table));
    }

    fn block_of(&self, table: TableId) -> Arc<Mutex<Block>> {
        self.tables.lock().entry(table).or_default().clone()
    }
}

fn reserve_error(error: ReserveError) -> SqlError {
    match &error {
        ReserveError::Refused(refusal) => SqlError::sequence_refused(&refusal.to_string()),
        ReserveError::Call(_) => SqlError::metadata_unavailable(
            "cannot allocate AUTO_INCREMENT values, so the statement was not run",
            &error.to_string(),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_gives_consecutive_numbers_until_it_is_short() {
        let mut block = Block { next: 10, end: 20 };
        assert_eq!(block.take(4), Some(10..14));
        assert_eq!(block.take(7), None);
        assert_eq!(block.take(6), Some(14..20));
        assert_eq!(block.take(1), None);
        assert_eq!(Block::default().take(1), None);
    }

    #[test]
    fn explicit_numbers_move_the_block_forward() {
        let mut block = Block { next: 10, end: 20 };
        assert_eq!(block.advance(5), Advance::Done);
        assert_eq!(block.advance(12), Advance::Done);
        assert_eq!(block.take(1), Some(13..14));
        assert_eq!(block.advance(19), Advance::Done);
        assert_eq!(block.take(1), None);
        assert_eq!(block.advance(20), Advance::ReserveFrom(21));
        assert_eq!(Block::default().advance(0), Advance::ReserveFrom(1));
    }
}
