//! Staged writes: a write that cannot be pushed down runs on one server against copies of the rows,
//! and the resulting changes are applied to the shards.

use super::{Compute, FetchColumn, ShardStatement, TableName};
use shardline_model::id::{ShardId, TableId};

/// A staged write, with the queries that read back its changes.
#[derive(Clone, Debug, PartialEq)]
pub struct StagedWrite {
    /// The statement and its input rows; the rows of its target tables are locked.
    pub compute: Compute,
    /// For an upsert, how to fetch only the target's rows that the new ones conflict with.
    pub conflicts: Option<Conflicts>,
    /// The row changes of each target table.
    pub outcomes: Vec<RowDelta>,
    /// It may write rows with keys that the statement does not name.
    pub wide: bool,
    /// Why the write could not be pushed down, for EXPLAIN.
    pub reason: String,
}

impl StagedWrite {
    /// Returns the distinct shards that it reads or may write.
    pub fn shards(&self) -> Vec<ShardId> {
        let mut shards = self.compute.shards();
        shards.extend(self.outcomes.iter().flat_map(|outcome| &outcome.shards));
        shards.sort_unstable();
        shards.dedup();
        shards
    }
}

/// Finds the existing rows that an upsert's new rows conflict with.
#[derive(Clone, Debug, PartialEq)]
pub struct Conflicts {
    /// The locking queries for all rows of the target, which is the first of [`Compute::fetches`].
    pub parts: Vec<ShardStatement>,
    /// The condition for those rows, if the statement's literals determine it.
    pub known: Option<String>,
    /// Otherwise, how a server computes their key values. Without either, all rows are fetched.
    pub probe: Option<ConflictProbe>,
    /// The text after a [shard tag](super::shard_tag) of a query for primary keys, up to WHERE.
    pub select_keys: String,
    /// Whether a unique key has a string column, of which it may cover only a prefix.
    pub may_have_prefix: bool,
    /// Whether a conflict only skips the new row, as with INSERT IGNORE.
    pub only_skips: bool,
}

/// Stores an upsert's new rows in a table without keys, to learn their unique key values.
#[derive(Clone, Debug, PartialEq)]
pub struct ConflictProbe {
    /// The quoted name of that temporary table.
    pub table: String,
    /// The statement that creates it.
    pub create: String,
    /// The INSERT that fills it, under the session's settings.
    pub fill: Vec<u8>,
    /// For each unique key, its columns and a query for their values. As in [`RowDelta`], the
    /// shard number comes first.
    pub keys: Vec<(Vec<KeyColumn>, String)>,
}

/// A global index lookup that runs before a query; each part returns shard numbers.
#[derive(Clone, Debug, PartialEq)]
pub struct IndexLookup {
    /// The index name.
    pub index: String,
    /// The lookup query for each shard.
    pub parts: Vec<ShardStatement>,
}

/// How to read the row changes of one table. Each query returns the shard number first (0 means all
/// shards), then column values.
#[derive(Clone, Debug, PartialEq)]
pub struct RowDelta {
    /// The table's name.
    pub table: TableName,
    /// The table's id.
    pub id: TableId,
    /// The shards that may hold its rows.
    pub shards: Vec<ShardId>,
    /// The columns that `changed` and `new` return, in order: all stored columns.
    pub columns: Vec<FetchColumn>,
    /// The columns that `gone` returns, in order: the primary key.
    pub key: Vec<KeyColumn>,
    /// The AUTO_INCREMENT column that an INSERT fills.
    pub ids: Option<FilledIds>,
    /// The statement that saves a before-image of the rows, in a table like the copy.
    pub keep: Option<String>,
    /// Query for the keys of rows that were deleted or whose key changed.
    pub gone: Option<String>,
    /// Query for updated rows whose key is unchanged.
    pub changed: Option<String>,
    /// Query for rows that were inserted or whose key changed.
    pub new: Option<String>,
    /// The name of the global index that the table stores; None for a target table.
    pub index: Option<String>,
    /// Some of its rows may not exist yet.
    pub partial: bool,
    /// A vanished key may belong to a row whose key was updated, not deleted.
    pub moves: bool,
    /// If a generated column depends on the time zone, the statements that compute it again by
    /// refilling the copy from the before-image.
    pub recompute: Option<Vec<String>>,
}

impl RowDelta {
    /// Whether new rows replace existing rows with the same key, as in REPLACE.
    pub fn replaces(&self) -> bool {
        !self.moves && self.new.is_some()
    }
}

/// A column of a primary key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyColumn {
    /// The column's name and value encoding.
    pub column: FetchColumn,
    /// The character set, for a character column.
    pub charset: Option<String>,
}

/// The AUTO_INCREMENT column of a staged write's target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FilledIds {
    /// The column name.
    pub column: String,
    /// Query that counts the new rows.
    pub count: String,
    /// Statements that restore the copy's rows if its engine cannot roll back.
    pub restore: Vec<String>,
    /// Query for the largest value outside an id range and the number of values inside it.
    /// `{first}` and `{end}` stand for the range's bounds.
    pub given: String,
    /// Rows may get generated ids, not only explicit ones.
    pub generates: bool,
    /// Explicit ids are refused.
    pub only_generated: bool,
    /// Where generated ids come from.
    pub source: IdSource,
}

/// Where a staged write's generated ids come from. A single table's server cannot reserve ids: it may
/// have given the next ones to a concurrent INSERT that has not stored its row yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IdSource {
    /// The cluster's sequence.
    Sequence,
    /// The table's server, when it stores the rows. Until then they have placeholders, which the
    /// statement cannot observe.
    Server {
        /// The compute node's query for the first placeholder.
        first: String,
    },
    /// The cluster's sequence, from the counter of this shard's server on. Every INSERT into a single
    /// table with a global index is staged, so the server generates none.
    SequenceAboveCounter(ShardId),
    /// None is safe, and a statement that generates ids must run row by row. A temporary table is the
    /// exception, since no other session writes it.
    Unreserved {
        /// The query for a temporary table's next id.
        next: ShardStatement,
    },
}
