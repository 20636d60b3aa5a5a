//! Values that an in-place ALTER TABLE keeps, although no INSERT would store them.

mod slow {
    use crate::{
        durability::{restarted_history::wait_until_archived, server_dump::purge_first_binlog},
        operations::{ends_with, json, shardline},
    };
    use anyhow::{Context, Result};
    use mysql_async::Conn;
    use shardline_tests::{UpCluster, folder::Folder, server::is_mysql, sql};

    const SETUP: [&str; 17] = [
        "CREATE DATABASE d",
        "USE d",
        "CREATE TABLE digits (id INT PRIMARY KEY, d DOUBLE, f FLOAT) SHARD BY HASH (id)",
        "INSERT INTO digits VALUES (1, 1.5, NULL), (2, 1.2345678, 0.125), (3, -1e17, 1e9)",
        "ALTER TABLE digits MODIFY d DOUBLE(12,2), MODIFY f FLOAT(7,2)",
        "CREATE TABLE indexed (id INT PRIMARY KEY, d DOUBLE UNIQUE)",
        "INSERT INTO indexed VALUES (1, 1.231), (2, 1.232)",
        "ALTER TABLE indexed MODIFY d DOUBLE(12,2)",
        "CREATE TABLE global (id INT PRIMARY KEY, d DOUBLE) SHARD BY HASH (id)",
        "INSERT INTO global VALUES (1, 1.234), (2, 7.777)",
        "ALTER TABLE global MODIFY d DOUBLE(8,2)",
        "CREATE UNIQUE INDEX d ON global (d)",
        "CREATE TABLE used (id INT PRIMARY KEY, d DOUBLE)",
        "INSERT INTO used VALUES (1, 1e17)",
        "ALTER TABLE used MODIFY d DOUBLE(12,2)",
        "ALTER TABLE used ADD half DOUBLE AS (d / 2) VIRTUAL",
        "CREATE TABLE rounded AS SELECT id, d, f FROM digits WHERE id = 1",
    ];

    async fn start_with(distribution: &str) -> Result<(UpCluster, Conn)> {
        fill(UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?, distribution)
            .await
    }

    /// Gives a cluster [`SETUP`], and a stored generated 1 whose expression gives 0.
    async fn fill(cluster: UpCluster, distribution: &str) -> Result<(UpCluster, Conn)> {
        let mut client = cluster.connect().await?;
        sql::run(&mut client, &SETUP).await?;
        let (column, stored, change) = match is_mysql() {
            true => (
                "x CHAR(1) COLLATE utf8mb4_general_ci DEFAULT 'A'",
                "x = n",
                "x CHAR(1) COLLATE utf8mb4_bin DEFAULT 'A'",
            ),
            false => ("x INT AS (n = 'a') VIRTUAL", "x", "x INT AS (n = 'b') VIRTUAL"),
        };
        let stale = [
            format!(
                "CREATE TABLE stale (id INT PRIMARY KEY, n CHAR(1) COLLATE utf8mb4_general_ci, \
                 {column}, kept INT AS ({stored}) STORED) {distribution}"
            ),
            "INSERT INTO stale (id, n) VALUES (1, 'a')".to_owned(),
            format!("ALTER TABLE stale MODIFY {change}"),
        ];
        sql::run(&mut client, &stale).await?;
        assert_eq!(sql::value(&mut client, "SELECT kept FROM stale").await?, "1");
        Ok((cluster, client))
    }

    async fn assert_digits_are_kept(cluster: &UpCluster) -> Result<()> {
        let mut client = cluster.connect().await?;
        let read = "SELECT d, d * 1e0, f * 1e0 FROM d.digits WHERE id > 1 ORDER BY id";
        assert_eq!(
            sql::rows(&mut client, read).await?,
            [["1.23", "1.2345678", "0.125"], ["-100000000000000000.00", "-1e17", "1000000000"]]
        );
        Ok(())
    }

