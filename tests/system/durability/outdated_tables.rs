//! A server that restarts with tables that are older than its binary log, by any amount.

use super::lost_primary::{expect_rows, run_runbook, start, write};
use crate::{copies::hostile::Hostile, operations::ends_with};
use anyhow::{Context, Result, ensure};
use shardline_tests::{
    UpCluster, groups::ReplicatedCluster, server::is_mysql, sql, timing::HANG, wait,
};
use std::{collections::BTreeMap, fs};

/// Restarts the cluster, and checks that every server passes the comparison.
async fn expect_no_finding(cluster: &mut UpCluster) -> Result<()> {
    cluster.stop().await?;
    cluster.restart(&[]).await?;
    let journal = format!("{:?}", ends_with(cluster, 0, &["shard", "journal"]).await?);
    ensure!(journal.contains("reconfiguring"), "{journal}");
    ensure!(
        !["fenced", "rebuil", "cannot compare"].iter().any(|it| journal.contains(it)),
        "{journal}"
    );
    Ok(())
}

/// Shuts a server down cleanly, so that its redo log has no change of any table.
async fn shut_down(group: &mut ReplicatedCluster, server: usize) -> Result<()> {
    let server = group.server(0, server);
    sql::run(&mut server.connect().await?, &["SHUTDOWN"]).await?;
    wait::until("the server has stopped", HANG, async || {
        ensure!(!server.folder().join("data/server.pid").exists());
        Ok(())
    })
    .await?;
    server.kill().await
}

