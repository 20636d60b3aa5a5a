//! Tests that tables with foreign keys, unique keys and triggers move, and keep behaving while they do.

use crate::operations::ends_with;
use anyhow::{Result, ensure};
use mysql_async::{Conn, prelude::Queryable};
use shardline_base::Shutdown;
use shardline_tests::{UpCluster, sql};

const SCHEMA: [&str; 14] = [
    "CREATE DATABASE d",
    "USE d",
    "CREATE TABLE region (id INT PRIMARY KEY) SINGLE ON s1",
    "CREATE TABLE office (region INT, FOREIGN KEY (region) REFERENCES region (id)) SINGLE ON s1",
    "CREATE TABLE customer (id INT PRIMARY KEY, mail VARCHAR(40) UNIQUE, region INT, \
     FOREIGN KEY (region) REFERENCES region (id)) SHARD BY HASH (id)",
    "CREATE TABLE card (customer INT, n INT, PRIMARY KEY (customer, n), FOREIGN KEY (customer) \
     REFERENCES customer (id) ON DELETE CASCADE) SHARD BY HASH (customer) COLOCATE (customer)",
    "CREATE TABLE note (id VARCHAR(20) PRIMARY KEY, customer INT, FOREIGN KEY (customer) \
     REFERENCES customer (id) ON DELETE SET NULL) SHARD BY HASH (customer)",
    "CREATE TABLE audit (customer INT) SHARD BY HASH (customer)",
    "CREATE TRIGGER gone AFTER DELETE ON customer FOR EACH ROW INSERT INTO audit VALUES (OLD.id)",
    "INSERT INTO region VALUES (1)",
    "INSERT INTO office VALUES (1), (1)",
    "INSERT INTO customer SELECT seq, CONCAT('m', seq), 1 FROM seq_1_to_1000",
    "INSERT INTO card SELECT c.seq, n.seq FROM seq_1_to_1000 c, seq_1_to_2 n",
    "INSERT INTO note SELECT CONCAT('n', seq), seq FROM seq_1_to_1000",
];

/// Deletes customers until `stop`, and returns how many.
async fn delete(mut client: Conn, stop: Shutdown) -> Result<u64> {
    let mut deleted = 0;
    while deleted < 900 && !stop.is_triggered() {
        match client.query_drop(format!("DELETE FROM d.customer WHERE id = {deleted} + 1")).await {
            Err(error) if sql::error_number(&error) == Some(1213) => {}
            done => deleted += done.map(|()| client.affected_rows())?,
        }
        tokio::time::sleep(std::time::Duration::from_millis(40)).await;
    }
    Ok(deleted)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rebalance_and_a_drain_keep_constraints_and_triggers() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2"], None).await?;
    let mut client = cluster.connect().await?;
    sql::run(&mut client, &SCHEMA).await?;
    let stop = Shutdown::new();
    let deleting = tokio::spawn(delete(cluster.connect().await?, stop.clone()));
    let until = ["--until", "finished", "--timeout-s", "300"];
    ends_with(&cluster, 0, &["shard", "add", "s3", "--local"]).await?;
    ends_with(&cluster, 0, &[&["rebalance", "start", "--all"], &until[..]].concat()).await?;
    ends_with(&cluster, 0, &[&["shard", "drain", "s1", "--yes"], &until[..]].concat()).await?;
    stop.trigger();
    let deleted = deleting.await??;
    ends_with(&cluster, 0, &["shard", "remove", "s1", "--yes"]).await?;

    let counts = "SELECT (SELECT COUNT(*) FROM customer), (SELECT COUNT(*) FROM card), \
                  (SELECT COUNT(*) FROM note WHERE customer IS NULL), (SELECT COUNT(*) FROM note), \
                  (SELECT COUNT(*) FROM audit), (SELECT COUNT(*) FROM office)";
    let wanted = [1000 - deleted, 2 * (1000 - deleted), deleted, 1000, deleted, 2];
    let counts = sql::rows(&mut client, counts).await?.concat();
    ensure!(
        deleted > 0 && counts == wanted.map(|n| n.to_string()),
        "{deleted} deleted: {counts:?}"
    );
    // A session without a default database continues its transaction after a trigger.
    let twice = [
        "BEGIN",
        "DELETE FROM d.customer WHERE id > 990",
        "UPDATE d.audit SET customer = customer",
        "ROLLBACK",
    ];
    sql::run(&mut cluster.connect().await?, &twice).await?;
    for (statement, error) in [
        ("DELETE FROM region", 1451),
        ("INSERT INTO office VALUES (2)", 1452),
        ("INSERT INTO card VALUES (1, 9)", 1452),
        ("INSERT INTO customer VALUES (1, 'm1000', 1)", 1062),
        ("INSERT INTO note VALUES ('n1', 1000)", 1062),
    ] {
        ensure!(sql::error_of(&mut client, statement).await? == error, "{statement}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_server_checks_a_parent_with_the_same_shard_key_value() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2"], None).await?;
    let (mut client, mut direct) = (cluster.connect().await?, cluster.connect_shard("s1").await?);
    let schema = [
        "CREATE DATABASE d",
        "USE d",
        "CREATE TABLE stock (site INT, item INT, PRIMARY KEY (site, item)) SHARD BY RANGE (site) \
         (VALUES LESS THAN (2) ON s1, VALUES LESS THAN (MAXVALUE) ON s2)",
        "CREATE TABLE line (site INT, id INT, supplier INT, item INT, PRIMARY KEY (site, id), \
         FOREIGN KEY (supplier, item) REFERENCES stock (site, item)) SHARD BY RANGE (site) COLOCATE (stock)",
        "INSERT INTO stock VALUES (1, 1), (2, 2)",
        "BEGIN",
    ];
    sql::run(&mut client, &schema).await?;
    let savepoints = "SHOW GLOBAL STATUS LIKE 'Com_savepoint'";
    let before = sql::rows(&mut direct, savepoints).await?;
    client.exec_drop("INSERT INTO line VALUES (?, 1, ?, 1)", (1, 1)).await?;
    ensure!(sql::error_of(&mut client, "INSERT INTO line VALUES (1, 2, 1, 2)").await? == 1452);
    ensure!(sql::rows(&mut direct, savepoints).await? == before, "the proxy checked the key");
    client.query_drop("INSERT INTO line VALUES (1, 3, 1, 1), (1, 4, 2, 2)").await?;
    ensure!(sql::error_of(&mut client, "INSERT INTO line VALUES (1, 5, 2, 1)").await? == 1452);
    ensure!(sql::error_of(&mut client, "DELETE FROM stock WHERE site = 1").await? == 1451);
    ensure!(sql::value(&mut client, "SELECT COUNT(*) FROM line").await? == "3");
    Ok(())
}
