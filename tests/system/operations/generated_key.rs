//! Moves a table whose shard key is a virtual generated column, with writes after the verification.

use anyhow::{Result, ensure};
use mysql_async::Conn;
use shardline_tests::{Cluster, ClusterConfig, sql};
use std::time::{Duration, Instant};

async fn wait_for_phase(client: &mut Conn, job: &str, phase: &str) -> Result<()> {
    let query = format!("SELECT phase, last_error FROM shardline.jobs WHERE id = {job}");
    let begun = Instant::now();
    loop {
        let row = sql::rows(client, &query).await?.concat();
        if row[0] == phase {
            return Ok(());
        }
        ensure!(row[0] != "failed" && begun.elapsed() < Duration::from_secs(120), "{row:?}");
        tokio::time::sleep(Duration::from_millis(150)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_follow_a_virtual_shard_key() -> Result<()> {
    let cluster = Cluster::start(ClusterConfig { shards: 2, ..Default::default() }).await?;
    let mut client = cluster.connect(0).await?;
    let insert = |ids: std::ops::Range<u32>| {
        let rows: Vec<String> = ids.map(|id| format!("({id}, {id}, 0)")).collect();
        format!("INSERT INTO v.t (id, a, n) VALUES {}", rows.join(", "))
    };
    let create = "CREATE TABLE v.t (id INT PRIMARY KEY, a INT, n INT, k INT AS (a + 1) VIRTUAL) \
                  SHARD BY HASH (k)";
    sql::run(&mut client, &["CREATE DATABASE v", create, &insert(0..60)]).await?;
    let start =
        "CALL shardline.rebalance_start('table=v.t', 'slots=0-4000', 'to=s2', 'until=ready')";
    let job = sql::rows(&mut client, start).await?.concat().remove(0);
    wait_for_phase(&mut client, &job, "ready").await?;
    let changes = [
        &insert(60..80),
        "UPDATE v.t SET n = 1",
        "DELETE FROM v.t WHERE id < 20",
        "UPDATE v.t SET a = a + 1000 WHERE id < 40",
    ];
    sql::run(&mut client, &changes).await?;
    sql::rows(&mut client, &format!("CALL shardline.rebalance_cutover({job})")).await?;
    wait_for_phase(&mut client, &job, "watching").await?;
    let totals = sql::rows(&mut client, "SELECT COUNT(*), SUM(n), SUM(a - id) FROM v.t").await?;
    ensure!(totals.concat() == ["60", "60", "20000"], "{totals:?}");
    Ok(())
}
