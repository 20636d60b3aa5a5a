//! MariaDB computes a constant default expression once, in the session that creates the table.

mod slow {
    use crate::{
        copies::backup::{back_up, restore},
        durability::server_dump::purge_first_binlog,
        operations::ends_with,
    };
    use anyhow::{Context, Result, ensure};
    use mysql_async::{Conn, prelude::Queryable};
    use shardline_tests::{
        UpCluster,
        import::{ImportCommand, Source},
        sql,
        timing::HANG,
        wait,
    };

    const SESSION: &str = "SET NAMES utf8mb4 COLLATE utf8mb4_bin, time_zone = '+05:00', \
        sql_mode = 'TIME_ROUND_FRACTIONAL'";
    const COLUMNS: &str = "moment TIMESTAMP NULL DEFAULT (MAKEDATE(2030, 1)), \
        same INT DEFAULT ('a' = 'A'), missing INT DEFAULT (NULLIF('a' <> 'A', 1)), \
        word VARCHAR(9) CHARACTER SET latin1 DEFAULT (IF('a' = 'A', 'x', 'z')), \
        member ENUM('x', 'y') DEFAULT (IF('a' = 'A', 'x', 'y')), \
        fraction DOUBLE DEFAULT (IF('a' = 'A', 1, 1.2345678)), bits BIT(4) DEFAULT (2 + ('a' = 'A')), \
        span TIME DEFAULT (SEC_TO_TIME(1.9)), third DECIMAL(20, 10) DEFAULT (1 / 3), \
        chance INT NOT NULL DEFAULT (FLOOR(RAND() * 2)), day_name CHAR(9) NOT NULL DEFAULT (DAYNAME(20200101)), \
        document VARCHAR(20) DEFAULT (JSON_OBJECT('a', TRUE))";
    const VALUES: &str = "UNIX_TIMESTAMP(moment), same, ISNULL(missing), HEX(word), member, \
        fraction * 1e0, bits + 0, span, third, document";
    const EXPECTED: [&str; 10] = [
        "1893438000",
        "0",
        "1",
        "7A",
        "y",
        "1.2345678",
        "2",
        "00:00:02",
        "0.3333333330",
        r#"{"a": true}"#,
    ];

    async fn assert_kept(client: &mut Conn, table: &str) -> Result<()> {
        let ids = Vec::from_iter((100..130).map(|id| format!("({id})"))).join(", ");
        let insert = format!("INSERT INTO d.{table} (id) VALUES {ids}");
        sql::run(client, &["BEGIN", &insert]).await?;
        let found = sql::rows(client, &format!("SELECT DISTINCT {VALUES} FROM d.{table}")).await?;
        ensure!(found == [EXPECTED], "{table}: {found:?}");
        let shown = sql::rows(client, &format!("SHOW CREATE TABLE d.{table}")).await?.concat();
        let kept = ["(1 / 3)", "rand()", "dayname("];
        ensure!(kept.iter().all(|it| shown[1].contains(it)), "{shown:?}");
        sql::run(client, &["ROLLBACK"]).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_copies_keep_the_value_of_a_constant_default() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        let setup = [
            SESSION,
            "CREATE DATABASE d",
            "USE d",
            &format!("CREATE TABLE moved (id INT PRIMARY KEY, {COLUMNS}) SHARD BY HASH (id)"),
            &format!("CREATE TABLE emptied (id INT PRIMARY KEY, {COLUMNS}) SHARD BY HASH (id)"),
            &format!("CREATE TABLE keyless (id INT, {COLUMNS})"),
            &format!("CREATE TABLE copied (id INT PRIMARY KEY, {COLUMNS}) BROADCAST"),
            "INSERT INTO moved (id) VALUES (1), (2), (3)",
            "INSERT INTO emptied (id) VALUES (1), (2), (3)",
        ];
        sql::run(&mut cluster.connect().await?, &setup).await?;
        let mut client = cluster.connect().await?;
        let changes = ["TRUNCATE d.emptied", "ALTER TABLE d.keyless SHARD BY HASH (id)"];
        sql::run(&mut client, &changes).await?;

        for table in ["moved", "emptied", "keyless", "copied"] {
            assert_kept(&mut client, table).await.context("changed")?;
        }
        let id = back_up(&cluster, &[]).await?;

        let add = ["shard", "add", "s3", "--local"];
        for table in ["copied", "moved"] {
            let refusal = ends_with(&cluster, 5, &add).await?;
            ensure!(refusal.contains(&format!("a default of d.{table} ")), "{refusal}");
            let remedy = refusal.split_once("then retry: ").context("no remedy")?.1;
            sql::run(&mut client, &[remedy.trim()]).await?;
        }
        ends_with(&cluster, 0, &add).await?;
        let rebalance = ["rebalance", "start", "--all", "--until", "finished", "--yes"];
        ends_with(&cluster, 0, &rebalance).await?;
        sql::run(&mut client, &["ALTER TABLE d.moved ADD n INT"]).await?;
        assert_kept(&mut client, "moved").await.context("moved")?;
        ends_with(&cluster, 0, &["inspect", "data", "check"]).await?;

        restore(&cluster, &[&id, "--overwrite"], &[]).await?;
        assert_kept(&mut client, "moved").await.context("restored")?;

        // Only the stored values differ.
        let create = "CREATE TABLE d.late (id INT PRIMARY KEY, same INT DEFAULT ('a' = 'A'))";
        sql::run(&mut client, &[SESSION, create]).await?;
        ends_with(&cluster, 0, &["inspect", "data", "check"]).await?;
        let damage = ["ALTER TABLE d.late MODIFY same INT DEFAULT ('a' = 'A')"];
        sql::run(&mut cluster.connect_shard("s3").await?, &damage).await?;
        ensure!(!cluster.command("inspect", &["data", "check"]).await?.status.success());
        Ok(())
    }

