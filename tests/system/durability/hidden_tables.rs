//! No write that is meant for a base table reaches a temporary one, or is left out because of it.

use anyhow::{Result, ensure};
use shardline_tests::{UpCluster, sql};

#[tokio::test(flavor = "multi_thread")]
async fn a_write_that_needs_a_hidden_table_is_refused() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let mut client = cluster.connect().await?;
    let setup = [
        "CREATE DATABASE d",
        "USE d",
        "CREATE TABLE top (id INT PRIMARY KEY) SINGLE ON s1",
        "CREATE TABLE middle (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES top (id) ON DELETE CASCADE) SINGLE ON s1",
        "CREATE TABLE leaf (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES middle (id) ON DELETE CASCADE) SINGLE ON s2",
    ];
    sql::run(&mut client, &setup).await?;
    for (hidden, allowed, refused) in [
        ("leaf", "INSERT INTO top VALUES (1)", "DELETE FROM top"),
        ("middle", "INSERT INTO middle VALUES (1)", "INSERT INTO leaf VALUES (1)"),
        ("top", "DO 0", "ALTER TABLE leaf ADD FOREIGN KEY (id) REFERENCES d.top (id)"),
        ("fresh", "DELETE FROM top", "CREATE TABLE fresh SELECT 1 AS id"),
    ] {
        sql::run(&mut client, &[&format!("CREATE TEMPORARY TABLE {hidden} (id INT)"), allowed])
            .await?;
        ensure!(sql::error_of(&mut client, refused).await? == 1235, "{refused}");
        sql::run(&mut client, &[format!("DROP TEMPORARY TABLE {hidden}")]).await?;
    }
    Ok(())
}
