//! Restored events, views and triggers run as they did, and as the same accounts.

mod slow {
    use crate::operations::{ends_with, json};
    use anyhow::{Context, Result, ensure};
    use shardline_tests::{UpCluster, sql, timing::HANG, wait};

    const ONE_SHARD: [&str; 4] = ["--shards", "1", "--compute", "0"];

    #[tokio::test(flavor = "multi_thread")]
    async fn each_one_time_event_runs_once_or_is_noted() -> Result<()> {
        const EVENTS: usize = 20;
        let cluster = UpCluster::start(&ONE_SHARD, None).await?;
        let mut client = cluster.connect().await?;
        let setup = [
            "CREATE DATABASE d",
            "CREATE TABLE d.runs (n INT)",
            "CREATE USER batch@'10.%'",
            "GRANT ALL ON d.* TO batch@'10.%'",
            "SET GLOBAL event_scheduler = OFF",
        ];
        sql::run(&mut client, &setup).await?;
        for n in 0..EVENTS {
            let create = format!(
                "CREATE DEFINER = batch@'10.%' EVENT d.e{n} ON SCHEDULE AT NOW() + INTERVAL {} SECOND \
                 DO INSERT INTO d.runs VALUES ({n})",
                n + 2
            );
            sql::run(&mut client, &[&create]).await?;
        }
        let shown = sql::rows(&mut client, "SHOW CREATE EVENT d.e0").await?;
        ensure!(shown[0][3].starts_with("CREATE DEFINER=`batch`@`10.%` EVENT"), "{shown:?}");
        let backup = json(&cluster, &["backup", "create"]).await?;
        let loss = ["DROP DATABASE d", "DROP USER batch@'10.%'", "SET GLOBAL event_scheduler = ON"];
        sql::run(&mut client, &loss).await?;

        let id = backup["id"].as_str().context("no id")?;
        let notes = json(&cluster, &["restore", "start", id, "--configuration"]).await?["notes"]
            .to_string();
        let expected = (0..EVENTS).filter(|n| !notes.contains(&format!("d.e{n} is past its time")));
        let expected = Vec::from_iter(expected.map(|n| n.to_string()));
        wait::until("the events have run", HANG, async || {
            let runs = sql::rows(&mut cluster.connect().await?, "SELECT n FROM d.runs ORDER BY n")
                .await?
                .concat();
            ensure!(runs == expected, "{runs:?} after {notes}");
            Ok(())
        })
        .await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_dropped_definer_is_not_replaced_by_an_account_with_another_host() -> Result<()> {
        let cluster = UpCluster::start(&ONE_SHARD, None).await?;
        let mut client = cluster.connect().await?;
        let setup = [
            "CREATE DATABASE d",
            "CREATE USER a@'10.%', a@'%'",
            "CREATE DEFINER = a@'10.%' VIEW d.v AS SELECT 1",
            "CREATE DEFINER = a@'10.%' EVENT d.e ON SCHEDULE AT '2037-01-01' DO DO 1",
            "CREATE DEFINER = a@'10.%' PROCEDURE d.p() DO 1",
            "DROP USER a@'10.%'",
        ];
        sql::run(&mut client, &setup).await?;
        let backup = json(&cluster, &["backup", "create"]).await?;
        sql::run(&mut client, &["DROP DATABASE d"]).await?;
        json(&cluster, &["restore", "start", backup["id"].as_str().context("no id")?]).await?;

        for show in ["SHOW CREATE VIEW d.v", "SHOW CREATE EVENT d.e", "SHOW CREATE PROCEDURE d.p"] {
            let shown = sql::rows(&mut client, show).await?.concat().concat();
            ensure!(shown.contains("DEFINER=`a`@`10.%`"), "{shown}");
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_table_is_not_restored_without_its_triggers() -> Result<()> {
        let cluster = UpCluster::start(&ONE_SHARD, None).await?;
        let mut client = cluster.connect().await?;
        let setup = [
            "CREATE DATABASE d",
            "CREATE TABLE d.t (id INT PRIMARY KEY, up INT, CONSTRAINT k FOREIGN KEY (up) REFERENCES d.t (id))",
            "CREATE TRIGGER d.g BEFORE INSERT ON d.t FOR EACH ROW SET NEW.id = 7",
        ];
        sql::run(&mut client, &setup).await?;
        let backup = json(&cluster, &["backup", "create"]).await?;
        sql::run(&mut client, &["RENAME TABLE d.t TO d.old"]).await?;

        let restore =
            ["restore", "start", backup["id"].as_str().context("no id")?, "--table", "d.t"];
        let refusal = ends_with(&cluster, 5, &restore).await?;
        ensure!(refusal.contains("trigger d.g exists, on table old"), "{refusal}");
        sql::run(&mut client, &["DROP TRIGGER d.g"]).await?;
        let refusal = ends_with(&cluster, 5, &restore).await?;
        ensure!(refusal.contains("foreign key d.k exists, on table old"), "{refusal}");
        sql::run(&mut client, &["ALTER TABLE d.old DROP FOREIGN KEY k"]).await?;
        json(&cluster, &restore).await?;
        sql::run(&mut client, &["INSERT INTO d.t (id) VALUES (1)"]).await?;
        assert_eq!(sql::value(&mut client, "SELECT id FROM d.t").await?, "7");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_single_tables_trigger_keeps_the_collation_that_it_inherited() -> Result<()> {
        let cluster = UpCluster::start(&ONE_SHARD, None).await?;
        let mut client = cluster.connect().await?;
        let setup = [
            "CREATE DATABASE d COLLATE utf8mb4_bin",
            "CREATE TABLE d.t (id INT PRIMARY KEY, s VARCHAR(30))",
            "CREATE TRIGGER d.g BEFORE INSERT ON d.t FOR EACH ROW BEGIN DECLARE v CHAR; SET NEW.s = COLLATION(v); END",
            "ALTER DATABASE d COLLATE utf8mb4_general_ci",
        ];
        sql::run(&mut client, &setup).await?;
        let backup = json(&cluster, &["backup", "create"]).await?;
        sql::run(&mut client, &["DROP TABLE d.t"]).await?;
        json(
            &cluster,
            &["restore", "start", backup["id"].as_str().context("no id")?, "--table", "d.t"],
        )
        .await?;

        sql::run(&mut client, &["INSERT INTO d.t (id) VALUES (1)"]).await?;
        assert_eq!(sql::value(&mut client, "SELECT s FROM d.t").await?, "utf8mb4_bin");
        Ok(())
    }
}
