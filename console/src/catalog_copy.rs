//! The copy of the catalog on the shards, from which a lost metadata service is recovered.
//!
//! It is a write-ahead log: a proxy uses a catalog only after a shard has it. Whatever has happened
//! to the data therefore happened under a catalog that the copy contains. The copy also shows a
//! proxy that its metadata service is blank, outdated or replaced.

mod backlog;
pub(crate) mod keeper;
pub(crate) mod ownership;
mod sequence_check;
pub(crate) mod sequences;
pub(crate) mod table;

use shardline_model::{
    catalog::{Catalog, Shard},
    version::ClusterVersion,
};
use std::sync::Arc;

/// The cluster version from which every proxy writes the copy.
pub(crate) const COPY_VERSION: ClusterVersion = ClusterVersion(11);
/// Number of shards that store the copy.
const HOLDERS_MAX: usize = 3;

/// Returns the shards that store the copy: the oldest that hold data.
pub(crate) fn holders(catalog: &Catalog) -> impl Iterator<Item = &Arc<Shard>> {
    let shards = catalog.shards.values();
    shards
        .filter(|it| !catalog.is_joining(it.id) && !catalog.is_compute_node(it.id))
        .take(HOLDERS_MAX)
}
