//! A branch of any size is compensated in bounded memory. `SHARDLINE_UNDO_ROWS` sets the number of
//! rows in the transaction whose proxy is killed.

use crate::txn_compensation::bench::Bench;
use anyhow::{Context, Result, ensure};
use mysql_async::{Conn, prelude::Queryable};
use shardline_binlog::Family;
use shardline_tests::{
    cluster::{Cluster, ClusterConfig},
    sql, wait,
};
use std::time::{Duration, Instant};

const RESIDENT_KIB_MAX: u64 = 512 << 10;
/// The number of changes that one batch undoes.
const BATCH_ROWS: u64 = 64;

async fn insert(client: &mut Conn, ids: std::ops::Range<u64>) -> Result<()> {
    for start in ids.clone().step_by(5_000) {
        let rows = (start..ids.end.min(start + 5_000)).map(|id| format!("({id})"));
        let rows = rows.collect::<Vec<_>>().join(",");
        client.query_drop(format!("INSERT INTO d.t (id) VALUES {rows}")).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_transaction_is_compensated_although_its_proxy_is_killed() -> Result<()> {
    let rows: u64 = std::env::var("SHARDLINE_UNDO_ROWS").map_or(Ok(20_000), |it| it.parse())?;
    let limit = Duration::from_secs(120 + rows / 1_000);
    let config = ClusterConfig { shards: 2, meta: 1, proxies: 1, ..ClusterConfig::default() };
    let mut cluster = Cluster::start(config).await?;
    // The commit aborts and hands over to recovery, which stops halfway.
    let faults = format!(
        "commit.before_decide=error,commit.settle=error,settle.undo_batch=pause:3600000@{}",
        rows / BATCH_ROWS / 2
    );
    cluster.proxies[0].process.terminate(limit).await?;
    cluster.proxies[0].restart_in(vec![("SHARDLINE_FAULTS".into(), faults.into())]).await?;
    cluster.wait_proxy(0).await?;
    let mut client = cluster.connect(0).await?;
    let create = format!(
        "CREATE TABLE d.t (id INT PRIMARY KEY, n INT DEFAULT 0, note VARCHAR(250) DEFAULT '{}') \
         SHARD BY RANGE (id) (VALUES LESS THAN (0) ON s1, VALUES LESS THAN (MAXVALUE) ON s2)",
        "x".repeat(250)
    );
    sql::run(&mut client, &["CREATE DATABASE d", &create]).await?;
    let tenth = rows / 10;
    insert(&mut client, 0..2 * tenth).await?;
    let before = sql::rows(&mut client, "CHECKSUM TABLE d.t").await?;

    sql::run(&mut client, &["BEGIN", "INSERT INTO d.t (id) VALUES (-1)"]).await?;
    client.query_drop(format!("UPDATE d.t SET n = id + 1 WHERE id >= {tenth}")).await?;
    client.query_drop(format!("DELETE FROM d.t WHERE id >= 0 AND id < {tenth}")).await?;
    insert(&mut client, 2 * tenth..rows).await?;
    let error = client.query_drop("COMMIT").await.err().context("the commit must abort")?;
    ensure!(sql::error_number(&error) == Some(1213), "{error}");
    ensure!(error.to_string().contains("is being rolled back"), "{error}");

    let proxy = &cluster.proxies[0].process;
    wait::until("half of the rows are undone", limit, async || {
        ensure!(proxy.log_text().contains("settle.undo_batch"), "{}", proxy.log_tail());
        Ok(())
    })
    .await?;
    let first_kib = proxy.resident_max_kib()?;
    cluster.proxies[0].process.kill().await?;
    let killed = Instant::now();
    cluster.proxies[0].restart().await?;
    wait::until("the branch is compensated", limit, async || {
        let mut shard = cluster.shards[1].connect().await?;
        ensure!(sql::value(&mut shard, &shardline_txn::sql::count_left()).await? == "0");
        Ok(())
    })
    .await?;
    let (took, second_kib) = (killed.elapsed(), cluster.proxies[0].process.resident_max_kib()?);
    println!(
        "{rows} rows were compensated {took:.0?} after the kill; peak RSS {} MiB before, {} MiB after",
        first_kib >> 10,
        second_kib >> 10
    );
    ensure!(first_kib.max(second_kib) < RESIDENT_KIB_MAX);
    cluster.wait_proxy(0).await?;
    ensure!(sql::rows(&mut cluster.connect(0).await?, "CHECKSUM TABLE d.t").await? == before);
    Ok(())
}

mod slow {
    use super::*;
    use shardline_tests::{
        UpCluster,
        released::{ALLOW_DECISIONS, BLOCK_DECISIONS},
        timing::HANG,
    };

    #[tokio::test(flavor = "multi_thread")]
    async fn clients_that_retry_do_not_starve_a_compensation() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        let (mut client, mut anchor) =
            (cluster.connect().await?, cluster.connect_shard("s1").await?);
        let setup = [
            "CREATE DATABASE d",
            "CREATE TABLE d.first (id INT PRIMARY KEY) SINGLE ON s1",
            "CREATE TABLE d.t (id INT PRIMARY KEY, n INT DEFAULT 0) SINGLE ON s2",
        ];
        sql::run(&mut client, &setup).await?;
        insert(&mut client, 0..30_000).await?;
        sql::run(&mut anchor, &[BLOCK_DECISIONS]).await?;
        let writes = ["BEGIN", "INSERT INTO d.first VALUES (1)", "UPDATE d.t SET n = 100"];
        sql::run(&mut client, &writes).await?;
        ensure!(sql::error_of(&mut client, "COMMIT").await? == 1213);
        sql::run(&mut anchor, &[ALLOW_DECISIONS]).await?;

        let writes = ["BEGIN", "UPDATE d.t SET n = n + 1", "COMMIT"];
        let write = async || sql::run(&mut cluster.connect().await?, &writes).await;
        let retry = || wait::until("a retry commits", HANG, write);
        tokio::try_join!(retry(), retry(), retry())?;
        ensure!(sql::rows(&mut client, "SELECT DISTINCT n FROM d.t").await? == [["3"]]);
        Ok(())
    }
}

/// Rows larger than `max_allowed_packet`, many versions of one row, and a logged partial rollback.
async fn large_rows_are_compensated(mut bench: Bench, updates: usize) -> Result<()> {
    let setup = [
        "CREATE TABLE d.t (id INT PRIMARY KEY, n INT, b LONGBLOB, t LONGTEXT CHARSET latin1, \
         w LONGTEXT CHARSET utf16, j JSON, g GEOMETRY)",
        "CREATE TABLE d.plain (id INT) ENGINE=MyISAM",
        "INSERT INTO d.t SELECT id, 0, REPEAT(x'00ff27', 330000), REPEAT(_latin1 x'e9', 990000), \
         REPEAT(_utf8mb4 x'f09f9880', 900), JSON_ARRAY(REPEAT('j', 300000), 1, \
         JSON_OBJECT('', 1.5/3/7/7/7/7/7/7/7/7/7, 'a.\"', DATE'2020-01-01')), \
         ST_GeomFromText(CONCAT('LINESTRING(', REPEAT('1 2,3 4,', 200), '5 6)')) \
         FROM (SELECT 1 AS id UNION SELECT 2) AS ids",
        "SET GLOBAL max_allowed_packet = 1048576",
    ];
    sql::run(&mut bench.writer, &setup).await?;
    let mut changes = vec!["UPDATE d.t SET n = n + 1 WHERE id = 1"; updates];
    changes.extend(["SAVEPOINT Here", "UPDATE d.t SET n = -1"]);
    match bench.family {
        Family::Mariadb => changes.push("INSERT INTO d.plain VALUES (1)"),
        Family::Mysql => bench.writer.query_drop("SET binlog_transaction_compression = ON").await?,
    }
    changes.extend([
        "ROLLBACK TO here",
        "UPDATE d.t SET b = REVERSE(b), t = UPPER(t), j = JSON_ARRAY(j) WHERE id = 1",
        "INSERT INTO d.t SELECT 3, n, b, t, w, j, g FROM d.t WHERE id = 2",
        "DELETE FROM d.t WHERE id = 2",
    ]);
    let state =
        "SELECT id, n, SHA2(b, 0), SHA2(t, 0), HEX(w), SHA2(j, 0), HEX(g) FROM d.t ORDER BY id";
    let before = sql::rows(&mut bench.writer, state).await?;
    bench.branch(1, &changes).await?;
    bench.abort(1).await?;
    bench.settle_whole(1).await?;
    ensure!(sql::rows(&mut bench.writer, state).await? == before, "the rows differ");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_branch_of_300_mb_in_large_rows_is_compensated() -> Result<()> {
    large_rows_are_compensated(Bench::mariadb().await?, 70).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compressed_branch_of_large_rows_is_compensated_on_mysql() -> Result<()> {
    large_rows_are_compensated(Bench::mysql().await?, 3).await
}
