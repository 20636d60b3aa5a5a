//! Commands that fail or are cancelled leave alone the data that they did not create.

use crate::operations::json;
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

#[tokio::test(flavor = "multi_thread")]
async fn an_overwrite_checks_outside_keys_and_stops_the_old_events() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let mut client = cluster.connect().await?;
    let setup = [
        "CREATE DATABASE d",
        "CREATE TABLE d.t (id INT PRIMARY KEY, v INT) SHARD BY HASH (id)",
        "INSERT INTO d.t VALUES (1, 100), (2, 100)",
    ];
    sql::run(&mut client, &setup).await?;
    let backup = json(&cluster, &["backup", "create"]).await?;
    let restore =
        ["restore", "start", backup["id"].as_str().unwrap_or_default(), "--overwrite", "--yes"];
    let later = [
        "ALTER TABLE d.t ADD iban INT, ADD UNIQUE (iban, id)",
        "CREATE DATABASE other",
        "CREATE TABLE other.fits (id INT PRIMARY KEY, c INT, FOREIGN KEY (c) REFERENCES d.t (id))",
        "CREATE TABLE other.newer (id INT PRIMARY KEY, c INT, FOREIGN KEY (c, id) REFERENCES d.t (iban, id))",
        "CREATE TABLE other.near (id INT PRIMARY KEY) SHARD BY HASH (id) COLOCATE (d.t)",
        "CREATE EVENT d.often ON SCHEDULE EVERY 1 SECOND DO UPDATE d.t SET v = v - 1",
    ];
    sql::run(&mut client, &later).await?;
    let definition = sql::rows(&mut client, "SHOW CREATE TABLE other.fits").await?;

    let refusal = format!("{:?}", json(&cluster, &restore).await);
    ensure!(
        refusal.contains("no existing table was dropped") && refusal.contains("newer_ibfk_1"),
        "{refusal}"
    );
    ensure!(sql::rows(&mut client, "SHOW TABLES FROM d").await? == [["t"]]);
    ensure!(
        sql::value(&mut client, "SELECT status FROM information_schema.events").await? == "ENABLED"
    );

    let batch = [
        "DROP TABLE other.newer",
        "DO GET_LOCK('batch', 0)",
        "CREATE EVENT d.batch ON SCHEDULE AT NOW() + INTERVAL 1 SECOND DO BEGIN DO GET_LOCK('batch', 600); DELETE FROM d.t; END",
    ];
    sql::run(&mut client, &batch).await?;
    wait::until("the batch runs", HANG, async || {
        ensure!(cluster.catalog().await?.event("d", "batch").is_none());
        Ok(())
    })
    .await?;
    let release = async {
        wait::until("the restore waits", HANG, async || {
            let shown = json(&cluster, &["restore", "status"]).await?.to_string();
            ensure!(shown.contains("waiting for event `d`.`batch`"), "{shown}");
            Ok(())
        })
        .await?;
        // As if an interrupted restore had begun to create it.
        let late = "CREATE TABLE d._shardline_restore_1_0_t (id INT PRIMARY KEY)";
        sql::run(&mut client, &[late, "DO RELEASE_LOCK('batch')"]).await
    };
    let (report, ()) = tokio::try_join!(json(&cluster, &restore), release)?;
    ensure!(report.to_string().contains("other.near is no longer colocated with d.t"), "{report}");
    ensure!(sql::rows(&mut client, "SHOW TABLES FROM d").await? == [["t"]]);
    ensure!(sql::value(&mut client, "SELECT SUM(v) FROM d.t").await? == "200");
    ensure!(sql::rows(&mut client, "SHOW CREATE TABLE other.fits").await? == definition);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mysql_overwrite_without_its_checks_raises_an_alarm() -> Result<()> {
    let server = shardline_tests::server::mysql_tool("mysqld")?.display().to_string();
    let options = ["--shards", "2", "--compute", "0", "--mariadbd", &server];
    let cluster = UpCluster::start(&options, None).await?;
    let (mut client, mut shard) = (cluster.connect().await?, cluster.connect_shard("s2").await?);
    let setup = [
        "CREATE DATABASE d",
        "CREATE TABLE d.t (id INT PRIMARY KEY, CONSTRAINT positive CHECK (id > 0))",
        "CREATE DATABASE other",
    ];
    sql::run(&mut client, &setup).await?;
    let mut backups = Vec::new();
    for database in ["d", "other"] {
        let backup = json(&cluster, &["backup", "create", "--database", database]).await?;
        backups.push(backup["id"].as_str().unwrap_or_default().to_owned());
    }
    let restore =
        async |id| json(&cluster, &["restore", "start", id, "--overwrite", "--yes"]).await;
    sql::run(&mut client, &["ALTER TABLE d.t DROP CHECK positive"]).await?;
    // A table that cannot be registered, and so is not replaced, takes the constraint's name.
    sql::run(&mut cluster.connect_shard("s1").await?, &["CREATE TABLE d.stray (other TEXT)"])
        .await?;
    sql::run(&mut shard, &["CREATE TABLE d.stray (n INT, CONSTRAINT positive CHECK (n > 0))"])
        .await?;
    let failure = format!("{:?}", restore(&backups[0]).await);
    ensure!(failure.contains("the rows are restored"), "{failure}");
    restore(&backups[1]).await?;
    wait::until("the alarm", HANG, async || {
        ensure!(json(&cluster, &["alarm", "list"]).await?.to_string().contains("did not finish"));
        Ok(())
    })
    .await?;

    for name in ["s1", "s2"] {
        sql::run(&mut cluster.connect_shard(name).await?, &["DROP TABLE d.stray"]).await?;
    }
    restore(&backups[0]).await?;
    ensure!(sql::rows(&mut client, "SHOW TABLES FROM d").await? == [["t"]]);
    ensure!(sql::error_of(&mut client, "INSERT INTO d.t VALUES (0)").await? == 3819);
    Ok(())
}
