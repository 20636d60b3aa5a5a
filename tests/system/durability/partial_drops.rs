//! A DROP DATABASE that fails on a server after it has dropped the tables.

use anyhow::{Result, ensure};
use shardline_tests::{UpCluster, sql, timing::HANG, wait};
use std::fs;

#[tokio::test(flavor = "multi_thread")]
async fn it_reports_the_cause_and_is_completed() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let mut client = cluster.connect().await?;
    for shard in ["s1", "s2"] {
        let setup = [
            "CREATE DATABASE d",
            "CREATE TABLE d.t (id INT PRIMARY KEY) SHARD BY HASH (id)",
            "INSERT INTO d.t VALUES (1), (2), (3), (4)",
        ];
        sql::run(&mut client, &setup).await?;
        let stray = cluster.dir().join(format!("shards/{shard}/data/d/export.txt"));
        fs::write(&stray, "")?;

        let error = format!("{:?}", sql::run(&mut client, &["DROP DATABASE d"]).await);
        ensure!(
            error.contains("rmdir")
                && error.contains(&format!("{shard}; the database is partly dropped")),
            "{error}"
        );
        sql::run(&mut client, &["START TRANSACTION WITH CONSISTENT SNAPSHOT", "COMMIT"]).await?;
        fs::remove_file(stray)?;
        wait::until("the job has ended", HANG, async || {
            ensure!(!cluster.catalog().await?.databases.contains_key("d"));
            Ok(())
        })
        .await?;
        for server in ["s1", "s2"] {
            ensure!(
                sql::rows(&mut cluster.connect_shard(server).await?, "SHOW DATABASES LIKE 'd'")
                    .await?
                    .is_empty()
            );
        }
    }
    Ok(())
}
