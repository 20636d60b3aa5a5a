//! Tables and rows that a MariaDB server keeps, but would not accept as new ones.

use super::exact_moves::newest_job;
use crate::{
    operations::{ends_with, json},
    txn_compensation::bench::Bench,
};
use anyhow::{Context, Result, ensure};
use shardline_tests::{UpCluster, sql};

const EMPTY_POINTS: [&str; 3] = [
    "CREATE TABLE d.t (id INT PRIMARY KEY)",
    "INSERT INTO d.t VALUES (1), (2)",
    "ALTER TABLE d.t ADD p POINT NOT NULL",
];
const LENGTHS: &str = "SELECT LENGTH(p) FROM d.t";
const COMPUTED: [&str; 6] = [
    "CREATE TABLE d.computed (id INT PRIMARY KEY, v VARCHAR(10), odd DATE, \
     day DATE AS (CAST(v AS DATE)) STORED, third DECIMAL(30,20) AS (id / 3) STORED)",
    "INSERT IGNORE INTO d.computed (id, v) VALUES (1, '2020-02-30')",
    "SET div_precision_increment = 20, sql_mode = ALLOW_INVALID_DATES",
    "INSERT INTO d.computed (id, odd) VALUES (2, '2020-02-31')",
    "SET div_precision_increment = DEFAULT",
    "SET sql_mode = DEFAULT",
];
const COMPUTED_ROWS: &str = "SELECT * FROM d.computed ORDER BY id";

#[tokio::test(flavor = "multi_thread")]
async fn empty_geometries_and_computed_values_are_compensated() -> Result<()> {
    let mut bench = Bench::mariadb().await?;
    sql::run(&mut bench.writer, &EMPTY_POINTS).await?;
    sql::run(&mut bench.writer, &COMPUTED).await?;
    let computed = sql::rows(&mut bench.writer, COMPUTED_ROWS).await?;
    bench
        .branch(
            1,
            &[
                "UPDATE d.computed SET v = '2021-01-01'",
                "DELETE FROM d.t WHERE id = 1",
                "UPDATE d.t SET p = POINT(1, 2)",
            ],
        )
        .await?;
    bench.abort(1).await?;
    bench.settle_whole(1).await?;
    ensure!(sql::rows(&mut bench.writer, COMPUTED_ROWS).await? == computed);
    ensure!(sql::rows(&mut bench.writer, LENGTHS).await?.concat() == ["0", "0"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn they_are_restored_and_copied_to_new_servers() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "1", "--compute", "0"], None).await?;
    let mut client = cluster.connect().await?;
    let setup = [
        "CREATE DATABASE d",
        "SET innodb_strict_mode = 0, max_heap_table_size = 64000000",
        "CREATE TABLE d.fixed (id INT PRIMARY KEY, s SET('', 'a')) ROW_FORMAT=FIXED",
        "INSERT INTO d.fixed VALUES (1, 3)",
        "CREATE TABLE d._shardline_restore_1 (id INT PRIMARY KEY)",
        "INSERT INTO d._shardline_restore_1 VALUES (1)",
        "ALTER TABLE d._shardline_restore_1 ADD p POINT NOT NULL",
        "ALTER TABLE d._shardline_restore_1 MODIFY p POINT NULL",
        "CREATE TABLE d.a (k INT, KEY k (k))",
        "CREATE TABLE d.b (k INT, CONSTRAINT unindexed FOREIGN KEY (k) REFERENCES d.a (k))",
        "SET foreign_key_checks = 0",
        "ALTER TABLE d.a DROP KEY k",
        "CREATE TABLE d.heap (c VARBINARY(60000)) ENGINE=MEMORY",
        &format!("INSERT INTO d.heap VALUES {}", ["('')"; 400].join(",")),
    ];
    sql::run(&mut client, &[&setup[..], &EMPTY_POINTS, &COMPUTED].concat()).await?;
    let computed = sql::rows(&mut client, COMPUTED_ROWS).await?;
    let backup = json(&cluster, &["backup", "create"]).await?;
    let id = backup["id"].as_str().context("no id")?;
    for before in ["DO 0", "DROP DATABASE d"] {
        sql::run(&mut client, &[before]).await?;
        let notes =
            json(&cluster, &["restore", "start", id, "--overwrite", "--yes"]).await?.to_string();
        ensure!(notes.contains("`unindexed`") && notes.contains("now NULL"), "{notes}");
        ensure!(sql::rows(&mut client, COMPUTED_ROWS).await? == computed);
        ensure!(sql::rows(&mut client, LENGTHS).await?.concat() == ["0", "0"]);
        ensure!(sql::value(&mut client, "SELECT id FROM d._shardline_restore_1").await? == "1");
    }

    // This default needs a shadow table.
    sql::run(&mut client, &["ALTER TABLE d.fixed ADD u CHAR(36) DEFAULT UUID()"]).await?;
    ensure!(sql::value(&mut client, "SELECT s + 0 FROM d.fixed").await? == "3");
    sql::run(&mut client, &["TRUNCATE d.fixed"]).await?;
    ends_with(&cluster, 0, &["shard", "add", "s2", "--local"]).await?;

    let periods = [
        "CREATE TABLE d.price (id INT, s DATE, e DATE, v INT, PERIOD FOR p (s, e), PRIMARY KEY (id, p WITHOUT OVERLAPS))",
        "INSERT INTO d.price VALUES (1, '2020-01-01', '2021-01-01', 1)",
        "ALTER TABLE d.price SINGLE ON s2 ASYNC",
    ];
    sql::run(&mut client, &periods).await?;
    let (job, _) = newest_job(&cluster, "watching").await?;
    sql::run(&mut client, &["UPDATE d.price SET e = '2020-03-01'", "UPDATE d.price SET v = 2"])
        .await?;
    ends_with(&cluster, 0, &["rebalance", "rollback", &job, "--yes"]).await?;
    ensure!(sql::rows(&mut client, "SELECT e, v FROM d.price").await? == [["2020-03-01", "2"]]);
    Ok(())
}
