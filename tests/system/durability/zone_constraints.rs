//! Copies of rows whose constraints and index entries depend on the writing session.

mod slow {
    use crate::{
        durability::restarted_history::wait_until_archived,
        operations::{ends_with, json},
    };
    use anyhow::{Result, ensure};
    use shardline_tests::{UpCluster, folder::Folder, server::is_mysql, sql, timing::HANG, wait};

    const ZONE: &str = "SET time_zone = '+09:00'";

    /// The row in the table without a key shows if a transaction is applied twice.
    fn fill(table: &str, constraint: &str) -> [String; 6] {
        [
            format!(
                "CREATE TABLE d.{table} (id INT PRIMARY KEY, ts TIMESTAMP NULL, f FLOAT DEFAULT 1.2345678, {constraint})"
            ),
            "INSERT INTO d.log VALUES (1)".to_owned(),
            "BEGIN".to_owned(),
            "INSERT INTO d.log VALUES (2)".to_owned(),
            format!(
                "INSERT INTO d.{table} (id, ts) VALUES (1, '2020-01-01 23:00'), (2, '2020-01-02 02:00')"
            ),
            "COMMIT".to_owned(),
        ]
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn recovery_keeps_the_days_of_rows_written_during_an_alter() -> Result<()> {
        use crate::online_alter::{reach, start, steer};
        let cluster = UpCluster::start(&["--shards", "1", "--compute", "0"], None).await?;
        let folder = Folder::new()?;
        let archive = folder.path().join("archive");
        ends_with(
            &cluster,
            0,
            &["backup", "archive", "set", "--to", &archive.display().to_string()],
        )
        .await?;
        wait_until_archived(&archive).await?;
        let (mut admin, mut writer) = (cluster.connect().await?, cluster.connect().await?);
        let setup = [
            ZONE,
            "CREATE DATABASE d",
            "CREATE TABLE d.t (id INT PRIMARY KEY, n INT, ts TIMESTAMP NULL, day DATE AS (DATE(ts)) STORED)",
            "INSERT INTO d.t (id, ts) VALUES (1, '2020-01-01 01:00'), (2, '2020-01-01 01:00')",
        ];
        sql::run(&mut writer, &setup).await?;

        let job = start(&mut admin, "ALTER TABLE d.t MODIFY n BIGINT ASYNC UNTIL READY").await?;
        reach(&mut admin, &job, "ready").await?;
        sql::run(&mut writer, &["UPDATE d.t SET n = 1 WHERE id = 2"]).await?;
        steer(&mut admin, "cutover", &job).await?;
        reach(&mut admin, &job, "watching").await?;
        steer(&mut admin, "finish", &job).await?;
        reach(&mut admin, &job, "finished").await?;
        wait_until_archived(&archive).await?;

        let recovered =
            UpCluster::start(&["--archive", &archive.display().to_string()], None).await?;
        let read = "SELECT id, n, day FROM d.t ORDER BY id";
        let found = sql::rows(&mut recovered.connect().await?, read).await?;
        ensure!(found == sql::rows(&mut admin, read).await?, "{found:?}");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn recovery_replays_a_delete_from_another_zone_without_a_primary_key() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "1", "--compute", "0"], None).await?;
        let (folder, mut client) = (Folder::new()?, cluster.connect().await?);
        let create = "CREATE TABLE d.t (n INT, ts TIMESTAMP NULL, day DATE AS (DATE(ts)) STORED)";
        sql::run(&mut client, &[ZONE, "CREATE DATABASE d", create]).await?;
        let archive = folder.path().join("archive");
        let path = archive.display().to_string();
        ends_with(&cluster, 0, &["backup", "archive", "set", "--to", &path]).await?;
        wait_until_archived(&archive).await?;
        let writes = [
            "INSERT INTO d.t VALUES (1, '2020-01-01 01:00', DEFAULT), (2, '2020-01-01 12:00', DEFAULT)",
            "SET time_zone = '-03:00'",
            "DELETE FROM d.t WHERE n = 1",
        ];
        sql::run(&mut client, &writes).await?;
        wait_until_archived(&archive).await?;

