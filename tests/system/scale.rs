//! Tests realistic large workloads. A normal run uses 1% of each size, and
//! `SHARDLINE_SCALE_PERCENT=100` all of it. Each test prints its time and the proxy's peak memory.

use anyhow::{Result, ensure};
use mysql_async::{Conn, prelude::Queryable};
use shardline_tests::{Cluster, ClusterConfig, random::number, sql};
use std::time::Instant;

/// Runs `work` with its share of `size`, in an empty database.
async fn measured(
    what: &str,
    size: u64,
    work: impl AsyncFnOnce(&mut Conn, u64) -> Result<()>,
) -> Result<()> {
    let config = ClusterConfig { shards: 2, meta: 1, proxies: 1, ..Default::default() };
    let cluster = Cluster::start(config).await?;
    let mut client = cluster.connect(0).await?;
    let table = "CREATE TABLE t (id INT PRIMARY KEY, v INT) SHARD BY HASH (id)";
    sql::run(&mut client, &["CREATE DATABASE d", "USE d", table]).await?;
    let (size, started) = (size * number("SHARDLINE_SCALE_PERCENT", 1) / 100, Instant::now());
    work(&mut client, size).await?;
    let peak_mib = cluster.proxies[0].process.resident_max_kib()? / 1_024;
    println!("{size} {what}: {:.1?}, {peak_mib} MiB", started.elapsed());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cross_shard_transaction_of_a_million_rows() -> Result<()> {
    measured("rows", 1_000_000, async |client, size| {
        client.query_drop("BEGIN").await?;
        for first in (0..size).step_by(5_000) {
            let rows: Vec<String> = (first..first + 5_000).map(|id| format!("({id},0)")).collect();
            client.query_drop(format!("INSERT INTO t VALUES {}", rows.join(","))).await?;
        }
        sql::run(client, &["COMMIT", "UPDATE t SET v = 1"]).await?;
        ensure!(sql::value(client, "SELECT SUM(v) FROM t").await? == size.to_string());
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn two_thousand_tables() -> Result<()> {
    measured("tables", 2_000, async |client, size| {
        for table in 0..size {
            let create = format!("CREATE TABLE t{table} (id INT PRIMARY KEY) SHARD BY HASH (id)");
            sql::run(client, &[create, format!("INSERT INTO t{table} VALUES (1)")]).await?;
        }
        ensure!(sql::rows(client, "SHOW TABLES").await?.len() as u64 == size + 1);
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hundred_thousand_statement_shapes() -> Result<()> {
    measured("shapes", 100_000, async |client, size| {
        client.query_drop("INSERT INTO t VALUES (1, 7)").await?;
        for shape in 0..size {
            ensure!(
                sql::value(client, &format!("SELECT v c{shape} FROM t WHERE id = 1")).await? == "7"
            );
        }
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn ten_thousand_prepared_statements() -> Result<()> {
    measured("prepared statements", 10_000, async |client, size| {
        client.query_drop("INSERT INTO t VALUES (1, 7)").await?;
        for name in 0..size {
            let query = format!("SELECT v c{name} FROM t WHERE id = ?");
            client.query_drop(format!("PREPARE s{name} FROM '{query}'")).await?;
        }
        client.query_drop("SET @id = 1").await?;
        for name in 0..size {
            ensure!(sql::value(client, &format!("EXECUTE s{name} USING @id")).await? == "7");
        }
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn other_sessions_go_on_while_a_huge_statement_is_planned() -> Result<()> {
    let config = ClusterConfig { shards: 2, meta: 1, proxies: 1, ..Default::default() };
    let cluster = Cluster::start(config).await?;
    let mut client = cluster.connect(0).await?;
    let table = "CREATE TABLE t (id INT PRIMARY KEY, v INT) SHARD BY HASH (id)";
    sql::run(&mut client, &["CREATE DATABASE d", "USE d", table]).await?;
    // Some of them share the worker thread of the first.
    let mut others = Vec::new();
    for _ in 0..8 {
        others.push(cluster.connect(0).await?);
    }
    let parts = Vec::from_iter((0..10_000).map(|id| format!("SELECT v FROM t WHERE id = {id}")));
    let explain = format!("EXPLAIN SHARDING {}", parts.join(" UNION ALL "));
    let planning = tokio::spawn(async move { client.query_drop(explain).await });
    let mut rounds = 0;
    while !planning.is_finished() && rounds < 50 {
        for other in &mut others {
            other.ping().await?;
        }
        rounds += 1;
    }
    planning.await??;
    ensure!(rounds == 50, "only {rounds} rounds of pings were answered meanwhile");
    Ok(())
}
