//! Tests what a DBA uses in an incident: diagnosis, statement rules, account limits and the SQL audit.

mod accounts;
mod audit;
mod diagnosis;
mod export;
mod messages;
mod rules;

use crate::operations::{ends_with, json};
use anyhow::{Context, Result, bail, ensure};
use mysql_async::{Conn, prelude::Queryable};
use serde_json::Value;
use shardline_tests::{UpCluster, sql};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);
const SCHEMA: [&str; 6] = [
    "CREATE DATABASE shop",
    "USE shop",
    "CREATE TABLE orders (id INT PRIMARY KEY, customer INT, total INT) SHARD BY HASH (id)",
    "INSERT INTO orders SELECT seq, seq, 1 FROM seq_1_to_5000",
    "CREATE USER app IDENTIFIED BY 'p'",
    "GRANT SELECT, INSERT, UPDATE ON shop.* TO app",
];

/// Starts two shards with [`SCHEMA`], and returns a session of root and one of `app`.
async fn shop() -> Result<(UpCluster, Conn, Conn)> {
    let cluster = UpCluster::start(&["--shards", "2"], None).await?;
    let mut root = cluster.connect().await?;
    sql::run(&mut root, &SCHEMA).await?;
    let app = log_in(&cluster, "app", "p").await?;
    Ok((cluster, root, app))
}

async fn log_in(cluster: &UpCluster, user: &str, password: &str) -> Result<Conn> {
    sql::connect(cluster.options().user(Some(user)).pass(Some(password)).db_name(Some("shop")))
        .await
}

/// Runs a command, given as words with spaces between them.
async fn run(cluster: &UpCluster, line: &str) -> Result<String> {
    ends_with(cluster, 0, &Vec::from_iter(line.split(' '))).await
}

/// Returns the items that a command lists.
async fn items(cluster: &UpCluster, line: &str) -> Result<Vec<Value>> {
    let listing = json(cluster, &Vec::from_iter(line.split(' '))).await?;
    listing["items"].as_array().cloned().with_context(|| format!("{line}: {listing}"))
}

/// Checks that a statement fails with this error number and a message that contains `part`.
async fn fails(client: &mut Conn, statement: &str, number: u16, part: &str) -> Result<()> {
    let Err(error) = client.query_drop(statement).await else { bail!("{statement} succeeded") };
    let is_expected = sql::error_number(&error) == Some(number) && error.to_string().contains(part);
    ensure!(is_expected, "{statement}: {error}");
    Ok(())
}
