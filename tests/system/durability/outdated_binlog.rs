//! A replica that has all its rows, but has lost part of its binary log or its relay log.

use super::lost_primary::{expect_rows, start, write};
use anyhow::{Context, Result, ensure};
use shardline_failover::member::Member;
use shardline_model::catalog::ServerAddress;
use shardline_mysql::account::Account;
use shardline_tests::{
    Server, groups::ReplicatedCluster, server::is_mysql, sql, timing::HANG, wait,
};
use std::{
    fs,
    path::{Path, PathBuf},
};

fn binlog_files(directory: &Path) -> Result<Vec<PathBuf>> {
    let files = fs::read_dir(directory)?.flatten();
    Ok(files
        .filter(|it| it.file_name().to_string_lossy().starts_with("binlog"))
        .map(|it| it.path())
        .collect())
}

/// Cuts the power after two inserts. Replica 1 restarts without a binary log, and replica 2 with an older one.
async fn lose_binlogs() -> Result<ReplicatedCluster> {
    let mut group = start(&[]).await?;
    let mut client = group.cluster.connect(0).await?;
    // No key would reject a row that is applied twice.
    sql::run(&mut client, &["CREATE TABLE d.log (n INT)"]).await?;
    group.wait_redundant().await?;
    for name in ["a", "b"] {
        sql::run(&mut group.server(0, 0).connect().await?, &["FLUSH BINARY LOGS"]).await?;
        write(&group, name).await?;
    }
    group.checksums(0, "d.t").await?;
    let mut older = Vec::new();
    for file in binlog_files(&group.server(0, 2).folder().join("data"))? {
        older.push((fs::read(&file)?, file));
    }
    sql::run(&mut client, &["INSERT INTO d.log VALUES (1)", "INSERT INTO d.log VALUES (2)"])
        .await?;
    group.checksums(0, "d.log").await?;
    for replica in [1, 2] {
        // Otherwise crash recovery may roll back what the binary log lacks.
        sql::run(&mut group.server(0, replica).connect().await?, &["FLUSH LOCAL ENGINE LOGS"])
            .await?;
    }

    group.cut_power(&[0]).await?;
    for replica in [1, 2] {
        binlog_files(&group.server(0, replica).folder().join("data"))?
            .iter()
            .try_for_each(fs::remove_file)?;
    }
    older.iter().try_for_each(|(bytes, file)| fs::write(file, bytes))?;
    for replica in [1, 2] {
        group.server(0, replica).restart().await?;
    }
    Ok(group)
}

async fn expect_each_row_once(group: &mut ReplicatedCluster) -> Result<()> {
    group.server(0, 0).restart().await?;
    write(group, "c").await?;
    group.wait_redundant().await?;
    group.checksums(0, "d.log").await?;
    let rows =
        sql::rows(&mut group.cluster.connect(0).await?, "SELECT n FROM d.log ORDER BY n").await?;
    ensure!(rows == [["1"], ["2"]], "{rows:?}");
    Ok(())
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_relay_log_with_a_hole_is_not_applied() -> Result<()> {
        let mut group = start(&[]).await?;
        write(&group, "a").await?;
        group.checksums(0, "d.t").await?;
        let mut replica = group.server(0, 1).connect().await?;
        sql::run(&mut replica, &["FLUSH TABLES WITH READ LOCK"]).await?;
        let data = group.server(0, 1).folder().join("data");
        let last_file = || {
            let index = fs::read_to_string(data.join("relay.index"))?;
            anyhow::Ok(data.join(index.lines().last().context("a relay log")?))
        };
        let torn = last_file()?;
        let start = fs::read(&torn)?;
        write(&group, "b").await?;
        sql::run(&mut group.server(0, 0).connect().await?, &["FLUSH BINARY LOGS"]).await?;
        write(&group, "later").await?;
        wait::until("a later file has the row", HANG, async || {
            ensure!(String::from_utf8_lossy(&fs::read(last_file()?)?).contains("later"));
            Ok(())
        })
        .await?;

        group.cut_power(&[0]).await?;
        fs::write(torn, start)?;
        group.server(0, 1).restart().await?;
        group.wait_journal(0, "its relay log or replication metadata is damaged").await?;
        let rows = sql::rows(&mut group.server(0, 1).connect().await?, "SELECT * FROM d.t").await?;
        ensure!(rows == [["a"]], "{rows:?}");
        // The manual's remedy. The supervisor may close the connection.
        let options = group.server(0, 1).options();
        wait::until("the relay log is reset", HANG, async || {
            sql::run(&mut sql::connect(options.clone()).await?, &["RESET REPLICA ALL"]).await
        })
        .await?;
        for server in [0, 2] {
            group.server(0, server).restart().await?;
        }
        expect_rows(&mut group, "a,b,later").await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn no_replica_is_seeded_from_an_incomplete_log() -> Result<()> {
        let server = Server::start().await?;
        let address = ServerAddress { host: "127.0.0.1".into(), port: server.port(), socket: None };
        let known = shardline_tests::server::account();
        let mut member = Member::new(
            address,
            Account { user: known.user, password: known.password, roots: None },
        );
        let mut client = server.connect().await?;
        sql::run(&mut client, &["CREATE DATABASE a"]).await?;
        let first = server.folder().join("data/binlog.000001");
        let length = fs::metadata(&first)?.len();
        sql::run(&mut client, &["CREATE DATABASE b", "FLUSH BINARY LOGS", "CREATE DATABASE c"])
            .await?;
        ensure!(member.can_seed_from_log().await?);
        fs::File::options().write(true).open(first)?.set_len(length)?;
        ensure!(!member.can_seed_from_log().await?);

        if !is_mysql() {
            // On a replica, the next transaction has its primary's number.
            let reset = ["RESET MASTER", "SET gtid_seq_no = 100", "CREATE DATABASE e"];
            wait::until("no reader has the log", HANG, async || {
                sql::run(&mut server.connect().await?, &reset).await
            })
            .await?;
            ensure!(!member.can_seed_from_log().await?);
        }

        // Times are in whole seconds.
        let setup = [
            "CREATE DATABASE _shardline",
            "CREATE TABLE _shardline.incarnation (id INT)",
            "DO SLEEP(1.1)",
        ];
        sql::run(&mut client, &setup).await?;
        let reset = [
            if is_mysql() { "RESET BINARY LOGS AND GTIDS" } else { "RESET MASTER" },
            "CREATE DATABASE f",
        ];
        wait::until("no reader has the log", HANG, async || {
            sql::run(&mut server.connect().await?, &reset).await
        })
        .await?;
        ensure!(!member.can_seed_from_log().await?);
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn rejoining_applies_nothing_twice() -> Result<()> {
        let mut group = lose_binlogs().await?;
        expect_each_row_once(&mut group).await?;
        if !is_mysql() {
            group.wait_journal(0, "it has lost or skipped changes").await?;
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_forced_switchover_applies_nothing_twice() -> Result<()> {
        let mut group = lose_binlogs().await?;
        group.wait_journal(0, "switchover --force").await?;
        let port = group.server(0, 1).port();
        group.run(&format!("shard switchover s1 --force --yes --to 127.0.0.1:{port}")).await?;
        expect_each_row_once(&mut group).await
    }
}
