//! Tests operator tasks on a `shardline up` cluster: adding and removing shards, moving data and
//! controlling jobs, through the CLI, the API and SQL.

mod api;
mod batches;
mod changing_keys;
mod collations;
mod compute_nodes;
mod conflicts;
mod encrypted;
mod generated_key;
mod growing;
mod key_arguments;
mod load;
mod new_server;
mod odd_names;
mod recycle_bin;
mod replaced;
mod rotation;
mod split_points;
mod steering;
mod tables;
mod together;
mod unregistered;

use anyhow::{Context, Result, ensure};
use mysql_async::Conn;
use serde_json::Value;
use shardline_tests::{UpCluster, rows, up::run_shardline};
use std::{collections::BTreeMap, process::Output};

/// Runs `shardline WORDS --dir <the cluster's>` to completion.
pub(crate) async fn shardline(cluster: &UpCluster, words: &[&str]) -> Result<Output> {
    let dir = cluster.dir();
    let mut all: Vec<std::ffi::OsString> = words.iter().map(Into::into).collect();
    all.extend(["--dir".into(), dir.into_os_string()]);
    run_shardline(all).await
}

fn text(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr[..]].concat()).into_owned()
}

/// Runs a `shardline` command that must exit with `code`, and returns its output.
pub(crate) async fn ends_with(cluster: &UpCluster, code: i32, words: &[&str]) -> Result<String> {
    let output = shardline(cluster, words).await?;
    let said = text(&output);
    ensure!(output.status.code() == Some(code), "{words:?}: {}: {said}", output.status);
    Ok(said)
}

/// Runs a `shardline` command that must succeed, and returns its JSON output.
pub(crate) async fn json(cluster: &UpCluster, words: &[&str]) -> Result<Value> {
    let mut words = words.to_vec();
    words.extend(["-o", "json"]);
    let output = shardline(cluster, &words).await?;
    ensure!(output.status.success(), "{words:?}: {}: {}", output.status, text(&output));
    serde_json::from_slice(&output.stdout).with_context(|| text(&output))
}

/// Checks that each row of these tables is only on its owner. Returns the row counts.
async fn check(cluster: &UpCluster, database: &str, tables: &[&str]) -> Result<Vec<u64>> {
    let catalog = cluster.catalog().await?;
    let mut shards: BTreeMap<String, Conn> = BTreeMap::new();
    for shard in catalog.shards.values() {
        shards.insert(shard.name.clone(), cluster.connect_shard(&shard.name).await?);
    }
    let mut all = Vec::new();
    for table in tables {
        all.push(rows::check(&catalog, &mut shards, database, table).await?.total());
    }
    Ok(all)
}
