//! Tests the cluster binlog with real replicas and tools.

mod changes;
mod computed_values;
mod definitions;
mod moved_rows;
mod positions;
mod readers;
mod reused_values;
mod topology;
mod unique_keys;

use crate::operations::ends_with;
use anyhow::Result;
use mysql_async::Conn;
use shardline_tests::{UpCluster, replica, sql};

/// Starts a cluster with the database `d`, the replicas' account and an enabled binlog.
async fn start(arguments: &[&str], settings: &[&str]) -> Result<(UpCluster, Conn)> {
    let cluster = UpCluster::start(&[arguments, &["--compute", "0"]].concat(), None).await?;
    let mut client = cluster.connect().await?;
    sql::run(&mut client, &replica::ACCOUNT).await?;
    sql::run(&mut client, &["CREATE DATABASE d", "USE d"]).await?;
    ends_with(&cluster, 0, &[&["cdc", "enable"], settings].concat()).await?;
    Ok((cluster, client))
}

/// Returns `(1, ..), (2, ..), ..`, with each number in place of the `#` in `rest`.
fn values(ids: std::ops::RangeInclusive<u32>, rest: &str) -> String {
    let row = |id: u32| format!("({id}, {})", rest.replace('#', &id.to_string()));
    ids.map(row).collect::<Vec<_>>().join(", ")
}
