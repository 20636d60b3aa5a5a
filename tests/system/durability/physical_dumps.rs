//! An archive with physical dumps recovers, whatever the dumped server was doing.

mod slow {
    use crate::{durability::restarted_history::wait_until_archived, operations::json};
    use anyhow::{Result, ensure};
    use shardline_tests::{UpCluster, sql, timing::HANG, wait};

    #[tokio::test(flavor = "multi_thread")]
    async fn prepared_transactions_of_the_applier_are_replayed_once() -> Result<()> {
        let cluster =
            UpCluster::start(&["--shards", "1", "--replicas", "1", "--compute", "0"], None).await?;
        let (mut client, mut replica) =
            (cluster.connect().await?, cluster.connect_shard("s1-r1").await?);
        let setup = [
            "CREATE DATABASE d",
            "CREATE TABLE d.log (n INT)",
            "CREATE TABLE d.t (id INT PRIMARY KEY, n INT)",
            "INSERT INTO d.t VALUES (1, 0)",
        ];
        sql::run(&mut client, &setup).await?;
        wait::until("the replica has the row", HANG, async || {
            sql::value(&mut cluster.connect_shard("s1-r1").await?, "SELECT n FROM d.t").await
        })
        .await?;
        json(&cluster, &["backup", "archive", "set", "--files"]).await?;
        let archive = cluster.dir().join("backups/archive");
        wait_until_archived(&archive).await?;

        // The INSERT is then prepared, and waits for the UPDATE.
        sql::run(&mut replica, &["BEGIN", "SELECT * FROM d.t LOCK IN SHARE MODE"]).await?;
        sql::run(&mut client, &["UPDATE d.t SET n = 1", "INSERT INTO d.log VALUES (7)"]).await?;
        wait::until("the INSERT waits", HANG, async || {
            let threads = sql::rows(&mut cluster.connect_shard("s1-r1").await?, "SHOW PROCESSLIST")
                .await?
                .concat();
            ensure!(threads.iter().any(|it| it.contains("prior transaction to commit")));
            Ok(())
        })
        .await?;

        // The loss of the first dump causes another.
        let stages = "SHOW GLOBAL STATUS LIKE 'Com_backup'";
        let before = sql::rows(&mut replica, stages).await?;
        let mut remove = tokio::process::Command::new("find");
        ensure!(
            remove.arg(&archive).args(["-name", "dump-*", "-delete"]).status().await?.success()
        );
        wait_until_archived(&archive).await?;
        ensure!(sql::rows(&mut replica, stages).await? != before, "the primary was dumped instead");
        let recovered =
            UpCluster::start(&["--archive", &archive.display().to_string()], None).await?;
        let rows =
            sql::rows(&mut recovered.connect().await?, "SELECT t.n, log.n FROM d.t, d.log").await?;
        ensure!(rows == [["1", "7"]], "{rows:?}");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn rows_of_memory_tables_and_odd_names_are_recovered() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "1", "--compute", "0"], None).await?;
        let mut client = cluster.connect().await?;
        let setup = [
            "CREATE DATABASE d",
            "CREATE TABLE d.t (id INT PRIMARY KEY)",
            "CREATE TABLE d.cache (id INT PRIMARY KEY, n INT) ENGINE = MEMORY",
            "INSERT INTO d.cache VALUES (1, 0)",
        ];
        sql::run(&mut client, &setup).await?;
        json(&cluster, &["backup", "archive", "set", "--files"]).await?;
        let archive = cluster.dir().join("backups/archive");
        wait_until_archived(&archive).await?;
        let later = [
            "UPDATE d.cache SET n = 5",
            // The binlog tools print this name in a comment, unescaped.
            "RENAME TABLE d.t TO d.`a\nb`",
            "INSERT INTO d.`a\nb` VALUES (7)",
            "CREATE TABLE d.`a`` mapped to number 7\nDROP DATABASE d;\n#` (id INT PRIMARY KEY) \
             COMMENT '/*!*/;\n#'",
            "INSERT INTO d.`a`` mapped to number 7\nDROP DATABASE d;\n#` VALUES (8)",
        ];
        sql::run(&mut client, &later).await?;
        wait_until_archived(&archive).await?;

        let recovered =
            UpCluster::start(&["--archive", &archive.display().to_string()], None).await?;
        let mut client = recovered.connect().await?;
        for (query, expected) in [
            ("SELECT id FROM d.`a\nb`", "7"),
            ("SELECT id FROM d.`a`` mapped to number 7\nDROP DATABASE d;\n#`", "8"),
            ("SELECT n FROM d.cache", "5"),
        ] {
            ensure!(sql::value(&mut client, query).await? == expected, "{query}");
        }
        Ok(())
    }
}
