//! A point-in-time recovery has exactly the transactions before the requested second.

use super::restarted_history::wait_until_archived;
use crate::operations::json;
use anyhow::{Result, ensure};
use shardline_admin::time::format_utc;
use shardline_base::unix_s;
use shardline_tests::{UpCluster, sql};

#[tokio::test(flavor = "multi_thread")]
async fn recovery_continues_from_its_point_to_the_requested_time() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let mut client = cluster.connect().await?;
    let setup = [
        "CREATE DATABASE d",
        "CREATE TABLE d.t (id INT PRIMARY KEY, logged_s INT) SHARD BY HASH (id)",
        "CREATE TABLE d.dated (id INT PRIMARY KEY, sent_s INT) SHARD BY HASH (id)",
    ];
    sql::run(&mut client, &setup).await?;
    json(&cluster, &["backup", "archive", "set"]).await?;
    let archive = cluster.dir().join("backups/archive");
    wait_until_archived(&archive).await?;

    let (target_s, mut dated) = (unix_s() + 2, cluster.connect().await?);
    for id in (0..1_000_000).take_while(|_| unix_s() <= target_s) {
        // Another session's commits are logged as tomorrow's, and then as yesterday's.
        let now_s = unix_s();
        let shown_s = if now_s < target_s { now_s + 86_400 } else { now_s - 86_400 };
        let insert = format!("INSERT INTO d.dated VALUES ({id}, {now_s})");
        sql::run(&mut dated, &[format!("SET timestamp = {shown_s}"), insert]).await?;
        sql::run(&mut client, &[format!("INSERT INTO d.t VALUES ({id}, UNIX_TIMESTAMP())")])
            .await?;
    }
    wait_until_archived(&archive).await?;

    let (path, at) = (archive.display().to_string(), format_utc(target_s));
    let recovered = UpCluster::start(&["--archive", &path, "--at", &at], None).await?;
    let earlier = format!("SELECT COUNT(*), MAX(id) FROM d.t WHERE logged_s < {target_s}");
    let expected = sql::rows(&mut client, &earlier).await?;
    let found =
        sql::rows(&mut recovered.connect().await?, "SELECT COUNT(*), MAX(id) FROM d.t").await?;
    ensure!(found == expected, "{found:?} instead of {expected:?}");
    let latest =
        sql::value(&mut recovered.connect().await?, "SELECT MAX(sent_s) FROM d.dated").await?;
    ensure!(latest.parse::<u64>()? < target_s, "{latest}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn odd_lines_and_collations_are_recovered_from_the_dump_and_the_binlog() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "1", "--compute", "0"], None).await?;
    let mut client = cluster.connect().await?;
    let procedure = |name: &str| {
        format!(
            "CREATE PROCEDURE d.{name}() SELECT /*+ \\q */ 'a\\\nb' AS\ndelimiter\n, 1 /*c*/état --\u{1}it's\nFROM d.t"
        )
    };
    let setup =
        ["CREATE DATABASE d", "CREATE TABLE d.t (id INT PRIMARY KEY)", &procedure("dumped")];
    sql::run(&mut client, &setup).await?;
    json(&cluster, &["backup", "archive", "set"]).await?;
    let archive = cluster.dir().join("backups/archive");
    wait_until_archived(&archive).await?;
    let later = [
        &procedure("logged"),
        "CREATE TABLE d.u (id INT PRIMARY KEY,\ndelimiter_char TEXT\nNOT NULL)",
        "INSERT INTO d.u VALUES (1, '')",
        "ALTER TABLE d.u ADD broken VARCHAR(9) DEFAULT 'a\\\nb'",
        "SET collation_connection = utf16_general_ci, time_zone = '+02:00'",
        "CREATE TABLE d.v (id INT PRIMARY KEY, at TIMESTAMP DEFAULT '2020-01-01 00:00:00')",
        "INSERT INTO d.t VALUES (1)",
        "INSERT INTO d.v (id) VALUES (1)",
    ];
    sql::run(&mut client, &later).await?;
    wait_until_archived(&archive).await?;

    let recovered = UpCluster::start(&["--archive", &archive.display().to_string()], None).await?;
    let (mut old, mut new) = (cluster.connect().await?, recovered.connect().await?);
    for query in [
        "SELECT routine_definition FROM information_schema.routines WHERE routine_schema = 'd' ORDER BY routine_name",
        "SHOW COLUMNS FROM d.u",
        "SELECT * FROM d.t, d.u, d.v",
    ] {
        let (expected, found) =
            (sql::rows(&mut old, query).await?, sql::rows(&mut new, query).await?);
        ensure!(!found.is_empty() && found == expected, "{query}: {found:?}, not {expected:?}");
    }
    Ok(())
}
