//! Inserts into a single table while its source is on another shard, as in the middle of a drain.

use crate::operations::ends_with;
use anyhow::{Context, Result, ensure};
use mysql_async::{Conn, prelude::Queryable};
use shardline_tests::{UpCluster, sql, timing::HANG, wait};

/// Returns a client of `d`, whose tables are on two shards, and one of a plain server.
async fn start(columns: &str) -> Result<(UpCluster, [Conn; 2])> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let mut clients = [cluster.connect().await?, cluster.connect_shard("s1").await?];
    for (client, (name, [source, target])) in
        clients.iter_mut().zip([("d", ["SINGLE ON s2", "SINGLE ON s1"]), ("plain", ["", ""])])
    {
        let setup = [
            format!("CREATE DATABASE {name}"),
            format!("USE {name}"),
            format!("CREATE TABLE a (id INT PRIMARY KEY) {source}"),
            format!("CREATE TABLE j ({columns}) {target}"),
            "INSERT INTO a VALUES (1), (2), (3), (4)".to_owned(),
        ];
        sql::run(client, &setup).await?;
    }
    Ok((cluster, clients))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cross_shard_insert_takes_no_id_of_a_concurrent_one() -> Result<()> {
    const TURNS: usize = 40;
    const COPIES: [&str; 5] = [
        "INSERT INTO d.j (v) SELECT id FROM d.a",
        "INSERT INTO d.j SELECT NULL, id FROM d.a",
        "INSERT IGNORE INTO d.j (v) SELECT id FROM d.a",
        "INSERT INTO d.j SELECT NULLIF(id, id), id FROM d.a",
        "REPLACE INTO d.j (v) SELECT id FROM d.a",
    ];
    let (cluster, [mut client, _]) = start("id INT AUTO_INCREMENT PRIMARY KEY, v INT").await?;
    let mut others = Vec::new();
    for sql in [
        "INSERT IGNORE INTO d.j (v) VALUES (0)",
        "INSERT INTO d.j (v) VALUES (0) ON DUPLICATE KEY UPDATE v = -1",
    ] {
        let mut other = cluster.connect().await?;
        others.push(tokio::spawn(async move { sql::run(&mut other, &[sql; 10 * TURNS]).await }));
    }
    for _ in 0..TURNS {
        sql::run(&mut client, &COPIES).await?;
    }
    for other in others {
        other.await??;
    }

    let counts = sql::rows(&mut client, "SELECT SUM(v > 0), SUM(v = 0) FROM j").await?;
    assert_eq!(counts, [[4 * COPIES.len() * TURNS, 20 * TURNS].map(|it| it.to_string())]);
    Ok(())
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_trigger_in_the_proxy_sees_the_id_that_a_server_shows() -> Result<()> {
        let (_cluster, mut clients) = start("id INT AUTO_INCREMENT PRIMARY KEY, v INT").await?;
        let mut seen = Vec::new();
        for client in &mut clients {
            let statements = [
                "CREATE TRIGGER b BEFORE INSERT ON j FOR EACH ROW \
                 SET NEW.v = IFNULL(NEW.id, -1) + (SELECT COUNT(*) FROM a)",
                "INSERT INTO j (id) VALUES (NULL), (0), (DEFAULT), (NULLIF(1, 1)), (70)",
                "INSERT INTO j (v) VALUES (1)",
            ];
            sql::run(client, &statements).await?;
            seen.push(sql::rows(client, "SELECT v FROM j ORDER BY id").await?);
        }
        assert_eq!(seen[0], seen[1]);
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn last_insert_id_follows_an_id_generated_after_an_explicit_one() -> Result<()> {
        let (_cluster, [mut client, _]) = start("id INT AUTO_INCREMENT PRIMARY KEY").await?;
        let statements = [
            "ALTER TABLE j SHARD BY HASH (id)",
            "INSERT INTO j SELECT IF(id = 1, 5000, NULL) FROM a ORDER BY id",
            "INSERT INTO j SELECT id + 5003 FROM a",
        ];
        sql::run(&mut client, &statements).await?;
        assert_eq!(sql::value(&mut client, "SELECT LAST_INSERT_ID()").await?, "5001");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_staged_replace_keeps_the_rows_that_it_reads() -> Result<()> {
        let columns = "id INT AUTO_INCREMENT PRIMARY KEY, u INT UNIQUE, v INT";
        let (_cluster, mut clients) = start(columns).await?;
        for client in &mut clients {
            sql::run(client, &["INSERT INTO j SELECT id, id, 0 FROM a"]).await?;
        }
        for sharding in ["", "SHARD BY HASH (id)", "SHARD BY HASH (u)", "BROADCAST"] {
            if !sharding.is_empty() {
                sql::run(&mut clients[0], &[format!("ALTER TABLE j {sharding}")]).await?;
            }
            for statement in [
                "REPLACE INTO j SELECT id, u, v + 1 FROM j JOIN a USING (id)",
                "REPLACE INTO j VALUES (1, 1, (SELECT MAX(id) FROM a))",
            ] {
                let mut results = Vec::new();
                for client in &mut clients {
                    client.query_drop(statement).await?;
                    let affected = client.affected_rows();
                    results
                        .push((affected, sql::rows(client, "SELECT * FROM j ORDER BY id").await?));
                }
                assert_eq!(results[0], results[1], "{sharding}: {statement}");
            }
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn inserts_after_a_rolled_back_reshard_neither_deadlock_nor_reuse_ids() -> Result<()> {
        let (cluster, [mut client, _]) =
            start("id INT AUTO_INCREMENT PRIMARY KEY, u INT UNIQUE").await?;
        let reshard = ["INSERT INTO j VALUES (7, 0)", "ALTER TABLE j SHARD BY HASH (id) ASYNC"];
        sql::run(&mut client, &reshard).await?;
        let jobs = sql::rows(&mut client, "SHOW JOBS").await?;
        let job = &jobs.iter().max_by_key(|it| it[0].parse::<u64>().ok()).context("no job")?[0];
        ends_with(&cluster, 0, &["job", "wait", job]).await?;
        ends_with(&cluster, 0, &["rebalance", "rollback", job, "--yes"]).await?;

        let mut last = 7;
        for _ in 0..3 {
            sql::run(&mut client, &["DELETE FROM j", "INSERT INTO j (u) VALUES (0)"]).await?;
            let id = sql::value(&mut client, "SELECT id FROM j").await?.parse::<u64>()?;
            ensure!(id > last, "{id} after {last}");
            last = id;
        }

        // Neither transaction waits for the other.
        let mut clients = [client, cluster.connect().await?];
        for client in &mut clients {
            sql::run(client, &["SET innodb_lock_wait_timeout = 1", "BEGIN"]).await?;
        }
        for u in 1..=4 {
            sql::run(&mut clients[u % 2], &[format!("INSERT INTO d.j (u) VALUES ({u})")]).await?;
        }
        for client in &mut clients {
            sql::run(client, &["COMMIT"]).await?;
        }
        let order =
            sql::value(&mut clients[0], "SELECT GROUP_CONCAT(u ORDER BY id) FROM j").await?;
        assert_eq!(order, "0,1,2,3,4");

        sql::run(&mut clients[0], &["INSERT INTO j VALUES (500, 5), (NULL, 6)"]).await?;
        assert_eq!(sql::value(&mut clients[0], "SELECT LAST_INSERT_ID()").await?, "501");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_returns_the_rows_of_a_retried_insert_once() -> Result<()> {
        let (cluster, [mut client, mut server]) = start("id INT PRIMARY KEY").await?;
        // The insert takes row 1 and waits for row 2. It is the smaller transaction of the deadlock.
        let rows = Vec::from_iter((2..50).map(|id| format!("({})", id * id / 2))).join(",");
        sql::run(&mut server, &["BEGIN", &format!("INSERT INTO d.j VALUES {rows}")]).await?;
        let insert = tokio::spawn(async move {
            sql::rows(&mut client, "INSERT INTO j SELECT id FROM a RETURNING id").await
        });
        wait::until("the insert waits", HANG, async || {
            let waits = "SHOW GLOBAL STATUS LIKE 'Innodb_row_lock_current_waits'";
            ensure!(sql::rows(&mut cluster.connect_shard("s1").await?, waits).await?[0][1] == "1");
            Ok(())
        })
        .await?;
        sql::run(&mut server, &["INSERT INTO d.j VALUES (1)", "ROLLBACK"]).await?;

        assert_eq!(insert.await??, [["1"], ["2"], ["3"], ["4"]]);
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_returns_the_ids_that_a_cross_shard_insert_has_stored() -> Result<()> {
        let (_cluster, [mut client, _]) = start("id INT AUTO_INCREMENT PRIMARY KEY, v INT").await?;
        for _ in ["single", "sharded"] {
            for rows in
                ["(v) SELECT id FROM a", "VALUES (NULL, (SELECT MAX(id) FROM a)), (NULL, 0)"]
            {
                let mut returned =
                    sql::rows(&mut client, &format!("INSERT INTO j {rows} RETURNING *")).await?;
                assert_eq!(
                    sql::value(&mut client, "SELECT LAST_INSERT_ID()").await?,
                    returned[0][0]
                );
                returned.sort();
                let stored = sql::rows(&mut client, "SELECT * FROM j ORDER BY CONCAT(id)").await?;
                assert_eq!(returned, stored);
                sql::run(&mut client, &["DELETE FROM j"]).await?;
            }
            sql::run(
                &mut client,
                &[
                    "DROP TABLE j",
                    "CREATE TABLE j (id INT AUTO_INCREMENT PRIMARY KEY, v INT) SHARD BY HASH (v)",
                ],
            )
            .await?;
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_cross_shard_insert_reports_the_ids_that_its_rows_have() -> Result<()> {
        let columns = "id INT AUTO_INCREMENT PRIMARY KEY, u INT UNIQUE, v INT";
        let (_cluster, mut clients) = start(columns).await?;
        // Servers skip different numbers of ids, so the rows show their ranks.
        let rows = "SELECT u, v, id = LAST_INSERT_ID(), id = # FROM j ORDER BY id";
        for statement in [
            "INSERT INTO j (u, v) SELECT id, 0 FROM a ORDER BY id DESC",
            "INSERT INTO j SELECT NULL, id + 10, 1 FROM a",
            "INSERT INTO j SELECT id + 100, id + 20, 2 FROM a",
            "INSERT INTO j SELECT IF(id = 2, 200, NULL), id + 30, 3 FROM a",
            "INSERT IGNORE INTO j (u, v) SELECT id + 2, 4 FROM a",
            "INSERT INTO j (u, v) SELECT id + 4, 5 FROM a ON DUPLICATE KEY UPDATE u = u + 40",
            "INSERT INTO j (u, v) SELECT id, 6 FROM a ON DUPLICATE KEY UPDATE v = 6",
            "REPLACE INTO j (u, v) SELECT id + 1, 7 FROM a",
            "INSERT INTO j (u, v) SELECT id + 50, (SELECT COUNT(*) FROM j) FROM a",
            "INSERT INTO j (u, v) VALUES (60, (SELECT MAX(id) FROM a))",
            "INSERT INTO j VALUES (NULL, 61, (SELECT MAX(id) FROM a)), (0, 62, 0)",
            "INSERT INTO j VALUES (NULL, 63, (SELECT MAX(id) FROM a)), (900, 64, 0), (DEFAULT, 65, 0)",
            "INSERT INTO j VALUES ((SELECT NULL FROM a LIMIT 1), 66, 0)",
            "INSERT INTO j SET id = NULL, u = 67, v = (SELECT MAX(id) FROM a)",
            "INSERT INTO j (u) VALUES (67), (68) ON DUPLICATE KEY UPDATE v = (SELECT MIN(id) FROM a)",
            "INSERT IGNORE INTO j VALUES (NULL, 69, (SELECT MAX(id) FROM a))",
            "REPLACE INTO j VALUES (NULL, 69, (SELECT MIN(id) FROM a))",
            "INSERT INTO j WITH b AS (SELECT id FROM a) SELECT 0, id + 80, 0 FROM b",
            "INSERT INTO j SELECT NULL, id + 90, 0 FROM a UNION ALL SELECT NULL, 99, 0",
            "INSERT INTO j (u) SELECT 70 FROM a ON DUPLICATE KEY UPDATE v = j.id - j.id",
        ] {
            let mut results = Vec::new();
            for client in &mut clients {
                client.query_drop(statement).await?;
                let (affected, id) = (client.affected_rows(), client.last_insert_id().unwrap_or(0));
                let rows = sql::rows(client, &rows.replace('#', &id.to_string())).await?;
                results.push((affected, rows));
            }
            assert_eq!(results[0], results[1], "{statement}");
        }
        Ok(())
    }
}