    /// Makes each shard open the table in a session without a default database.
    async fn open_without_database(cluster: &UpCluster, shards: &[&str]) -> Result<()> {
        for shard in shards {
            let open = ["FLUSH LOCAL TABLES", "SELECT * FROM d.t"];
            sql::run(&mut cluster.connect_shard(shard).await?, &open).await?;
        }
        Ok(())
    }

    async fn assert_calls_kept(cluster: &UpCluster, shards: &[&str]) -> Result<()> {
        let stored = "SELECT column_default FROM information_schema.columns \
            WHERE table_schema = 'd' AND table_name = 't' AND column_name = 'origin'";
        for shard in shards {
            let mut server = cluster.connect_shard(shard).await?;
            sql::run(&mut server, &["USE d"]).await?;
            let found = sql::value(&mut server, stored).await?;
            ensure!(found == "concat(database(),ifnull(`s`,NULL))", "{shard}: {found}");
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_copies_keep_a_call_of_database_that_is_printed_as_null() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        let setup = [
            "CREATE DATABASE d CHARSET utf8mb4",
            "USE d",
            "CREATE TABLE t (id INT PRIMARY KEY, s VARCHAR(9), KEY (s), \
             origin VARCHAR(99) DEFAULT (CONCAT(DATABASE(), IFNULL(s, NULL)))) SHARD BY HASH (id)",
            "INSERT INTO t (id, s) VALUES (1, 'a'), (2, 'b'), (3, 'c')",
        ];
        let mut client = cluster.connect().await?;
        sql::run(&mut client, &setup).await?;
        let shards = ["s1", "s2", "s3"];

        open_without_database(&cluster, &shards[..2]).await?;
        ends_with(&cluster, 0, &["shard", "add", "s3", "--local"]).await?;
        let rebalance = ["rebalance", "start", "--all", "--until", "finished", "--yes"];
        ends_with(&cluster, 0, &rebalance).await?;
        assert_calls_kept(&cluster, &shards).await.context("moved")?;

        open_without_database(&cluster, &shards[..1]).await?;
        ends_with(&cluster, 0, &["inspect", "data", "check"]).await?;

        open_without_database(&cluster, &shards).await?;
        let id = back_up(&cluster, &[]).await?;
        restore(&cluster, &[&id, "--overwrite"], &[]).await?;
        assert_calls_kept(&cluster, &shards).await.context("restored")?;

        open_without_database(&cluster, &shards).await?;
        sql::run(&mut client, &["ALTER TABLE t SHARD BY HASH (s)"]).await?;
        assert_calls_kept(&cluster, &shards).await.context("resharded")
    }

    /// Runs an ALTER that is refused at first, with the clauses that the refusals show.
    async fn run_with_remedy(client: &mut Conn, alter: &str) -> Result<()> {
        let mut statement = alter.to_owned();
        for _ in 0..COLUMNS.matches("DEFAULT").count() {
            let Err(refusal) = client.query_drop(&statement).await else { break };
            let refusal = refusal.to_string();
            let clauses = refusal.split_once("by adding: ").context(refusal.clone())?.1;
            let clauses = clauses.strip_suffix('\'').context("no end")?.trim_end_matches('.');
            statement = format!("{statement}, {clauses}");
        }
        ensure!(statement != alter, "{alter} was accepted");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_ddl_computes_a_default_in_its_own_session_on_every_shard() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        let mut client = cluster.connect().await?;
        sql::run(&mut client, &["CREATE DATABASE d", "USE d"]).await?;
        let changes = [
            ("ALTER TABLE t ADD m INT", "t"),
            ("CREATE INDEX i ON t (n)", "t"),
            ("OPTIMIZE TABLE t", "t"),
            ("CREATE TABLE u LIKE t", "u"),
        ];
        let sessions = [(12, 4, "0.333333333333333"), (4, 12, "0.333333333000000")];
        for (change, table) in changes {
            for (own, opener, expected) in sessions {
                let setup = [
                    "DROP TABLE IF EXISTS t, u",
                    &format!("SET div_precision_increment = {own}"),
                    "CREATE TABLE t (id INT PRIMARY KEY, n DECIMAL(20, 15) DEFAULT (1 / 3)) SHARD BY HASH (id)",
                ];
                sql::run(&mut client, &setup).await?;
                let set = format!("SET div_precision_increment = {opener}");
                let open = [&set, "FLUSH LOCAL TABLES d.t", "SELECT * FROM d.t"];
                sql::run(&mut cluster.connect_shard("s2").await?, &open).await?;

                let ids = Vec::from_iter((0..30).map(|id| format!("({id})"))).join(", ");
                sql::run(&mut client, &[change, &format!("INSERT INTO {table} (id) VALUES {ids}")])
                    .await?;
                let found =
                    sql::rows(&mut client, &format!("SELECT DISTINCT n FROM {table}")).await?;
                assert_eq!(found, [[expected]], "{change} with {own}");
            }
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_ddl_that_would_give_a_replica_another_default_is_refused() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "1", "--compute", "0"], None).await?;
        let (mut creator, mut client) = (cluster.connect().await?, cluster.connect().await?);
        let create = format!("CREATE TABLE d.t (id INT PRIMARY KEY, {COLUMNS})");
        sql::run(&mut creator, &[SESSION, "CREATE DATABASE d", &create]).await?;
        purge_first_binlog(&cluster, "s1").await?;
        ends_with(&cluster, 0, &["shard", "add-replica", "s1", "--local"]).await?;

        let index = "CREATE INDEX i ON d.t (same)";
        assert_eq!(sql::error_of(&mut client, index).await?, 1235);
        let alter = "ALTER TABLE d.t ADD n INT";
        run_with_remedy(&mut client, alter).await?;

        let quotient = "CREATE TABLE d.q (n DECIMAL(20, 15) DEFAULT (1 / 3))";
        sql::run(&mut creator, &["SET div_precision_increment = 12"]).await?;
        assert_eq!(sql::error_of(&mut creator, quotient).await?, 1235);
        sql::run(&mut client, &[quotient, "ALTER TABLE d.q ADD m INT"]).await?;

        let create =
            format!("CREATE TABLE d.o (id INT PRIMARY KEY, {COLUMNS}) PARTITION BY KEY ()");
        sql::run(&mut creator, &["SET div_precision_increment = DEFAULT", &create]).await?;
        for optimize in ["ALTER TABLE d.o OPTIMIZE PARTITION p0", "OPTIMIZE LOCAL TABLE d.q, d.o"] {
            assert_eq!(sql::error_of(&mut client, optimize).await?, 1235, "{optimize}");
        }
        run_with_remedy(&mut client, "ALTER TABLE d.o FORCE").await?;
        sql::run(&mut client, &["OPTIMIZE TABLE d.q, d.o"]).await?;

        let switch = ["shard", "switchover", "s1", "--to", "s1-r1", "--yes"];
        wait::until("the replica is promoted", HANG, || ends_with(&cluster, 0, &switch)).await?;
        assert_kept(&mut cluster.connect().await?, "o").await?;
        assert_kept(&mut cluster.connect().await?, "t").await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_an_import_keeps_the_value_of_a_constant_default() -> Result<()> {
        let source = Source::start("d").await?;
        let create = format!("CREATE TABLE d.t (id INT AUTO_INCREMENT PRIMARY KEY, {COLUMNS})");
        source
            .run(&[SESSION, "CREATE DATABASE d", &create, "INSERT INTO d.t () VALUES ()"])
            .await?;
        let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        let import = ImportCommand::of(&cluster);
        import.ends_with(0, &format!("start {} --yes", source.arguments("d"))).await?;
        import.ends_with(0, "cutover 1 --old-server unchanged --yes").await?;
        assert_kept(&mut cluster.connect().await?, "t").await?;
        import.ends_with(0, "rollback 1 --yes").await?;
        assert_kept(&mut source.server.connect().await?, "t").await
    }
}
