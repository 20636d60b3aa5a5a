//! Merges rows from several shards: ORDER BY, OFFSET and LIMIT, grouping and DISTINCT. Synchronous
//! and free of I/O; the caller is told which shard to read next, so nothing is read ahead.
//!
//! Known limit: in the text protocol a FLOAT has only the 6 digits that the server prints, so
//! DISTINCT and GROUP BY treat floats that differ beyond them as equal.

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

pub use layout::RowFormat;
pub use merger::{Merger, NeededSource, Step};

use shardline_router::plan::ColumnRef;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Memory limits of one merge. Ordered and plain merges keep one row per shard; grouping and
/// DISTINCT keep every group or key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MergeLimits {
    /// Maximum number of rows or groups.
    pub rows_max: usize,
    /// Maximum number of bytes.
    pub bytes_max: usize,
}

/// The shared memory budget, as a multiple of one merge's limit.
const FULL_MERGES: usize = 4;
/// Bytes per permit. A merge that keeps less uses none of the shared budget.
const PERMIT_BYTES: usize = 1 << 20;

/// The memory budget shared by all merges. Merges never wait for it, since they could deadlock.
#[derive(Debug)]
pub struct SharedMergeBudget(Arc<Semaphore>);

impl SharedMergeBudget {
    /// Creates the budget for merges that may each keep `bytes_max` bytes.
    pub fn new(bytes_max: usize) -> Self {
        SharedMergeBudget(Arc::new(Semaphore::new(bytes_max / PERMIT_BYTES * FULL_MERGES)))
    }

    fn share(&self) -> Option<OwnedSemaphorePermit> {
        self.0.clone().try_acquire_many_owned(0).ok()
    }
}

/// Why rows cannot be merged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MergeError {
    /// More rows or groups must be kept than the limit allows.
    #[error("merging the shards' results exceeds the proxy's limit of {limit} rows in memory")]
    TooManyRows {
        /// `MergeLimits::rows_max`.
        limit: usize,
    },
    /// More bytes must be kept than the limit allows.
    #[error("merging the shards' results exceeds the proxy's memory limit of {limit} bytes")]
    TooManyBytes {
        /// `MergeLimits::bytes_max`.
        limit: usize,
    },
    /// Other statements have exhausted the shared [`SharedMergeBudget`].
    #[error(
        "concurrent merges need more than {FULL_MERGES} times the memory limit of one statement"
    )]
    NoRoom,
    /// Only a server can compute the result: GROUP_CONCAT is truncated or ordered by NULL, JSON is
    /// compared, or a double overflows.
    #[error("the proxy cannot merge these values")]
    NeedsServer,
    /// A SUM has more than the 65 digits of a DECIMAL, or a COUNT more than 64 bits.
    #[error("the aggregate in result column {column} is out of range")]
    OutOfRange {
        /// Index of the column.
        column: usize,
    },
    /// A shard's row does not match its column definitions.
    #[error("a shard returned a row that does not match its column definitions")]
    Row,
    /// A shard's value is invalid for its column's type.
    #[error("a shard returned a value that is invalid for the type of column {column}")]
    Value {
        /// Index of the column.
        column: usize,
    },
    /// The shards' results have different columns.
    #[error(
        "shard result {source_index} has different columns from the first; the table definitions \
         differ"
    )]
    ColumnsDiffer {
        /// Index of the source.
        source_index: usize,
    },
    /// A shard's result has fewer columns than the plan hides.
    #[error("a shard returned too few columns: {columns}, with {hidden} expected to be hidden")]
    TooFewColumns {
        /// Number of columns received.
        columns: usize,
        /// Number of columns that the plan hides.
        hidden: usize,
    },
    /// The plan names a column that the results do not have.
    #[error("the plan refers to a column that is missing from the results: {column:?}")]
    NoSuchColumn {
        /// The plan's reference to the column.
        column: ColumnRef,
    },
    /// A shard's rows are not in the order of the plan.
    #[error("shard result {source_index} is not sorted in the statement's order")]
    NotSorted {
        /// Index of the source.
        source_index: usize,
    },
    /// The caller pushed a row before its source's columns or after its end.
    #[error("shard result {source_index} has a row before its columns or after its end")]
    OutOfTurn {
        /// Index of the source.
        source_index: usize,
    },
    /// A column of this type cannot be summed.
    #[error("result column {column} has a type that cannot be summed")]
    NotANumber {
        /// Index of the column.
        column: usize,
    },
}

/// Additional bytes per row during sorting.
const SORTED_BYTES: usize = size_of::<(row::Row, key::Key)>();

/// Tracks a merge's memory use against its limits.
#[derive(Debug)]
pub(crate) struct Budget {
    limits: MergeLimits,
    rows: usize,
    bytes: usize,
    /// The permits held from the shared [`SharedMergeBudget`].
    share: Option<OwnedSemaphorePermit>,
}

impl Budget {
    pub(crate) fn new(limits: MergeLimits) -> Self {
        Budget { limits, rows: 0, bytes: 0, share: None }
    }

    /// Accounts for one more row, group or key of `bytes` bytes.
    pub(crate) fn keep_row(&mut self, bytes: usize) -> Result<(), MergeError> {
        self.rows += 1;
        if self.rows > self.limits.rows_max {
            return Err(MergeError::TooManyRows { limit: self.limits.rows_max });
        }
        self.keep_bytes(bytes)
    }

    /// Accounts for additional bytes.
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
        let room = SharedMergeBudget::new(limits.bytes_max);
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
