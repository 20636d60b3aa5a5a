//! An online ALTER stores what the server's own would, and no cutover accepts a changed copy.

use super::{fails_with, reach, start, steer};
use anyhow::{Context, Result, ensure};
use mysql_async::{Conn, prelude::Queryable};
use shardline_tests::{
    UpCluster,
    random::{self, Random},
    sql,
    timing::HANG,
    wait,
};

const TYPES: [&str; 39] = [
    "TINYINT",
    "SMALLINT UNSIGNED",
    "MEDIUMINT UNSIGNED",
    "INT",
    "INT(6) ZEROFILL",
    "BIGINT",
    "BIGINT UNSIGNED",
    "DECIMAL(5,2)",
    "DECIMAL(30,10)",
    "FLOAT",
    "FLOAT(7,2)",
    "DOUBLE",
    "BIT(9)",
    "BIT(64)",
    "YEAR",
    "DATE",
    "TIME",
    "TIME(6)",
    "DATETIME",
    "DATETIME(3)",
    "TIMESTAMP",
    "TIMESTAMP(6)",
    "CHAR(4)",
    "CHAR(30) CHARSET latin1",
    "VARCHAR(3)",
    "VARCHAR(40)",
    "VARCHAR(30) CHARSET cp932",
    "VARCHAR(30) CHARSET utf16",
    "VARCHAR(30) CHARSET utf8mb3",
    "TINYTEXT",
    "TEXT CHARSET utf8mb3",
    "MEDIUMTEXT",
    "BINARY(4)",
    "VARBINARY(30)",
    "TINYBLOB",
    "LONGBLOB",
    "ENUM('a','1','👍')",
    "ENUM('👍','b','a')",
    "SET('b','a','1')",
];
const VALUES: [&str; 20] = [
    "NULL",
    "0",
    "1",
    "2",
    "-1",
    "0.3",
    "2.5",
    "300",
    "1234567.5",
    "18446744073709551615",
    "''",
    "'a'",
    "'a    '",
    "'é'",
    "'👍'",
    "x'8790'",
    "REPEAT('a', 70000)",
    "'2020-01-01 02:00:00.987654'",
    "'2020-02-31'",
    "'23:59:59.9'",
];
const MODES: [&str; 3] = ["", "STRICT_TRANS_TABLES", "TRADITIONAL"];

/// A proxy, and the oracle: a session on the only shard, in a database of its own.
pub(super) struct Pair {
    cluster: UpCluster,
    pub(super) proxy: Conn,
    pub(super) plain: Conn,
}

impl Pair {
    pub(super) async fn start() -> Result<Self> {
        let cluster = UpCluster::start(&["--shards", "1", "--compute", "0"], None).await?;
        let (mut proxy, mut plain) = (cluster.connect().await?, cluster.connect_shard("s1").await?);
        for (side, name) in [(&mut proxy, "d"), (&mut plain, "plain")] {
            let create = format!("CREATE DATABASE {name} COLLATE utf8mb4_bin");
            let settings =
                "SET NAMES utf8mb4, time_zone = '+08:00', explicit_defaults_for_timestamp = 1";
            sql::run(side, &[&create, &format!("USE {name}"), settings]).await?;
        }
        Ok(Self { cluster, proxy, plain })
    }

    pub(super) async fn fill(&mut self, columns: &str, rows: &str) -> Result<()> {
        let (create, insert) =
            (format!("CREATE TABLE t ({columns})"), format!("INSERT IGNORE INTO t {rows}"));
        let setup =
            ["SET sql_mode = 'ALLOW_INVALID_DATES'", "DROP TABLE IF EXISTS t", &create, &insert];
        sql::run(&mut self.proxy, &setup).await?;
        sql::run(&mut self.plain, &setup).await
    }

    /// Returns the job's row of SHOW JOBS once it is in one of `phases`.
    async fn job(&self, job: &str, phases: &[&str]) -> Result<String> {
        wait::until("the job stops", HANG, async || {
            let jobs = sql::rows(&mut self.cluster.connect().await?, "SHOW JOBS").await?;
            let row = jobs.into_iter().find(|row| row[0] == job).context("no such job")?;
            ensure!(phases.contains(&&*row[super::PHASE]), "{row:?}");
            Ok(row.join(" "))
        })
        .await
    }

