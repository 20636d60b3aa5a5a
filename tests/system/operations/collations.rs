//! Tables whose keys have a server's collation are moved, backed up and repaired.

use super::{check, ends_with, json};
use anyhow::{Context, Result, ensure};
use mysql_async::prelude::Queryable;
use shardline_tests::{UpCluster, sql};

fn rows(count: u32) -> String {
    let rows = (0..count).map(|id| format!("('Straße {id}', {id}, 'É{id}中')"));
    rows.collect::<Vec<_>>().join(",")
}

#[tokio::test(flavor = "multi_thread")]
async fn inherited_collations_survive_a_rebalance_and_a_restore() -> Result<()> {
    let mut cluster = UpCluster::start(&["--shards", "2"], None).await?;
    let mut client = cluster.connect().await?;
    let statements = [
        "SET NAMES utf8mb4",
        "CREATE DATABASE d COLLATE utf8mb4_unicode_ci",
        "CREATE TABLE d.t (k VARCHAR(20) PRIMARY KEY, id INT, u VARCHAR(9) UNIQUE) SHARD BY HASH (k)",
        &format!("INSERT INTO d.t VALUES {}", rows(300)),
    ];
    sql::run(&mut client, &statements).await?;
    ends_with(&cluster, 0, &["shard", "add", "s3", "--local"]).await?;
    let job = json(&cluster, &["rebalance", "start", "--all", "--until", "moved"]).await?;
    // These changes reach the old owners through the reverse stream.
    sql::run(&mut client, &["UPDATE d.t SET k = UPPER(k) WHERE id < 100"]).await?;
    ends_with(&cluster, 0, &["rebalance", "finish", &job["id"].to_string(), "--yes"]).await?;
    ends_with(&cluster, 0, &["job", "wait", &job["id"].to_string()]).await?;
    ensure!(check(&cluster, "d", &["t"]).await? == [300]);
    let moved =
        sql::value(&mut cluster.connect_shard("s3").await?, "SELECT COUNT(*) FROM d.t").await?;
    ensure!(moved != "0");
    for id in 90..110 {
        for values in [format!("'STRASSE {id}', 0, NULL"), format!("'new', 0, 'e{id}中'")] {
            let insert = format!("INSERT INTO d.t VALUES ({values})");
            ensure!(sql::error_of(&mut client, &insert).await? == 1062, "{insert}");
        }
    }
    let backup = json(&cluster, &["backup", "create"]).await?;
    let id = backup["id"].as_str().context("a name")?;
    ends_with(&cluster, 0, &["backup", "verify", id, "--restore", "--shards", "2"]).await?;
    cluster.stop().await
}

/// Release 0.2 recorded `utf8mb4_general_ci` for an inherited collation. Changing the servers'
/// tables directly gives the same state.
#[tokio::test(flavor = "multi_thread")]
async fn a_wrongly_recorded_collation_is_found_and_repaired() -> Result<()> {
    let mut cluster = UpCluster::start(&["--shards", "2"], None).await?;
    let mut client = cluster.connect().await?;
    let statements = [
        "SET NAMES utf8mb4",
        "CREATE DATABASE d COLLATE utf8mb4_general_ci",
        "CREATE TABLE d.t (k VARCHAR(20) PRIMARY KEY, id INT, u VARCHAR(9) UNIQUE) SHARD BY HASH (k)",
        &format!("INSERT INTO d.t VALUES {}", rows(200)),
    ];
    sql::run(&mut client, &statements).await?;
    for shard in ["s1", "s2"] {
        let convert = "ALTER TABLE d.t CONVERT TO CHARACTER SET utf8mb4 COLLATE utf8mb4_unicode_ci";
        cluster.connect_shard(shard).await?.query_drop(convert).await?;
    }
    let mut duplicates = 0;
    for id in 0..10 {
        let insert = format!("INSERT INTO d.t VALUES ('strasse {id}', -1, NULL)");
        duplicates += usize::from(client.query_drop(insert).await.is_ok());
    }
    ensure!(duplicates > 0, "the table is not affected");
    let inspect = ["inspect", "run", "--only", "collation_differs"];
    let report = json(&cluster, &inspect).await?;
    let fix = report["findings"][0]["fix"]["text"].as_str().with_context(|| report.to_string())?;

    let said = match sql::rows(&mut client, fix).await {
        Ok(rows) => rows.concat().concat(),
        Err(error) => format!("{error:#}"),
    };
    ensure!(said.contains("uplicate") && said.to_lowercase().contains("stra"), "{said}");
    let count = sql::value(&mut client, "SELECT COUNT(*) FROM d.t").await?;
    ensure!(count == (200 + duplicates).to_string(), "{count} rows");

    sql::run(&mut client, &["DELETE FROM d.t WHERE id = -1", fix]).await?;
    ensure!(check(&cluster, "d", &["t"]).await? == [200]);
    for id in 0..20 {
        for condition in [format!("k = 'STRASSE {id}'"), format!("u = 'e{id}中'")] {
            let query = format!("SELECT id FROM d.t WHERE {condition}");
            ensure!(sql::value(&mut client, &query).await? == id.to_string(), "{query}");
        }
    }
    ensure!(json(&cluster, &inspect).await?["findings"] == serde_json::json!([]));
    cluster.stop().await
}
