//! No generated statement makes one of our SQL parsers, or the planner, panic or overflow its stack.
//!
//! `SHARDLINE_SEED` repeats a run. `SHARDLINE_FUZZ_SECONDS` keeps it going for that long, and
//! `SHARDLINE_FUZZ_TRACE=1` prints each statement first, which finds one that aborts the process or
//! exhausts its memory.

mod grammar;

use anyhow::{Result, ensure};
use grammar::Grammar;
use shardline_model::catalog::Catalog;
use shardline_router::{
    STACK_BYTES,
    definer::Clauses,
    expand::{self, InlineContext},
    lexer::SqlMode,
    privileges, procedure,
    router::{Router, RouterConfig, Scratch},
    rule,
    sequence_values::SequenceCalls,
    template::{BindInput, SessionValues},
    view::SessionView,
};
use shardline_tests::{
    Cluster, ClusterConfig,
    random::{Random, number},
    sql,
};
use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::{Duration, Instant},
};

const STATEMENTS: u64 = 2_000;
/// A statement that takes longer is printed.
const SLOW: Duration = Duration::from_secs(2);
const COLUMNS: &str = "(id INT PRIMARY KEY, k INT NOT NULL, s VARCHAR(9), at DATE)";

#[tokio::test(flavor = "multi_thread")]
async fn no_statement_crashes_a_parser() -> Result<()> {
    let catalog = catalog().await?;
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES).spawn(move || run(&catalog));
    let crashes = thread?.join().expect("panics are caught");
    ensure!(crashes.is_empty(), "{}", crashes.join("\n"));
    Ok(())
}

/// The catalog of a real cluster with every kind of table.
async fn catalog() -> Result<Arc<Catalog>> {
    let config = ClusterConfig { shards: 2, meta: 1, proxies: 1, ..Default::default() };
    let cluster = Cluster::start(config).await?;
    let schema = [
        "CREATE DATABASE d".to_owned(),
        "USE d".to_owned(),
        format!("CREATE TABLE a {COLUMNS} SHARD BY HASH (id)"),
        "CREATE TABLE b (id INT AUTO_INCREMENT PRIMARY KEY, k INT NOT NULL, s VARCHAR(9) UNIQUE, \
         at DATE) SHARD BY HASH (id)"
            .to_owned(),
        format!(
            "CREATE TABLE r {COLUMNS} SHARD BY RANGE (id) (VALUES LESS THAN (2) ON s1, \
             VALUES LESS THAN MAXVALUE ON s2)"
        ),
        format!("CREATE TABLE bc {COLUMNS} BROADCAST"),
        format!("CREATE TABLE one {COLUMNS}"),
        "CREATE VIEW v AS SELECT a.* FROM a JOIN b USING (k)".to_owned(),
        "CREATE FUNCTION f(n INT) RETURNS INT READS SQL DATA RETURN (SELECT k FROM a WHERE id = n)"
            .to_owned(),
    ];
    sql::run(&mut cluster.connect(0).await?, &schema).await?;
    cluster.catalog().await
}

/// Returns the statements that caused a panic.
fn run(catalog: &Arc<Catalog>) -> Vec<String> {
    let seed = number("SHARDLINE_SEED", 1);
    let end = Instant::now() + Duration::from_secs(number("SHARDLINE_FUZZ_SECONDS", 0));
    let (grammar, router) = (Grammar::read(), Router::new(RouterConfig::default()));
    let (mut crashes, mut count, mut planned) = (Vec::new(), 0, 0);
    let mut slowest = (Duration::ZERO, String::new());
    while (count < STATEMENTS || Instant::now() < end) && crashes.len() < 20 {
        let sql = grammar.statement(&mut Random::part(seed, count));
        let start = String::from_utf8_lossy(&sql[..sql.len().min(400)]);
        let shown = format!("statement {count} ({} bytes): {start}", sql.len());
        if number("SHARDLINE_FUZZ_TRACE", 0) > 0 {
            eprintln!("{shown}");
        }
        let started = Instant::now();
        match catch_unwind(AssertUnwindSafe(|| parse(&sql, &router, catalog))) {
            Ok(is_planned) => planned += u64::from(is_planned),
            Err(_) => crashes.push(shown.clone()),
        }
        if started.elapsed() > SLOW {
            println!("{:.1?} for {shown}", started.elapsed());
        }
        slowest = slowest.max((started.elapsed(), shown));
        count += 1;
    }
    println!("seed {seed}: {count} statements, {planned} planned; slowest: {slowest:?}");
    assert!(planned * 4 > count, "most statements are refused before they reach the planner");
    crashes
}

/// Gives a statement to every parser, and returns whether it has a plan.
fn parse(sql: &[u8], router: &Router, catalog: &Arc<Catalog>) -> bool {
    let mode = SqlMode::default();
    let view = SessionView { database: Some("d"), ..SessionView::default() };
    _ = privileges::required_privileges(sql, &view, catalog);
    _ = expand::inline_views(
        sql,
        &InlineContext {
            database: view.database,
            mode,
            utf8: true,
            catalog,
            collations: &Default::default(),
        },
    );
    _ = procedure::read(sql, mode);
    _ = procedure::read_call(sql, mode);
    _ = rule::parse(&String::from_utf8_lossy(sql));
    _ = Clauses::of(sql, mode);
    _ = SequenceCalls::of(sql, mode).map(|numbers| numbers.query());
    let mut scratch = Scratch::new();
    let Ok(template) = router.prepare(sql, &view, catalog, &mut scratch) else { return false };
    let session = &SessionValues::default();
    let literals = scratch.literals();
    let input = BindInput { sql, literals, params: None, session, catalog, ids: None };
    template.bind(&input).is_ok()
}
