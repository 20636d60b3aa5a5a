//! Tests tables that exist on a shard's server but not in the catalog.

use super::{ends_with, json};
use anyhow::{Result, ensure};
use shardline_tests::{UpCluster, server, sql};

#[tokio::test(flavor = "multi_thread")]
async fn they_are_refused_by_name_until_their_database_is_created() -> Result<()> {
    let mut cluster = UpCluster::start(&["--shards", "2"], None).await?;
    let mut client = cluster.connect().await?;
    let existing = [
        "CREATE DATABASE old CHARACTER SET latin1",
        "CREATE TABLE old.t (id INT AUTO_INCREMENT PRIMARY KEY, v INT)",
        "INSERT INTO old.t (v) VALUES (1), (2), (3)",
        "CREATE VIEW old.large AS SELECT id FROM old.t WHERE v > 1",
    ];
    sql::run(&mut cluster.connect_shard("s1").await?, &existing).await?;
    for statement in [
        "SELECT * FROM old.t",
        "INSERT INTO old.t (v) VALUES (4)",
        "UPDATE old.t SET v = 0",
        "DELETE FROM old.t",
    ] {
        // MySQL reports a missing database first.
        let error = sql::error_of(&mut client, statement).await?;
        ensure!(error == 1146 || (error == 1049 && server::is_mysql()), "{statement}: {error}");
    }
    let said = ends_with(&cluster, 0, &["backup", "create"]).await?;
    ensure!(said.contains("warning") && said.contains("old.t"), "{said}");

    let mut many = vec!["CREATE DATABASE other".to_owned()];
    many.extend(
        (0..202).map(|table| format!("CREATE TABLE other.t{table} (id INT) ENGINE=MEMORY")),
    );
    sql::run(&mut cluster.connect_shard("s2").await?, &many).await?;
    let omitted = &json(&cluster, &["backup", "create"]).await?["omitted"];
    ensure!(omitted[0] == "old.t" && omitted[200] == "(and 3 more tables)", "{omitted}");
    sql::run(&mut cluster.connect_shard("s2").await?, &["DROP DATABASE other"]).await?;

    sql::run(&mut client, &["CREATE DATABASE IF NOT EXISTS old"]).await?;
    ends_with(&cluster, 0, &["shard", "add", "s3", "--local"]).await?;
    sql::run(&mut client, &["INSERT INTO old.t (v) VALUES (4)"]).await?;
    for _ in 0..6 {
        let mut client = cluster.connect().await?;
        ensure!(sql::value(&mut client, "SELECT SUM(id) FROM old.t").await? == "10");
        ensure!(sql::value(&mut client, "SELECT COUNT(*) FROM old.large").await? == "3");
    }
    let backup = json(&cluster, &["backup", "create"]).await?;
    ensure!(backup["rows"] == 4 && backup["omitted"] == serde_json::json!([]), "{backup}");
    cluster.stop().await
}
