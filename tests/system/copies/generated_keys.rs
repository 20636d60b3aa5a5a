//! Keys that the server generates: a shard key from the session's time zone, and ids after a revert.

use crate::operations::{ends_with, json};
use anyhow::{Context, Result};
use mysql_async::Conn;
use shardline_tests::{UpCluster, sql};

const COLUMNS: &str =
    "id INT AUTO_INCREMENT PRIMARY KEY, at TIMESTAMP NULL, day DATE AS (DATE(at))";
const ROWS: &str = "SELECT id, day FROM d.t ORDER BY id";

/// Fills `d.t` with a row for each day, at an hour that is still the day before in UTC.
async fn start(sharding: &str) -> Result<(UpCluster, Conn)> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let mut client = cluster.connect().await?;
    let rows = Vec::from_iter((1..30).map(|day| format!("({day}, '2020-01-{day} 01:00')")));
    let setup = [
        "CREATE DATABASE d",
        &format!("CREATE TABLE d.t ({COLUMNS} STORED) {sharding}"),
        "SET time_zone = '+13:00'",
        &format!("INSERT INTO d.t (id, at) VALUES {}", rows.join(",")),
    ];
    sql::run(&mut client, &setup).await?;
    Ok((cluster, client))
}

async fn last_job(client: &mut Conn) -> Result<String> {
    Ok(sql::rows(client, "SHOW JOBS").await?.first().context("no job")?[0].clone())
}

#[tokio::test(flavor = "multi_thread")]
async fn moves_keep_the_rows_of_a_shard_key_from_another_time_zone() -> Result<()> {
    let (cluster, mut client) = start("").await?;
    let mut expected = sql::rows(&mut client, ROWS).await?;
    sql::run(&mut client, &["ALTER TABLE d.t SHARD BY HASH (day)"]).await?;
    assert_eq!(sql::rows(&mut client, ROWS).await?, expected);

    for (verbs, zone) in [(&["cancel"][..], "+13:00"), (&["cutover", "finish"], "+00:00")] {
        let start = "rebalance start --table d.t --slots 0-12000 --to s2 --until ready --yes";
        json(&cluster, &Vec::from_iter(start.split(' '))).await?;
        let job = last_job(&mut client).await?;
        for verb in verbs {
            let last: u32 = expected[5][0].parse()?;
            let delete = [
                format!("SET time_zone = '{zone}'"),
                format!("DELETE FROM d.t WHERE id <= {last}"),
            ];
            sql::run(&mut client, &delete).await?;
            expected.drain(..6);
            let consent = (*verb != "cutover").then_some("--yes");
            let command = Vec::from_iter(["rebalance", verb, &job].into_iter().chain(consent));
            ends_with(&cluster, 0, &command).await?;
        }
        assert_eq!(sql::rows(&mut client, ROWS).await?, expected);
    }
    ends_with(&cluster, 0, &["inspect", "data", "check"]).await?;

    let virtual_key = format!("CREATE TABLE d.v ({COLUMNS} VIRTUAL) SHARD BY HASH (day)");
    assert_eq!(sql::error_of(&mut client, &virtual_key).await?, 1235);
    let with_key = |expression: &str| {
        format!(
            "CREATE TABLE d.w (id INT PRIMARY KEY, day DATE, k VARCHAR(20) AS ({expression}) VIRTUAL) \
             SHARD BY HASH (k)"
        )
    };
    for expression in ["DAYNAME(day)", "DATE_FORMAT(day, '%b')"] {
        assert_eq!(sql::error_of(&mut client, &with_key(expression)).await?, 1235, "{expression}");
    }
    let week = with_key("WEEK(GREATEST(day, day))");
    if shardline_tests::server::is_mysql() {
        // MySQL stores the session's mode in the definition.
        sql::run(&mut client, &[week]).await?;
        let shown = sql::rows(&mut client, "SHOW CREATE TABLE d.w").await?.concat().concat();
        assert!(shown.contains("week(greatest(`day`,`day`),0)"), "{shown}");
        sql::run(&mut client, &["DROP TABLE d.w"]).await?;
    } else {
        assert_eq!(sql::error_of(&mut client, &week).await?, 1235);
    }
    sql::run(&mut client, &[with_key("WEEK(day, 3) + DAYOFWEEK(day)")]).await?;
    Ok(())
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_revert_invents_no_value_for_a_dropped_auto_increment_column() -> Result<()> {
        let (cluster, mut client) = start("").await?;
        let changes = [
            "CREATE TABLE d.a (id INT PRIMARY KEY, n INT AUTO_INCREMENT, KEY (n)) SHARD BY HASH (id)",
            "INSERT INTO d.a VALUES (1, 7), (2, 8)",
            "ALTER TABLE d.a DROP n, MODIFY id BIGINT ASYNC",
        ];
        sql::run(&mut client, &changes).await?;
        let job = last_job(&mut client).await?;
        ends_with(&cluster, 0, &["job", "wait", &job]).await?;
        sql::run(&mut client, &["INSERT INTO d.a VALUES (3)"]).await?;
        let failed = ends_with(&cluster, 1, &["rebalance", "rollback", &job, "--yes"]).await?;
        assert!(format!("{failed:?}").contains("row id=3 has no value"), "{failed:?}");

        sql::run(&mut client, &["DELETE FROM d.a WHERE id = 3"]).await?;
        ends_with(&cluster, 0, &["rebalance", "resume", &job]).await?;
        ends_with(&cluster, 0, &["job", "wait", &job]).await?;
        let rows = sql::rows(&mut client, "SELECT * FROM d.a ORDER BY id").await?;
        assert_eq!(rows, [["1", "7"], ["2", "8"]]);
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn auto_increment_continues_after_all_ids_when_a_revert_gives_it_back() -> Result<()> {
        for sharding in ["SHARD BY HASH (id)", "BROADCAST", "SINGLE"] {
            let (cluster, mut client) = start("").await?;
            let changes = [
                &format!("CREATE TABLE d.a (id INT AUTO_INCREMENT PRIMARY KEY) {sharding}"),
                "INSERT INTO d.a VALUES (NULL), (NULL)",
                "ALTER TABLE d.a MODIFY id BIGINT ASYNC",
            ];
            sql::run(&mut client, &changes).await?;
            let job = last_job(&mut client).await?;
            ends_with(&cluster, 0, &["job", "wait", &job]).await?;
            sql::run(&mut client, &["INSERT INTO d.a VALUES (3), (5000)"]).await?;
            ends_with(&cluster, 0, &["rebalance", "rollback", &job, "--yes"]).await?;

            sql::run(&mut client, &["INSERT INTO d.a VALUES (NULL)"]).await?;
            assert_eq!(sql::value(&mut client, "SELECT LAST_INSERT_ID()").await?, "5001");
        }
        Ok(())
    }
}
