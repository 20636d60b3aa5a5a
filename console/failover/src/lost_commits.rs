//! Marks the shards that went on without some of their commits. Other shards may have parts of
//! those transactions, so a data check repairs what it can, and then removes the mark.

use crate::{Supervisor, SupervisorError};
use shardline_model::{
    catalog::Catalog,
    change::Change,
    id::{Epoch, ShardId},
};
use std::collections::BTreeMap;

/// The kind of the catalog records. They are empty, and named by their shard's number.
const KIND: &str = "lost-commits";

/// Returns the marked shards, each with the epoch of its latest mark.
pub fn marked(catalog: &Catalog) -> BTreeMap<ShardId, Epoch> {
    let records = catalog.records.get(KIND).into_iter().flatten();
    records.filter_map(|(name, it)| Some((ShardId(name.parse().ok()?), it.version))).collect()
}

/// Returns the change that removes a mark, unless the shard was marked again after `from`.
pub fn unmark(shard: ShardId, from: Epoch) -> Change {
    Change::DropRecord { kind: KIND.to_owned(), name: shard.0.to_string(), from }
}

impl Supervisor {
    /// Marks a shard. This must precede the change that lets it serve.
    pub(crate) async fn mark_lost_commits(&self, shard: ShardId) -> Result<(), SupervisorError> {
        let from = marked(&self.meta.catalog()).get(&shard).copied();
        let (kind, name) = (KIND.to_owned(), shard.0.to_string());
        self.propose(Change::PutRecord { kind, name, from, text: "{}".to_owned() }).await.map(drop)
    }
}
