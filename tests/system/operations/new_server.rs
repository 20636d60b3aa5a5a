//! `shard add` never changes a server that it refuses, and drops only what Shardline created.

use super::ends_with;
use anyhow::{Context, Result, ensure};
use shardline_base::Shutdown;
use shardline_local::settings::ServerTuning;
use shardline_meta_client::{ClientConfig, MetaClient};
use shardline_model::{catalog::ServerAddress, change::Change};
use shardline_tests::{Server, UpCluster, sql};

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_server_keeps_everything() -> Result<()> {
    let mut cluster = UpCluster::start(&["--shards", "1"], None).await?;
    let mut client = cluster.connect().await?;
    let schema = [
        "CREATE DATABASE a",
        "CREATE DATABASE b",
        "CREATE TABLE a.rates (id INT PRIMARY KEY) BROADCAST",
        "CREATE TABLE b.t (id INT PRIMARY KEY) SHARD BY HASH (id)",
        "INSERT INTO a.rates VALUES (1)",
    ];
    sql::run(&mut client, &schema).await?;

    let server = Server::start_with(ServerTuning::default(), 77).await?;
    let mut own = server.connect().await?;
    let password = std::fs::read_to_string(cluster.dir().join("backend.password"))?;
    let account = format!("shardline@'127.0.0.1' IDENTIFIED BY '{}'", password.trim());
    let grant = "GRANT ALL ON *.* TO shardline@'127.0.0.1' WITH GRANT OPTION".to_owned();
    sql::run(&mut own, &[format!("CREATE OR REPLACE USER {account}"), grant]).await?;
    sql::run(&mut own, &["CREATE DATABASE a", "CREATE DATABASE tools"]).await?;
    sql::run(&mut own, &["CREATE PROCEDURE tools.p() DO 1"]).await?;
    let address = format!("127.0.0.1:{}", server.port());
    let add = ["shard", "add", "big", "--primary", &address];
    for (create, check, drop) in [
        ("CREATE TABLE a.rates SELECT 5 AS id", "SELECT id FROM a.rates", "DROP TABLE a.rates"),
        ("CREATE TABLE a.empty (id INT)", "SELECT id FROM a.empty", "DROP TABLE a.empty"),
        ("CREATE PROCEDURE a.p() DO 1", "CALL a.p()", "DROP PROCEDURE a.p"),
        ("CREATE TABLE tools.t (id INT)", "SELECT id FROM tools.t", "DROP TABLE tools.t"),
    ] {
        sql::run(&mut own, &[create]).await?;
        let before = sql::value(&mut own, "SELECT @@gtid_binlog_pos").await?;
        ends_with(&cluster, 5, &add).await?;
        ensure!(sql::value(&mut own, "SELECT @@gtid_binlog_pos").await? == before, "{create}");
        sql::run(&mut own, &[check, drop]).await?;
    }

    // Another cluster's compute node has no rows but those of broadcast tables.
    let foreign = [
        "CREATE DATABASE _shardline",
        "CREATE TABLE _shardline.schema_version (version INT)",
        "CREATE TABLE a.rates SELECT 5 AS id",
    ];
    for statements in
        [&foreign[..], &["CREATE TABLE _shardline.owner SELECT 1 AS id, 'other' AS mark"]]
    {
        sql::run(&mut own, statements).await?;
        ensure!(ends_with(&cluster, 5, &add).await?.contains("another cluster"));
        ensure!(sql::value(&mut own, "SELECT id FROM a.rates").await? == "5");
    }
    sql::run(&mut own, &["DROP DATABASE _shardline", "DROP TABLE a.rates"]).await?;

    // A shard's own server, under another name.
    let catalog = cluster.catalog().await?;
    let port = catalog.shards.values().next().context("a shard")?.primary.port;
    let alias = format!("localhost:{port}");
    let said = ends_with(&cluster, 5, &["shard", "add", "twin", "--primary", &alias]).await?;
    ensure!(said.contains("in shard s1"), "{said}");
    ensure!(sql::value(&mut client, "SELECT COUNT(*) FROM a.rates").await? == "1");

    ends_with(&cluster, 0, &add).await?;
    ends_with(&cluster, 0, &["shard", "remove", "big", "--yes"]).await?;
    ends_with(&cluster, 0, &add).await?;
    sql::run(&mut own, &["CALL tools.p()"]).await?;
    ensure!(sql::value(&mut own, "SELECT id FROM a.rates").await? == "1");
    let plan = sql::rows(&mut client, "EXPLAIN SHARDING DELETE FROM a.rates").await?.concat();
    ensure!(plan.iter().any(|line| line.starts_with("  big: ")), "{plan:?}");

    // As after an interrupted `shard add`.
    ends_with(&cluster, 0, &["shard", "remove", "big", "--yes"]).await?;
    ends_with(&cluster, 0, &["table", "retention", "--free-percent-min", "0"]).await?;
    let meta =
        MetaClient::connect(ClientConfig::new(cluster.run_file()?.meta), &Shutdown::new()).await?;
    let primary = ServerAddress { host: "127.0.0.1".to_owned(), port: server.port(), socket: None };
    sql::run(&mut client, &["INSERT INTO b.t VALUES (7)", "DROP TABLE a.rates"]).await?;
    meta.propose(Change::JoinShard { name: "big".to_owned(), primary, replicas: Vec::new() })
        .await?;
    sql::run(&mut client, &["DROP TABLE b.t"]).await?;
    ends_with(&cluster, 0, &add).await?;
    ends_with(&cluster, 0, &["table", "undrop", "b.t"]).await?;
    ensure!(sql::value(&mut client, "SELECT id FROM b.t").await? == "7");
    cluster.stop().await
}
