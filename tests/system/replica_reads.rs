//! Tests `shardline_read_from`: replicas serve reads, and each session has monotonic reads and sees
//! its own writes, despite replication lag and data moves.

use crate::operations::{ends_with, json};
use anyhow::{Context, Result, ensure};
use mysql_async::{Conn, prelude::Queryable};
use shardline_tests::{UpCluster, sql, timing};
use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

/// Timeout, generous enough for a loaded machine.
const LIMIT: Duration = Duration::from_secs(90);
const LIMIT_S: &str = "180";
const ROWS: u64 = 2_000;
const TABLE: &str = "CREATE TABLE d.t (id INT PRIMARY KEY, v INT NOT NULL) SHARD BY HASH (id)";

/// Returns the server ids of the named servers.
async fn numbers(cluster: &UpCluster, names: &[&str]) -> Result<BTreeSet<String>> {
    let mut all = BTreeSet::new();
    for name in names {
        let mut server = cluster.connect_shard(name).await?;
        all.insert(sql::value(&mut server, "SELECT @@server_id").await?);
    }
    Ok(all)
}

/// Starts two shards with one replica each, and a session that reads from the replicas.
async fn start() -> Result<(UpCluster, Conn)> {
    let cluster = UpCluster::start(&["--shards", "2", "--replicas", "1"], None).await?;
    let mut client = cluster.connect().await?;
    sql::run(&mut client, &["CREATE DATABASE d", TABLE, "SET shardline_read_from = replica"])
        .await?;
    Ok((cluster, client))
}

