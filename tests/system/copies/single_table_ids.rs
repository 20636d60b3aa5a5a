//! The ids of a single table while its source is on another shard, as in the middle of a drain.

use anyhow::Result;
use mysql_async::{Conn, prelude::Queryable};
use shardline_tests::{UpCluster, sql};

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
