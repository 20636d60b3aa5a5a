//! After a shard's loss of data is accepted, the other shards supply what they still have of it.

use super::standalone::{run, wait_until_recorded};
use anyhow::{Context, Result, ensure};
use mysql_async::prelude::Queryable;
use shardline_tests::{Cluster, ClusterConfig, sql, timing::HANG, wait};

#[tokio::test(flavor = "multi_thread")]
async fn definitions_return_and_moved_rows_are_saved() -> Result<()> {
    let config = ClusterConfig { shards: 2, meta: 1, proxies: 1, ..ClusterConfig::default() };
    let mut cluster = Cluster::start(config).await?;
    let api = cluster.serve_api(0).await?;
    let mut client = cluster.connect(0).await?;
    let rows = Vec::from_iter((0..40).map(|id| format!("({id}, 1234567.5)"))).join(",");
    let before = [
        "CREATE DATABASE d",
        "CREATE TABLE d.t (id INT PRIMARY KEY, f FLOAT) SHARD BY HASH (id)",
        "CREATE TABLE d.altered (id INT PRIMARY KEY)",
        &format!("INSERT INTO d.t VALUES {rows}"),
        "CREATE DATABASE m",
        "CREATE TABLE m.ledger (name CHAR(9) PRIMARY KEY) SINGLE ON s2",
        "INSERT INTO m.ledger VALUES ('last copy')",
        "CREATE TABLE m.gone (id INT)",
        "CREATE TABLE m.left_s2 (id INT PRIMARY KEY, f FLOAT) SINGLE ON s2",
        &format!("INSERT INTO m.left_s2 VALUES {rows}"),
        "CREATE FUNCTION d.fee() RETURNS INT DETERMINISTIC RETURN 1",
    ];
    sql::run(&mut client, &before).await?;
    super::data_check::wait_until_forgotten(&cluster).await?;
    cluster.shards[1].take_image()?;
    let after = [
        "ALTER TABLE m.left_s2 SHARD BY RANGE (id) \
         (VALUES LESS THAN (10) ON s1, VALUES LESS THAN (MAXVALUE) ON s2)",
        "RENAME TABLE m.ledger TO m.closed",
        "CREATE TABLE m.ledger (name CHAR(9) PRIMARY KEY) BROADCAST",
        "DROP TABLE m.gone",
        "DROP FUNCTION d.fee",
        "CREATE FUNCTION d.fee() RETURNS INT DETERMINISTIC RETURN 2",
        "ALTER TABLE d.altered ADD n INT",
        "CREATE DATABASE e",
        "CREATE TABLE e.t (id INT PRIMARY KEY, n INT) SHARD BY HASH (id)",
        "CREATE TRIGGER e.g BEFORE INSERT ON e.t FOR EACH ROW SET NEW.n = 77",
    ];
    sql::run(&mut client, &after).await?;
    run(&api, 0, "rebalance start --table d.t --slots 0-16383 --to s2 --yes").await?;
    let job = sql::value(&mut client, "SELECT MAX(id) FROM shardline.jobs").await?;
    run(&api, 0, &format!("rebalance pause {job}")).await?;
    wait_until_recorded(&cluster, 1).await?;

    cluster.shards[1].restore_image().await?;
    cluster.shards[1].restart().await?;
    let losses = run(&api, 0, "shard switchover s2 --force --yes").await?;
    ensure!(losses.contains("open moves") && losses.contains("RENAME TABLE m.ledger"), "{losses}");
    run(&api, 0, &format!("rebalance finish {job} --yes")).await?;
    run(&api, 0, "inspect data repair").await?;
    let journal = run(&api, 0, "shard journal -o json").await?;
    let path = journal.split([' ', '"']).find(|word| word.ends_with("moved-rows.sql"));
    let script = std::fs::read(path.context(journal.clone())?)?;
    let count = "SELECT COUNT(*) FROM d.t WHERE f = 1234567.5";
    ensure!(sql::value(&mut cluster.connect(0).await?, count).await? != "40");
    cluster.shards[1].connect().await?.query_drop(script).await?;
    run(&api, 0, "inspect data repair").await?;
    let mut client = cluster.connect(0).await?;
    ensure!(sql::value(&mut client, count).await? == "40");

    wait::until("the repair", HANG, || run(&api, 0, "inspect data show")).await?;
    ensure!(sql::rows(&mut client, "SELECT n FROM d.altered").await?.is_empty());
    ensure!(sql::value(&mut client, "SELECT COUNT(*) FROM m.left_s2").await? == "40");
    ensure!(sql::value(&mut client, "SELECT name FROM m.closed").await? == "last copy");
    let journal = run(&api, 0, "shard journal -o json").await?;
    let paths = journal.split([' ', '"']).filter(|word| word.ends_with("repaired-rows.sql"));
    let saved: String = paths.map(std::fs::read_to_string).collect::<Result<_, _>>()?;
    ensure!(saved.contains("`left_s2`"), "{saved}");
    sql::run(&mut client, &[format!("INSERT INTO e.t VALUES {rows}")]).await?;
    ensure!(sql::value(&mut client, "SELECT COUNT(*) FROM e.t WHERE n = 77").await? == "40");
    ensure!(sql::value(&mut cluster.shards[1].connect().await?, "SELECT d.fee()").await? == "2");
    Ok(())
}
