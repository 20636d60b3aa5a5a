//! Tests queries that materialize rows on a compute node: cleanup, limits and cancellation.

use anyhow::{Context, Result, ensure};
use mysql_async::{Conn, prelude::Queryable};
use shardline_tests::{Cluster, ClusterConfig, sql};
use std::time::Duration;

const ROWS: i64 = 300;
/// A join that materializes the whole table.
const JOIN: &str = "SELECT COUNT(*), SUM(a.n) FROM t a JOIN t b ON b.id = a.n";

pub(crate) async fn start(yaml: &str) -> Result<Cluster> {
    let config = ClusterConfig { meta: 1, proxies: 1, yaml: yaml.into(), ..Default::default() };
    let cluster = Cluster::start(config).await?;
    let mut client = cluster.connect(0).await?;
    let rows: Vec<String> = (0..ROWS).map(|id| format!("({id}, {})", id / 2)).collect();
    let insert = format!("INSERT INTO t VALUES {}", rows.join(","));
    sql::run(
        &mut client,
        &[
            "CREATE DATABASE d",
            "USE d",
            "CREATE TABLE t (id INT NOT NULL PRIMARY KEY, n INT NOT NULL) SHARD BY HASH (id)",
            &insert,
        ],
    )
    .await?;
    client.disconnect().await?;
    Ok(cluster)
}

pub(crate) async fn client(cluster: &Cluster) -> Result<Conn> {
    let mut client = cluster.connect(0).await?;
    sql::run(&mut client, &["USE d"]).await?;
    Ok(client)
}

/// Returns the expected result of the join.
fn expected() -> Vec<Vec<String>> {
    vec![vec![ROWS.to_string(), (0..ROWS).map(|id| id / 2).sum::<i64>().to_string()]]
}

