//! A replica is erased only once the one that was rebuilt before it has caught up, and its saved
//! data directory is a way back.

use crate::operations::ends_with;
use anyhow::{Context, Result, ensure};
use shardline_tests::{UpCluster, server::is_mysql, sql, timing::HANG, wait};
use std::fs;

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_replica_that_received_the_mark_of_another_rebuild_is_saved() -> Result<()> {
        let mut cluster =
            UpCluster::start(&["--shards", "1", "--replicas", "1", "--compute", "0"], None).await?;
        let mut replica = cluster.connect_shard("s1-r1").await?;
        let mark: &[&str] = if is_mysql() {
            &[
                "SET GLOBAL super_read_only = OFF",
                "SET gtid_next = 'ffffffff-ffff-ffff-ffff-ffffffffffff:1'",
            ]
        } else {
            &["SET gtid_domain_id = 4294967294"]
        };
        cluster.process().freeze()?;
        sql::run(&mut replica, &[mark, &["CREATE DATABASE only_here"]].concat()).await?;
        cluster.process().thaw()?;
        wait::until("its data is saved", HANG, async || {
            let mut saved = fs::read_dir(cluster.dir().join("saved"))?.flatten();
            ensure!(saved.any(|it| it.path().join("data/only_here").exists()));
            Ok(())
        })
        .await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn two_broken_replicas_are_never_both_incomplete() -> Result<()> {
        let mut cluster =
            UpCluster::start(&["--shards", "1", "--replicas", "2", "--compute", "0"], None).await?;
        let mut client = cluster.connect().await?;
        sql::run(&mut client, &["CREATE DATABASE d", "CREATE TABLE d.t (id INT PRIMARY KEY)"])
            .await?;
        // A replay of the binlog spends three seconds here.
        let slow = ["SET binlog_format = STATEMENT", "INSERT INTO d.t VALUES (SLEEP(3))"];
        sql::run(&mut cluster.connect_shard("s1").await?, &slow).await?;
        let ids = async |name: &str| {
            let query = "SELECT GROUP_CONCAT(id ORDER BY id) FROM d.t";
            sql::value(&mut cluster.connect_shard(name).await?, query).await
        };
        for name in ["s1-r1", "s1-r2"] {
            wait::until("the row", HANG, async || {
                ensure!(ids(name).await? == "0");
                Ok(())
            })
            .await?;
            let unlogged = ["SET sql_log_bin = 0", "INSERT INTO d.t VALUES (1), (9)"];
            sql::run(&mut cluster.connect_shard(name).await?, &unlogged).await?;
        }

        sql::run(&mut client, &["INSERT INTO d.t VALUES (1)"]).await?;
        wait::until("both are rebuilt", HANG, async || {
            let mut seen = Vec::new();
            // One may catch up, and the other be erased, between two reads.
            for name in ["s1-r1", "s1-r2", "s1-r1"] {
                seen.push(ids(name).await.unwrap_or_default());
            }
            assert!(seen.iter().any(|it| it.starts_with('0')), "no replica has the first row");
            ensure!(seen == ["0,1"; 3], "{seen:?}");
            Ok(())
        })
        .await?;

        cluster.stop().await?;
        let root = cluster.dir().to_owned();
        let mut entries =
            Vec::from_iter(fs::read_dir(root.join("saved"))?.flatten().map(|it| it.path()));
        entries.sort();
        for name in ["s1", "s1-r1", "s1-r2"] {
            fs::remove_dir_all(root.join(format!("shards/{name}/data")))?;
        }
        fs::rename(
            entries.first().context("nothing was saved")?.join("data"),
            root.join("shards/s1-r1/data"),
        )?;
        let expired = root.join("saved/s1.saved-at-1");
        fs::create_dir(&expired)?;
        cluster.restart(&[]).await?;
        let force = ["shard", "switchover", "s1", "--force", "--yes", "--to", "s1-r1"];
        ensure!(ends_with(&cluster, 5, &force).await?.contains("Duplicate entry"));
        ensure!(expired.exists());
        let repair = ["SET sql_log_bin = 0", "DELETE FROM d.t WHERE id > 0"];
        sql::run(&mut cluster.connect_shard("s1-r1").await?, &repair).await?;
        ends_with(&cluster, 0, &force).await?;
        wait::until("the shard serves", HANG, async || {
            let rows = sql::rows(&mut cluster.connect().await?, "SELECT id FROM d.t").await?;
            ensure!(rows.concat() == ["0", "1"] && !expired.exists(), "{rows:?}");
            Ok(())
        })
        .await
    }
}
