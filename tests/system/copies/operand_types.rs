//! In the triggers, procedures and writes that the proxy runs itself, a variable or an assigned column
//! has its declared type in every expression.

use anyhow::{Result, ensure};
use mysql_async::{Conn, prelude::Queryable};
use shardline_tests::{UpCluster, server::is_mysql, sql};

/// Each type with a value. NULL is tried too.
const TYPES: [(&str, &str); 14] = [
    ("INT", "7"),
    ("INT(5) ZEROFILL", "4"),
    ("DECIMAL(12,2)", "1.5"),
    ("DOUBLE", "0.1"),
    ("DOUBLE(8,2)", "1.5"),
    ("YEAR", "2020"),
    ("DATE", "'2020-01-31'"),
    ("DATETIME(3)", "'2020-01-31'"),
    ("TIMESTAMP", "'2020-01-31'"),
    ("TIME", "'10:00'"),
    ("CHAR(3) CHARSET utf8mb4 COLLATE utf8mb4_bin", "'12'"),
    ("VARCHAR(9) CHARSET latin1", "'é'"),
    ("VARBINARY(8)", "'12'"),
    ("ENUM('b','Eur')", "'Eur'"),
];

/// `$` is the variable.
const EXPRESSIONS: &str = "IFNULL($,0); IFNULL($,'text'); IFNULL($,1)/3*300000000; IFNULL($,'eur')='EUR'; \
    IFNULL($+1,0); IFNULL(CONCAT($),'eur')='EUR'; IF(0,$,1); CASE WHEN 0 THEN $ ELSE 2 END; $+1; -$; NOT $; \
    IF($,'t','f'); $=12; $>'9:00:00'; $<='2020-01-31'; $>='20200105'; $='2020-01-31 00:00:00'; '2020-1-31'=$; \
    '2020-1-31' BETWEEN $ AND $; (SELECT COUNT(*) FROM keyed WHERE keyed.i=$)";

