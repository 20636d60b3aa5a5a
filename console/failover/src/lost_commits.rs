//! Marks the shards that went on without some of their commits. Other shards may have parts of
//! those transactions, so a data check repairs what it can, and then removes the mark.
//! Clients stay off a marked shard until its own copies are repaired, because a statement would
//! compute wrong values from them, and store those on every shard.

use crate::{PAUSE, Supervisor, SupervisorError};
use shardline_model::{
    catalog::Catalog,
    change::Change,
    id::{Epoch, ShardId},
    version::ClusterVersion,
};
use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

/// The kind of the catalog records. They are empty, and named by their shard's number.
const KIND: &str = "lost-commits";
/// The kind of the records that let clients in again. Each has the epoch of its shard's mark.
const READMITTED: &str = "readmitted";
/// From this cluster version on, every supervisor readmits shards.
const QUARANTINE_VERSION: ClusterVersion = ClusterVersion(11);
/// How long a new connection waits for that.
const READMISSION_MAX: Duration = Duration::from_secs(10);

/// Returns the marked shards, each with the epoch of its latest mark.
pub fn marked(catalog: &Catalog) -> BTreeMap<ShardId, Epoch> {
    let records = catalog.records.get(KIND).into_iter().flatten();
    records.filter_map(|(name, it)| Some((ShardId(name.parse().ok()?), it.version))).collect()
}

/// Returns the change that removes a mark, unless the shard was marked again after `from`.
pub fn unmark(shard: ShardId, from: Epoch) -> Change {
    Change::DropRecord { kind: KIND.to_owned(), name: shard.0.to_string(), from }
}

/// Whether clients must stay off a shard.
pub fn is_quarantined(catalog: &Catalog, shard: ShardId) -> bool {
    let record = |kind: &str| catalog.records.get(kind)?.get(&shard.0.to_string());
    let readmitted = record(READMITTED).and_then(|it| it.text.parse().ok());
    catalog.version >= QUARANTINE_VERSION && record(KIND).map(|mark| mark.version.0) > readmitted
}

/// Returns the change that ends a shard's quarantine, unless it was marked again after `mark`.
pub fn readmit(catalog: &Catalog, shard: ShardId, mark: Epoch) -> Change {
    let name = shard.0.to_string();
    let from = catalog.records.get(READMITTED).and_then(|all| Some(all.get(&name)?.version));
    Change::PutRecord { kind: READMITTED.to_owned(), name, from, text: mark.0.to_string() }
}

impl Supervisor {
    pub(crate) async fn wait_until_readmitted(&self, shard: ShardId) -> Result<(), String> {
        let begun = Instant::now();
        while is_quarantined(&self.meta.catalog(), shard) {
            if begun.elapsed() > READMISSION_MAX {
                return Err(
                    "it has lost data and is being repaired; see shardline inspect data show"
                        .to_owned(),
                );
            }
            tokio::time::sleep(PAUSE).await;
        }
        Ok(())
    }

    /// Marks a shard. This must precede the change that lets it serve.
    pub(crate) async fn mark_lost_commits(&self, shard: ShardId) -> Result<(), SupervisorError> {
        let from = marked(&self.meta.catalog()).get(&shard).copied();
        let (kind, name) = (KIND.to_owned(), shard.0.to_string());
        self.propose(Change::PutRecord { kind, name, from, text: "{}".to_owned() }).await.map(drop)
    }
}
