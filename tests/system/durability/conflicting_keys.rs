//! No write commits on top of an in-doubt row that it reaches by another key than the one in its text.

use anyhow::{Result, ensure};
use mysql_async::prelude::Queryable;
use shardline_tests::{
    UpCluster,
    released::{ALLOW_DECISIONS, BLOCK_DECISIONS},
    sql,
    timing::HANG,
    wait,
};

/// Each line has the columns of `t`, its set-up, the aborted write, and a write that depends on it.
const CASES: &str = "\
    k VARCHAR(9), v INT, PRIMARY KEY (s, k(2)) | INSERT t VALUES (1, 'ab1', 1) | UPDATE t SET v = 2 WHERE s = 1 AND k = 'ab1' | INSERT t VALUES (1, 'ab2', 2) ON DUPLICATE KEY UPDATE v = 2
    b DATE, e DATE, PERIOD FOR p (b, e), PRIMARY KEY (s, p WITHOUT OVERLAPS) | INSERT t VALUES (1, '2020-01-01', '2030-01-01') | DELETE FROM t WHERE s = 1 AND b = '2020-01-01' AND e = '2030-01-01' | INSERT t VALUES (1, '2022-01-01', '2023-01-01')
    k INT, PRIMARY KEY (s, k) | INSERT t VALUES (1, 1); CREATE TRIGGER g BEFORE INSERT ON t FOR EACH ROW SET `new`.k = 1 | DELETE FROM t WHERE s = 1 AND k = 1 | INSERT t VALUES (1, 2)
    k INT, u INT, v INT, PRIMARY KEY (s, k), UNIQUE (s, u) | INSERT t VALUES (1, 1, 1, 1), (1, 2, 2, 2); CREATE TRIGGER g BEFORE UPDATE ON t FOR EACH ROW SET NEW.u = NEW.v | UPDATE t SET v = 3 WHERE s = 1 AND k = 1 | UPDATE t SET v = 1 WHERE s = 1 AND k = 2
    k INT, up INT, PRIMARY KEY (s, k), FOREIGN KEY (s, up) REFERENCES t (s, k) | DO 0 | INSERT t VALUES (1, 1, NULL) | INSERT t VALUES (1, 2, 1)
    k DATETIME ON UPDATE NOW(), v INT, PRIMARY KEY (s, k) | INSERT t VALUES (1, '2020-01-01', 1) | INSERT t VALUES (1, '2020-01-01', 2) ON DUPLICATE KEY UPDATE v = 2 | DELETE FROM t WHERE s = 1 AND k = '2021-01-01'";

#[tokio::test(flavor = "multi_thread")]
async fn a_write_waits_for_every_row_that_it_conflicts_with() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let mut anchor = cluster.connect_shard("s1").await?;
    let mut client = cluster.connect().await?;
    sql::run(&mut client, &["SET time_zone = '+00:00', timestamp = 1609459200"]).await?;
    let sharded =
        "SHARD BY RANGE (s) (VALUES LESS THAN (1) ON s1, VALUES LESS THAN (MAXVALUE) ON s2)";
    let mut cases = Vec::new();
    for (kind, line) in ["SINGLE ON s2", sharded]
        .into_iter()
        .flat_map(|kind| CASES.lines().map(move |it| (kind, it)))
    {
        let parts = Vec::from_iter(line.split(" | "));
        let enter = format!("USE d{}", cases.len());
        let setup = [
            &format!("CREATE DATABASE d{}", cases.len()),
            &enter,
            "CREATE TABLE anchor (n INT) SINGLE ON s1",
            &format!("CREATE TABLE t (s INT, {}) {kind}", parts[0]),
        ];
        sql::run(&mut client, &Vec::from_iter(setup.into_iter().chain(parts[1].split("; "))))
            .await?;
        cases.push((enter, parts[2], parts[3], sql::rows(&mut client, "SELECT * FROM t").await?));
    }

    // No guard can be raised while a transaction is in doubt.
    for (enter, ..) in &cases {
        sql::run(
            &mut client,
            &[enter, "CREATE TABLE b (n INT PRIMARY KEY) BROADCAST", "INSERT b VALUES (1)"],
        )
        .await?;
    }
    sql::run(&mut anchor, &[BLOCK_DECISIONS]).await?;
    for (enter, aborted, ..) in &cases {
        sql::run(&mut client, &[enter, "BEGIN", "INSERT anchor VALUES (1)", aborted]).await?;
        let commit = format!("{:?}", client.query_drop("COMMIT").await);
        ensure!(commit.contains("is being rolled back"), "{enter}: {commit}");
    }
    let writes = cases.iter().map(async |(enter, _, dependent, _)| {
        let mut other = cluster.connect().await?;
        sql::run(&mut other, &[enter]).await?;
        let error = other.query_drop(*dependent).await.err();
        let number = error.as_ref().and_then(sql::error_number);
        ensure!(matches!(number, Some(1205 | 1213)), "{enter}; {dependent}: {error:?}");
        Ok(())
    });
    futures_util::future::try_join_all(writes).await?;

    sql::run(&mut anchor, &[ALLOW_DECISIONS]).await?;
    for (at, (.., before)) in cases.iter().enumerate() {
        let query = format!("SELECT * FROM d{at}.t");
        let read = async || sql::rows(&mut cluster.connect().await?, &query).await;
        ensure!(wait::until(&query, HANG, read).await? == *before, "{query}");
    }
    Ok(())
}
