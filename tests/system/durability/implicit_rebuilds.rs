//! A rebuild that no client has asked for keeps generated values.

mod slow {
    use crate::operations::{ends_with, json};
    use anyhow::{Result, ensure};
    use mysql_async::Conn;
    use shardline_tests::{UpCluster, server::is_mysql, sql, timing::HANG, wait};

    const ZONE: &str = "SET time_zone = '+09:00'";

    async fn start() -> Result<(UpCluster, Conn)> {
        let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        ends_with(&cluster, 0, &["table", "retention", "--free-percent-min", "0"]).await?;
        let mut client = cluster.connect().await?;
        sql::run(&mut client, &[ZONE, "CREATE DATABASE d", "USE d"]).await?;
        Ok((cluster, client))
    }

    async fn fill(client: &mut Conn, table: &str, rest: &str) -> Result<()> {
        let create = format!(
            "CREATE TABLE {table} (id INT NOT NULL, ts TIMESTAMP NULL, day DATE AS (DATE(ts)) {rest}"
        );
        sql::run(client, &[create]).await?;
        insert_rows(client, table).await
    }

    /// The table `mixed` gets another row from another zone.
    async fn insert_rows(client: &mut Conn, table: &str) -> Result<()> {
        let insert = |id| format!("INSERT INTO {table} (id, ts) VALUES ({id}, '2020-01-02 01:00')");
        sql::run(client, &[1, 2, 3].map(insert)).await?;
        if table == "mixed" {
            sql::run(
                client,
                &[
                    "SET time_zone = '+00:00'",
                    "INSERT INTO mixed (id, ts) VALUES (4, '2020-01-01 16:00')",
                    ZONE,
                ],
            )
            .await?;
        }
        Ok(())
    }

