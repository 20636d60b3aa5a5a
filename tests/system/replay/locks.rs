//! Tests named locks and table locks between sessions on two proxies.

use anyhow::{Context, Result, ensure};
use mysql_async::{Conn, prelude::Queryable};
use shardline_tests::{Cluster, ClusterConfig, sql};
use std::time::Duration;

/// How long a statement that should block is observed.
const WAITS: Duration = Duration::from_millis(700);
/// Timeout for a statement that should not block.
const LIMIT: Duration = Duration::from_secs(90);

async fn cluster() -> Result<Cluster> {
    let config = ClusterConfig { shards: 2, meta: 1, proxies: 2, ..ClusterConfig::default() };
    let cluster = Cluster::start(config).await?;
    let mut root = cluster.connect(0).await?;
    let statements = [
        "CREATE DATABASE d",
        "CREATE TABLE d.t (id INT PRIMARY KEY, v INT) SHARD BY HASH (id)",
        "CREATE TABLE d.u (id INT PRIMARY KEY, v INT) SHARD BY HASH (id)",
        "INSERT INTO d.t VALUES (1, 1), (2, 1), (3, 1), (4, 1)",
    ];
    sql::run(&mut root, &statements).await?;
    root.disconnect().await?;
    Ok(cluster)
}

/// Starts a statement in the background on another session.
fn begin(mut connection: Conn, statement: &'static str) -> tokio::task::JoinHandle<Result<Conn>> {
    tokio::spawn(async move {
        let done = tokio::time::timeout(LIMIT, connection.query_drop(statement)).await;
        done.with_context(|| statement.to_owned())?.with_context(|| statement.to_owned())?;
        Ok(connection)
    })
}

async fn is_waiting(task: &tokio::task::JoinHandle<Result<Conn>>) -> bool {
    tokio::time::sleep(WAITS).await;
    !task.is_finished()
}

