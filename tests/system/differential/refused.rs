//! Tests that a rejected write changes no table, whatever the storage engine, and that an accepted
//! write has the same effect as on a single server.

use crate::differential::{
    answer::{self, Statement},
    pair::{Bench, Seen},
};
use anyhow::{Result, ensure};
use mysql_async::Conn;
use shardline_tests::sql;

const TABLES: [(&str, &str); 3] =
    [("h", "SHARD BY HASH (id)"), ("g", "SHARD BY HASH (id)"), ("b", "BROADCAST")];
const ROWS: &str = "VALUES (1, 1), (2, 2), (3, 3), (4, 4), (5, 5), (6, 6)";
/// Writes that must succeed on every engine.
const PLAIN: [&str; 7] = [
    "INSERT INTO h VALUES (11, 1), (12, 1), (13, 1), (14, 1)",
    "UPDATE h SET v = v + 1",
    "REPLACE INTO h VALUES (1, 9), (2, 9), (3, 9), (4, 9)",
    "INSERT INTO h VALUES (1, 0), (2, 0), (21, 0) ON DUPLICATE KEY UPDATE v = v + 1",
    "DELETE FROM h WHERE id > 12",
    "INSERT INTO b VALUES (7, 7)",
    "UPDATE b SET v = v * 2",
];
/// Writes that may succeed or be rejected.
const HARD: [&str; 9] = [
    "UPDATE h SET id = id + 100 WHERE id < 4",
    "UPDATE h SET v = 0 ORDER BY id LIMIT 3",
    "DELETE FROM h ORDER BY id DESC LIMIT 2",
    "INSERT INTO h SELECT id + 200, v FROM g",
    "UPDATE h JOIN g ON h.v = g.id SET h.v = g.v + 1",
    "UPDATE b JOIN g USING (id) SET b.v = g.v",
    "DELETE h, g FROM h JOIN g ON h.id = g.id + 200 WHERE g.id > 4",
    "UPDATE h SET v = (@n := 5)",
    "DELETE FROM g WHERE id > 1 RETURNING id",
];

async fn contents(client: &mut Conn) -> Result<Vec<Vec<Vec<String>>>> {
    let mut all = Vec::new();
    for (table, _) in TABLES {
        all.push(sql::rows(client, &format!("SELECT * FROM {table} ORDER BY id")).await?);
    }
    Ok(all)
}

pub(crate) async fn run(bench: &Bench) -> Result<Seen> {
    let mut pair = bench.pair().await?;
    for engine in ["InnoDB", "MyISAM", "MEMORY"] {
        pair.both(&[&format!("CREATE DATABASE of_{engine}"), &format!("USE of_{engine}")]).await?;
        for (table, clause) in TABLES {
            let columns = format!("(id INT PRIMARY KEY, v INT) ENGINE={engine}");
            let create = format!("CREATE TABLE {table} {columns} /*!999999 {clause} */");
            pair.both(&[&create, &format!("INSERT INTO {table} {ROWS}")]).await?;
        }
        for write in PLAIN.iter().chain(&HARD) {
            let (before, statement) = (contents(&mut pair.sharded).await?, Statement::text(*write));
            let ours = answer::run(&mut pair.sharded, &statement).await?;
            let expected = match &ours.error {
                Some(error) if error.is_refusal() && HARD.contains(write) => before,
                _ => {
                    let theirs = answer::run(&mut pair.plain, &statement).await?;
                    let codes = [&ours, &theirs].map(|one| one.error.as_ref().map(|it| it.code));
                    ensure!(codes[0] == codes[1], "{engine}: {write}: {:?}", ours.error);
                    contents(&mut pair.plain).await?
                }
            };
            let after = contents(&mut pair.sharded).await?;
            ensure!(after == expected, "{engine}: {write}: {:?} and {after:?}", ours.error);
        }
        sql::run(&mut pair.sharded, &["INSERT INTO g VALUES (31, 0), (32, 0), (33, 0), (34, 0)"])
            .await?;
        let notes = sql::rows(&mut pair.sharded, "SHOW WARNINGS").await?.concat().concat();
        ensure!(notes.contains("not transactional") == (engine != "InnoDB"), "{engine}: {notes}");
    }
    pair.close().await
}
