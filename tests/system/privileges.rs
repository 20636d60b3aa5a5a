//! Tests that privileges allow and deny the same statements as on a single server.

use anyhow::{Context, Result, ensure};
use mysql_async::{Conn, OptsBuilder, prelude::Queryable};
use shardline_tests::{Cluster, ClusterConfig, Server, sql};

/// The schema of both sides. A plain server treats the sharding clause as a comment.
const SCHEMA: [&str; 16] = [
    "CREATE DATABASE bank",
    "CREATE DATABASE other",
    "CREATE DATABASE own",
    "CREATE TABLE bank.account (id INT PRIMARY KEY, v INT) /*!999999 SHARD BY HASH (id) */",
    "CREATE TABLE bank.branch (id INT PRIMARY KEY, v INT) /*!999999 BROADCAST */",
    "CREATE TABLE bank.note (id INT PRIMARY KEY, v INT) /*!999999 SHARD BY HASH (id) */",
    "CREATE TABLE other.t (id INT PRIMARY KEY, v INT) /*!999999 SHARD BY HASH (id) */",
    "CREATE VIEW bank.rich AS SELECT id FROM bank.branch WHERE v > 10",
    "INSERT INTO bank.account VALUES (1, 1), (2, 2), (3, 3)",
    "INSERT INTO bank.branch VALUES (1, 1), (2, 20)",
    "CREATE USER app@'%' IDENTIFIED BY 'secret'",
    "GRANT SELECT, INSERT ON bank.account TO app@'%'",
    "GRANT SELECT ON bank.rich TO app@'%'",
    "GRANT ALL PRIVILEGES ON own.* TO app@'%'",
    "CREATE FUNCTION other.f() RETURNS INT DETERMINISTIC RETURN 7",
    "CREATE FUNCTION own.g() RETURNS INT DETERMINISTIC RETURN 8",
];