    async fn require_days(client: &mut Conn, table: &str) -> Result<()> {
        let found =
            sql::value(client, &format!("SELECT COUNT(*) FROM {table} WHERE day = '2020-01-02'"))
                .await?;
        ensure!(found == "3", "{table}: {found}");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_undrop_keeps_them() -> Result<()> {
        let (cluster, mut client) = start().await?;
        let lenient = [
            "SET sql_mode = 'ALLOW_INVALID_DATES,NO_AUTO_VALUE_ON_ZERO'",
            "CREATE TABLE odd (id INT AUTO_INCREMENT PRIMARY KEY, day DATE, n INT, CHECK (n > 0))",
            "INSERT INTO odd VALUES (0, '2020-02-31', 1)",
            "DROP TABLE odd",
        ];
        sql::run(&mut client, &lenient).await?;
        ends_with(&cluster, 0, &["table", "undrop", "d.odd"]).await?;
        ensure!(sql::rows(&mut client, "SELECT id, day FROM odd").await? == [["0", "2020-02-31"]]);

        for (table, rest) in [
            ("a", "STORED, CHECK (id > 0)"),
            ("b", "VIRTUAL, KEY (day), CHECK (id > 0)"),
            ("c", "VIRTUAL, CHECK (HOUR(ts) = 1)"),
            ("mixed", "STORED, CHECK (id > 0)"),
        ] {
            fill(&mut client, table, &format!("{rest}, PRIMARY KEY (id)) SHARD BY HASH (id)"))
                .await?;
            sql::run(&mut client, &[format!("DROP TABLE {table}")]).await?;
            let undrop = ["table", "undrop", &format!("d.{table}"), "--as", "other"];
            if table == "mixed" && is_mysql() {
                ends_with(&cluster, 5, &undrop[..3]).await?;
                ends_with(&cluster, 0, &undrop).await?;
                require_days(&mut client, "other").await?;
            } else {
                ends_with(&cluster, 0, &undrop[..3]).await?;
                require_days(&mut client, table).await?;
                sql::error_of(
                    &mut client,
                    &format!("INSERT INTO {table} (id, ts) VALUES (0, '2020-01-01')"),
                )
                .await?;
            }
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_drop_or_truncate_that_one_shard_rejects_keeps_them() -> Result<()> {
        let (cluster, mut client) = start().await?;
        let mut other = cluster.connect_shard("s2").await?;
        for (statement, restored) in [("TRUNCATE mixed", "a"), ("DROP TABLE `d`.`mixed`", "b")] {
            sql::run(&mut client, &["DROP TABLE IF EXISTS mixed"]).await?;
            fill(&mut client, "mixed", "STORED, CHECK (id > 0), PRIMARY KEY (id)) SINGLE ON s1")
                .await?;
            // A table with a trigger cannot be renamed into another database.
            let trigger = "CREATE TRIGGER d.stray BEFORE INSERT ON d.mixed FOR EACH ROW SET @n = 1";
            sql::run(&mut other, &[trigger]).await?;
            let repair = wait::until("s2 rejects it", HANG, async || {
                let jobs = ends_with(&cluster, 0, &["job", "list"]).await?;
                let is_rejected =
                    |job: &str| job.contains(statement) && job.contains("wrong schema");
                ensure!(jobs.lines().any(is_rejected), "{jobs}");
                sql::run(&mut cluster.connect_shard("s2").await?, &["DROP TRIGGER d.stray"]).await
            });
            let statements = [statement];
            // An undo may end before the trigger is dropped.
            let done = tokio::select! {
                done = sql::run(&mut client, &statements) => done,
                Err(error) = repair => return Err(error),
            };
            sql::run(&mut other, &["DROP TRIGGER IF EXISTS d.stray"]).await?;
            // MariaDB undoes the statement. MySQL's undo would rebuild the table, so it finishes instead.
            ensure!(done.is_ok() == is_mysql(), "{done:?}");
            if done.is_err() {
                require_days(&mut client, "mixed").await?;
                sql::run(&mut client, &statements).await?;
            }
            ends_with(&cluster, 0, &["table", "undrop", "d.mixed", "--as", restored]).await?;
            require_days(&mut client, restored).await?;
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_undrop_outlasts_the_timeout_of_control_statements() -> Result<()> {
        let (cluster, mut client) = start().await?;
        let rows = Vec::from_iter((0..600).map(|id| format!("({id})"))).join(",");
        let setup = [
            "CREATE TABLE t (id INT PRIMARY KEY, CHECK (LENGTH(SHA2(REPEAT(id, 2000000), 512)) > 0)) SINGLE ON s1",
            &format!("INSERT INTO t VALUES {rows}"),
            "DROP TABLE t",
        ];
        sql::run(&mut client, &setup).await?;
        ends_with(&cluster, 0, &["table", "undrop", "d.t"]).await?;
        ensure!(sql::value(&mut client, "SELECT COUNT(*) FROM t").await? == "600");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_reshard_of_a_table_without_a_key_keeps_them() -> Result<()> {
        let (cluster, mut client) = start().await?;
        for table in ["t", "mixed"] {
            // On MariaDB, CREATE TABLE with these columns would add a row id.
            let setup = [
                format!("CREATE TABLE {table} (id INT NOT NULL, ts TIMESTAMP NULL) SINGLE ON s1"),
                format!(
                    "ALTER TABLE {table} ADD day DATE AS (DATE(ts)) STORED, \
                     ADD third DECIMAL(5, 2) AS (id / 3) STORED"
                ),
            ];
            sql::run(&mut client, &setup).await?;
            insert_rows(&mut client, table).await?;
        }
        sql::run(&mut cluster.connect().await?, &["ALTER TABLE d.t SHARD BY HASH (id)"]).await?;
        ensure!(sql::error_of(&mut client, "ALTER TABLE mixed SHARD BY HASH (id)").await? == 1235);
        require_days(&mut client, "t").await?;
        require_days(&mut client, "mixed").await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_overwrite_keeps_them() -> Result<()> {
        let (cluster, mut client) = start().await?;
        let setup = [
            "SET sql_mode = 'NO_UNSIGNED_SUBTRACTION'",
            "CREATE TABLE u (id INT PRIMARY KEY, a INT UNSIGNED, b BIGINT AS (a - 5) STORED, CHECK (id > 0)) SINGLE ON s1",
            "CREATE TABLE t (id INT PRIMARY KEY, s VARCHAR(10), day INT AS (DAY(s)) STORED, CHECK (id > 0))",
            "INSERT INTO t (id, s) VALUES (1, '2020-02-31')",
        ];
        sql::run(&mut client, &setup).await?;
        let insert = [setup[0], "FLUSH LOCAL TABLES d.u", "INSERT INTO d.u (id, a) VALUES (1, 1)"];
        wait::until("this session opens the table", HANG, async || {
            sql::run(&mut cluster.connect_shard("s1").await?, &insert).await
        })
        .await?;
        let backup = json(&cluster, &["backup", "create"]).await?;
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
        ensure!(sql::value(&mut client, "SELECT ISNULL(day) FROM t").await? == "1");
        ensure!(sql::value(&mut client, "SELECT b FROM u").await? == "-4");
        Ok(())
    }
}