#[tokio::test(flavor = "multi_thread")]
async fn named_locks_are_the_clusters_and_end_with_their_session() -> Result<()> {
    let cluster = cluster().await?;
    let (mut one, mut other) = (cluster.connect(0).await?, cluster.connect(1).await?);
    ensure!(sql::value(&mut one, "SELECT GET_LOCK('a', 0)").await? == "1");
    ensure!(sql::value(&mut other, "SELECT GET_LOCK('a', 0)").await? == "0");
    ensure!(sql::value(&mut other, "SELECT IS_FREE_LOCK('a')").await? == "0");
    // Neither transactions nor an idle pool take it away.
    sql::run(&mut one, &["BEGIN", "UPDATE d.t SET v = 2", "COMMIT", "BEGIN", "ROLLBACK"]).await?;
    let got: Option<i64> = other.exec_first("SELECT GET_LOCK(?, ?)", ("a", 0)).await?;
    ensure!(got == Some(0), "{got:?}");
    ensure!(sql::value(&mut one, "SELECT RELEASE_LOCK('a')").await? == "1");
    let got: Option<i64> = other.exec_first("SELECT GET_LOCK(?, ?)", ("a", 0)).await?;
    ensure!(got == Some(1), "{got:?}");
    sql::run(&mut other, &["DO GET_LOCK('b', 1)"]).await?;
    let waiting = begin(one, "DO GET_LOCK('b', 10)");
    ensure!(is_waiting(&waiting).await, "two sessions have one lock");
    other.disconnect().await?;
    let mut one = waiting.await??;
    ensure!(sql::value(&mut one, "SELECT GET_LOCK('a', 5)").await? == "1");
    ensure!(sql::error_of(&mut one, "UPDATE d.t SET v = GET_LOCK('a', 5)").await? == 1235);
    ensure!(sql::value(&mut one, "SELECT RELEASE_ALL_LOCKS()").await? == "2");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn named_locks_that_are_lost_end_the_session() -> Result<()> {
    let mut cluster = cluster().await?;
    let mut one = cluster.connect(0).await?;
    ensure!(sql::value(&mut one, "SELECT GET_LOCK('a', 0)").await? == "1");
    cluster.shards[0].kill().await?;
    cluster.shards[0].restart().await?;
    let failed = one.query_drop("SELECT 1").await;
    ensure!(failed.is_err(), "the session goes on without its lock");
    ensure!(one.query_drop("SELECT 1").await.is_err(), "the session goes on without its lock");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn locked_tables_keep_others_off_on_every_proxy() -> Result<()> {
    let cluster = cluster().await?;
    let mut one = cluster.connect(0).await?;
    sql::run(&mut one, &["LOCK TABLES d.t READ"]).await?;
    for proxy in [0, 1] {
        let mut other = cluster.connect(proxy).await?;
        ensure!(sql::value(&mut other, "SELECT COUNT(*) FROM d.t").await? == "4");
        sql::run(&mut other, &["INSERT INTO d.u VALUES (1, 1)", "DELETE FROM d.u"]).await?;
    }
    ensure!(sql::error_of(&mut one, "UPDATE d.t SET v = 5 WHERE id = 1").await? == 1099);
    let write = begin(cluster.connect(1).await?, "UPDATE d.t SET v = v + 1");
    ensure!(is_waiting(&write).await, "a locked table was written");
    let mut impatient = cluster.connect(1).await?;
    sql::run(&mut impatient, &["SET lock_wait_timeout = 1"]).await?;
    ensure!(sql::error_of(&mut impatient, "DELETE FROM d.t WHERE id = 1").await? == 1205);
    ensure!(sql::error_of(&mut impatient, "LOCK TABLES d.t WRITE").await? == 1205);
    sql::run(&mut one, &["UNLOCK TABLES"]).await?;
    write.await??;
    ensure!(sql::value(&mut one, "SELECT SUM(v) FROM d.t").await? == "8");

    sql::run(&mut one, &["LOCK TABLES d.t WRITE, d.u READ", "UPDATE d.t SET v = 0"]).await?;
    sql::run(&mut one, &["ALTER TABLE d.t DISABLE KEYS", "INSERT INTO d.t VALUES (5, 0), (6, 0)"])
        .await?;
    let read = begin(cluster.connect(1).await?, "SELECT * FROM d.t");
    let change = begin(cluster.connect(1).await?, "ALTER TABLE d.t ADD x INT");
    ensure!(is_waiting(&read).await && !change.is_finished(), "a locked table was read");
    // The session's end is the lock's.
    one.disconnect().await?;
    read.await??;
    change.await??;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_waits_for_transactions_and_its_holders_end() -> Result<()> {
    let mut cluster = cluster().await?;
    let (mut writer, mut reader) = (cluster.connect(0).await?, cluster.connect(1).await?);
    sql::run(&mut writer, &["BEGIN", "UPDATE d.t SET v = 7 WHERE id = 1"]).await?;
    sql::run(&mut reader, &["BEGIN", "SELECT * FROM d.t WHERE id = 2"]).await?;
    let lock = begin(cluster.connect(1).await?, "FLUSH TABLES WITH READ LOCK");
    ensure!(is_waiting(&lock).await, "a transaction that writes was not waited for");
    sql::run(&mut writer, &["UPDATE d.t SET v = 7 WHERE id = 2", "COMMIT"]).await?;
    // Who only reads is not in the way.
    let mut holder = lock.await??;
    ensure!(sql::error_of(&mut holder, "INSERT INTO d.u VALUES (9, 9)").await? == 1223);
    let late = begin(reader, "UPDATE d.t SET v = 8 WHERE id = 2");
    ensure!(is_waiting(&late).await, "a transaction wrote under the lock");
    sql::run(&mut holder, &["START TRANSACTION WITH CONSISTENT SNAPSHOT"]).await?;
    ensure!(is_waiting(&late).await, "a transaction gave the lock up");
    // The holder's proxy dies: whoever waits gives its locks up.
    cluster.proxies[1].process.kill().await?;
    let mut writer = begin(writer, "UPDATE d.t SET v = 9 WHERE id = 3").await??;
    ensure!(sql::value(&mut writer, "SELECT SUM(v) FROM d.t").await? == "24");
    Ok(())
}
