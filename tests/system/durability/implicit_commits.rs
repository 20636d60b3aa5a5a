//! A schema change commits the session's transaction, and then does not wait for it.

use anyhow::Result;
use shardline_tests::{UpCluster, sql, timing::HANG};

#[tokio::test(flavor = "multi_thread")]
async fn reshard_does_not_wait_for_its_own_sessions_transaction() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let mut client = cluster.connect().await?;
    let statements = [
        "CREATE DATABASE d",
        "CREATE TABLE d.t (id INT PRIMARY KEY, owner VARCHAR(9) NOT NULL) SHARD BY HASH (owner)",
        "SET autocommit = 0",
        "INSERT INTO d.t VALUES (1, 'a'), (2, 'b'), (3, 'c')",
        "ALTER TABLE d.t MODIFY owner VARCHAR(9) NOT NULL COLLATE utf8mb4_bin",
        "UPDATE d.t SET owner = 'x'",
        "ALTER TABLE d.t SHARD BY HASH (id)",
        "ROLLBACK",
    ];
    tokio::time::timeout(HANG, sql::run(&mut client, &statements)).await??;
    assert_eq!(sql::value(&mut client, "SELECT GROUP_CONCAT(owner) FROM d.t").await?, "x,x,x");
    Ok(())
}
