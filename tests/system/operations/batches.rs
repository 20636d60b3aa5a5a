//! Tests a rebalance of many tables: what it costs the servers, and what works meanwhile.

use super::{check, ends_with, json};
use anyhow::{Result, ensure};
use shardline_tests::{UpCluster, sql, wait};
use std::time::{Duration, Instant};

const PATIENCE: Duration = Duration::from_secs(120);

#[tokio::test(flavor = "multi_thread")]
async fn many_tables_share_their_streams_and_declared_ranges_stay_whole() -> Result<()> {
    let tables: usize =
        std::env::var("SHARDLINE_MOVE_TABLES").map_or(Ok(40), |count| count.parse())?;
    let cluster = UpCluster::start(&["--shards", "2"], None).await?;
    let mut client = cluster.connect().await?;
    let rows =
        |ids: std::ops::Range<u32>| ids.map(|id| format!("({id})")).collect::<Vec<_>>().join(",");
    let years = "CREATE TABLE years (id INT PRIMARY KEY) SHARD BY RANGE (id) (VALUES LESS THAN (100) ON s1, \
        VALUES LESS THAN (200) ON s2, VALUES LESS THAN (MAXVALUE) ON s1)";
    let fill = format!("INSERT INTO years VALUES {}", rows(0..300));
    sql::run(&mut client, &["CREATE DATABASE d", "USE d", years, &fill]).await?;
    for number in 0..tables {
        let create = format!("CREATE TABLE t{number} (id INT PRIMARY KEY) SHARD BY HASH (id)");
        sql::run(&mut client, &[create, format!("INSERT INTO t{number} VALUES {}", rows(0..8))])
            .await?;
    }
    let checksum = sql::rows(&mut client, "CHECKSUM TABLE t0, years").await?;
    ends_with(&cluster, 0, &["shard", "add", "s3", "--local"]).await?;
    let (mut target, mut source) =
        (cluster.connect_shard("s3").await?, cluster.connect_shard("s1").await?);
    let threads = "SELECT COUNT(*) FROM information_schema.processlist";
    let before: u64 = sql::value(&mut target, threads).await?.parse()?;

    let (begun, limit) = (Instant::now(), (120 + tables / 2).to_string());
    let start = [
        "rebalance",
        "start",
        "--all",
        "--until",
        "ready",
        "--finish-by",
        "1h",
        "--timeout-s",
        &limit,
    ];
    ends_with(&cluster, 0, &start).await?;
    let id = cluster.catalog().await?.last_ids.job.to_string();
    let streams =
        sql::value(&mut source, &format!("{threads} WHERE command = 'Binlog Dump'")).await?;
    let peak = sql::rows(&mut target, "SHOW GLOBAL STATUS LIKE 'Max_used_connections'").await?;
    let extra = peak[0][1].parse::<u64>()? - before;
    ensure!(streams == "1" && extra <= 32, "{streams} streams, {extra} more connections");
    ensure!(
        sql::rows(&mut client, "CHECKSUM TABLE t0, years").await? == checksum,
        "before the cutover"
    );
    sql::run(&mut client, &["ANALYZE TABLE t0"]).await?;

    let mut other = cluster.connect().await?;
    let alter =
        tokio::spawn(async move { sql::run(&mut other, &["ALTER TABLE d.t1 ADD c INT"]).await });
    wait::until("the waiting ALTER", PATIENCE, async || {
        let sessions = sql::rows(&mut cluster.connect().await?, "SHOW PROCESSLIST").await?;
        ensure!(sessions.concat().iter().any(|cell| cell == "waiting for a schema change"));
        Ok(())
    })
    .await?;
    let wait = ["job", "wait", &id, "--timeout-s", &limit];
    ends_with(&cluster, 0, &["rebalance", "cutover", &id]).await?;
    ends_with(&cluster, 0, &wait).await?;
    ensure!(
        sql::rows(&mut client, "CHECKSUM TABLE t0, years").await? == checksum,
        "after the cutover"
    );
    ends_with(&cluster, 0, &["rebalance", "finish", &id, "--yes"]).await?;
    ends_with(&cluster, 0, &wait).await?;
    alter.await??;
    let job = json(&cluster, &["job", "show", &id]).await?;
    println!(
        "{tables} tables: {:.1?}, {extra} more connections, pause {} ms",
        begun.elapsed(),
        job["pause_ms"]
    );
    ensure!(check(&cluster, "d", &["t0", "t1", "years"]).await? == [8, 8, 300]);
    let years = sql::rows(&mut client, "SHOW CREATE TABLE years").await?.concat().concat();
    ensure!(years.matches("LESS THAN").count() == 3 && years.contains("s3"), "{years}");
    Ok(())
}
