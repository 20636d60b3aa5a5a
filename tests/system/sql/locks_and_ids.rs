//! Table locks, generated ids and LIMIT parameters behave as on one server.

use anyhow::{Result, ensure};
use mysql_async::{Value, prelude::Queryable};
use shardline_tests::{Cluster, ClusterConfig, Database, UpCluster, sql};

#[tokio::test(flavor = "multi_thread")]
async fn a_write_may_read_a_table_that_is_locked_for_reading() -> Result<()> {
    let cluster = Cluster::start(ClusterConfig { meta: 1, ..Default::default() }).await?;
    let mut client = cluster.connect(0).await?;
    let statements = [
        "CREATE DATABASE d",
        "USE d",
        "CREATE TABLE u (id INT PRIMARY KEY, n INT) SHARD BY HASH (id)",
        "CREATE TABLE o (id INT PRIMARY KEY, u INT) SHARD BY HASH (id)",
        "INSERT INTO u SELECT seq, 0 FROM seq_1_to_6",
        "INSERT INTO o SELECT seq, 7 - seq FROM seq_1_to_6",
        "LOCK TABLES u WRITE, o READ",
        "UPDATE u JOIN o ON o.u = u.id SET n = 5",
        "INSERT INTO u SELECT id + 10, u FROM o",
        "UPDATE u SET n = (SELECT MAX(u) FROM o)",
        "DELETE u FROM u JOIN o ON o.id = u.id WHERE o.u = 1",
    ];
    sql::run(&mut client, &statements).await?;
    for write in [
        "UPDATE u JOIN o ON o.u = u.id SET o.u = 5",
        "INSERT INTO o SELECT id + 10, n FROM u",
        "DELETE o FROM u JOIN o ON o.id = u.id",
        "SELECT * FROM o FOR UPDATE",
    ] {
        ensure!(sql::error_of(&mut client, write).await? == 1099, "{write}");
    }
    sql::run(&mut client, &["UNLOCK TABLES"]).await?;
    ensure!(sql::rows(&mut client, "SELECT COUNT(*), SUM(n) FROM u").await? == [["11", "66"]]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn ids_of_deleted_rows_are_not_reused_after_resharding() -> Result<()> {
    let mut cluster = UpCluster::start(&["--shards", "2"], None).await?;
    let mut client = cluster.connect().await?;
    let statements = [
        "CREATE DATABASE d",
        "USE d",
        "CREATE TABLE u (id INT AUTO_INCREMENT PRIMARY KEY, k INT NOT NULL) \
         COMMENT 'AUTO_INCREMENT=9'",
        "INSERT INTO u VALUES (1, 1), (2, 2), (50, 4)",
        "DELETE FROM u WHERE id = 50",
        "ALTER TABLE u SHARD BY HASH (k)",
        "INSERT INTO u (k) VALUES (9)",
    ];
    sql::run(&mut client, &statements).await?;
    ensure!(sql::value(&mut client, "SELECT id > 50 FROM u WHERE k = 9").await? == "1");
    cluster.stop().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_limit_parameter_of_any_type_counts_as_its_number() -> Result<()> {
    let setup = [
        "CREATE TABLE t (id INT PRIMARY KEY) SHARD BY HASH (id)",
        "INSERT INTO t SELECT seq FROM seq_1_to_9",
    ];
    let database = Database::create(&setup).await?;
    let mut client = database.connect(0).await?;
    let query = "SELECT id FROM t ORDER BY id LIMIT ?, ?";
    sql::run(&mut client, &[format!("PREPARE s FROM '{query}'")]).await?;
    for value in ["'2'", "2e0", "2.0"] {
        sql::run(&mut client, &[format!("SET @a = {value}")]).await?;
        ensure!(sql::rows(&mut client, "EXECUTE s USING @a, @a").await?.concat() == ["3", "4"]);
    }
    for value in [Value::from("2"), Value::Double(2.0)] {
        ensure!(client.exec::<i32, _, _>(query, vec![value.clone(), value]).await? == [3, 4]);
    }
    Ok(())
}
