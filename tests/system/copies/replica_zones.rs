//! MySQL's replicas compute generated columns again, and must do so in the writer's time zone.

use crate::{
    online_alter::{reach, start, steer},
    operations::ends_with,
};
use anyhow::{Context, Result, ensure};
use mysql_async::Conn;
use shardline_tests::{
    UpCluster,
    released::{ALLOW_DECISIONS, BLOCK_DECISIONS},
    server::mysql_programs,
    sql,
    timing::HANG,
    wait,
};

/// At 01:00 in the east and at 23:00 in the west, UTC has another day.
const EAST: &str = "SET time_zone = '+09:00'";
const WEST: &str = "SET time_zone = '-09:00'";

const SCHEMA: [&str; 9] = [
    "CREATE DATABASE d",
    "USE d",
    "CREATE TABLE t (id INT PRIMARY KEY, n INT, ts TIMESTAMP NULL, day DATE AS (DATE(ts)) STORED) SINGLE ON s2",
    "CREATE TABLE plain (id INT PRIMARY KEY, n INT, ts TIMESTAMP NULL) SINGLE ON s2",
    "CREATE TABLE anchor (id INT PRIMARY KEY) SINGLE ON s1",
    "CREATE TABLE audited (id INT PRIMARY KEY) SINGLE ON s2",
    "CREATE TRIGGER audit AFTER INSERT ON audited FOR EACH ROW \
     INSERT INTO t (id, ts) VALUES (NEW.id, '2020-01-01 01:00')",
    "CREATE FUNCTION add_row(id INT) RETURNS INT DETERMINISTIC MODIFIES SQL DATA BEGIN \
     INSERT INTO plain (id) VALUES (id); INSERT INTO t (id, ts) VALUES (id, '2020-01-01 01:00'); RETURN id; END",
    "CREATE PROCEDURE add_rows(id INT) BEGIN START TRANSACTION; INSERT INTO plain (id) VALUES (id); \
     INSERT INTO t (id, ts) VALUES (id, '2020-01-01 01:00'); COMMIT; END",
];

async fn start_cluster() -> Result<(UpCluster, Conn)> {
    let server = mysql_programs()?.server.display().to_string();
    let arguments = ["--shards", "2", "--replicas", "1", "--compute", "0", "--mariadbd", &server];
    let cluster = UpCluster::start(&arguments, None).await?;
    let mut client = cluster.connect().await?;
    sql::run(&mut client, &SCHEMA).await?;
    Ok((cluster, client))
}

