//! Tests that an operation waits for a running job that it conflicts with.

use super::{check, ends_with, json};
use anyhow::{Context, Result, ensure};
use mysql_async::{Conn, prelude::Queryable};
use serde_json::Value;
use shardline_tests::{UpCluster, sql, wait};
use std::time::{Duration, SystemTime};

const LIMIT: Duration = Duration::from_secs(120);
const ROWS: u64 = 2_000;

/// Starts two shards with table `d.t`.
async fn start() -> Result<(UpCluster, Conn)> {
    let cluster = UpCluster::start(&["--shards", "2"], None).await?;
    let mut client = cluster.connect().await?;
    let values: Vec<String> = (0..ROWS).map(|id| format!("({id}, {id})")).collect();
    let statements = [
        "CREATE DATABASE d",
        "CREATE TABLE d.t (id INT PRIMARY KEY, v INT NOT NULL) SHARD BY HASH (id)",
        &format!("INSERT INTO d.t VALUES {}", values.join(",")),
    ];
    sql::run(&mut client, &statements).await?;
    Ok((cluster, client))
}

/// Starts a job that moves slots of `d.t` and finishes by itself, and returns its id.
async fn move_slots(cluster: &UpCluster, slots: &str, to: &str, more: &[&str]) -> Result<String> {
    let start = ["rebalance", "start", "--table", "d.t", "--slots", slots, "--to", to];
    let all = [&start[..], &["--until", "finished", "--no-wait"], more].concat();
    Ok(json(cluster, &all).await?["id"].to_string())
}

/// Starts a job that copies nothing until [`release`].
async fn start_slow_job(cluster: &UpCluster) -> Result<String> {
    let hour = SystemTime::UNIX_EPOCH.elapsed()?.as_secs() / 3_600;
    let window = format!("{:02}:00-{:02}:00", (hour + 12) % 24, (hour + 13) % 24);
    move_slots(cluster, "0-1999", "s2", &["--window", &window]).await
}

async fn release(cluster: &UpCluster, job: &str) -> Result<()> {
    json(cluster, &["rebalance", "throttle", job, "--window", "always"]).await.map(drop)
}

