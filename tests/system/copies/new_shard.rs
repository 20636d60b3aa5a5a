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

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn no_shard_is_added_while_the_others_differ() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        let setup = [
            "CREATE DATABASE d",
            "CREATE TABLE d.b (id INT PRIMARY KEY) BROADCAST",
            "INSERT INTO d.b VALUES (1), (2)",
            "CREATE FUNCTION d.f() RETURNS INT DETERMINISTIC RETURN 1",
        ];
        sql::run(&mut cluster.connect().await?, &setup).await?;
        let add = ["shard", "add", "s3", "--local"];

        for (damage, object) in [
            ("DELETE FROM d.b LIMIT 1", "d.b"),
            ("DROP FUNCTION d.f", "d.f"),
            (
                "DROP FUNCTION d.f; CREATE FUNCTION d.f() RETURNS TINYINT DETERMINISTIC RETURN 1",
                "d.f",
            ),
        ] {
            sql::run(&mut cluster.connect_shard("s1").await?, &[damage]).await?;
            let refusal = ends_with(&cluster, 5, &add).await?;
            ensure!(refusal.contains(&format!("the shards differ in {object}")), "{refusal}");
            let backup = ends_with(&cluster, 0, &["backup", "create"]).await?;
            assert_eq!(backup.contains("d.b (its copies differ"), object == "d.b", "{backup}");
            ends_with(&cluster, 0, &["inspect", "data", "repair", "--from", "s2"]).await?;
        }

        ends_with(&cluster, 0, &add).await?;
        let read = "SELECT COUNT(*) + d.f() FROM d.b";
        assert_eq!(sql::value(&mut cluster.connect_shard("s3").await?, read).await?, "3");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_broadcast_child_finds_its_parent_while_a_shard_joins() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        let setup = [
            "CREATE DATABASE d",
            "CREATE TABLE d.p (id INT PRIMARY KEY) BROADCAST",
            "CREATE TABLE d.c (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES p (id)) BROADCAST",
        ];
        let mut client = cluster.connect().await?;
        sql::run(&mut client, &setup).await?;
        let is_over = AtomicBool::new(false);
        let add = async {
            for name in ["s3", "s4", "s5"] {
                ends_with(&cluster, 0, &["shard", "add", name, "--local"]).await?;
            }
            is_over.store(true, Ordering::Relaxed);
            Ok(())
        };
        let write = async {
            for id in (0..1_000_000).take_while(|_| !is_over.load(Ordering::Relaxed)) {
                let [parent, child] =
                    ["p", "c"].map(|it| format!("INSERT INTO d.{it} VALUES ({id})"));
                if let Err(error) =
                    sql::run(&mut client, &["BEGIN", &parent, &child, "COMMIT"]).await
                {
                    // The copy and the client may meet in a deadlock.
                    ensure!(format!("{error:?}").contains("ERROR 1213"), "{error:?}");
                }
            }
            Ok(())
        };
        tokio::try_join!(add, write)?;
        ends_with(&cluster, 0, &["inspect", "data", "check"]).await.map(drop)
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_rolled_back_change_of_a_view_restores_its_collation_and_algorithm() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        let (mut client, mut first) =
            (cluster.connect().await?, cluster.connect_shard("s1").await?);
        let setup = [
            "SET NAMES utf8mb4 COLLATE utf8mb4_bin",
            "CREATE DATABASE d",
            "CREATE TABLE d.t (id INT PRIMARY KEY, n INT) SHARD BY HASH (id)",
            "CREATE ALGORITHM = TEMPTABLE VIEW d.v AS SELECT 'é' = 'É' AS a, 'a' = 'A' AS b",
            "SET NAMES utf8mb4 COLLATE utf8mb4_general_ci",
        ];
        sql::run(&mut client, &setup).await?;
        sql::run(&mut cluster.connect_shard("s2").await?, &["ALTER TABLE d.t DROP n"]).await?;
        let before = sql::rows(&mut first, "SHOW CREATE VIEW d.v").await?;

        let altered = sql::run(&mut client, &["ALTER VIEW d.v AS SELECT n FROM d.t"]).await;
        ensure!(format!("{altered:?}").contains("rolled back on the other shards"), "{altered:?}");

        let after = sql::rows(&mut first, "SHOW CREATE VIEW d.v").await?;
        assert_eq!(after[0][3], before[0][3]);
        ensure!(after[0][1].starts_with("CREATE ALGORITHM=TEMPTABLE"), "{after:?}");
        assert_eq!(sql::rows(&mut client, "SELECT * FROM d.v").await?, [["0", "0"]]);
        Ok(())
    }
}
