//! Tests replacing primaries while rows are moving between them.

use super::{check, ends_with, json};
use anyhow::{Result, ensure};
use shardline_tests::{UpCluster, sql, wait};
use std::time::Duration;

const LIMIT_S: &str = "120";
const PATIENCE: Duration = Duration::from_secs(120);

async fn phase(cluster: &UpCluster, id: &str, wanted: &str) -> Result<String> {
    wait::until(wanted, PATIENCE, async || {
        let job = json(cluster, &["job", "show", id]).await?;
        ensure!(job["phase"] == wanted, "{job}");
        Ok(job["last_error"].to_string())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_follow_the_primaries_of_both_shards() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--replicas", "1"], None).await?;
    let mut client = cluster.connect().await?;
    let values: Vec<String> = (0..2_000).map(|id| format!("({id}, {id})")).collect();
    let statements = [
        "CREATE DATABASE d",
        "CREATE TABLE d.h (id INT NOT NULL PRIMARY KEY, v INT) SHARD BY HASH (id)",
        &format!("INSERT INTO d.h VALUES {}", values.join(",")),
    ];
    sql::run(&mut client, &statements).await?;
    let start = ["rebalance", "start", "--table", "d.h", "--slots", "0-3999", "--to", "s2"];
    let until = ["--until", "ready", "--timeout-s", LIMIT_S];
    ends_with(&cluster, 0, &[&start[..], &until].concat()).await?;
    let id = cluster.catalog().await?.last_ids.job.to_string();

    // The new source has what the old one had, but its log has other positions.
    ends_with(&cluster, 0, &["shard", "switchover", "s1"]).await?;
    // Rows that go and come while nobody follows the old log must not be left behind, nor be missed.
    let changes = ["DELETE FROM d.h WHERE id < 300", "UPDATE d.h SET v = v + 1 WHERE id >= 1000"];
    sql::run(&mut client, &changes).await?;
    ends_with(&cluster, 0, &["shard", "switchover", "s2"]).await?;
    ends_with(&cluster, 0, &["rebalance", "cutover", &id]).await?;
    phase(&cluster, &id, "watching").await?;
    let all = sql::rows(&mut client, "SELECT COUNT(*), SUM(v) FROM d.h").await?;
    ensure!(all == [["1700", "1955150"]], "{all:?}");

    // What keeps the way back open has lost its place.
    ends_with(&cluster, 0, &["shard", "switchover", "s2"]).await?;
    let why = phase(&cluster, &id, "failed").await?;
    ensure!(why.contains("finish the job"), "{why}");
    ends_with(&cluster, 0, &["rebalance", "finish", &id, "--yes"]).await?;
    ends_with(&cluster, 0, &["job", "wait", &id, "--timeout-s", LIMIT_S]).await?;
    ensure!(check(&cluster, "d", &["h"]).await? == [1_700], "rows");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_yields_to_replicas_that_are_behind() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--replicas", "1"], None).await?;
    let mut client = cluster.connect().await?;
    let statements = [
        "CREATE DATABASE d",
        "CREATE TABLE d.h (id INT NOT NULL PRIMARY KEY, v INT) SHARD BY HASH (id)",
        "INSERT INTO d.h VALUES (1, 1), (2, 2)",
    ];
    sql::run(&mut client, &statements).await?;
    let start = ["rebalance", "start", "--table", "d.h", "--slots", "0-3999", "--to", "s2"];
    let until = ["--lag-max-ms", "1500", "--until", "ready", "--timeout-s", LIMIT_S];
    ends_with(&cluster, 0, &[&start[..], &until].concat()).await?;
    let id = cluster.catalog().await?.last_ids.job.to_string();
    let share = async |what: &str, wanted: fn(f64) -> bool| {
        wait::until(what, PATIENCE, async || {
            let job = json(&cluster, &["job", "show", &id]).await?;
            ensure!(job["share"].as_f64().is_some_and(wanted), "{job}");
            Ok(())
        })
        .await
    };

    share("it is free to copy", |share| share > 0.99).await?;
    let mut replica = cluster.connect_shard("s2-r1").await?;
    let hold = ["BEGIN", "SELECT mark FROM _shardline.move_mark FOR UPDATE"];
    sql::run(&mut replica, &hold).await?;
    share("it yields", |share| share < 0.5).await?;
    sql::run(&mut replica, &["ROLLBACK"]).await?;
    share("it is free again", |share| share > 0.99).await?;
    Ok(())
}
