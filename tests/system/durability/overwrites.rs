//! Commands that fail or are cancelled leave alone the data that they did not create.

use anyhow::{Result, ensure};
use shardline_tests::{UpCluster, server::is_mysql, sql, timing::HANG, up::run_shardline, wait};

#[tokio::test(flavor = "multi_thread")]
async fn failed_commands_keep_existing_data() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "1"], None).await?;
    let dir = cluster.dir().display().to_string();
    let run = async |command: &str| {
        let output = run_shardline(command.split(' ').chain(["--dir", &dir])).await?;
        ensure!(output.status.success(), "{command}: {output:?}");
        Ok(())
    };
    let mut client = cluster.connect().await?;
    let setup = [
        "CREATE DATABASE d",
        "USE d",
        "CREATE TABLE t (id INT PRIMARY KEY, n INT) SHARD BY HASH (id)",
        "CREATE TRIGGER fill BEFORE INSERT ON t FOR EACH ROW SET NEW.n = 7",
    ];
    sql::run(&mut client, &setup).await?;
    if !is_mysql() {
        let mistyped =
            "CREATE OR REPLACE TRIGGER fill BEFORE INSERT ON t FOR EACH ROW SET NEW.m = 8";
        ensure!(sql::error_of(&mut client, mistyped).await? == 1054);
        ensure!(sql::value(&mut client, "INSERT INTO t (id) VALUES (1) RETURNING n").await? == "7");
        sql::run(&mut client, &[mistyped.replace("NEW.m", "NEW.n")]).await?;
    }

    // The shard has the name that the first replica of s1 would get.
    run("shard add s1-r1 --local").await?;
    let mut shard = cluster.connect_shard("s1-r1").await?;
    sql::run(&mut shard, &["INSERT INTO d.t VALUES (2, 2)"]).await?;
    run("shard add-replica s1 --local").await?;
    ensure!(run("shard add s1-r2 --local").await.is_err());
    run("shard remove-replica s1 s1-r2 --yes").await?;

    let failed = run("rebalance start --table d.t --slots 0-16383 --to s1-r1 --yes").await;
    ensure!(failed.is_err(), "the move ignored the row on its target");
    let job = sql::value(&mut client, "SELECT MAX(id) FROM shardline.jobs").await?;
    run(&format!("rebalance cancel {job} --yes")).await?;
    let query = format!("SELECT phase FROM shardline.jobs WHERE id = {job}");
    wait::until("the job is cancelled", HANG, || async {
        let phase = sql::value(&mut cluster.connect().await?, &query).await?;
        ensure!(phase == "cancelled", "{phase}");
        Ok(())
    })
    .await?;
    ensure!(sql::value(&mut shard, "SELECT id FROM d.t").await? == "2");
    Ok(())
}
