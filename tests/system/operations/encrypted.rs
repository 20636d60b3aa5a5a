//! Tests moving rows between servers that encrypt their binary logs.

use super::{check, ends_with, json};
use anyhow::{Result, ensure};
use shardline_local::settings::ServerTuning;
use shardline_tests::{Server, UpCluster, folder::Folder, server, sql};

#[tokio::test(flavor = "multi_thread")]
async fn a_rebalance_reads_an_encrypted_binlog() -> Result<()> {
    let mut cluster = UpCluster::start(&["--shards", "1"], None).await?;
    let mut client = cluster.connect().await?;
    let statements = [
        "CREATE DATABASE d",
        "USE d",
        "CREATE TABLE t (id INT PRIMARY KEY, v INT) SHARD BY HASH (id)",
        "INSERT INTO t SELECT seq, 0 FROM seq_1_to_200",
    ];
    sql::run(&mut client, &statements).await?;

    let folder = Folder::new()?;
    let keys = folder.path().join("keys");
    tokio::fs::write(&keys, format!("1;{}\n", "ab".repeat(32))).await?;
    let root = server::programs()?.base_folder().map(ToOwned::to_owned).unwrap_or("/usr".into());
    let options = vec![
        format!("--plugin-dir={}", root.join("lib/mysql/plugin").display()),
        "--plugin-load-add=file_key_management".to_owned(),
        format!("--file-key-management-filename={}", keys.display()),
        "--encrypt-binlog=ON".to_owned(),
    ];
    let server = Server::start_with(ServerTuning { options, ..Default::default() }, 77).await?;
    let mut own = server.connect().await?;
    ensure!(sql::value(&mut own, "SELECT @@encrypt_binlog").await? == "1");
    let password = tokio::fs::read_to_string(cluster.dir().join("backend.password")).await?;
    let account = format!("ALTER USER shardline@'127.0.0.1' IDENTIFIED BY '{}'", password.trim());
    sql::run(&mut own, &[account]).await?;
    let address = format!("127.0.0.1:{}", server.port());
    ends_with(&cluster, 0, &["shard", "add", "s2", "--primary", &address]).await?;

    // The rollback follows the encrypted server's log.
    let job = json(&cluster, &["rebalance", "start", "--all", "--until", "moved"]).await?;
    sql::run(&mut own, &["FLUSH BINARY LOGS"]).await?;
    sql::run(&mut client, &["UPDATE t SET v = 1"]).await?;
    ends_with(&cluster, 0, &["rebalance", "rollback", &job["id"].to_string(), "--yes"]).await?;
    ends_with(&cluster, 0, &["job", "wait", &job["id"].to_string()]).await?;
    ends_with(&cluster, 0, &["shard", "remove", "s2", "--yes"]).await?;
    ensure!(sql::value(&mut client, "SELECT SUM(v) FROM t").await? == "200");
    ensure!(check(&cluster, "d", &["t"]).await? == [200]);
    cluster.stop().await
}
