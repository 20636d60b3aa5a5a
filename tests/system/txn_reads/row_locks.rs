//! Tests which rows of a shard key value an in-doubt transaction locks.

use super::Bank;
use anyhow::{Context, Result, bail, ensure};
use shardline_tests::{server::programs, sql};

const TABLES: [&str; 4] = [
    "item (k BIGINT, id INT, n INT, PRIMARY KEY (k, id))",
    "named (k BIGINT, id INT, n INT, name CHAR(9), PRIMARY KEY (k, id), UNIQUE (k, name))",
    "parent (k BIGINT, id INT, n INT, PRIMARY KEY (k, id))",
    "child (k BIGINT, id INT, n INT, PRIMARY KEY (k, id), \
     FOREIGN KEY (k, n) REFERENCES parent (k, id) ON DELETE CASCADE)",
];

/// `$a`, `$b` and `$c` are shard key values of the shard that gets the branch.
const ROWS: [&str; 3] = [
    "INSERT INTO item VALUES ($a, 1, 0), ($a, 2, 0), ($a, 4, 0), ($a, 5, 0)",
    "INSERT INTO named VALUES ($a, 1, 0, 'one'), ($a, 2, 0, 'two'), ($b, 1, 0, 'one')",
    "INSERT INTO parent VALUES ($a, 1, 0), ($a, 2, 0)",
];

const IN_DOUBT: [&str; 8] = [
    "UPDATE item SET n = 9 WHERE k = $a AND id = 1",
    "DELETE FROM item WHERE k = $a AND id = 2",
    "INSERT INTO item VALUES ($a, 3, 9)",
    "UPDATE named SET n = 9 WHERE k = $a AND id = 1",
    "UPDATE parent SET n = 9 WHERE k = $a AND id = 1",
    "INSERT INTO child VALUES ($a, 1, 2)",
    "UPDATE named SET name = 'new' WHERE k = $b AND id = 1",
    "INSERT INTO parent VALUES ($c, 1, 9)",
];

const FREE: [&str; 8] = [
    "UPDATE item SET n = 1 WHERE k = $a AND id = 4",
    "DELETE FROM item WHERE k = $a AND id = 5",
    "INSERT INTO item VALUES ($a, 6, 1)",
    "INSERT INTO item VALUES ($a, 6, 1) ON DUPLICATE KEY UPDATE n = n + 1",
    "UPDATE named SET n = 1 WHERE k = $a AND id = 2",
    "INSERT INTO child VALUES ($a, 2, 1)",
    "UPDATE t SET v = v + 1 WHERE id = $a",
    "SELECT n FROM item WHERE k = $a AND id = 4",
];

const LOCKED: [&str; 9] = [
    "UPDATE item SET n = 1 WHERE k = $a AND id = 1",
    "INSERT INTO item VALUES ($a, 2, 1)",
    "DELETE FROM item WHERE k = $a AND id = 3",
    "UPDATE item SET n = 1 WHERE k = $a",
    "REPLACE INTO named VALUES ($a, 3, 1, 'one')",
    "DELETE FROM parent WHERE k = $a AND id = 2",
    "INSERT INTO named VALUES ($b, 2, 1, 'one')",
    "INSERT INTO child VALUES ($c, 1, 1)",
    "SELECT SUM(n) FROM item WHERE k = $a",
];

#[tokio::test(flavor = "multi_thread")]
async fn other_rows_of_a_shard_key_stay_writable_and_compensation_succeeds() -> Result<()> {
    let mut bank = Bank::start(&programs()?).await?;
    let ([anchor, ..], [a, b, c, ..]) = (&bank.keys[0][..], &bank.keys[1][..]) else {
        bail!("too few keys")
    };
    let keys = [("$a", *a), ("$b", *b), ("$c", *c)];
    let bind = |sql: &str| {
        keys.iter().fold(sql.to_owned(), |sql, (name, key)| sql.replace(name, &key.to_string()))
    };
    let begin = ["USE d", "BEGIN", &format!("UPDATE t SET v = 0 WHERE id = {anchor}")].map(bind);
    bank.set_faults(1, "commit.before_decide=error").await?;
    let mut client = bank.reader("committed").await?;
    sql::run(&mut client, &["USE d"]).await?;
    let create = |table: &str| format!("CREATE TABLE {table} SHARD BY HASH (k) COLOCATE (t)");
    sql::run(&mut client, &TABLES.map(create)).await?;
    sql::run(&mut client, &ROWS.map(bind)).await?;

    // The gap lock keeps any decision from being recorded.
    let mut decisions = bank.cluster.shards[0].connect().await?;
    sql::run(&mut decisions, &["BEGIN", "SELECT * FROM _shardline.gtx FOR UPDATE"]).await?;
    let mut doomed = bank.cluster.connect(1).await?;
    sql::run(&mut doomed, &begin).await?;
    sql::run(&mut doomed, &IN_DOUBT.map(bind)).await?;
    sql::error_of(&mut doomed, "COMMIT").await?;
    bank.is_prepared().await?;

    sql::run(&mut client, &FREE.map(bind)).await?;
    for statement in LOCKED.map(bind) {
        let number = sql::error_of(&mut client, &statement).await.context(statement.clone())?;
        ensure!(matches!(number, 1205 | 1213), "{statement}: {number}");
    }
    sql::run(&mut decisions, &["ROLLBACK"]).await?;
    bank.is_quiet().await?;
    for (table, expected) in [
        ("item", "1:0,2:0,4:1,6:2"),
        ("named", "1:0,1:0,2:1"),
        ("parent", "1:0,2:0"),
        ("child", "2:1"),
    ] {
        let rows = format!("SELECT GROUP_CONCAT(id, ':', n ORDER BY id) FROM {table}");
        let found = sql::value(&mut client, &rows).await?;
        ensure!(found == expected, "{table}: {found}");
    }
    Ok(())
}
