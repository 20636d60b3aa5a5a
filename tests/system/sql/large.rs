//! Tests statements that span more than one packet.

use anyhow::{Result, ensure};
use mysql_async::prelude::Queryable;
use shardline_tests::{Database, sql};

#[tokio::test(flavor = "multi_thread")]
async fn parts_of_several_packets_are_answered() -> Result<()> {
    let table = "CREATE TABLE t (id INT NOT NULL PRIMARY KEY, v LONGTEXT) \
                 SHARD BY RANGE (id) (VALUES LESS THAN (5) ON s1, VALUES LESS THAN (MAXVALUE) ON s2)";
    let database = Database::create(&[table]).await?;
    let mut client = database.connect(0).await?;
    // Two packets for each shard.
    let text = "x".repeat(6 << 20);
    let rows: Vec<String> = [1, 2, 3, 5, 6, 7].map(|id| format!("({id},'{text}')")).into();
    client.query_drop(format!("INSERT INTO t VALUES {}", rows.join(","))).await?;
    ensure!(client.affected_rows() == 6);
    let found = sql::rows(&mut client, "SELECT COUNT(*), SUM(LENGTH(v)) FROM t").await?;
    ensure!(found == [["6".to_owned(), (text.len() * 6).to_string()]], "{found:?}");
    Ok(())
}
