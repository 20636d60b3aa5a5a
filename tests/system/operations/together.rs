//! Tests that every proxy reports statement statistics aggregated over all proxies.

use anyhow::{Result, ensure};
use mysql_async::prelude::Queryable;
use shardline_tests::{Cluster, ClusterConfig, sql};

#[tokio::test(flavor = "multi_thread")]
async fn statements_of_all_proxies_are_added_up() -> Result<()> {
    let config = ClusterConfig { shards: 2, meta: 1, proxies: 2, ..ClusterConfig::default() };
    let cluster = Cluster::start(config).await?;
    let (mut one, mut other) = (cluster.connect(0).await?, cluster.connect(1).await?);
    let statements = [
        "CREATE DATABASE d",
        "CREATE TABLE d.t (k INT NOT NULL PRIMARY KEY, v INT) SHARD BY HASH (k)",
        "INSERT INTO d.t VALUES (1, 1), (2, 2)",
    ];
    sql::run(&mut one, &statements).await?;
    for (client, times) in [(&mut one, 1), (&mut other, 2)] {
        for _ in 0..times {
            client.query_drop("SELECT v FROM d.t WHERE k = 1").await?;
        }
    }
    other.query_drop("SELECT SLEEP(0.3), v FROM d.t WHERE k = 2").await?;
    let sessions = [one.id(), other.id()].map(|id| id.to_string());
    for client in [&mut one, &mut other] {
        let top = "SELECT calls, shards_touched FROM shardline.top_sql \
                   WHERE statement = 'SELECT v FROM d . t WHERE k = ?' OR statement LIKE 'SELECT v FROM%'";
        let top = sql::rows(client, top).await?;
        ensure!(top == [["3", "1.000"]], "{top:?}");
        let slow = "SELECT session, shards FROM shardline.slow_sql WHERE statement LIKE '%SLEEP%'";
        let slow = sql::rows(client, slow).await?;
        ensure!(slow.len() == 1 && slow[0][0] == sessions[1], "{slow:?}");
        let seen = sql::rows(client, "SELECT id FROM shardline.sessions ORDER BY id").await?;
        let seen: Vec<String> = seen.into_iter().flatten().collect();
        ensure!(sessions.iter().all(|id| seen.contains(id)), "{seen:?}");
    }
    Ok(())
}
