//! Marks the shards whose first replica is catching up. It cannot be promoted yet, so distributed
//! transactions need not wait for it. No I/O.

use crate::{
    catalog::Catalog,
    change::Change,
    id::{Epoch, ShardId},
    replay::JOINING_REPLICAS,
};

/// The version of a shard's mark, if it has one.
pub fn marked_at(catalog: &Catalog, shard: ShardId) -> Option<Epoch> {
    Some(catalog.records.get(JOINING_REPLICAS)?.get(&shard.0.to_string())?.version)
}

/// The change that marks a shard.
pub fn mark(catalog: &Catalog, shard: ShardId) -> Change {
    let from = marked_at(catalog, shard);
    Change::PutRecord {
        kind: JOINING_REPLICAS.to_owned(),
        name: shard.0.to_string(),
        from,
        text: "{}".to_owned(),
    }
}

/// The change that removes the mark, if there is one.
pub fn unmark(catalog: &Catalog, shard: ShardId) -> Option<Change> {
    Some(Change::DropRecord {
        kind: JOINING_REPLICAS.to_owned(),
        name: shard.0.to_string(),
        from: marked_at(catalog, shard)?,
    })
}
