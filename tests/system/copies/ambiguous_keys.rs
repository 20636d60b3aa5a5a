//! Writes find rows again whose keys do not equal their own literals.

use anyhow::{Result, ensure};
use mysql_async::{Conn, prelude::Queryable};
use shardline_tests::{UpCluster, server::is_mysql, sql};

/// A column type, two or three values in UTC, an expression that tells them apart, and a mode for writes.
struct Key(&'static str, &'static [&'static str], &'static str, &'static str);

const TIMESTAMP: &str = "TIMESTAMP(1) NOT NULL DEFAULT '2020-01-01'";
const KEYS: [Key; 9] = [
    // The first two are both 02:30 in the servers' zone.
    Key(
        TIMESTAMP,
        &["'2025-10-26 00:30:00.5'", "'2025-10-26 01:30:00.5'", "'2025-03-30 01:30'"],
        "UNIX_TIMESTAMP(k)",
        "DEFAULT",
    ),
    Key("DOUBLE(8,2)", &["-0.07", "1.1"], "k * 1e0", "DEFAULT"),
    Key("ENUM('a', '')", &["'invalid'", "''", "'a'"], "k + 0", "DEFAULT"),
    Key("VARCHAR(4) CHARSET latin1", &["''", "'a'"], "HEX(k)", "'EMPTY_STRING_IS_NULL'"),
    Key("DATE", &["0", "'2020-02-31'", "'2020-00-00'"], "CONCAT(k)", "DEFAULT"),
    Key(TIMESTAMP, &["0", "'1970-01-01 00:00:01'"], "UNIX_TIMESTAMP(k)", "DEFAULT"),
    Key("FLOAT(8,2)", &["-0.07", "1.1"], "k * 1e0", "DEFAULT"),
    Key("SET('', 'a')", &["0", "1", "3"], "k + 0", "DEFAULT"),
    Key("VARBINARY(4)", &["x'5c'", "x'27'", "x''"], "HEX(k)", "'NO_BACKSLASH_ESCAPES'"),
];

/// The name, the rest of the definition, and the shard key of each table.
const TABLES: [(&str, &str, &str); 5] = [
    ("fired", ", PRIMARY KEY (id, k)", "id"),
    ("keyless", "", "id"),
    ("indexed", ", PRIMARY KEY (id, k), UNIQUE (n)", "id"),
    ("parent", ", PRIMARY KEY (id, k)", "id"),
    (
        "child",
        ", PRIMARY KEY (n), FOREIGN KEY (id, k) REFERENCES parent (id, k) \
         ON DELETE CASCADE ON UPDATE CASCADE",
        "n",
    ),
];

const WRITES: [&str; 12] = [
    "UPDATE fired SET n = n + 10",
    "UPDATE fired SET id = 2, k = k WHERE n = 10",
    "DELETE FROM fired WHERE n = 10",
    "DELETE FROM fired",
    "UPDATE keyless SET n = n + 10",
    "UPDATE indexed SET n = n + 10 WHERE id = 1",
    "INSERT INTO indexed SELECT 8, k, 10 FROM parent WHERE n = 1",
    "DELETE FROM indexed WHERE n = 10",
    "UPDATE indexed SET id = id + 1",
    "UPDATE parent SET id = 2 WHERE n = 0",
    "DELETE FROM parent WHERE n = 1",
    "DELETE FROM parent WHERE n = 0",
];

/// Returns the result of each write, with the rows after it.
async fn run(
    client: &mut Conn,
    database: &str,
    key: &Key,
    is_sharded: bool,
) -> Result<Vec<String>> {
    let Key(column_type, values, exact, mode) = key;
    let clause = |key| if is_sharded { format!("SHARD BY HASH ({key})") } else { String::new() };
    let rows = Vec::from_iter(values.iter().zip(0..).map(|(k, n)| format!("(1, {k}, {n})")));
    let mut setup = vec![
        format!("CREATE DATABASE {database}"),
        format!("USE {database}"),
        "SET sql_mode = 'ALLOW_INVALID_DATES', time_zone = '+00:00', foreign_key_checks = 0".into(),
        format!("CREATE TABLE audit (n INT) {}", clause("n")),
    ];
    for (name, rest, shard_key) in TABLES {
        let columns = format!("id INT NOT NULL, k {column_type}, n INT NOT NULL{rest}");
        setup.push(format!("CREATE TABLE {name} ({columns}) {}", clause(shard_key)));
        setup.push(format!("INSERT INTO {name} VALUES {}", rows.join(",")));
    }
    for (table, event) in [("fired", "UPDATE"), ("fired", "DELETE"), ("keyless", "UPDATE")] {
        setup.push(format!(
            "CREATE TRIGGER {table}_{event} AFTER {event} ON {table} FOR EACH ROW \
             INSERT INTO audit VALUES (OLD.n)"
        ));
    }
    setup.push(format!("SET sql_mode = {mode}, time_zone = DEFAULT, foreign_key_checks = 1"));
    sql::run(client, &setup).await?;

    let mut results = Vec::new();
    for write in WRITES {
        let result = match client.query_drop(write).await {
            Ok(()) => format!("{} rows", client.affected_rows()),
            Err(error) => format!("error {:?}", sql::error_number(&error)),
        };
        let table = TABLES.iter().map(|it| it.0).find(|it| write.contains(it)).unwrap_or_default();
        let mut rows = sql::rows(client, "SELECT n FROM audit ORDER BY n").await?;
        for table in [table, "child"] {
            let query = format!("SELECT id, {exact}, n FROM {table} ORDER BY n");
            rows.extend(sql::rows(client, &query).await?);
        }
        results.push(format!("{write}: {result} {rows:?}"));
    }
    Ok(results)
}

async fn start() -> Result<UpCluster> {
    let zone = [("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")];
    UpCluster::start_with(&["--shards", "2", "--compute", "0"], None, &zone).await
}

async fn compare_with_one_server(cluster: &UpCluster, keys: &[Key]) -> Result<()> {
    let mut client = cluster.connect().await?;
    let mut server = cluster.connect_shard("s1").await?;
    let mut differences = Vec::new();
    for (at, key) in keys.iter().enumerate().filter(|it| !is_mysql() || !it.1.3.contains("EMPTY")) {
        let expected = run(&mut server, &format!("plain{at}"), key, false).await?;
        let found = run(&mut client, &format!("sharded{at}"), key, true).await?;
        let first = expected.iter().zip(&found).find(|(expected, found)| expected != found);
        differences
            .extend(first.map(|it| format!("{}:\nexpected {}\nfound    {}", key.0, it.0, it.1)));
    }
    ensure!(differences.is_empty(), "{}", differences.join("\n"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_local_times_and_rounded_numbers() -> Result<()> {
    let cluster = start().await?;
    compare_with_one_server(&cluster, &KEYS[..2]).await?;

    // Triggers, procedures and cascades copy such a time.
    compare_script(&cluster, include_str!("repeated_hour.sql")).await
}

/// Runs each line through the proxy and on one server.
async fn compare_script(cluster: &UpCluster, script: &str) -> Result<()> {
    let (mut client, mut server) = (cluster.connect().await?, cluster.connect_shard("s1").await?);
    sql::run(&mut client, &["CREATE DATABASE sharded", "USE sharded"]).await?;
    sql::run(&mut server, &["CREATE DATABASE plain", "USE plain"]).await?;
    for statement in script.lines() {
        let expected = sql::rows(&mut server, statement).await?;
        let found = sql::rows(&mut client, statement).await?;
        ensure!(found == expected, "{statement}:\nexpected {expected:?}\nfound    {found:?}");
    }
    Ok(())
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_row_that_a_trigger_has_deleted_by_a_cascade_is_skipped() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        let mut results = Vec::new();
        for (mut client, database, clause) in [
            (cluster.connect_shard("s1").await?, "plain", ""),
            (cluster.connect().await?, "sharded", "SHARD BY HASH (id)"),
        ] {
            let script = [
                &format!("CREATE DATABASE {database}"),
                &format!("USE {database}"),
                &format!("CREATE TABLE parent (id INT PRIMARY KEY) {clause}"),
                &format!("CREATE TABLE audit (id INT) {clause}"),
                &format!(
                    "CREATE TABLE child (id INT PRIMARY KEY, p INT, \
                     FOREIGN KEY (p) REFERENCES parent (id) ON DELETE CASCADE) {clause}"
                ),
                "CREATE TRIGGER g AFTER DELETE ON child FOR EACH ROW BEGIN \
                 DELETE FROM parent WHERE id = OLD.p; INSERT INTO audit VALUES (OLD.id); END",
                "INSERT INTO parent VALUES (1), (2)",
                "INSERT INTO child VALUES (1, 1), (2, 1), (3, 2)",
                "DELETE FROM child WHERE id > 0",
            ];
            sql::run(&mut client, &script).await?;
            results.push(sql::rows(&mut client, "SELECT id FROM audit ORDER BY id").await?);
        }
        ensure!(results[0] == results[1], "{results:?}");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn outputs_and_queries_with_side_effects_keep_values() -> Result<()> {
        compare_script(&start().await?, include_str!("hidden_values.sql")).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_computed_time_that_occurs_twice_is_refused_with_side_effects() -> Result<()> {
        let cluster = start().await?;
        let mut client = cluster.connect().await?;
        let setup = [
            "CREATE DATABASE d",
            "USE d",
            "CREATE TABLE t (id INT PRIMARY KEY, ts TIMESTAMP NULL) SHARD BY HASH (id)",
            "INSERT INTO t VALUES (1, '2025-10-26 02:30'), (2, '2025-10-26 03:00'), (3, '2025-10-26 01:59:59')",
            "CREATE PROCEDURE p(i INT) BEGIN DECLARE v TIMESTAMP; DECLARE n INT; \
             SELECT COALESCE(ts), @n := 1 INTO v, n FROM t WHERE id = i; INSERT INTO t VALUES (-i, v); END",
            "CALL p(2)",
            "CALL p(3)",
        ];
        sql::run(&mut client, &setup).await?;
        if is_mysql() {
            // It copies the text of an expression.
            return sql::run(&mut client, &["CALL p(1)"]).await;
        }
        ensure!(sql::error_of(&mut client, "CALL p(1)").await? == 1235);
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn cascades_keep_the_stored_days_of_other_zones() -> Result<()> {
        compare_script(&start().await?, include_str!("cascaded_days.sql")).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn empty_strings_and_invalid_values() -> Result<()> {
        compare_with_one_server(&start().await?, &KEYS[2..]).await
    }
}
