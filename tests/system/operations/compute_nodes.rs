//! Tests compute nodes: servers that own no rows and run cross-shard statements.

use super::{ends_with, json};
use anyhow::{Result, ensure};
use mysql_async::Conn;
use shardline_local::leftover;
use shardline_tests::{UpCluster, sql};
use std::time::Duration;

const JOIN: &str = "SELECT c.name, COUNT(*), SUM(a.v + b.v) FROM d.a JOIN d.b ON b.a = a.id JOIN d.c ON c.id = b.c \
                    GROUP BY c.name ORDER BY c.name";

/// Returns the number of temporary tables created on a server.
async fn made(server: &mut Conn) -> Result<u64> {
    let rows = sql::rows(server, "SHOW GLOBAL STATUS LIKE 'Com_create_temporary_table'").await?;
    Ok(rows[0][1].parse()?)
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_of_several_shards_come_to_a_server_that_computes() -> Result<()> {
    let compute = ["--shards", "2", "--compute", "1"];
    let mut cluster = UpCluster::start(&compute, None).await?;
    let mut client = cluster.connect().await?;
    let rows = |text: fn(u32) -> String| (0..400).map(text).collect::<Vec<_>>().join(",");
    let statements = [
        "CREATE DATABASE d".to_owned(),
        "CREATE TABLE d.a (id INT PRIMARY KEY, v INT) SHARD BY HASH (id)".into(),
        "CREATE TABLE d.b (id INT PRIMARY KEY, a INT, c INT, v INT) SHARD BY HASH (id)".into(),
        "CREATE TABLE d.c (id INT PRIMARY KEY, name VARCHAR(9)) BROADCAST".into(),
        "INSERT INTO d.c VALUES (0, 'zero'), (1, 'one'), (2, 'two')".into(),
        format!("INSERT INTO d.a VALUES {}", rows(|id| format!("({id}, {id})"))),
        format!(
            "INSERT INTO d.b VALUES {}",
            rows(|id| format!("({id}, {}, {}, 1)", 399 - id, id % 3))
        ),
    ];
    let statements: Vec<&str> = statements.iter().map(String::as_str).collect();
    sql::run(&mut client, &statements).await?;
    let expected = sql::rows(&mut client, JOIN).await?;
    ensure!(expected.len() == 3 && expected[0][1] == "133", "{expected:?}");
    let mut made_there = Vec::new();
    for name in ["s1", "s2", "c1"] {
        made_there.push(made(&mut cluster.connect_shard(name).await?).await?);
    }
    ensure!(made_there[..2] == [0, 0] && made_there[2] >= 2, "{made_there:?}");

    // No new rows go there.
    let shards = json(&cluster, &["shard", "list"]).await?;
    ensure!(shards["items"][2]["state"] == "computing", "{shards}");
    let catalog = cluster.catalog().await?;
    let computes = catalog.shard_named("c1").map(|shard| shard.id);
    let has = |id| catalog.groups.values().any(|group| group.placement.shards().contains(&id));
    ensure!(!computes.is_some_and(has), "it has rows");

    // While it is away others do it.
    let data = cluster.dir().canonicalize()?.join("shards/c1/data");
    for process in leftover::find(&data) {
        leftover::end(process, rustix::process::Signal::KILL, Duration::from_secs(5)).await;
    }
    for _ in 0..5 {
        ensure!(sql::rows(&mut client, JOIN).await? == expected, "another answer without it");
    }
    client.disconnect().await?;
    cluster.stop().await?;
    cluster.restart(&["--compute", "1"]).await?;
    let mut client = cluster.connect().await?;
    ensure!(sql::rows(&mut client, JOIN).await? == expected, "another answer after a start");

    // One more comes and goes, and one becomes a shard as others.
    ends_with(&cluster, 0, &["shard", "add", "c2", "--local", "--compute"]).await?;
    ensure!(
        sql::value(&mut cluster.connect_shard("c2").await?, "SELECT COUNT(*) FROM d.c").await?
            == "3",
        "copies"
    );
    ends_with(&cluster, 0, &["shard", "remove", "c2", "--yes"]).await?;
    ends_with(&cluster, 0, &["shard", "drain", "c1", "--undo"]).await?;
    sql::run(&mut client, &["CREATE TABLE d.e (id INT PRIMARY KEY) SHARD BY HASH (id)"]).await?;
    let shard = json(&cluster, &["shard", "show", "c1"]).await?;
    ensure!(shard["state"] == "serving" && shard["slots"] != 0, "{shard}");
    Ok(())
}
