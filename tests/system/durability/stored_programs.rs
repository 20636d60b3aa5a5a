//! A change of a trigger or a routine reaches all shards or none.

use anyhow::{Result, ensure};
use shardline_tests::{Cluster, ClusterConfig, sql, timing::HANG, wait};

const TRIGGER: &str = "TRIGGER d.g BEFORE INSERT ON d.t FOR EACH ROW";
const FUNCTION: &str = "FUNCTION d.f(x INT) RETURNS INT DETERMINISTIC";

async fn start() -> Result<Cluster> {
    let config = ClusterConfig { shards: 2, meta: 1, proxies: 1, ..ClusterConfig::default() };
    let cluster = Cluster::start(config).await?;
    let setup = [
        "CREATE DATABASE d",
        "CREATE TABLE d.t (id INT PRIMARY KEY, n INT) SHARD BY RANGE (id) \
         (VALUES LESS THAN (2) ON s1, VALUES LESS THAN (MAXVALUE) ON s2)",
        &format!("CREATE {TRIGGER} SET NEW.n = 1"),
        &format!("CREATE {FUNCTION} RETURN 1"),
    ];
    sql::run(&mut cluster.connect(0).await?, &setup).await?;
    Ok(cluster)
}

/// Checks what the trigger stores and the function returns, on each shard.
async fn assert_effects(cluster: &Cluster, expected: [&str; 2]) -> Result<()> {
    let mut client = cluster.connect(0).await?;
    for id in 1..=2 {
        sql::run(&mut client, &[format!("REPLACE INTO d.t VALUES ({id}, 0)")]).await?;
        let rows =
            sql::rows(&mut client, &format!("SELECT n, d.f(id) FROM d.t WHERE id = {id}")).await?;
        ensure!(rows == [expected], "shard {id}: {rows:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_replacement_keeps_the_old_program() -> Result<()> {
    let mut cluster = start().await?;
    let mut client = cluster.connect(0).await?;
    for rest in ["SET NEW.missing = 2", "FOLLOWS missing SET NEW.n = 2", "FOLLOWS g SET NEW.n = 2"]
    {
        sql::error_of(&mut client, &format!("CREATE OR REPLACE {TRIGGER} {rest}")).await?;
    }
    sql::error_of(&mut client, &format!("CREATE OR REPLACE {FUNCTION} BEGIN END")).await?;
    ensure!(cluster.catalog().await?.function("d", "f").is_some_and(|it| it.definer.is_some()));
    assert_effects(&cluster, ["1", "1"]).await?;

    cluster.shards[1].kill().await?;
    for statement in [
        &format!("CREATE OR REPLACE {TRIGGER} SET NEW.n = 2"),
        &format!("CREATE OR REPLACE {FUNCTION} RETURN 2"),
        "DROP FUNCTION d.f",
    ] {
        sql::error_of(&mut client, statement).await?;
    }
    cluster.shards[1].restart().await?;
    wait::until("the shard is back", HANG, async || assert_effects(&cluster, ["1", "1"]).await)
        .await
}

mod slow {
    use super::*;

    /// Runs a statement in a proxy that crashes at a fault point, and waits for its successor.
    async fn interrupt(cluster: &mut Cluster, point: &str, statement: &str) -> Result<()> {
        cluster.proxies[0].process.terminate(HANG).await?;
        let fault = ("SHARDLINE_FAULTS".into(), format!("schema.{point}=crash").into());
        cluster.proxies[0].restart_in(vec![fault]).await?;
        cluster.wait_proxy(0).await?;
        ensure!(sql::run(&mut cluster.connect(0).await?, &[statement]).await.is_err());
        cluster.proxies[0].restart().await?;
        cluster.wait_proxy(0).await?;
        wait::until(statement, HANG, async || {
            ensure!(cluster.catalog().await?.schema_changes.is_empty());
            Ok(())
        })
        .await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_successor_completes_the_change() -> Result<()> {
        let mut cluster = start().await?;
        interrupt(&mut cluster, "shard_done/1", "DROP FUNCTION d.f").await?;
        for (point, statement, expected) in [
            ("shard_done/1", format!("CREATE {FUNCTION} RETURN 2"), ["1", "2"]),
            ("running", format!("CREATE OR REPLACE {TRIGGER} SET NEW.missing = 2"), ["1", "2"]),
            ("shard_done/1", format!("CREATE OR REPLACE {TRIGGER} SET NEW.n = 2"), ["2", "2"]),
            ("shard_done/1", "DROP TRIGGER d.g".to_owned(), ["0", "2"]),
            ("shard_done/1", format!("CREATE {TRIGGER} SET NEW.n = 3"), ["3", "2"]),
        ] {
            interrupt(&mut cluster, point, &statement).await?;
            assert_effects(&cluster, expected).await?;
        }
        ensure!(cluster.catalog().await?.function("d", "f").is_some_and(|it| it.definer.is_some()));
        Ok(())
    }
}
