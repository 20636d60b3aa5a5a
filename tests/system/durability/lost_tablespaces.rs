//! No copy is deleted while the one that stays has lost its tablespace file.

use crate::operations::{ends_with, json};
use anyhow::{Context, Result, ensure};
use shardline_backup::archive::restore::RecoveryPlan;
use shardline_tests::{UpCluster, sql, timing::HANG, wait};
use std::fs;

/// Starts a cluster with the sharded tables `d.t` and `d.u`, and the broadcast table `d.b`.
async fn start(arguments: &[&str]) -> Result<UpCluster> {
    let cluster = UpCluster::start(&[arguments, &["--compute", "0"]].concat(), None).await?;
    let mut client = cluster.connect().await?;
    sql::run(&mut client, &["CREATE DATABASE d"]).await?;
    let rows = Vec::from_iter((0..100).map(|id| format!("({id}, 1)"))).join(",");
    for (name, kind) in
        [("t", "SHARD BY HASH (id)"), ("u", "SHARD BY HASH (id)"), ("b", "BROADCAST")]
    {
        let create = format!("CREATE TABLE d.{name} (id INT PRIMARY KEY, v INT) {kind}");
        sql::run(&mut client, &[create, format!("INSERT INTO d.{name} VALUES {rows}")]).await?;
    }
    Ok(cluster)
}

async fn lose(cluster: &mut UpCluster, files: &[(&str, &str)]) -> Result<()> {
    cluster.stop().await?;
    for (server, file) in files {
        fs::remove_file(cluster.dir().join(format!("shards/{server}/data/d/{file}")))?;
    }
    cluster.restart(&[]).await
}

fn is_saved(cluster: &UpCluster, file: &str) -> Result<bool> {
    let mut entries = fs::read_dir(cluster.dir().join("saved"))?.flatten();
    Ok(entries.any(|it| it.path().join("data/d").join(file).exists()))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_keeps_its_other_copy() -> Result<()> {
    let mut cluster = start(&["--shards", "2"]).await?;
    let mut client = cluster.connect().await?;
    let count = "SELECT COUNT(*) FROM d.t";
    let rows = sql::value(&mut cluster.connect_shard("s2").await?, count).await?;
    let newest = "SELECT MAX(id) FROM shardline.jobs";
    sql::run(&mut client, &["ALTER TABLE d.u MODIFY v BIGINT ASYNC"]).await?;
    let alter = sql::value(&mut client, newest).await?;
    ends_with(&cluster, 0, &["job", "wait", &alter]).await?;
    let start = "rebalance start --table d.t --slots 8192-16383 --to s1 --yes";
    ends_with(&cluster, 0, &Vec::from_iter(start.split(' '))).await?;
    let moved = sql::value(&mut client, newest).await?;

    lose(&mut cluster, &[("s1", "t.ibd"), ("s1", "u.ibd")]).await?;
    for job in [moved, alter] {
        let refusal = json(&cluster, &["rebalance", "finish", &job, "--yes"]).await.err();
        ensure!(format!("{refusal:?}").contains("may be the last"), "{refusal:?}");
    }
    ensure!(sql::value(&mut cluster.connect_shard("s2").await?, count).await? == rows);
    let old = "SELECT COUNT(*) FROM information_schema.tables WHERE table_name LIKE 'shadow%old'";
    ensure!(sql::value(&mut cluster.connect_shard("s1").await?, old).await? == "1");
    Ok(())
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_removed_replica_is_saved() -> Result<()> {
        let mut cluster = start(&["--shards", "1", "--replicas", "1"]).await?;
        lose(&mut cluster, &[("s1", "t.ibd")]).await?;
        json(&cluster, &["shard", "remove-replica", "s1", "s1-r1", "--yes"]).await?;
        ensure!(is_saved(&cluster, "t.ibd")?);
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_removed_shard_is_saved() -> Result<()> {
        let mut cluster = start(&["--shards", "2"]).await?;
        json(&cluster, &["shard", "drain", "s2", "--until", "finished", "--yes"]).await?;
        lose(&mut cluster, &[("s1", "b.ibd")]).await?;
        json(&cluster, &["shard", "remove", "s2", "--yes"]).await?;
        ensure!(is_saved(&cluster, "b.ibd")?);
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_archive_dumps_a_server_that_has_the_table() -> Result<()> {
        recover_without(&[("s1-r1", "b.ibd"), ("s1-r1", "b.frm")], &[]).await?;
        recover_without(&[("s1-r1", "b.ibd")], &["--files"]).await
    }

    async fn recover_without(files: &[(&str, &str)], options: &[&str]) -> Result<()> {
        let mut cluster = start(&["--shards", "1", "--replicas", "1"]).await?;
        let count = "SELECT COUNT(*) FROM d.b";
        wait::until("the replica has the rows", HANG, async || {
            ensure!(sql::value(&mut cluster.connect_shard("s1-r1").await?, count).await? == "100");
            Ok(())
        })
        .await?;
        lose(&mut cluster, files).await?;
        json(&cluster, &[&["backup", "archive", "set"], options].concat()).await?;
        let archive = cluster.dir().join("backups/archive");
        wait::until("there is a dump", HANG, async || Ok(RecoveryPlan::find(&archive, None)?))
            .await?;
        let recovered =
            UpCluster::start(&["--archive", archive.to_str().context("a path")?], None).await?;
        ensure!(sql::value(&mut recovered.connect().await?, count).await? == "100");
        Ok(())
    }
}