/// Gives a server the table's file from before row `b`, whose insertion is not the last change.
async fn restore_old_file(server: usize) -> Result<ReplicatedCluster> {
    let mut group = start(&[]).await?;
    group.run("shard failover off").await?;
    write(&group, "a").await?;
    group.checksums(0, "d.t").await?;
    let file = group.server(0, server).folder().join("data/d/t.ibd");
    let mut direct = group.server(0, server).connect().await?;
    sql::run(&mut direct, &["FLUSH TABLES d.t FOR EXPORT"]).await?;
    let old = fs::read(&file)?;
    sql::run(&mut direct, &["UNLOCK TABLES"]).await?;

    let later = [
        "INSERT INTO d.t VALUES ('b'), ('x')",
        "DELETE FROM d.t WHERE name = 'x'",
        "CREATE TABLE d.u (t INT)",
        "ANALYZE TABLE d.t",
        "CREATE VIEW d.v AS SELECT * FROM d.t",
    ];
    sql::run(&mut group.cluster.connect(0).await?, &later).await?;
    group.wait_redundant().await?;
    group.checksums(0, "d.t").await?;
    shut_down(&mut group, server).await?;
    fs::write(file, old)?;
    group.server(0, server).restart().await?;
    Ok(group)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_primary_with_an_old_table_file_is_replaced() -> Result<()> {
    let mut group = restore_old_file(0).await?;
    group.wait_journal(0, "its table `d`.`t` is older than its binary log").await?;
    group.run("shard failover auto").await?;
    expect_rows(&mut group, "a,b").await
}

#[tokio::test(flavor = "multi_thread")]
async fn cascades_and_statements_are_no_loss() -> Result<()> {
    let mut cluster =
        UpCluster::start(&["--shards", "1", "--replicas", "1", "--compute", "0"], None).await?;
    let mut primary = cluster.connect_shard("s1").await?;
    sql::run(&mut primary, &["SET NAMES utf8mb4", "CREATE DATABASE d", "USE d"]).await?;
    for table in [
        "by_statement",
        "parent",
        "child",
        "tree",
        "emptied",
        "`é``x`",
        "one",
        "other",
        "shifted",
        "saved",
    ] {
        let create = format!("CREATE TABLE {table} (id INT PRIMARY KEY, v INT)");
        sql::run(&mut primary, &[create]).await?;
    }
    let changes = [
        "CREATE VIEW alias AS SELECT * FROM by_statement",
        "INSERT INTO by_statement VALUES (1, 1)",
        "SET binlog_format = STATEMENT",
        "DELETE FROM alias",
        "SET binlog_format = ROW",
        "ALTER TABLE child ADD FOREIGN KEY (v) REFERENCES parent (id) ON DELETE SET NULL",
        "ALTER TABLE tree ADD FOREIGN KEY (v) REFERENCES tree (id) ON DELETE CASCADE",
        "INSERT INTO parent VALUES (1, 1)",
        "INSERT INTO child VALUES (1, 1)",
        "DELETE FROM parent",
        "INSERT INTO emptied VALUES (1, 1)",
        "TRUNCATE /*!50000emptied*/",
        "CREATE DATABASE e",
        "CREATE TABLE e.t (id INT PRIMARY KEY)",
        "INSERT INTO e.t VALUES (1)",
        "DROP DATABASE e",
        "CREATE DATABASE e",
        "CREATE TABLE e.t (id INT PRIMARY KEY)",
        "INSERT INTO `é``x` VALUES (1, 1)",
        "TRUNCATE `é``x`",
        "INSERT INTO one VALUES (1, 1)",
        "RENAME TABLE one TO spare, other TO one, spare TO other",
        "INSERT INTO shifted VALUES (1, 1), (2, 2), (3, 3)",
        "UPDATE shifted SET id = id - 1",
        "BEGIN",
        "INSERT INTO saved VALUES (1, 1)",
        "SAVEPOINT a",
        "CREATE TEMPORARY TABLE scratch (id INT) ENGINE = MyISAM",
        "DELETE FROM saved",
        "ROLLBACK TO a",
        "COMMIT",
        "INSERT INTO tree VALUES (1, NULL), (2, 1)",
        "DELETE FROM tree WHERE id = 1",
    ];
    sql::run(&mut primary, &changes).await?;
    expect_no_finding(&mut cluster).await
}

async fn marks(group: &ReplicatedCluster, kind: &str) -> Result<BTreeMap<String, u64>> {
    let catalog = group.cluster.catalog().await?;
    let record = catalog.records.get(kind).and_then(|it| it.values().next());
    Ok(serde_json::from_str(&record.context("no marks")?.text)?)
}

/// Restarts the group with the image's tables, and the current binary log, on one server.
async fn restore_only_tables(group: &mut ReplicatedCluster, server: usize) -> Result<()> {
    group.cut_power(&[0]).await?;
    let folder = group.server(0, server).folder().to_owned();
    for file in fs::read_dir(folder.join("data"))?.flatten() {
        if file.file_name().to_string_lossy().starts_with("binlog") {
            fs::copy(file.path(), folder.join("image/data").join(file.file_name()))?;
        }
    }
    group.server(0, server).restore_image().await?;
    for server in 0..3 {
        group.server(0, server).restart().await?;
    }
    Ok(())
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn old_tables_with_a_current_binary_log_are_fenced() -> Result<()> {
        let mut group = start(&[]).await?;
        write(&group, "a").await?;
        group.wait_redundant().await?;
        group.server(0, 0).take_image()?;
        let imaged = group.cluster.catalog().await?.epoch.0;
        write(&group, "b").await?;
        wait::until("the servers have later marks", HANG, async || {
            ensure!(marks(&group, "data_marks").await?.into_values().min() > Some(imaged));
            Ok(())
        })
        .await?;

        restore_only_tables(&mut group, 0).await?;
        group.wait_journal(0, "older than its binary log").await?;
        group.wait_journal(0, "may lack acknowledged commits").await?;
        run_runbook(&group).await?;
        write(&group, "c").await?;
        expect_rows(&mut group, "a,b,c").await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn replica_with_old_tables_is_rebuilt() -> Result<()> {
        let mut group = start(&[]).await?;
        write(&group, "a").await?;
        group.wait_redundant().await?;
        group.checksums(0, "d.t").await?;
        group.server(0, 1).take_image()?;
        let filler = [
            "CREATE TABLE d.filler (b LONGBLOB)",
            "INSERT INTO d.filler VALUES (REPEAT('x', 2000000))",
        ];
        sql::run(&mut group.cluster.connect(0).await?, &filler).await?;
        write(&group, "b").await?;
        group.checksums(0, "d.t").await?;
        // The first marks to arrive may have been taken before the writes.
        let kind = if is_mysql() { "redo_marks" } else { "data_marks" };
        for _ in 0..2 {
            let before = marks(&group, kind).await.ok();
            sql::run(&mut group.cluster.connect(0).await?, &filler[1..]).await?;
            wait::until("the servers have later marks", HANG, async || {
                ensure!(Some(marks(&group, kind).await?) != before);
                Ok(())
            })
            .await?;
        }

        restore_only_tables(&mut group, 1).await?;
        let rebuilding = format!("rebuilding replica 127.0.0.1:{}", group.server(0, 1).port());
        group.wait_journal(0, &rebuilding).await?;
        expect_rows(&mut group, "a,b").await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_primary_whose_tables_lack_only_the_last_commit_is_fenced() -> Result<()> {
        let mut group = start(&[]).await?;
        write(&group, "a").await?;
        group.wait_redundant().await?;
        group.server(0, 0).take_image()?;
        write(&group, "b").await?;
        restore_only_tables(&mut group, 0).await?;

        group.wait_journal(0, "older than its binary log").await?;
        group.wait_journal(0, "may lack acknowledged commits").await?;
        run_runbook(&group).await?;
        expect_rows(&mut group, "a,b").await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn accepted_tables_are_not_fenced_again() -> Result<()> {
        let mut group = restore_old_file(0).await?;
        group.wait_journal(0, "is fenced").await?;
        let port = group.server(0, 0).port();
        group.run(&format!("shard switchover s1 --force --yes --to {port}")).await?;
        group.run("shard failover auto").await?;
        expect_rows(&mut group, "a").await?;

        group.run("shard failover off").await?;
        shut_down(&mut group, 0).await?;
        group.server(0, 0).restart().await?;
        write(&group, "c").await?;
        expect_rows(&mut group, "a,c").await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_replica_with_an_old_table_file_is_rebuilt() -> Result<()> {
        let mut group = restore_old_file(1).await?;
        group.run("shard failover auto").await?;
        group.wait_journal(0, "rebuilding replica").await?;
        expect_rows(&mut group, "a,b").await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_replica_without_a_tablespace_is_passed_over() -> Result<()> {
        let mut group = start(&[]).await?;
        write(&group, "a").await?;
        group.checksums(0, "d.t").await?;
        shut_down(&mut group, 1).await?;
        fs::remove_file(group.server(0, 1).folder().join("data/d/t.ibd"))?;
        group.server(0, 1).restart().await?;
        group.wait_redundant().await?;

        group.server(0, 0).kill().await?;
        group.wait_journal(0, "promoted").await?;
        ensure!(group.primary(0).await? == 2);
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_hostile_database_is_no_loss() -> Result<()> {
        let mut cluster =
            UpCluster::start(&["--shards", "2", "--replicas", "1", "--compute", "0"], None).await?;
        let mut hostile = Hostile::create(&cluster.options(), &[]).await?;
        expect_no_finding(&mut cluster).await?;
        hostile.write(&cluster.options()).await?;
        expect_no_finding(&mut cluster).await
    }
}
