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

#[tokio::test(flavor = "multi_thread")]
async fn an_error_in_a_bulk_load_keeps_the_rest_of_the_transaction() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let mut client = cluster.connect().await?;
    let script = [
        "CREATE DATABASE d",
        "CREATE TABLE d.debit (n INT) SINGLE ON s1",
        "CREATE TABLE d.credit (n INT) SINGLE ON s2",
        "CREATE TABLE d.loaded (id INT PRIMARY KEY) SINGLE ON s2",
        "INSERT INTO d.credit VALUES (0)",
        "SET unique_checks = 0, foreign_key_checks = 0",
        "BEGIN",
        "INSERT INTO d.debit VALUES (-10)",
        "UPDATE d.credit SET n = 10",
        "INSERT INTO d.loaded VALUES (1), (2)",
    ];
    sql::run(&mut client, &script).await?;
    ensure!(sql::error_of(&mut client, "INSERT INTO d.loaded VALUES (3), (1)").await? == 1062);
    sql::run(&mut client, &["COMMIT"]).await?;
    ensure!(
        sql::rows(&mut client, "SELECT n, @@unique_checks + 0 FROM d.credit").await?
            == [["10", "0"]]
    );
    Ok(())
}
