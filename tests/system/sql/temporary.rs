//! Tests that temporary tables are private to a session and dropped with it, and that losing their
//! server ends the session.

use anyhow::{Context, Result, ensure};
use mysql_async::{OptsBuilder, prelude::Queryable};
use shardline_tests::{Cluster, ClusterConfig, Database, Server, sql};

/// Number of shards that may hold a temporary table.
const SHARDS: usize = 3;

const SETUP: [&str; 2] = [
    "CREATE TABLE t (id INT NOT NULL PRIMARY KEY, v INT) SHARD BY HASH (id)",
    "INSERT INTO t VALUES (1, 1), (2, 2), (3, 3), (4, 4)",
];

#[tokio::test(flavor = "multi_thread")]
async fn nobody_meets_the_tables_of_another_session() -> Result<()> {
    let database = Database::create(&SETUP).await?;
    for round in 0..12 {
        let mut one = database.connect(0).await?;
        let made = ["CREATE TEMPORARY TABLE mine AS SELECT id FROM t"];
        sql::run(&mut one, &made).await?;
        ensure!(sql::value(&mut one, "SELECT COUNT(*) FROM mine").await? == "4", "rows");
        let mut others = Vec::new();
        for _ in 0..SHARDS {
            let mut other = database.connect(0).await?;
            let error = other.query_drop("SELECT * FROM mine").await;
            ensure!(
                error.is_err_and(|error| sql::error_number(&error) == Some(1146)),
                "round {round}"
            );
            sql::run(&mut other, &["CREATE TEMPORARY TABLE mine (other INT)"]).await?;
            others.push(other);
        }
        match round % 3 {
            0 => one.disconnect().await?,
            1 => ensure!(one.reset().await?, "not reset"),
            _ => sql::run(&mut one, &["DROP TABLE mine"]).await?,
        }
        for mut other in others {
            let none = sql::rows(&mut other, "SELECT other FROM mine").await?;
            ensure!(none.is_empty(), "{none:?}");
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn no_table_is_created_like_a_hidden_one() -> Result<()> {
    let database = Database::create(&SETUP).await?;
    let mut client = database.connect(0).await?;
    sql::run(&mut client, &["CREATE TEMPORARY TABLE t (other INT)"]).await?;
    assert_eq!(sql::error_of(&mut client, "CREATE TABLE u LIKE t").await?, 1235);
    sql::run(&mut client, &["CREATE TEMPORARY TABLE u LIKE t", "SELECT other FROM u"]).await
}

/// DDL reads its table, which without autocommit begins a transaction on the pinned connection.
#[tokio::test(flavor = "multi_thread")]
async fn temporary_tables_outlive_ddl_without_autocommit() -> Result<()> {
    let database = Database::create(&SETUP).await?;
    let mut client = database.connect(0).await?;
    let made = ["SET autocommit = 0", "CREATE TEMPORARY TABLE mine AS SELECT id FROM t"];
    sql::run(&mut client, &made).await?;
    for statement in [
        "CREATE INDEX by_v ON t (v)",
        "ALTER TABLE t MODIFY v BIGINT",
        "SET @rows = (SELECT COUNT(*) FROM mine)",
        "SHOW COLUMNS FROM t",
        "TRUNCATE t",
        "DROP TABLE t",
    ] {
        sql::run(&mut client, &["COMMIT", statement]).await?;
        let rows = sql::value(&mut client, "SELECT COUNT(*) FROM mine").await;
        ensure!(rows.context(statement)? == "4", "after {statement}");
    }
    Ok(())
}

/// As on a single server, a temporary table does not shadow a table that a view reads.
#[tokio::test(flavor = "multi_thread")]
async fn a_view_never_reads_a_temporary_table() -> Result<()> {
    let database = Database::create(&SETUP).await?;
    let mut client = database.connect(0).await?;
    let made = [
        "CREATE VIEW big AS SELECT id FROM t WHERE v > 1",
        "CREATE TEMPORARY TABLE t (id INT, v INT)",
        "INSERT INTO t VALUES (7, 7)",
    ];
    sql::run(&mut client, &made).await?;
    ensure!(sql::value(&mut client, "SELECT COUNT(*) FROM big").await? == "3", "rows");
    let joined = "SELECT COUNT(*) FROM big JOIN t ON t.id > big.id";
    ensure!(sql::value(&mut client, joined).await? == "3", "rows beside the temporary one");
    sql::run(&mut client, &["BEGIN"]).await?;
    ensure!(sql::value(&mut client, "SELECT COUNT(*) FROM big").await? == "3", "in a transaction");
    let error = client.query_drop("DELETE FROM big").await.err().context("a change")?.to_string();
    ensure!(error.contains("hidden by a temporary table"), "{error}");
    sql::run(&mut client, &["ALTER TABLE t RENAME TO other"]).await?;
    ensure!(sql::value(&mut client, "SELECT COUNT(*) FROM big").await? == "3", "rows");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_ends_with_the_server_of_its_tables() -> Result<()> {
    let config = ClusterConfig { shards: SHARDS, meta: 1, proxies: 1, ..ClusterConfig::default() };
    let mut cluster = Cluster::start(config).await?;
    let mut client = cluster.connect(0).await?;
    let made = [
        "CREATE DATABASE d",
        "CREATE TEMPORARY TABLE d.mine (a INT)",
        "INSERT INTO d.mine VALUES (7)",
    ];
    sql::run(&mut client, &made).await?;
    let home = sql::value(&mut client, "SELECT @@server_id FROM d.mine").await?.parse::<usize>()?;
    cluster.shards[home - 1].kill().await?;
    cluster.shards[home - 1].restart().await?;
    ensure!(client.query_drop("INSERT INTO d.mine VALUES (8)").await.is_err(), "it is gone");
    ensure!(client.query_drop("SELECT 1").await.is_err(), "the session goes on without its tables");
    Ok(())
}

/// The account has no privilege on the base table, and each statement tries to reach it by its temporary table's name.
#[tokio::test(flavor = "multi_thread")]
async fn no_statement_on_a_temporary_table_reaches_its_base_table() -> Result<()> {
    let config = ClusterConfig { shards: 2, meta: 1, proxies: 1, ..ClusterConfig::default() };
    let (cluster, server) = tokio::try_join!(Cluster::start(config), Server::start())?;
    let setup = [
        "CREATE DATABASE d",
        "CREATE DATABASE own",
        "CREATE TABLE d.t (id INT PRIMARY KEY) /*!999999 SHARD BY HASH (id) */",
        "INSERT INTO d.t VALUES (1), (2), (3), (4)",
        "CREATE TABLE own.base (id INT PRIMARY KEY)",
        "CREATE USER app@'%' IDENTIFIED BY 'secret'",
        "GRANT CREATE TEMPORARY TABLES ON d.* TO app@'%'",
        "GRANT ALL ON own.* TO app@'%'",
    ];
    let mut root = cluster.connect(0).await?;
    sql::run(&mut root, &setup).await?;
    sql::run(&mut server.connect().await?, &setup).await?;

    for statement in [
        "CREATE OR REPLACE TEMPORARY TABLE d.t (a INT, a INT)",
        "CREATE OR REPLACE TEMPORARY TABLE d.t (a INT, a INT) SELECT 1 AS b",
        "ALTER TABLE d.t RENAME t",
        "ALTER TABLE d.t ADD id INT, RENAME u",
        "RENAME TABLE d.t TO own.a",
        "RENAME TABLE d.t TO own.a, d.t TO own.b",
        "RENAME TABLE d.t TO own.a, own.a TO own.b",
        "CHECKSUM TABLE d.t",
        "CHECK TABLE d.t",
        "ALTER TABLE own.base RENAME d.planted",
    ] {
        let mut outcomes = Vec::new();
        for port in [cluster.proxies[0].port(), server.port()] {
            let options = OptsBuilder::default().ip_or_hostname("127.0.0.1").tcp_port(port);
            let options = options.prefer_socket(false).user(Some("app")).pass(Some("secret"));
            let mut app = sql::connect(options.db_name(Some("own"))).await?;
            sql::run(&mut app, &["CREATE TEMPORARY TABLE d.t (id INT)"]).await?;
            let mut outcome = Vec::new();
            for sql in [statement, "SELECT * FROM d.t", "DELETE FROM d.t", "SELECT * FROM t"] {
                outcome.push(sql::rows(&mut app, sql).await.ok());
            }
            outcomes.push(outcome);
        }
        ensure!(outcomes[0] == outcomes[1], "{statement}: {outcomes:?}");
        ensure!(sql::value(&mut root, "SELECT SUM(id) FROM d.t").await? == "10", "{statement}");
    }
    Ok(())
}
