//! Fills this process's cache of collation weights from the shards.

use crate::Cluster;
use shardline_base::Shutdown;
use shardline_error::SqlError;
use shardline_model::{
    key::KeyType,
    server_collation::{ServerCollation, WeightSource},
};
use shardline_txn_driver::control::ControlError;
use std::{sync::Arc, time::Duration};

/// Interval between checks for missing weights.
const PAUSE: Duration = Duration::from_millis(250);
/// Maximum number of values in one sharding clause whose weights are fetched one at a time.
const ATTEMPTS_MAX: usize = 10_000;

/// Caches weights in the background until stopped.
pub async fn run(cluster: Arc<Cluster>, stop: Shutdown) {
    loop {
        if let Some(Err(error)) = stop.or(fill(&cluster)).await {
            tracing::debug!(%error, "cannot read collation weights; statements will query the shards for them");
        }
        if stop.or(tokio::time::sleep(PAUSE)).await.is_none() {
            return;
        }
    }
}

/// Caches the weights for the catalog's shard keys, and for strings that missed the cache.
pub(crate) async fn fill(cluster: &Cluster) -> Result<(), SqlError> {
    let (mut wanted, shards) = {
        let catalog = cluster.meta.catalog();
        let types = catalog.groups.values().flat_map(|group| &group.key_types);
        let wanted: Vec<_> = types.filter_map(KeyType::server_collation).collect();
        (wanted, catalog.shard_ids())
    };
    wanted.retain(|collation| !collation.is_learned());
    wanted.extend(ServerCollation::with_misses());
    if wanted.is_empty() {
        return Ok(());
    }
    let mut outcome = Err(SqlError::no_shards());
    for shard in shards {
        let filled = async {
            let mut connection = cluster.distributed.control.connection(shard).await?;
            for collation in &wanted {
                collation.cache_misses(&mut connection).await?;
            }
            connection.release();
            Ok::<_, ControlError>(())
        };
        outcome = filled.await.map_err(|error| {
            SqlError::shard_unreachable(
                &cluster.meta.catalog().shard_name(shard),
                &error.to_string(),
            )
        });
        if outcome.is_ok() {
            break;
        }
    }
    outcome
}

/// Retries a conversion of literals to keys, caching the missing weights after each failure.
pub(crate) async fn with_weights<T>(
    cluster: &Cluster,
    mut attempt: impl FnMut() -> Result<T, SqlError>,
) -> Result<T, SqlError> {
    let mut last = None;
    for _ in 0..ATTEMPTS_MAX {
        match attempt() {
            Err(error) if last.as_ref() != Some(&error.message) => last = Some(error.message),
            done => return done,
        }
        fill(cluster).await?;
    }
    attempt()
}

/// Rejects a new shard key if the shards disagree on its collation weights; else caches them.
pub(crate) async fn prepare(cluster: &Cluster, types: &[KeyType]) -> Result<(), SqlError> {
    let shards = cluster.meta.catalog().shard_ids();
    for collation in types.iter().filter_map(KeyType::server_collation) {
        let mut fingerprints = Vec::new();
        for shard in &shards {
            let asked = async {
                let mut connection = cluster.distributed.control.connection(*shard).await?;
                let fingerprint = connection.row(&collation.fingerprint_sql()).await?;
                collation.learn(&mut connection).await?;
                connection.release();
                Ok::<_, ControlError>(fingerprint)
            };
            fingerprints.push(asked.await.map_err(|error| {
                SqlError::shard_unreachable(
                    &cluster.meta.catalog().shard_name(*shard),
                    &error.to_string(),
                )
            })?);
        }
        fingerprints.dedup();
        if fingerprints.len() > 1 {
            return Err(SqlError::not_supported(
                format!("the shards have different weights for collation {}", collation.name()),
                "use the same server product for all shards, or choose another collation",
            ));
        }
    }
    Ok(())
}