    fn named_tables(output: &str) -> Vec<&'static str> {
        let is_named = |name: &&str| {
            output.contains(&format!("d.{name}")) || output.contains(&format!("`d`.`{name}`"))
        };
        ["digits", "indexed", "global", "used", "stale", "rounded"]
            .into_iter()
            .filter(is_named)
            .collect()
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_recovery_and_a_restore_keep_them_or_name_the_table() -> Result<()> {
        let (cluster, mut client) = start_with("SINGLE ON s1").await?;
        assert_digits_are_kept(&cluster).await?;
        let folder = Folder::new()?;
        let [archive, backup] = ["archive", "backup"].map(|it| folder.path().join(it));
        let [archive_path, backup] = [&archive, &backup].map(|it| it.display().to_string());

        ends_with(&cluster, 0, &["backup", "archive", "set", "--to", &archive_path]).await?;
        wait_until_archived(&archive).await?;
        let mut recovered = UpCluster::start(&["--archive", &archive_path], None).await?;
        assert_digits_are_kept(&recovered).await?;
        assert_eq!(named_tables(&recovered.process().log_text()), ["used", "stale"]);

        let created = json(&cluster, &["backup", "create", "--to", &backup]).await?;
        let id = created["id"].as_str().context("no backup id")?;
        sql::run(&mut client, &["DROP DATABASE d"]).await?;
        let output = ends_with(&cluster, 0, &["restore", "start", id, "--from", &backup]).await?;
        assert_digits_are_kept(&cluster).await?;
        assert_eq!(named_tables(&output), ["global", "used", "stale"], "{output}");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_join_reads_them_and_a_rebuild_corrects_their_global_index() -> Result<()> {
        let (_cluster, mut client) = start_with("SHARD BY HASH (id)").await?;
        let joined = "SELECT kept FROM stale JOIN digits ON digits.id = stale.id + 1";
        assert_eq!(sql::value(&mut client, joined).await?, "1");

        let statements =
            ["CREATE UNIQUE INDEX kept ON stale (kept)", "ALTER TABLE stale FORCE, ALGORITHM=COPY"];
        sql::run(&mut client, &statements).await?;

        assert_eq!(sql::rows(&mut client, "SELECT id FROM stale WHERE kept = 0").await?, [["1"]]);
        for id in 2..6 {
            let duplicate = format!("INSERT INTO stale (id, n) VALUES ({id}, 'a')");
            assert_eq!(sql::error_of(&mut client, &duplicate).await?, 1062);
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_global_index_follows_the_type_and_default_of_an_input() -> Result<()> {
        let (_cluster, mut client) = start_with("").await?;
        let json = ("LONGTEXT COLLATE utf8mb4_bin", "JSON_ARRAY(c)", "JSON", "[1]");
        let sign =
            ("INT", "CONCAT(c, JSON_TYPE(CAST(c AS JSON)))", "INT UNSIGNED", "1UNSIGNED INTEGER");
        let default = ("INT DEFAULT 1", "CONCAT(c, '-', DEFAULT(c))", "BIGINT DEFAULT 2", "1-2");
        for (old, expression, new, value) in [if is_mysql() { sign } else { json }, default] {
            let statements = [
                format!(
                    "CREATE TABLE t (id INT PRIMARY KEY, c {old}, \
                     g VARCHAR(60) AS ({expression}) STORED, UNIQUE (g)) SHARD BY HASH (id)"
                ),
                "INSERT INTO t (id, c) VALUES (1, '1'), (2, '2'), (3, '3')".to_owned(),
                format!("ALTER TABLE t MODIFY c {new}"),
            ];
            sql::run(&mut client, &statements).await?;
            let lookup = format!("SELECT id FROM t WHERE g = '{value}'");
            assert_eq!(sql::rows(&mut client, &lookup).await?, [["1"]], "{expression}");
            sql::run(&mut client, &["DROP TABLE t"]).await?;
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_repair_writes_no_other_value() -> Result<()> {
        let (cluster, _client) = start_with("BROADCAST").await?;
        let mut shard = cluster.connect_shard("s2").await?;
        sql::run(&mut shard, &["DELETE FROM d.stale"]).await?;

        let repair = ["inspect", "data", "repair", "--from", "s1"];
        let said = String::from_utf8(shardline(&cluster, &repair).await?.stdout)?;
        assert!(said.contains("cannot be copied exactly"), "{said}");
        assert_eq!(sql::value(&mut shard, "SELECT COUNT(*) FROM d.stale").await?, "0");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_data_check_compares_them_between_broadcast_copies() -> Result<()> {
        let (cluster, _client) = start_with("BROADCAST").await?;
        ends_with(&cluster, 0, &["inspect", "data", "check"]).await?;
        let rebuild = "ALTER TABLE d.stale FORCE, ALGORITHM=COPY";
        sql::run(&mut cluster.connect_shard("s1").await?, &[rebuild]).await?;

        let said = ends_with(&cluster, 2, &["inspect", "data", "check"]).await?;
        assert_eq!(named_tables(&said), ["stale"], "{said}");
        ends_with(&cluster, 0, &["inspect", "data", "repair", "--from", "s1"]).await?;
        let mut shard = cluster.connect_shard("s2").await?;
        assert_eq!(sql::value(&mut shard, "SELECT kept FROM d.stale").await?, "0");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_a_replica_that_lacks_them_is_not_promoted() -> Result<()> {
        let flags = ["--shards", "2", "--replicas", "1", "--compute", "0"];
        let (cluster, mut client) =
            fill(UpCluster::start(&flags, None).await?, "SINGLE ON s1").await?;
        let run = async |status: i32, words: &str| {
            ends_with(&cluster, status, &Vec::from_iter(words.split(' '))).await
        };
        let assert_refused = async || {
            let refusal = run(5, "shard switchover s1 --yes").await?;
            assert!(refusal.contains("may differ from the primary's"), "{refusal}");
            anyhow::Ok(())
        };
        // The first replica has followed the statements, and so has the values. The second is a copy.
        run(0, "shard switchover s1 --yes").await?;
        purge_first_binlog(&cluster, "s1-r1").await?;
        run(0, "shard add-replica s1 --local").await?;

        run(0, "shard switchover s1 --yes").await?;
        assert_eq!(sql::value(&mut client, "SELECT kept FROM stale").await?, "1");
        run(0, "shard remove-replica s1 s1-r1 --yes").await?;
        assert_refused().await?;

        // Now the other one is the one that differs.
        run(0, "shard switchover s1 --to s1-r2 --yes").await?;
        assert_refused().await?;
        assert!(named_tables(&run(2, "inspect data check").await?).contains(&"stale"));

        // The recycle bin could bring the rows back.
        sql::run(&mut client, &["DROP TABLE stale, used"]).await?;
        assert!(run(2, "inspect data check").await?.contains("recycled table d.stale"));
        for table in ["stale", "used"] {
            run(0, &format!("table purge d.{table} --yes")).await?;
        }
        run(0, "inspect data check").await?;
        run(0, "shard switchover s1 --yes").await.map(drop)
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_reshard_stops_until_the_rows_are_updated() -> Result<()> {
        let (cluster, mut client) = start_with("SINGLE ON s1").await?;
        let reshard = "ALTER TABLE stale SINGLE ON s2";
        let failed = sql::run(&mut client, &[reshard]).await.err().context("it succeeded")?;
        assert!(format!("{failed:?}").contains("stale stored generated values"), "{failed:?}");

        let job = sql::value(&mut client, "SHOW JOBS").await?;
        ends_with(&cluster, 0, &["rebalance", "cancel", &job, "--yes"]).await?;
        sql::run(&mut client, &["ALTER TABLE stale FORCE, ALGORITHM=COPY", reshard]).await?;
        assert_eq!(sql::value(&mut client, "SELECT kept FROM stale").await?, "0");
        Ok(())
    }
}