        let mut recovered = UpCluster::start(&["--archive", &path], None).await?;
        let rows = sql::rows(&mut recovered.connect().await?, "SELECT n, day FROM d.t").await?;
        ensure!(rows == [["2", "2020-01-01"]], "{rows:?}");
        let printed = recovered.process().log_text();
        ensure!(printed.contains("stored generated columns of `d`.`t` depend on"), "{printed}");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn recovery_replays_a_table_with_a_timestamp_that_a_query_has_filled() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "1", "--compute", "0"], None).await?;
        let (folder, mut client) = (Folder::new()?, cluster.connect().await?);
        let archive = folder.path().join("archive");
        let path = archive.display().to_string();
        ends_with(&cluster, 0, &["backup", "archive", "set", "--to", &path]).await?;
        wait_until_archived(&archive).await?;
        let writes = [
            "CREATE DATABASE d",
            "CREATE TABLE d.source (id INT PRIMARY KEY, ts DATETIME) SHARD BY HASH (id)",
            "INSERT INTO d.source VALUES (1, NOW())",
            "CREATE TABLE d.t (id INT PRIMARY KEY, ts TIMESTAMP NULL) SHARD BY HASH (id) SELECT * FROM d.source",
        ];
        sql::run(&mut client, &writes).await?;
        wait_until_archived(&archive).await?;

        let recovered = UpCluster::start(&["--archive", &path], None).await?;
        let rows = sql::rows(&mut recovered.connect().await?, "SELECT * FROM d.t").await?;
        ensure!(rows == sql::rows(&mut client, "SELECT * FROM d.source").await?, "{rows:?}");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn recovery_lifts_the_constraint_and_prints_how_to_enforce_it() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "1", "--compute", "0"], None).await?;
        let (folder, mut client) = (Folder::new()?, cluster.connect().await?);
        let setup = [
            ZONE,
            "CREATE DATABASE d",
            "CREATE TABLE d.log (n INT)",
            // MySQL is then dumped, not cloned.
            "CREATE TABLE d.other (n INT) ENGINE = MyISAM",
            "INSERT INTO d.other VALUES (1)",
        ];
        sql::run(&mut client, &setup).await?;
        let unique = "day DATE AS (DATE(ts)) VIRTUAL, UNIQUE (day)";
        sql::run(&mut client, &fill("dumped", unique)).await?;
        sql::run(&mut client, &fill("old", unique)).await?;
        let western = "INSERT INTO d.old (id, ts) VALUES (3, '2020-06-01 23:00')";
        sql::run(&mut client, &["SET time_zone = '-09:00'", western, ZONE]).await?;
        sql::run(&mut client, &fill("dropped", unique)).await?;
        sql::run(
            &mut client,
            &["SET time_zone = '-09:00'", &western.replace("old", "dropped"), ZONE],
        )
        .await?;
        ends_with(&cluster, 0, &["table", "retention", "--free-percent-min", "0"]).await?;
        let archive = folder.path().join("archive");
        let path = archive.display().to_string();
        ends_with(&cluster, 0, &["backup", "archive", "set", "--to", &path]).await?;
        wait_until_archived(&archive).await?;
        sql::run(&mut client, &fill("logged", unique)).await?;
        // MySQL replays a table without generated columns in the last zone that it has read.
        let other_zone = [
            "CREATE TABLE d.utc (id INT PRIMARY KEY, ts TIMESTAMP NULL, day DATE AS (DATE(ts)) STORED)",
            "SET time_zone = '+00:00'",
            "INSERT INTO d.utc (id, ts) VALUES (1, '2020-01-01')",
            ZONE,
        ];
        sql::run(&mut client, &other_zone).await?;
        sql::run(&mut client, &fill("older", "CHECK (DAY(ts) = id)")).await?;
        sql::run(
            &mut client,
            &["RENAME TABLE d.old TO d.mixed, d.older TO d.checked", "DROP TABLE d.dropped"],
        )
        .await?;
        sql::run(&mut client, &fill("updated", &unique.replace("UNIQUE", "KEY"))).await?;
        for table in ["dumped", "updated", "updated", "updated"] {
            sql::run(
                &mut client,
                &[format!("UPDATE d.{table} SET id = id + 10, ts = ts + INTERVAL 9 DAY")],
            )
            .await?;
        }
        wait_until_archived(&archive).await?;

        let mut recovered = UpCluster::start(&["--archive", &path], None).await?;
        let mut restored = recovered.connect().await?;
        let output = recovered.process().log_text();
        let violation = if is_mysql() { "checked" } else { "mixed" };
        let violation =
            format!("INSERT INTO d.{violation} (id, ts) VALUES (7, '2020-01-01 14:00')");
        let refused = sql::run(&mut restored, &[violation]).await;
        ensure!(format!("{refused:?}").contains("without a constraint"), "{refused:?}");
        for rule in output.split([' ', '`']).filter(|it| it.starts_with("recovery-")) {
            ends_with(&recovered, 0, &["rule", "remove", rule]).await?;
        }
        let printed = output
            .lines()
            .filter_map(|it| Some(it.split_once("application's time zone and SQL mode: ")?.1));
        sql::run(&mut restored, &Vec::from_iter([ZONE].into_iter().chain(printed))).await?;
        for table in ["log", "dumped", "mixed", "logged", "checked", "updated"] {
            for query in [
                format!("SELECT * FROM d.{table} ORDER BY 1"),
                format!("SHOW CREATE TABLE d.{table}"),
            ] {
                let rows = sql::rows(&mut restored, &query).await?;
                ensure!(rows == sql::rows(&mut client, &query).await?, "{query}: {rows:?}");
            }
        }
        let mut server = recovered.connect_shard("s1").await?;
        for table in ["dumped", "mixed", "logged", "checked", "updated"] {
            let default = format!("SELECT DEFAULT(f) * 1e0 FROM d.{table} LIMIT 1");
            ensure!(sql::value(&mut server, &default).await? == "1.2345677614212036", "{table}");
        }
        let again = "INSERT INTO d.dumped (id, ts) VALUES (3, '2020-01-11 22:00')";
        ensure!(sql::error_of(&mut restored, again).await? == 1062);

        let undrop = ["table", "undrop", "d.dropped"];
        let refusal = ends_with(&recovered, 5, &undrop).await?;
        let alter = refusal.rsplit("time zone: ").next().unwrap_or_default();
        sql::run(&mut recovered.connect_shard("s1").await?, &[ZONE, alter]).await?;
        ends_with(&recovered, 0, &undrop).await?;
        let again = "INSERT INTO d.dropped (id, ts) VALUES (9, '2020-01-02 22:00')";
        ensure!(sql::error_of(&mut restored, again).await? == 1062);
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_seeded_replica_has_the_index_entries_and_the_data_check_compares_them() -> Result<()>
    {
        let cluster = UpCluster::start(&["--shards", "1", "--compute", "0"], None).await?;
        let mut client = cluster.connect().await?;
        sql::run(&mut client, &[ZONE, "CREATE DATABASE d", "CREATE TABLE d.log (n INT)"]).await?;
        sql::run(&mut client, &fill("t", "day DATE AS (DATE(ts)) VIRTUAL, KEY (day)")).await?;
        wait::until("the binary log is purged", HANG, async || {
            let mut primary = cluster.connect_shard("s1").await?;
            sql::run(
                &mut primary,
                &["FLUSH BINARY LOGS", "PURGE BINARY LOGS BEFORE NOW() + INTERVAL 1 DAY"],
            )
            .await?;
            ensure!(!sql::rows(&mut primary, "SHOW BINARY LOGS").await?[0][0].ends_with("000001"));
            Ok(())
        })
        .await?;
        ends_with(&cluster, 0, &["shard", "add-replica", "s1", "--local"]).await?;
        let mut replica = cluster.connect_shard("s1-r1").await?;
        sql::run(&mut replica, &[ZONE]).await?;
        ensure!(
            sql::value(&mut replica, "SELECT id FROM d.t WHERE day = '2020-01-02'").await? == "2"
        );
        ends_with(&cluster, 0, &["inspect", "data", "check"]).await?;

        if !is_mysql() {
            // A comparison that waits must not delay a catalog change.
            sql::run(&mut replica, &["LOCK TABLES d.t WRITE"]).await?;
            let waiting = "SELECT id FROM information_schema.processlist \
                 WHERE state LIKE '%metadata lock' AND info LIKE '%FORCE INDEX%'";
            wait::until("the comparison", HANG, async || {
                sql::value(&mut cluster.connect_shard("s1-r1").await?, waiting).await
            })
            .await?;
            sql::run(&mut client, &["ALTER TABLE d.log ADD m INT"]).await?;
            sql::run(&mut replica, &["UNLOCK TABLES"]).await?;

            sql::run(
                &mut client,
                &[
                    "UPDATE d.t SET ts = ts + INTERVAL 5 DAY WHERE id = 2",
                    "CREATE TABLE d.u LIKE d.t",
                ],
            )
            .await?;
            let warnings = sql::rows(&mut client, "SHOW WARNINGS").await?.concat().concat();
            ensure!(warnings.contains("Replicas compute column 'day'"), "{warnings}");
            wait::until("the alarm", HANG, async || {
                ensure!(
                    ends_with(&cluster, 0, &["shard", "journal"])
                        .await?
                        .contains("another time zone")
                );
                let alarms = json(&cluster, &["alarm", "list"]).await?.to_string();
                ensure!(alarms.contains("differs from its primary"), "{alarms}");
                Ok(())
            })
            .await?;
            let report = ends_with(&cluster, 2, &["inspect", "data", "check"]).await?;
            ensure!(report.contains("entries from another time zone"), "{report}");
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_restore_keeps_rows_whose_check_needs_a_session_setting() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        let mut client = cluster.connect().await?;
        let setup = [
            "SET sql_mode = 'NO_UNSIGNED_SUBTRACTION' /*M! , check_constraint_checks = 0 */",
            "CREATE DATABASE d",
            "CREATE TABLE d.t (id INT PRIMARY KEY, a INT UNSIGNED, CONSTRAINT overdraft CHECK (a - 9 > -8), \
             CHECK (id > 0)) SHARD BY HASH (id)",
            "INSERT INTO d.t VALUES (1, 2), (2, 3), (3, 4), (4, 5)",
        ];
        sql::run(&mut client, &setup).await?;
        let backup = json(&cluster, &["backup", "create"]).await?;
        let restore =
            ["restore", "start", "--yes", "--overwrite", backup["id"].as_str().unwrap_or_default()];
        for before in ["DELETE FROM d.t", "DROP DATABASE d"] {
            sql::run(&mut client, &[before]).await?;
            let notes = json(&cluster, &restore).await?["notes"].to_string();
            ensure!(notes.contains("not enforced (overdraft)") == is_mysql(), "{notes}");
            sql::run(&mut client, &["ALTER TABLE d.t /*!80000 ALTER CHECK overdraft ENFORCED */"])
                .await?;
            for row in ["(-1, 20)", "(9, 0)"] {
                sql::error_of(
                    &mut cluster.connect().await?,
                    &format!("INSERT INTO d.t VALUES {row}"),
                )
                .await?;
            }
            ensure!(sql::value(&mut client, "SELECT SUM(a) FROM d.t").await? == "14");
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_stored_difference_of_unsigned_integers_is_restored_and_recovered() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "1", "--compute", "0"], None).await?;
        let (folder, mut client) = (Folder::new()?, cluster.connect().await?);
        let setup = [
            "SET sql_mode = 'NO_UNSIGNED_SUBTRACTION'",
            "CREATE DATABASE d",
            "CREATE TABLE d.p (id INT PRIMARY KEY)",
            "CREATE TABLE d.t (id INT PRIMARY KEY, a INT UNSIGNED, b BIGINT AS (a - 5) STORED, p INT, \
             FOREIGN KEY (p) REFERENCES d.p (id))",
        ];
        sql::run(&mut client, &setup).await?;
        let insert =
            [setup[0], "FLUSH LOCAL TABLES d.t", "INSERT INTO d.t (id, a) VALUES (1, 1), (2, 6)"];
        wait::until("this session opens the table", HANG, async || {
            sql::run(&mut cluster.connect_shard("s1").await?, &insert).await
        })
        .await?;
        let archive = folder.path().join("archive");
        let path = archive.display().to_string();
        ends_with(&cluster, 0, &["backup", "archive", "set", "--to", &path]).await?;
        wait_until_archived(&archive).await?;
        let backup = json(&cluster, &["backup", "create"]).await?;
        sql::run(&mut client, &["DELETE FROM d.t WHERE id = 2"]).await?;
        json(
            &cluster,
            &[
                "restore",
                "start",
                "--yes",
                "--overwrite",
                backup["id"].as_str().unwrap_or_default(),
            ],
        )
        .await?;
        wait_until_archived(&archive).await?;
        let recovered = UpCluster::start(&["--archive", &path], None).await?;
        for cluster in [&cluster, &recovered] {
            ensure!(
                sql::value(&mut cluster.connect().await?, "SELECT SUM(b) FROM d.t").await? == "-3"
            );
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_table_that_the_default_mode_cannot_open_is_refused() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "1", "--compute", "0"], None).await?;
        let mut client = cluster.connect().await?;
        let setup = [
            "SET sql_mode = 'ALLOW_INVALID_DATES'",
            "CREATE DATABASE d",
            "CREATE TABLE d.t (id INT PRIMARY KEY, d DATE, CHECK (d <> DATE'2020-02-29'))",
        ];
        sql::run(&mut client, &setup).await?;
        for ddl in [
            "ALTER TABLE d.t ADD CHECK (d <> DATE'2020-02-30')",
            "CREATE TABLE d.u (d DATE, CHECK (d <> DATE'2020-02-30'))",
        ] {
            sql::error_of(&mut client, ddl).await?;
        }
        sql::run(&mut cluster.connect_shard("s1").await?, &["FLUSH LOCAL TABLES"]).await?;
        json(&cluster, &["backup", "create"]).await.map(drop)
    }
}
