//! Keeps a schema change from missing a shard that is about to serve.
//!
//! `shard add` takes [`SHARD_ADD_LOCK`] and then looks for running changes. A change records that it
//! runs and then looks at the lock. At least one of them therefore sees the other.

use super::shards::open_shards;
use crate::Cluster;
use shardline_model::{id::ShardId, schema::SHARD_ADD_LOCK};

/// Succeeds if `shards` are all that serve, and `shard add` is not about to change that.
pub(super) async fn check_complete(cluster: &Cluster, shards: &[ShardId]) -> Result<(), String> {
    if cluster.meta.catalog().shards.keys().eq(shards) {
        return Ok(());
    }
    let Some(first) = shards.first() else { return Ok(()) };
    let sql = format!("SELECT 1 FROM DUAL WHERE IS_FREE_LOCK('{SHARD_ADD_LOCK}')");
    let free =
        cluster.distributed.control.query(*first, &sql).await.map_err(|it| it.to_string())?;
    let epoch = cluster.meta.cluster_status().await.map_err(|it| it.to_string())?.epoch;
    let catalog = cluster.meta.catalog();
    if free.rows.is_empty() || catalog.epoch < epoch || open_shards(&catalog) != shards {
        return Err("a shard is being added".to_owned());
    }
    Ok(())
}
