//! Tests the command-line clients over compressed connections, with and without TLS.

use crate::replay::dump::{Target, run};
use anyhow::{Context, Result, ensure};
use shardline_tests::{UpCluster, server::mysql_tool};
use std::{
    path::{Path, PathBuf},
    process::Stdio,
};

/// Produces compressible and incompressible rows, more than one frame of each.
const STATEMENT: &str = "CREATE DATABASE IF NOT EXISTS d; DROP TABLE IF EXISTS d.t; \
    CREATE TABLE d.t (id INT PRIMARY KEY, v LONGTEXT) SHARD BY HASH (id); \
    INSERT INTO d.t VALUES (1, REPEAT('shard ', 100000)), (2, 'x'), (3, REPEAT('y', 49)); \
    SELECT id, LENGTH(v), MD5(v) = MD5(REPEAT('shard ', 100000)), v FROM d.t ORDER BY id";

async fn check(program: &Path, cluster: &UpCluster, arguments: &[&str]) -> Result<()> {
    let mut all = arguments.to_vec();
    all.extend(["--batch", "--skip-column-names", "--execute", STATEMENT]);
    let printed = run(program, Target::of(cluster), &all, Stdio::null()).await;
    let printed = String::from_utf8(printed.with_context(|| format!("{arguments:?}"))?)?;
    let expected = format!(
        "1\t600000\t1\t{}\n2\t1\t0\tx\n3\t49\t0\t{}\n",
        "shard ".repeat(100_000),
        "y".repeat(49)
    );
    ensure!(printed == expected, "{arguments:?}: {} bytes came", printed.len());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_may_compress() -> Result<()> {
    let cluster = UpCluster::start(&[], None).await?;
    let mariadb = PathBuf::from("mariadb");
    for tls in ["--skip-ssl", "--ssl"] {
        check(&mariadb, &cluster, &["--compress", tls]).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_mysql_client_may_compress() -> Result<()> {
    let (mysql, cluster) = (mysql_tool("mysql")?, UpCluster::start(&[], None).await?);
    for method in ["zlib", "zstd", "uncompressed"] {
        let method = format!("--compression-algorithms={method}");
        for tls in ["--ssl-mode=DISABLED", "--ssl-mode=REQUIRED"] {
            check(&mysql, &cluster, &[&method, tls]).await?;
        }
    }
    Ok(())
}
