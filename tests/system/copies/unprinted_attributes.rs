//! Attributes that no `CREATE` statement gives a copy: a dropped default, a read-only database, and the
//! partition of a row version.

use crate::{
    durability::restarted_history::wait_until_archived,
    operations::{ends_with, json},
};
use anyhow::{Context, Result, ensure};
use shardline_tests::{
    UpCluster,
    server::{is_mysql, mysql_programs},
    sql,
};

const ONE_SHARD: [&str; 4] = ["--shards", "1", "--compute", "0"];

async fn back_up(cluster: &UpCluster) -> Result<String> {
    Ok(json(cluster, &["backup", "create"]).await?["id"].as_str().context("no id")?.to_owned())
}

async fn recover(cluster: &UpCluster, options: &[&str]) -> Result<UpCluster> {
    let archive = cluster.dir().join("backups/archive");
    json(cluster, &["backup", "archive", "set"]).await?;
    wait_until_archived(&archive).await?;
    UpCluster::start(&[&["--archive", &archive.to_string_lossy()], options].concat(), None).await
}

mod slow {
    use super::*;

    /// What an INSERT without each column does, with keys for all shards.
    async fn omissions(cluster: &UpCluster) -> Result<Vec<bool>> {
        let (mut client, mut accepted) = (cluster.connect().await?, Vec::new());
        for columns in ["b, n", "a, n", "a, b"] {
            for id in 100..112 {
                let insert = format!("INSERT INTO d.t (id, {columns}) VALUES ({id}, 1, 1)");
                accepted.push(sql::run(&mut client, &[insert]).await.is_ok());
            }
            sql::run(&mut client, &["DELETE FROM d.t WHERE id >= 100"]).await?;
        }
        Ok(accepted)
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn copies_keep_a_dropped_default() -> Result<()> {
        let cluster = UpCluster::start(&ONE_SHARD, None).await?;
        let setup = [
            "CREATE DATABASE d",
            "CREATE TABLE d.t (id INT PRIMARY KEY, a INT DEFAULT 5, b TEXT, n TEXT) SHARD BY HASH (id)",
            "ALTER TABLE d.t ALTER a DROP DEFAULT, ALTER b DROP DEFAULT",
            "INSERT INTO d.t VALUES (1, NULL, NULL, NULL), (2, 2, '2', '2')",
        ];
        sql::run(&mut cluster.connect().await?, &setup).await?;
        let expected = [[!is_mysql(); 12], [!is_mysql(); 12], [true; 12]].concat();
        assert_eq!(omissions(&cluster).await?, expected);

        json(&cluster, &["shard", "add", "s2", "--local"]).await?;
        ends_with(&cluster, 0, &["rebalance", "start", "--all", "--until", "finished", "--yes"])
            .await?;
        assert_eq!(omissions(&cluster).await?, expected);
        let id = back_up(&cluster).await?;
        ends_with(&cluster, 0, &["restore", "start", &id, "--overwrite", "--yes"]).await?;
        assert_eq!(omissions(&cluster).await?, expected);
        assert_eq!(omissions(&recover(&cluster, &[]).await?).await?, expected);

        if is_mysql() {
            let damage = ["ALTER TABLE d.t MODIFY b TEXT"];
            sql::run(&mut cluster.connect_shard("s2").await?, &damage).await?;
            ensure!(!cluster.command("inspect", &["data", "check"]).await?.status.success());
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mysql_copies_keep_a_read_only_database() -> Result<()> {
        const READ_ONLY: u16 = 3989;
        let server = mysql_programs()?.server.display().to_string();
        let on_mysql = ["--mariadbd", &server];
        let cluster = UpCluster::start(&[&ONE_SHARD[..], &on_mysql].concat(), None).await?;
        let setup = [
            "CREATE DATABASE d",
            "CREATE TABLE d.t (id INT PRIMARY KEY) SHARD BY HASH (id)",
            "CREATE TABLE d.all_shards (id INT PRIMARY KEY) BROADCAST",
            "INSERT INTO d.t VALUES (1), (2), (3), (4)",
            "INSERT INTO d.all_shards VALUES (1)",
            "CREATE EVENT d.e ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01' DO DO 1",
            "ALTER DATABASE d READ ONLY = 1",
        ];
        let mut client = cluster.connect().await?;
        sql::run(&mut client, &setup).await?;
        let insert = "INSERT INTO d.t VALUES (5)";
        let id = back_up(&cluster).await?;
        let recovered = recover(&cluster, &on_mysql).await?;
        assert_eq!(sql::error_of(&mut recovered.connect().await?, insert).await?, READ_ONLY);
        drop(recovered);

        sql::run(&mut client, &["ALTER DATABASE d READ ONLY = 0", "DROP DATABASE d"]).await?;
        ends_with(&cluster, 0, &["restore", "start", &id, "--yes"]).await?;
        assert_eq!(sql::error_of(&mut client, insert).await?, READ_ONLY);

        json(&cluster, &["shard", "add", "s2", "--local"]).await?;
        assert_eq!(
            sql::error_of(&mut cluster.connect_shard("s2").await?, insert).await?,
            READ_ONLY
        );
        let rebalance = ["rebalance", "start", "--all", "--until", "finished", "--yes"];
        ensure!(ends_with(&cluster, 1, &rebalance).await?.contains("READ ONLY = 0"));
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_copies_name_history_partitions_that_they_cannot_keep() -> Result<()> {
        let cluster = UpCluster::start(&ONE_SHARD, None).await?;
        let setup = [
            "CREATE DATABASE d",
            "CREATE TABLE d.t (id INT PRIMARY KEY, v INT) WITH SYSTEM VERSIONING \
             PARTITION BY SYSTEM_TIME LIMIT 2 PARTITIONS 5",
            "INSERT INTO d.t VALUES (1, 0), (2, 0)",
            "UPDATE d.t SET v = 1",
            "UPDATE d.t SET v = 2",
            "UPDATE d.t SET v = 3",
            "ALTER TABLE d.t DROP PARTITION p0",
        ];
        let mut client = cluster.connect().await?;
        sql::run(&mut client, &setup).await?;
        let note = "is all in its first partition";
        ensure!(recover(&cluster, &[]).await?.process().log_text().contains(note));
        for verb in ["DROP", "TRUNCATE"] {
            let alter = format!("ALTER TABLE d.t {verb} PARTITION p1");
            assert_eq!(sql::error_of(&mut client, &alter).await?, 1235);
        }

        let restore = ["restore", "start", &back_up(&cluster).await?, "--overwrite", "--yes"];
        ensure!(ends_with(&cluster, 0, &restore).await?.contains(note));
        let versions = "SELECT COUNT(*) FROM d.t FOR SYSTEM_TIME ALL";
        assert_eq!(sql::value(&mut client, versions).await?, "6");

        let overlaps = "CREATE TABLE d.u (id INT PRIMARY KEY, room INT, s DATE, e DATE, PERIOD FOR p (s, e), \
                        UNIQUE (room, p WITHOUT OVERLAPS)) SHARD BY HASH (id)";
        assert_eq!(sql::error_of(&mut client, overlaps).await?, 1235);
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_a_table_with_too_many_due_history_partitions_can_be_dropped() -> Result<()> {
        let cluster = UpCluster::start(&ONE_SHARD, None).await?;
        let script = [
            "CREATE DATABASE d",
            "CREATE TABLE d.t (id INT PRIMARY KEY) WITH SYSTEM VERSIONING \
             PARTITION BY SYSTEM_TIME INTERVAL 1 HOUR STARTS '2020-01-01' AUTO",
            "INSERT INTO d.t VALUES (1)",
            "SET lock_wait_timeout = 10",
            "DROP TABLE d.t",
        ];
        let mut client = cluster.connect().await?;
        sql::run(&mut client, &script).await?;
        ensure!(sql::rows(&mut client, "SHOW TABLES FROM d").await?.is_empty());
        Ok(())
    }
}
