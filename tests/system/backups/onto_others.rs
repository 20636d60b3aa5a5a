//! Restores every table and value type onto fewer and more shards, without overwriting data.

use super::{LIMIT_S, back_up, contents, restore};
use crate::operations::{ends_with, json};
use anyhow::{Result, ensure};
use mysql_async::Conn;
use shardline_model::catalog::TableKind;
use shardline_tests::{UpCluster, sql};

const TABLES: [&str; 9] = [
    "shop.customer",
    "shop.orders",
    "shop.ledger",
    "shop.branch",
    "shop.country",
    "shop.note",
    "shop.event",
    "shop.kinds",
    "shop.vacant",
];

const SCHEMA: [&str; 11] = [
    "CREATE DATABASE shop DEFAULT CHARACTER SET utf8mb4",
    "USE shop",
    // The colocated table comes first by name, and later by its making.
    "CREATE TABLE customer (id BIGINT NOT NULL AUTO_INCREMENT PRIMARY KEY, name VARCHAR(60), mail VARCHAR(40)) \
     SHARD BY HASH (id)",
    "CREATE TABLE orders (customer_id BIGINT NOT NULL, line INT NOT NULL, amount DECIMAL(12,2), \
     twice DECIMAL(14,2) AS (amount * 2) VIRTUAL, PRIMARY KEY (customer_id, line), \
     CONSTRAINT fk FOREIGN KEY (customer_id) REFERENCES customer (id)) SHARD BY HASH (customer_id) COLOCATE (customer)",
    "CREATE TABLE ledger (id BIGINT NOT NULL AUTO_INCREMENT PRIMARY KEY, day DATE NOT NULL, v INT) SHARD BY RANGE (day) \
     (VALUES LESS THAN ('2025-01-01') ON s1, VALUES LESS THAN ('2026-01-01') ON s2, VALUES LESS THAN MAXVALUE ON s3)",
    "CREATE TABLE branch (region VARCHAR(10) COLLATE utf8mb4_bin NOT NULL, id INT NOT NULL, PRIMARY KEY (region, id)) \
     SHARD BY LIST (region) (VALUES IN ('north', 'süd') ON s1, VALUES IN ('it''s', 'a,b') ON s3, DEFAULT ON s2)",
    "CREATE TABLE country (code CHAR(2) PRIMARY KEY, name VARCHAR(40)) BROADCAST",
    "CREATE TABLE note (id INT AUTO_INCREMENT PRIMARY KEY, body TEXT)",
    "CREATE TABLE event (device INT NOT NULL, text VARCHAR(40)) SHARD BY HASH (device)",
    "CREATE TABLE kinds (id INT NOT NULL PRIMARY KEY, f FLOAT, d DOUBLE, b VARBINARY(20), l BLOB, bits BIT(10), \
     e ENUM('x','y'), s SET('p','q','r'), t TIMESTAMP(3) NULL, dt DATETIME(6), tm TIME, y YEAR, u BIGINT UNSIGNED, \
     lat VARCHAR(20) CHARACTER SET latin1, g POINT, j JSON) SHARD BY HASH (id)",
    "CREATE TABLE vacant (id INT NOT NULL PRIMARY KEY) SHARD BY HASH (id)",
];

