//! Tests global unique indexes: values stay unique across shards under concurrent writes, and the
//! index stays consistent with the rows.

use anyhow::{Context, Result, ensure};
use mysql_async::{Conn, prelude::Queryable};
use shardline_tests::{Cluster, ClusterConfig, sql};
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

/// Number of concurrent writers.
const WRITERS: i64 = 16;
/// Number of distinct values that the writers use.
const VALUES: i64 = 12;

async fn start(proxies: usize) -> Result<Cluster> {
    let config = ClusterConfig { meta: 1, proxies, ..Default::default() };
    let cluster = Cluster::start(config).await?;
    let mut client = cluster.connect(0).await?;
    sql::run(
        &mut client,
        &[
            "CREATE DATABASE d",
            "USE d",
            "CREATE TABLE t (id INT NOT NULL PRIMARY KEY, mail VARCHAR(40), n INT) SHARD BY HASH (id)",
        ],
    )
    .await?;
    client.disconnect().await?;
    Ok(cluster)
}

async fn client(cluster: &Cluster, proxy: usize) -> Result<Conn> {
    let mut client = cluster.connect(proxy).await?;
    sql::run(&mut client, &["USE d"]).await?;
    Ok(client)
}

/// Turns the shards' query logs on or off, and counts their reads of `t`. Status counters would
/// include background queries.
async fn logged_reads(cluster: &Cluster, logs: bool) -> Result<u64> {
    let mut found = 0;
    for shard in &cluster.shards {
        let mut direct = shard.connect().await?;
        sql::run(
            &mut direct,
            &[format!("SET GLOBAL log_output = 'TABLE', GLOBAL general_log = {logs}")],
        )
        .await?;
        let count = "SELECT COUNT(*) FROM mysql.general_log WHERE argument REGEXP 'FROM[ ]t '";
        found += sql::value(&mut direct, count).await?.parse::<u64>()?;
    }
    Ok(found)
}

