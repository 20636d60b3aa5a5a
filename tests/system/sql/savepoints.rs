//! Cross-shard writes in a transaction that has used an Aria table, after which MariaDB sets no savepoint.

use anyhow::{Result, ensure};
use shardline_tests::{Database, sql};

const SETUP: [&str; 5] = [
    "CREATE TABLE settings (id INT PRIMARY KEY) ENGINE=Aria SINGLE ON s1",
    "CREATE TABLE t (id INT PRIMARY KEY, n INT CHECK (n < 100), note LONGTEXT) SHARD BY LIST (id) \
     (VALUES IN (1) ON s1, VALUES IN (2) ON s2, DEFAULT ON s3)",
    "CREATE TABLE child (id INT PRIMARY KEY, t INT, FOREIGN KEY (t) REFERENCES t (id)) SHARD BY HASH (id)",
    "INSERT INTO t (id, n) VALUES (1, 1), (2, 2), (3, 3)",
    "INSERT INTO settings VALUES (1)",
];
const NUMBERS: &str = "SELECT GROUP_CONCAT(n ORDER BY id) FROM t";

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_commits_cross_shard_writes_after_a_read_of_an_aria_table() -> Result<()> {
    let database = Database::create(&SETUP).await?;
    let mut client = database.connect(0).await?;
    // The proxy sends a long statement apart from its savepoint.
    let long = format!("UPDATE t SET n = n + 10, note = '{}'", "x".repeat(70_000));
    let children = "INSERT INTO child VALUES (1, 1), (2, 2), (3, 3), (4, 1), (5, 2), (6, 3)";
    sql::run(
        &mut client,
        &["BEGIN", "UPDATE t SET n = n + 1 WHERE id > 1", "SELECT * FROM settings", &long],
    )
    .await?;
    sql::run(&mut client, &["UPDATE t SET n = n + 1"]).await?;
    ensure!(sql::error_of(&mut client, "SAVEPOINT own").await? == 1178);
    sql::run(&mut client, &[children]).await?;
    ensure!(sql::error_of(&mut client, "ROLLBACK TO own").await? == 1305);
    sql::run(&mut client, &["COMMIT"]).await?;

    ensure!(sql::value(&mut client, NUMBERS).await? == "12,14,15");
    ensure!(sql::value(&mut client, "SELECT COUNT(*) FROM child").await? == "6");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_rolls_back_all_if_a_failed_write_has_no_savepoint() -> Result<()> {
    let database = Database::create(&SETUP).await?;
    let mut client = database.connect(0).await?;
    let start = ["BEGIN", "UPDATE t SET n = n + 1", "SELECT * FROM settings"];

    for failing in ["UPDATE t SET n = IF(id = 3, 100, 0)", "UPDATE t SET n = IF(id = 1, 0, 100)"] {
        sql::run(&mut client, &start).await?;
        ensure!(sql::error_of(&mut client, failing).await? == 1213, "{failing}");
        sql::run(&mut client, &["COMMIT"]).await?;
        ensure!(sql::value(&mut client, NUMBERS).await? == "1,2,3", "{failing}");
    }

    // The shard without a savepoint has rolled its part back itself.
    sql::run(&mut client, &start).await?;
    ensure!(sql::error_of(&mut client, "UPDATE t SET n = IF(id = 1, 100, 0)").await? == 4025);
    sql::run(&mut client, &["COMMIT"]).await?;
    ensure!(sql::value(&mut client, NUMBERS).await? == "2,3,4");
    Ok(())
}
