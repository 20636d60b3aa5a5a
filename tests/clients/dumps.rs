//! Tests mydumper and myloader: a cluster's dump restores unchanged into a cluster, and as plain
//! tables into a standalone server.

use super::suites::{PASSWORD, USER, sides};
use anyhow::{Context, Result, ensure};
use mysql_async::Conn;
use shardline_tests::sql;
use std::{path::Path, process::Stdio, time::Duration};
use tokio::process::Command;

const LIMIT: Duration = Duration::from_secs(60);

async fn run(program: &str, port: u16, arguments: &[&str]) -> Result<()> {
    let run = Command::new(program)
        .args(["-h", "127.0.0.1", "-P", &port.to_string(), "-u", USER, "-p", PASSWORD, "-v", "2"])
        .args(arguments)
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output();
    let output = tokio::time::timeout(LIMIT, run).await.context("it does not end")?;
    let output = output.with_context(|| format!("running {program}"))?;
    let wrong = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success() && !wrong.contains("CRITICAL"), "{program}: {wrong}");
    Ok(())
}

/// Returns the checksums and aggregates that a restore must reproduce.
async fn seen(client: &mut Conn) -> Result<Vec<Vec<String>>> {
    let mut all = sql::rows(client, "CHECKSUM TABLE dumped.spread, dumped.plain").await?;
    all.extend(sql::rows(client, "SELECT COUNT(*), SUM(id), MAX(v) FROM dumped.seen").await?);
    Ok(all)
}

#[tokio::test(flavor = "multi_thread")]
async fn of_mydumper_come_back() -> Result<()> {
    let (server, cluster) = sides().await?;
    let mut client = cluster.connect().await?;
    let fill = [
        "CREATE DATABASE dumped",
        "USE dumped",
        "CREATE TABLE spread (id INT PRIMARY KEY, v VARCHAR(20)) SHARD BY HASH (id)",
        "CREATE TABLE plain (id INT PRIMARY KEY AUTO_INCREMENT, v JSON, b BLOB)",
        "INSERT INTO spread SELECT seq, CONCAT('é', seq) FROM seq_1_to_5000",
        "INSERT INTO plain (v, b) VALUES ('[1]', x'00ff27'), (NULL, NULL)",
        // As between two servers, a view works only where its definer exists.
        &format!("CREATE DEFINER = {USER} VIEW seen AS SELECT * FROM spread WHERE id > 10"),
    ];
    sql::run(&mut client, &fill).await?;
    let before = seen(&mut client).await?;
    let folder = tempfile::tempdir()?;
    let place = |path: &Path| path.join("dump").display().to_string();
    let place = place(folder.path());
    run("mydumper", cluster.sql_port(), &["-B", "dumped", "-o", &place]).await?;
    sql::run(&mut client, &["DROP DATABASE dumped"]).await?;
    run("myloader", cluster.sql_port(), &["-d", &place]).await?;
    ensure!(seen(&mut client).await? == before);
    let made = sql::rows(&mut client, "SHOW CREATE TABLE dumped.spread").await?.concat();
    ensure!(made[1].contains("SHARD BY HASH"), "{made:?}");
    run("myloader", server.port(), &["-d", &place]).await?;
    ensure!(seen(&mut server.connect().await?).await? == before);
    Ok(())
}