async fn fill(client: &mut Conn) -> Result<()> {
    sql::run(client, &["SET NAMES utf8mb4, time_zone = '+00:00'"]).await?;
    sql::run(client, &SCHEMA).await?;
    let rows =
        |count: u32, row: fn(u32) -> String| (0..count).map(row).collect::<Vec<_>>().join(",");
    let customer = rows(2_000, |id| format!("('Zoë \\\\ ''{id}'' \\n名 😀', 'm{id}')"));
    let order = rows(2_000, |id| format!("({}, 1, {id}.25)", id + 1));
    let ledger = rows(900, |id| format!("('{}-0{}-11', {id})", 2024 + id % 3, 1 + id % 9));
    let kind = rows(200, |id| {
        format!(
            "({id}, {id} / 7, -{id} / 3, x'0a00ff27{id:04x}', NULL, {id}, 'y', 'p,r', '2026-03-29 01:30:00.123', \
             '1999-12-31 23:59:59.000001', '-12:30:00', 2026, 18446744073709551615 - {id}, 'é', POINT({id}, 1), \
             '{{\"a\": {id}}}')"
        )
    });
    let statements = [
        format!("INSERT INTO customer (name, mail) VALUES {customer}"),
        format!("INSERT INTO orders (customer_id, line, amount) VALUES {order}"),
        format!("INSERT INTO ledger (day, v) VALUES {ledger}"),
        "INSERT INTO branch VALUES ('north', 1), ('süd', 2), ('it''s', 3), ('a,b', 4), ('else', 5)"
            .into(),
        "INSERT INTO country VALUES ('de', 'Deutschland'), ('jp', '日本')".into(),
        "INSERT INTO note (body) VALUES ('one'), (REPEAT('x', 60000)), (NULL), ('')".into(),
        format!("INSERT INTO kinds VALUES {kind}"),
        // Numbers that were given out are not given out again.
        "DELETE FROM ledger WHERE id > 800".into(),
        "CREATE UNIQUE INDEX mail ON customer (mail) GLOBAL".into(),
    ];
    sql::run(client, &statements).await?;
    for device in 0..40 {
        let twice = format!("INSERT INTO event VALUES ({device}, 'on'), ({device}, 'on')");
        sql::run(client, &[twice]).await?;
    }
    Ok(())
}