/// Writes rows and reads them back until replicas have served `wanted` reads.
async fn write_and_read(
    client: &mut Conn,
    replicas: &BTreeSet<String>,
    first: u32,
    wanted: u32,
) -> Result<u32> {
    let (begun, mut id, mut answered) = (Instant::now(), first, 0);
    while answered < wanted {
        ensure!(
            begun.elapsed() < timing::limit(LIMIT),
            "replicas answered {answered} of {} reads",
            id - first
        );
        client.query_drop(format!("INSERT INTO d.t VALUES ({id}, {id})")).await?;
        let read = format!("SELECT v, @@server_id FROM d.t WHERE id = {id}");
        let rows = sql::rows(client, &read).await?;
        let row = rows.first().with_context(|| format!("row {id} is not seen"))?;
        ensure!(row[0] == id.to_string(), "{row:?}");
        answered += u32::from(replicas.contains(&row[1]));
        id += 1;
        let count = sql::value(client, "SELECT COUNT(*) FROM d.t").await?;
        ensure!(count == id.to_string(), "{count} rows of {id}");
    }
    Ok(id)
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_show_what_a_session_has_written() -> Result<()> {
    let (cluster, mut client) = start().await?;
    let replicas = numbers(&cluster, &["s1-r1", "s2-r1"]).await?;
    ensure!(sql::value(&mut client, "SELECT @@shardline_read_from").await? == "replica");
    let rows = write_and_read(&mut client, &replicas, 0, 50).await?;

    // What is decided by a read, or belongs to a transaction, is read where it is written.
    let locking = "SELECT @@server_id FROM d.t WHERE id = 1 FOR UPDATE";
    ensure!(!replicas.contains(&sql::value(&mut client, locking).await?), "{locking}");
    client.query_drop("BEGIN").await?;
    let server = sql::value(&mut client, "SELECT @@server_id FROM d.t WHERE id = 1").await?;
    ensure!(!replicas.contains(&server), "in a transaction");
    client.query_drop("COMMIT").await?;

    // Replicas that receive everything and apply nothing.
    let mut locked = Vec::new();
    for name in ["s1-r1", "s2-r1"] {
        let mut server = cluster.connect_shard(name).await?;
        server.query_drop("FLUSH TABLES WITH READ LOCK").await?;
        locked.push(server);
    }
    let mut other = cluster.connect().await?;
    let (from, count) = ("SET shardline_read_from = replica", "SELECT COUNT(*) FROM d.t");
    other.query_drop(from).await?;
    for id in rows..rows + 20 {
        client.query_drop(format!("INSERT INTO d.t VALUES ({id}, {id})")).await?;
        let seen = sql::value(&mut client, count).await?;
        ensure!(seen == (id + 1).to_string(), "{seen} rows of {}", id + 1);
    }
    // Others may be behind, but not for longer than a second.
    tokio::time::sleep(Duration::from_millis(1_100)).await;
    let seen = sql::value(&mut other, count).await?;
    ensure!(seen == (rows + 20).to_string(), "another session sees {seen} rows");
    for mut server in locked {
        server.query_drop("UNLOCK TABLES").await?;
    }
    write_and_read(&mut client, &replicas, rows + 20, 10).await?;

    // Reads that are running on a replica when it dies are retried on the primary.
    let mut replica = cluster.connect_shard("s1-r1").await?;
    let id = sql::value(&mut replica, "SELECT MIN(id) FROM d.t").await?;
    let server_id = sql::value(&mut replica, "SELECT @@server_id").await?;
    let is_killed = Arc::new(AtomicBool::new(false));
    let mut readers = Vec::new();
    for column in ["id", "v"] {
        let mut reader = cluster.connect().await?;
        reader.query_drop(from).await?;
        let read = format!(
            "SELECT v + SLEEP(300 * (@@server_id = {server_id})) FROM d.t WHERE {column} = {id}"
        );
        let (is_killed, id) = (is_killed.clone(), id.clone());
        readers.push(tokio::spawn(async move {
            while !is_killed.load(Relaxed) {
                ensure!(sql::rows(&mut reader, &read).await? == [[id.as_str()]], "{read}");
            }
            Ok(())
        }));
    }
    let sleeping = "SELECT COUNT(*) FROM information_schema.processlist WHERE state = 'User sleep'";
    let begun = Instant::now();
    while sql::value(&mut replica, sleeping).await? != "2" {
        ensure!(begun.elapsed() < timing::limit(LIMIT), "the reads did not reach the replica");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    is_killed.store(true, Relaxed);
    let folder = cluster.dir().join("shards/s1-r1/data");
    let pid = shardline_local::leftover::find(&folder.canonicalize()?);
    let pid = pid.first().context("its process")?;
    let pid = rustix::process::Pid::from_raw((*pid).try_into()?).context("a process")?;
    rustix::process::kill_process(pid, rustix::process::Signal::KILL)?;
    for _ in 0..50 {
        other.query_drop("SELECT COUNT(*), SUM(v) FROM d.t").await?;
        other.query_drop("SELECT v FROM d.t WHERE id IN (1, 2, 3, 4)").await?;
    }
    for reader in readers {
        reader.await??;
    }
    Ok(())
}

/// Moves 25% of a table to the other shard, back, and over again, finishing each job.
async fn there_and_back(cluster: &UpCluster) -> Result<()> {
    for to in ["s2", "s1", "s2"] {
        let start = ["rebalance", "start", "--table", "d.t", "--slots", "0-4095", "--to", to];
        ends_with(cluster, 0, &[&start[..], &["--timeout-s", LIMIT_S]].concat()).await?;
        let jobs = json(cluster, &["job", "list"]).await?;
        let ids =
            jobs["items"].as_array().into_iter().flatten().filter_map(|one| one["id"].as_u64());
        let job = ids.max().context("the job")?.to_string();
        ends_with(cluster, 0, &["rebalance", "finish", &job, "--yes"]).await?;
        ends_with(cluster, 0, &["job", "wait", &job, "--timeout-s", LIMIT_S]).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_that_change_their_shard_are_there_once() -> Result<()> {
    let (cluster, mut client) = start().await?;
    let rows: Vec<String> = (0..ROWS).map(|id| format!("({id}, {id})")).collect();
    client.query_drop(format!("INSERT INTO d.t VALUES {}", rows.join(", "))).await?;
    let replicas = numbers(&cluster, &["s1-r1", "s2-r1"]).await?;
    let over = Arc::new(AtomicBool::new(false));
    let mut readers = Vec::new();
    for number in 0..3 {
        let (mut client, over) = (cluster.connect().await?, over.clone());
        let replicas = replicas.clone();
        readers.push(tokio::spawn(async move {
            client.query_drop("SET shardline_read_from = replica").await?;
            let (mut answered, mut id) = (0_u64, number);
            while !over.load(Relaxed) {
                let all = sql::rows(&mut client, "SELECT COUNT(*), SUM(v) FROM d.t").await?;
                let sum = (ROWS * (ROWS - 1) / 2).to_string();
                ensure!(all == [[ROWS.to_string(), sum]], "{all:?}");
                id = (id + 37) % ROWS;
                let read = format!("SELECT v, @@server_id FROM d.t WHERE id = {id}");
                let row = sql::rows(&mut client, &read).await?;
                ensure!(row.len() == 1 && row[0][0] == id.to_string(), "row {id}: {row:?}");
                answered += u64::from(replicas.contains(&row[0][1]));
            }
            Ok(answered)
        }));
    }
    let moved = there_and_back(&cluster).await;
    over.store(true, Relaxed);
    for reader in readers {
        let answered: u64 = reader.await??;
        ensure!(answered > 0, "no replica was read from");
    }
    moved
}

/// Whether one of `servers` serves a read.
async fn is_near(client: &mut Conn, servers: &BTreeSet<String>) -> Result<bool> {
    let read = "SELECT @@server_id FROM d.t WHERE id = 2";
    Ok(servers.contains(&sql::value(client, read).await?))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_zone_takes_over_and_reads_stay_in_theirs() -> Result<()> {
    let (cluster, mut client) = start().await?;
    client.query_drop("INSERT INTO d.t VALUES (1, 1), (2, 2), (3, 3)").await?;
    let south = numbers(&cluster, &["s1-r1", "s2-r1"]).await?;
    let proxy = format!("127.0.0.1:{}", cluster.sql_port());
    ends_with(&cluster, 0, &["zone", "assign", "north", "s1", "s2"]).await?;
    let assign = ["zone", "assign", "south", "s1-r1", "s2-r1", &proxy];
    let zones = json(&cluster, &assign).await?;
    let zone = |zones: &serde_json::Value, name: &str| {
        let items = zones["items"].as_array().into_iter().flatten();
        items.clone().find(|one| one["name"] == name).cloned().unwrap_or_default()
    };
    ensure!(zone(&zones, "north")["primaries"].as_array().is_some_and(|all| all.len() == 2));
    ensure!(zone(&zones, "south")["proxies"][0] == proxy.as_str(), "{zones}");
    ends_with(&cluster, 3, &["zone", "assign", "south", "nobody"]).await?;
    let found = json(&cluster, &["inspect", "run"]).await?.to_string();
    ensure!(!found.contains("shard_in_one_zone"), "{found}");

    // The nearest servers are replicas first, and primaries when their zone has taken over.
    client.query_drop("SET shardline_read_from = nearest").await?;
    let begun = Instant::now();
    while !is_near(&mut client, &south).await? {
        ensure!(begun.elapsed() < timing::limit(LIMIT), "reads leave their zone");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let switched = json(&cluster, &["zone", "switchover", "south", "--yes"]).await?;
    ensure!(switched["switched"].as_array().is_some_and(|all| all.len() == 2), "{switched}");
    let zones = json(&cluster, &["zone", "list"]).await?;
    ensure!(zone(&zones, "south")["primaries"].as_array().is_some_and(|all| all.len() == 2));
    client.query_drop("INSERT INTO d.t VALUES (4, 4)").await?;
    ensure!(is_near(&mut client, &south).await?, "the primary is in this zone");
    ends_with(&cluster, 1, &["zone", "switchover", "west", "--yes"]).await?;
    ends_with(&cluster, 0, &["zone", "release", "s1-r1", "s2-r1"]).await?;
    Ok(())
}
