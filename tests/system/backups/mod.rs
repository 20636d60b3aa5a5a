//! Tests backup and restore on `shardline up` clusters: consistency under cross-shard transfers,
//! different shard counts, damaged files, and overwrite protection.

mod consistency;
mod constraints;
mod damage;
mod encrypted;
mod onto_others;
mod past;
mod schedule;

use crate::operations::{ends_with, json};
use anyhow::{Context, Result};
use mysql_async::Conn;
use shardline_tests::{UpCluster, sql};

/// Timeout in seconds, generous enough for a loaded machine.
const LIMIT_S: &str = "300";

/// Takes a full backup and returns its name.
async fn back_up(cluster: &UpCluster) -> Result<String> {
    let made = json(cluster, &["backup", "create", "--timeout-s", LIMIT_S]).await?;
    Ok(made["id"].as_str().context("a name")?.to_owned())
}

/// Restores a backup of one cluster into another.
async fn restore(from: &UpCluster, id: &str, to: &UpCluster) -> Result<String> {
    let place = from.dir().join("backups").display().to_string();
    ends_with(to, 0, &["restore", "start", id, "--from", &place, "--timeout-s", LIMIT_S]).await
}

/// Returns all rows of these tables, sorted by their columns.
async fn contents(client: &mut Conn, tables: &[&str]) -> Result<Vec<Vec<Vec<String>>>> {
    sql::run(client, &["SET NAMES utf8mb4, time_zone = '+00:00'"]).await?;
    let mut all = Vec::new();
    for table in tables {
        let mut rows = sql::rows(client, &format!("SELECT * FROM {table}")).await?;
        rows.sort();
        all.push(rows);
    }
    Ok(all)
}
