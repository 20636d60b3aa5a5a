//! Tests that dropped and truncated tables come back from the recycle bin.

use super::{check, ends_with, json};
use anyhow::{Result, ensure};
use mysql_async::Conn;
use shardline_tests::{UpCluster, sql};

async fn state(client: &mut Conn, table: &str) -> Result<Vec<String>> {
    let mut all = sql::rows(client, &format!("CHECKSUM TABLE {table}")).await?.concat();
    let definition = sql::rows(client, &format!("SHOW CREATE TABLE {table}")).await?.concat();
    all.extend(definition[1].lines().filter(|line| line.starts_with("  ")).map(str::to_owned));
    Ok(all.split_off(1))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dropped_or_truncated_table_comes_back() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2"], None).await?;
    let mut client = cluster.connect().await?;
    ends_with(&cluster, 0, &["table", "retention", "--free-percent-min", "0"]).await?;
    let rows: Vec<String> = (1..=200).map(|id| format!("('m{id}', 1)")).collect();
    let statements = [
        "CREATE DATABASE d",
        "USE d",
        "CREATE TABLE kind (id INT PRIMARY KEY)",
        "CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY, mail VARCHAR(20) UNIQUE, kind INT, \
         FOREIGN KEY (kind) REFERENCES kind (id), CONSTRAINT named CHECK (kind > 0)) SHARD BY HASH (id)",
        "CREATE TRIGGER lowered BEFORE INSERT ON t FOR EACH ROW SET NEW.mail = LOWER(NEW.mail)",
        "CREATE TABLE nothing (id INT)",
        "INSERT INTO kind VALUES (1)",
        &format!("INSERT INTO t (mail, kind) VALUES {}", rows.join(", ")),
    ];
    sql::run(&mut client, &statements).await?;
    let before = state(&mut client, "t").await?;
    ensure!([1451, 1217, 3730].contains(&sql::error_of(&mut client, "DROP TABLE kind").await?));
    sql::run(&mut client, &["SET autocommit = 0", "DROP TABLE t, nothing", "SET autocommit = 1"])
        .await?;
    ensure!(sql::error_of(&mut client, "SELECT * FROM t").await? == 1146);
    let bin = json(&cluster, &["table", "recycled"]).await?;
    ensure!(
        bin["items"].as_array().is_some_and(|all| all.len() == 1) && bin["keep_hours"] == 24,
        "{bin}"
    );

    ends_with(&cluster, 0, &["shard", "add", "s3", "--local"]).await?;
    ends_with(&cluster, 0, &["table", "undrop", "d.t"]).await?;
    ensure!(state(&mut client, "t").await? == before, "{:?}", state(&mut client, "t").await?);
    ensure!(sql::error_of(&mut client, "INSERT INTO t (mail) VALUES ('M7')").await? == 1062);
    ensure!(sql::error_of(&mut client, "INSERT INTO t (kind) VALUES (2)").await? == 1452);
    sql::run(&mut client, &["INSERT INTO t (mail) VALUES ('NEW')"]).await?;
    let new =
        sql::value(&mut client, "SELECT CONCAT(BINARY mail, id > 200) FROM t WHERE mail = 'new'")
            .await?;
    ensure!(new == "new1", "{new}");

    let before = state(&mut client, "t").await?;
    sql::run(&mut client, &["TRUNCATE t", "INSERT INTO t (mail, kind) VALUES ('M7', 1)"]).await?;
    ensure!(state(&mut client, "t").await?[1..] == before[1..], "the definition changed");
    ensure!(sql::value(&mut client, "SELECT CONCAT(id, BINARY mail) FROM t").await? == "1m7");
    ensure!(ends_with(&cluster, 5, &["table", "undrop", "d.t"]).await?.contains("--as"));
    ends_with(&cluster, 0, &["table", "undrop", "d.t", "--as", "earlier"]).await?;
    ensure!(state(&mut client, "earlier").await?[0] == before[0], "the checksum changed");
    ensure!(check(&cluster, "d", &["t", "earlier"]).await? == [1, 201]);

    // As a dump replaces a parent table.
    let replace =
        ["SET foreign_key_checks = 0", "DROP TABLE kind", "CREATE TABLE kind (id INT PRIMARY KEY)"];
    sql::run(&mut client, &replace).await?;
    sql::run(
        &mut client,
        &["SET foreign_key_checks = 1", "INSERT INTO kind VALUES (2)", "UPDATE t SET kind = 2"],
    )
    .await?;
    ensure!(state(&mut client, "t").await?[1..] == before[1..], "the child's definition changed");
    ends_with(&cluster, 0, &["table", "purge", "d.kind", "--yes"]).await?;
    ends_with(&cluster, 0, &["table", "retention", "--keep-hours", "0"]).await?;
    sql::run(&mut client, &["DROP TABLE earlier"]).await?;
    ensure!(json(&cluster, &["table", "recycled"]).await?["items"] == serde_json::json!([]));
    let left = sql::rows(
        &mut cluster.connect_shard("s1").await?,
        "SHOW TABLES FROM _shardline LIKE 'recycled%'",
    )
    .await?;
    ensure!(left.is_empty(), "{left:?}");
    Ok(())
}
