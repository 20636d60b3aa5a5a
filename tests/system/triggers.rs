//! Tests that triggers fire for client writes, but not when Shardline itself moves rows.

use crate::operations::{ends_with, json};
use anyhow::{Result, ensure};
use shardline_tests::{UpCluster, sql};

const SUM: &str = "SELECT COUNT(*), SUM(v), SUM(LENGTH(note)) FROM t";

#[tokio::test(flavor = "multi_thread")]
async fn rows_that_move_are_not_changed() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2"], None).await?;
    let mut client = cluster.connect().await?;
    let body = "BEGIN IF NEW.v IS NULL THEN SET NEW.v = 7; END IF; SET NEW.note = CONCAT(NEW.note, '!'); END";
    let create = format!("CREATE TRIGGER t_in BEFORE INSERT ON t FOR EACH ROW {body}");
    let make = [
        "CREATE DATABASE d",
        "USE d",
        "CREATE TABLE t (id INT NOT NULL PRIMARY KEY, v INT, note VARCHAR(20)) SHARD BY HASH (id)",
        &create,
        "CREATE TRIGGER t_out BEFORE DELETE ON t FOR EACH ROW SIGNAL SQLSTATE '45000'",
        "INSERT INTO t SELECT seq, IF(seq % 2, seq, NULL), 'x' FROM seq_1_to_2000",
    ];
    sql::run(&mut client, &make).await?;
    let before = sql::rows(&mut client, SUM).await?;
    ensure!(before[0][2] == "4000", "{before:?}");
    let shown = sql::rows(&mut client, "SHOW CREATE TRIGGER t_in").await?.concat();
    ensure!(shown[2].ends_with(&format!("FOR EACH ROW {body}")), "{shown:?}");
    let listed = sql::rows(&mut client, "SHOW TRIGGERS LIKE 't'").await?;
    ensure!(listed.len() == 2 && listed[0][3] == body, "{listed:?}");

    // A new shard has them too, and gets rows by no trigger; so does the one that is left.
    ends_with(&cluster, 0, &["shard", "add", "s3", "--local"]).await?;
    ends_with(
        &cluster,
        0,
        &["rebalance", "start", "--all", "--until", "finished", "--timeout-s", "120"],
    )
    .await?;
    ensure!(sql::rows(&mut client, SUM).await? == before, "moved rows were changed");
    let mut third = cluster.connect_shard("s3").await?;
    let there = sql::value(&mut third, "SELECT COUNT(*) FROM d.t").await?;
    ensure!(there != "0", "nothing has moved");
    sql::run(&mut client, &["INSERT INTO t SELECT seq, 1, 'y' FROM seq_3001_to_3100"]).await?;
    let new = "SELECT COUNT(*) FROM t WHERE note = 'y!'";
    ensure!(sql::value(&mut client, new).await? == "100", "a new shard has no trigger");
    ensure!(sql::error_of(&mut client, "DELETE FROM t WHERE id = 1").await? == 1644);

    // A row that changes its shard, or the table's distribution, fires no INSERT or DELETE trigger.
    sql::run(&mut client, &["UPDATE t SET id = id + 10000 WHERE id > 3090"]).await?;
    let before = sql::rows(&mut client, SUM).await?;
    sql::run(&mut client, &["CREATE INDEX g ON t (v) GLOBAL", "DROP INDEX g ON t"]).await?;
    sql::run(&mut client, &["ALTER TABLE t BROADCAST"]).await?;
    ensure!(sql::value(&mut client, new).await? == "100", "a trigger fired again");
    ensure!(sql::rows(&mut client, SUM).await? == before, "resharded rows were changed");
    ensure!(sql::error_of(&mut client, "DELETE FROM t WHERE id = 1").await? == 1644);
    let alarms = json(&cluster, &["cdc", "endpoints"]).await?;
    ensure!(alarms["items"].as_array().is_some_and(|all| all.len() == 3), "{alarms}");
    ensure!(
        alarms["items"][2]["gtid"].is_string() && alarms["items"][2]["problem"].is_null(),
        "{alarms}"
    );
    Ok(())
}

mod slow {
    use super::*;
    use shardline_tests::{timing::HANG, wait};

    #[tokio::test(flavor = "multi_thread")]
    async fn a_trigger_is_created_while_statements_queue_behind_its_table_lock() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "1"], None).await?;
        let mut locker = cluster.connect().await?;
        let (mut first, mut second) = (cluster.connect().await?, cluster.connect().await?);
        let script = [
            "CREATE DATABASE d",
            "CREATE TABLE d.hot (id INT KEY, n INT)",
            "CREATE TABLE d.log (id INT KEY, n INT)",
            "INSERT INTO d.hot VALUES (1, 0)",
            "SET lock_wait_timeout = 20",
            "LOCK TABLES d.log WRITE",
        ];
        sql::run(&mut locker, &script).await?;
        let update = "UPDATE d.hot SET n = n + 1 WHERE id = 1";
        sql::run(&mut first, &["BEGIN", update]).await?;

        let create = async {
            wait::until("both statements wait", HANG, async || {
                let list = sql::rows(&mut cluster.connect().await?, "SHOW PROCESSLIST").await?;
                let list = list.concat().concat();
                ensure!(list.contains("metadata lock") && list.contains(update), "{list}");
                Ok(())
            })
            .await?;
            let trigger = "CREATE TRIGGER d.g BEFORE INSERT ON d.log FOR EACH ROW SET NEW.n = 7";
            sql::run(&mut locker, &[trigger, "UNLOCK TABLES"]).await
        };
        let (insert, update) = (["INSERT INTO d.log (id) VALUES (1)", "COMMIT"], [update]);
        tokio::try_join!(create, sql::run(&mut first, &insert), sql::run(&mut second, &update))?;
        ensure!(sql::value(&mut locker, "SELECT n FROM d.log").await? == "7");
        Ok(())
    }
}
