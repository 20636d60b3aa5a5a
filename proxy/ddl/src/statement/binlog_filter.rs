//! Refuses a new database that a primary would keep out of its binlog. Commits to it would get OK
//! without reaching any replica.

use super::existing::query;
use crate::Cluster;
use shardline_error::SqlError;
use shardline_mysql::{binlog_filter::is_logged, version::status_statement};

pub(super) async fn require_logged(cluster: &Cluster, database: &str) -> Result<(), SqlError> {
    let catalog = cluster.meta.catalog();
    if catalog.databases.contains_key(database) {
        return Ok(());
    }
    let shards = Vec::from_iter(catalog.shards.values().cloned());
    drop(catalog);
    for shard in shards.iter().filter(|shard| !shard.replicas.is_empty()) {
        let version = query(cluster, shard.id, "SELECT VERSION()").await?.concat().pop().flatten();
        let status =
            query(cluster, shard.id, status_statement(&version.unwrap_or_default())).await?;
        if let [_, _, Some(only), Some(ignored), ..] = &status.concat()[..]
            && !is_logged(only, ignored, database)
        {
            return Err(SqlError::not_supported(
                format!(
                    "shard {} does not log database {database}, so no replica would get its rows",
                    shard.name
                ),
                "restart the shard's servers without binlog_do_db and binlog_ignore_db",
            ));
        }
    }
    Ok(())
}
