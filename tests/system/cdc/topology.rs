//! A replica stays exact while shards are added, drained, removed and failed over under load.

use super::{start, values};
use crate::operations::{ends_with, json};
use anyhow::{Result, ensure};
use mysql_async::OptsBuilder;
use shardline_base::Shutdown;
use shardline_tests::{random::Random, replica::Replica, sql};
use std::time::Duration;

const ROWS: usize = 60;

/// Writes until `stop`, and returns the number of commits. Each write deletes and inserts its rows,
/// so a replica fails on any change that is missing, repeated or out of order.
async fn write(options: OptsBuilder, seed: u64, stop: Shutdown) -> u64 {
    let (mut random, mut commits) = (Random::new(seed), 0);
    while stop.or(tokio::time::sleep(Duration::from_millis(50))).await.is_some() {
        let Ok(mut client) = sql::connect(options.clone()).await else { continue };
        while stop.or(tokio::time::sleep(Duration::from_millis(5))).await.is_some() {
            let mut statements = vec!["BEGIN".to_owned()];
            for _ in 0..=random.below(2) {
                let (id, table) =
                    (random.below(ROWS) + 1, if random.below(9) == 0 { "b" } else { "t" });
                statements.push(format!("DELETE FROM d.{table} WHERE id = {id}"));
                statements.push(format!("INSERT INTO d.{table} VALUES ({id}, {commits})"));
            }
            statements.push("COMMIT".to_owned());
            if sql::run(&mut client, &statements).await.is_err() {
                break;
            }
            commits += 1;
        }
    }
    commits
}

#[tokio::test(flavor = "multi_thread")]
async fn positions_survive_rebalancing_switchovers_and_restarts() -> Result<()> {
    let (mut cluster, mut client) = start(&["--shards", "2", "--replicas", "1"], &[]).await?;
    for (table, clause) in [("t", "SHARD BY HASH (id)"), ("b", "BROADCAST")] {
        let create = format!("CREATE TABLE {table} (id INT PRIMARY KEY, v INT) {clause}");
        let insert = format!("INSERT INTO {table} VALUES {}", values(1..=ROWS as u32, "0"));
        sql::run(&mut client, &[create, insert]).await?;
    }
    let stop = Shutdown::new();
    let writers = [1, 2, 3].map(|seed| tokio::spawn(write(cluster.options(), seed, stop.clone())));
    let replica = Replica::from_dump(cluster.sql_port(), &["d"], true).await?;

    ends_with(&cluster, 0, &["shard", "switchover", "s1"]).await?;
    ends_with(&cluster, 0, &["shard", "add", "s3", "--local"]).await?;
    ends_with(&cluster, 0, &["rebalance", "start", "--all", "--yes"]).await?;
    let job = sql::value(&mut client, "SELECT MAX(id) FROM shardline.jobs").await?;
    ends_with(&cluster, 0, &["rebalance", "rollback", &job, "--yes"]).await?;
    ends_with(&cluster, 0, &["job", "wait", &job]).await?;
    ends_with(&cluster, 0, &["shard", "drain", "s1", "--until", "finished", "--yes"]).await?;
    // It stores the binlog, which must move.
    ends_with(&cluster, 0, &["shard", "remove", "s1", "--yes"]).await?;
    let status = json(&cluster, &["cdc", "status"]).await?;
    ensure!(status["shard"] == "s2", "{status}");
    cluster.stop().await?;
    cluster.restart(&[]).await?;

    let mut client = cluster.connect().await?;
    replica.catch_up(&mut client).await?;
    stop.trigger();
    for writer in writers {
        ensure!(writer.await? > 0, "a client committed nothing");
    }
    replica.compare(&mut client, "d").await
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_commands_leave_one_working_binlog() -> Result<()> {
    let (cluster, mut client) = start(&["--shards", "2"], &[]).await?;
    let enable = || ends_with(&cluster, 0, &["cdc", "enable"]);
    for round in 0..3 {
        ends_with(&cluster, 0, &["cdc", "disable", "--yes"]).await?;
        tokio::try_join!(enable(), enable(), enable())?;
        sql::run(&mut client, &[format!("CREATE TABLE t{round} (id INT PRIMARY KEY)")]).await?;
        let status = json(&cluster, &["cdc", "status"]).await?;
        ensure!(status["problem"].is_null() && status["position"].is_string(), "{status}");
    }
    Ok(())
}