#[tokio::test(flavor = "multi_thread")]
async fn nobody_meets_the_tables_of_another_statement() -> Result<()> {
    let cluster = start("limits: {shard_connections_max: 6}\n").await?;
    let mut binlogs = Vec::new();
    for shard in &cluster.shards {
        let mut server = shard.connect().await?;
        let status = sql::rows(&mut server, "SHOW MASTER STATUS").await?.concat();
        binlogs.push((server, format!("SHOW BINLOG EVENTS IN '{}' FROM {}", status[0], status[1])));
    }
    let mut sessions = Vec::new();
    for number in 0..8 {
        let mut client = client(&cluster).await?;
        sessions.push(tokio::spawn(async move {
            for round in 0..30 {
                if (round + number) % 3 == 0 {
                    // Ended in the middle: by an error of the server, or of its values.
                    let number =
                        sql::error_of(&mut client, "SELECT id FROM t WHERE n = (SELECT n FROM t)");
                    ensure!(number.await? == 1242);
                } else if round % 2 == 0 {
                    ensure!(sql::rows(&mut client, JOIN).await? == expected());
                }
                let count = sql::value(&mut client, "SELECT COUNT(*) FROM t").await?;
                ensure!(count == ROWS.to_string(), "{count} rows");
                let one = format!("SELECT n FROM t WHERE id = {round}");
                ensure!(sql::value(&mut client, &one).await? == (round / 2).to_string());
            }
            client.disconnect().await?;
            Ok(())
        }));
    }
    for session in sessions {
        session.await??;
    }
    for (mut server, events) in binlogs {
        for event in sql::rows(&mut server, &events).await? {
            // In the background, transaction records are purged and monitoring history is stored.
            let is_expected = match (event[2].as_str(), event[5].as_str()) {
                ("Table_map", table) => table.contains("(_shardline."),
                ("Query", statement) => {
                    ["BEGIN", "COMMIT"].contains(&statement)
                        || statement.contains("CREATE TABLE IF NOT EXISTS _shardline.")
                }
                _ => true,
            };
            ensure!(is_expected, "a read was written to the binary log: {event:?}");
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_statement_that_needs_too_much_is_told_which_limit() -> Result<()> {
    let cluster = start("limits: {compute_rows_max: 250}\n").await?;
    let mut client = client(&cluster).await?;
    sql::run(&mut client, &["BEGIN", "UPDATE t SET n = -1 WHERE id = 7"]).await?;
    let error = client.query_drop(JOIN).await.err().context("it succeeded")?;
    ensure!(sql::error_number(&error) == Some(1038), "{error}");
    ensure!(error.to_string().contains("compute_rows_max"), "{error}");
    let plan = sql::rows(&mut client, &format!("EXPLAIN SHARDING {JOIN}")).await?.concat();
    let estimate = plan.iter().find_map(|line| line.strip_prefix("estimate for d.t: up to about "));
    let rows: i64 = estimate.context("no estimate")?.trim_end_matches(" rows").parse()?;
    ensure!((ROWS / 2..ROWS * 2).contains(&rows), "{plan:?}");
    // What is needed of it is less.
    let few = "SELECT a.n FROM t a JOIN t b ON b.id = a.id + 1 WHERE a.id = 7 AND b.id < 100";
    ensure!(sql::rows(&mut client, few).await? == [["-1"]], "its own change is not seen");
    sql::run(&mut client, &["COMMIT"]).await?;
    ensure!(sql::value(&mut client, "SELECT n FROM t WHERE id = 7").await? == "-1");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_statement_is_killed_on_the_server_that_runs_it() -> Result<()> {
    let cluster = start("").await?;
    let mut slow = client(&cluster).await?;
    let id = sql::value(&mut slow, "SELECT CONNECTION_ID()").await?;
    let running = tokio::spawn(async move {
        let statement = "SELECT SUM(SLEEP(1)) FROM t a JOIN t b ON b.id = a.n";
        let number = sql::error_of(&mut slow, statement).await?;
        let rows = sql::rows(&mut slow, JOIN).await?;
        Ok::<_, anyhow::Error>((number, rows))
    });
    let mut other = client(&cluster).await?;
    tokio::time::sleep(Duration::from_millis(700)).await;
    other.query_drop(format!("KILL QUERY {id}")).await?;
    let (number, rows) = running.await??;
    ensure!(number == 1317, "error {number}");
    ensure!(rows == expected(), "{rows:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_shard_ends_it_and_leaves_the_session() -> Result<()> {
    let mut cluster = start("").await?;
    let mut client = client(&cluster).await?;
    ensure!(sql::rows(&mut client, JOIN).await? == expected());
    cluster.shards[1].kill().await?;
    let number = sql::error_of(&mut client, JOIN).await?;
    ensure!([1429, 2013, 1158, 1105].contains(&number), "error {number}");
    cluster.shards[1].restart().await?;
    shardline_tests::wait::until("the shard answers", Duration::from_secs(30), || async {
        let mut client = self::client(&cluster).await?;
        ensure!(sql::rows(&mut client, JOIN).await? == expected());
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn joined_rows_are_locked_where_they_are() -> Result<()> {
    let cluster = start("").await?;
    let (mut one, mut other) = (client(&cluster).await?, client(&cluster).await?);
    let lock = "SELECT a.id, b.id FROM t a JOIN t b ON b.id = a.n WHERE a.id IN (200, 201, 202) FOR UPDATE";
    sql::run(&mut one, &["BEGIN"]).await?;
    ensure!(sql::rows(&mut one, lock).await?.len() == 3);
    sql::run(&mut other, &["SET innodb_lock_wait_timeout = 1"]).await?;
    for id in 200..203 {
        let change = format!("UPDATE t SET n = 0 WHERE id = {id}");
        let error = sql::error_of(&mut other, &change).await?;
        ensure!(error == 1205, "row {id}: {error}");
    }
    sql::run(&mut other, &["BEGIN"]).await?;
    let now = lock.replace("UPDATE", "UPDATE NOWAIT");
    ensure!(sql::error_of(&mut other, &now).await? == 1205);
    sql::run(&mut other, &["ROLLBACK"]).await?;
    sql::run(&mut one, &["UPDATE t SET n = 1 WHERE id IN (200, 201, 202)", "COMMIT"]).await?;
    sql::run(&mut other, &["UPDATE t SET n = n + 1 WHERE id = 200"]).await?;
    ensure!(sql::value(&mut one, "SELECT n FROM t WHERE id = 200").await? == "2");
    one.disconnect().await?;
    Ok(other.disconnect().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_larger_than_the_limits_does_not_fill_the_memory() -> Result<()> {
    // What a merge may keep is as it is by default.
    let cluster = start("limits: {compute_bytes_max: 50000000}\n").await?;
    let mut client = client(&cluster).await?;
    let statements = [
        "CREATE TABLE times (k INT NOT NULL PRIMARY KEY) BROADCAST",
        "INSERT INTO times SELECT id FROM t",
        "CREATE TABLE wide (id INT NOT NULL PRIMARY KEY, v LONGBLOB) SHARD BY HASH (id) COLOCATE (t)",
        "INSERT INTO wide SELECT id, REPEAT('x', 200000) FROM t",
    ];
    sql::run(&mut client, &statements).await?;
    // Some 600 MB.
    let sorted = "SELECT REPEAT('x', 2000000 + id) FROM t ORDER BY id DESC";
    let lengths = client.query_map(sorted, |text: Vec<u8>| text.len() as i64 - 2_000_000).await?;
    ensure!(lengths.into_iter().eq((0..ROWS).rev()), "a sort is a stream, and needs no limit");
    let too_much = [
        (
            "SELECT (id * 300 + a.k) * 300 + b.k AS g, COUNT(*) FROM t, times a, times b WHERE b.k < 4 GROUP BY g",
            None,
        ),
        (
            "SELECT (id * 300 + a.k) * 300 + b.k AS g, COUNT(*) FROM t, times a, times b WHERE b.k < 12 GROUP BY g",
            Some("merge_bytes_max"),
        ),
        ("SELECT RPAD(MAX(id), 7000, 'x') FROM t, times GROUP BY id * 1000 + k", None),
        (
            "SELECT id * 1000 + k AS g, REPEAT('x', 7000), COUNT(*) FROM t, times GROUP BY g",
            Some("merge_bytes_max"),
        ),
        ("SELECT a.v, b.v FROM wide a JOIN wide b ON a.id < b.id", Some("compute_bytes_max")),
    ];
    for (statement, limit) in too_much {
        let error = client.query_drop(statement).await.err().map(|error| error.to_string());
        let is_named = |error: &String| limit.is_some_and(|limit| error.contains(limit));
        ensure!(error.as_ref().map_or(limit.is_none(), is_named), "{statement}: {error:?}");
        println!("{} KiB after {statement}", cluster.proxies[0].process.resident_max_kib()?);
    }
    let most_mib = cluster.proxies[0].process.resident_max_kib()? / 1_024;
    ensure!(most_mib < 488, "the proxy has had {most_mib} MiB, more than 512 MB");
    ensure!(sql::rows(&mut client, JOIN).await? == expected());
    Ok(())
}
