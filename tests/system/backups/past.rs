//! Tests point-in-time recovery: any second can be restored from the archive with distributed
//! transactions atomic, whatever happened to the cluster before or after.

use super::{LIMIT_S, consistency, restore};
use crate::{
    accounts::{self, BALANCE},
    operations::{ends_with, json},
};
use anyhow::{Context, Result, ensure};
use mysql_async::{Conn, prelude::Queryable};
use shardline_tests::{UpCluster, sql, wait};
use std::{
    fs,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

const ACCOUNTS: u64 = 3_000;
/// Timeout, generous enough for a loaded machine.
const SOON: Duration = Duration::from_secs(120);

/// Waits until the archive covers a point in time, given in the servers' format.
async fn archived(cluster: &UpCluster, client: &mut Conn, moment: &str) -> Result<()> {
    let unix_s = format!("SELECT UNIX_TIMESTAMP(CONVERT_TZ('{moment}', '+00:00', @@time_zone))");
    let wanted: f64 = sql::value(client, &unix_s).await?.parse()?;
    wait::until("the archive has the moment", SOON, || async {
        let archive = json(cluster, &["backup", "archive", "show"]).await?;
        let last = archive["last_unix_s"].as_f64().unwrap_or(0.0);
        ensure!(last > wanted + 1.0, "{archive}");
        Ok(())
    })
    .await
}

/// Returns the servers' time, at least 1 s after the previous statement.
async fn now(client: &mut Conn) -> Result<String> {
    tokio::time::sleep(Duration::from_millis(1_200)).await;
    let now = sql::value(client, "SELECT UTC_TIMESTAMP(3)").await?;
    tokio::time::sleep(Duration::from_millis(200)).await;
    Ok(now)
}

/// Starts a new cluster from the archive, as of the time `at`.
async fn brought_back(cluster: &UpCluster, at: &str) -> Result<UpCluster> {
    let archive = cluster.dir().join("backups/archive").display().to_string();
    UpCluster::start(&["--archive", &archive, "--at", at], None).await
}

/// Rewrites a shard's GTID sequence number at each archived point with `instead`.
fn asked_at(cluster: &UpCluster, shard: &str, instead: impl Fn(u64) -> u64) -> Result<()> {
    let folder = cluster.dir().join("backups/archive");
    let mut changed = 0;
    for entry in fs::read_dir(&folder)? {
        let path = entry?.path();
        if path.extension().is_none_or(|extension| extension != "jsonl") {
            continue;
        }
        let mut lines = Vec::new();
        for line in fs::read_to_string(&path)?.lines() {
            let mut point: serde_json::Value = serde_json::from_str(line)?;
            let gtid = point["shards"][shard]["gtid"].as_str().context("a position")?.to_owned();
            let (server, sequence) = gtid.rsplit_once('-').context("a number")?;
            let earlier = instead(sequence.parse()?);
            point["shards"][shard]["gtid"] = format!("{server}-{earlier}").into();
            lines.push(point.to_string());
            changed += 1;
        }
        fs::write(&path, lines.join("\n") + "\n")?;
    }
    ensure!(changed > 0, "the archive has no points");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_comes_back_as_it_was_at_a_second() -> Result<()> {
    let source = UpCluster::start(&["--shards", "2"], None).await?;
    let mut client = source.connect().await?;
    accounts::make(&mut client, ACCOUNTS).await?;
    ends_with(&source, 3, &["backup", "archive", "set", "--keep-days", "0"]).await?;
    json(&source, &["backup", "archive", "set"]).await?;
    let (stop, done) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
    let mut moving = Vec::new();
    for first in [1, 1_000, 2_000] {
        let client = source.connect().await?;
        moving.push(tokio::spawn(consistency::transfer(client, first, stop.clone(), done.clone())));
    }
    let begun = now(&mut client).await?;
    archived(&source, &mut client, &begun).await?;

    let notes =
        "CREATE TABLE bank.note (id BIGINT AUTO_INCREMENT PRIMARY KEY, v INT) SHARD BY HASH (id)";
    sql::run(&mut client, &[notes, "INSERT INTO bank.note (v) VALUES (1), (2), (3)"]).await?;
    sql::run(&mut client, &["ALTER TABLE bank.note ADD COLUMN w INT DEFAULT 7"]).await?;
    let early = now(&mut client).await?;
    sql::run(&mut client, &["INSERT INTO bank.note (v) VALUES (4)"]).await?;
    let late = now(&mut client).await?;
    let moved = done.load(Relaxed);
    stop.store(true, Relaxed);
    for one in moving {
        one.await??;
    }
    // What nobody wanted.
    sql::run(&mut client, &["DROP TABLE bank.note", "DELETE FROM bank.account"]).await?;
    let over = now(&mut client).await?;
    archived(&source, &mut client, &over).await?;
    ensure!(moved > 50, "{moved} transfers are too few to meet one under way");

    let total = (ACCOUNTS * BALANCE).to_string();
    for (at, notes) in [(&early, "3"), (&late, "4")] {
        let back = brought_back(&source, at).await?;
        let mut client = back.connect().await?;
        let sum = sql::value(&mut client, "SELECT SUM(v) FROM bank.account").await?;
        ensure!(sum == total, "{at}: the accounts have {sum}, not {total}");
        let noted = sql::value(&mut client, "SELECT COUNT(*) FROM bank.note WHERE w = 7").await?;
        ensure!(noted == notes, "{at}: {noted} notes");
        // It is a cluster like any other: numbers go on, and so do transactions.
        let goes_on = [
            "INSERT INTO bank.note (v) VALUES (5), (6)",
            "BEGIN",
            "UPDATE bank.account SET v = v + 1 WHERE id < 100",
            "COMMIT",
        ];
        sql::run(&mut client, &goes_on).await?;
    }

    // A shard that was asked a moment too early goes on to what the other one knows to be committed.
    asked_at(&source, "2", |last| last.saturating_sub(3))?;
    let back = brought_back(&source, &late).await?;
    let sum = sql::value(&mut back.connect().await?, "SELECT SUM(v) FROM bank.account").await?;
    ensure!(sum == total, "the accounts have {sum}, not {total}");

    // The same second onto another number of shards.
    let made = json(&source, &["backup", "create", "--at", &early, "--timeout-s", LIMIT_S]).await?;
    let id = made["id"].as_str().context("a name")?;
    let target = UpCluster::start(&["--shards", "3"], None).await?;
    restore(&source, id, &target).await?;
    let mut client = target.connect().await?;
    let sum = sql::value(&mut client, "SELECT SUM(v) FROM bank.account").await?;
    ensure!(sum == total, "the accounts have {sum}, not {total}");

    let said = ends_with(&source, 5, &["backup", "create", "--at", "2001-01-01 00:00:00"]).await?;
    ensure!(said.contains("the archive covers 20"), "{said}");
    ends_with(&source, 3, &["backup", "create", "--at", "yesterday"]).await?;
    Ok(())
}

/// Waits for committed `gtx` rows to be deleted; returns both shards' GTID sequence numbers.
async fn at_rest(cluster: &UpCluster) -> Result<[u64; 2]> {
    let ask = async |what: &str| {
        let of = async |shard| sql::value(&mut cluster.connect_shard(shard).await?, what).await;
        anyhow::Ok([of("s1").await?.parse::<u64>()?, of("s2").await?.parse()?])
    };
    wait::until("commits are forgotten", SOON, || async {
        ensure!(ask("SELECT COUNT(*) FROM _shardline.gtx WHERE state = 1").await? == [0, 0]);
        Ok(())
    })
    .await?;
    let gtid =
        if shardline_tests::server::is_mysql() { "gtid_executed" } else { "gtid_binlog_pos" };
    ask(&format!("SELECT SUBSTRING_INDEX(@@{gtid}, '-', -1)")).await
}

/// One shard is sampled before a transaction, the other after it was cleaned up.
#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_that_was_forgotten_meanwhile_is_whole() -> Result<()> {
    let mut source = UpCluster::start(&["--shards", "2"], None).await?;
    let mut client = source.connect().await?;
    accounts::make(&mut client, 20).await?;
    json(&source, &["backup", "archive", "set"]).await?;
    let begun = now(&mut client).await?;
    archived(&source, &mut client, &begun).await?;
    let before = at_rest(&source).await?;
    client.query_drop("UPDATE bank.account SET v = v + 1").await?;
    let after = at_rest(&source).await?;
    let moment = now(&mut client).await?;
    archived(&source, &mut client, &moment).await?;
    drop(client);
    source.stop().await?;
    // One of them has the branch, and one the decision.
    for asked in [[before[0], after[1]], [after[0], before[1]]] {
        asked_at(&source, "1", |_| asked[0])?;
        asked_at(&source, "2", |_| asked[1])?;
        let back = brought_back(&source, &moment).await?;
        let all = "SELECT GROUP_CONCAT(DISTINCT v) FROM bank.account";
        let all = sql::value(&mut back.connect().await?, all).await?;
        ensure!(all == (BALANCE + 1).to_string(), "{asked:?}: the accounts have {all}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_archive_follows_a_shard_to_its_new_primary() -> Result<()> {
    let source = UpCluster::start(&["--shards", "1", "--replicas", "1"], None).await?;
    let mut client = source.connect().await?;
    let make = ["CREATE DATABASE d", "CREATE TABLE d.t (id INT PRIMARY KEY)"];
    sql::run(&mut client, &make).await?;
    // The replica's files, this time.
    json(&source, &["backup", "archive", "set", "--files"]).await?;
    let begun = now(&mut client).await?;
    archived(&source, &mut client, &begun).await?;
    client.query_drop("INSERT INTO d.t VALUES (1)").await?;
    ends_with(&source, 0, &["shard", "switchover", "s1"]).await?;
    client.query_drop("INSERT INTO d.t VALUES (2)").await?;
    // For two seconds or so the archive looks for the new one's log.
    let switched = now(&mut client).await?;
    archived(&source, &mut client, &switched).await?;
    let after = now(&mut client).await?;
    client.query_drop("INSERT INTO d.t VALUES (3)").await?;
    archived(&source, &mut client, &after).await?;
    let archive = json(&source, &["backup", "archive", "show"]).await?;
    ensure!(archive["dumps"]["s1"]["form"] == "files", "{archive}");
    let back = brought_back(&source, &after).await?;
    let mut client = back.connect().await?;
    let rows = sql::value(&mut client, "SELECT GROUP_CONCAT(id ORDER BY id) FROM d.t").await?;
    ensure!(rows == "1,2", "{rows}");
    // Nobody logs in there who could in the old cluster.
    let accounts = "SELECT COUNT(*) FROM mysql.user WHERE user LIKE 'shardline-%'";
    let mut server = back.connect_shard("s1").await?;
    let own = sql::value(&mut server, accounts).await?;
    ensure!(own == "1", "{own} accounts of proxies");
    sql::run(&mut client, &["INSERT INTO d.t VALUES (4)"]).await
}
