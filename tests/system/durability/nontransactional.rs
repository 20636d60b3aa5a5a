//! Dumps are exact for tables without snapshots, and a recovered shard can seed a replica.

use super::restarted_history::wait_until_archived;
use crate::operations::{ends_with, json};
use anyhow::{Context, Result, ensure};
use shardline_tests::{UpCluster, folder::Folder, server::is_mysql, sql, timing::HANG, wait};
use std::sync::atomic::{AtomicBool, Ordering};

/// Inserts rows for as long as `work` runs, and returns their number.
async fn insert_during<T>(
    cluster: &UpCluster,
    work: impl Future<Output = Result<T>>,
) -> Result<usize> {
    let is_done = AtomicBool::new(false);
    let insert = async {
        let mut client = cluster.connect().await?;
        let mut rows = 0;
        while rows < 20_000 && !is_done.load(Ordering::Relaxed) {
            sql::run(&mut client, &["INSERT INTO d.t VALUES (SLEEP(0.005))"]).await?;
            rows += 1;
        }
        Ok(rows)
    };
    let work = async { work.await.inspect(|_| is_done.store(true, Ordering::Relaxed)) };
    Ok(tokio::try_join!(insert, work)?.0)
}

#[tokio::test(flavor = "multi_thread")]
async fn myisam_rows_are_recovered_and_seeded_once() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "1", "--compute", "0"], None).await?;
    let setup = ["CREATE DATABASE d", "CREATE TABLE d.t (n INT) ENGINE=MyISAM"];
    sql::run(&mut cluster.connect().await?, &setup).await?;
    let folder = Folder::new()?;
    let archive = folder.path().join("archive");
    let path = archive.display().to_string();
    let dumped = async {
        ends_with(&cluster, 0, &["backup", "archive", "set", "--to", &path]).await?;
        wait_until_archived(&archive).await
    };
    let mut rows = insert_during(&cluster, dumped).await?;
    wait_until_archived(&archive).await?;

    let recovered = UpCluster::start(&["--archive", &path], None).await?;
    let count = "SELECT COUNT(*) FROM d.t";
    ensure!(sql::value(&mut recovered.connect().await?, count).await? == rows.to_string());
    if is_mysql() {
        let refused = ends_with(&recovered, 5, &["shard", "add-replica", "s1", "--local"]).await?;
        ensure!(refused.contains("not InnoDB"), "{refused}");
        return Ok(());
    }
    let add = ends_with(&recovered, 0, &["shard", "add-replica", "s1", "--local"]);
    rows += insert_during(&recovered, add).await?;
    let switch = || ends_with(&recovered, 0, &["shard", "switchover", "s1", "--yes"]);
    wait::until("the replica is promoted", HANG, switch).await?;
    ensure!(sql::value(&mut recovered.connect().await?, count).await? == rows.to_string());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn merge_tables_restore_and_replicas_get_the_same_defaults() -> Result<()> {
    let cluster =
        UpCluster::start(&["--shards", "1", "--replicas", "1", "--compute", "0"], None).await?;
    let mut client = cluster.connect().await?;
    let mut setup = vec![
        "CREATE DATABASE d",
        "USE d",
        "CREATE TABLE part (id INT) ENGINE=MyISAM",
        "CREATE TABLE whole (id INT) ENGINE=MERGE UNION=(part) INSERT_METHOD=LAST",
        "INSERT INTO part VALUES (1), (2)",
        "CREATE TABLE t (id INT PRIMARY KEY)",
        "INSERT INTO t VALUES (1), (2)",
    ];
    // MySQL rejects it as unsafe for replication.
    setup.extend(
        (!is_mysql()).then_some("ALTER TABLE t ADD u CHAR(36) DEFAULT UUID(), LOCK=EXCLUSIVE"),
    );
    sql::run(&mut client, &setup).await?;
    ensure!(
        sql::error_of(&mut client, "ALTER TABLE part ADD u CHAR(36) DEFAULT (UUID())").await?
            == 1674
    );
    let rows = sql::rows(&mut client, "SELECT * FROM d.t").await?;
    let switch = || ends_with(&cluster, 0, &["shard", "switchover", "s1", "--yes"]);
    wait::until("the replica is promoted", HANG, switch).await?;
    ensure!(sql::rows(&mut client, "SELECT * FROM d.t").await? == rows);

    let backup = json(&cluster, &["backup", "create"]).await?;
    let id = backup["id"].as_str().context("an id")?;
    ends_with(&cluster, 0, &["restore", "start", id, "--overwrite", "--yes"]).await?;
    ensure!(sql::value(&mut client, "SELECT COUNT(*) FROM d.whole").await? == "2");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn merge_tables_are_overwritten_and_renamed_with_their_members() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "1", "--compute", "0"], None).await?;
    let mut client = cluster.connect().await?;
    let setup = [
        "CREATE DATABASE d",
        "USE d",
        "CREATE TABLE other (id INT)",
        "CREATE TABLE part (id INT) ENGINE=MyISAM",
        "CREATE TABLE whole (id INT) ENGINE=MERGE UNION=(part)",
        "INSERT INTO part VALUES (7)",
    ];
    sql::run(&mut client, &setup).await?;
    let backup = json(&cluster, &["backup", "create"]).await?;
    let restore =
        ["restore", "start", backup["id"].as_str().context("no id")?, "--overwrite", "--yes"];
    ends_with(&cluster, 0, &restore).await?;
    ensure!(sql::rows(&mut client, "SELECT id FROM whole").await? == [["7"]]);
    let renames = ["RENAME TABLE part TO x, whole TO y", "DROP TABLE y"];
    tokio::time::timeout(HANG, sql::run(&mut client, &renames)).await??;
    ensure!(sql::rows(&mut client, "SELECT id FROM x").await? == [["7"]]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_merge_table_apart_from_its_member_is_restored_with_a_note() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let mut client = cluster.connect().await?;
    let setup = [
        "CREATE DATABASE d",
        "USE d",
        "CREATE TABLE part (id INT) ENGINE=MyISAM SINGLE ON s1",
        "CREATE TABLE whole (id INT) ENGINE=MERGE UNION=(part) SINGLE ON s1",
        "CREATE TABLE next (id INT) ENGINE=MyISAM SINGLE ON s2",
        "INSERT INTO next VALUES (7)",
        "RENAME TABLE part TO old, next TO part",
    ];
    sql::run(&mut client, &setup).await?;
    let backup = json(&cluster, &["backup", "create"]).await?;
    let id = backup["id"].as_str().context("no id")?;

    let overwrite = ["restore", "start", id, "--overwrite", "--yes"];
    ensure!(ends_with(&cluster, 0, &overwrite).await?.contains("d.whole has no members"));
    sql::run(&mut client, &["DROP DATABASE d"]).await?;
    let restored = ends_with(&cluster, 0, &["restore", "start", id, "--yes"]).await?;
    ensure!(restored.contains("d.whole has no members"), "{restored}");
    ensure!(sql::rows(&mut client, "SELECT id FROM d.part").await? == [["7"]]);
    Ok(())
}
