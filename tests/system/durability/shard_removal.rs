//! A drained shard is not removed while it has the only copy of anything.

use crate::operations::ends_with;
use anyhow::{Result, ensure};
use shardline_tests::{UpCluster, sql, timing::HANG, wait};

#[tokio::test(flavor = "multi_thread")]
async fn a_shard_with_a_last_copy_is_not_removed() -> Result<()> {
    let no_recovery = [("SHARDLINE_FAULTS", "resolve.scan=error")];
    let cluster = UpCluster::start_with(&["--shards", "2"], None, &no_recovery).await?;
    ends_with(&cluster, 0, &["table", "retention", "--free-percent-min", "0"]).await?;
    let create = [
        "CREATE DATABASE d",
        "CREATE TABLE d.t (id INT PRIMARY KEY) SHARD BY HASH (id)",
        "INSERT INTO d.t VALUES (1), (2), (3), (4), (5), (6)",
        "DROP TABLE d.t",
    ];
    let mut client = cluster.connect().await?;
    sql::run(&mut client, &create).await?;
    let (drain, remove) = (
        ["shard", "drain", "s2", "--until", "finished", "--yes"],
        ["shard", "remove", "s2", "--yes"],
    );
    let dry_run = ["shard", "remove", "s2", "--dry-run"];
    ensure!(
        ends_with(&cluster, 5, &["shard", "remove", "s1", "--dry-run"])
            .await?
            .contains("drain it first")
    );
    ends_with(&cluster, 0, &drain).await?;
    ensure!(ends_with(&cluster, 5, &dry_run).await?.contains("recycle bin: d.t"));
    ensure!(ends_with(&cluster, 5, &remove).await?.contains("recycle bin: d.t"));
    ends_with(&cluster, 0, &["table", "undrop", "d.t"]).await?;
    ends_with(&cluster, 0, &drain).await?;

    let (mut first, mut second) =
        (cluster.connect_shard("s1").await?, cluster.connect_shard("s2").await?);
    sql::run(&mut second, &["CREATE TABLE d.direct (id INT)", "INSERT INTO d.direct VALUES (1)"])
        .await?;
    ensure!(ends_with(&cluster, 5, &remove).await?.contains("unregistered tables: d.direct"));
    sql::run(&mut second, &["DELETE FROM d.direct", "INSERT INTO d.t VALUES (7)"]).await?;
    ensure!(ends_with(&cluster, 5, &remove).await?.contains("misplaced rows of these tables: d.t"));
    sql::run(&mut second, &["DELETE FROM d.t"]).await?;

    sql::run(&mut first, &["INSERT INTO _shardline.branch VALUES ('x', 1, 2, '', 0, '', NOW())"])
        .await?;
    ensure!(ends_with(&cluster, 5, &remove).await?.contains("unfinished transactions"));
    sql::run(&mut first, &["DELETE FROM _shardline.branch"]).await?;
    ends_with(&cluster, 0, &dry_run).await?;
    ends_with(&cluster, 0, &remove).await?;
    ensure!(sql::value(&mut client, "SELECT SUM(id) FROM d.t").await? == "21");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drain_and_a_reshard_stop_at_misplaced_rows() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let mut client = cluster.connect().await?;
    let create = [
        "CREATE DATABASE d",
        "CREATE TABLE d.t (id INT PRIMARY KEY) SHARD BY RANGE (id) \
         (VALUES LESS THAN (10) ON s1, VALUES LESS THAN MAXVALUE ON s2)",
        "INSERT INTO d.t VALUES (1), (11)",
    ];
    sql::run(&mut client, &create).await?;
    let mut second = cluster.connect_shard("s2").await?;
    sql::run(&mut second, &["INSERT INTO d.t VALUES (2)"]).await?;
    let total = "SELECT SUM(id) FROM d.t";

    let refused = sql::run(&mut client, &["ALTER TABLE d.t SINGLE ON s1"]).await;
    ensure!(format!("{refused:?}").contains("misplaced_rows"), "{refused:?}");
    wait::until("the reshard is cancelled", HANG, async || {
        ensure!(cluster.catalog().await?.reshards.is_empty());
        Ok(())
    })
    .await?;
    let drain = ["shard", "drain", "s2", "--until", "finished", "--yes"];
    ensure!(ends_with(&cluster, 1, &drain).await?.contains("misplaced_rows"));
    ensure!(sql::value(&mut client, total).await? == "14");

    sql::run(&mut second, &["DELETE FROM d.t WHERE id = 2"]).await?;
    ends_with(&cluster, 0, &["rebalance", "resume", "4"]).await?;
    ends_with(&cluster, 0, &["job", "wait", "4"]).await?;
    ensure!(sql::value(&mut client, total).await? == "12");
    ensure!(sql::value(&mut second, "SELECT COUNT(*) FROM d.t").await? == "0");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_sequences_move_off_a_drained_shard_and_repeat_no_value() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "3", "--compute", "0"], None).await?;
    let (mut client, mut taker) = (cluster.connect().await?, cluster.connect().await?);
    let create = [
        "CREATE DATABASE d",
        "USE d",
        "CREATE SEQUENCE busy NOCACHE",
        "CREATE SEQUENCE idle NOCACHE START WITH 50 INCREMENT BY -5 MINVALUE 1 MAXVALUE 50",
        "CREATE SEQUENCE spent MAXVALUE 2",
        "DO NEXTVAL(idle), NEXTVAL(spent), NEXTVAL(spent)",
        "ALTER TABLE idle SINGLE ON s3",
        "DO NEXTVAL(idle)",
        "ALTER TABLE idle SINGLE ON s1",
    ];
    sql::run(&mut client, &create).await?;

    let is_over = std::sync::atomic::AtomicBool::new(false);
    let remove = async {
        let drain = ["shard", "drain", "s1", "--until", "finished", "--yes"];
        ends_with(&cluster, 0, &drain).await?;
        ends_with(&cluster, 0, &["shard", "remove", "s1", "--yes"]).await?;
        is_over.store(true, std::sync::atomic::Ordering::Relaxed);
        anyhow::Ok(())
    };
    let take = async {
        let mut last = 0;
        for _ in (0..10_000_000).take_while(|_| !is_over.load(std::sync::atomic::Ordering::Relaxed))
        {
            let next: u64 = sql::value(&mut taker, "SELECT NEXTVAL(d.busy)").await?.parse()?;
            ensure!(next > last, "{next} after {last}");
            last = next;
        }
        Ok(())
    };
    tokio::try_join!(remove, take)?;

    assert_eq!(
        sql::rows(&mut client, "SELECT NEXTVAL(idle), NEXTVAL(busy) > 1").await?,
        [["40", "1"]]
    );
    assert_eq!(sql::error_of(&mut client, "SELECT NEXTVAL(spent)").await?, 4084);
    Ok(())
}
