//! Tests that an event runs once per cluster, with its definer's privileges, whichever proxy lives.

use anyhow::{Result, ensure};
use shardline_tests::{
    cluster::{Cluster, ClusterConfig},
    sql, wait,
};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(90);

/// Waits until a query on a proxy returns 1.
async fn until(cluster: &Cluster, proxy: usize, query: &str) -> Result<()> {
    wait::until(query, PATIENCE, || async {
        let value = sql::value(&mut cluster.connect(proxy).await?, query).await?;
        ensure!(value == "1", "it returns {value}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_runs_once_and_survives_a_proxy() -> Result<()> {
    let mut cluster = Cluster::start(ClusterConfig { meta: 1, ..ClusterConfig::default() }).await?;
    let mut client = cluster.connect(0).await?;
    let make = [
        "CREATE DATABASE d",
        "USE d",
        "CREATE TABLE tick (id INT AUTO_INCREMENT PRIMARY KEY, what TEXT) SHARD BY HASH (id)",
        "CREATE USER clerk",
        "GRANT EVENT ON d.* TO clerk",
        "SET GLOBAL event_scheduler = OFF",
        "SET time_zone = '+05:30'",
        "CREATE DEFINER = clerk EVENT denied ON SCHEDULE AT NOW() + INTERVAL 5 SECOND DO INSERT INTO tick (what) VALUES ('denied')",
    ];
    sql::run(&mut client, &make).await?;
    for number in 0..8 {
        let create = format!(
            "CREATE EVENT once{number} ON SCHEDULE AT NOW() + INTERVAL 5 SECOND DO BEGIN SELECT * FROM tick; \
             INSERT INTO tick (what) VALUES (CONCAT('once', @@time_zone)); END"
        );
        sql::run(&mut client, &[create]).await?;
    }
    let every =
        "CREATE EVENT often ON SCHEDULE EVERY 1 SECOND DO INSERT INTO tick (what) VALUES ('often')";
    sql::run(&mut client, &[every]).await?;
    ensure!(sql::value(&mut client, "SELECT @@event_scheduler").await? == "OFF");
    ensure!(sql::rows(&mut client, "SHOW EVENTS LIKE 'once%'").await?.len() == 8);
    ensure!(sql::rows(&mut client, "SHOW EVENTS WHERE Type = 'RECURRING'").await?.len() == 1);
    ensure!(sql::value(&mut client, "SELECT COUNT(*) FROM tick").await? == "0");

    // The shown definition creates the same event.
    let shown = sql::rows(&mut client, "SHOW CREATE EVENT often").await?.concat();
    sql::run(&mut client, &["DROP EVENT often", &shown[3]]).await?;
    ensure!(sql::rows(&mut client, "SHOW CREATE EVENT often").await?.concat() == shown);
    ensure!(sql::error_of(&mut client, "RUN EVENT often").await? == 1064);
    let mut clerk =
        sql::connect(cluster.options(0).user(Some("clerk")).pass(None::<String>)).await?;
    let as_root = "CREATE DEFINER = root EVENT d.e ON SCHEDULE EVERY 1 DAY DO DO 1";
    ensure!(sql::error_of(&mut clerk, as_root).await? == 1227);
    ensure!(sql::error_of(&mut clerk, "SHOW EVENTS FROM other").await? == 1044);

    sql::run(&mut client, &["SET GLOBAL event_scheduler = ON"]).await?;
    until(&cluster, 1, "SELECT COUNT(*) = 1 FROM information_schema.events").await?;
    until(&cluster, 1, "SELECT COUNT(*) >= 8 FROM d.tick WHERE what = 'once+05:30'").await?;
    for dead in [0, 1] {
        cluster.proxies[dead].process.kill().await?;
        let mut other = cluster.connect(1 - dead).await?;
        let count = "SELECT COUNT(*) FROM d.tick WHERE what = 'often'";
        let before = sql::value(&mut other, count).await?;
        until(&cluster, 1 - dead, &format!("SELECT ({count}) > {before} + 1")).await?;
        cluster.proxies[dead].restart().await?;
        cluster.wait_proxy(dead).await?;
    }
    let mut client = cluster.connect(0).await?;
    let others = "SELECT what, COUNT(*) FROM d.tick WHERE what <> 'often' GROUP BY what";
    let others = sql::rows(&mut client, others).await?;
    ensure!(others == [["once+05:30", "8"]], "{others:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_waits_for_its_shard() -> Result<()> {
    let config = ClusterConfig { shards: 2, meta: 1, proxies: 1, ..ClusterConfig::default() };
    let cluster = Cluster::start(config).await?;
    let mut client = cluster.connect(0).await?;
    sql::run(&mut client, &["SET GLOBAL event_scheduler = OFF"]).await?;
    for shard in ["s1", "s2"] {
        let setup = [
            format!("CREATE DATABASE {shard}"),
            format!("CREATE TABLE {shard}.t (n INT) SINGLE ON {shard}"),
            format!(
                "CREATE EVENT {shard}.e ON SCHEDULE AT NOW() + INTERVAL 3 SECOND DO INSERT INTO t VALUES (1)"
            ),
        ];
        sql::run(&mut client, &setup).await?;
    }
    let has_run = async |shard: &str| {
        wait::until("the event has run", shardline_tests::timing::HANG, async || {
            sql::value(&mut cluster.connect(0).await?, &format!("SELECT n FROM {shard}.t")).await
        })
        .await
    };

    let mut first = cluster.shards[0].connect().await?;
    sql::run(&mut first, &["SET GLOBAL read_only = ON"]).await?;
    sql::run(&mut client, &["SET GLOBAL event_scheduler = ON"]).await?;
    has_run("s2").await?;
    ensure!(sql::rows(&mut client, "SHOW EVENTS FROM s1").await?.len() == 1);
    sql::run(&mut first, &["SET GLOBAL read_only = OFF"]).await?;
    has_run("s1").await.map(drop)
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn only_an_event_that_is_dropped_commits_its_open_transaction() -> Result<()> {
        let cluster =
            Cluster::start(ClusterConfig { shards: 1, meta: 1, proxies: 1, ..Default::default() })
                .await?;
        // The second INSERT waits for the first one's lock, and succeeds only after its rollback.
        let setup = [
            "CREATE DATABASE d",
            "CREATE TABLE d.r (id INT PRIMARY KEY, name VARCHAR(9))",
            "CREATE TABLE d.started (id INT) ENGINE = MyISAM",
            "CREATE EVENT d.kept ON SCHEDULE AT NOW() + INTERVAL 2 SECOND ON COMPLETION PRESERVE DO \
             BEGIN START TRANSACTION; INSERT INTO d.r VALUES (1, 'kept'); INSERT INTO d.started VALUES (1); END",
        ];
        let mut client = cluster.connect(0).await?;
        sql::run(&mut client, &setup).await?;
        until(&cluster, 0, "SELECT COUNT(*) FROM d.started").await?;

        let dropped = "CREATE EVENT d.dropped ON SCHEDULE AT NOW() + INTERVAL 2 SECOND DO \
             BEGIN START TRANSACTION; INSERT INTO d.r VALUES (1, 'dropped'); END";
        sql::run(&mut client, &[dropped]).await?;
        until(&cluster, 0, "SELECT COUNT(*) FROM d.r WHERE name = 'dropped'").await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_event_keeps_the_collation_that_its_database_had() -> Result<()> {
        let cluster =
            Cluster::start(ClusterConfig { shards: 1, meta: 1, proxies: 1, ..Default::default() })
                .await?;
        let setup = [
            "CREATE DATABASE d COLLATE utf8mb4_general_ci",
            "CREATE TABLE d.r (id INT PRIMARY KEY, name VARCHAR(64))",
            "CREATE EVENT d.e ON SCHEDULE EVERY 1 SECOND DO BEGIN DECLARE x VARCHAR(5) DEFAULT 'a'; \
             INSERT IGNORE INTO d.r SELECT 2, COLLATION(x) FROM d.r WHERE id = 1; END",
            "ALTER DATABASE d COLLATE utf8mb4_bin",
            "INSERT INTO d.r VALUES (1, 'altered')",
        ];
        let mut client = cluster.connect(0).await?;
        sql::run(&mut client, &setup).await?;

        until(&cluster, 0, "SELECT COUNT(*) = 2 FROM d.r").await?;
        let found = sql::value(&mut client, "SELECT name FROM d.r WHERE id = 2").await?;
        assert_eq!(found, "utf8mb4_general_ci");

        let moved = [
            "CREATE DATABASE other COLLATE latin1_bin",
            "CREATE EVENT other.f ON SCHEDULE EVERY 1 SECOND DO BEGIN DECLARE x VARCHAR(5) DEFAULT 'a'; \
             INSERT IGNORE INTO d.r SELECT 4, COLLATION(x) FROM d.r WHERE id = 3; END",
            "ALTER EVENT other.f RENAME TO d.f",
            "INSERT INTO d.r VALUES (3, 'renamed')",
        ];
        sql::run(&mut client, &moved).await?;
        until(&cluster, 0, "SELECT COUNT(*) = 4 FROM d.r").await?;
        assert_eq!(
            sql::value(&mut client, "SELECT name FROM d.r WHERE id = 4").await?,
            "latin1_bin"
        );
        Ok(())
    }
}
