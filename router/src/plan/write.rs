//! The plan of a write that shards do by themselves, and what it does to global indexes.

use super::{InsertId, KeyColumn, Outcome, ShardStatement};
use crate::load::Load;
use shardline_model::{catalog::Table, id::ShardId};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// A write that several shards do, all of them or none.
#[derive(Clone, Debug, PartialEq)]
pub struct Write {
    /// The statement for each shard; parameters are already literals.
    pub parts: Vec<ShardStatement>,
    /// Of an INSERT, the numbers that the rows of each part have in the whole statement, from 1.
    pub rows: BTreeMap<ShardId, Vec<u64>>,
    /// As in [`Traits`].
    pub opens_no_snapshot: bool,
    /// How many rows it says it changed.
    pub affected: Affected,
    /// Where its insert id comes from.
    pub insert_id: InsertId,
    /// What asks a shard for the lowest of several [offered](InsertId::Offered) ids that a row has taken.
    pub taken: Option<String>,
    /// Why one shard was not enough, for EXPLAIN.
    pub reason: String,
    /// The parts read lines of a file that the client sends.
    pub load: Option<Arc<Load>>,
    /// The rows of global indexes that come with new ones, written after the parts.
    pub indexes: Vec<IndexRows>,
    /// Global indexes that follow the rows which the parts change.
    pub follows: Vec<Follow>,
}

impl Write {
    /// One of several steps, of which the client is told nothing.
    pub fn step(parts: Vec<ShardStatement>) -> Self {
        Self {
            parts,
            rows: BTreeMap::new(),
            opens_no_snapshot: false,
            affected: Affected::Sum,
            insert_id: InsertId::None,
            taken: None,
            reason: String::new(),
            load: None,
            indexes: Vec::new(),
            follows: Vec::new(),
        }
    }

    /// The shards that it may write.
    pub fn shards(&self) -> BTreeSet<ShardId> {
        let follows = self.follows.iter().flat_map(|follow| &follow.outcome.shards).copied();
        self.statements().map(|part| part.shard).chain(follows).collect()
    }

    /// What is written where, as far as it is known before.
    pub fn statements(&self) -> impl Iterator<Item = &ShardStatement> {
        self.parts.iter().chain(self.indexes.iter().flat_map(|index| &index.parts))
    }

    /// Its only statement, if one is all.
    pub fn alone(&self) -> Option<&ShardStatement> {
        let mut statements =
            self.statements().filter(|_| self.follows.is_empty() && self.taken.is_none());
        statements.next().filter(|_| statements.next().is_none())
    }
}

/// New rows of a global index.
#[derive(Clone, Debug, PartialEq)]
pub struct IndexRows {
    /// Its name.
    pub index: String,
    /// The statement for each of its shards.
    pub parts: Vec<ShardStatement>,
}

/// How the affected-row counts of several shards become one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Affected {
    /// Each shard changed its own rows.
    Sum,
    /// Every shard changed its copy of the same rows.
    Copies,
}

/// A global index whose rows follow those of its table that shards change by themselves.
#[derive(Clone, Debug, PartialEq)]
pub struct Follow {
    /// How its rows are written.
    pub outcome: Outcome,
    /// What it has of the rows before they change, which locks them: the number of its shard first, then its columns.
    pub before: Vec<ShardStatement>,
    /// The same of rows afterwards, up to their condition; None where they are gone.
    pub after: Option<String>,
    /// The table's primary key, by which they are found again; its values come behind the indexed ones.
    pub keys: Vec<KeyColumn>,
    /// How many columns are indexed.
    pub indexed: usize,
    /// The table that holds the index.
    pub own: Arc<Table>,
}