/// The statements that `app` attempts, in order.
const TRIED: [&str; 78] = [
    "SELECT * FROM bank.account",
    "SELECT COUNT(*) FROM bank.account WHERE id = 1",
    "SELECT * FROM bank.branch",
    "SELECT other.f()",
    "SELECT id FROM bank.account WHERE v < `other`.`F` ()",
    "SET @a = other.f()",
    "INSERT INTO bank.account VALUES (50, other.f())",
    "CREATE VIEW own.calling AS SELECT other.f()",
    "SELECT own.g()",
    "CREATE TABLE own.merged (id INT, v INT) ENGINE=MERGE UNION=(bank.branch)",
    "SELECT id FROM bank.rich",
    "SELECT a.id FROM bank.account a JOIN bank.branch b ON a.id = b.id",
    "SELECT * FROM bank.account WHERE id IN (SELECT id FROM bank.branch)",
    "SELECT (SELECT MAX(v) FROM bank.branch)",
    "SELECT id FROM bank.account UNION SELECT id FROM other.t",
    "WITH x AS (SELECT id FROM bank.branch) SELECT * FROM x",
    "INSERT INTO bank.account VALUES (10, 1), (11, 1)",
    "INSERT INTO bank.account SELECT id + 100, v FROM bank.branch",
    "INSERT INTO bank.account VALUES (10, 1) ON DUPLICATE KEY UPDATE v = 2",
    "REPLACE INTO bank.account VALUES (10, 1)",
    "INSERT INTO bank.branch VALUES (10, 1)",
    "UPDATE bank.account SET v = 1 WHERE id = 1",
    "UPDATE bank.branch SET v = 1",
    "DELETE FROM bank.account WHERE id = 1",
    "DELETE FROM bank.branch",
    "TRUNCATE TABLE bank.account",
    "CREATE TABLE bank.x (id INT PRIMARY KEY)",
    "ALTER TABLE bank.account ADD w INT",
    "CREATE INDEX i ON bank.account (v)",
    "DROP TABLE bank.account",
    "RENAME TABLE bank.account TO own.account",
    "CREATE VIEW own.seen AS SELECT v FROM bank.branch",
    "CREATE TABLE own.copy LIKE bank.branch",
    "CREATE TEMPORARY TABLE bank.scratch (a INT)",
    "CREATE TEMPORARY TABLE own.scratch (a INT)",
    "INSERT INTO own.scratch VALUES (1)",
    "SELECT * FROM own.scratch",
    "CREATE TEMPORARY TABLE own.filled AS SELECT * FROM bank.branch",
    "CREATE DATABASE third",
    "DROP DATABASE bank",
    "USE other",
    "USE bank",
    "SELECT COUNT(*) FROM account",
    "SELECT COUNT(*) FROM branch",
    "SHOW TABLES FROM other",
    "LOCK TABLES account READ",
    "FLUSH TABLES",
    "SET GLOBAL max_connections = 77",
    "SELECT user FROM mysql.user",
    "SHOW GRANTS FOR root",
    "GRANT SELECT ON *.* TO app@'%'",
    "CREATE USER second@'%' IDENTIFIED BY 'x'",
    "DROP USER app@'%'",
    "SELECT COUNT(*) FROM information_schema.tables",
    "SHOW VARIABLES LIKE 'version'",
    "SHOW WARNINGS",
    "EXPLAIN SELECT * FROM bank.account",
    "EXPLAIN SELECT * FROM bank.branch",
    "CHECKSUM TABLE bank.branch",
    "BEGIN",
    "SELECT * FROM bank.account WHERE id = 2 LIMIT 1",
    "ROLLBACK",
    "CREATE TABLE own.t (id INT PRIMARY KEY, v INT) /*!999999 SHARD BY HASH (id) */",
    "INSERT INTO own.t VALUES (1, 1), (2, 2)",
    "UPDATE own.t SET v = v + 1",
    "INSERT INTO own.t SELECT id + 10, v FROM bank.account WHERE id < 3",
    "INSERT INTO own.t SELECT id + 20, v FROM bank.branch",
    "ALTER TABLE own.t ADD w INT",
    "CREATE VIEW own.mine AS SELECT id FROM own.t",
    "SELECT COUNT(*) FROM own.mine",
    "DELETE FROM own.t WHERE id > 10",
    "UPDATE own.t, bank.branch SET own.t.v = 1 WHERE own.t.id = bank.branch.id",
    "DROP VIEW own.mine",
    "LOCK TABLES own.t WRITE",
    "UNLOCK TABLES",
    "DROP TABLE own.t",
    "SET PASSWORD = PASSWORD('new')",
    "SELECT COUNT(*) FROM bank.account",
];

fn app(port: u16, user: &str, password: &str) -> OptsBuilder {
    let (user, password) = (Some(user), Some(password));
    let options = OptsBuilder::default().ip_or_hostname("127.0.0.1").tcp_port(port);
    options.prefer_socket(false).user(user).pass(password)
}

