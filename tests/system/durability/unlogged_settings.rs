//! What a session's own settings made of a table survives in replicas, dumps and restores.

use super::restarted_history::wait_until_archived;
use crate::operations::{ends_with, json};
use anyhow::{Context, Result, ensure};
use mysql_async::Conn;
use shardline_tests::{
    UpCluster,
    released::{ALLOW_DECISIONS, BLOCK_DECISIONS},
    server::is_mysql,
    sql,
    timing::HANG,
    wait,
};

/// The definitions and rows of database `d`.
async fn contents(client: &mut Conn) -> Result<Vec<Vec<String>>> {
    let mut all = Vec::new();
    for table in sql::rows(client, "SHOW TABLES FROM d").await?.concat() {
        all.extend(sql::rows(client, &format!("SHOW CREATE TABLE d.{table}")).await?);
        all.extend(sql::rows(client, &format!("SELECT * FROM d.{table} ORDER BY 1")).await?);
    }
    Ok(all)
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_build_the_same_tables() -> Result<()> {
    let mut cluster =
        UpCluster::start(&["--shards", "1", "--replicas", "1", "--compute", "0"], None).await?;
    let mut client = cluster.connect().await?;
    let setup = [
        "CREATE DATABASE d",
        "USE d",
        "SET default_week_format = 3, div_precision_increment = 12",
        "CREATE TABLE t (id INT PRIMARY KEY, day DATE, at TIME)",
        "INSERT INTO t VALUES (1, '2021-01-03', '10:00')",
        "ALTER TABLE t ADD w INT DEFAULT (WEEK(day))",
        "ALTER TABLE t ADD extracted INT DEFAULT (EXTRACT(WEEK FROM day))",
        "SET default_storage_engine = MyISAM",
        "CREATE TABLE long_key (a INT, b INT AUTO_INCREMENT, PRIMARY KEY (a, b))",
        "SET default_storage_engine = InnoDB, innodb_ft_enable_stopword = 0",
        "CREATE TABLE words (w TEXT, FULLTEXT (w))",
    ];
    sql::run(&mut client, &setup).await?;
    ensure!(sql::rows(&mut client, "SHOW WARNINGS").await?.concat().concat().contains("stopword"));
    let divides = "ALTER TABLE t ADD part VARCHAR(40) DEFAULT (id / 7)";
    ensure!(sql::error_of(&mut client, divides).await? == 1674);
    if !is_mysql() {
        let columns = Vec::from_iter((0..40).map(|at| format!("c{at} CHAR(250)"))).join(",");
        let more = [
            "SET innodb_strict_mode = 0, old_mode = ZERO_DATE_TIME_CAST, default_regex_flags = DOTALL",
            &format!("CREATE TABLE wide ({columns}) CHARSET latin1"),
            "ALTER TABLE t MODIFY at DATETIME",
            "CREATE TABLE random (id INT PRIMARY KEY, u TEXT DEFAULT UUID())",
            "INSERT INTO random (id) VALUES (1)",
            "ALTER TABLE random ADD of_default TEXT DEFAULT (DEFAULT(u))",
            "SET sql_mode = '', enforce_storage_engine = InnoDB",
            "CREATE TABLE enforced (id INT PRIMARY KEY) ENGINE = MyISAM",
            "ALTER TABLE words ENGINE 'Aria'",
            "SET sql_mode = DEFAULT, enforce_storage_engine = NULL",
        ];
        sql::run(&mut client, &more).await?;
        let matches = "ALTER TABLE t ADD matches INT DEFAULT (CONCAT(id, '\n') REGEXP '1.')";
        ensure!(sql::error_of(&mut client, matches).await? == 1674);
        sql::run(&mut client, &["SET old_passwords = 1"]).await?;
        let hashes = "ALTER TABLE t ADD hashed TEXT DEFAULT (PASSWORD(id))";
        ensure!(sql::error_of(&mut client, hashes).await? == 1674);
        let rows = sql::rows(&mut client, "SELECT w, CONCAT(at) FROM t").await?;
        ensure!(rows == [["53", "0000-00-00 10:00:00"]], "{rows:?}");
    }

    let before = contents(&mut client).await?;
    ends_with(&cluster, 0, &["shard", "switchover", "s1"]).await?;
    let after = contents(&mut client).await?;
    ensure!(before == after, "{before:?} became {after:?}");
    ensure!(!cluster.process().log_text().contains("rebuilding replica"));
    ensure!(sql::value(&mut cluster.connect().await?, "SELECT @@innodb_strict_mode").await? == "1");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn tables_that_would_reject_their_rows_are_restored() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "1", "--compute", "0"], None).await?;
    let mut client = cluster.connect().await?;
    let setup = [
        "CREATE DATABASE d",
        "SET time_zone = '+09:00'",
        "CREATE TABLE d.office (id INT PRIMARY KEY, at TIMESTAMP NULL, CHECK (HOUR(at) >= id))",
        "INSERT INTO d.office VALUES (9, '2020-01-01 09:30'), (23, '2020-01-01 23:30')",
        "CREATE TABLE d.documents (id INT PRIMARY KEY, FTS_DOC_ID BIGINT UNSIGNED NOT NULL, body MEDIUMTEXT, FULLTEXT (body))",
        "INSERT INTO d.documents VALUES (2, 1, 'first'), (1, 2, REPEAT('second ', 100000))",
        "CREATE TABLE d.sums (id INT PRIMARY KEY, n BIGINT, twice INT AS (2 * id) STORED)",
        "INSERT INTO d.sums (id, n) VALUES (1, 9223372036854775807), (2, 0)",
        "ALTER TABLE d.sums ADD overflows BIGINT AS (n + 1) INVISIBLE AFTER n",
    ];
    sql::run(&mut client, &setup).await?;
    let archive = cluster.dir().with_extension("archive");
    let path = archive.to_string_lossy();
    ends_with(&cluster, 0, &["backup", "archive", "set", "--to", &path]).await?;
    wait_until_archived(&archive).await?;
    let logged = [
        "SET sql_mode = ANSI_QUOTES /*M!110800 , character_set_collations = 'utf8mb4=utf8mb4_bin' */",
        r#"CREATE TABLE d.quoted ("a\" VARCHAR(9) CHARSET utf8mb4 DEFAULT '\"')"#,
    ];
    sql::run(&mut client, &logged).await?;
    wait_until_archived(&archive).await?;
    let before = contents(&mut cluster.connect().await?).await?;

    let recovered = UpCluster::start(&["--archive", &path], None).await?;
    ensure!(contents(&mut recovered.connect().await?).await? == before);
    let backup = json(&cluster, &["backup", "create"]).await?;
    let id = backup["id"].as_str().context("no id")?;
    ends_with(&cluster, 0, &["restore", "start", id, "--overwrite", "--yes"]).await?;
    ensure!(contents(&mut cluster.connect().await?).await? == before);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn merge_keeps_rows_that_the_table_would_reject() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let mut client = cluster.connect().await?;
    let setup = [
        "CREATE DATABASE d",
        "CREATE TABLE d.t (id INT PRIMARY KEY, FTS_DOC_ID BIGINT UNSIGNED NOT NULL, body TEXT) \
         SHARD BY RANGE (id) (VALUES LESS THAN (1) ON s1, VALUES LESS THAN (MAXVALUE) ON s2)",
        "INSERT INTO d.t VALUES (0, 1, 'hello'), (1, 2, 'hello')",
    ];
    sql::run(&mut client, &setup).await?;
    if !is_mysql() {
        sql::run(&mut client, &["ALTER TABLE d.t ADD g BIGINT AS (9223372036854775807 + id)"])
            .await?;
    }
    sql::run(&mut client, &["ALTER TABLE d.t ADD FULLTEXT (body)"]).await?;
    let mut anchor = cluster.connect_shard("s1").await?;
    sql::run(&mut anchor, &[BLOCK_DECISIONS]).await?;
    sql::run(&mut client, &["BEGIN", "DELETE FROM d.t"]).await?;
    ensure!(sql::error_of(&mut client, "COMMIT").await? == 1213);
    sql::run(&mut anchor, &[ALLOW_DECISIONS]).await?;
    let xid = wait::until("the branch is stuck", HANG, async || {
        let rows = sql::rows(&mut cluster.connect().await?, "SHOW TRANSACTIONS").await?;
        let stuck = rows.iter().find(|row| row.concat().contains("stuck"));
        stuck.map(|row| row[0].clone()).ok_or_else(|| anyhow::anyhow!("{rows:?}"))
    })
    .await?;

    let merge = format!("CALL shardline.txn_resolve('{xid}', 'merge')");
    let mut shard = cluster.connect_shard("s2").await?;
    let mut expect_refusal = async |cause: &str| {
        let done = format!("{:?}", sql::run(&mut client, &[&merge]).await);
        ensure!(done.contains(cause), "{done}");
        Ok(())
    };
    if !is_mysql() {
        expect_refusal("virtual column").await?;
        sql::run(&mut shard, &["ALTER TABLE d.t MODIFY g BIGINT AS (id)"]).await?;
    }
    expect_refusal("FTS_DOC_ID").await?;
    sql::run(&mut shard, &["ALTER TABLE d.t DROP KEY body"]).await?;
    let read = async || {
        // This is faster than the next retry, and fails if that has come first.
        let mut client = cluster.connect().await?;
        let _ = sql::run(&mut client, &[&merge]).await;
        sql::rows(&mut client, "SELECT id FROM d.t").await
    };
    wait::until("the compensation", HANG, read).await?;
    sql::run(&mut shard, &["ALTER TABLE d.t ADD FULLTEXT (body)"]).await?;
    let found = "SELECT FTS_DOC_ID FROM d.t WHERE MATCH (body) AGAINST ('hello' IN BOOLEAN MODE) ORDER BY id";
    ensure!(sql::rows(&mut client, found).await?.concat() == ["1", "2"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_later_replica_does_not_replay_an_unsafe_alter() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "1", "--compute", "0"], None).await?;
    let mut client = cluster.connect().await?;
    let setup = [
        "CREATE DATABASE d",
        "CREATE TABLE d.t (id INT PRIMARY KEY)",
        "INSERT INTO d.t VALUES (1)",
        "SET div_precision_increment = 12",
        "ALTER TABLE d.t ADD part VARCHAR(40) DEFAULT (id / 7)",
    ];
    sql::run(&mut client, &setup).await?;
    let before = contents(&mut client).await?;
    ends_with(&cluster, 0, &["shard", "add-replica", "s1", "--local"]).await?;
    ends_with(&cluster, 0, &["shard", "switchover", "s1"]).await?;
    ensure!(contents(&mut client).await? == before);
    ensure!(sql::value(&mut client, "SELECT part FROM d.t").await?.starts_with("0.142857142857"));
    Ok(())
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_write_that_a_replica_would_compute_differently_is_refused() -> Result<()> {
        let cluster =
            UpCluster::start(&["--shards", "2", "--replicas", "1", "--compute", "0"], None).await?;
        let mut client = cluster.connect().await?;
        let setup = [
            "CREATE DATABASE d",
            "USE d",
            "CREATE TABLE t (id INT PRIMARY KEY, n INT, g DECIMAL(30, 20) AS (n / 7) STORED) SHARD BY HASH (id)",
            "CREATE TABLE scaled (id INT PRIMARY KEY, g DECIMAL(30, 2) AS (id / 7 * 1000000000) STORED)",
            "CREATE TABLE rounded (id INT PRIMARY KEY, g DECIMAL(30, 2) AS (id / 7) STORED)",
            "CREATE TABLE unstored (id INT PRIMARY KEY, g DECIMAL(30, 20) AS (id / 7) INVISIBLE)",
            "CREATE TABLE fires (id INT PRIMARY KEY)",
            "CREATE TRIGGER copies AFTER INSERT ON fires FOR EACH ROW INSERT INTO scaled (id) VALUES (NEW.id)",
            "CREATE PROCEDURE p() BEGIN INSERT INTO scaled (id) VALUES (8); INSERT INTO scaled (id) VALUES (9); END",
            "SET div_precision_increment = 4",
            "INSERT INTO t (id, n) VALUES (1, 1), (2, 2), (3, 3)",
            "SET div_precision_increment = 20",
            "INSERT INTO rounded (id) VALUES (1)",
            "INSERT INTO unstored (id) VALUES (1)",
        ];
        sql::run(&mut client, &setup).await?;

        let is_logged = sql::value(&mut client, "SELECT VERSION()").await?.contains("10.11.");
        for write in [
            "INSERT INTO t (id, n) VALUES (4, 4)",
            "UPDATE t SET n = n + 1",
            "INSERT INTO scaled (id) VALUES (1)",
            "INSERT INTO fires VALUES (2)",
            "CALL p()",
        ] {
            match is_logged {
                true => sql::run(&mut client, &[write]).await?,
                false => ensure!(sql::error_of(&mut client, write).await? == 1235, "{write}"),
            }
        }
        if is_mysql() {
            let weeks = "CREATE TABLE weeks (day DATE PRIMARY KEY, w INT AS (EXTRACT(WEEK FROM day)) STORED)";
            sql::run(&mut client, &[weeks, "SET default_week_format = 3"]).await?;
            let write = "INSERT INTO weeks (day) VALUES ('2021-01-01')";
            ensure!(sql::error_of(&mut client, write).await? == 1235);
        }
        ends_with(&cluster, 0, &["inspect", "data", "check"]).await?;
        Ok(())
    }
}
