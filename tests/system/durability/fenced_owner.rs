//! No copy is erased, and none is made, on the word of a shard that has lost data.

use super::standalone::{run, wait_until_recorded};
use anyhow::{Context, Result, ensure};
use mysql_async::prelude::Queryable;
use shardline_tests::{
    Cluster, ClusterConfig, Server,
    import::{ImportCommand, Source},
    sql,
    timing::HANG,
    wait,
};

async fn start() -> Result<Cluster> {
    Cluster::start(ClusterConfig { shards: 2, meta: 1, proxies: 1, ..Default::default() }).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_purge_stops_when_the_owner_is_lost() -> Result<()> {
    let mut cluster = start().await?;
    let api = cluster.serve_api(0).await?;
    let mut client = cluster.connect(0).await?;
    let setup = [
        "CREATE DATABASE d",
        "CREATE TABLE d.t (id INT PRIMARY KEY) SHARD BY RANGE (id) \
         (VALUES LESS THAN (10) ON s1, VALUES LESS THAN (MAXVALUE) ON s2)",
        "INSERT INTO d.t VALUES (1), (2), (3)",
    ];
    sql::run(&mut client, &setup).await?;
    cluster.shards[1].take_image()?;
    run(&api, 0, "rebalance start --table d.t --range 0..10 --to s2 --yes").await?;
    let job = sql::value(&mut client, "SELECT MAX(id) FROM shardline.jobs").await?;
    run(&api, 0, &format!("rebalance pause {job}")).await?;
    wait_until_recorded(&cluster, 1).await?;

    let mut source = cluster.shards[0].connect().await?;
    sql::run(&mut source, &["BEGIN", "SELECT id FROM d.t FOR UPDATE"]).await?;
    let deletes = async || {
        let status = "SHOW GLOBAL STATUS LIKE 'Com_delete'";
        sql::rows(&mut cluster.shards[0].connect().await?, status).await
    };
    let before = deletes().await?;
    run(&api, 0, &format!("rebalance finish {job} --yes --no-wait")).await?;
    wait::until("the purge has begun", HANG, async || {
        ensure!(deletes().await? != before);
        Ok(())
    })
    .await?;
    cluster.shards[1].restore_image().await?;
    sql::run(&mut source, &["COMMIT"]).await?;
    cluster.shards[1].restart().await?;
    wait::until("the fence", HANG, async || {
        ensure!(run(&api, 0, "shard journal").await?.contains("is fenced"));
        Ok(())
    })
    .await?;
    ensure!(sql::value(&mut source, "SELECT COUNT(*) FROM d.t FOR UPDATE").await? == "3");

    run(&api, 0, "shard switchover s2 --force --yes").await?;
    let script = wait::until("the copies are saved", HANG, async || {
        let journal = run(&api, 0, "shard journal -o json").await?;
        let path = journal.split([' ', '"']).find(|word| word.ends_with("moved-rows.sql"));
        Ok(std::fs::read(path.context("no file")?)?)
    })
    .await?;
    let mut owner = cluster.shards[1].connect().await?;
    owner.query_drop(script).await?;
    wait::until("the repair", HANG, || run(&api, 0, "inspect data repair")).await?;
    ensure!(sql::value(&mut owner, "SELECT COUNT(*) FROM d.t").await? == "3");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn shards_are_neither_added_nor_removed() -> Result<()> {
    let mut cluster = start().await?;
    let api = cluster.serve_api(0).await?;
    let mut client = cluster.connect(0).await?;
    sql::run(
        &mut client,
        &["CREATE DATABASE d", "CREATE TABLE d.b (id INT PRIMARY KEY) BROADCAST"],
    )
    .await?;
    run(&api, 0, "shard drain s2 --until finished --yes").await?;
    cluster.shards[0].take_image()?;
    sql::run(&mut client, &["INSERT INTO d.b VALUES (7)"]).await?;
    super::data_check::wait_until_forgotten(&cluster).await?;
    wait_until_recorded(&cluster, 0).await?;
    cluster.shards[0].restore_image().await?;
    cluster.shards[0].restart().await?;

    let server = Server::start_in_group(Default::default(), 19).await?;
    for command in
        ["shard remove s2 --yes", &format!("shard add s3 --primary 127.0.0.1:{}", server.port())]
    {
        ensure!(run(&api, 5, command).await?.contains("s1 may lack data"), "{command}");
    }
    run(&api, 0, "shard switchover s1 --force --yes").await?;
    wait::until("the removal", HANG, || run(&api, 0, "shard remove s2 --yes")).await?;
    ensure!(sql::value(&mut cluster.connect(0).await?, "SELECT id FROM d.b").await? == "7");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cluster_binlog_does_not_reuse_positions() -> Result<()> {
    let mut cluster = start().await?;
    let api = cluster.serve_api(0).await?;
    let mut client = cluster.connect(0).await?;
    sql::run(
        &mut client,
        &["CREATE DATABASE d", "CREATE TABLE d.t (id INT PRIMARY KEY) SINGLE ON s1"],
    )
    .await?;
    run(&api, 0, "cdc enable --shard s1").await?;
    let source = Source::start("shop").await?;
    source.run(&["CREATE DATABASE shop", "CREATE TABLE shop.t (id INT PRIMARY KEY)"]).await?;
    let import = ImportCommand(api.clone());
    import.ends_with(0, &format!("start {} --yes", source.arguments("shop"))).await?;
    import.ends_with(0, "cutover 1 --old-server unchanged --yes").await?;
    cluster.shards[0].take_image()?;
    sql::run(&mut client, &["INSERT INTO d.t VALUES (1)"]).await?;
    // The merger keeps writing, so the recorded position never equals the current one for long.
    for _ in 0..2 {
        let recorded = async || {
            let catalog = cluster.catalog().await?;
            let record = catalog.records.get("server_history").and_then(|it| it.values().next());
            anyhow::Ok(record.map(|it| it.version))
        };
        let before = recorded().await?;
        wait::until("a later position", HANG, async || {
            ensure!(recorded().await? > before);
            Ok(())
        })
        .await?;
    }
    cluster.shards[0].restore_image().await?;
    cluster.shards[0].restart().await?;
    run(&api, 0, "shard switchover s1 --force --yes").await?;
    wait::until("the binlog stops", HANG, async || {
        let status = shardline_tests::up::run_shardline(
            ["cdc".into(), "status".into()].into_iter().chain(api.clone()),
        )
        .await?;
        ensure!(String::from_utf8(status.stdout)?.contains("s1 has lost commits"));
        Ok(())
    })
    .await?;
    ensure!(cluster.catalog().await?.records.contains_key("stopped-binlog"));
    ensure!(import.json("status 1").await?["problem"].to_string().contains("gets no more changes"));
    import.ends_with(5, "rollback 1 --yes").await?;
    import.ends_with(0, "finish 1 --yes").await?;
    run(&api, 0, "cdc disable --yes").await?;
    run(&api, 0, "cdc enable").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn broadcast_copies_are_not_purged_for_one_that_lacks_rows() -> Result<()> {
    let mut cluster = start().await?;
    let api = cluster.serve_api(0).await?;
    let mut client = cluster.connect(0).await?;
    let setup = [
        "CREATE DATABASE d",
        "CREATE TABLE d.b (id INT PRIMARY KEY) BROADCAST",
        "CREATE TABLE d.t (id INT PRIMARY KEY) SINGLE ON s1",
        "INSERT INTO d.b VALUES (7)",
        "INSERT INTO d.t VALUES (7)",
        "ALTER TABLE d.t BROADCAST ASYNC",
    ];
    sql::run(&mut client, &setup).await?;
    let job = sql::value(&mut client, "SELECT MAX(id) FROM shardline.jobs").await?;
    wait::until("the cutover", HANG, async || {
        let shown = sql::rows(&mut cluster.connect(0).await?, "SHOW CREATE TABLE d.t").await?;
        ensure!(shown[0][1].contains("BROADCAST"));
        Ok(())
    })
    .await?;
    let loss = ["SET sql_log_bin = 0", "DELETE FROM d.b", "DELETE FROM d.t"];
    sql::run(&mut cluster.shards[0].connect().await?, &loss).await?;

    let reshard = format!("{:?}", sql::run(&mut client, &["ALTER TABLE d.b SINGLE ON s1"]).await);
    let rollback = format!("{:?}", run(&api, 1, &format!("rebalance rollback {job} --yes")).await?);
    ensure!(
        reshard.contains("is missing") && rollback.contains("is missing"),
        "{reshard}\n{rollback}"
    );
    ensure!(
        sql::value(&mut cluster.shards[1].connect().await?, "SELECT b.id + t.id FROM d.b, d.t")
            .await?
            == "14"
    );
    Ok(())
}
