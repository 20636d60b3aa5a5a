//! A plain replica gets every kind of write and schema change, and nothing of Shardline's own.

use super::{start, values};
use crate::operations::{ends_with, json};
use anyhow::{Result, ensure};
use shardline_tests::{replica::Replica, sql, wait};
use std::time::Duration;

const SCHEMA: [&str; 7] = [
    "CREATE TABLE customer (id INT PRIMARY KEY, mail VARCHAR(40), UNIQUE KEY mail (mail)) SHARD BY HASH (id)",
    "CREATE TABLE purchase (n INT, customer INT, PRIMARY KEY (customer, n), FOREIGN KEY (customer) \
     REFERENCES customer (id) ON DELETE CASCADE) SHARD BY HASH (customer) COLOCATE (customer)",
    "CREATE TABLE review (id INT PRIMARY KEY, customer INT, FOREIGN KEY (customer) \
     REFERENCES customer (id) ON DELETE SET NULL) SHARD BY HASH (id)",
    "CREATE TABLE country (id INT PRIMARY KEY, name VARCHAR(20)) BROADCAST",
    "CREATE TABLE keyless (k INT UNSIGNED, t TEXT, e ENUM('a', 'b'), d DECIMAL(9, 2), c CHAR(100), \
     b BIT(11), j JSON, at DATETIME(3)) SHARD BY HASH (k)",
    "CREATE TABLE note (id INT AUTO_INCREMENT PRIMARY KEY, body LONGTEXT)",
    "CREATE TRIGGER noted AFTER DELETE ON customer FOR EACH ROW INSERT INTO note (body) VALUES (OLD.mail)",
];

const WRITES: [&str; 22] = [
    "UPDATE country SET name = CONCAT(name, '!') WHERE id < 5",
    "DELETE FROM country WHERE id = 7",
    "DELETE FROM customer WHERE id = 3",
    "DELETE FROM customer WHERE id BETWEEN 10 AND 15",
    "UPDATE keyless SET t = NULL, e = 'b' WHERE k % 2 = 0",
    "UPDATE keyless SET k = k + 100 WHERE k < 9",
    "DELETE FROM keyless WHERE k = 11",
    // Rows change their shards, and keep their unique values.
    "UPDATE customer SET id = id + 100 WHERE id > 30",
    // Unique values go round between shards.
    "BEGIN",
    "UPDATE customer SET mail = NULL WHERE id = 20",
    "UPDATE customer SET mail = 'M20' WHERE id = 21",
    "UPDATE customer SET mail = 'm21' WHERE id = 22",
    "UPDATE customer SET mail = 'm22' WHERE id = 23",
    "UPDATE customer SET mail = 'm23' WHERE id = 20",
    "SAVEPOINT s",
    "DELETE FROM review",
    "ROLLBACK TO s",
    "COMMIT",
    "BEGIN",
    "DELETE FROM purchase",
    "ROLLBACK",
    "INSERT INTO note (body) VALUES (REPEAT(UUID(), 100000))",
];

