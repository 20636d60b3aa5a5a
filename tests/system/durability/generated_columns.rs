//! Compensation restores stored generated columns that were computed in other time zones.

use crate::txn_compensation::bench::Bench;
use anyhow::{Context, Result, ensure};
use shardline_tests::{
    UpCluster,
    released::{ALLOW_DECISIONS, BLOCK_DECISIONS},
    sql,
    timing::HANG,
    wait,
};

/// Creates a zone with daylight saving time in 2020.
pub(super) const SEASONS: [&str; 4] = [
    "INSERT INTO mysql.time_zone VALUES (1, 'N')",
    "INSERT INTO mysql.time_zone_name VALUES ('Seasons', 1)",
    "INSERT INTO mysql.time_zone_transition_type VALUES (1, 0, 3600, 0, 'W'), (1, 1, 7200, 1, 'S')",
    "INSERT INTO mysql.time_zone_transition VALUES (1, 1585443600, 1), (1, 1603587600, 0)",
];

/// Creates the zone `right/Odd` on two shards. No search tries it, and no offset equals it.
pub(crate) async fn create_odd_zone(cluster: &UpCluster) -> Result<()> {
    let zone = [
        "INSERT INTO mysql.time_zone VALUES (2, 'N')",
        "INSERT INTO mysql.time_zone_name VALUES ('right/Odd', 2)",
        "INSERT INTO mysql.time_zone_transition_type VALUES (2, 0, 4021, 0, 'O')",
    ];
    for shard in ["s1", "s2"] {
        sql::run(&mut cluster.connect_shard(shard).await?, &zone).await?;
    }
    Ok(())
}

