//! Upserts whose triggers the proxy fires.

use anyhow::{Result, ensure};
use shardline_tests::{Database, sql};

#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_date_becomes_the_zero_date_without_strict_mode() -> Result<()> {
    let setup = [
        "CREATE TABLE t (id INT PRIMARY KEY, day DATE) SHARD BY HASH (id)",
        "CREATE TABLE audit (id INT PRIMARY KEY, day DATE) SHARD BY HASH (id)",
        "CREATE TRIGGER changed AFTER UPDATE ON t FOR EACH ROW INSERT INTO audit VALUES (OLD.id + 50, OLD.day)",
        "INSERT INTO t VALUES (1, '2020-01-01')",
    ];
    let database = Database::create(&setup).await?;
    let mut client = database.connect(0).await?;

    let upsert = "INSERT INTO t VALUES (1, '2021-02-31') ON DUPLICATE KEY UPDATE day = VALUES(day)";
    sql::run(&mut client, &["SET sql_mode = ''", upsert]).await?;
    let stored = sql::value(&mut client, "SELECT day FROM t").await?;
    ensure!(stored == "0000-00-00", "{stored}");
    Ok(())
}
