//! Tests how cross-shard statements use connection pools and server-side prepared statements.

use crate::compute::{client, start};
use anyhow::{Result, ensure};
use mysql_async::prelude::Queryable;
use shardline_tests::sql;

#[tokio::test(flavor = "multi_thread")]
async fn full_pools_do_not_wait_for_each_other() -> Result<()> {
    let cluster = start("limits: {shard_connections_max: 2}\n").await?;
    let mut sessions = Vec::new();
    for number in 0..24 {
        let mut client = client(&cluster).await?;
        sessions.push(tokio::spawn(async move {
            for round in 0..5 {
                // It keeps a connection to any one shard, and then needs all.
                let one = format!("SELECT SLEEP(0.02) FROM t WHERE id = {}", number * 5 + round);
                sql::run(&mut client, &["BEGIN", &one, "SELECT COUNT(*) FROM t", "COMMIT"]).await?;
            }
            anyhow::Ok(())
        }));
    }
    for session in sessions {
        session.await??;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn servers_do_not_prepare_for_each_execution() -> Result<()> {
    let cluster = start("").await?;
    let mut client = client(&cluster).await?;
    let table = "CREATE TABLE made (id INT PRIMARY KEY AUTO_INCREMENT, v TEXT) SHARD BY HASH (id)";
    sql::run(&mut client, &[table]).await?;
    for n in 0..100_u64 {
        let read = "SELECT id FROM t WHERE n >= ? ORDER BY id LIMIT ?";
        let found: Vec<u64> = client.exec(read, (n, 2)).await?;
        ensure!(found == [2 * n, 2 * n + 1], "{found:?}");
        let text = format!("'{n}\\");
        client.exec_drop("INSERT INTO made (v) VALUES (?)", (&text,)).await?;
        let id = client.last_insert_id();
        let stored = client.exec_first("SELECT v FROM made WHERE id = ?", (id,)).await?;
        ensure!(stored == Some(text), "{stored:?}");
    }
    for shard in &cluster.shards {
        let status = "SHOW GLOBAL STATUS LIKE 'Com_stmt_prepare'";
        let prepared: u64 = sql::rows(&mut shard.connect().await?, status).await?[0][1].parse()?;
        ensure!(prepared < 20, "{prepared} statements were prepared");
    }
    Ok(())
}