const SCHEMA_CHANGES: [&str; 31] = [
    "ALTER TABLE keyless ADD extra INT DEFAULT 5",
    "INSERT INTO keyless (k, extra) VALUES (1, 1), (2, 2), (3, NULL)",
    "ALTER TABLE review ADD stars INT, ADD UNIQUE KEY once (customer, stars)",
    "UPDATE review SET stars = id",
    "CREATE UNIQUE INDEX stars ON review (stars)",
    "ALTER TABLE review DROP INDEX stars",
    "UPDATE review SET stars = 0 WHERE customer IS NULL",
    "CREATE INDEX by_extra ON keyless (extra) GLOBAL",
    "DROP INDEX by_extra ON keyless",
    "CREATE TABLE copy AS SELECT * FROM country",
    "CREATE TABLE alike LIKE customer",
    "INSERT INTO alike SELECT * FROM customer",
    "RENAME TABLE copy TO renamed",
    "ALTER TABLE renamed SHARD BY HASH (id)",
    "DELETE FROM renamed WHERE id < 4",
    "ALTER TABLE country SHARD BY HASH (id)",
    "UPDATE country SET name = 'sharded' WHERE id > 8",
    "ALTER TABLE country BROADCAST",
    "UPDATE country SET name = 'again' WHERE id < 3",
    "TRUNCATE alike",
    "INSERT INTO alike VALUES (1, 'one'), (2, 'two')",
    "CREATE VIEW mails AS SELECT mail FROM customer",
    "CREATE VIEW gone AS SELECT 1",
    "DROP VIEW gone",
    "CREATE PROCEDURE p() SELECT 1",
    "DROP TRIGGER noted",
    "SET sql_mode = 'ANSI_QUOTES', NAMES latin1",
    "CREATE TABLE \"quoted\" (id INT PRIMARY KEY, c VARCHAR(9) CHARSET utf8mb4 DEFAULT 'é') SHARD BY HASH (id)",
    "SET sql_mode = DEFAULT, NAMES utf8mb4",
    "CREATE DATABASE other",
    "DROP DATABASE other",
];

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_gets_every_write_and_schema_change_once() -> Result<()> {
    let (cluster, mut client) = start(&["--shards", "3"], &[]).await?;
    sql::run(&mut client, &SCHEMA[..2]).await?;
    sql::run(&mut client, &[format!("INSERT INTO customer VALUES {}", values(1..=40, "'m#'"))])
        .await?;
    let replica = Replica::from_dump(cluster.sql_port(), &["d"], false).await?;
    let mut own = replica.server.connect().await?;
    sql::run(&mut own, &["CREATE USER IF NOT EXISTS root", "GRANT ALL ON d.* TO root"]).await?;
    sql::run(&mut client, &SCHEMA[2..]).await?;
    let inserts = [
        ("purchase", values(1..=30, "#")),
        ("review", values(1..=30, "31 - #")),
        ("country", values(1..=12, "'c#'")),
        ("keyless", values(1..=20, "'ü#', 'a', #.5, NULL, #, '[#]', '2026-01-02 03:04:05.678'")),
    ];
    sql::run(
        &mut client,
        &inserts.map(|(table, rows)| format!("INSERT INTO {table} VALUES {rows}")),
    )
    .await?;
    sql::run(&mut client, &WRITES).await?;
    replica.compare(&mut client, "d").await?;

    sql::run(&mut client, &SCHEMA_CHANGES).await?;
    replica.compare(&mut client, "d").await?;
    for query in [
        "SELECT DISTINCT table_name, index_name FROM information_schema.statistics \
         WHERE table_schema = 'd' AND non_unique = 0 ORDER BY 1, 2",
        "SELECT routine_name, definer FROM information_schema.routines WHERE routine_schema = 'd'",
        "SELECT trigger_name FROM information_schema.triggers WHERE trigger_schema = 'd'",
        "SELECT column_default FROM information_schema.columns WHERE table_name = 'quoted' AND column_name = 'c'",
        "SELECT schema_name FROM information_schema.schemata WHERE schema_name IN ('other', '_shardline')",
    ] {
        let (expected, found) =
            (sql::rows(&mut client, query).await?, sql::rows(&mut own, query).await?);
        ensure!(expected == found, "{query}: {expected:?}, on the replica {found:?}");
    }
    let definer = "SELECT definer FROM information_schema.views WHERE table_name = 'mails'";
    ensure!(sql::value(&mut own, definer).await? == "root@%");

    // A change with a shadow table appears at its cutover, and its revert as the inverse.
    sql::run(&mut client, &["ALTER TABLE alike ADD late INT DEFAULT 1, LOCK=NONE ASYNC"]).await?;
    let job = sql::value(&mut client, "SELECT MAX(id) FROM shardline.jobs").await?;
    ends_with(&cluster, 0, &["job", "wait", &job]).await?;
    sql::run(&mut client, &["INSERT INTO alike VALUES (3, 'three', 3)"]).await?;
    replica.compare(&mut client, "d").await?;
    ends_with(&cluster, 0, &["rebalance", "rollback", &job, "--yes"]).await?;
    ends_with(&cluster, 0, &["job", "wait", &job]).await?;
    sql::run(&mut client, &["INSERT INTO alike VALUES (4, 'four')", "DROP TABLE renamed"]).await?;
    replica.compare(&mut client, "d").await?;

    // The binlog does not have the rows of a restored table, so the replica must not go on.
    json(&cluster, &["table", "undrop", "d.renamed"]).await?;
    wait::until("the replica stops at the incident", Duration::from_secs(30), || async {
        let [error] = replica.status(["Last_SQL_Error"]).await?;
        ensure!(error.contains("copy d.renamed from the cluster: it was restored"), "{error}");
        Ok(())
    })
    .await?;
    wait::until("the incident raises an alarm", Duration::from_secs(60), || async {
        let alarms = json(&cluster, &["alarm", "list"]).await?.to_string();
        ensure!(
            alarms.contains("binlog_incident") && alarms.contains("copy d.renamed"),
            "{alarms}"
        );
        Ok(())
    })
    .await
}
