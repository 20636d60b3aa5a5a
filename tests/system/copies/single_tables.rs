//! Single tables and their views behave as on one server after shards are added and drained.

use crate::operations::ends_with;
use anyhow::{Result, ensure};
use mysql_async::Conn;
use shardline_tests::{UpCluster, sql, timing::HANG, wait};

/// The outcome of each statement: its rows, or its error number.
async fn outcomes(client: &mut Conn, statements: &[&str]) -> Vec<String> {
    let mut all = Vec::new();
    for statement in statements {
        all.push(match sql::rows(client, statement).await {
            Ok(rows) => format!("{statement}: {rows:?}, {} affected", client.affected_rows()),
            Err(error) => match error.downcast_ref::<mysql_async::Error>() {
                Some(mysql_async::Error::Server(it)) => format!("{statement}: error {}", it.code),
                _ => format!("{statement}: {error:?}"),
            },
        });
    }
    all
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_table_without_a_primary_key_has_its_own_definition_after_a_move() -> Result<()> {
        let flags = ["--shards", "2", "--replicas", "1", "--compute", "0"];
        let cluster = UpCluster::start(&flags, None).await?;
        let mut client = cluster.connect().await?;
        let setup = [
            "CREATE DATABASE d",
            "USE d",
            "CREATE TABLE keyed (k INT NOT NULL, f FLOAT DEFAULT 1.2345678, UNIQUE (k)) SINGLE ON s2",
            "CREATE TABLE counted (v INT, id INT NOT NULL AUTO_INCREMENT, KEY (id)) SINGLE ON s2",
            "CREATE TABLE keyless (a INT) SINGLE ON s2",
            "INSERT INTO keyed (k) VALUES (2), (1)",
            "INSERT INTO counted (v) VALUES (1)",
            "INSERT INTO keyless VALUES (5), (3), (3), (4)",
        ];
        sql::run(&mut client, &setup).await?;
        let probes = [
            "SHOW COLUMNS FROM keyed",
            "SELECT _rowid FROM keyed",
            "CHECKSUM TABLE keyed, keyless",
            "BEGIN",
            "INSERT INTO keyed (k) VALUES (5), (4), (3)",
            "UPDATE keyed SET k = k - 1",
            "SELECT k, f * 1e0 FROM keyed",
            "INSERT INTO keyless VALUES (2)",
            "SELECT a FROM keyless",
            "ROLLBACK",
            "ALTER TABLE keyless DROP PRIMARY KEY",
        ];
        let before = outcomes(&mut client, &probes).await;

        let drain = ["shard", "drain", "s2", "--yes", "--until", "finished"];
        ends_with(&cluster, 0, &drain).await?;
        let after = outcomes(&mut client, &probes).await;
        ensure!(before == after, "{before:#?} became {after:#?}");
        sql::run(&mut client, &["INSERT INTO counted (v) VALUES (2)"]).await?;
        ensure!(sql::rows(&mut client, "SELECT id FROM counted").await? == [["1"], ["2"]]);

        ends_with(&cluster, 0, &["shard", "drain", "s2", "--undo"]).await?;
        sql::run(&mut client, &["ALTER TABLE keyless SHARD BY HASH (a) ASYNC"]).await?;
        let job = cluster.catalog().await?.last_ids.job.to_string();
        ends_with(&cluster, 0, &["job", "wait", &job]).await?;
        ends_with(&cluster, 0, &["rebalance", "rollback", &job, "--yes"]).await?;
        ends_with(&cluster, 0, &["job", "wait", &job]).await?;
        let sharded = "CREATE TABLE sharded (a INT) SHARD BY HASH (a)";
        sql::run(&mut client, &["ALTER TABLE keyed SINGLE ON s2", sharded]).await?;
        ensure!(sql::error_of(&mut client, "ALTER TABLE sharded DROP PRIMARY KEY").await? == 1091);
        let after = outcomes(&mut client, &probes).await;
        ensure!(before == after, "{before:#?} became {after:#?}");
        ends_with(&cluster, 0, &["inspect", "data", "check"]).await?;
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn no_value_changes_when_a_table_gets_or_loses_its_row_id() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        let mut client = cluster.connect().await?;
        sql::run(&mut client, &["CREATE DATABASE d", "USE d"]).await?;
        let scale = "ALTER TABLE t MODIFY a DOUBLE(12, 2)";
        let collation = "ALTER TABLE t MODIFY a VARCHAR(9) COLLATE utf8mb4_bin";
        for (columns, value, change) in [
            ("a DOUBLE, g INT", "1.2345", scale),
            ("a DOUBLE, g INT AS (1) STORED", "1.2345", scale),
            ("a DOUBLE(12, 2), g INT AS (a * 3) STORED", "1.2345", "DO 0"),
            ("a FLOAT, g INT", "-1e-50", "DO 0"),
            ("a VARCHAR(9), g INT AS (a = 'A') STORED", "'a'", collation),
        ] {
            let setup = [
                &format!("CREATE TABLE t ({columns}) CHARSET utf8mb4 SINGLE ON s2"),
                &format!("INSERT INTO t (a) VALUES ({value})"),
                change,
            ];
            sql::run(&mut client, &setup).await?;
            let read = "SELECT a * 1e0, ATAN2(a, -1), g FROM t";
            let before = sql::rows(&mut client, read).await?;

            let moved = sql::run(&mut client, &["ALTER TABLE t SINGLE ON s1"]).await;
            ensure!(moved.is_ok() || change != "DO 0", "{columns}: {moved:?}");
            wait::until("all jobs end", HANG, async || {
                let catalog = cluster.catalog().await?;
                ensure!(catalog.jobs.values().all(|it| it.state.phase.is_over()));
                Ok(())
            })
            .await?;
            let after = sql::rows(&mut client, read).await?;
            ensure!(before == after, "{columns}: {before:?} became {after:?}");
            sql::run(&mut client, &["DROP TABLE t"]).await?;
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn views_of_one_shard_stay_updatable_when_another_is_added() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "1", "--compute", "0"], None).await?;
        let mut client = cluster.connect().await?;
        let setup = [
            "CREATE DATABASE d",
            "USE d",
            "CREATE TABLE t (id INT PRIMARY KEY, x INT)",
            "CREATE TABLE u (id INT PRIMARY KEY, y INT, FOREIGN KEY (id) REFERENCES t (id))",
            "CREATE VIEW checked AS SELECT * FROM t WHERE x < 100 WITH CHECK OPTION",
            "CREATE VIEW plain AS SELECT * FROM t",
            "CREATE VIEW joined AS SELECT t.id, x, y FROM t JOIN u USING (id)",
        ];
        sql::run(&mut client, &setup).await?;
        let writes = [
            "INSERT INTO checked VALUES (1, 1), (2, 2)",
            "INSERT INTO checked VALUES (3, 100)",
            "INSERT INTO u VALUES (1, 1)",
            "INSERT INTO plain VALUES (2, 0) ON DUPLICATE KEY UPDATE x = x + 1",
            "UPDATE checked SET x = x + 1 WHERE id = 1",
            "UPDATE checked SET x = 100",
            "UPDATE plain SET x = x + 1 WHERE id IN (SELECT id FROM u)",
            "UPDATE joined SET y = y + 1 WHERE id = 1",
            "DELETE FROM plain WHERE id IN (SELECT id FROM u)",
            "SELECT * FROM t LEFT JOIN u USING (id) ORDER BY id",
            "DELETE FROM u",
            "DELETE FROM checked",
        ];
        let before = outcomes(&mut client, &writes).await;
        ensure!(
            before[1].ends_with("error 1369") && before[7].ends_with("1 affected"),
            "{before:#?}"
        );

        ends_with(&cluster, 0, &["shard", "add", "s2", "--local"]).await?;
        let after = outcomes(&mut client, &writes).await;
        ensure!(before == after, "{before:#?} became {after:#?}");

        // It takes part in a distributed transaction.
        let transaction = [
            "CREATE TABLE other (id INT PRIMARY KEY) SINGLE ON s2",
            "BEGIN",
            "INSERT INTO other VALUES (1)",
            "INSERT INTO checked VALUES (7, 7)",
            "COMMIT",
        ];
        sql::run(&mut client, &transaction).await?;
        ensure!(sql::rows(&mut client, "SELECT id FROM t").await? == [["7"]]);

        let own = "CREATE VIEW own AS SELECT * FROM t WHERE x = CONNECTION_ID() WITH CHECK OPTION";
        sql::run(&mut client, &[own]).await?;
        ensure!(sql::error_of(&mut client, "UPDATE own SET id = 8").await? == 1235);

        sql::run(&mut client, &["ALTER TABLE u SINGLE ON s2"]).await?;
        for write in ["UPDATE joined SET y = 0", "UPDATE checked SET id = 8"] {
            ensure!(sql::error_of(&mut client, write).await? == 1235, "{write}");
        }
        Ok(())
    }
}
