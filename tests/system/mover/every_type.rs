//! Moves every column type, including values that strict mode rejects, generated and invisible
//! columns, and a case-insensitive primary key.

use crate::mover::{
    bench::{BIGINT, Bench, Case, PATIENCE},
    content,
    random::Random,
    table::Table,
};
use anyhow::{Context, Result, ensure};
use mysql_async::prelude::Queryable;
use shardline_binlog::Family;
use shardline_model::placement::Units;
use shardline_rebalancer::{Direction, verify::DifferenceKind};
use shardline_tests::sql;

const SESSION: &str = "SET SESSION sql_mode = 'ALLOW_INVALID_DATES,NO_AUTO_VALUE_ON_ZERO'";

/// `is_bulk` is whether the copy is expected to use bulk execution.
async fn every_type(family: Family, options: &[&str], is_bulk: bool) -> Result<()> {
    let bench = Bench::of(family, options).await?;
    let (mut source, mut target) = bench.connect().await?;
    let mut random = Random::new(42);
    let mut table = Table::create(&mut source, family).await?;
    Table::create(&mut target, family).await?;
    source.query_drop(SESSION).await?;
    for _ in 0..40 {
        source.query_drop(table.insert(&mut random, 10)).await?;
    }
    if family == Family::Mysql {
        // A copy has a JSON's text alone; its parts' own types come by the stream.
        source.query_drop("UPDATE d.t SET jt = NULL").await?;
    }
    let case = Case {
        tables: vec![("t", "id")],
        key_type: BIGINT,
        units: Units::Slots(std::iter::once(0..9_000).collect()),
    };
    let mut mover = bench.mover(&case, "types", "driver")?;
    mover.prepare().await?;
    mover.start(Direction::Forward).await?;
    mover.copied().await?;
    mover.drain(PATIENCE).await?;
    content::same(&bench, &case).await.context("after the copy")?;
    let executions = sql::rows(&mut target, "SHOW GLOBAL STATUS LIKE 'Com_stmt_execute'").await?;
    ensure!((executions[0][1] != "0") == is_bulk, "{executions:?}");
    for _ in 0..150 {
        let change = table.change(&mut random);
        match source.query_drop(&change).await {
            // The unique value is another row's.
            Err(error) if sql::error_number(&error) == Some(1062) => {}
            done => done.with_context(|| change)?,
        }
    }
    mover.drain(PATIENCE).await?;
    let rows = content::same(&bench, &case).await.context("after the stream")?;
    ensure!(rows > 100, "{rows} rows");
    let verified = mover.verify().await?;
    ensure!(verified.differences.is_empty() && verified.rows == rows as u64, "{verified:#?}");
    // One byte, behind everybody's back.
    let inside = content::inside(&case, "id");
    let row = format!("SELECT id, k FROM d.t WHERE {inside} AND LENGTH(b) > 3 ORDER BY id LIMIT 1");
    let row = sql::rows(&mut target, &row).await?.pop().context("a row")?;
    let change = format!(
        "UPDATE d.t SET b = INSERT(b, 2, 1, CHAR(ASCII(SUBSTRING(b, 2, 1)) ^ 1)) WHERE id = {} AND {inside} AND LENGTH(b) > 3 LIMIT 1",
        row[0]
    );
    target.query_drop(SESSION).await?;
    target.query_drop(change).await?;
    let verified = mover.verify().await?;
    ensure!(verified.differences.len() == 1, "{verified:#?}");
    let found = &verified.differences[0];
    ensure!(found.table == "d.t" && found.kind == DifferenceKind::Changed, "{found:?}");
    ensure!(found.key.contains(&format!("id={}", row[0])), "{found:?} for {row:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn on_mariadb() -> Result<()> {
    every_type(Family::Mariadb, &[], true).await
}

#[tokio::test(flavor = "multi_thread")]
async fn without_prepared_statements() -> Result<()> {
    every_type(Family::Mariadb, &["--max-prepared-stmt-count=0"], false).await
}

#[tokio::test(flavor = "multi_thread")]
async fn on_mysql() -> Result<()> {
    every_type(Family::Mysql, &[], false).await
}
