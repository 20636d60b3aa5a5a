//! What binlog readers see: positions, variables, privileges, retention and errors.

use super::{start, values};
use crate::operations::{ends_with, json};
use anyhow::{Result, ensure};
use shardline_tests::{
    UpCluster,
    replica::{self, Replica, position, run_tool, tool},
    server, sql, wait,
};
use std::{process::Stdio, time::Duration};

/// Prints the binlog from a file on with `mariadb-binlog` or `mysqlbinlog`.
async fn printed(cluster: &UpCluster, user: (&str, &str), from: &[&str]) -> Result<String> {
    let arguments =
        [&["--read-from-remote-server", "--to-last-log", "--verify-binlog-checksum", "-v"], from]
            .concat();
    let login = (cluster.sql_port(), user.0, user.1);
    let output =
        run_tool(tool("mariadb-binlog", "mysqlbinlog")?, login, &arguments, Stdio::null()).await?;
    Ok(String::from_utf8_lossy(&output).into_owned())
}

async fn error_of(cluster: &UpCluster, user: (&str, &str), from: &[&str]) -> String {
    printed(cluster, user, from)
        .await
        .map_or_else(|error| format!("{error:#}"), |_| "no error".to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn tools_read_the_binlog_until_it_is_purged() -> Result<()> {
    const READER: (&str, &str) = ("replica", "follow");
    let (cluster, mut client) = start(&["--shards", "2"], &["--max-mib", "1"]).await?;
    let create =
        "CREATE TABLE t (id INT PRIMARY KEY, v TEXT, u INT, UNIQUE (u)) SHARD BY HASH (id)";
    sql::run(&mut client, &[create, "CREATE USER nobody IDENTIFIED BY 'x'"]).await?;
    let (file, offset) = position(&mut client).await?;
    sql::run(&mut client, &[format!("INSERT INTO t VALUES {}", values(1..=20, "'v', #"))]).await?;
    position(&mut client).await?;

    let all = printed(&cluster, READER, &[&file]).await?;
    ensure!(all.matches("CREATE TABLE").count() == 1, "{all}");
    ensure!(!all.contains("SHARD BY") && !all.contains("_shardline"), "{all}");
    let start = format!("--start-position={offset}");
    let last = printed(&cluster, READER, &[&start, &file]).await?;
    let counts = ["### INSERT", "Xid = ", "CREATE TABLE"].map(|it| last.matches(it).count());
    ensure!(counts == [20, 1, 0], "{counts:?}: {last}");

    for (user, from, expected) in [
        (("nobody", "x"), &[file.as_str()][..], "REPLICATION SLAVE"),
        (READER, &["binlog.000001"], "has no file"),
        (READER, &["--start-position=5", &file], "no event of"),
        (READER, &["--start-position=99999999", &file], "no event of"),
    ] {
        let error = error_of(&cluster, user, from).await;
        ensure!(error.contains(expected), "{from:?}: {error}");
    }
    let mut nobody = sql::connect(cluster.options().user(Some("nobody")).pass(Some("x"))).await?;
    ensure!(sql::error_of(&mut nobody, "SHOW BINARY LOGS").await? == 1227);

    let status = json(&cluster, &["cdc", "status"]).await?;
    let gtids = if server::is_mysql() { "gtid_executed" } else { "gtid_binlog_pos" };
    let selected = sql::rows(&mut client, &format!("SELECT @@server_id, @@global.{gtids}")).await?;
    let shown = sql::rows(&mut client, &format!("SHOW GLOBAL VARIABLES LIKE '{gtids}'")).await?;
    ensure!(
        status["state"] == "current" && status["gtid"] == shown[0][1].as_str(),
        "{status} {shown:?}"
    );
    ensure!(selected == [[status["server_id"].to_string(), shown[0][1].clone()]], "{selected:?}");

    // A replica that has stopped delays nobody, and learns that it is too late.
    let replica = Replica::from_dump(cluster.sql_port(), &["d"], true).await?;
    replica.run(&["STOP SLAVE"]).await?;
    for round in 0..8 {
        sql::run(&mut client, &[format!("UPDATE t SET v = REPEAT({round}, 8000)")]).await?;
    }
    wait::until("the first file is purged", Duration::from_secs(30), || async {
        let files = sql::rows(&mut cluster.connect().await?, "SHOW BINARY LOGS").await?;
        let bytes: u64 = files.iter().filter_map(|row| row[1].parse::<u64>().ok()).sum();
        ensure!(files[0][0] != file && bytes <= 1 << 20, "{files:?}");
        Ok(())
    })
    .await?;
    let error = error_of(&cluster, READER, &[&file]).await;
    ensure!(error.contains("has been purged"), "{error}");
    replica.run(&["START SLAVE"]).await?;
    wait::until("the replica gets error 1236", Duration::from_secs(30), || async {
        let [error] = replica.status(["Last_IO_Error"]).await?;
        ensure!(error.contains("1236") && error.contains("has been purged"), "{error}");
        Ok(())
    })
    .await?;

    ends_with(&cluster, 3, &["cdc", "enable", "--keep-hours", "0"]).await?;
    ends_with(&cluster, 0, &["cdc", "disable", "--yes"]).await?;
    ensure!(sql::error_of(&mut client, "SHOW BINARY LOGS").await? == 1235);
    let left = "SHOW TABLES FROM _shardline LIKE 'binlog%'";
    ensure!(sql::rows(&mut cluster.connect_shard("s1").await?, left).await?.is_empty());
    // No position of the old binlog is valid in a new one.
    ends_with(&cluster, 0, &["cdc", "enable"]).await?;
    let error = error_of(&cluster, READER, &[&file]).await;
    ensure!(
        error.contains("has no file") && replica::position(&mut client).await?.0 != file,
        "{error}"
    );
    Ok(())
}
