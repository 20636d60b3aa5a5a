//! Any ALTER TABLE rounds the default of a FLOAT, and checks all defaults again. The statements that
//! an operation runs by itself must do neither.

mod slow {
    use crate::{
        copies::backup::{back_up, restore},
        online_alter::{reach, start},
        operations::ends_with,
    };
    use anyhow::{Context, Result, ensure};
    use shardline_tests::{UpCluster, server::is_mysql, sql, timing::HANG, wait};

    const COLUMNS: &str = "f FLOAT DEFAULT 1.2345678, day DATE DEFAULT '2020-02-31', \
         slash VARCHAR(3) CHARACTER SET sjis DEFAULT x'5c', tilde VARCHAR(3) CHARACTER SET ujis DEFAULT x'8fa2b7', \
         joined VARCHAR(9) CHARACTER SET utf8mb4 /*M! DEFAULT (CONCAT('a', _latin1 0xe9)) */ /*!80000 DEFAULT 'aé' */, \
         first_of ENUM(x'8fa2b7', 'a') CHARACTER SET ujis NOT NULL";
    const TABLES: [&str; 7] =
        ["parent", "child", "counted", "single", "keyless", "keyed", "searched"];

    async fn assert_kept(cluster: &UpCluster, tables: &[&str]) -> Result<()> {
        for shard in ["s1", "s2"] {
            let mut server = cluster.connect_shard(shard).await?;
            let setup = ["SET sql_mode = 'ALLOW_INVALID_DATES', foreign_key_checks = 0", "BEGIN"];
            sql::run(&mut server, &setup).await?;
            for table in tables {
                let ids = if *table == "searched" {
                    "(FTS_DOC_ID) VALUES (50)"
                } else {
                    "(id) VALUES (50)"
                };
                sql::run(&mut server, &[format!("INSERT INTO d.{table} {ids}")]).await?;
                let read = format!(
                    "SELECT DISTINCT f * 1e0, day, HEX(slash), HEX(tilde), HEX(first_of), HEX(joined) FROM d.{table}"
                );
                let found = sql::rows(&mut server, &read).await?;
                ensure!(
                    found
                        == [[
                            "1.2345677614212036",
                            "2020-02-31",
                            "5C",
                            "8FA2B7",
                            "8FA2B7",
                            "61C3A9"
                        ]],
                    "{table} on {shard}: {found:?}"
                );
            }
            sql::run(&mut server, &["ROLLBACK"]).await?;
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn operations_keep_the_defaults_of_columns() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        let mut client = cluster.connect().await?;
        let setup = [
            "SET sql_mode = 'ALLOW_INVALID_DATES'",
            "CREATE DATABASE d",
            "USE d",
            &format!(
                "CREATE TABLE parent (id INT PRIMARY KEY, n INT, {COLUMNS}) SHARD BY HASH (id)"
            ),
            &format!(
                "CREATE TABLE child (id INT PRIMARY KEY, {COLUMNS}, FOREIGN KEY (id) REFERENCES parent (id)) SHARD BY HASH (id)"
            ),
            &format!(
                "CREATE TABLE counted (id INT AUTO_INCREMENT PRIMARY KEY, {COLUMNS}) SHARD BY HASH (id)"
            ),
            &format!("CREATE TABLE single (id INT AUTO_INCREMENT PRIMARY KEY, {COLUMNS})"),
            &format!("CREATE TABLE keyless (id INT, {COLUMNS})"),
            &format!("CREATE TABLE keyed (id INT PRIMARY KEY, n INT UNIQUE, {COLUMNS})"),
            &format!(
                "CREATE TABLE searched (FTS_DOC_ID BIGINT UNSIGNED NOT NULL PRIMARY KEY, id INT, t TEXT, {COLUMNS}, FULLTEXT (t))"
            ),
            "CREATE ALGORITHM = MERGE VIEW merged AS SELECT id FROM parent",
        ];
        sql::run(&mut client, &setup).await?;
        for table in &TABLES[..6] {
            sql::run(&mut client, &[format!("INSERT INTO {table} (id) VALUES (1), (2), (3)")])
                .await?;
        }
        assert_kept(&cluster, &TABLES).await.context("created")?;

        let script = [
            "ALTER TABLE keyless SHARD BY HASH (id)",
            "ALTER TABLE keyed SHARD BY HASH (id)",
            "ALTER TABLE single SINGLE ON s2",
            "TRUNCATE child",
            "INSERT INTO child (id) VALUES (1), (2)",
            "DROP TABLE child",
        ];
        sql::run(&mut client, &script).await?;
        ends_with(&cluster, 0, &["table", "undrop", "d.child"]).await?;
        assert_kept(&cluster, &TABLES).await.context("resharded, truncated and undropped")?;

        let id = back_up(&cluster, &[]).await?;
        restore(&cluster, &[&id, "--overwrite"], &[]).await?;
        assert_kept(&cluster, &TABLES).await.context("restored")?;
        let view = sql::rows(&mut client, "SHOW CREATE VIEW merged").await?.concat().concat();
        ensure!(view.contains("ALGORITHM=MERGE"), "{view}");
        ensure!(sql::error_of(&mut client, "INSERT INTO child (id) VALUES (9)").await? == 1452);

        // The cutover detaches the child's key, and carries the counter over.
        let limit = "SET max_join_size = 1";
        let float = "MODIFY f FLOAT DEFAULT 1.2345678";
        let script = [
            limit,
            &format!("ALTER TABLE parent MODIFY n BIGINT, {float}"),
            &format!("ALTER TABLE counted MODIFY id BIGINT AUTO_INCREMENT, {float}"),
        ];
        sql::run(&mut client, &script).await?;
        assert_kept(&cluster, &TABLES).await.context("altered")?;
        ensure!(sql::value(&mut client, "SELECT @@max_join_size").await? == "1");

        if !is_mysql() {
            let script = [
                "SET check_constraint_checks = 0",
                "ALTER TABLE child ADD n INT DEFAULT 1",
                "ALTER TABLE child MODIFY n BIGINT, ADD CHECK (n > 2)",
            ];
            sql::run(&mut client, &script).await?;
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_unique_key_that_becomes_local_keeps_them() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        let mut client = cluster.connect().await?;
        let setup = [
            "SET sql_mode = 'ALLOW_INVALID_DATES'",
            "CREATE DATABASE d",
            &format!(
                "CREATE TABLE d.t (id INT PRIMARY KEY, n INT NOT NULL DEFAULT 0 UNIQUE, {COLUMNS}) SHARD BY HASH (id)"
            ),
            "INSERT INTO d.t (id, n) VALUES (1, 1), (2, 2), (3, 3)",
        ];
        sql::run(&mut client, &setup).await?;
        let job = start(&mut client, "ALTER TABLE d.t SHARD BY HASH (n) ASYNC").await?;
        reach(&mut client, &job, "watching").await?;
        ends_with(&cluster, 0, &["rebalance", "finish", &job, "--yes"]).await?;
        for shard in ["s1", "s2"] {
            wait::until("the shard enforces the key", HANG, async || {
                let mut server = cluster.connect_shard(shard).await?;
                let shown =
                    sql::rows(&mut server, "SHOW CREATE TABLE d.t").await?.concat().concat();
                ensure!(shown.contains("UNIQUE KEY `n`"), "{shown}");
                Ok(())
            })
            .await?;
        }
        assert_kept(&cluster, &["t"]).await
    }
}
