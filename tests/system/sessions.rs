//! Tests that any proxy can list and kill the sessions of all proxies.

use anyhow::{Context, Result, ensure};
use mysql_async::prelude::Queryable;
use shardline_tests::{Cluster, ClusterConfig, sql};
use std::time::Duration;

#[tokio::test(flavor = "multi_thread")]
async fn a_session_is_seen_and_killed_from_another_proxy() -> Result<()> {
    let yaml = "users: {root: {password: ''}, other: {password: ''}}\n".into();
    let config = ClusterConfig { shards: 1, meta: 1, yaml, ..Default::default() };
    let cluster = Cluster::start(config).await?;
    let (mut here, mut there) = (cluster.connect(0).await?, cluster.connect(1).await?);
    let id = there.id();
    let sleeps = tokio::spawn(async move {
        let slept = sql::error_of(&mut there, "SELECT COUNT(*), SLEEP(30)").await;
        (slept, there)
    });
    let listed = format!("{id}");
    let is_sleeper = |row: &Vec<String>| row[0] == listed && row[7].contains("SLEEP");
    let are_clients = |rows: &[Vec<String>]| rows.iter().all(|row| row[1] == "root");
    let mut rows = Vec::new();
    // A link between the proxies is listed while it logs in.
    for _ in 0..50 {
        rows = sql::rows(&mut here, "SHOW PROCESSLIST").await?;
        if are_clients(&rows) && rows.iter().any(is_sleeper) {
            break;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    ensure!(are_clients(&rows), "{rows:?}");
    let seen = rows.into_iter().find(is_sleeper);
    ensure!(seen.context("the other proxy's session is not listed")?[4] == "Query");

    let mut stranger = sql::connect(cluster.options(0).user(Some("other"))).await?;
    ensure!(sql::error_of(&mut stranger, &format!("KILL {id}")).await? == 1095);
    ensure!(sql::error_of(&mut here, &format!("KILL {}", id + 1_000)).await? == 1094);
    here.query_drop(format!("KILL QUERY {id}")).await?;
    let (slept, mut there) = sleeps.await?;
    ensure!(slept? == 1317);
    there.query_drop("SELECT 1").await?;
    here.query_drop(format!("KILL {id}")).await?;
    ensure!(there.query_drop("SELECT 1").await.is_err(), "it is still there");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn why_a_session_keeps_connections_is_told() -> Result<()> {
    let cluster =
        Cluster::start(ClusterConfig { shards: 2, meta: 1, ..Default::default() }).await?;
    let (mut here, mut there) = (cluster.connect(0).await?, cluster.connect(1).await?);
    let id = there.id().to_string();
    let statements = [
        "CREATE DATABASE d",
        "CREATE TABLE d.t (k INT PRIMARY KEY) SHARD BY HASH (k)",
        "INSERT INTO d.t VALUES (1), (2), (3), (4), (5), (6), (7), (8)",
    ];
    sql::run(&mut there, &statements).await?;
    let mut pinned = async || {
        let rows = sql::rows(&mut here, "SHOW SESSIONS").await?;
        let row = rows.into_iter().find(|row| row[0] == id).context("it is not listed")?;
        ensure!(row.len() == 10, "{row:?}");
        Ok::<_, anyhow::Error>(row[9].clone())
    };
    let free = pinned().await?;
    for (sql, reason) in [
        ("CREATE TEMPORARY TABLE d.mine (a INT)", "temporary tables"),
        ("DO GET_LOCK('one', 1)", "temporary tables; named locks"),
        ("DROP TEMPORARY TABLE d.mine", "named locks"),
        ("DO RELEASE_LOCK('one')", &free),
        ("BEGIN", &free),
        ("SELECT COUNT(*) FROM d.t", "a transaction on s1, s2"),
        ("COMMIT", &free),
    ] {
        there.query_drop(sql).await?;
        let told = pinned().await?;
        ensure!(told == *reason, "after {sql}: {told}, not {reason}");
    }
    ensure!(!free.contains("transaction"), "{free}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_busy_session_moves_to_an_idle_thread_with_its_state() -> Result<()> {
    let config = ClusterConfig { shards: 1, meta: 1, proxies: 1, ..Default::default() };
    let mut cluster = Cluster::start(config).await?;
    let variables =
        [("SHARDLINE_WORKERS", "2"), ("SHARDLINE_LOG", "shardline_proxy::server=debug")];
    cluster.proxies[0].process.kill().await?;
    cluster.proxies[0]
        .restart_in(variables.map(|(name, value)| (name.into(), value.into())).into())
        .await?;
    cluster.wait_proxy(0).await?;
    sql::run(&mut cluster.connect(0).await?, &["CREATE DATABASE d"]).await?;
    let mut sessions = Vec::new();
    for _ in 0..8 {
        let mut session = cluster.connect(0).await?;
        sql::run(&mut session, &["SET @v = 7", "CREATE TEMPORARY TABLE d.t AS SELECT 1 AS a"])
            .await?;
        sessions.push(session);
    }
    // New sessions alternate between the threads, so every other one is on the same.
    let begun = std::time::Instant::now();
    while !cluster.proxies[0].process.log_text().contains("moving a session") {
        ensure!(begun.elapsed() < shardline_tests::timing::HANG, "no session moved");
        for turn in 0..600 {
            sessions[2 + turn % 3 * 2].ping().await?;
        }
    }
    for session in &mut sessions {
        ensure!(sql::value(session, "SELECT a + @v FROM d.t").await? == "8");
    }
    Ok(())
}
