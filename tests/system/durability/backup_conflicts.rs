//! What happens beside a backup restarts or fails it, rather than making it wrong, and harms no other backup.

use super::bucket::Bucket;
use crate::operations::{ends_with, json};
use anyhow::{Context, Result, ensure};
use shardline_tests::{UpCluster, sql, timing::HANG, wait};

#[tokio::test(flavor = "multi_thread")]
async fn swapped_tables_restart_a_backup_and_a_taken_id_fails_it() -> Result<()> {
    let bucket = Bucket::start().await?;
    let cluster = UpCluster::start_with(&["--shards", "1"], None, &bucket.variables()).await?;
    let mut client = cluster.connect().await?;
    sql::run(&mut client, &["CREATE DATABASE d", "USE d"]).await?;
    sql::run(
        &mut client,
        &["gate", "a", "b"].map(|it| format!("CREATE TABLE {it} (x INT, y INT)")),
    )
    .await?;
    sql::run(&mut client, &["INSERT INTO a VALUES (1, 2)", "INSERT INTO b VALUES (3, 4)"]).await?;
    let mut shard = cluster.connect_shard("s1").await?;

    for swap in [
        "RENAME TABLE a TO c, b TO a, c TO b",
        "ALTER TABLE a RENAME COLUMN x TO y, RENAME COLUMN y TO x",
    ] {
        sql::run(&mut shard, &["LOCK TABLES d.gate WRITE"]).await?;
        let interfere = async {
            wait::until("the backup waits", HANG, async || {
                let waiting = "SELECT 1 FROM information_schema.processlist WHERE state LIKE '%metadata lock'";
                sql::value(&mut cluster.connect_shard("s1").await?, waiting).await
            })
            .await?;
            sql::run(&mut client, &[swap]).await?;
            sql::run(&mut shard, &["UNLOCK TABLES"]).await
        };
        let (backup, ()) =
            tokio::try_join!(json(&cluster, &["backup", "create", "--workers", "1"]), interfere)?;

        let rows = "SELECT a.x, a.y, b.x, b.y FROM d.a, d.b";
        let swapped = sql::rows(&mut client, rows).await?;
        sql::run(&mut client, &["DROP DATABASE d"]).await?;
        ends_with(&cluster, 0, &["restore", "start", backup["id"].as_str().context("an id")?])
            .await?;
        assert_eq!(sql::rows(&mut client, rows).await?, swapped);
        sql::run(&mut client, &["USE d"]).await?;
    }

    // Another cluster has a backup for each of the next seconds.
    let made = json(&cluster, &["backup", "create"]).await?;
    let folder = cluster.dir().join("backups").join(made["id"].as_str().context("an id")?);
    for second in (shardline_base::unix_s()..).take(HANG.as_secs() as usize) {
        let id = shardline_admin::time::format_utc(second)
            .replace(['-', ':', 'Z'], "")
            .replace(' ', "-");
        for file in ["manifest.json", "manifest.sha256"] {
            let bytes = bytes::Bytes::from(std::fs::read(folder.join(file))?);
            bucket.objects.lock().extend(
                ["", "-2", "-3", "-4"].map(|it| (format!("all/{id}{it}/{file}"), bytes.clone())),
            );
        }
    }
    let before = bucket.objects.lock().clone();
    ensure!(
        ends_with(&cluster, 1, &["backup", "create", "--to", "s3://b/all"])
            .await?
            .contains("exists")
    );
    let failed = json(&cluster, &["backup", "list"]).await?["items"][0]["id"].clone();
    ends_with(&cluster, 0, &["backup", "delete", failed.as_str().context("an id")?, "--yes"])
        .await?;
    ensure!(*bucket.objects.lock() == before);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_binlog_filter_is_refused() -> Result<()> {
    let config =
        shardline_tests::ClusterConfig { shards: 1, meta: 1, proxies: 1, ..Default::default() };
    let mut cluster = shardline_tests::Cluster::start(config).await?;
    sql::run(&mut cluster.connect(0).await?, &["CREATE DATABASE d"]).await?;
    cluster.shards[0].restart_with("--binlog-ignore-db=d").await?;
    let api = cluster.serve_api(0).await?;
    let mut replica = shardline_tests::Server::start_in_group(Default::default(), 19).await?;

    let add = format!("shard add-replica s1 --server 127.0.0.1:{}", replica.port());
    let refusal = || super::standalone::run(&api, 5, &add);
    ensure!(refusal().await?.contains("does not log database d"));
    replica.restart_with("--log-slave-updates=OFF").await?;
    ensure!(refusal().await?.contains("could never be promoted"));
    replica.restart_with("--binlog-ignore-db=d").await?;
    ensure!(refusal().await?.contains("does not log database d"));
    Ok(())
}