    /// Alters both tables, and returns how the errors or the bytes of column `v` differ.
    pub(super) async fn compare(&mut self, mode: &str, change: &str) -> Result<Option<String>> {
        let set = [format!("SET sql_mode = '{mode}'")];
        sql::run(&mut self.proxy, &set).await?;
        sql::run(&mut self.plain, &set).await?;
        let expected = self.plain.query_drop(format!("ALTER TABLE t {change}")).await.err();
        let job = start(&mut self.proxy, &format!("ALTER TABLE t {change} ASYNC")).await?;
        let outcome = self.job(&job, &["watching", "failed"]).await?;
        let verb = if outcome.contains("watching") { "finish" } else { "cancel" };
        steer(&mut self.proxy, verb, &job).await?;
        self.job(&job, &["finished", "cancelled"]).await?;

        let wanted = expected.as_ref().and_then(sql::error_number);
        if !outcome.contains(&wanted.map_or("watching".to_owned(), |it| format!("ERROR {it} "))) {
            return Ok(Some(format!("expected {expected:?}: {outcome}")));
        }
        let read = "SELECT HEX(LEFT(CAST(v AS BINARY), 99)), LENGTH(v), v * 1e0, ATAN2(v, -1) < 0 FROM t ORDER BY id";
        let own = sql::rows(&mut self.plain, read).await?;
        let other = sql::rows(&mut self.proxy, read).await?;
        Ok((own != other).then(|| format!("expected {own:?}, found {other:?}")))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn conversions_equal_those_of_one_server() -> Result<()> {
    let mut pair = Pair::start().await?;
    for side in [&mut pair.proxy, &mut pair.plain] {
        sql::run(side, &["SET timestamp = 1000000000.75"]).await?;
    }
    for (columns, row, change) in [
        ("v TIME", "'30:00:00'", "MODIFY v DATETIME"),
        ("v TIMESTAMP NULL", "NULL", "MODIFY v TIMESTAMP NOT NULL"),
        ("n INT", "1", "ADD v DATETIME DEFAULT CURRENT_TIMESTAMP"),
        ("n INT", "1", "ADD v DATETIME(3) DEFAULT CURRENT_TIMESTAMP(3)"),
        ("n INT", "1", "ADD v DATETIME(3) DEFAULT (NOW(3) + INTERVAL n DAY), MODIFY n BIGINT"),
        ("v MEDIUMTEXT", "REPEAT('a', 70000)", "MODIFY v TEXT"),
        ("v BIGINT", "-128), (2, 127), (3, NULL", "MODIFY v TINYINT"),
        ("v BIGINT UNSIGNED", "9223372036854775808", "MODIFY v BIGINT"),
        ("v DECIMAL(9,1)", "-0.9", "MODIFY v DECIMAL(2,2) NOT NULL"),
        ("v TEXT", "'a  '", "MODIFY v VARCHAR(3) NOT NULL"),
        ("v VARCHAR(9)", "'a    '", "MODIFY v VARCHAR(3)"),
        ("v FLOAT", "0.3", "MODIFY v VARCHAR(30)"),
        ("v DATE, n INT", "'0000-00-00', 1", "ADD UNIQUE (n)"),
        ("at TIMESTAMP NOT NULL", "'2020-01-01 02:00'", "ADD v DATE AS (DATE(at)) STORED"),
    ] {
        let key = if columns.starts_with("at") { "id, at" } else { "id" };
        pair.fill(
            &format!("id INT, {columns}, PRIMARY KEY ({key})"),
            &format!("VALUES (1, {row})"),
        )
        .await?;
        let difference = pair.compare("TRADITIONAL", change).await?;
        ensure!(difference.is_none(), "{change}: {difference:?}");
    }

    for side in [&mut pair.proxy, &mut pair.plain] {
        sql::run(side, &["SET div_precision_increment = 12, default_week_format = 3"]).await?;
    }
    for (column, change) in [
        ("v CHAR(4)", "MODIFY v VARCHAR(9)"),
        ("n INT", "ADD v VARCHAR(30) DEFAULT (WEEK(20210100 + n))"),
        ("c CHAR(4)", "ADD v VARCHAR(9) DEFAULT (CONCAT(c, '.'))"),
    ] {
        pair.fill(&format!("id INT PRIMARY KEY, {column}"), "VALUES (1, 1)").await?;
        let difference = pair.compare("PAD_CHAR_TO_FULL_LENGTH", change).await?;
        ensure!(difference.is_none(), "{change}: {difference:?}");
    }

    let divides = "ALTER TABLE t ADD third TEXT DEFAULT (CONCAT(id / 3)) ASYNC";
    ensure!(sql::error_of(&mut pair.proxy, divides).await? == 1846);
    if !shardline_tests::server::is_mysql() {
        let reads_mode = "ALTER TABLE t ADD mode TEXT DEFAULT (@@sql_mode) ASYNC";
        ensure!(sql::error_of(&mut pair.proxy, reads_mode).await? == 1846);
    }

    let mut random = Random::new(random::number("SHARDLINE_SEED", 1));
    let mut differences = Vec::new();
    for _ in 0..random::number("SHARDLINE_TYPE_PAIRS", 4) {
        let mut pick = |items: &[&'static str]| items[random.below(items.len())];
        let (old, new, mode) = (pick(&TYPES), pick(&TYPES), pick(&MODES));
        let null = pick(&["NULL", "NULL", "NOT NULL"]);
        let count = if mode.is_empty() { 12 } else { 2 };
        let rows: Vec<_> = (0..count).map(|id| format!("({id}, {})", pick(&VALUES))).collect();
        pair.fill(
            &format!("id INT PRIMARY KEY, v {old} NULL"),
            &format!("VALUES {}", rows.join(",")),
        )
        .await?;
        let difference = pair.compare(mode, &format!("MODIFY v {new} {null}")).await?;
        differences.extend(
            difference.map(|it| format!("{old} to {new} {null}, '{mode}', {rows:?}: {it}")),
        );
    }
    ensure!(differences.is_empty(), "{differences:#?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_copy_or_a_lossy_revert_stops_the_cutover() -> Result<()> {
    let mut pair = Pair::start().await?;
    let columns = "id INT PRIMARY KEY, v DECIMAL(9,2), s TEXT COLLATE utf8mb4_general_ci, f FLOAT, \
                   p POINT, j JSON, e ENUM('a','b'), hidden INT INVISIBLE";
    pair.fill(columns, "VALUES (1, 1, 'a', 1234567.5, POINT(1, 2), '[1]', 'a')").await?;
    let job =
        start(&mut pair.proxy, "ALTER TABLE t MODIFY v DECIMAL(9,4), ADD a FLOAT DEFAULT 1234567.5, ADD b BINARY(2) NOT NULL ASYNC UNTIL READY").await?;
    reach(&mut pair.proxy, &job, "ready").await?;
    let copy = sql::value(&mut pair.plain, "SHOW TABLES FROM _shardline LIKE 'shadow%new'").await?;
    let update = |set: &str| format!("UPDATE _shardline.{copy} SET {set}");
    let changes = [
        "v = 1.0001",
        "s = 'A'",
        "f = 1234567.4",
        "p = POINT(1, 3)",
        "j = '[2]'",
        "e = 2",
        "hidden = 0",
        "a = 1234567.4",
        "b = x'0001'",
    ];
    let others = [
        format!("DELETE FROM _shardline.{copy}"),
        format!("INSERT INTO _shardline.{copy} (id, b) VALUES (2, '')"),
    ];
    let mut verb = "cutover";
    for damage in changes.map(update).into_iter().chain(others) {
        sql::run(&mut pair.plain, &[&damage]).await?;
        steer(&mut pair.proxy, std::mem::replace(&mut verb, "resume"), &job).await?;
        let outcome = pair.job(&job, &["watching", "failed"]).await?;
        ensure!(outcome.contains("differs from its copy"), "{damage}: {outcome}");
        let repair = [
            format!("DELETE FROM _shardline.{copy}"),
            format!("INSERT INTO _shardline.{copy} SELECT *, 1234567.5, '' FROM d.t"),
        ];
        sql::run(&mut pair.plain, &repair).await?;
    }
    steer(&mut pair.proxy, "resume", &job).await?;
    reach(&mut pair.proxy, &job, "watching").await?;

    sql::run(&mut pair.proxy, &["INSERT INTO t (id, v, b) VALUES (7, 0.0049, '')"]).await?;
    steer(&mut pair.proxy, "rollback", &job).await?;
    let outcome = pair.job(&job, &["rolled back", "failed"]).await?;
    ensure!(outcome.contains("column 'v' in row id=7"), "{outcome}");
    ensure!(sql::value(&mut pair.proxy, "SELECT v FROM t WHERE id = 7").await? == "0.0049");
    sql::run(&mut pair.proxy, &["UPDATE t SET v = 0.01 WHERE id = 7"]).await?;
    steer(&mut pair.proxy, "rollback", &job).await?;
    reach(&mut pair.proxy, &job, "rolled back").await
}

#[tokio::test(flavor = "multi_thread")]
async fn extra_rows_and_days_of_other_zones_stop_the_cutover() -> Result<()> {
    let mut pair = Pair::start().await?;
    let columns = "id INT PRIMARY KEY, n INT, f FLOAT DEFAULT 0, j JSON DEFAULT (JSON_ARRAY(1.25)), \
                   at TIMESTAMP DEFAULT '2020-01-02 02:00', day DATE AS (DATE(at)) STORED";
    pair.fill(columns, "(id) VALUES (1)").await?;
    let job = start(&mut pair.proxy, "ALTER TABLE t MODIFY n BIGINT ASYNC UNTIL READY").await?;
    reach(&mut pair.proxy, &job, "ready").await?;
    let copy = sql::value(&mut pair.plain, "SHOW TABLES FROM _shardline LIKE 'shadow%new'").await?;
    let fill = |zone: &str, rows: &str| {
        [
            format!("SET time_zone = '{zone}'"),
            format!("DELETE FROM _shardline.{copy}"),
            format!("INSERT INTO _shardline.{copy} {rows}"),
        ]
    };
    let mut verb = "cutover";
    for damage in [
        fill("+08:00", "(id) VALUES (1), (2)"),
        fill("+08:00", "(id, f) VALUES (1, -1e-300)"),
        fill("+08:00", "(id, j) VALUES (1, '[1.25 ]')"),
        fill("+00:00", "(id) VALUES (1)"),
    ] {
        sql::run(&mut pair.plain, &damage).await?;
        steer(&mut pair.proxy, std::mem::replace(&mut verb, "resume"), &job).await?;
        let outcome = pair.job(&job, &["watching", "failed"]).await?;
        ensure!(outcome.contains("differs from its copy"), "{damage:?}: {outcome}");
    }
    sql::run(&mut pair.plain, &fill("+08:00", "(id) VALUES (1)")).await?;
    steer(&mut pair.proxy, "resume", &job).await?;
    reach(&mut pair.proxy, &job, "watching").await?;

    sql::run(&mut pair.proxy, &["SET time_zone = '+00:00'", "INSERT INTO t (id) VALUES (7)"])
        .await?;
    steer(&mut pair.proxy, "rollback", &job).await?;
    let outcome = pair.job(&job, &["rolled back", "failed"]).await?;
    ensure!(outcome.contains("column 'day' in row id=7"), "{outcome}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_fills_a_new_column_with_the_default_database() -> Result<()> {
    let cluster =
        shardline_tests::UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let mut client = cluster.connect().await?;
    let statements = [
        "CREATE DATABASE d",
        "USE d",
        "CREATE TABLE t (id INT PRIMARY KEY) SHARD BY HASH (id)",
        "INSERT INTO t VALUES (1), (2), (3), (4)",
        "ALTER TABLE t ADD name VARCHAR(99) DEFAULT (CONCAT(DATABASE(), LEFT(UUID(), 0)))",
    ];
    sql::run(&mut client, &statements).await?;
    let names = sql::rows(&mut client, "SELECT name FROM t").await?;
    ensure!(names == [["d"]; 4], "{names:?}");
    Ok(())
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_revert_names_the_row_that_the_old_definition_rejects() -> Result<()> {
        let mut pair = Pair::start().await?;
        pair.fill("id INT PRIMARY KEY, n INT, v TINYINT AS (n) STORED", "(id, n) VALUES (1, 1)")
            .await?;
        let job = start(&mut pair.proxy, "ALTER TABLE t MODIFY v INT AS (n) STORED ASYNC").await?;
        reach(&mut pair.proxy, &job, "watching").await?;

        sql::run(&mut pair.proxy, &["INSERT INTO t (id, n) VALUES (5, 1), (6, 1000), (7, 1)"])
            .await?;
        steer(&mut pair.proxy, "rollback", &job).await?;
        let outcome = pair.job(&job, &["rolled back", "failed"]).await?;
        ensure!(outcome.contains("rejects row") && outcome.contains("6 (ERROR 1264"), "{outcome}");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_changed_definition_of_one_shadow_table_stops_the_cutover() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        let (mut proxy, mut server) =
            (cluster.connect().await?, cluster.connect_shard("s2").await?);
        let setup = [
            "CREATE DATABASE d",
            "CREATE TABLE d.t (id INT PRIMARY KEY, n INT, m INT DEFAULT 0) SHARD BY HASH (id)",
            "INSERT INTO d.t (id) VALUES (1), (2), (3)",
        ];
        sql::run(&mut proxy, &setup).await?;
        let job = start(&mut proxy, "ALTER TABLE d.t MODIFY n BIGINT ASYNC UNTIL READY").await?;
        reach(&mut proxy, &job, "ready").await?;
        let copy = sql::value(&mut server, "SHOW TABLES FROM _shardline LIKE 'shadow%new'").await?;
        let set_default =
            |value: u8| format!("ALTER TABLE _shardline.{copy} ALTER m SET DEFAULT {value}");

        sql::run(&mut server, &[set_default(100)]).await?;
        steer(&mut proxy, "cutover", &job).await?;
        fails_with(&mut proxy, &job, "its shadow table has gained \"`m`").await?;
        sql::run(&mut server, &[&set_default(0), "ALTER TABLE d.t ADD late INT"]).await?;
        steer(&mut proxy, "resume", &job).await?;
        fails_with(&mut proxy, &job, "its column late was added directly").await?;
        sql::run(&mut server, &["ALTER TABLE d.t DROP late, ADD UNIQUE u (n)"]).await?;
        steer(&mut proxy, "resume", &job).await?;
        fails_with(&mut proxy, &job, "it has gained \"UNIQUE KEY `u`").await?;
        let child = "CREATE TABLE d.c (id INT, CONSTRAINT f FOREIGN KEY (id) REFERENCES t (id))";
        sql::run(&mut server, &["ALTER TABLE d.t DROP KEY u", child]).await?;
        steer(&mut proxy, "resume", &job).await?;
        fails_with(&mut proxy, &job, "foreign key 'f' of table d.c was created directly").await?;
        sql::run(&mut server, &["DROP TABLE d.c"]).await?;
        steer(&mut proxy, "resume", &job).await?;
        reach(&mut proxy, &job, "watching").await?;

        sql::run(&mut server, &["SET sql_log_bin = 0", "ALTER TABLE d.t ALTER m SET DEFAULT 7"])
            .await?;
        steer(&mut proxy, "rollback", &job).await?;
        fails_with(&mut proxy, &job, "it has gained \"`m`").await?;
        sql::run(&mut server, &["ALTER TABLE d.t ALTER m SET DEFAULT 0"]).await?;
        steer(&mut proxy, "resume", &job).await?;
        reach(&mut proxy, &job, "rolled back").await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_revert_finds_dropped_values_after_a_change_of_the_key() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        let mut proxy = cluster.connect().await?;
        sql::run(&mut proxy, &["SET NAMES utf8mb4", "CREATE DATABASE d", "USE d"]).await?;
        let extended = ["INSERT INTO t VALUES ('é', 3)", "DELETE FROM t WHERE n = 3"];
        let converted = ["INSERT INTO t VALUES ('漢', 3)", "DELETE FROM t WHERE n = 3"];
        let respelled = ["UPDATE t SET id = 'É' WHERE n = 2", "UPDATE t SET id = '? ' WHERE n = 1"];
        let recoded = "MODIFY id VARCHAR(3) CHARSET utf8mb4 COLLATE utf8mb4_bin";
        for (placement, change, writes) in [
            ("SHARD BY HASH (id)", "DROP PRIMARY KEY, ADD PRIMARY KEY (id, n)", extended),
            ("SHARD BY HASH (id)", "DROP PRIMARY KEY, ADD PRIMARY KEY (n, id)", extended),
            ("", recoded, converted),
            ("", "MODIFY id VARCHAR(3) CHARSET utf8mb4 COLLATE utf8mb4_general_ci", respelled),
        ] {
            let create = format!(
                "CREATE TABLE t (id VARCHAR(3) CHARSET latin1 PRIMARY KEY, n INT NOT NULL, x INT) {placement}"
            );
            sql::run(&mut proxy, &[&create, "INSERT INTO t VALUES ('?', 1, 5), ('é', 2, 6)"])
                .await?;
            let job = start(&mut proxy, &format!("ALTER TABLE t {change}, DROP x ASYNC")).await?;
            reach(&mut proxy, &job, "watching").await?;

            sql::run(&mut proxy, &writes).await?;
            sql::run(&mut proxy, &["UPDATE t SET n = n + 10"]).await?;
            steer(&mut proxy, "rollback", &job).await?;
            reach(&mut proxy, &job, "rolled back").await?;
            let read = "SELECT LOWER(TRIM(id)), n, x FROM t ORDER BY n";
            let rows = sql::rows(&mut proxy, read).await?;
            ensure!(rows == [["?", "11", "5"], ["é", "12", "6"]], "{change}: {rows:?}");
            sql::run(&mut proxy, &["DROP TABLE t"]).await?;
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_index_on_a_stored_day_stays_right_after_a_reverted_reshard() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        let mut proxy = cluster.connect().await?;
        let setup = [
            "CREATE DATABASE d",
            "USE d",
            "SET time_zone = '+00:00'",
            "CREATE TABLE t (id INT PRIMARY KEY, k INT, n INT, ts TIMESTAMP NULL, \
             day DATE AS (DATE(ts)) STORED, UNIQUE (n, day)) SHARD BY HASH (id)",
            "INSERT INTO t (id, k, n, ts) VALUES (1, 1, 1, '2020-01-01 23:00')",
            "ALTER TABLE t SHARD BY HASH (k) ASYNC",
        ];
        sql::run(&mut proxy, &setup).await?;
        let job = sql::value(&mut proxy, "SELECT MAX(id) FROM shardline.jobs").await?;
        reach(&mut proxy, &job, "watching").await?;
        steer(&mut proxy, "rollback", &job).await?;
        reach(&mut proxy, &job, "rolled back").await?;
        let postponed = proxy.query_drop("ALTER TABLE t SHARD BY HASH (k) ASYNC UNTIL READY").await;
        ensure!(format!("{postponed:?}").contains("cannot postpone"), "{postponed:?}");

        sql::run(&mut proxy, &["SET time_zone = '+09:00'"]).await?;
        ensure!(sql::error_of(&mut proxy, "UPDATE t SET k = 2 WHERE id = 1").await? == 1235);
        sql::run(&mut proxy, &["SET time_zone = '+00:00'", "UPDATE t SET k = 2 WHERE id = 1"])
            .await?;
        let duplicate = "INSERT INTO t (id, k, n, ts) VALUES (2, 2, 1, '2020-01-01 12:00')";
        ensure!(sql::error_of(&mut proxy, duplicate).await? == 1062);
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_alter_completes_after_its_default_database_is_dropped() -> Result<()> {
        let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
        let (mut client, mut reader) = (cluster.connect().await?, cluster.connect().await?);
        let setup = [
            "CREATE DATABASE d",
            "CREATE DATABASE gone",
            "CREATE TABLE d.t (id INT PRIMARY KEY) SHARD BY HASH (id)",
            "INSERT INTO d.t VALUES (1), (2), (3)",
            "USE gone",
        ];
        sql::run(&mut client, &setup).await?;
        sql::run(&mut reader, &["BEGIN", "SELECT * FROM d.t"]).await?;

        let drop_database = async {
            let mut other = cluster.connect().await?;
            wait::until("the ALTER has a job", HANG, async || {
                let jobs = sql::rows(&mut cluster.connect().await?, "SHOW JOBS").await?;
                ensure!(jobs.concat().iter().any(|it| it.contains("ADD c INT")), "{jobs:?}");
                Ok(())
            })
            .await?;
            sql::run(&mut other, &["DROP DATABASE gone"]).await?;
            sql::run(&mut reader, &["COMMIT"]).await
        };
        let alter = ["ALTER TABLE d.t ADD c INT DEFAULT 7"];
        let both = async { tokio::try_join!(sql::run(&mut client, &alter), drop_database) };
        tokio::time::timeout(HANG, both).await??;
        ensure!(sql::value(&mut reader, "SELECT SUM(c) FROM d.t").await? == "21");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_cancellation_ends_a_job_that_fails_at_the_same_time() -> Result<()> {
        let mut pair = Pair::start().await?;
        pair.fill("id INT PRIMARY KEY, v INT", "VALUES (1, 300)").await?;
        sql::run(&mut pair.proxy, &["SET sql_mode = 'STRICT_ALL_TABLES'"]).await?;
        for delay_ms in (0..300).step_by(20) {
            let job = start(&mut pair.proxy, "ALTER TABLE t MODIFY v TINYINT ASYNC").await?;
            tokio::time::sleep(std::time::Duration::from_millis(delay_ms)).await;
            steer(&mut pair.proxy, "cancel", &job).await?;
            pair.job(&job, &["cancelled"]).await?;
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_revert_names_the_row_with_a_null() -> Result<()> {
        let mut pair = Pair::start().await?;
        pair.fill("id INT PRIMARY KEY, v INT NOT NULL", "VALUES (1, 1)").await?;
        let job = start(&mut pair.proxy, "ALTER TABLE t MODIFY v INT NULL ASYNC").await?;
        reach(&mut pair.proxy, &job, "watching").await?;
        sql::run(&mut pair.proxy, &["INSERT INTO t VALUES (7, NULL)"]).await?;
        steer(&mut pair.proxy, "rollback", &job).await?;
        let outcome = pair.job(&job, &["rolled back", "failed"]).await?;
        ensure!(outcome.contains("column 'v' in row id=7"), "{outcome}");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_new_column_subtracts_in_the_mode_of_the_session() -> Result<()> {
        let mut pair = Pair::start().await?;
        pair.fill("id INT PRIMARY KEY, n INT UNSIGNED", "VALUES (1, 0)").await?;
        let difference =
            pair.compare("NO_UNSIGNED_SUBTRACTION", "ADD v BIGINT AS (n - 1) STORED").await?;
        ensure!(difference.is_none(), "{difference:?}");
        ensure!(sql::value(&mut pair.proxy, "SELECT v FROM t").await? == "-1");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_alter_rejects_the_strings_and_dates_that_one_server_rejects() -> Result<()> {
        let mut pair = Pair::start().await?;
        let (text, day) = (("VARCHAR(9)", "'12,50'"), ("DATE", "'0000-00-00'"));
        for ((column, value), change) in [
            (text, "ADD g INT AS (v + 0) STORED"),
            (text, "ADD g INT DEFAULT (v + 0)"),
            (text, "ADD g INT AS (v + 0), ADD KEY (g), MODIFY n BIGINT"),
            (text, "ADD g INT AS (v + 0), MODIFY n BIGINT"),
            (text, "ADD g DATE AS (CAST(v AS DATE)), MODIFY v TEXT"),
            (text, "ADD g TINYINT AS (n * 100), MODIFY v TEXT"),
            (text, "MODIFY v VARCHAR(7) CHARSET latin1, ADD g INT AS (v + 0) STORED"),
            (text, "CHANGE n m BIGINT, ADD g INT DEFAULT (m + 1)"),
            (day, "MODIFY n BIGINT"),
            (day, "MODIFY n TINYINT"),
            (day, "MODIFY n INT NOT NULL"),
            (("DATETIME", "'2020-02-31'"), "MODIFY n BIGINT"),
        ] {
            for mode in ["STRICT_ALL_TABLES", "TRADITIONAL"] {
                let columns = format!("id INT PRIMARY KEY, n INT, v {column}");
                pair.fill(&columns, &format!("VALUES (1, 1, {value}), (2, 2, NULL)")).await?;
                let difference = pair.compare(mode, change).await?;
                ensure!(difference.is_none(), "{column}, {change}, {mode}: {difference:?}");
            }
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn new_columns_follow_the_locale_of_the_session() -> Result<()> {
        let mut pair = Pair::start().await?;
        pair.fill("id INT PRIMARY KEY, day DATE", "VALUES (1, '2020-03-01')").await?;
        sql::run(&mut pair.proxy, &["SET lc_time_names = 'de_DE'"]).await?;
        let alter = "ALTER TABLE t ADD month VARCHAR(20) DEFAULT (MONTHNAME(day)) ASYNC";
        let job = start(&mut pair.proxy, alter).await?;
        reach(&mut pair.proxy, &job, "watching").await?;
        ensure!(
            sql::value(&mut pair.proxy, "SELECT HEX(CONVERT(month USING utf8mb4)) FROM t").await?
                == "4DC3A4727A"
        );
        Ok(())
    }
}
