//! A statement that one server computes from fetched rows sees each table whole, and in one state.

use super::{Bank, KEYS, TOTAL};
use anyhow::{Result, ensure};
use mysql_async::prelude::Queryable;
use shardline_tests::{server::programs, sql};
use std::sync::atomic::{AtomicBool, Ordering};

/// Runs `queries` for as long as `changes` run. Each must return `expected`, or fail with `allowed`.
async fn read_during(
    bank: &Bank,
    changes: &[String],
    queries: &[&str],
    expected: i64,
    allowed: Option<u16>,
) -> Result<()> {
    let is_done = AtomicBool::new(false);
    let write = async {
        let done = sql::run(&mut bank.cluster.connect(1).await?, changes).await;
        is_done.store(true, Ordering::Relaxed);
        done
    };
    let read = async {
        let mut reader = bank.cluster.connect(0).await?;
        for query in queries.iter().cycle().take_while(|_| !is_done.load(Ordering::Relaxed)) {
            match reader.query_first::<i64, _>(*query).await {
                Ok(value) => ensure!(value == Some(expected), "{query}: {value:?}"),
                Err(error) => ensure!(
                    allowed.is_some() && sql::error_number(&error) == allowed,
                    "{query}: {error}"
                ),
            }
        }
        Ok(())
    };
    tokio::try_join!(write, read).map(drop)
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_single_table_is_not_ahead_of_a_sharded_one() -> Result<()> {
        let bank = Bank::start(&programs()?).await?;
        let setup = [
            "CREATE TABLE d.total (id INT PRIMARY KEY, v BIGINT)",
            &format!("INSERT INTO d.total VALUES (1, {TOTAL})"),
            "CREATE VIEW d.summed AS SELECT SUM(v) AS s FROM d.t",
            "CREATE FUNCTION d.booked() RETURNS BIGINT READS SQL DATA RETURN (SELECT v FROM d.total)",
        ];
        sql::run(&mut bank.cluster.connect(0).await?, &setup).await?;

        let deposits = (0..600).flat_map(|n| {
            let deposit = format!("UPDATE d.t SET v = v + 1 WHERE id = {}", n % KEYS);
            ["BEGIN", &deposit, "UPDATE d.total SET v = v + 1", "COMMIT"].map(str::to_owned)
        });
        let queries = [
            "SELECT (SELECT SUM(v) FROM d.t) - v FROM d.total",
            "SELECT s - v FROM d.summed, d.total",
            "SELECT SUM(v) - d.booked() FROM d.t",
        ];
        read_during(&bank, &Vec::from_iter(deposits), &queries, 0, None).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_function_reads_all_shards_of_a_table_that_has_just_appeared() -> Result<()> {
        const NO_SUCH_TABLE: u16 = 1146;
        let bank = Bank::start(&programs()?).await?;
        let view = "CREATE VIEW d.v AS SELECT COUNT(*) AS n FROM d.t";
        let setup = [
            view,
            "CREATE FUNCTION d.of_view() RETURNS INT READS SQL DATA RETURN (SELECT n FROM d.v)",
            "CREATE FUNCTION d.of_table() RETURNS INT READS SQL DATA RETURN (SELECT COUNT(*) FROM d.t)",
        ];
        sql::run(&mut bank.cluster.connect(0).await?, &setup).await?;

        for (changes, query) in [
            (["DROP VIEW d.v", view], "SELECT d.of_view()"),
            (["RENAME TABLE d.t TO d.u", "RENAME TABLE d.u TO d.t"], "SELECT d.of_table()"),
        ] {
            let changes = Vec::from_iter(changes.repeat(10).into_iter().map(str::to_owned));
            read_during(&bank, &changes, &[query], KEYS, Some(NO_SUCH_TABLE)).await?;
        }
        Ok(())
    }
}
