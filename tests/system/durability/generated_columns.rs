//! Compensation restores stored generated columns that were computed in other time zones.

use crate::txn_compensation::bench::Bench;
use anyhow::{Result, ensure};
use shardline_tests::sql;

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
    let setup = [
        "INSERT INTO mysql.time_zone VALUES (1, 'N')",
        "INSERT INTO mysql.time_zone_name VALUES ('Seasons', 1)",
        "INSERT INTO mysql.time_zone_transition_type VALUES (1, 0, 3600, 0, 'W'), (1, 1, 7200, 1, 'S')",
        "INSERT INTO mysql.time_zone_transition VALUES (1, 1585443600, 1), (1, 1603587600, 0)",
        "SET GLOBAL time_zone = 'Seasons', SESSION time_zone = 'Seasons'",
        "CREATE TABLE d.t (id INT, at TIMESTAMP NOT NULL, n INT, day DATE AS (DATE(at)) STORED, PRIMARY KEY (id, at))",
        "INSERT INTO d.t (id, at) VALUES (1, '2020-07-01 00:30'), (2, '2020-07-01 00:30'), (3, '2020-12-01 23:30')",
        // The second 02:30 of that night.
        "SET time_zone = '+01:00'",
        "INSERT INTO d.t (id, at) VALUES (0, '2020-10-25 02:30')",
        "SET time_zone = 'Seasons'",
    ];
    sql::run(&mut bench.writer, &setup).await?;
    let state = "SELECT *, UNIX_TIMESTAMP(at) FROM d.t ORDER BY id";
    let before = sql::rows(&mut bench.writer, state).await?;
    bench.branch(1, &["DELETE FROM d.t WHERE id <= 1", "UPDATE d.t SET n = 1"]).await?;
    bench.abort(1).await?;
    bench.settle_whole(1).await?;
    let after = sql::rows(&mut bench.writer, state).await?;
    ensure!(after == before, "{before:?} became {after:?}");
    Ok(())
}
