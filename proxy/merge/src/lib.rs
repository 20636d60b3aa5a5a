//! Puts the rows of several shards together: order, offset and limit, grouping,
//! distinct. Pure and synchronous: rows go in, rows come out, and whoever drives it is
//! told from which shard the next row must come, so that nothing is read ahead.
//!
//! Known limit: in the text protocol a FLOAT has the six digits that the server prints;
//! two floats that differ further right are one to DISTINCT and GROUP BY.

mod aggregate;
mod concatenation;
mod decimal;
mod distinct;
mod double;
mod group;
mod key;
mod layout;
mod merger;
mod ordered;
mod row;
#[cfg(test)]
mod test_rows;
mod variance;

pub use double::DECIMALS_NOT_FIXED;
pub use layout::RowFormat;
pub use merger::{Merger, Step, Wanted};

use shardline_router::plan::ColumnRef;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// What a merge may keep in memory. Ordered and plain merges keep one row of each shard;
/// grouping and DISTINCT keep what they have seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MergeLimits {
    /// Rows or groups at most.
    pub rows_max: usize,
    /// Bytes at most.
    pub bytes_max: usize,
}

/// All merges together may keep as much as so many of the largest.
const FULL_MERGES: usize = 4;
/// A merge that keeps less takes no room.
const PERMIT_BYTES: usize = 1 << 20;

/// The memory of all merges of a process. Nobody waits for it: those that have a part would wait for each other.
#[derive(Debug)]
pub struct Room(Arc<Semaphore>);

impl Room {
    /// That of merges of which each may keep so many bytes.
    pub fn new(bytes_max: usize) -> Self {
        Room(Arc::new(Semaphore::new(bytes_max / PERMIT_BYTES * FULL_MERGES)))
    }

    fn share(&self) -> Option<OwnedSemaphorePermit> {
        self.0.clone().try_acquire_many_owned(0).ok()
    }
}

/// Why rows cannot be merged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MergeError {
    /// More rows or groups must be kept than the limit allows.
    #[error("merging the shards' rows needs more than {limit} rows in the proxy's memory")]
    TooManyRows {
        /// `MergeLimits::rows_max`.
        limit: usize,
    },
    /// More bytes must be kept than the limit allows.
    #[error("merging the shards' rows needs more than {limit} bytes of the proxy's memory")]
    TooManyBytes {
        /// `MergeLimits::bytes_max`.
        limit: usize,
    },
    /// Other statements have taken the [`Room`].
    #[error(
        "the statements that merge rows at this moment need more than {FULL_MERGES} times what one may have"
    )]
    NoRoom,
    /// A text has to be cut or is ordered by NULL, JSON is compared, or a double overflows: what becomes of that is a server's matter.
    #[error("these values cannot be merged")]
    NeedsServer,
    /// A SUM has more than the 65 digits of a DECIMAL, or a COUNT more than 64 bits.
    #[error("the total of result column {column} is out of range")]
    OutOfRange {
        /// Index of the column.
        column: usize,
    },
    /// A shard's row is not one of its result's columns.
    #[error("a shard sent a row that does not fit its columns")]
    Row,
    /// A shard's value is not one of its column's type.
    #[error("a shard sent a value that does not fit the type of column {column}")]
    Value {
        /// Index of the column.
        column: usize,
    },
    /// The shards' results have different columns.
    #[error("shard result {source_index} has other columns than the first: their tables differ")]
    ColumnsDiffer {
        /// Which of the sources.
        source_index: usize,
    },
    /// A shard's result has fewer columns than the plan hides.
    #[error("a shard sent {columns} columns, of which {hidden} are hidden")]
    TooFewColumns {
        /// How many came.
        columns: usize,
        /// How many the plan hides.
        hidden: usize,
    },
    /// The plan names a column that the results do not have.
    #[error("the plan names a column that the results do not have: {column:?}")]
    NoSuchColumn {
        /// As the plan names it.
        column: ColumnRef,
    },
    /// A shard's rows are not in the order of the plan.
    #[error("shard result {source_index} is not in the order of the statement")]
    NotSorted {
        /// Which of the sources.
        source_index: usize,
    },
    /// The caller gave a row of a source whose columns are not known or which has ended.
    #[error("a row came from shard result {source_index} outside its result")]
    OutOfTurn {
        /// Which of the sources.
        source_index: usize,
    },
    /// A column of this type cannot be added up.
    #[error("result column {column} has a type that cannot be added up")]
    NotANumber {
        /// Index of the column.
        column: usize,
    },
}

/// What a row takes while it is put in order, beside what it took to collect it.
const SORTED_BYTES: usize = size_of::<(row::Row, key::Key)>();

/// Counts what a merge keeps.
#[derive(Debug)]
pub(crate) struct Budget {
    limits: MergeLimits,
    rows: usize,
    bytes: usize,
    /// Its part of a [`Room`].
    share: Option<OwnedSemaphorePermit>,
}

impl Budget {
    pub(crate) fn new(limits: MergeLimits) -> Self {
        Budget { limits, rows: 0, bytes: 0, share: None }
    }

    /// One more row, group or key of `bytes`.
    pub(crate) fn keep_row(&mut self, bytes: usize) -> Result<(), MergeError> {
        self.rows += 1;
        if self.rows > self.limits.rows_max {
            return Err(MergeError::TooManyRows { limit: self.limits.rows_max });
        }
        self.keep_bytes(bytes)
    }

    /// More bytes.
    pub(crate) fn keep_bytes(&mut self, bytes: usize) -> Result<(), MergeError> {
        self.bytes = self.bytes.saturating_add(bytes);
        if self.bytes > self.limits.bytes_max {
            return Err(MergeError::TooManyBytes { limit: self.limits.bytes_max });
        }
        while let Some(share) =
            self.share.as_mut().filter(|share| share.num_permits() < self.bytes / PERMIT_BYTES)
        {
            let more = share.semaphore().clone().try_acquire_owned();
            share.merge(more.map_err(|_| MergeError::NoRoom)?);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merges_share_their_room_and_give_it_back() {
        let limits = MergeLimits { rows_max: 1, bytes_max: 8 << 20 };
        let room = Room::new(limits.bytes_max);
        let keeping = |bytes| {
            let mut budget = Budget { share: room.share(), ..Budget::new(limits) };
            budget.keep_bytes(bytes).map(|()| budget)
        };
        let mut full: Vec<_> = (0..FULL_MERGES).map(|_| keeping(8 << 20).unwrap()).collect();
        assert_eq!(keeping(2 << 20).unwrap_err(), MergeError::NoRoom);
        assert!(keeping(1_000).is_ok());
        full.pop();
        assert!(keeping(8 << 20).is_ok());
    }
}
