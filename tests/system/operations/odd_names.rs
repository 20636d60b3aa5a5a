//! Names with quotes, dots and markup stay names through a rebalance, a restore and a report.

use super::{ends_with, json};
use anyhow::{Context, Result, ensure};
use shardline_tests::{UpCluster, sql};

#[tokio::test(flavor = "multi_thread")]
async fn odd_names_stay_text() -> Result<()> {
    let mut cluster = UpCluster::start(&["--shards", "1"], None).await?;
    let mut client = cluster.connect().await?;
    let (table, key) = ("`d.'<b>`.`t``x.\"<b>é\\`", "`k``'.;`");
    let rows: Vec<String> = (0..60).map(|id| format!("({id}, {id})")).collect();
    let statements = [
        "SET NAMES utf8mb4",
        "CREATE DATABASE `d.'<b>`",
        &format!(
            "CREATE TABLE {table} ({key} INT PRIMARY KEY, `u ?` INT UNIQUE) SHARD BY HASH ({key})"
        ),
        &format!("INSERT INTO {table} VALUES {}", rows.join(",")),
        "CREATE TABLE `d.'<b>`.`<script>../a` (id INT)",
        "INSERT INTO `d.'<b>`.`<script>../a` VALUES (1)",
    ];
    sql::run(&mut client, &statements).await?;
    ends_with(&cluster, 0, &["shard", "add", "s2", "--local"]).await?;
    ends_with(&cluster, 0, &["rebalance", "start", "--all", "--until", "finished"]).await?;
    let count = format!("SELECT COUNT(*) FROM {table}");
    ensure!(sql::value(&mut client, &count).await? == "60");
    let mut second = cluster.connect_shard("s2").await?;
    sql::run(&mut second, &["SET NAMES utf8mb4"]).await?;
    ensure!(sql::value(&mut second, &count).await? != "0");

    let backup = json(&cluster, &["backup", "create"]).await?;
    sql::run(&mut client, &["DROP DATABASE `d.'<b>`"]).await?;
    ends_with(&cluster, 0, &["restore", "start", backup["id"].as_str().context("a name")?]).await?;
    ensure!(sql::value(&mut client, &count).await? == "60");

    json(&cluster, &["inspect", "run", "--only", "no_primary_key"]).await?;
    let page = ends_with(&cluster, 0, &["inspect", "show", "--format", "html"]).await?;
    ensure!(page.contains("&lt;script&gt;../a") && !page.contains("<script>../a"), "{page}");
    cluster.stop().await
}
