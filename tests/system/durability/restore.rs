//! A restore keeps the old data until the new is complete, and every verified backup restores.

use crate::operations::{ends_with, json};
use anyhow::{Context, Result, ensure};
use mysql_async::Conn;
use shardline_tests::{UpCluster, server::is_mysql, sql, wait};
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(120);

async fn back_up(cluster: &UpCluster, options: &[&str]) -> Result<String> {
    let made = json(cluster, &[&["backup", "create"], options].concat()).await?;
    Ok(made["id"].as_str().context("an id")?.to_owned())
}

/// The definitions and checksums of all tables and views in the databases.
async fn state(client: &mut Conn, databases: &[&str]) -> Result<Vec<String>> {
    let mut all = Vec::new();
    sql::run(client, &["USE d"]).await?;
    for database in databases {
        for table in sql::rows(client, &format!("SHOW TABLES FROM {database}")).await?.concat() {
            for verb in ["SHOW CREATE", "CHECKSUM"].iter().filter(|_| !table.starts_with('_')) {
                let rows = sql::rows(client, &format!("{verb} TABLE {database}.{table}")).await?;
                all.push(rows[0][1].clone());
            }
        }
    }
    Ok(all)
}

/// Waits until the newest job has cut over, and finishes it.
async fn finish_job(cluster: &UpCluster) -> Result<()> {
    let job = cluster.catalog().await?.jobs.keys().last().context("a job")?.0.to_string();
    wait::until("the job has cut over", LIMIT, async || {
        ensure!(json(cluster, &["job", "show", &job]).await?["phase"] == "watching");
        Ok(())
    })
    .await?;
    ends_with(cluster, 0, &["rebalance", "finish", &job, "--yes"]).await?;
    wait::until("the job has finished", LIMIT, async || {
        ensure!(json(cluster, &["job", "show", &job]).await?["phase"] == "finished");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_overwrite_that_is_refused_fails_or_is_killed_keeps_the_old_data() -> Result<()> {
    let mut cluster = UpCluster::start(&["--shards", "2"], None).await?;
    let mut client = cluster.connect().await?;
    let create = [
        "CREATE DATABASE a",
        "CREATE TABLE a.t (id INT PRIMARY KEY, CONSTRAINT positive CHECK (id > 0))",
        "CREATE DATABASE d",
        "USE d",
        "CREATE TABLE t (id INT PRIMARY KEY, mail INT UNIQUE) SHARD BY HASH (id)",
        "CREATE TABLE near (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES t (id)) \
         SHARD BY HASH (id) COLOCATE (t)",
        "CREATE TABLE far (id INT PRIMARY KEY, mail INT, CONSTRAINT by_mail FOREIGN KEY (mail) \
         REFERENCES t (mail) ON DELETE CASCADE) SHARD BY HASH (id)",
        "CREATE TRIGGER copied AFTER INSERT ON t FOR EACH ROW INSERT INTO a.t VALUES (NEW.id)",
        "CREATE VIEW v AS SELECT id FROM t",
        "CREATE PROCEDURE p() SELECT 1",
        "CREATE FUNCTION f() RETURNS INT DETERMINISTIC RETURN 1",
        "CREATE EVENT e ON SCHEDULE AT '2036-01-01' DO DO 1",
        "CREATE DATABASE other",
        "CREATE TABLE other.t (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES d.t (id))",
        "INSERT INTO t VALUES (1, 1), (2, 2), (3, 3)",
        "INSERT INTO far VALUES (7, 1), (8, 2)",
    ];
    sql::run(&mut client, &create).await?;
    let all = ["a", "d", "other"];
    let saved = state(&mut client, &all).await?;
    let id = back_up(&cluster, &["--database", "a", "--database", "d"]).await?;
    let overwrite = ["restore", "start", &id, "--overwrite", "--yes"];
    let later = [
        "INSERT INTO t VALUES (4, 4)",
        "CREATE TABLE later (id INT PRIMARY KEY)",
        "ALTER TABLE later SHARD BY HASH (id) ASYNC",
    ];
    sql::run(&mut client, &later).await?;
    ensure!(ends_with(&cluster, 5, &overwrite).await?.contains("nothing was changed"));
    finish_job(&cluster).await?;
    let current = state(&mut client, &all).await?;

    // One shard rejects the exchange of the tables.
    let mut shard = cluster.connect_shard("s2").await?;
    sql::run(&mut shard, &["RENAME TABLE d.later TO other.hidden"]).await?;
    ensure!(ends_with(&cluster, 1, &overwrite).await?.contains("no existing table was dropped"));
    sql::run(&mut shard, &["RENAME TABLE other.hidden TO d.later"]).await?;
    ensure!(state(&mut client, &all).await? == current);

    // An open transaction holds up the exchange until the process is killed.
    sql::run(&mut client, &["BEGIN", "INSERT INTO later VALUES (1)"]).await?;
    json(&cluster, &[&overwrite[..], &["--no-wait"]].concat()).await?;
    wait::until("the rows are loaded", LIMIT, async || {
        let shown = json(&cluster, &["restore", "status"]).await?;
        ensure!(shown["items"][0]["progress"]["step"] == "replacing the old tables", "{shown}");
        Ok(())
    })
    .await?;
    cluster.process().kill().await?;
    cluster.restart(&[]).await?;
    wait::until("the exchange is cancelled", LIMIT, async || {
        ensure!(cluster.catalog().await?.schema_changes.is_empty());
        Ok(())
    })
    .await?;
    let mut client = cluster.connect().await?;
    ensure!(state(&mut client, &all).await? == current);
    ensure!(ends_with(&cluster, 5, &overwrite[..3]).await?.contains("--overwrite"));

    // A kill just after the exchange leaves `other.t` referencing the displaced table.
    let interrupted = [
        "ALTER TABLE other.t ADD CONSTRAINT _shardline_restore_1 FOREIGN KEY (id) REFERENCES d.t (id)",
        "RENAME TABLE d.t TO d._shardline_old_1_0_t",
    ];
    sql::run(&mut client, &interrupted).await?;
    wait::until("an alarm names the restore", LIMIT, async || {
        ensure!(json(&cluster, &["alarm", "list"]).await?.to_string().contains("did not finish"));
        Ok(())
    })
    .await?;
    let warned =
        shardline_backup::logical::losses::unfinished_databases(&*cluster.catalog().await?, &[]);
    ensure!(warned.len() == 1 && warned[0].starts_with("d (any constraints"), "{warned:?}");
    let done = json(&cluster, &overwrite).await?;
    ensure!(done["notes"] == serde_json::json!([]), "{done}");
    ensure!(state(&mut client, &all).await? == saved);
    let catalog = cluster.catalog().await?;
    ensure!(catalog.tables().all(|it| !it.name.starts_with('_') || catalog.is_global_index(it.id)));
    ensure!(sql::error_of(&mut client, "INSERT INTO other.t VALUES (4)").await? == 1452);
    ensure!(sql::error_of(&mut client, "INSERT INTO d.t VALUES (9, 1)").await? == 1062);
    sql::run(&mut client, &["DELETE FROM d.t WHERE id = 1", "INSERT INTO d.t VALUES (9, 9)"])
        .await?;
    sql::run(&mut client, &["INSERT INTO other.t VALUES (9)"]).await?;
    let effects = "SELECT (SELECT SUM(id) FROM d.far), (SELECT MAX(id) FROM a.t)";
    ensure!(sql::rows(&mut client, effects).await? == [["8", "9"]]);
    Ok(())
}

/// 0.10.0 wrote the fixture after three `ASYNC` reshards of tables with global indexes. It also has
/// a view on a later view, an invalid view, and a procedure in `ANSI_QUOTES` mode.
#[tokio::test(flavor = "multi_thread")]
async fn backups_of_unusual_schemas_restore() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2"], None).await?;
    let from = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/system/durability/backup-0.10.0");
    let done = json(&cluster, &["restore", "start", "20261230-022339", "--from", from]).await?;
    let notes = done["notes"].as_array().context("notes")?;
    ensure!(notes.len() == 1 && notes[0].to_string().contains("PROCEDURE d.quoted"), "{done}");
    let mut client = cluster.connect().await?;
    for table in ["single", "everywhere", "by_mail"] {
        let duplicate = format!("INSERT INTO d.{table} VALUES (9, 3, 0)");
        ensure!(sql::error_of(&mut client, &duplicate).await? == 1062, "{table}");
    }
    for query in ["SELECT SUM(id) FROM d.a_outer", "CALL d.quoted()"] {
        ensure!(sql::value(&mut client, query).await? == "6", "{query}");
    }

    let mut create = vec![
        "CREATE DATABASE e",
        "USE e",
        "CREATE TABLE texts (id INT PRIMARY KEY, body TEXT) SHARD BY HASH (id)",
        "CREATE INDEX body ON texts (body) GLOBAL",
        "CREATE TABLE large (id INT PRIMARY KEY, b LONGBLOB) SHARD BY HASH (id)",
        "INSERT INTO large VALUES (1, REPEAT(x'00ff275c0ae9', 50000))",
        "CREATE TABLE derived (n INT AS (1) STORED)",
        "INSERT INTO derived VALUES ()",
        "CREATE TABLE checked (id INT CHECK (id > 0))",
        "CREATE TABLE d.ranged (id INT PRIMARY KEY) SHARD BY RANGE (id) \
         (VALUES LESS THAN (5) ON s1, VALUES LESS THAN (MAXVALUE) ON s2)",
        "CREATE TABLE follower (id INT PRIMARY KEY) SHARD BY RANGE (id) COLOCATE (d.ranged)",
        "INSERT INTO follower VALUES (1), (9)",
        "CREATE TABLE t (id INT PRIMARY KEY, mail INT NOT NULL UNIQUE) SHARD BY HASH (id)",
        "INSERT INTO t VALUES (1, 1), (2, 2)",
    ];
    if !is_mysql() {
        create.extend([
            "CREATE SEQUENCE s",
            "SET check_constraint_checks = 0",
            "INSERT INTO checked VALUES (0)",
        ]);
    }
    create.push("ALTER TABLE t SINGLE ASYNC");
    sql::run(&mut client, &create).await?;
    finish_job(&cluster).await?;
    wait::until("the shard enforces the unique key", LIMIT, async || {
        let catalog = cluster.catalog().await?;
        let table = catalog.table("e", "t").context("the table")?;
        ensure!(catalog.global_indexes_of(table.id).count() == 0 && table.unique_keys.len() == 2);
        ensure!(catalog.schema_changes.is_empty());
        Ok(())
    })
    .await?;
    let id = back_up(&cluster, &["--database", "e"]).await?;
    let sums = "CHECKSUM TABLE large, derived, checked, follower, t";
    let saved = sql::rows(&mut client, sums).await?;
    sql::run(&mut client, &["DROP TABLE d.ranged"]).await?;
    json(&cluster, &["restore", "start", &id, "--overwrite", "--yes"]).await?;
    ensure!(sql::rows(&mut client, sums).await? == saved);
    ensure!(sql::error_of(&mut client, "INSERT INTO t VALUES (9, 2)").await? == 1062);
    Ok(())
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_foreign_keys_with_overlong_names_are_copied() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "1", "--compute", "0"], None).await?;
        let child = format!("d.{}", "x".repeat(60));
        let create = [
            "CREATE DATABASE d",
            "CREATE TABLE d.p (id INT PRIMARY KEY)",
            "CREATE TABLE d.c (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES d.p (id))",
            &format!("RENAME TABLE d.c TO {child}"),
        ];
        sql::run(&mut cluster.connect().await?, &create).await?;
        json(&cluster, &["shard", "add", "s2", "--local"]).await?;
        let folder = shardline_tests::folder::Folder::new()?;
        let archive = folder.path().join("archive");
        let path = archive.display().to_string();
        json(&cluster, &["backup", "archive", "set", "--to", &path]).await?;
        super::super::restarted_history::wait_until_archived(&archive).await?;
        let recovered = UpCluster::start(&["--archive", &path], None).await?;
        let id = back_up(&cluster, &[]).await?;
        json(&cluster, &["restore", "start", &id, "--overwrite", "--yes"]).await?;

        for copy in [&recovered, &cluster] {
            let orphan = format!("INSERT INTO {child} VALUES (1)");
            ensure!(sql::error_of(&mut copy.connect().await?, &orphan).await? == 1452);
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn sharding_clauses_and_the_order_of_keys_restore() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        let mut client = cluster.connect().await?;
        let by_list = "SHARD BY LIST (id) (VALUES IN ('') ON s2, DEFAULT ON s1)";
        let create = [
            "CREATE DATABASE d",
            "USE d",
            &format!("CREATE TABLE texts (id CHAR(3) PRIMARY KEY) {by_list}"),
            &format!("CREATE TABLE bytes (id VARBINARY(3) PRIMARY KEY) {by_list}"),
            "CREATE TABLE `a*/` (`/*b` INT PRIMARY KEY) SHARD BY HASH (`/*b`)",
            "CREATE TABLE near (id INT PRIMARY KEY) SHARD BY HASH (id) COLOCATE (`a*/`)",
            "CREATE TABLE outdated (id INT PRIMARY KEY) COMMENT 'shardline: hash(id)'",
            "ALTER TABLE outdated SINGLE",
            "CREATE TABLE u (id INT PRIMARY KEY, n INT UNIQUE, e ENUM('a') UNIQUE, v INT) SHARD BY HASH (id)",
            "INSERT INTO u VALUES (1, 1, NULL, 0), (2, 2, 'a', 0)",
        ];
        sql::run(&mut client, &create).await?;
        let mut definitions = Vec::new();
        for table in sql::rows(&mut client, "SHOW TABLES").await?.concat() {
            let show = format!("SHOW CREATE TABLE d.`{table}`");
            definitions.push((sql::rows(&mut client, &show).await?, show));
        }
        let id = back_up(&cluster, &[]).await?;

        // The first replaces the tables, and the second creates the database.
        for _ in 0..2 {
            json(&cluster, &["restore", "start", &id, "--overwrite", "--yes"]).await?;
            for (expected, show) in &definitions {
                assert_eq!(sql::rows(&mut client, show).await?, *expected);
            }
            let upsert = "INSERT INTO d.u VALUES (3, 1, 'a', 0) ON DUPLICATE KEY UPDATE v = 1";
            sql::run(&mut client, &[upsert]).await?;
            ensure!(sql::value(&mut client, "SELECT id FROM d.u WHERE v = 1").await? == "1");
            sql::run(&mut client, &["DROP DATABASE d"]).await?;
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_row_above_the_packet_limit_of_clients_restores() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "1"], None).await?;
        let mut client = cluster.connect().await?;
        let create = [
            "CREATE DATABASE d",
            "CREATE TABLE d.t (id INT PRIMARY KEY, b LONGBLOB)",
            "INSERT INTO d.t VALUES (1, REPEAT('x', 65 << 20))",
        ];
        sql::run(&mut client, &create).await?;
        let (saved, id) = (state(&mut client, &["d"]).await?, back_up(&cluster, &[]).await?);
        sql::run(&mut client, &["DROP DATABASE d"]).await?;
        json(&cluster, &["restore", "start", &id]).await?;
        ensure!(state(&mut client, &["d"]).await? == saved);
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_overwrite_names_the_tables_that_are_not_recycled() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let setup = [
        "CREATE DATABASE d",
        "CREATE TABLE d.kept (id INT PRIMARY KEY) SELECT 1 AS id",
        "CREATE TABLE d.gone (id INT PRIMARY KEY) ENGINE = MyISAM SELECT 1 AS id",
    ];
    sql::run(&mut cluster.connect().await?, &setup).await?;
    let id = back_up(&cluster, &[]).await?;
    let output =
        json(&cluster, &["restore", "start", &id, "--overwrite", "--yes"]).await?.to_string();
    ensure!(output.contains("_gone`") && !output.contains("_kept`"), "{output}");
    Ok(())
}
