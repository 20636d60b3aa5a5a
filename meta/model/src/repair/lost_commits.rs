//! Marks the shards that went on without some of their commits, and records how far each is
//! repaired. Other shards may have parts of those transactions, so a data check repairs what it
//! can, and then removes the mark.

use crate::{
    catalog::Catalog,
    change::Change,
    id::{Epoch, ShardId, TableId},
    version::ClusterVersion,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The kind of the marks. They are empty, and named by their shard's number.
const KIND: &str = "lost-commits";
/// The kind and name of the record with the [`IndexState`].
const INDEXES: &str = "index-state";
/// The kinds of all records that say what is still to be repaired.
pub const KINDS: [&str; 4] = [KIND, INDEXES, Stage::Schema.kind(), Stage::Rows.kind()];
/// From this cluster version on, every supervisor completes the [`Stage`]s.
pub const REPAIR_VERSION: ClusterVersion = ClusterVersion(11);

/// Returns the change that stores a record, unless another one has been stored since `catalog`.
pub fn put(catalog: &Catalog, kind: &str, name: String, text: String) -> Change {
    let from = catalog.records.get(kind).and_then(|all| Some(all.get(&name)?.version));
    Change::PutRecord { kind: kind.to_owned(), name, from, text }
}

/// Returns the change that marks a shard. It must precede the change that lets the shard serve.
pub fn mark(catalog: &Catalog, shard: ShardId) -> Change {
    put(catalog, KIND, shard.0.to_string(), "{}".to_owned())
}

/// Returns the marked shards, each with the epoch of its latest mark.
pub fn marked(catalog: &Catalog) -> BTreeMap<ShardId, Epoch> {
    let records = catalog.records.get(KIND).into_iter().flatten();
    records.filter_map(|(name, it)| Some((ShardId(name.parse().ok()?), it.version))).collect()
}

/// Returns the epoch at which a shard was last readmitted after a loss.
pub fn last_repaired(catalog: &Catalog, shard: ShardId) -> Option<Epoch> {
    Some(catalog.records.get(Stage::Rows.kind())?.get(&shard.0.to_string())?.version)
}

/// Returns the change that removes a mark, unless the shard was marked again after `from`.
pub fn unmark(shard: ShardId, from: Epoch) -> Change {
    Change::DropRecord { kind: KIND.to_owned(), name: shard.0.to_string(), from }
}

/// A stage of a marked shard's repair. Its record has the epoch of the mark that it is complete for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// Its tables get their current names, definitions and counters. Until then a name may denote
    /// another table, so nothing may use the shard.
    Schema,
    /// Its broadcast copies are repaired, and rows that have moved away are deleted. Until then
    /// clients would compute wrong values from them, and store those on every shard.
    Rows,
}

impl Stage {
    const fn kind(self) -> &'static str {
        match self {
            Self::Schema => "schema-repaired",
            Self::Rows => "readmitted",
        }
    }

    /// Whether a shard is marked, and has not completed this stage.
    pub fn is_pending(self, catalog: &Catalog, shard: ShardId) -> bool {
        let record = |kind: &str| catalog.records.get(kind)?.get(&shard.0.to_string());
        let completed = |stage: Self| record(stage.kind()).and_then(|it| it.text.parse().ok());
        catalog.version >= REPAIR_VERSION
            && record(KIND).map(|mark| mark.version.0) > completed(self).max(completed(Self::Rows))
    }

    /// Returns the shards for which this stage is pending, each with the epoch of its mark.
    pub fn pending(self, catalog: &Catalog) -> BTreeMap<ShardId, Epoch> {
        let mut marks = marked(catalog);
        marks.retain(|id, _| catalog.shards.contains_key(id) && self.is_pending(catalog, *id));
        marks
    }

    /// Returns the change that completes this stage, unless the shard was marked again after `mark`.
    pub fn complete(self, catalog: &Catalog, shard: ShardId, mark: Epoch) -> Change {
        put(catalog, self.kind(), shard.0.to_string(), mark.0.to_string())
    }
}

/// Which global indexes can be relied on. Each is named by its own table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexState {
    /// The newest mark that this state takes into account.
    pub mark: Epoch,
    /// Indexes that could admit a duplicate, so that their tables take no writes.
    pub blocks_writes: BTreeSet<TableId>,
    /// Indexes that may lack entries, so that reads ask all shards instead.
    pub incomplete: BTreeSet<TableId>,
}

impl IndexState {
    /// Reads the state. After a new mark, no index can be relied on.
    pub fn of(catalog: &Catalog) -> Self {
        let record = catalog.records.get(INDEXES).and_then(|all| all.get(INDEXES));
        let stored: Self =
            record.and_then(|it| serde_json::from_str(&it.text).ok()).unwrap_or_default();
        let marks = marked(catalog).into_iter().filter(|it| !catalog.is_compute_node(it.0));
        match marks.map(|it| it.1).max().filter(|_| catalog.version >= REPAIR_VERSION) {
            Some(mark) if mark > stored.mark => {
                let all: BTreeSet<_> = catalog.global_indexes.keys().copied().collect();
                Self { mark, blocks_writes: all.clone(), incomplete: all }
            }
            Some(_) => stored,
            None => Self { blocks_writes: BTreeSet::new(), ..stored },
        }
    }

    /// Whether any index can block writes. This is cheap enough for every statement.
    #[inline]
    pub fn may_block_writes(catalog: &Catalog) -> bool {
        !catalog.global_indexes.is_empty() && catalog.records.contains_key(KIND)
    }

    /// Returns the change that stores this state, unless another was stored since `catalog`.
    pub fn change(&self, catalog: &Catalog) -> Change {
        put(catalog, INDEXES, INDEXES.to_owned(), serde_json::json!(self).to_string())
    }
}