async fn local_days_are_restored(mut bench: Bench) -> Result<()> {
    let setup = [
        "CREATE TABLE d.t (id INT PRIMARY KEY, n INT, at TIMESTAMP NULL, \
         day DATE AS (DATE(at)) STORED, clock TIME AS (TIME(at)) STORED, UNIQUE (n, day))",
        "CREATE TABLE d.checked (id INT PRIMARY KEY, at TIMESTAMP NULL, day DATE, CHECK (day = DATE(at)))",
        "SET time_zone = '+08:00'",
        "INSERT INTO d.checked VALUES (1, '2020-01-01 02:00', '2020-01-01')",
        "INSERT INTO d.t (id, n, at) VALUES (1, 1, '2020-01-01 02:00'), (2, 1, '2019-12-31 22:00')",
        "SET time_zone = '-03:30'",
        "INSERT INTO d.t (id, n, at) VALUES (3, 3, '2020-01-01 23:00'), (4, 4, '2020-01-01 23:00')",
        "SET time_zone = '+05:45'",
    ];
    sql::run(&mut bench.writer, &setup).await?;
    let state = "SELECT * FROM d.t, d.checked ORDER BY t.id";
    let before = sql::rows(&mut bench.writer, state).await?;
    let changes = [
        // MariaDB logs a deleted row with the values that the deleting session computes.
        "SET time_zone = '+08:00'",
        "DELETE FROM d.t WHERE id = 1",
        "SET time_zone = '+05:45'",
        "DELETE FROM d.checked",
        "UPDATE d.t SET n = 9 WHERE id = 2",
        "UPDATE d.t SET at = at + INTERVAL 1 DAY WHERE id = 3",
        "UPDATE d.t SET at = at WHERE id = 4",
        "INSERT INTO d.t (id, n, at) VALUES (5, 5, '2020-01-01 02:00')",
    ];
    bench.branch(1, &changes).await?;
    bench.abort(1).await?;
    bench.settle_whole(1).await?;
    let after = sql::rows(&mut bench.writer, state).await?;
    ensure!(after == before, "{before:?} became {after:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn compensation_restores_local_days() -> Result<()> {
    local_days_are_restored(Bench::mariadb().await?).await
}

#[tokio::test(flavor = "multi_thread")]
async fn compensation_restores_local_days_on_mysql() -> Result<()> {
    local_days_are_restored(Bench::mysql().await?).await
}

#[tokio::test(flavor = "multi_thread")]
async fn compensation_follows_daylight_saving_time() -> Result<()> {
    let mut bench = Bench::mariadb().await?;
    sql::run(&mut bench.writer, &SEASONS).await?;
    let setup = [
        "SET GLOBAL time_zone = 'Seasons', SESSION time_zone = 'Seasons'",
        "CREATE TABLE d.t (id INT, at TIMESTAMP NOT NULL, n INT, day DATE AS (DATE(at)) STORED, PRIMARY KEY (id, at))",
        "INSERT INTO d.t (id, at) VALUES (1, '2020-07-01 00:30'), (2, '2020-07-01 00:30'), (3, '2020-12-01 23:30')",
        "CREATE TABLE d.stay (a TIMESTAMP PRIMARY KEY, b TIMESTAMP NULL, \
         arrival DATETIME AS (a) STORED, departure DATETIME AS (b) STORED)",
        "INSERT INTO d.stay (a, b) VALUES ('2020-07-01', '2020-12-01')",
        // The second 02:30 of that night.
        "SET time_zone = '+01:00'",
        "INSERT INTO d.t (id, at) VALUES (0, '2020-10-25 02:30')",
        "SET time_zone = 'Seasons'",
    ];
    sql::run(&mut bench.writer, &setup).await?;
    let state = "SELECT *, UNIX_TIMESTAMP(at) FROM d.t, d.stay ORDER BY id";
    let before = sql::rows(&mut bench.writer, state).await?;
    bench
        .branch(1, &["DELETE FROM d.t WHERE id <= 1", "UPDATE d.t SET n = 1", "DELETE FROM d.stay"])
        .await?;
    bench.abort(1).await?;
    bench.settle_whole(1).await?;
    let after = sql::rows(&mut bench.writer, state).await?;
    ensure!(after == before, "{before:?} became {after:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn compensation_restores_values_from_other_zones() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let split =
        "SHARD BY RANGE (id) (VALUES LESS THAN (1) ON s1, VALUES LESS THAN (MAXVALUE) ON s2)";
    let mut client = cluster.connect().await?;
    let setup = [
        "CREATE DATABASE d",
        "USE d",
        &format!("CREATE TABLE other (id INT PRIMARY KEY, n INT) {split}"),
        &format!(
            "CREATE TABLE t (id INT PRIMARY KEY, n INT DEFAULT 0, place POINT, f FLOAT DEFAULT 0.1, \
             at TIMESTAMP NULL DEFAULT '2020-01-01 20:00', hour INT AS (HOUR(at)), \
             day DATE AS (DATE(at)) STORED, clock VARCHAR(20) AS (CONCAT(TIME(at), 'h')) STORED \
             /*M! , memo TEXT DEFAULT '', UNIQUE (id, memo) */) {split}"
        ),
        "CREATE TRIGGER purge_t AFTER DELETE ON other FOR EACH ROW DELETE FROM t WHERE id = OLD.id",
        "CREATE PROCEDURE remove(k INT) DELETE FROM t WHERE id = k",
        "INSERT INTO other VALUES (0, 0), (1, 0), (2, 0), (3, 0)",
    ];
    sql::run(&mut client, &setup).await?;
    for (id, zone) in [(1, "+08:00"), (2, "-03:30"), (3, "+05:45"), (4, "+00:00")] {
        let insert = format!("INSERT INTO t (id, place) VALUES ({id}, POINT(1, 2))");
        sql::run(&mut client, &[&format!("SET time_zone = '{zone}'"), &insert]).await?;
    }
    let mut anchor = cluster.connect_shard("s1").await?;
    let mut branch = cluster.connect_shard("s2").await?;
    let state = "SELECT id, n, at, day, clock FROM d.t ORDER BY id";
    let before = sql::rows(&mut branch, state).await?;

    for write in [
        "DELETE FROM t",
        "DELETE FROM t WHERE clock < '05' OR id = 3",
        "UPDATE t SET n = 1 WHERE id = 3",
        "UPDATE t AS x SET at = at; UPDATE t SET n = 1; UPDATE t SET n = 0; DELETE FROM t WHERE id > 1",
        "UPDATE t SET id = -id WHERE id < 3",
        "DELETE FROM t ORDER BY id LIMIT 2",
        "DELETE t FROM t JOIN other ON other.id = t.id - 1",
        "REPLACE INTO t (id, n) VALUES (1, 1), (5, 1); INSERT INTO t (id) VALUES (2) ON DUPLICATE KEY UPDATE n = 1",
        "DELETE t FROM t JOIN other ON other.id = t.id - 3 WHERE t.id = 3",
        "CALL remove(2)",
        "DELETE FROM other WHERE id IN (2, 3)",
        "DELETE FROM t WHERE id > 0 AND RAND() < 2 ORDER BY RAND() LIMIT 3",
        "SET @n = 0; DELETE FROM t WHERE id > 0 AND (@n := @n + 1) < 3 AND id = @n",
        "DELETE FROM t WHERE id = 2 AND id IN (SELECT id FROM other WHERE id = 2)",
        "DELETE FROM t WHERE id BETWEEN 1 AND 2 AND n = 9 OR id = 1",
        "PREPARE p FROM 'DELETE FROM t WHERE id + 0 = ?'; SET @k = 2; EXECUTE p USING @k",
        "REPLACE INTO t (id, n) VALUES (1.6, 1)",
        "REPLACE INTO t (id, n) SELECT id, 5 FROM other WHERE id > 0",
        "/*M! ANALYZE */ DELETE FROM t WHERE id = 2",
        "SET time_zone = '+08:00'; UPDATE t SET n = 1 WHERE id = 1; SET time_zone = '+00:00'; \
         UPDATE t SET n = 0 WHERE id = 1; SET time_zone = '+12:00'; DELETE FROM t WHERE id = 1",
        "SET character_set_connection = utf16; DELETE FROM t; SET NAMES utf8mb4",
        "UPDATE t SET n = 1 WHERE id = 3; SET time_zone = '+08:00'; DELETE FROM t",
        "UPDATE t SET n = n WHERE id = 3; SET time_zone = '+08:00'; UPDATE t SET n = n; DELETE FROM t",
    ] {
        sql::run(&mut anchor, &[BLOCK_DECISIONS]).await?;
        let begin = ["SET time_zone = '+05:45'", "BEGIN", "UPDATE other SET n = 1 WHERE id < 1"];
        sql::run(&mut client, &begin).await?;
        sql::run(&mut client, &Vec::from_iter(write.split("; "))).await?;
        ensure!(sql::error_of(&mut client, "COMMIT").await? == 1213, "{write}");
        ensure!(sql::rows(&mut branch, state).await? != before, "{write} was not prepared");

        sql::run(&mut anchor, &[ALLOW_DECISIONS]).await?;
        wait::until(write, HANG, async || {
            let mut branch = cluster.connect_shard("s2").await?;
            ensure!(sql::rows(&mut branch, "SELECT 1 FROM _shardline.rlock").await?.is_empty());
            Ok(())
        })
        .await?;
        let after = sql::rows(&mut branch, state).await?;
        ensure!(after == before, "{write}: {before:?} became {after:?}");
    }
    let listed = sql::rows(&mut client, "SHOW TRANSACTIONS").await?;
    ensure!(!listed.concat().contains(&"violation".to_owned()), "{listed:?}");

    create_odd_zone(&cluster).await?;
    for (id, choice) in [(8, "merge"), (9, "restore")] {
        sql::run(
            &mut client,
            &["SET time_zone = 'right/Odd'", &format!("INSERT INTO t (id) VALUES ({id})")],
        )
        .await?;
        sql::run(&mut anchor, &[BLOCK_DECISIONS]).await?;
        let writes = [
            "SET time_zone = '+00:00'",
            "BEGIN",
            "UPDATE other SET n = 1 WHERE id < 1",
            "DELETE FROM t",
        ];
        sql::run(&mut client, &writes).await?;
        ensure!(sql::error_of(&mut client, "COMMIT").await? == 1213);
        if choice == "restore" {
            sql::run(&mut branch, &["INSERT INTO d.t (id, n) VALUES (1, 7)"]).await?;
        }
        sql::run(&mut anchor, &[ALLOW_DECISIONS]).await?;
        wait::until("the stuck branch is resolved", HANG, async || {
            let mut operator = cluster.connect().await?;
            let listed = sql::rows(&mut operator, "SHOW TRANSACTIONS").await?;
            let stuck = listed.iter().find(|row| row[1] == "stuck").context("nothing is stuck")?;
            sql::run(
                &mut operator,
                &[format!("CALL shardline.txn_resolve('{}', '{choice}')", stuck[0])],
            )
            .await
        })
        .await?;
        let after = sql::rows(&mut branch, state).await?;
        ensure!(
            after.starts_with(&before) && after[after.len() - 1][0] == id.to_string(),
            "{choice}: {after:?}"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rebuild_in_another_zone_keeps_rows_reachable() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let mut client = cluster.connect().await?;
    let rows = Vec::from_iter((1..=8).map(|id| format!("({id}, '2020-0{id}-02 02:00')")));
    let setup = [
        "CREATE DATABASE d",
        "CREATE TABLE d.t (id INT PRIMARY KEY, n INT, at TIMESTAMP NULL, \
         day DATE AS (DATE(at)) STORED) SHARD BY HASH (id)",
        "CREATE INDEX by_day ON d.t (day) GLOBAL",
        "SET time_zone = '+08:00'",
        &format!("INSERT INTO d.t (id, at) VALUES {}", rows.join(",")),
        "SET time_zone = '+00:00'",
        "ALTER TABLE d.t MODIFY n BIGINT",
    ];
    sql::run(&mut client, &setup).await?;
    for id in 1..=8 {
        let query = format!("SELECT id FROM d.t WHERE day = '2020-0{id}-01'");
        ensure!(sql::value(&mut client, &query).await? == id.to_string());
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn cross_shard_writes_use_the_stored_values() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let mut sides = [cluster.connect().await?, cluster.connect_shard("s1").await?];
    for (side, (name, clause)) in sides.iter_mut().zip([("d", "SHARD BY HASH (id)"), ("plain", "")])
    {
        let setup = [
            &format!("CREATE DATABASE {name}"),
            &format!("USE {name}"),
            &format!("CREATE TABLE other (id INT PRIMARY KEY) {clause}"),
            &format!(
                "CREATE TABLE t (id INT PRIMARY KEY, u INT UNIQUE, n INT, at TIMESTAMP NULL, \
                 d DATE AS (DATE(at)) STORED) {clause}"
            ),
            "INSERT INTO other VALUES (1), (2), (3)",
            "SET time_zone = '+08:00'",
            "INSERT INTO t (id, u, at) SELECT id + 10, id, '2020-01-02 02:00' FROM other",
            "SET time_zone = '-05:00'",
        ];
        sql::run(side, &setup).await?;
    }

    sql::run(
        &mut sides[0],
        &["BEGIN", "INSERT INTO t (id) VALUES (11) ON DUPLICATE KEY UPDATE n = 2"],
    )
    .await?;
    ensure!(sides[0].last_insert_id().is_none());
    let strict = "UPDATE t SET n = 1 WHERE id = 11 AND u / 0 IS NULL LIMIT 1";
    ensure!(sql::error_of(&mut sides[0], strict).await? == 1365);
    sql::run(&mut sides[0], &["ROLLBACK"]).await?;

    let delete = "DELETE FROM t WHERE d = '2020-01-02'; INSERT INTO t (id, u) VALUES (1, 1)";
    let trigger =
        "/*M! CREATE TRIGGER stamp BEFORE UPDATE ON t FOR EACH ROW SET NEW.n = DAY(NEW.d) */";
    for write in [
        "INSERT INTO t (id, n) SELECT id + 10, DAY(d) FROM t",
        "UPDATE t JOIN other ON other.id = t.u SET n = 1",
        "UPDATE t JOIN other ON other.id = t.u SET n = DAY(d) WHERE d = '2020-01-02'",
        "UPDATE t SET id = id + 7, n = DAY(d), at = at WHERE d = '2020-01-02'",
        "DELETE t FROM t JOIN other ON other.id = t.u WHERE d = '2020-01-01'",
        "REPLACE INTO t (id, u) VALUES (5, 1)",
        delete,
        &format!("{trigger}; BEGIN; UPDATE t SET at = at + INTERVAL 5 DAY"),
    ] {
        // MariaDB's single-table DELETE would compute the column again, unless it used an index.
        let texts = [write.to_owned(), write.replace("DELETE FROM", "DELETE t FROM")];
        let mut rows = Vec::new();
        for (side, text) in sides.iter_mut().zip(texts) {
            sql::run(side, &Vec::from_iter(["BEGIN"].into_iter().chain(text.split("; ")))).await?;
            rows.push(sql::rows(side, "SELECT * FROM t ORDER BY id").await?);
            sql::run(side, &["ROLLBACK"]).await?;
        }
        ensure!(rows[0] == rows[1], "{write}: {rows:?}");
    }

    sql::run(&mut sides[0], &["ALTER TABLE t ADD UNIQUE (u, d)"]).await?;
    ensure!(sql::error_of(&mut sides[0], "UPDATE t SET id = id + 7").await? == 1235);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_keep_instants_in_the_repeated_hour() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    for shard in ["s1", "s2"] {
        sql::run(&mut cluster.connect_shard(shard).await?, &SEASONS).await?;
    }
    let mut client = cluster.connect().await?;
    let statements = [
        "CREATE DATABASE d",
        "CREATE TABLE d.t (id INT, at TIMESTAMP DEFAULT NOW(), seen TIMESTAMP NULL, n INT DEFAULT 0, \
         day DATE AS (DATE(at)) STORED, PRIMARY KEY (id, at)) SHARD BY HASH (id)",
        "SET time_zone = 'Seasons', timestamp = 1603585800",
        "INSERT INTO d.t (id) VALUES (1)",
        "SET timestamp = 1603589400",
        "INSERT INTO d.t (id) VALUES (1)",
        "BEGIN",
        "INSERT INTO d.t (id, seen) VALUES (1, NOW()) ON DUPLICATE KEY UPDATE seen = VALUES(seen)",
        "COMMIT",
        // This makes the UPDATE run row by row.
        "CREATE TABLE d.log (n INT) SINGLE",
        "CREATE TRIGGER d.logged AFTER UPDATE ON d.t FOR EACH ROW INSERT INTO d.log VALUES (1)",
        "UPDATE d.t SET n = n + 1",
    ];
    sql::run(&mut client, &statements).await?;
    let rows = "SELECT UNIX_TIMESTAMP(at), IFNULL(UNIX_TIMESTAMP(seen), 0), n FROM d.t ORDER BY 1";
    let rows = sql::rows(&mut client, rows).await?;
    ensure!(rows == [["1603585800", "0", "1"], ["1603589400", "1603589400", "1"]], "{rows:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn reading_old_values_has_no_visible_effect() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let split =
        "SHARD BY RANGE (id) (VALUES LESS THAN (1) ON s1, VALUES LESS THAN (MAXVALUE) ON s2)";
    let proxy = [cluster.connect().await?, cluster.connect().await?];
    let plain = [cluster.connect_shard("s1").await?, cluster.connect_shard("s1").await?];
    let mut results = Vec::new();
    for ([mut client, mut other], name, split, copied) in
        [(proxy, "d", split, "BROADCAST"), (plain, "plain", "", "")]
    {
        let setup = [
            &format!("CREATE DATABASE {name}"),
            &format!("USE {name}"),
            &format!(
                "CREATE TABLE t (id INT, n DOUBLE DEFAULT 0, at TIMESTAMP DEFAULT '2020-01-01 20:00', \
                 d DATE AS (DATE(at)) STORED, PRIMARY KEY (id, at)) {split}"
            ),
            &format!("CREATE TABLE b (id INT PRIMARY KEY) {copied}"),
            &format!("CREATE TABLE counter (id INT PRIMARY KEY, n INT) {split}"),
            "SET time_zone = '+09:00'",
            "INSERT INTO t (id) VALUES (0), (1), (2), (3)",
            "INSERT INTO b VALUES (1), (2)",
            "INSERT INTO counter VALUES (1, 0)",
        ];
        sql::run(&mut client, &setup).await?;
        let mut seen = Vec::new();
        for write in [
            "DELETE FROM t WHERE id > 0 AND (@n := @n + 1) < 3",
            "DELETE FROM t WHERE id = 1 AND n + 1 IN (SELECT id FROM b)",
            "REPLACE INTO t (id) SELECT id FROM b WHERE id = 1",
            "SELECT * FROM t; DELETE IGNORE FROM t WHERE id > 0 AND n = (SELECT id FROM b)",
            "SELECT * FROM t; DELETE t FROM t JOIN t AS u ON u.id = t.id - 1",
            "SELECT * FROM t; UPDATE t JOIN t AS u ON u.id = t.id - 1 SET t.n = t.id / 7 WHERE t.d > 0",
            "SELECT * FROM t; REPLACE INTO t (id, n) SELECT id - 1, id / 7 FROM t",
            "SELECT * FROM t; INSERT INTO t (id, n) SELECT id + 9, id / 7 FROM t WHERE d > 0",
            "SET insert_id = 5; UPDATE t SET n = 1 WHERE id = 1",
        ] {
            sql::run(&mut client, &["SET @n = 0", "BEGIN"]).await?;
            sql::run(&mut client, &Vec::from_iter(write.split("; "))).await?;
            sql::run(&mut other, &[format!("UPDATE {name}.counter SET n = n + 1")]).await?;
            for query in ["SELECT n, @n FROM counter WHERE id = 1", "SELECT * FROM t ORDER BY id"] {
                seen.push((write, sql::rows(&mut client, query).await?));
            }
            sql::run(&mut client, &["ROLLBACK"]).await?;
        }
        results.push(seen);

        sql::run(&mut other, &["BEGIN", &format!("UPDATE {name}.t SET n = 1 WHERE id = 1")])
            .await?;
        let skips_locked_row = [
            "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED",
            "UPDATE t SET n = 2 WHERE id * 2 = 4",
        ];
        sql::run(&mut client, &skips_locked_row).await?;
    }
    let differences = Vec::from_iter(results[0].iter().zip(&results[1]).filter(|it| it.0 != it.1));
    ensure!(differences.is_empty(), "{differences:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn compensation_keeps_an_index_on_a_virtual_day() -> Result<()> {
    let mut bench = Bench::mariadb().await?;
    let setup = [
        "SET GLOBAL time_zone = '+09:00', SESSION time_zone = '+09:00'",
        "CREATE TABLE d.t (id INT PRIMARY KEY, at TIMESTAMP DEFAULT '2020-01-02 05:00', \
         day DATE AS (DATE(at)) VIRTUAL, KEY (day))",
        "INSERT INTO d.t (id) VALUES (1), (2)",
    ];
    sql::run(&mut bench.writer, &setup).await?;
    let changes = [
        "DELETE FROM d.t WHERE id = 1",
        "UPDATE d.t SET at = at + INTERVAL 5 DAY",
        "INSERT INTO d.t (id) VALUES (3)",
    ];
    bench.branch(1, &changes).await?;
    bench.abort(1).await?;
    bench.settle_whole(1).await?;
    let query = "SELECT id FROM d.t FORCE INDEX (day) WHERE day >= '2020-01-02'";
    let rows = sql::rows(&mut bench.writer, query).await?;
    ensure!(rows == [["1"], ["2"]], "{rows:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn commit_reads_only_the_written_rows() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let mut client = cluster.connect().await?;
    let rows = Vec::from_iter((0..5_000).map(|it| format!("({it}, 'c{it}')")));
    let setup = [
        "CREATE DATABASE d",
        "USE d",
        "CREATE TABLE anchor (n INT) SINGLE ON s1",
        "CREATE TABLE t (id INT PRIMARY KEY, code VARCHAR(9) UNIQUE, n INT, at TIMESTAMP DEFAULT NOW(), \
         day DATE AS (DATE(at)) STORED) SINGLE ON s2",
        "CREATE TABLE entry (id INT PRIMARY KEY) SINGLE ON s2",
        "CREATE TRIGGER audit AFTER INSERT ON entry FOR EACH ROW INSERT INTO t (id) VALUES (NEW.id)",
        &format!("INSERT INTO t (id, code) VALUES {}", rows.join(",")),
        "SET @k = 7",
    ];
    sql::run(&mut client, &setup).await?;
    let mut shard = cluster.connect_shard("s2").await?;
    sql::run(&mut shard, &["SET GLOBAL userstat = 1"]).await?;
    let rows_read =
        "SELECT SUM(rows_read) FROM information_schema.table_statistics WHERE table_name = 't'";
    for write in [
        "UPDATE t AS x SET n = 1 WHERE (x.code = 'c1' AND at <= NOW())",
        "DELETE FROM d.t WHERE d.t.id BETWEEN 2 AND 3 AND day > 0",
        "UPDATE t SET n = 1 WHERE id = @k",
        "INSERT INTO t (id, code) VALUES (-1, 'c9'), ('8', NULL) ON DUPLICATE KEY UPDATE n = 2",
        "INSERT INTO entry VALUES (-2)",
    ] {
        let statements =
            ["BEGIN", "DELETE FROM anchor", "INSERT INTO anchor VALUES (1)", write, "COMMIT"];
        sql::run(&mut client, &statements).await?;
        let count: u64 = sql::value(&mut shard, rows_read).await?.parse()?;
        ensure!(count < 100, "{write} read {count} rows");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn compensation_restores_dates_parsed_in_other_sql_modes() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let mut client = cluster.connect().await?;
    let setup = [
        "CREATE DATABASE d",
        "CREATE TABLE d.t (id INT PRIMARY KEY, n INT, text VARCHAR(20), day DATE AS (CAST(text AS DATE)) STORED) \
         SHARD BY RANGE (id) (VALUES LESS THAN (1) ON s1, VALUES LESS THAN (MAXVALUE) ON s2)",
        "SET sql_mode = 'ALLOW_INVALID_DATES'",
        "INSERT INTO d.t (id, text) VALUES (0, '2020-01-01'), (1, '2020-02-31')",
        "SET sql_mode = ''",
        "INSERT INTO d.t (id, text) VALUES (2, '2020-02-31'), (3, '2020-01-01')",
    ];
    sql::run(&mut client, &setup).await?;
    let mut anchor = cluster.connect_shard("s1").await?;
    let state = "SELECT * FROM d.t ORDER BY id";
    let before = sql::rows(&mut client, state).await?;
    for write in ["UPDATE d.t SET n = 1 WHERE id < 3", "UPDATE d.t SET n = 1", "DELETE FROM d.t"] {
        sql::run(&mut anchor, &[BLOCK_DECISIONS]).await?;
        sql::run(&mut client, &["BEGIN", "UPDATE d.t SET n = 2 WHERE id = 0", write]).await?;
        ensure!(sql::error_of(&mut client, "COMMIT").await? == 1213, "{write}");
        sql::run(&mut anchor, &[ALLOW_DECISIONS]).await?;
        let read = async || sql::rows(&mut cluster.connect().await?, state).await;
        let after = wait::until(write, HANG, read).await?;
        ensure!(after == before, "{write}: {before:?} became {after:?}");
    }

    // The query for the old values must not wait behind DDL that waits for its own transaction.
    let mut other = cluster.connect().await?;
    let index = ["CREATE INDEX by_n ON d.t (n)", "DROP INDEX by_n ON d.t"].repeat(3);
    let writes = ["UPDATE d.t SET n = IFNULL(n, 0) + 1 WHERE id IN (0, 3)"; 200];
    tokio::try_join!(sql::run(&mut other, &index), sql::run(&mut client, &writes))?;
    ensure!(sql::value(&mut client, "SELECT SUM(n) FROM d.t").await? == "400");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn compensation_restores_dates_computed_from_numbers_and_zero_dates() -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let (mut client, mut anchor) = (cluster.connect().await?, cluster.connect_shard("s1").await?);
    sql::run(&mut client, &["CREATE DATABASE d"]).await?;
    for (columns, value) in [
        ("x INT, g DATE AS (x)", "20200231"),
        ("x DATETIME, g DATE AS (DATE(x))", "0"),
        ("x DATE, g DATE AS (LAST_DAY(x))", "'2020-01-00'"),
    ] {
        let fill = [
            "SET sql_mode = 'ALLOW_INVALID_DATES'",
            "DROP TABLE IF EXISTS d.t",
            &format!(
                "CREATE TABLE d.t (id INT PRIMARY KEY, {columns} STORED) \
                 SHARD BY RANGE (id) (VALUES LESS THAN (1) ON s1, VALUES LESS THAN (MAXVALUE) ON s2)"
            ),
            &format!("INSERT INTO d.t (id, x) VALUES (0, NULL), (1, {value})"),
            "SET sql_mode = 'TRADITIONAL'",
        ];
        sql::run(&mut client, &fill).await?;
        let read = async || {
            sql::rows(&mut cluster.connect().await?, "SELECT * FROM d.t ORDER BY id").await
        };
        let before = read().await?;
        sql::run(&mut anchor, &[BLOCK_DECISIONS]).await?;
        sql::run(
            &mut client,
            &["BEGIN", "DELETE FROM d.t WHERE id = 0", "DELETE FROM d.t WHERE id = 1"],
        )
        .await?;
        ensure!(sql::error_of(&mut client, "COMMIT").await? == 1213, "{columns}");
        sql::run(&mut anchor, &[ALLOW_DECISIONS]).await?;
        let after = wait::until(columns, HANG, read).await?;
        ensure!(after == before, "{columns}: {before:?} became {after:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn compensation_does_not_change_a_stored_quotient() -> Result<()> {
    compensate_quotient(12, 4, "0.142857142857").await?;
    compensate_quotient(4, 12, "0.142857142000").await
}

/// Aborts a DELETE, after sessions with two values of `div_precision_increment` have used the table.
async fn compensate_quotient(of_insert: u8, of_later_reads: u8, stored: &str) -> Result<()> {
    let cluster = UpCluster::start(&["--shards", "2", "--compute", "0"], None).await?;
    let (mut anchor, mut branch) =
        (cluster.connect_shard("s1").await?, cluster.connect_shard("s2").await?);
    let mut client = cluster.connect().await?;
    let setup = [
        "CREATE DATABASE d",
        "CREATE TABLE d.other (id INT PRIMARY KEY) SINGLE ON s1",
        "CREATE TABLE d.t (id INT PRIMARY KEY, part DECIMAL(30, 12) AS (id / 7) STORED) SINGLE ON s2",
    ];
    sql::run(&mut client, &setup).await?;
    let insert = [
        &format!("SET div_precision_increment = {of_insert}"),
        "FLUSH TABLES",
        "INSERT INTO d.t (id) VALUES (1)",
        "FLUSH TABLES",
        &format!("SET div_precision_increment = {of_later_reads}"),
        "SELECT * FROM d.t a, d.t b, d.t c, d.t e",
    ];
    sql::run(&mut branch, &insert).await?;
    sql::run(&mut anchor, &[BLOCK_DECISIONS]).await?;
    sql::run(&mut client, &["BEGIN", "INSERT INTO d.other VALUES (1)", "DELETE FROM d.t"]).await?;
    ensure!(sql::error_of(&mut client, "COMMIT").await? == 1213);
    sql::run(&mut anchor, &[ALLOW_DECISIONS]).await?;
    wait::until("the row is restored exactly, or reported", HANG, async || {
        let listed = sql::rows(&mut cluster.connect().await?, "SHOW TRANSACTIONS").await?;
        let rows =
            sql::rows(&mut cluster.connect_shard("s2").await?, "SELECT part FROM d.t").await?;
        ensure!(rows == [[stored]] || listed.iter().any(|it| it[1] == "stuck"), "{rows:?}");
        Ok(())
    })
    .await
}
