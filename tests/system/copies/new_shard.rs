//! Sends the hostile database's schema and broadcast table through `shard add`.

use super::hostile::Hostile;
use crate::operations::ends_with;
use anyhow::{Result, ensure};
use shardline_tests::{UpCluster, sql};
use std::sync::atomic::{AtomicBool, Ordering};

#[tokio::test(flavor = "multi_thread")]
async fn a_new_shard_has_the_same_definitions() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let mut hostile = Hostile::create(&cluster.options(), &[]).await?;
    ends_with(&cluster, 0, &["shard", "add", "s3", "--local"]).await?;
    hostile.write(&cluster.options()).await?;
    hostile.assert_stale_views_recover(&cluster.options()).await?;
    hostile
        .assert_same_shards(cluster.connect_shard("s1").await?, cluster.connect_shard("s3").await?)
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_shard_misses_no_concurrent_schema_change() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "1", "--compute", "0"], None).await?;
    let mut client = cluster.connect().await?;
    let setup = [
        "CREATE DATABASE d",
        "CREATE TABLE d.t (id INT PRIMARY KEY)",
        "CREATE TABLE d.b (id INT PRIMARY KEY) BROADCAST",
    ];
    sql::run(&mut client, &setup).await?;
    let is_over = AtomicBool::new(false);
    let add = async {
        // It is refused while a schema change is active.
        for _ in 0..50 {
            if ends_with(&cluster, 0, &["shard", "add", "s2", "--local"]).await.is_ok() {
                break;
            }
        }
        is_over.store(true, Ordering::Relaxed);
        Ok(())
    };
    let change = async {
        for number in (0..1_000).take_while(|_| !is_over.load(Ordering::Relaxed)) {
            let begun = std::time::Instant::now();
            sql::run(
                &mut client,
                &[format!("ALTER TABLE d.t ADD CONSTRAINT c{number} CHECK (id > 0)")],
            )
            .await?;
            tokio::time::sleep(begun.elapsed()).await;
        }
        anyhow::Ok(())
    };
    tokio::try_join!(add, change)?;
    ensure!(cluster.catalog().await?.apart.is_empty(), "the shard is still joining");
    let show = async |shard| {
        sql::rows(&mut cluster.connect_shard(shard).await?, "SHOW CREATE TABLE d.t").await
    };
    assert_eq!(show("s1").await?, show("s2").await?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_shard_gets_a_view_that_needs_its_own_collation() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "1", "--compute", "0"], None).await?;
    let names = "SET NAMES utf8mb4 COLLATE utf8mb4_unicode_ci";
    let view =
        r"CREATE VIEW d.v AS SELECT DAYNAME('2024-01-01') = 'monday' AS a, 'A\\B' = 'a\\b' AS b";
    sql::run(&mut cluster.connect().await?, &[names, "CREATE DATABASE d", view]).await?;
    ends_with(&cluster, 0, &["shard", "add", "s2", "--local"]).await?;
    let mut shard = cluster.connect_shard("s2").await?;
    sql::run(&mut shard, &[names]).await?;
    assert_eq!(sql::rows(&mut shard, "SELECT * FROM d.v").await?, [["1", "1"]]);
    Ok(())
}
