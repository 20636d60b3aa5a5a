//! Tests replacing primaries while rows are moving between them.

use super::{ends_with, json};
use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use shardline_local::leftover;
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

/// Starts a cluster with replicas, and a job that has copied the ids below 1,000 from s1 to s2.
async fn ready_job(replicas: &str) -> Result<(UpCluster, String)> {
    let cluster = UpCluster::start(&["--shards", "2", "--replicas", replicas], None).await?;
    let values: Vec<String> = (0..2_000).map(|id| format!("({id}, {id})")).collect();
    let statements = [
        "CREATE DATABASE d",
        "CREATE TABLE d.h (id INT NOT NULL PRIMARY KEY, v INT) \
         SHARD BY RANGE (id) (VALUES LESS THAN (MAXVALUE) ON s1)",
        &format!("INSERT INTO d.h VALUES {}", values.join(",")),
    ];
    sql::run(&mut cluster.connect().await?, &statements).await?;
    let start = ["rebalance", "start", "--table", "d.h", "--range", "..1000", "--to", "s2"];
    let until = ["--until", "ready", "--timeout-s", LIMIT_S];
    ends_with(&cluster, 0, &[&start[..], &until].concat()).await?;
    let id = cluster.catalog().await?.last_ids.job.to_string();
    Ok((cluster, id))
}

async fn check_totals(cluster: &UpCluster, expected: [&str; 2]) -> Result<()> {
    let found =
        sql::rows(&mut cluster.connect().await?, "SELECT COUNT(*), SUM(v) FROM d.h").await?;
    ensure!(found == [expected], "{found:?}");
    Ok(())
}

/// Leaves a receiver as if it had applied transactions that its sender's new primary lacks.
async fn apply_lost_changes(cluster: &UpCluster, receiver: &str) -> Result<()> {
    let lost = [
        "INSERT INTO d.h VALUES (-5, 5)",
        "UPDATE d.h SET v = 0 WHERE id = 400",
        "DELETE FROM d.h WHERE id = 401",
    ];
    sql::run(&mut cluster.connect_shard(receiver).await?, &lost).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_resumes_and_rolls_back_on_new_primaries() -> Result<()> {
    let (cluster, id) = ready_job("1").await?;
    let mut client = cluster.connect().await?;
    // These changes are unread when the binlog positions become invalid.
    ends_with(&cluster, 0, &["rebalance", "pause", &id]).await?;
    phase(&cluster, &id, "paused").await?;
    let changes = ["DELETE FROM d.h WHERE id < 300", "UPDATE d.h SET v = v + 1 WHERE id >= 900"];
    sql::run(&mut client, &changes).await?;
    apply_lost_changes(&cluster, "s2").await?;
    ends_with(&cluster, 0, &["shard", "switchover", "s1"]).await?;
    ends_with(&cluster, 0, &["shard", "switchover", "s2"]).await?;
    ends_with(&cluster, 0, &["rebalance", "cutover", &id]).await?;
    phase(&cluster, &id, "watching").await?;
    check_totals(&cluster, ["1700", "1955250"]).await?;
    // A second copy would have found 700 rows, and only the 3 lost changes needed a repair.
    let work = "SELECT copied_rows, step + 1 FROM _shardline.move_table, _shardline.move_purge";
    let work = sql::rows(&mut cluster.connect_shard("s2-r1").await?, work).await?;
    ensure!(work == [["1000", "3"]], "{work:?}");

    apply_lost_changes(&cluster, "s1-r1").await?;
    sql::run(&mut client, &["UPDATE d.h SET v = v + 1 WHERE id BETWEEN 500 AND 509"]).await?;
    ends_with(&cluster, 0, &["shard", "switchover", "s2"]).await?;
    sql::run(&mut client, &["INSERT INTO d.h VALUES (7, 7)"]).await?;
    ends_with(&cluster, 0, &["rebalance", "rollback", &id, "--yes"]).await?;
    phase(&cluster, &id, "rolled back").await?;
    check_totals(&cluster, ["1701", "1955267"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_without_a_checkpoint_is_copied_again() -> Result<()> {
    let (cluster, id) = ready_job("1").await?;
    ends_with(&cluster, 0, &["rebalance", "pause", &id]).await?;
    phase(&cluster, &id, "paused").await?;
    // Earlier releases did not have this table.
    let statements = ["DROP TABLE _shardline.move_checkpoint", "DELETE FROM d.h WHERE id < 300"];
    sql::run(&mut cluster.connect_shard("s1").await?, &statements).await?;
    ends_with(&cluster, 0, &["shard", "switchover", "s1"]).await?;
    ends_with(&cluster, 0, &["rebalance", "cutover", &id]).await?;
    phase(&cluster, &id, "watching").await?;
    check_totals(&cluster, ["1700", "1954150"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_rolls_back_after_the_targets_primary_is_killed() -> Result<()> {
    let (cluster, id) = ready_job("2").await?;
    ends_with(&cluster, 0, &["rebalance", "cutover", &id]).await?;
    phase(&cluster, &id, "watching").await?;
    sql::run(&mut cluster.connect().await?, &["DELETE FROM d.h WHERE id < 300"]).await?;
    // Without its data directory, the server cannot be restarted.
    let data = cluster.dir().canonicalize()?.join("shards/s2/data");
    let pid = leftover::find(&data).pop().and_then(|pid| Pid::from_raw(pid.try_into().ok()?));
    tokio::fs::rename(&data, data.with_file_name("lost")).await?;
    kill_process(pid.context("no server process")?, Signal::KILL)?;
    wait::until("a write on the new primary", PATIENCE, async || {
        sql::run(&mut cluster.connect().await?, &["REPLACE INTO d.h VALUES (7, 7)"]).await
    })
    .await?;
    ends_with(&cluster, 0, &["rebalance", "rollback", &id, "--yes"]).await?;
    phase(&cluster, &id, "rolled back").await?;
    check_totals(&cluster, ["1701", "1954157"]).await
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
