//! Differential tests: the same SQL must give the same rows, columns, counts and errors on a single
//! server and through Shardline.
//!
//! - `SHARDLINE_SEED` repeats a run, and `SHARDLINE_STATEMENTS` sets its length.
//! - `SHARDLINE_ORACLE_CASES` sets the number of cases for the cost and lock oracles.
//! - `SHARDLINE_FIRST_SCHEMA` skips to a schema of the test of foreign keys and triggers.
//! - `SHARDLINE_COMPARE` sets the number of writes between comparisons of all tables.
//! - `SHARDLINE_CASES` selects case files, such as `write,views,write`.
//! - `SHARDLINE_EVERY=1` runs all statements of the servers' own tests instead of one in four.
//! - `SHARDLINE_LIMITED=1` runs the case files without global privileges.
//! - `SHARDLINE_SHOWN` sets how many differences are shown.
//! - `SHARDLINE_DUMP` names a file for the SQL of the tables.

mod value;

mod answer;
mod compare;
mod pair;

mod table;

mod across;
mod change;
mod expression;
mod query;
mod select;
mod small;

mod cases;
mod collations;
mod constraints;
mod corpus;
mod cost;
mod ids;
mod locks;
mod privileges;
mod reads;
mod refused;
mod tpch;
mod writes;

use anyhow::{Result, ensure};
use shardline_tests::random::{self, Random, number};

/// Default number of statements that a run generates.
const STATEMENTS: usize = 1_000;
/// Number of rows in each table.
const ROWS: i64 = 60;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_server_and_three_shards_answer_alike() -> Result<()> {
    generated(3).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_server_and_one_shard_answer_alike() -> Result<()> {
    generated(1).await
}

/// Runs random statements on random tables.
async fn generated(shards: usize) -> Result<()> {
    let seed = number("SHARDLINE_SEED", 1);
    let count = usize::try_from(number("SHARDLINE_STATEMENTS", STATEMENTS as u64))?;
    let bench = pair::Bench::start(shards).await?;
    let mut random = Random::part(seed, 1);
    let tables = table::tables(&mut random);
    let mut pair = bench.pair().await?;
    let mut dump = String::new();
    for table in &tables {
        dump += &format!("{};\n", bench.placed(table.create(true)));
        shardline_tests::sql::run(&mut pair.plain, &[&table.create(false)]).await?;
        shardline_tests::sql::run(&mut pair.sharded, &[&bench.placed(table.create(true))]).await?;
        for insert in table.fill(&mut random, ROWS) {
            pair.set(&insert).await?;
            dump += &format!("{insert};\n");
        }
    }
    pair.close().await?;
    if let Some(path) = std::env::var_os("SHARDLINE_DUMP") {
        std::fs::write(path, dump)?;
    }
    // Hand-written cases name shards.
    let mut seen = if shards > 1 { cases::run(&bench).await? } else { pair::Seen::default() };
    if count == 0 {
        return judge("cases", &seen);
    }
    seen.add(reads::run(&bench, seed, count, &tables).await?);
    seen.add(writes::run(&bench, seed, count / 3, &tables).await?);
    seen.add(ids::run(&bench, seed, count / 10).await?);
    if shards > 1 {
        bench.check_itself(&mut seen).await?;
    }
    let names: Vec<&str> = tables.iter().map(|table| table.name.as_str()).collect();
    writes::places(&bench, &names).await?;
    judge(&format!("seed {seed}, {shards} shards"), &seen)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_one_server_denies_is_denied() -> Result<()> {
    let count = usize::try_from(number("SHARDLINE_STATEMENTS", STATEMENTS as u64))?;
    privileges::run(&pair::Bench::start(2).await?, number("SHARDLINE_SEED", 1), count).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn small_statements_cost_what_they_touch() -> Result<()> {
    let (seed, count) = (number("SHARDLINE_SEED", 1), number("SHARDLINE_ORACLE_CASES", 200));
    judge("cost", &cost::run(&pair::Bench::start(3).await?, seed, count).await?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn small_statements_lock_what_they_touch() -> Result<()> {
    let (seed, count) = (number("SHARDLINE_SEED", 1), number("SHARDLINE_ORACLE_CASES", 200));
    judge("locks", &locks::run(&pair::Bench::start(3).await?, seed, count).await?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_of_every_collation_compare_alike() -> Result<()> {
    judge("collations", &collations::run(&pair::Bench::start(3).await?).await?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_write_changes_no_table() -> Result<()> {
    judge("refusals", &refused::run(&pair::Bench::start(3).await?).await?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reports_over_everything_answer_alike() -> Result<()> {
    let bench = pair::Bench::start(3).await?;
    judge("TPC-H", &tpch::run(&bench).await?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_servers_own_tests_answer_alike() -> Result<()> {
    let bench = pair::Bench::start(3).await?;
    let mut seen = corpus::run(&bench).await?;
    corpus::refusals::accept_known(&mut seen)?;
    judge("the servers' own tests", &seen)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_statement_of_the_servers_own_tests_is_misread() -> Result<()> {
    let bench = pair::Bench::start(3).await?;
    let every = usize::try_from(number("SHARDLINE_EVERY", 4).max(1))?;
    judge("queries of all files", &corpus::queries::run(&bench, every).await?)
}

/// Prints the statistics, and fails if any statement was rejected or differed.
fn judge(what: &str, seen: &pair::Seen) -> Result<()> {
    let shown = usize::try_from(number("SHARDLINE_SHOWN", 80))?;
    for text in seen.differences.iter().take(shown) {
        eprintln!("DIFFERENT {text}");
    }
    for text in seen.refusals.iter().take(20) {
        eprintln!("REFUSED {text}");
    }
    eprintln!(
        "{what}: {} statements, {} rows, {} errors, {} refusals, {} differences",
        seen.statements,
        seen.rows,
        seen.errors,
        seen.refusals.len(),
        seen.differences.len()
    );
    ensure!(seen.differences.is_empty() && seen.refusals.is_empty(), "{what}: see above");
    Ok(())
}