/// Checks that restored tables keep their sharding, id generation and unique keys.
async fn lives(target: &UpCluster, client: &mut Conn) -> Result<()> {
    let catalog = target.catalog().await?;
    let kind = |name| catalog.table("shop", name).map(|table| table.kind.clone());
    for name in ["customer", "orders", "ledger", "branch", "event", "kinds", "vacant"] {
        ensure!(matches!(kind(name), Some(TableKind::Sharded(_))), "{name}: {:?}", kind(name));
    }
    ensure!(kind("country") == Some(TableKind::Broadcast), "country: {:?}", kind("country"));
    let group = |name| match kind(name) {
        Some(TableKind::Sharded(sharding)) => Some(sharding.group),
        _ => None,
    };
    ensure!(group("customer") == group("orders"), "they are apart");
    sql::run(client, &["INSERT INTO shop.ledger (day, v) VALUES ('2024-05-05', -1)"]).await?;
    let id = sql::value(client, "SELECT id FROM shop.ledger WHERE v = -1").await?;
    ensure!(id.parse::<u64>()? > 900, "the number {id} was given out before");
    let twice = "INSERT INTO shop.customer (name, mail) VALUES ('x', 'm7')";
    ensure!(sql::error_of(client, twice).await? == 1062, "the global index is not there");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn every_table_comes_back_onto_other_shards() -> Result<()> {
    let source = UpCluster::start(&["--shards", "3"], None).await?;
    let mut client = source.connect().await?;
    fill(&mut client).await?;
    let expected = contents(&mut client, &TABLES).await?;
    ensure!(expected[..8].iter().all(|rows| !rows.is_empty()), "the tables have rows");
    let id = back_up(&source).await?;
    let shown = json(&source, &["backup", "show", &id]).await?;
    ensure!(shown["state"] == "complete" && shown["tables"] == 9, "{shown}");
    // What comes later is not in it.
    sql::run(&mut client, &["DELETE FROM shop.note", "INSERT INTO shop.vacant VALUES (1)"]).await?;

    for shards in ["2", "4"] {
        let target = UpCluster::start(&["--shards", shards], None).await?;
        restore(&source, &id, &target).await?;
        let mut client = target.connect().await?;
        let found = contents(&mut client, &TABLES).await?;
        for ((table, one), other) in TABLES.iter().zip(&expected).zip(&found) {
            ensure!(one == other, "{table} on {shards} shards: {} rows", other.len());
        }
        lives(&target, &mut client).await?;
    }
    refused_twice(&source, &id, &expected).await
}

#[tokio::test(flavor = "multi_thread")]
async fn accounts_and_settings_come_back_where_they_are_wanted() -> Result<()> {
    let source = UpCluster::start(&["--shards", "1"], None).await?;
    let mut client = source.connect().await?;
    let made = [
        "CREATE DATABASE shop",
        "CREATE TABLE shop.t (id INT PRIMARY KEY)",
        "CREATE USER app IDENTIFIED BY 'it''s secret'",
        "GRANT SELECT ON shop.* TO app",
    ];
    sql::run(&mut client, &made).await?;
    ends_with(&source, 0, &["alarm", "rule", "set", "latency", "--enabled", "false"]).await?;
    let file = source.dir().join("settings.yaml");
    let settings = "settings: {read_consistency: strict}\nlimits: {sessions_max: 77}";
    std::fs::write(
        &file,
        format!(
            "apiVersion: shardline/v1\n{settings}\npolicies: {{failover: suggest, sql_audit: {{logins: true}}}}"
        ),
    )?;
    ends_with(&source, 0, &["apply", "-f", &file.to_string_lossy(), "--yes"]).await?;
    ends_with(&source, 0, &["table", "retention", "--keep-hours", "720"]).await?;
    sql::run(&mut client, &["ALTER USER root IDENTIFIED BY 'another secret'"]).await?;
    let id = back_up(&source).await?;
    let place = source.dir().join("backups").display().to_string();

    let target = UpCluster::start(&["--shards", "1"], None).await?;
    let start = ["restore", "start", &id, "--from", &place, "--timeout-s", LIMIT_S];
    ends_with(&target, 0, &start).await?;
    let app = || target.options().user(Some("app")).pass(Some("it's secret"));
    ensure!(sql::connect(app()).await.is_err(), "nobody wanted the account");
    let again = [&start[..], &["--configuration", "--overwrite", "--yes"]].concat();
    let said = ends_with(&target, 0, &again).await?;
    ensure!(said.contains("left unchanged: account root"), "{said}");
    ensure!(said.contains("account root needs no password"), "{said}");
    let exported = ends_with(&target, 0, &["export"]).await?;
    for line in
        ["read_consistency: strict", "sessions_max: 77", "failover: suggest", "logins: true"]
    {
        ensure!(exported.contains(line), "{exported}");
    }
    let bin = ends_with(&target, 0, &["table", "recycled"]).await?;
    ensure!(bin.contains("720"), "{bin}");
    let mut client = sql::connect(app()).await?;
    ensure!(sql::value(&mut client, "SELECT COUNT(*) FROM shop.t").await? == "0");
    ensure!(sql::error_of(&mut client, "DELETE FROM shop.t").await? == 1142);
    let rules = json(&target, &["alarm", "rule", "list"]).await?;
    let rules = rules["items"].as_array().into_iter().flatten();
    let latency = rules.into_iter().find(|rule| rule["id"] == "latency");
    ensure!(latency.is_some_and(|rule| rule["enabled"] == false), "{latency:?}");
    Ok(())
}

/// Restoring into the source cluster requires both `--overwrite` and `--yes`.
async fn refused_twice(source: &UpCluster, id: &str, expected: &[Vec<Vec<String>>]) -> Result<()> {
    let mut client = source.connect().await?;
    let refused = ends_with(source, 5, &["restore", "start", id]).await?;
    ensure!(
        refused.contains("tables already exist in shop") && refused.contains("--overwrite"),
        "{refused}"
    );
    ends_with(source, 3, &["restore", "start", id, "--overwrite"]).await?;
    ensure!(sql::value(&mut client, "SELECT COUNT(*) FROM shop.vacant").await? == "1", "touched");
    let agreed = ["restore", "start", id, "--overwrite", "--yes", "--timeout-s", LIMIT_S];
    ends_with(source, 0, &agreed).await?;
    ensure!(contents(&mut client, &TABLES).await? == expected, "it is not as it was");
    Ok(())
}
