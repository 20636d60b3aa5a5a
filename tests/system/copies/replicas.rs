//! A new replica does not disturb clients, and the data check finds one that differs.

use crate::{durability::restarted_history::wait_until_archived, operations::ends_with};
use anyhow::{Result, ensure};
use shardline_tests::{UpCluster, folder::Folder, sql};

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_repairs_a_broadcast_table_with_a_period_key() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        let setup = [
            "CREATE DATABASE d",
            "CREATE TABLE d.t (id INT, s DATE, e DATE, PERIOD FOR p (s, e), \
             PRIMARY KEY (id, p WITHOUT OVERLAPS)) BROADCAST",
            "INSERT INTO d.t VALUES (1, '2020-01-01', '2020-02-01')",
        ];
        sql::run(&mut cluster.connect().await?, &setup).await?;
        let mut damaged = cluster.connect_shard("s2").await?;
        sql::run(&mut damaged, &["DELETE FROM d.t"]).await?;

        ends_with(&cluster, 0, &["inspect", "data", "repair", "--from", "s1"]).await?;
        ensure!(sql::value(&mut damaged, "SELECT e FROM d.t").await? == "2020-02-01");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_new_local_replica_has_the_rows_that_the_binlog_lacks() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "1", "--compute", "0"], None).await?;
        let setup = ["CREATE DATABASE d", "CREATE TABLE d.t (id INT PRIMARY KEY)"];
        sql::run(&mut cluster.connect().await?, &setup).await?;
        let unlogged = ["SET sql_log_bin = 0", "INSERT INTO d.t VALUES (7)"];
        sql::run(&mut cluster.connect_shard("s1").await?, &unlogged).await?;

        ends_with(&cluster, 0, &["shard", "add-replica", "s1", "--local"]).await?;
        let mut replica = cluster.connect_shard("s1-r1").await?;
        ensure!(sql::rows(&mut replica, "SELECT id FROM d.t").await? == [["7"]]);
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_data_check_finds_rows_that_differ_on_a_replica() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let mut client = cluster.connect().await?;
    let setup = [
        "CREATE DATABASE d",
        "CREATE TABLE d.hot (id INT PRIMARY KEY, n INT) BROADCAST",
        "CREATE TABLE d.t (id INT PRIMARY KEY, f FLOAT) SINGLE ON s1",
        "CREATE TABLE d.keyless (n INT) SINGLE ON s1",
        "CREATE PROCEDURE d.p() DO 1",
        "INSERT INTO d.hot VALUES (1, 0)",
        "INSERT INTO d.t VALUES (1, 1234567.5), (2, 0)",
    ];
    sql::run(&mut client, &setup).await?;
    let check = |code| ends_with(&cluster, code, &["inspect", "data", "check"]);
    let add = async {
        ends_with(&cluster, 0, &["shard", "add-replica", "s1", "--local"]).await?;
        check(0).await
    };
    let write = async {
        loop {
            if let Err(error) = sql::run(&mut client, &["UPDATE d.hot SET n = n + 1"]).await {
                return error;
            }
        }
    };
    tokio::select! {
        added = add => drop(added?),
        error = write => return Err(error),
    }

    let damage = [
        "SET sql_log_bin = 0",
        "UPDATE d.t SET f = 1234567.4 WHERE id = 1",
        "UPDATE d.t SET id = 3 WHERE id = 2",
        "INSERT INTO d.keyless VALUES (1)",
        "CREATE TRIGGER d.only BEFORE INSERT ON d.t FOR EACH ROW SET NEW.f = 0",
        "ALTER DATABASE d COLLATE latin1_bin",
        "ALTER PROCEDURE d.p READS SQL DATA",
    ];
    sql::run(&mut cluster.connect_shard("s1").await?, &damage).await?;
    let report = check(2).await?;
    for finding in [
        "id=1 has other values",
        "id=2 is not on the primary",
        "id=3 is missing",
        "trigger only differs",
        "the default collation differs",
        "routine p differs",
        "keyless: the rows differ",
    ] {
        ensure!(report.contains(finding), "{report}");
    }

    // Neither a read nor a dump uses it.
    let mut client = cluster.connect().await?;
    sql::run(&mut client, &["SET shardline_read_from = 'replica'"]).await?;
    let (folder, read) = (Folder::new()?, "SELECT id FROM d.t ORDER BY id");
    let archive = folder.path().join("archive");
    let path = archive.display().to_string();
    ends_with(&cluster, 0, &["backup", "archive", "set", "--to", &path]).await?;
    ensure!(sql::rows(&mut client, read).await? == [["1"], ["3"]]);
    wait_until_archived(&archive).await?;
    ensure!(sql::rows(&mut client, read).await? == [["1"], ["3"]]);
    let recovered = UpCluster::start(&["--archive", &path], None).await?;
    ensure!(sql::rows(&mut recovered.connect().await?, read).await? == [["1"], ["3"]]);

    // The next replica is a copy, since a replay of the binary log would differ too.
    ends_with(&cluster, 0, &["shard", "add-replica", "s1", "--local"]).await?;
    let mut replica = cluster.connect_shard("s1-r2").await?;
    ensure!(sql::rows(&mut replica, read).await? == [["1"], ["3"]]);
    Ok(())
}
