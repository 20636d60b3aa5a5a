//! Allocates AUTO_INCREMENT values from per-table blocks reserved from the cluster's sequences. The
//! values of one call are consecutive, as drivers expect within a statement.

use shardline_error::SqlError;
use shardline_meta_client::memo::announce;
use shardline_meta_client::{MetaClient, ReserveError};
use shardline_model::id::{Epoch, TableId};
use std::{collections::HashMap, ops::Range, sync::Arc, time::Duration};
use tokio::sync::Mutex;

/// This proxy's reserved blocks of AUTO_INCREMENT values, by table.
pub struct Sequences {
    meta: Arc<MetaClient>,
    block: u64,
    tables: parking_lot::Mutex<HashMap<TableId, Arc<Mutex<Block>>>>,
}

/// The kind of the catalog records that make proxies discard their blocks. Tables share them.
const REVOCATIONS: &str = "id-revocations";
const REVOCATION_RECORDS: u64 = 256;
/// How long a statement waits for the other proxies to discard their blocks.
const REVOKE_MAX: Duration = Duration::from_secs(15);
const SMALLINT_BLOCK: u64 = 32;

/// The unused part of a table's block: `next..end`.
#[derive(Debug, Default)]
struct Block {
    next: u64,
    end: u64,
    /// The version of the table's [`REVOCATIONS`] record that it is known to be newer than.
    seen: Option<Epoch>,
    /// No other proxy has reserved values below this.
    claimed: u64,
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
        self.discard_if_revoked(table, &mut block);
        if let Some(range) = block.take(count) {
            return Ok(range);
        }
        let wanted = self.block_size(table).max(count);
        let range = self.meta.reserve(table, wanted, None).await.map_err(reserve_error)?;
        (block.next, block.end) = (range.start, range.end);
        block
            .take(count)
            .ok_or_else(|| SqlError::internal("the reserved AUTO_INCREMENT block is too small"))
    }

    /// Allocates `count` consecutive values that are not below `first`. It uses no block, so the values
    /// rise across proxies, as a single table's do.
    ///
    /// # Errors
    /// As for [`Sequences::take`].
    pub async fn take_from(
        &self,
        table: TableId,
        first: u64,
        count: u64,
    ) -> Result<Range<u64>, SqlError> {
        self.meta.reserve(table, count, Some(first)).await.map_err(reserve_error)
    }

    /// Non-blocking [`Sequences::take`]. Returns `None` if the local block cannot supply them.
    pub fn take_now(&self, table: TableId, count: u64) -> Option<Range<u64>> {
        let tables = self.tables.lock();
        let mut block = tables.get(&table)?.try_lock().ok()?;
        self.discard_if_revoked(table, &mut block);
        block.take(count)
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
        match self.meta.reserve(table, self.block_size(table), Some(first)).await {
            Ok(range) => (block.next, block.end) = (range.start, range.end),
            // The value fits the column, but the sequence has no values after it.
            Err(ReserveError::Refused(_)) => *block = Block::default(),
            Err(error @ ReserveError::Call(_)) => return Err(reserve_error(error)),
        }
        Ok(())
    }

    /// Like [`Sequences::advance`], but other proxies do not generate such values afterwards either.
    ///
    /// # Errors
    /// The metadata service or a proxy does not respond.
    pub async fn claim(&self, table: TableId, high: u64) -> Result<(), SqlError> {
        self.advance(table, high).await?;
        let block = self.block_of(table);
        let mut block = block.lock().await;
        self.discard_if_revoked(table, &mut block);
        let end = block.end.max(high.saturating_add(1));
        if high < block.claimed {
            return Ok(());
        }
        let unavailable = |why: &str| {
            SqlError::metadata_unavailable("checking explicit AUTO_INCREMENT values", why)
        };
        let status =
            self.meta.cluster_status().await.map_err(|error| unavailable(&error.to_string()))?;
        if status.leases.len() > 1 {
            let name = Self::revocation_name(table);
            let revoked =
                tokio::time::timeout(REVOKE_MAX, announce(&self.meta, REVOCATIONS, &name)).await;
            let (before, epoch) =
                revoked.map_err(|_| unavailable("another proxy does not respond"))?;
            // Unless another proxy has revoked them too, this proxy's values stay valid.
            if before == block.seen {
                block.seen = Some(epoch);
            }
        }
        block.claimed = end;
        Ok(())
    }

    /// A restart, a backup or a copy skips the rest of a block, so it is a small part of a column's range.
    fn block_size(&self, table: TableId) -> u64 {
        let catalog = self.meta.catalog();
        let column = catalog.table_by_id(table).and_then(|it| it.columns.get(it.auto_increment?));
        match column.map(|it| it.type_name()) {
            Some("tinyint") => 1,
            Some("smallint") => self.block.min(SMALLINT_BLOCK),
            _ => self.block,
        }
    }

    fn revocation_name(table: TableId) -> String {
        (table.0 % REVOCATION_RECORDS).to_string()
    }

    fn discard_if_revoked(&self, table: TableId, block: &mut Block) {
        let catalog = self.meta.catalog();
        let Some(records) = catalog.records.get(REVOCATIONS) else { return };
        let version = records.get(&Self::revocation_name(table)).map(|record| record.version);
        if version > block.seen {
            *block = Block { seen: version, ..Block::default() };
        }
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
        let mut block = Block { next: 10, end: 20, ..Block::default() };
        assert_eq!(block.take(4), Some(10..14));
        assert_eq!(block.take(7), None);
        assert_eq!(block.take(6), Some(14..20));
        assert_eq!(block.take(1), None);
        assert_eq!(Block::default().take(1), None);
    }

    #[test]
    fn explicit_numbers_move_the_block_forward() {
        let mut block = Block { next: 10, end: 20, ..Block::default() };
        assert_eq!(block.advance(5), Advance::Done);
        assert_eq!(block.advance(12), Advance::Done);
        assert_eq!(block.take(1), Some(13..14));
        assert_eq!(block.advance(19), Advance::Done);
        assert_eq!(block.take(1), None);
        assert_eq!(block.advance(20), Advance::ReserveFrom(21));
        assert_eq!(Block::default().advance(0), Advance::ReserveFrom(1));
    }
}
