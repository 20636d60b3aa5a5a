//! DDL on an import's source whose result depends on that server or its session.

use anyhow::{Result, ensure};
use shardline_tests::{
    UpCluster,
    import::{ImportCommand, Source},
    server, sql,
};

const TABLES: [&str; 6] = ["zoned", "computed", "emptied", "rejected", "latin", "hidden"];

#[tokio::test(flavor = "multi_thread")]
async fn the_copy_gets_the_same_result_without_a_repair() -> Result<()> {
    let is_mariadb = !server::is_mysql();
    let options = ["--lower-case-table-names=1", "--binlog-alter-two-phase=1"].map(str::to_owned);
    let options = if is_mariadb { options.to_vec() } else { Vec::new() };
    let source = Source::start_of(server::programs()?, "d", 500, options).await?;
    let mut old = source.server.connect().await?;
    sql::run(&mut old, &["CREATE DATABASE IF NOT EXISTS d", "USE d", "SET time_zone = '+08:00'"])
        .await?;
    for table in TABLES {
        let create = format!(
            "CREATE TABLE {table} (id INT PRIMARY KEY, name CHAR(9) UNIQUE, at TIMESTAMP NULL)"
        );
        let insert = format!("INSERT INTO {table} VALUES (1, 'abcdef', '2020-01-01 02:00')");
        sql::run(&mut old, &[create, insert]).await?;
    }
    let cluster = UpCluster::start(&["--shards", "1", "--compute", "0"], None).await?;
    let import = ImportCommand::of(&cluster);
    import.ends_with(0, &format!("start {} --follow-only --yes", source.arguments("d"))).await?;

    sql::error_of(&mut old, "ALTER TABLE rejected MODIFY name CHAR(2)").await?;
    let changes = [
        "ALTER TABLE zoned MODIFY at DATETIME",
        "ALTER TABLE computed ADD day DATE AS (DATE(at)) STORED",
        if is_mariadb { "TRUNCATE D.Emptied" } else { "TRUNCATE emptied" },
        "ALTER TABLE hidden ADD secret INT INVISIBLE",
        "SET NAMES latin1",
        "ALTER TABLE latin ADD sign CHAR(3) DEFAULT 'é'",
        "SET NAMES utf8mb4",
        "SET binlog_format = MIXED",
        "CREATE TEMPORARY TABLE rejected (id INT)",
        "TRUNCATE rejected",
        "DROP TEMPORARY TABLE rejected",
    ];
    sql::run(&mut old, &changes).await?;
    let view = import.json("verify 1").await?;
    ensure!(view["verification"]["differing"] == 0, "{view}");

    let mut shard = cluster.connect_shard("s1").await?;
    sql::run(&mut shard, &["USE d", "SET time_zone = '+08:00'"]).await?;
    for query in TABLES.map(|table| format!("SELECT * FROM {table}")) {
        ensure!(
            sql::rows(&mut shard, &query).await? == sql::rows(&mut old, &query).await?,
            "{query}"
        );
    }

    // No row shows these differences.
    sql::run(
        &mut shard,
        &["ALTER TABLE zoned DROP KEY name", "ALTER TABLE latin ALTER name SET DEFAULT 'x'"],
    )
    .await?;
    let view = import.json("verify 1 --repair").await?;
    ensure!(view["verification"]["repaired"] == 2, "{view}");
    Ok(())
}