/// Checks that the index matches the rows exactly, with each entry on its owner.
async fn agrees(cluster: &Cluster) -> Result<()> {
    let mut client = client(cluster, 0).await?;
    let catalog = cluster.catalog().await?;
    let index = catalog.global_indexes.values().next().context("no index")?;
    let own = catalog.table_by_id(index.table).context("no table of it")?;
    let rows = "SELECT mail, id FROM t WHERE mail IS NOT NULL ORDER BY mail, id";
    let held = format!("SELECT k1, p1 FROM {} ORDER BY k1, p1", own.name);
    let (rows, held) = (sql::rows(&mut client, rows).await?, sql::rows(&mut client, &held).await?);
    ensure!(rows == held, "rows {rows:?}, index {held:?}");
    // By its key each is found where the placement says.
    for row in held.iter().take(10) {
        let one = format!("SELECT COUNT(*) FROM {} WHERE k1 = '{}'", own.name, row[0]);
        ensure!(sql::value(&mut client, &one).await? == "1", "{row:?} is not where it belongs");
        let found = format!("SELECT id FROM t WHERE mail = '{}'", row[0]);
        let found = sql::rows(&mut client, &found).await?;
        ensure!(found == [[row[1].clone()]], "{row:?} is found as {found:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn sixteen_writers_never_write_one_value_twice() -> Result<()> {
    let cluster = start(2).await?;
    let mut one = client(&cluster, 0).await?;
    sql::run(&mut one, &["CREATE UNIQUE INDEX mail ON t (mail) GLOBAL"]).await?;
    let mut writers = Vec::new();
    for number in 0..WRITERS {
        let mut client = client(&cluster, number as usize % 2).await?;
        writers.push(tokio::spawn(async move {
            let mut written = 0_u64;
            for value in 0..VALUES {
                let id = number * 1_000 + value;
                let insert = format!("INSERT INTO t VALUES ({id}, 'user{value}', {number})");
                // What was rolled back is tried again, a few times.
                for _ in 0..40 {
                    match client.query_drop(&insert).await {
                        Ok(()) => {
                            written += 1;
                            break;
                        }
                        Err(error) => match sql::error_number(&error) {
                            Some(1062) => {
                                let text = error.to_string();
                                ensure!(text.contains("for key 'mail'"), "{text}");
                                break;
                            }
                            Some(1205 | 1213) => {}
                            _ => return Err(error.into()),
                        },
                    }
                }
            }
            client.disconnect().await?;
            Ok(written)
        }));
    }
    let mut written = 0;
    for writer in writers {
        written += writer.await??;
    }
    let count = sql::value(&mut one, "SELECT COUNT(*) FROM t").await?;
    let values = sql::value(&mut one, "SELECT COUNT(DISTINCT mail) FROM t").await?;
    ensure!(count == values, "{count} rows with {values} values");
    ensure!(count == written.to_string(), "{count} rows, {written} were acknowledged");
    ensure!(count == VALUES.to_string(), "{count} of {VALUES} values are there");
    agrees(&cluster).await
}

/// Clients compete to claim and release values, each using its own rows.
#[tokio::test(flavor = "multi_thread")]
async fn values_that_are_free_can_be_taken() -> Result<()> {
    const ROUNDS: u64 = 40;
    let cluster = start(2).await?;
    let mut one = client(&cluster, 0).await?;
    sql::run(&mut one, &["CREATE UNIQUE INDEX mail ON t (mail)"]).await?;
    let mut writers = Vec::new();
    for number in 0..6_u64 {
        let mut client = client(&cluster, number as usize % 2).await?;
        writers.push(tokio::spawn(async move {
            let (mut done, mut taken, mut away) = (0, 0, 0);
            for round in 0..ROUNDS {
                let id = number * 10 + round % 5;
                let value = (number * 7 + round * 13) % 20;
                let statement = match (number + round) % 4 {
                    0 | 1 => format!("INSERT INTO t VALUES ({id}, 'v{value}', 1)"),
                    2 => format!("UPDATE t SET mail = 'v{value}', n = n + 1 WHERE id = {id}"),
                    _ => format!("DELETE FROM t WHERE id = {id}"),
                };
                match client.query_drop(&statement).await {
                    Ok(()) => done += 1,
                    Err(error) => match sql::error_number(&error) {
                        Some(1062) => taken += 1,
                        Some(1205 | 1213) => away += 1,
                        _ => return Err(anyhow::Error::from(error).context(statement)),
                    },
                }
            }
            client.disconnect().await?;
            Ok((done, taken, away))
        }));
    }
    let mut all = (0, 0, 0);
    for writer in writers {
        let (done, taken, away) = writer.await??;
        all = (all.0 + done, all.1 + taken, all.2 + away);
    }
    eprintln!("{} done, {} taken, {} in others' way", all.0, all.1, all.2);
    ensure!(all.0 > all.2 * 4, "most are in each other's way: {all:?}");
    agrees(&cluster).await
}

#[tokio::test(flavor = "multi_thread")]
async fn every_way_of_writing_keeps_it() -> Result<()> {
    let cluster = start(1).await?;
    let mut one = client(&cluster, 0).await?;
    let rows: Vec<String> = (0..300).map(|id| format!("({id}, 'm{id}', {})", id % 7)).collect();
    let insert = format!("INSERT INTO t VALUES {}, (900, NULL, 1), (901, NULL, 1)", rows.join(","));
    sql::run(&mut one, &[insert.as_str(), "CREATE UNIQUE INDEX mail ON t (mail) GLOBAL"]).await?;
    agrees(&cluster).await?;
    for (statement, error) in [
        ("INSERT INTO t VALUES (1000, 'm5', 1)", 1062),
        ("INSERT INTO t VALUES (1000, 'x', 1), (1001, 'x', 1)", 1062),
        ("UPDATE t SET mail = 'm5' WHERE id = 6", 1062),
        ("INSERT INTO t SELECT id + 5000, mail, n FROM t WHERE id = 3", 1062),
    ] {
        let found = sql::error_of(&mut one, statement).await?;
        ensure!(found == error, "{statement}: {found}");
        agrees(&cluster).await.with_context(|| statement.to_owned())?;
    }
    for statement in [
        "ALTER TABLE t MODIFY mail VARCHAR(90)",
        "INSERT INTO t VALUES (1000, 'new', 1), (1001, NULL, 1), (1002, 'newer', 1)",
        "UPDATE t SET mail = CONCAT('u', id) WHERE id < 20",
        "UPDATE t SET n = n + 1",
        "UPDATE t SET mail = NULL WHERE id = 30",
        "UPDATE t SET mail = 'm30' WHERE id = 31",
        "UPDATE t SET mail = CONCAT('f', id), n = 9 WHERE id BETWEEN 32 AND 35 OR mail IS NULL",
        "UPDATE t AS x SET x.mail = NULL, n = 8 WHERE x.id IN (32, 33)",
        "UPDATE t SET id = id + 10000 WHERE id BETWEEN 40 AND 50",
        "DELETE FROM t WHERE id BETWEEN 60 AND 90",
        "DELETE FROM t WHERE n = 3 ORDER BY id LIMIT 5",
        "INSERT INTO t (id, mail) SELECT id + 20000, CONCAT('c', id) FROM t WHERE id < 10",
        "ALTER TABLE t ADD COLUMN more INT NOT NULL DEFAULT 3",
        "UPDATE t SET mail = 'q' WHERE mail = 'new'",
        // Each meets rows of other shards by the value that is unique.
        "REPLACE INTO t (id, mail, n) VALUES (1500, 'm101', 1), (1501, 'fresh', 1)",
        "INSERT IGNORE INTO t (id, mail, n) VALUES (1502, 'm102', 1), (1503, 'm103', 1), (1504, 'free', 1)",
        "INSERT INTO t (id, mail) VALUES (1505, 'm104') ON DUPLICATE KEY UPDATE mail = 'm104b', n = 44",
        "UPDATE IGNORE t SET mail = 'm105' WHERE id IN (106, 107)",
    ] {
        sql::run(&mut one, &[statement]).await?;
        agrees(&cluster).await.with_context(|| statement.to_owned())?;
    }
    let met = "SELECT id, mail, n FROM t WHERE id BETWEEN 101 AND 107 OR id BETWEEN 1500 AND 1510 ORDER BY id";
    let met: Vec<String> =
        sql::rows(&mut one, met).await?.iter().map(|row| row[..2].join(" ")).collect();
    let expected = [
        "102 m102",
        "103 m103",
        "104 m104b",
        "105 m105",
        "106 m106",
        "107 m107",
        "1500 m101",
        "1501 fresh",
        "1504 free",
    ];
    ensure!(met == expected, "{met:?}");
    // By the index one shard is asked for the rows: the others do not notice.
    let before = logged_reads(&cluster, true).await?;
    for _ in 0..20 {
        sql::rows(&mut one, "SELECT n, id FROM t WHERE mail = 'm100'").await?;
        let none = sql::rows(&mut one, "SELECT n FROM t WHERE mail = 'nobody'").await?;
        ensure!(none.is_empty(), "{none:?}");
    }
    let asked = logged_reads(&cluster, false).await? - before;
    ensure!((20..=40).contains(&asked), "{asked} statements reached the shards");
    let both =
        "SELECT GROUP_CONCAT(id ORDER BY id) FROM t WHERE mail IN ('m100', 'm101', 'nobody')";
    ensure!(sql::value(&mut one, both).await? == "100,1500", "IN");
    sql::run(&mut one, &["BEGIN", "DELETE FROM t WHERE mail = 'q'"]).await?;
    sql::run(&mut one, &["INSERT INTO t (id, mail) VALUES (7777, 'q')", "ROLLBACK"]).await?;
    agrees(&cluster).await?;
    sql::run(
        &mut one,
        &[
            "DROP INDEX mail ON t",
            "INSERT INTO t (id, mail) VALUES (1, 'q') ON DUPLICATE KEY UPDATE mail = 'q'",
        ],
    )
    .await?;
    ensure!(cluster.catalog().await?.global_indexes.is_empty(), "it is still there");
    let error = sql::error_of(&mut one, "CREATE UNIQUE INDEX mail ON t (mail) GLOBAL").await?;
    ensure!(error == 1062, "{error}");
    ensure!(sql::rows(&mut one, "SHOW TABLES").await?.len() == 1, "its table is left");
    sql::run(
        &mut one,
        &["DELETE FROM t WHERE id = 1", "CREATE UNIQUE INDEX mail ON t (mail) GLOBAL"],
    )
    .await?;
    agrees(&cluster).await?;
    let again = "INSERT INTO t (id, mail) SELECT id, mail FROM before_it";
    sql::run(
        &mut one,
        &[
            "CREATE TABLE before_it AS SELECT * FROM t",
            "TRUNCATE TABLE t",
            again,
            "DROP TABLE before_it",
        ],
    )
    .await?;
    agrees(&cluster).await?;
    sql::run(&mut one, &["DROP TABLE t"]).await?;
    ensure!(sql::rows(&mut one, "SHOW TABLES").await?.is_empty(), "its table is left");
    Ok(())
}

/// Number of rows that exist before the index and are changed during its backfill.
const FILLED: i64 = 12_000;

/// Updates the client's own rows until stopped. Returns the number of changes.
async fn change_rows(mut client: Conn, number: i64, stop: Arc<AtomicBool>) -> Result<u64> {
    let mut done = 0;
    while !stop.load(Ordering::Relaxed) {
        let id = (done as i64 * 37 * 4 + number) % FILLED;
        let statements = [
            format!("UPDATE t SET mail = CONCAT(mail, 'x'), n = n + 1 WHERE id = {id}"),
            format!("DELETE FROM t WHERE id = {id}"),
            format!("INSERT INTO t VALUES ({id}, 'w{id}', {number})"),
        ];
        for statement in statements {
            // A page's rows may be in the way, as another client's.
            let begun = std::time::Instant::now();
            while let Err(error) = client.query_drop(&statement).await {
                let passes = matches!(sql::error_number(&error), Some(1205 | 1213));
                ensure!(
                    passes && begun.elapsed() < shardline_tests::timing::HANG,
                    "{statement}: {error}"
                );
            }
        }
        done += 1;
    }
    client.disconnect().await?;
    Ok(done)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_index_is_filled_while_clients_write() -> Result<()> {
    let cluster = start(2).await?;
    let mut one = client(&cluster, 0).await?;
    for first in (0..FILLED).step_by(2_000) {
        let rows = (first..first + 2_000).map(|id| format!("({id}, 'm{id}', {})", id % 300));
        let rows: Vec<String> = rows.collect();
        sql::run(&mut one, &[&format!("INSERT INTO t VALUES {}", rows.join(","))]).await?;
    }
    let stop = Arc::new(AtomicBool::new(false));
    let mut writers = Vec::new();
    for number in 0..4 {
        let client = client(&cluster, number as usize % 2).await?;
        writers.push(tokio::spawn(change_rows(client, number, stop.clone())));
    }
    let indexes = ["CREATE UNIQUE INDEX mail ON t (mail)", "CREATE INDEX number ON t (n) GLOBAL"];
    let made =
        tokio::time::timeout(std::time::Duration::from_secs(240), sql::run(&mut one, &indexes))
            .await;
    stop.store(true, Ordering::Relaxed);
    let mut changed = 0;
    for writer in writers {
        changed += writer.await??;
    }
    made.with_context(|| cluster.proxies[0].process.log_tail())??;
    ensure!(changed > 20, "clients have changed {changed} rows meanwhile");
    let catalog = cluster.catalog().await?;
    ensure!(catalog.global_indexes.values().all(|index| !index.filling), "one is not full");
    for index in catalog.global_indexes.values() {
        let own = catalog.table_by_id(index.table).context("no table of it")?;
        let column = &index.columns[0];
        let rows = format!("SELECT {column}, id FROM t ORDER BY 1, 2");
        let held = format!("SELECT k1, p1 FROM {} ORDER BY 1, 2", own.name);
        let (rows, held) = (sql::rows(&mut one, &rows).await?, sql::rows(&mut one, &held).await?);
        ensure!(rows.len() == FILLED as usize && rows == held, "{column}: {} rows", held.len());
    }
    // One that is not unique finds rows too, and is kept.
    let wanted = "SELECT COUNT(*), SUM(n) FROM t WHERE n = 299";
    let plan = sql::rows(&mut one, &format!("EXPLAIN SHARDING {wanted}")).await?;
    ensure!(plan.iter().any(|row| row[0].contains("found in global index number")), "{plan:?}");
    let before = sql::value(&mut one, wanted).await?;
    sql::run(&mut one, &["UPDATE t SET n = 299 WHERE n = 298", "DELETE FROM t WHERE n = 297"])
        .await?;
    let after = sql::value(&mut one, wanted).await?;
    ensure!(after.parse::<u64>()? > before.parse::<u64>()?, "{before} and {after} rows");
    let keys = sql::rows(&mut one, "SHOW INDEX FROM t").await?;
    let unique = |name: &str| keys.iter().filter(|row| row[2] == name).all(|row| row[1] == "0");
    ensure!(unique("mail") && !unique("number"), "{keys:?}");
    Ok(())
}

/// A table as it would be defined for a single server.
const ACCOUNTS: &str = "CREATE TABLE account (id BIGINT AUTO_INCREMENT PRIMARY KEY, mail VARCHAR(40) NOT NULL UNIQUE, \
    country CHAR(2), tax VARCHAR(20), note TEXT, UNIQUE KEY person (country, tax)) SHARD BY HASH (id)";

#[tokio::test(flavor = "multi_thread")]
async fn a_unique_key_needs_no_shard_key() -> Result<()> {
    let cluster = start(1).await?;
    let mut one = client(&cluster, 0).await?;
    sql::run(
        &mut one,
        &[
            ACCOUNTS,
            "INSERT INTO account (mail, country, tax) VALUES ('a', 'CH', '1'), ('b', 'CH', '2'), ('c', 'CH', NULL), \
             ('d', 'CH', NULL)",
        ],
    )
    .await?;
    let refused = async |one: &mut Conn, statement: &str, key: &str| {
        let error = one.query_drop(statement).await.err().context("it was done")?;
        let text = error.to_string();
        ensure!(
            sql::error_number(&error) == Some(1062) && text.contains(key),
            "{statement}: {text}"
        );
        Ok(())
    };
    // Each takes a number of its own, and so another shard.
    for _ in 0..10 {
        refused(&mut one, "INSERT INTO account (mail) VALUES ('A')", "mail").await?;
        refused(
            &mut one,
            "INSERT INTO account (mail, country, tax) VALUES ('x', 'ch', '2')",
            "person",
        )
        .await?;
    }
    ensure!(sql::value(&mut one, "SELECT COUNT(*) FROM account").await? == "4", "rows are left");
    // It is what clients see, and what a dump makes anew.
    let shown = async |one: &mut Conn, table: &str| {
        let rows = sql::rows(one, &format!("SHOW CREATE TABLE {table}")).await?;
        let text = rows[0][1].clone();
        let counter = text.find(" AUTO_INCREMENT=");
        let Some(at) = counter else { return anyhow::Ok(text) };
        let end = text[at + 1..].find(' ').map_or(text.len(), |end| at + 1 + end);
        Ok(text[..at].to_owned() + &text[end..])
    };
    let text = shown(&mut one, "account").await?;
    ensure!(
        text.contains("UNIQUE KEY `mail` (`mail`)") && text.contains("UNIQUE KEY `person`"),
        "{text}"
    );
    let keys = sql::rows(&mut one, "SHOW INDEX FROM account").await?;
    ensure!(keys.iter().all(|row| row[1] == "0"), "{keys:?}");
    let names = sql::rows(&mut one, "SHOW TABLES").await?;
    ensure!(names == [["account"], ["t"]], "{names:?}");
    sql::run(&mut one, &["CREATE TABLE twin LIKE account", "DROP TABLE account", &text]).await?;
    for table in ["twin", "account"] {
        let again = shown(&mut one, table).await?;
        ensure!(again.replace("twin", "account") == text, "{again}\n{text}");
        sql::run(&mut one, &[&format!("INSERT INTO {table} (mail) VALUES ('a')")]).await?;
        refused(&mut one, &format!("INSERT INTO {table} (mail) VALUES ('a')"), "mail").await?;
    }
    // New rows go to their shards at once.
    let plan =
        sql::rows(&mut one, "EXPLAIN SHARDING INSERT INTO account (mail) VALUES ('z')").await?;
    ensure!(plan.iter().any(|row| row[0].contains("then global index mail")), "{plan:?}");
    for change in ["DELETE FROM account WHERE id = 1", "UPDATE account SET mail = 'y' WHERE id = 1"]
    {
        let plan = sql::rows(&mut one, &format!("EXPLAIN SHARDING {change}")).await?;
        ensure!(plan.iter().any(|row| row[0].contains("global index mail follows")), "{plan:?}");
    }
    let plan =
        sql::rows(&mut one, "EXPLAIN SHARDING SELECT id FROM account WHERE mail = 'z'").await?;
    ensure!(plan.iter().any(|row| row[0].contains("found in global index mail")), "{plan:?}");
    for statement in [
        "ALTER TABLE account ADD COLUMN fax VARCHAR(20) UNIQUE",
        "ALTER TABLE account ADD UNIQUE KEY part (fax(10))",
        "ALTER TABLE account RENAME INDEX mail TO post",
        "ALTER TABLE account RENAME INDEX post TO mail, DROP COLUMN fax",
        "ALTER TABLE account ADD COLUMN phone VARCHAR(20)",
        "ALTER TABLE account ADD UNIQUE KEY phone (phone), ADD UNIQUE KEY late (country, phone)",
        "INSERT INTO account (mail, phone) VALUES ('p', '1')",
        "ALTER TABLE account DROP KEY mail",
        "INSERT INTO account (mail, phone) VALUES ('p', '2')",
        "DROP INDEX late ON account",
        "CREATE UNIQUE INDEX late ON account (country, phone)",
    ] {
        sql::run(&mut one, &[statement]).await.with_context(|| statement.to_owned())?;
    }
    refused(&mut one, "INSERT INTO account (mail, phone) VALUES ('r', '1')", "phone").await?;
    refused(&mut one, "CREATE UNIQUE INDEX mail ON account (mail)", "mail").await?;
    ensure!(!shown(&mut one, "account").await?.contains("`mail` (`mail`)"), "the key is left");
    sql::run(&mut one, &["DROP TABLE account, twin"]).await?;
    for shard in &cluster.shards {
        let mut direct = shard.connect().await?;
        let left = sql::rows(&mut direct, "SHOW TABLES FROM d").await?;
        ensure!(left == [["t"]], "{left:?}");
    }
    Ok(())
}

mod slow {
    use super::*;
    use shardline_tests::wait;
    use std::time::Duration;

    #[tokio::test(flavor = "multi_thread")]
    async fn another_proxy_completes_all_indexes_of_a_statement_after_a_crash() -> Result<()> {
        let mut cluster = start(2).await?;
        let mut two = client(&cluster, 1).await?;
        sql::run(&mut two, &["INSERT INTO t VALUES (1, 'a', 1), (2, 'b', 2), (3, 'c', 3)"]).await?;
        cluster.proxies[0].process.kill().await?;
        // The first two schema changes create the index tables.
        let fault = ("SHARDLINE_FAULTS".into(), "schema.before_end=crash@3".into());
        cluster.proxies[0].restart_in(vec![fault]).await?;
        cluster.wait_proxy(0).await?;

        let mut one = client(&cluster, 0).await?;
        let killed = one.query_drop("ALTER TABLE t ADD UNIQUE (mail), ADD UNIQUE (n)").await;
        ensure!(killed.is_err(), "the proxy did not crash");
        wait::until("both indexes", Duration::from_secs(90), async || {
            let catalog = cluster.catalog().await?;
            let filled = catalog.global_indexes.values().filter(|index| !index.filling);
            ensure!(filled.count() == 2 && catalog.schema_changes.is_empty(), "not yet");
            Ok(())
        })
        .await?;

        let copy = ["CREATE TABLE u LIKE t", "INSERT INTO u SELECT * FROM t FORCE INDEX (mail, n)"];
        sql::run(&mut two, &copy).await?;
        for row in ["(4, 'a', 4)", "(5, 'e', 1)"] {
            let error = two.query_drop(format!("INSERT INTO u VALUES {row}")).await.err();
            let is_duplicate =
                matches!(&error, Some(mysql_async::Error::Server(it)) if it.code == 1062);
            ensure!(is_duplicate, "{row}: {error:?}");
        }
        Ok(())
    }
}