async fn require_equal_replicas(cluster: &UpCluster, after: &str) -> Result<()> {
    ends_with(cluster, 0, &["inspect", "data", "check"]).await.context(after.to_owned()).map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_replicas_compute_the_days_of_client_writes() -> Result<()> {
    let (cluster, mut client) = start_cluster().await?;
    let writes = [
        "INSERT INTO t (id, ts) VALUES (1, NULL), (2, '2020-01-01 01:00')",
        "BEGIN; INSERT INTO plain (id) VALUES (3); INSERT INTO t (id, ts) VALUES (3, '2020-01-01 01:00'); COMMIT",
        "INSERT INTO audited VALUES (4)",
        "SET autocommit = 0; INSERT INTO audited VALUES (5); SET autocommit = 1",
        "DO add_row(6)",
        "CALL add_rows(7)",
        "BEGIN; INSERT INTO plain (id) VALUES (8); SAVEPOINT a; INSERT INTO audited VALUES (8); ROLLBACK TO a; \
         INSERT INTO audited VALUES (9); COMMIT",
        "BEGIN; INSERT INTO t (id, ts) VALUES (10, '2020-01-01 01:00'); SET time_zone = '-09:00'; \
         INSERT INTO t (id, ts) VALUES (11, '2020-01-01 23:00'); COMMIT",
        "UPDATE plain JOIN t USING (id) SET plain.n = 1, t.n = 1",
        "CREATE TABLE spread (id INT PRIMARY KEY, code INT UNIQUE, ts TIMESTAMP NULL, day DATE AS (DATE(ts)) STORED) \
         SHARD BY HASH (id)",
        "INSERT INTO spread (id, code, ts) SELECT id, id, ts FROM t",
        "UPDATE spread SET id = id + 100, code = code + 100",
        "CREATE TABLE keyless (n INT, ts TIMESTAMP NULL, day DATE AS (DATE(ts)) STORED) SINGLE ON s2; \
         INSERT INTO keyless VALUES (1, '2020-01-01 01:00', DEFAULT); SET time_zone = '+00:00'; DELETE FROM keyless",
        "CREATE TABLE old (ts TIMESTAMP NULL, day DATE AS (DATE(ts)) STORED) ENGINE = MyISAM SINGLE ON s2; \
         INSERT INTO old (ts) VALUES ('2020-01-01 01:00'); BEGIN; INSERT INTO old (ts) VALUES (NOW()); COMMIT",
    ];
    for (at, write) in writes.iter().enumerate() {
        // The replica's applier now has a zone in which the days differ.
        let other = format!("INSERT INTO plain VALUES (-{at}, 0, '2020-01-01 01:00')");
        sql::run(&mut client, &[WEST, &other, EAST]).await?;
        sql::run(&mut client, &Vec::from_iter(write.split("; "))).await?;
        require_equal_replicas(&cluster, write).await?;
    }
    let days = sql::rows(&mut client, "SELECT DISTINCT day FROM t WHERE id > 1").await?;
    ensure!(days == [["2020-01-01"]], "{days:?}");

    let unreplayable = [
        "CREATE FUNCTION shift() RETURNS INT DETERMINISTIC BEGIN SET time_zone = '-05:00'; RETURN 1; END",
        "CREATE TABLE bare (n INT PRIMARY KEY, ts TIMESTAMP NULL, day DATE AS (DATE(ts)) STORED) SINGLE ON s2",
        "ALTER TABLE bare DROP PRIMARY KEY",
        "INSERT INTO bare (n, ts) VALUES (1, '2020-01-01 01:00'), (2, '2020-01-01 15:00')",
        "UPDATE bare SET n = n + 10",
        "SET time_zone = '+00:00'",
        "DELETE FROM bare WHERE n = 12",
    ];
    sql::run(&mut client, &unreplayable).await?;
    for write in ["DELETE FROM bare", "UPDATE bare SET n = 0", "UPDATE t SET n = shift()"] {
        ensure!(sql::error_of(&mut client, write).await? == 1235, "{write}");
    }
    require_equal_replicas(&cluster, "writes without a key").await?;

    ensure!(sql::error_of(&mut client, "UPDATE t SET id = 1").await? == 1062);
    ensure!(sql::rows(&mut client, "SHOW WARNINGS").await?.len() == 1);
    sql::run(&mut client, &["START TRANSACTION READ ONLY"]).await?;
    ensure!(sql::error_of(&mut client, "DELETE FROM t").await? == 1792);
    ensure!(sql::error_of(&mut client, "INSERT INTO audited VALUES (20)").await? == 1792);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_replicas_compute_the_days_of_copied_and_compensated_rows() -> Result<()> {
    let (cluster, mut client) = start_cluster().await?;
    let fill = [
        EAST,
        "INSERT INTO t (id, ts) VALUES (1, NULL)",
        "INSERT INTO t (id, ts) VALUES (2, '2020-01-01 01:00')",
    ];
    sql::run(&mut client, &fill).await?;
    let job = start(&mut client, "ALTER TABLE d.t MODIFY n BIGINT ASYNC UNTIL READY").await?;
    reach(&mut client, &job, "ready").await?;
    steer(&mut client, "cutover", &job).await?;
    reach(&mut client, &job, "watching").await?;
    steer(&mut client, "finish", &job).await?;
    reach(&mut client, &job, "finished").await?;
    require_equal_replicas(&cluster, "an online ALTER").await?;

    sql::run(&mut client, &[WEST, "INSERT INTO t (id, ts) VALUES (3, '2020-01-01 23:00')"]).await?;
    let mut anchor = cluster.connect_shard("s1").await?;
    sql::run(&mut anchor, &[BLOCK_DECISIONS]).await?;
    sql::run(&mut client, &["BEGIN", "INSERT INTO anchor VALUES (1)", "DELETE FROM t"]).await?;
    ensure!(sql::error_of(&mut client, "COMMIT").await? == 1213);
    sql::run(&mut anchor, &[ALLOW_DECISIONS]).await?;
    wait::until("the branch is compensated", HANG, async || {
        let mut branch = cluster.connect_shard("s2").await?;
        ensure!(sql::value(&mut branch, "SELECT COUNT(*) FROM d.t").await? == "3");
        Ok(())
    })
    .await?;
    require_equal_replicas(&cluster, "a compensation").await?;

    sql::run(&mut client, &["DROP TRIGGER audit", "ALTER TABLE t SINGLE ON s1"]).await?;
    require_equal_replicas(&cluster, "a move").await?;
    let days = sql::rows(&mut client, "SELECT DISTINCT day FROM t WHERE id > 1").await?;
    ensure!(days == [["2020-01-01"]], "{days:?}");
    Ok(())
}