/// A session on a cluster, and one on a plain database, each with its sharding clause.
async fn sides(cluster: &UpCluster) -> Result<[(Conn, &'static str); 2]> {
    let mut sides = [
        (cluster.connect().await?, "SHARD BY HASH (id)"),
        (cluster.connect_shard("s1").await?, ""),
    ];
    for ((side, _), name) in sides.iter_mut().zip(["d", "plain"]) {
        let create = format!("CREATE DATABASE {name} COLLATE utf8mb4_general_ci");
        sql::run(side, &["SET NAMES utf8mb4", &create, &format!("USE {name}")]).await?;
        sql::run(
            side,
            &["CREATE TABLE log (id INT, k INT, v VARBINARY(200), PRIMARY KEY (id, k))"],
        )
        .await?;
    }
    Ok(sides)
}

/// Logs each expression for a value and for NULL, in a trigger and in a procedure.
async fn results(
    side: &mut Conn,
    placement: &str,
    (kind, value): (&str, &str),
) -> Result<Vec<Vec<String>>> {
    let mut expressions = Vec::from_iter(EXPRESSIONS.split(';'));
    expressions.extend((!kind.contains("ZEROFILL")).then_some("JSON_OBJECT('a', $)"));
    let body = |id: &str, variable: &str| {
        let steps = expressions.iter().enumerate().map(|(k, it)| {
            let expression = it.replace('$', variable);
            format!("SET r = CONCAT({expression}); INSERT INTO log VALUES ({id}, {k}, r);")
        });
        format!("BEGIN DECLARE r VARBINARY(200); {} END", String::from_iter(steps))
    };
    let script = [
        "DROP TABLE IF EXISTS t",
        "DROP PROCEDURE IF EXISTS p",
        "DELETE FROM log",
        &format!("CREATE TABLE t (id INT PRIMARY KEY, a {kind} NULL) {placement}"),
        &format!("CREATE TRIGGER g AFTER INSERT ON t FOR EACH ROW {}", body("NEW.id", "NEW.a")),
        &format!("CREATE PROCEDURE p(n INT, a {kind}) {}", body("n", "a")),
        &format!("INSERT INTO t VALUES (1, {value}), (2, NULL)"),
        &format!("CALL p(3, {value})"),
        "CALL p(4, NULL)",
    ];
    sql::run(side, &script).await?;
    let mut rows = sql::rows(side, "SELECT id, k, HEX(v) FROM log ORDER BY id, k").await?;
    for row in &mut rows {
        row[1] = expressions[row[1].parse::<usize>()?].to_owned();
    }
    Ok(rows)
}

/// Writes to a table that has the row with id 1.
const WRITES: [&str; 30] = [
    "UPDATE t SET a = a * 1.035, n = a * 1000",
    "UPDATE IGNORE t SET a = 1e9, n = a",
    "UPDATE t SET a = 5, s = CONCAT('now ', a)",
    "UPDATE t SET a = a / 7, n = a * 3, s = CONCAT(n)",
    "UPDATE t SET day = '2020-1-5', s = day + INTERVAL 1 DAY, n = day + 0",
    "UPDATE t SET e = 'y', n = e + 0",
    "UPDATE t SET a = NULL, s = IFNULL(a, 0)",
    "UPDATE t SET a = 2.5, id = a * 2",
    "UPDATE t SET a = (SELECT COUNT(*) / 7 FROM (SELECT 1) one), n = a * 1000",
    "UPDATE t SET unseen = RAND() * 1e6, n = unseen, a = n - unseen, unseen = 0, n = 0",
    "INSERT INTO t (id) VALUES (1) ON DUPLICATE KEY UPDATE a = a * 1.035, n = a * 1000",
    "INSERT INTO t (id, a) VALUES (1, 5) ON DUPLICATE KEY UPDATE s = CONCAT(VALUES(a))",
    "INSERT INTO t (id, day) VALUES (1, '2020-01-05') ON DUPLICATE KEY UPDATE n = VALUES(day) + 0",
    "INSERT INTO t SET id = 2, a = 1.0557, n = a * 1000",
    "INSERT INTO t SET id = 2, n = 1.005, a = n * 1000",
    "INSERT INTO t (id, n, a) VALUES (2, a * 2, 1)",
    "INSERT INTO t (id, day) VALUES (2, DATE '2020-01-01' + INTERVAL 1 DAY)",
    "INSERT IGNORE INTO t (id, s) VALUES (2, 'much too long a text')",
    "INSERT IGNORE INTO t (id, a, n) VALUES (2, 1e12, a)",
    "CALL handled()",
    "INSERT INTO required (id, a, e) VALUES (1, 1, 'x'), (1, 1, 'x') ON DUPLICATE KEY UPDATE n = VALUES(g) + 1",
    "SET sql_mode = ''; CALL zero_date('0000-00-00'); CALL zero_date('2024-00-05'); SET sql_mode = DEFAULT",
    "INSERT INTO t (id, s) VALUES (2, IFNULL(DEFAULT(t.s), 'none'))",
    "INSERT INTO required (id, a, e) VALUES (1, DEFAULT(a), 'x')",
    "INSERT INTO derived (id, next, n) VALUES (1, DEFAULT, 3)",
    "INSERT INTO derived (id, n, next) VALUES (1, 3, DEFAULT)",
    "SET sql_mode = PAD_CHAR_TO_FULL_LENGTH; INSERT INTO derived (id, code) VALUES (1, 'a'); SET sql_mode = DEFAULT",
    "CALL ranked('a', 2)",
    "INSERT INTO required (id) VALUES (1)",
    "INSERT IGNORE INTO required (id) VALUES (1)",
];

/// Returns the error of each write, and the rows after it.
async fn effects(side: &mut Conn, placement: &str) -> Result<Vec<String>> {
    let logged = "FOR EACH ROW REPLACE INTO log VALUES (NEW.id, 0, CONCAT_WS('|', NEW.a, NEW.n, NEW.s, NEW.day";
    let schema = [
        format!(
            "CREATE TABLE t (id INT PRIMARY KEY, a DECIMAL(8,2), n DECIMAL(12,2), s VARCHAR(12), day DATE, \
             e ENUM('x','y'), unseen DECIMAL(12,2)) {placement}"
        ),
        format!("CREATE TRIGGER added BEFORE INSERT ON t {logged}))"),
        format!("CREATE TRIGGER changed BEFORE UPDATE ON t {logged}))"),
        format!(
            "CREATE TABLE required (id INT PRIMARY KEY, a INT NOT NULL, e ENUM('x','y') NOT NULL, n DECIMAL(5,2), \
             g VARCHAR(20) AS (CONCAT(IFNULL(n, 0))) STORED) {placement}"
        ),
        "CREATE TRIGGER filled BEFORE INSERT ON required FOR EACH ROW BEGIN \
         REPLACE INTO log VALUES (NEW.id, 1, CONCAT_WS('|', NEW.a, NEW.e, NEW.g)); \
         IF NEW.a IS NULL THEN SET NEW.a = 9; END IF; END"
            .to_owned(),
        format!(
            "CREATE TABLE derived (id INT PRIMARY KEY, n INT DEFAULT 5, next INT DEFAULT (n + 1), code CHAR(4)) {placement}"
        ),
        "CREATE TRIGGER shown BEFORE INSERT ON derived FOR EACH ROW \
         REPLACE INTO log VALUES (NEW.id, 2, CONCAT_WS('|', NEW.n, NEW.next, NEW.code, '.'))"
            .to_owned(),
        "CREATE PROCEDURE ranked(e ENUM('b','a'), i INT) INSERT INTO log VALUES (1, e = i, i < e)".to_owned(),
        "CREATE PROCEDURE handled() BEGIN DECLARE a, b, c TINYINT DEFAULT 1; \
         DECLARE CONTINUE HANDLER FOR SQLEXCEPTION DO a; \
         SET a = 999; SET b = (SELECT 1 UNION SELECT 2); SELECT n INTO c FROM (SELECT 5 n UNION SELECT 6) two; \
         INSERT INTO log VALUES (1, 0, CONCAT_WS('|', a, b, c)); END"
            .to_owned(),
    ];
    let zero_date =
        "CREATE PROCEDURE zero_date(d DATE) INSERT INTO log VALUES (d + 0, d > 20240000, d = 0)";
    sql::run(side, &["SET sql_mode = ''", zero_date, "SET sql_mode = DEFAULT"]).await?;
    sql::run(side, &schema).await?;

    let mut all = Vec::new();
    for write in WRITES {
        let reset = [
            "DELETE FROM t",
            "DELETE FROM required",
            "DELETE FROM derived",
            "INSERT INTO t (id, a) VALUES (1, 1.02)",
            "DELETE FROM log",
        ];
        sql::run(side, &reset).await?;
        let error = side.query_drop(write).await.err().map(|it| sql::error_number(&it));
        let mut rows = Vec::new();
        for table in ["t", "required", "derived", "log"] {
            rows.push(sql::rows(side, &format!("SELECT * FROM {table} ORDER BY id")).await?);
        }
        all.push(format!("{write}: {error:?} {rows:?}"));
    }
    Ok(all)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_assigned_column_is_read_as_it_is_stored() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let [(mut proxy, sharded), (mut plain, _)] = sides(&cluster).await?;
    let expected = effects(&mut plain, "").await?;
    for (found, expected) in effects(&mut proxy, sharded).await?.iter().zip(&expected) {
        assert_eq!(found, expected);
    }

    if !is_mysql() {
        for (side, placement) in [(&mut proxy, sharded), (&mut plain, "")] {
            let script = [
                &format!(
                    "CREATE TABLE d (id INT PRIMARY KEY, a INT, b INT DEFAULT (a + 1)) {placement}"
                ),
                "CREATE TRIGGER d_in BEFORE INSERT ON d FOR EACH ROW BEGIN DELETE FROM log; SET NEW.a = 50; END",
                "CREATE TRIGGER d_up BEFORE UPDATE ON d FOR EACH ROW REPLACE INTO log VALUES (NEW.a, NEW.b, '')",
                "INSERT INTO d (id, a) VALUES (1, 3), (2, 3), (3, 3)",
                "UPDATE d SET a = 7, b = DEFAULT WHERE id = 2",
                "SET sql_mode = 'SIMULTANEOUS_ASSIGNMENT'",
                "UPDATE d SET a = b, b = a WHERE id = 3",
            ];
            sql::run(side, &script).await?;
            let rows = sql::rows(side, "SELECT a, b FROM d ORDER BY id").await?;
            assert_eq!(rows, [["50", "4"], ["7", "8"], ["4", "50"]]);
        }

        let create = "CREATE PROCEDURE p() BEGIN DECLARE a CHAR(3) COLLATE DEFAULT DEFAULT 'a'; SELECT COLLATION(a); END";
        for side in [&mut proxy, &mut plain] {
            sql::run(side, &["ALTER DATABASE COLLATE latin1_bin", create]).await?;
            assert_eq!(sql::value(side, "CALL p()").await?, "latin1_swedish_ci");
        }
    }
    Ok(())
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_variable_has_its_type_in_every_expression() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        let [(mut proxy, sharded), (mut plain, _)] = sides(&cluster).await?;
        let setup = [
            "SET sql_mode = ''",
            "CREATE TABLE keyed (i INT PRIMARY KEY)",
            "INSERT INTO keyed VALUES (20200131), (12), (2), (100000)",
        ];
        sql::run(&mut proxy, &setup).await?;
        sql::run(&mut plain, &setup).await?;

        let mut differences = Vec::new();
        for case in TYPES {
            let expected = results(&mut plain, "", case).await?;
            let found = results(&mut proxy, sharded, case).await?;
            assert_eq!(found.len(), expected.len());
            let rows = found.iter().zip(&expected).filter(|(found, expected)| found != expected);
            differences.extend(
                rows.map(|(found, expected)| format!("{case:?}: {found:?}, not {expected:?}")),
            );
        }
        ensure!(differences.is_empty(), "{}", differences.join("\n"));
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_date_variable_compares_with_any_string_variable() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let create =
        "CREATE PROCEDURE p(d DATE, s VARCHAR(20)) SELECT d = s, s < d, d <=> s, d IN (s, s)";
    let mut answers = Vec::new();
    for (mut side, _) in sides(&cluster).await? {
        side.query_drop(create).await?;
        let mut rows = Vec::new();
        for text in ["abc", "", "2020-1-2", "2020-01-02", "2020-13-01", "0000-00-00"] {
            rows.extend(sql::rows(&mut side, &format!("CALL p('2020-01-02', '{text}')")).await?);
        }
        answers.push(rows);
    }
    assert_eq!(answers[0], answers[1]);
    Ok(())
}