/// Returns the error number, or 0 on success.
async fn outcome(client: &mut Conn, statement: &str) -> Result<u16> {
    match client.query_drop(statement).await {
        Ok(()) => Ok(0),
        Err(error) => sql::error_number(&error).with_context(|| format!("{statement}: {error}")),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn accounts_may_what_they_may_on_one_server() -> Result<()> {
    let config = ClusterConfig { shards: 2, meta: 1, ..Default::default() };
    let cluster = Cluster::start(config).await?;
    let server = Server::start().await?;
    sql::run(&mut cluster.connect(0).await?, &SCHEMA).await?;
    sql::run(&mut server.connect().await?, &SCHEMA).await?;
    let mut here = sql::connect(app(cluster.proxies[0].port(), "app", "secret")).await?;
    let mut there = sql::connect(app(server.port(), "app", "secret")).await?;
    let mut differences = Vec::new();
    for statement in TRIED {
        let (ours, theirs) =
            (outcome(&mut here, statement).await?, outcome(&mut there, statement).await?);
        if ours != theirs {
            differences.push(format!("{statement}: {ours}, one server says {theirs}"));
        }
    }
    ensure!(differences.is_empty(), "{}", differences.join("\n"));
    sql::connect(app(cluster.proxies[1].port(), "app", "new")).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn information_schema_is_filtered_in_every_kind_of_plan() -> Result<()> {
    let config = ClusterConfig { shards: 2, meta: 1, proxies: 1, ..Default::default() };
    let cluster = Cluster::start(config).await?;
    let setup = [
        "CREATE DATABASE hidden",
        "CREATE TABLE hidden.marker (id INT)",
        "CREATE DATABASE own",
        "USE own",
        "CREATE TABLE marker (id INT PRIMARY KEY, s VARCHAR(64))",
        "CREATE TABLE sharded (id INT PRIMARY KEY, s VARCHAR(64)) SHARD BY HASH (id)",
        "INSERT INTO marker VALUES (1, '')",
        "INSERT INTO sharded VALUES (1, ''), (2, ''), (3, '')",
        "CREATE USER app IDENTIFIED BY 'secret'",
        "GRANT ALL ON own.* TO app",
    ];
    sql::run(&mut cluster.connect(0).await?, &setup).await?;
    let mut client = sql::connect(app(cluster.proxies[0].port(), "app", "secret")).await?;
    sql::run(&mut client, &["USE own"]).await?;

    let (tables, named) = ("information_schema.tables", "WHERE table_name = 'marker'");
    let first = format!("SELECT MIN(table_schema) AS s FROM {tables} {named}");
    for script in [
        format!("SELECT MIN(table_schema) FROM {tables}, marker {named}"),
        format!("SELECT MIN(table_schema) FROM {tables}, sharded {named} AND id = 1"),
        format!("SELECT MIN(table_schema) FROM {tables}, sharded {named}"),
        format!("SELECT MIN(table_schema) FROM {{oj {tables} LEFT JOIN marker ON 1}} {named}"),
        format!("UPDATE marker SET s = ({first}); SELECT s FROM marker"),
        format!("UPDATE sharded SET s = ({first}); SELECT MIN(s) FROM sharded"),
        format!("INSERT INTO sharded VALUES (4, ({first})); SELECT s FROM sharded WHERE id = 4"),
        format!(
            "INSERT INTO sharded SELECT 5, s FROM ({first}) a; SELECT s FROM sharded WHERE id = 5"
        ),
        format!("CREATE TABLE made AS {first}; SELECT s FROM made"),
        format!("CREATE TEMPORARY TABLE brief AS {first}; SELECT s FROM brief"),
        format!(
            "CREATE PROCEDURE p() UPDATE marker SET s = ({first}); CALL p(); SELECT s FROM marker"
        ),
    ] {
        let statements = Vec::from_iter(script.split("; "));
        let (query, before) = statements.split_last().context("no statement")?;
        sql::run(&mut client, before).await?;
        let found = sql::value(&mut client, query).await?;
        ensure!(found == "own", "{script}: {found}");
    }
    let prepared = format!("SELECT MIN(table_schema) FROM {tables}, marker WHERE table_name = ?");
    ensure!(client.exec_first(prepared, ("marker",)).await? == Some("own".to_owned()));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn no_comment_hides_a_table() -> Result<()> {
    let config = ClusterConfig { shards: 1, meta: 1, proxies: 1, ..Default::default() };
    let cluster = Cluster::start(config).await?;
    sql::run(&mut cluster.connect(0).await?, &SCHEMA[..12]).await?;
    let mut client = sql::connect(app(cluster.proxies[0].port(), "app", "secret")).await?;
    // MySQL runs the query in each.
    for (before, after) in
        [("/*!500001*", "+*/"), ("/*M! /* */", "+ -- */\n"), ("/*M!100000 /* */", "+ -- */\n")]
    {
        let query = format!("SELECT {before} (SELECT MAX(v) FROM bank.branch) {after} 0");
        ensure!(sql::value(&mut client, &query).await.ok().as_deref() != Some("20"), "{query}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn rights_follow_at_once_and_nothing_gets_round_them() -> Result<()> {
    let yaml = "users:\n  root: {password: ''}\n  \
                reader: {password: r, rights: ['SELECT ON bank.*']}\n"
        .to_owned();
    let config = ClusterConfig { shards: 2, meta: 1, yaml, ..Default::default() };
    let cluster = Cluster::start(config).await?;
    let mut root = cluster.connect(0).await?;
    sql::run(&mut root, &SCHEMA[..10]).await?;

    let port = cluster.proxies[0].port();
    let mut reader = sql::connect(app(port, "reader", "r").db_name(Some("bank"))).await?;
    reader.query_drop("SELECT * FROM account").await?;
    let grants = sql::rows(&mut reader, "SHOW GRANTS").await?.concat();
    ensure!(grants.iter().any(|line| line == "GRANT SELECT ON `bank`.* TO `reader`@`%`"));
    let databases = sql::rows(&mut reader, "SHOW DATABASES").await?.concat();
    ensure!(databases == ["bank", "information_schema"], "{databases:?}");

    // Whatever way a statement comes, and whatever stands before it.
    let write = "DELETE FROM bank.account";
    let prepared = reader.prep(write).await.err();
    ensure!(prepared.and_then(|error| sql::error_number(&error)) == Some(1142));
    let select = reader.prep("SELECT v FROM bank.account WHERE id = ?").await?;
    ensure!(reader.exec_first::<i32, _, _>(&select, (2,)).await? == Some(2));
    for around in [
        format!("PREPARE x FROM '{write}'"),
        format!("ANALYZE {write} WHERE id = 1"),
        format!("SET STATEMENT max_statement_time=5 FOR {write} WHERE id = 1"),
        format!("/*!40101 {write} */"),
        "SET @a = (SELECT MAX(v) FROM other.t)".to_owned(),
        "DO (SELECT MAX(Host) FROM mysql.user)".to_owned(),
        "SELECT * FROM other.t FOR SYSTEM_TIME ALL".to_owned(),
        "CREATE TABLE bank.x AS SELECT * FROM other.t".to_owned(),
    ] {
        let refused = outcome(&mut reader, &around).await?;
        ensure!([1142, 1044].contains(&refused), "{around}: {refused}");
    }
    let mut several = sql::connect(app(port, "reader", "r")).await?;
    let both = several.query_iter(format!("SELECT 1; {write}")).await?.drop_result().await;
    ensure!(both.is_err(), "several statements in one text go round it");
    ensure!(outcome(&mut reader, "SHOW JOBS").await? == 1227);
    ensure!(outcome(&mut reader, "CALL shardline.shard_drain('s1')").await? == 1227);
    ensure!(outcome(&mut reader, "SELECT * FROM shardline.sessions").await? == 1227);
    ensure!(sql::value(&mut root, "SELECT COUNT(*) FROM bank.account").await? == "3");

    // Open sessions follow, also with statements that they have prepared.
    root.query_drop("GRANT DELETE ON bank.account TO reader").await?;
    reader.query_drop("DELETE FROM account WHERE id = 3").await?;
    root.query_drop("REVOKE SELECT ON bank.* FROM reader").await?;
    ensure!(outcome(&mut reader, "SELECT * FROM account").await? == 1142);
    ensure!(
        outcome(&mut reader, "DELETE FROM account RETURNING *").await? == 1142,
        "it reads them"
    );
    ensure!(outcome(&mut reader, "SET @a = LOAD_FILE('/etc/hostname')").await? == 1227);
    let again = reader.exec_drop(&select, (2,)).await.err();
    ensure!(again.and_then(|error| sql::error_number(&error)) == Some(1142));
    ensure!(outcome(&mut root, "REVOKE SELECT ON bank.* FROM reader").await? == 1141);
    ensure!(outcome(&mut root, "CREATE USER reader").await? == 1396);
    root.query_drop("CREATE USER IF NOT EXISTS reader").await?;
    ensure!(sql::rows(&mut root, "SHOW WARNINGS").await?[0][1] == "1973");
    root.query_drop("RENAME USER reader TO clerk").await?;
    ensure!(outcome(&mut reader, "DELETE FROM account").await? == 1142, "nobody is called so");
    sql::connect(app(port, "clerk", "r")).await?.query_drop("DELETE FROM bank.account").await?;
    root.query_drop("DROP USER clerk").await?;
    let gone = sql::connect(app(port, "clerk", "r")).await;
    ensure!(gone.is_err(), "a dropped account logs in");

    // Who may grant passes on what it has, and no more.
    root.query_drop("CREATE USER chief IDENTIFIED BY 'c', clerk IDENTIFIED BY 'c'").await?;
    root.query_drop("GRANT SELECT ON `ban%`.* TO chief WITH GRANT OPTION").await?;
    let mut chief = sql::connect(app(port, "chief", "c")).await?;
    chief.query_drop("GRANT SELECT ON bank.account TO clerk").await?;
    for beyond in [
        "GRANT INSERT ON bank.account TO clerk",
        "GRANT SELECT ON `b%`.* TO clerk",
        "GRANT SELECT ON *.* TO clerk",
        "SET PASSWORD FOR clerk = PASSWORD('x')",
    ] {
        ensure!([1142, 1044, 1045, 1227].contains(&outcome(&mut chief, beyond).await?), "{beyond}");
    }
    Ok(())
}

/// Statements that `root` and `ann` run in order, on a server and on a cluster.
const WITH_ROLES: [(&str, &str); 36] = [
    ("root", "CREATE ROLE reading"),
    ("root", "CREATE ROLE reading"),
    ("root", "CREATE ROLE IF NOT EXISTS reading"),
    ("root", "CREATE ROLE writing"),
    ("root", "GRANT SELECT ON bank.* TO reading"),
    ("root", "GRANT INSERT, DELETE ON bank.account TO writing"),
    ("root", "GRANT reading TO writing"),
    ("root", "GRANT writing TO reading"),
    ("root", "GRANT missing TO ann"),
    ("root", "GRANT reading TO missing"),
    ("root", "GRANT writing TO ann"),
    ("ann", "SELECT COUNT(*) FROM bank.account"),
    ("ann", "SET ROLE missing"),
    ("ann", "SET ROLE writing"),
    ("ann", "SELECT COUNT(*), CURRENT_ROLE() FROM bank.account"),
    ("ann", "SELECT CURRENT_ROLE"),
    ("ann", "INSERT INTO bank.account VALUES (77, 1)"),
    ("ann", "INSERT INTO bank.note VALUES (77, 1)"),
    ("ann", "UPDATE bank.account SET v = 2 WHERE id = 77"),
    ("ann", "SHOW GRANTS"),
    ("ann", "SET ROLE NONE"),
    ("ann", "SELECT COUNT(*) FROM bank.account"),
    ("ann", "SELECT CURRENT_ROLE()"),
    ("ann", "GRANT writing TO app"),
    ("ann", "SET DEFAULT ROLE writing"),
    ("ann", "SET DEFAULT ROLE missing"),
    ("ann", "CREATE ROLE own"),
    ("ann", "DROP ROLE reading"),
    ("root", "SHOW GRANTS FOR ann"),
    ("root", "SHOW GRANTS FOR writing"),
    ("root", "REVOKE missing FROM ann"),
    ("root", "REVOKE writing FROM app"),
    ("root", "REVOKE writing FROM ann"),
    ("root", "DROP ROLE writing"),
    ("root", "DROP ROLE writing"),
    ("root", "DROP ROLE IF EXISTS writing"),
];

/// Returns the rows, or the error number.
async fn said(client: &mut Conn, statement: &str) -> Result<Vec<Vec<String>>> {
    match sql::rows(client, statement).await {
        Ok(rows) => Ok(rows),
        Err(error) => {
            let number = error.downcast_ref().and_then(sql::error_number);
            Ok(vec![vec![format!("error {}", number.with_context(|| format!("{error:#}"))?)]])
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn roles_are_those_of_one_server() -> Result<()> {
    let config = ClusterConfig { shards: 2, meta: 1, proxies: 1, ..Default::default() };
    let cluster = Cluster::start(config).await?;
    let server = Server::start().await?;
    let (mut here, mut there) = (cluster.connect(0).await?, server.connect().await?);
    for root in [&mut here, &mut there] {
        sql::run(root, &SCHEMA).await?;
        sql::run(root, &["CREATE USER ann@'%' IDENTIFIED BY 'a'"]).await?;
    }
    let ports = [cluster.proxies[0].port(), server.port()];
    let mut ann = Vec::new();
    for port in ports {
        ann.push(sql::connect(app(port, "ann", "a")).await?);
    }
    let mut differences = Vec::new();
    for (who, statement) in WITH_ROLES {
        let (ours, theirs) = match who {
            "root" => (said(&mut here, statement).await?, said(&mut there, statement).await?),
            _ => (said(&mut ann[0], statement).await?, said(&mut ann[1], statement).await?),
        };
        // A password's hash stands there, and what comes first is another matter.
        let sorted = |rows: Vec<Vec<String>>| {
            let line = |row: Vec<String>| {
                let line = row.join(" ");
                line.split(" IDENTIFIED").next().unwrap_or_default().to_owned()
            };
            let mut lines: Vec<String> = rows.into_iter().map(line).collect();
            lines.sort_unstable();
            lines
        };
        let (ours, theirs) = (sorted(ours), sorted(theirs));
        if ours != theirs {
            differences.push(format!("{who}: {statement}: {ours:?}, one server says {theirs:?}"));
        }
    }
    ensure!(differences.is_empty(), "{}", differences.join("\n"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn no_statement_reaches_a_file_without_the_file_privilege() -> Result<()> {
    let cluster =
        Cluster::start(ClusterConfig { shards: 1, meta: 1, ..Default::default() }).await?;
    sql::run(&mut cluster.connect(0).await?, &SCHEMA).await?;
    let options = app(cluster.proxies[0].port(), "app", "secret").db_name(Some("own"));
    let mut client = sql::connect(options).await?;
    sql::run(&mut client, &["CREATE TABLE t (id INT PRIMARY KEY, v BLOB)"]).await?;
    let file = cluster.shards[0].folder().join("canary");
    std::fs::write(&file, "canary")?;
    let (file, folder) = (file.display(), cluster.shards[0].folder().display());
    let mut statements =
        vec![format!("CREATE TABLE x (id INT PRIMARY KEY) DATA DIRECTORY = '{folder}'")];
    for name in ["LOAD_FILE", "`load_file`", "`LOAD_FILE` /* */ "] {
        let call = format!("{name}('{file}')");
        statements.extend([
            format!("SELECT {call}"),
            format!("SET @a = {call}"),
            format!("INSERT INTO t VALUES (1, {call})"),
            format!("CREATE VIEW v AS SELECT {call} AS a"),
            format!("CREATE FUNCTION f() RETURNS BLOB DETERMINISTIC RETURN {call}"),
            format!("CREATE TRIGGER r BEFORE INSERT ON t FOR EACH ROW SET NEW.v = {call}"),
            format!("ALTER TABLE t ADD w BLOB DEFAULT ({call})"),
            format!("CREATE TEMPORARY TABLE x (a BLOB DEFAULT ({call}))"),
            format!("BEGIN NOT ATOMIC DECLARE a BLOB DEFAULT {call}; SELECT a; END"),
        ]);
    }
    for statement in statements {
        let refused = outcome(&mut client, &statement).await?;
        // Some definitions are not supported for any account.
        ensure!([1227, 1235].contains(&refused), "{statement}: {refused}");
    }
    Ok(())
}
