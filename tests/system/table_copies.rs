//! Tests what a client learns when a statement needs a whole table on the compute node.

use anyhow::{Result, ensure};
use mysql_async::prelude::Queryable;
use shardline_tests::{Cluster, ClusterConfig, sql};

#[tokio::test(flavor = "multi_thread")]
async fn copying_a_large_table_is_a_warning() -> Result<()> {
    let config = ClusterConfig { shards: 2, meta: 1, proxies: 1, ..ClusterConfig::default() };
    let cluster = Cluster::start(config).await?;
    let mut client = cluster.connect(0).await?;
    let table = "CREATE TABLE d.t (id INT PRIMARY KEY) SHARD BY HASH (id)";
    sql::run(&mut client, &["CREATE DATABASE d", table]).await?;
    for ids in Vec::from_iter(0..100_000).chunks(20_000) {
        let values = Vec::from_iter(ids.iter().map(|id| format!("({id})"))).join(",");
        client.query_drop(format!("INSERT INTO d.t VALUES {values}")).await?;
    }
    let ranks = "SELECT MAX(r) FROM (SELECT RANK() OVER (ORDER BY id) r FROM d.t";
    ensure!(sql::value(&mut client, &format!("{ranks}) x")).await? == "100000");
    ensure!(client.get_warnings() == 1);
    let warnings = sql::rows(&mut client, "SHOW WARNINGS").await?.concat();
    ensure!(
        warnings[1] == "9110" && warnings[2].contains("100000 rows of table 't'"),
        "{warnings:?}"
    );
    ensure!(sql::value(&mut client, &format!("{ranks} WHERE id < 5) x")).await? == "5");
    ensure!(client.get_warnings() == 0);
    let counted = "SELECT statement FROM shardline.top_sql WHERE table_copies = 1";
    let counted = sql::rows(&mut client, counted).await?.concat();
    ensure!(matches!(&counted[..], [text] if !text.contains("WHERE")), "{counted:?}");
    Ok(())
}

/// Values that differ after the prefix conflict too, so the keys of the new rows do not find them.
#[tokio::test(flavor = "multi_thread")]
async fn an_upsert_finds_conflicts_in_a_prefix_key() -> Result<()> {
    let config = ClusterConfig { shards: 2, meta: 1, proxies: 1, ..ClusterConfig::default() };
    let cluster = Cluster::start(config).await?;
    let mut client = cluster.connect(0).await?;
    let statements = [
        "CREATE DATABASE d",
        "CREATE TABLE d.s (id INT PRIMARY KEY, name VARCHAR(9)) SHARD BY HASH (id)",
        "CREATE TABLE d.t (id INT PRIMARY KEY, name VARCHAR(9), n INT, UNIQUE (name(2))) BROADCAST",
        "INSERT INTO d.s VALUES (2, 'abx'), (3, 'aby'), (4, 'abz')",
        "INSERT INTO d.t VALUES (1, 'abc', 0)",
        "INSERT INTO d.t SELECT id, name, 0 FROM d.s ON DUPLICATE KEY UPDATE n = n + 1",
    ];
    sql::run(&mut client, &statements).await?;
    ensure!(sql::rows(&mut client, "SELECT * FROM d.t").await? == [["1", "abc", "3"]]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_global_prefix_key_pads_fixed_length_values() -> Result<()> {
    let config = ClusterConfig { shards: 2, meta: 1, proxies: 1, ..ClusterConfig::default() };
    let cluster = Cluster::start(config).await?;
    let mut client = cluster.connect(0).await?;
    let no_pad =
        if shardline_tests::server::is_mysql() { "utf8mb4_0900_bin" } else { "utf8mb4_nopad_bin" };
    sql::run(&mut client, &["CREATE DATABASE d"]).await?;
    for (kind, first, equal, other) in [
        ("BINARY(8)".to_owned(), "'ab'", "x'616200'", "'ab '"),
        (format!("CHAR(8) COLLATE {no_pad}"), "'ab'", "'ab  x'", "'ab x'"),
        (format!("CHAR(8) COLLATE {no_pad}"), "'ab  x'", "'ab'", "'ab x'"),
    ] {
        let setup = [
            format!(
                "CREATE TABLE d.t (id INT PRIMARY KEY, v {kind}, UNIQUE (v(4))) SHARD BY HASH (id)"
            ),
            format!("INSERT INTO d.t VALUES (1, {first}), (2, {other})"),
        ];
        sql::run(&mut client, &setup).await?;
        for write in [
            format!("INSERT INTO d.t VALUES (3, {equal})"),
            format!("UPDATE d.t SET v = {equal} WHERE id = 2"),
        ] {
            let error = sql::run(&mut client, &[&write]).await.err().map(|it| format!("{it:#}"));
            ensure!(error.as_ref().is_some_and(|it| it.contains("1062")), "{write}: {error:?}");
        }
        let upsert = format!("INSERT INTO d.t VALUES (3, {equal}) ON DUPLICATE KEY UPDATE id = 9");
        sql::run(&mut client, &[upsert]).await?;
        assert_eq!(
            sql::rows(&mut client, "SELECT id FROM d.t ORDER BY 1").await?,
            [["2"], ["9"]],
            "{kind}"
        );
        sql::run(&mut client, &["DELETE FROM d.t WHERE id > 0", "DROP TABLE d.t"]).await?;
    }
    Ok(())
}
