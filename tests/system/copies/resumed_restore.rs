//! Backups and restores can be cancelled, and a restore resumes.

use crate::operations::{ends_with, json};
use anyhow::{Context, Result, ensure};
use shardline_tests::{UpCluster, import::checksums, sql, timing::HANG, wait};

async fn wait_for_staged_tables(cluster: &UpCluster) -> Result<()> {
    wait::until("the tables are staged", HANG, async || {
        let staged = "SHOW TABLES FROM d LIKE '%shardline_restore%'";
        let mut shard = cluster.connect_shard("s1").await?;
        ensure!(!sql::rows(&mut shard, staged).await?.is_empty());
        Ok(())
    })
    .await
}

/// Starts a task, and cancels it once it has processed `rows` rows.
async fn cancel(
    cluster: &UpCluster,
    start: &[&str],
    show: &str,
    step: &str,
    rows: u64,
) -> Result<()> {
    let task = json(cluster, &[start, &["--workers", "1", "--no-wait"]].concat()).await?;
    let id = task["id"].as_str().context("no id")?;
    wait::until("the task has made progress", HANG, async || {
        let view = json(cluster, &[start[0], show, id]).await?;
        let progress = &view.pointer("/items/0").unwrap_or(&view)["progress"];
        ensure!(progress["step"] == step && progress["rows"].as_u64() >= Some(rows), "{view}");
        Ok(())
    })
    .await?;
    ends_with(cluster, 0, &[start[0], "cancel", id]).await.map(drop)
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_cancelled_restore_resumes_unless_its_rows_were_changed() -> Result<()> {
        let mut cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        let mut client = cluster.connect().await?;
        sql::run(&mut client, &["CREATE DATABASE d"]).await?;
        for (table, key, batches) in
            [("a", "PRIMARY KEY", 1), ("b", "PRIMARY KEY", 150), ("c", "", 1)]
        {
            let create = format!("CREATE TABLE d.{table} (id INT {key}, v INT) SHARD BY HASH (id)");
            sql::run(&mut client, &[create]).await?;
            for batch in 0..batches {
                let rows =
                    Vec::from_iter((0..5_000).map(|id| format!("({},1)", batch * 5_000 + id)));
                sql::run(
                    &mut client,
                    &[format!("INSERT INTO d.{table} VALUES {}", rows.join(","))],
                )
                .await?;
            }
        }
        let before = checksums(&mut client, "d").await?;
        let options = sql::rows(&mut client, "SHOW CREATE DATABASE d").await?;
        cancel(&cluster, &["backup", "create"], "show", "reading tables", 1).await?;
        let backup = json(&cluster, &["backup", "create"]).await?;
        let restore = ["restore", "start", backup["id"].as_str().context("no id")?];

        for (change, restarts) in [
            ("ALTER DATABASE d COLLATE latin1_bin", false),
            ("UPDATE d.a SET v = 2 WHERE id = 1", true),
            ("INSERT INTO d.c VALUES (1,1),(1,1)", true),
        ] {
            sql::run(&mut client, &["DROP DATABASE d"]).await?;
            cancel(&cluster, &restore, "status", "loading rows", 5_001).await?;
            if !restarts {
                let partial = json(&cluster, &["backup", "create"]).await?;
                ensure!(partial["omitted"].to_string().contains("had not loaded yet"), "{partial}");
            }
            sql::run(&mut client, &["CREATE VIEW d.later AS SELECT 1"]).await?;
            ensure!(
                ends_with(&cluster, 1, &restore).await?.contains("d.later is not from the backup")
            );
            sql::run(&mut client, &["DROP VIEW d.later", change]).await?;
            let mut again = restore.to_vec();
            if restarts {
                let changed = checksums(&mut client, "d").await?;
                ensure!(ends_with(&cluster, 1, &restore).await?.contains("not from the backup"));
                ensure!(checksums(&mut client, "d").await? == changed);
                again.push("--overwrite");
            }
            ends_with(&cluster, 0, &again).await?;
            ensure!(checksums(&mut client, "d").await? == before);
            assert_eq!(sql::rows(&mut client, "SHOW CREATE DATABASE d").await?, options);
            let log = cluster.process().log_text();
            ensure!(
                log.contains("resuming the restore")
                    && log.contains("restarting the restore") == restarts
            );
        }

        // A deleted row makes it load all tables again, beside the incomplete ones.
        sql::run(&mut client, &["DROP DATABASE d"]).await?;
        cancel(&cluster, &restore, "status", "loading rows", 100_001).await?;
        sql::run(&mut client, &["DELETE FROM d.a WHERE id = 1"]).await?;
        let write = async {
            wait_for_staged_tables(&cluster).await?;
            sql::run(&mut client, &["INSERT INTO d.a VALUES (-1, 1)"]).await
        };
        let (refusal, ()) = tokio::try_join!(ends_with(&cluster, 1, &restore), write)?;
        ensure!(refusal.contains("has rows that are not from the backup"), "{refusal}");
        ensure!(sql::value(&mut client, "SELECT v FROM d.a WHERE id = -1").await? == "1");

        sql::run(&mut client, &["DELETE FROM d.a WHERE id = -1"]).await?;
        ends_with(&cluster, 0, &restore).await?;
        ensure!(checksums(&mut client, "d").await? == before);

        // The exchange waits for a transaction whose row the check before it could not see.
        sql::run(&mut client, &["DROP DATABASE d"]).await?;
        cancel(&cluster, &restore, "status", "loading rows", 100_001).await?;
        sql::run(&mut client, &["DELETE FROM d.a WHERE id = 1"]).await?;
        let commit = async {
            // On MySQL, the restore's ALTER DATABASE would wait for an earlier transaction.
            wait_for_staged_tables(&cluster).await?;
            sql::run(&mut client, &["BEGIN", "INSERT INTO d.a VALUES (-2, 7)"]).await?;
            wait::until("the exchange", HANG, async || {
                let status = json(&cluster, &["restore", "status"]).await?.to_string();
                ensure!(status.contains("replacing the old tables"), "{status}");
                Ok(())
            })
            .await?;
            sql::run(&mut client, &["COMMIT"]).await
        };
        let (refusal, ()) = tokio::try_join!(ends_with(&cluster, 1, &restore), commit)?;
        ensure!(refusal.contains("has rows that are not from the backup"), "{refusal}");
        let old =
            sql::value(&mut client, r"SHOW TABLES FROM d LIKE '\_shardline\_old%\_a'").await?;
        ensure!(
            sql::value(&mut client, &format!("SELECT v FROM d.{old} WHERE id = -2")).await? == "7"
        );
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_restore_resumes_a_table_with_a_global_prefix_key() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "5", "--compute", "0"], None).await?;
        let mut client = cluster.connect().await?;
        let rows = Vec::from_iter((0..3_000).map(|id| format!("({id}, '{id:05}')"))).join(",");
        let setup = [
            "CREATE DATABASE d",
            "CREATE TABLE d.t (id INT PRIMARY KEY, ref BINARY(8), UNIQUE (ref(5))) SHARD BY HASH (id)",
            &format!("INSERT INTO d.t VALUES {rows}"),
            "CREATE TABLE d.first (id INT PRIMARY KEY)",
        ];
        sql::run(&mut client, &setup).await?;
        for batch in 0..150 {
            let rows = Vec::from_iter((0..5_000).map(|id| format!("({})", batch * 5_000 + id)));
            sql::run(&mut client, &[format!("INSERT INTO d.first VALUES {}", rows.join(","))])
                .await?;
        }
        let before = checksums(&mut client, "d").await?;
        let backup = json(&cluster, &["backup", "create"]).await?;
        let restore = ["restore", "start", backup["id"].as_str().context("no id")?, "--yes"];
        sql::run(&mut client, &["DROP DATABASE d"]).await?;

        cancel(&cluster, &restore, "status", "loading rows", 1).await?;
        ends_with(&cluster, 0, &restore).await?;
        ensure!(checksums(&mut client, "d").await? == before);
        ends_with(&cluster, 0, &["inspect", "data", "check"]).await.map(drop)
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_a_restore_resumes_a_versioned_table_without_a_key() -> Result<()> {
        let mut cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        let mut client = cluster.connect().await?;
        let create =
            ["CREATE DATABASE d", "CREATE TABLE d.t (id INT, v INT) WITH SYSTEM VERSIONING"];
        sql::run(&mut client, &create).await?;
        for batch in 0..60 {
            let rows = Vec::from_iter((0..5_000).map(|id| format!("({}, 1)", batch * 5_000 + id)));
            sql::run(&mut client, &[format!("INSERT INTO d.t VALUES {}", rows.join(","))]).await?;
            sql::run(&mut client, &["UPDATE d.t SET v = v + 1 WHERE id < 9"]).await?;
        }
        let versions = "SELECT COUNT(*), SUM(id), SUM(v) FROM d.t FOR SYSTEM_TIME ALL";
        let before = sql::rows(&mut client, versions).await?;
        let backup = json(&cluster, &["backup", "create"]).await?;
        let restore = ["restore", "start", backup["id"].as_str().context("no id")?];
        sql::run(&mut client, &["DROP DATABASE d"]).await?;

        cancel(&cluster, &restore, "status", "loading rows", 1).await?;
        ends_with(&cluster, 0, &restore).await?;
        assert_eq!(sql::rows(&mut client, versions).await?, before);
        ensure!(!cluster.process().log_text().contains("restarting the restore"));
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_resumed_restore_keeps_a_row_that_is_committed_after_its_check() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        let mut client = cluster.connect().await?;
        sql::run(&mut client, &["CREATE DATABASE d", "CREATE TABLE d.t (id INT)"]).await?;
        for batch in 0..60 {
            let rows = Vec::from_iter((0..5_000).map(|id| format!("({})", batch * 5_000 + id)));
            sql::run(&mut client, &[format!("INSERT INTO d.t VALUES {}", rows.join(","))]).await?;
        }
        let backup = json(&cluster, &["backup", "create"]).await?;
        let restore = ["restore", "start", backup["id"].as_str().context("no id")?];
        sql::run(&mut client, &["DROP DATABASE d"]).await?;
        cancel(&cluster, &restore, "status", "loading rows", 1).await?;

        sql::run(&mut client, &["BEGIN", "INSERT INTO d.t VALUES (-1)"]).await?;
        let commit = async {
            wait::until("the restore waits for the transaction", HANG, async || {
                let running = sql::rows(&mut cluster.connect().await?, "SHOW PROCESSLIST")
                    .await?
                    .concat()
                    .concat();
                ensure!(
                    ["TABLES `d`.`t`", "TRUNCATE", "ALTER DATABASE"]
                        .iter()
                        .any(|it| running.contains(it)),
                    "{running}"
                );
                Ok(())
            })
            .await?;
            sql::run(&mut client, &["COMMIT"]).await
        };
        let (refusal, ()) = tokio::try_join!(ends_with(&cluster, 1, &restore), commit)?;
        ensure!(refusal.contains("rows that are not from the backup"), "{refusal}");
        assert_eq!(sql::value(&mut client, "SELECT COUNT(*) FROM d.t WHERE id = -1").await?, "1");
        Ok(())
    }
}