async fn wait_until_finished(cluster: &UpCluster, job: &str) -> Result<Value> {
    wait::until("the job finishes", LIMIT, || async {
        let job = json(cluster, &["job", "show", job]).await?;
        ensure!(job["phase"] == "finished", "{job}");
        Ok(job)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn overlapping_rebalances_run_in_turn() -> Result<()> {
    let (cluster, _) = start().await?;
    let first = start_slow_job(&cluster).await?;
    let wider = move_slots(&cluster, "1000-2999", "s2", &[]).await?;
    let cancelled = move_slots(&cluster, "0-5999", "s2", &[]).await?;
    let needless = move_slots(&cluster, "0-999", "s2", &[]).await?;
    // These slots are on s1 now, and on s2 when its turn comes.
    let back = move_slots(&cluster, "2000-2999", "s1", &[]).await?;

    let queued = json(&cluster, &["job", "show", &wider]).await?;
    assert_eq!(queued["waits_for"], format!("job {first} to end"));
    ends_with(&cluster, 5, &["rebalance", "pause", &wider]).await?;
    ends_with(&cluster, 0, &["rebalance", "cancel", &cancelled, "--yes"]).await?;

    release(&cluster, &first).await?;
    assert!(wait_until_finished(&cluster, &wider).await?["rows_copied"].as_u64() > Some(0));
    assert_eq!(wait_until_finished(&cluster, &needless).await?["rows_copied"], 0);
    assert_eq!(json(&cluster, &["job", "show", &cancelled]).await?["phase"], "cancelled");
    wait_until_finished(&cluster, &back).await?;
    for (slots, owner) in [("0-1999", "s2"), ("2000-5999", "s1")] {
        let again = ["rebalance", "start", "--table", "d.t", "--slots", slots, "--to", owner];
        assert!(ends_with(&cluster, 0, &again).await?.contains("nothing to move"));
    }
    assert_eq!(check(&cluster, "d", &["t"]).await?, [ROWS]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_waits_for_a_move_to_its_shard() -> Result<()> {
    let (cluster, mut client) = start().await?;
    let first = start_slow_job(&cluster).await?;
    let impossible = move_slots(&cluster, "2000-2999", "s2", &[]).await?;
    let drain = ["shard", "drain", "s2", "--yes", "--until", "finished", "--no-wait"];
    let undone = json(&cluster, &drain).await?["id"].to_string();
    ends_with(&cluster, 0, &["shard", "drain", "s2", "--undo", "--yes"]).await?;
    assert_eq!(json(&cluster, &["job", "show", &undone]).await?["phase"], "cancelled");

    let drain = json(&cluster, &drain).await?["id"].to_string();
    release(&cluster, &first).await?;
    wait_until_finished(&cluster, &drain).await?;
    assert_eq!(json(&cluster, &["job", "show", &impossible]).await?["phase"], "failed");
    ends_with(&cluster, 0, &["rebalance", "cancel", &impossible, "--yes"]).await?;
    let mut drained = cluster.connect_shard("s2").await?;
    assert_eq!(sql::value(&mut drained, "SELECT COUNT(*) FROM d.t").await?, "0");
    assert_eq!(sql::value(&mut client, "SELECT COUNT(*) FROM d.t").await?, ROWS.to_string());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn reshard_waits_for_a_rebalance_of_its_table() -> Result<()> {
    let (cluster, mut client) = start().await?;
    let job = start_slow_job(&cluster).await?;
    let reshard = tokio::spawn(async move { client.query_drop("ALTER TABLE d.t BROADCAST").await });
    wait::until("the statement waits", LIMIT, || async {
        let all = sql::rows(&mut cluster.connect().await?, "SHOW PROCESSLIST").await?;
        ensure!(all.iter().flatten().any(|it| it == "waiting for a schema change"), "{all:?}");
        Ok(())
    })
    .await?;

    release(&cluster, &job).await?;
    reshard.await??;
    let mut client = cluster.connect().await?;
    assert!(sql::rows(&mut client, "SHOW CREATE TABLE d.t").await?[0][1].contains("BROADCAST"));
    assert_eq!(sql::value(&mut client, "SELECT COUNT(*) FROM d.t").await?, ROWS.to_string());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_starts_again_after_ddl_and_the_running_job() -> Result<()> {
    let (cluster, mut client) = start().await?;
    let tables = [
        "CREATE TABLE d.early (id INT PRIMARY KEY) SINGLE ON s1",
        "CREATE TABLE d.late (id INT PRIMARY KEY) SINGLE ON s2",
        "INSERT INTO d.early VALUES (1)",
    ];
    sql::run(&mut client, &tables).await?;
    let job = start_slow_job(&cluster).await?;

    // The backup stops at the first of these tables, with its snapshot open.
    let mut server = cluster.connect_shard("s1").await?;
    sql::run(&mut server, &["LOCK TABLES d.early WRITE"]).await?;
    let created = json(&cluster, &["backup", "create", "--workers", "1", "--no-wait"]).await?;
    let id = created["id"].as_str().context("the backup's id")?;
    wait::until("the backup waits for the lock", LIMIT, || async {
        let all = sql::rows(&mut cluster.connect_shard("s1").await?, "SHOW PROCESSLIST").await?;
        let waits = |row: &Vec<String>| row[6].contains("lock") && row[7].contains("early");
        ensure!(all.iter().any(waits), "{all:?}");
        Ok(())
    })
    .await?;
    sql::run(&mut client, &["ALTER TABLE d.late CHANGE id k INT", "INSERT INTO d.late VALUES (1)"])
        .await?;
    sql::run(&mut server, &["UNLOCK TABLES"]).await?;

    let shows = async |text: &str| {
        let backup = json(&cluster, &["backup", "show", id]).await?;
        ensure!(backup.to_string().contains(text), "{backup}");
        Ok(backup)
    };
    let step = format!("waiting for job {job}");
    wait::until("the backup waits for the job", LIMIT, || shows(&step)).await?;
    release(&cluster, &job).await?;
    let backup = wait::until("the backup ends", LIMIT, || shows("\"complete\"")).await?;
    assert_eq!(backup["rows"], ROWS + 2);
    ends_with(&cluster, 0, &["backup", "verify", id]).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn shard_add_waits_for_a_schema_change() -> Result<()> {
    let (cluster, mut client) = start().await?;
    sql::run(&mut client, &["ALTER TABLE d.t ADD w INT DEFAULT 1, LOCK=NONE ASYNC"]).await?;
    let job = sql::value(&mut client, "SELECT MAX(id) FROM shardline.jobs").await?;
    ends_with(&cluster, 0, &["job", "wait", &job]).await?;
    let add = ["shard", "add", "s3", "--local"];
    ends_with(&cluster, 0, &["rebalance", "rollback", &job, "--yes", "--no-wait"]).await?;

    ends_with(&cluster, 0, &add).await?;
    assert_eq!(json(&cluster, &["job", "show", &job]).await?["phase"], "rolled back");
    assert_eq!(check(&cluster, "d", &["t"]).await?, [ROWS]);
    Ok(())
}
