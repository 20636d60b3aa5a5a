//! Records that a replica could not apply a shard's binlog, or has other rows than its primary. A recovery
//! from an earlier dump may have the same fault, so the archive takes a new one.

use shardline_model::{
    catalog::Catalog,
    change::Change,
    id::{Epoch, ShardId},
};

/// The kind of the records. Each is named by its shard's id, and only its version matters.
pub const KIND: &str = "failed-replay";

/// When that last happened.
pub(super) fn last(catalog: &Catalog, shard: ShardId) -> Option<Epoch> {
    Some(catalog.records.get(KIND)?.get(&shard.to_string())?.version)
}

/// The change that records it.
pub fn mark(catalog: &Catalog, shard: ShardId) -> Change {
    let (kind, name) = (KIND.to_owned(), shard.to_string());
    Change::PutRecord { kind, name, from: last(catalog, shard), text: "{}".to_owned() }
}
