//! DDL treats a table as empty only if it is so under the table lock, whatever the session sees.

use anyhow::{Result, ensure};
use shardline_tests::{UpCluster, sql, timing::HANG, wait};

#[tokio::test(flavor = "multi_thread")]
async fn rows_that_commit_while_ddl_waits_are_kept() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let (mut writer, mut client) = (cluster.connect().await?, cluster.connect().await?);
    let mut shard = cluster.connect_shard("s1").await?;
    sql::run(&mut client, &["CREATE DATABASE d", "USE d"]).await?;
    let rows = Vec::from_iter((1..=40).map(|id| format!("({id})"))).join(",");
    let waiting =
        "SELECT COUNT(*) FROM information_schema.processlist WHERE info LIKE 'LOCK TABLES%'";
    for ddl in ["DROP TABLE t", "TRUNCATE t", "ALTER TABLE t ADD n INT AUTO_INCREMENT UNIQUE"] {
        let create = "CREATE TABLE IF NOT EXISTS d.t (id INT PRIMARY KEY) SHARD BY HASH (id)";
        sql::run(&mut writer, &[create, "BEGIN", &format!("INSERT INTO d.t VALUES {rows}")])
            .await?;
        let commit = async {
            wait::until("the statement waits", HANG, async || {
                ensure!(sql::value(&mut cluster.connect_shard("s1").await?, waiting).await? != "0");
                Ok(())
            })
            .await?;
            sql::run(&mut writer, &["COMMIT"]).await
        };
        tokio::try_join!(async { sql::run(&mut client, &[ddl]).await }, commit)?;
    }
    ensure!(sql::value(&mut client, "SELECT COUNT(DISTINCT n + 0) FROM t").await? == "40");

    for mode in ["SET SESSION TRANSACTION READ ONLY", "BEGIN"] {
        sql::run(&mut writer, &[mode]).await?;
        for ddl in ["DROP TABLE d.t", "TRUNCATE d.t", "ALTER TABLE d.t BROADCAST"] {
            ensure!(sql::error_of(&mut writer, ddl).await? == 1792, "{ddl}");
        }
    }
    sql::run(&mut client, &["SET max_join_size = 1", "DROP TABLE t"]).await?;
    let recycled =
        "SELECT COUNT(*) FROM information_schema.tables WHERE table_name LIKE 'recycled%'";
    ensure!(sql::value(&mut shard, recycled).await? == "3");
    Ok(())
}
