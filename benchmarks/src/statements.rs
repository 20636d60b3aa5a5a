//! Benchmarks small statements on two table sizes, beside one server. A statement's latency should
//! not grow with its tables. The four runs of a case take turns, so that their ratios are meaningful
//! on a shared machine.

mod cases;
mod report;

use anyhow::{Context, Result, ensure};
use cases::Case;
use mysql_async::{Conn, prelude::Queryable};
use report::Line;
use shardline_local::settings::ServerTuning;
use shardline_tests::{Cluster, ClusterConfig, Server, sql};
use std::{
    fs,
    path::PathBuf,
    time::{Duration, Instant},
};

/// How many times larger the second database is.
const GROWTH: u64 = 10;
/// InnoDB buffer pool size per server; it holds both databases.
const CACHE_MIB: u32 = 512;
/// How long a case runs in one turn.
const TURN: Duration = Duration::from_millis(80);
/// The size of the UPDATE whose memory is measured, and the target for that.
const LARGE_UPDATE_ROWS: u64 = 1_000_000;
const LARGE_UPDATE_MIB_MAX: u64 = 512;

/// Options of the statement cost benchmark
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Rows per table in the smaller database
    #[arg(long, default_value_t = 30_000)]
    pub rows: u64,
    /// Number of rounds
    #[arg(long, default_value_t = 9)]
    pub turns: usize,
    /// Measure only the cases whose name contains this text
    #[arg(long)]
    pub only: Option<String>,
    /// Run one round on small tables, which only checks that the benchmark works
    #[arg(long)]
    pub smoke: bool,
    /// Write `statements.md` and `statements.json` to this directory
    #[arg(long)]
    pub results: Option<PathBuf>,
}

/// Runs the benchmark and prints a Markdown report.
///
/// # Errors
/// A server does not start, a statement fails, or the results cannot be written.
pub fn run(args: Args) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.context("starting a runtime")?;
    let lines = runtime.block_on(measure(&args))?;
    let rows = if args.smoke { 5_000 } else { LARGE_UPDATE_ROWS };
    let mut markdown = report::markdown(&lines);
    if args.only.is_none() {
        markdown += &runtime.block_on(measure_large_update(rows))?;
    }
    println!("{markdown}");
    let Some(folder) = &args.results else { return Ok(()) };
    fs::create_dir_all(folder).context("creating the results directory")?;
    let json = serde_json::to_string_pretty(&lines)? + "\n";
    [("statements.json", json), ("statements.md", markdown)].into_iter().try_for_each(
        |(name, text)| {
            fs::write(folder.join(name), text).with_context(|| format!("writing {name}"))
        },
    )
}

async fn measure(args: &Args) -> Result<Vec<Line>> {
    let (rows, turns) = if args.smoke { (1_000, 1) } else { (args.rows, args.turns) };
    ensure!(rows >= 1_000 && turns > 0, "--rows must be at least 1000, and --turns at least 1");
    let tuning = ServerTuning { buffer_pool_mib: CACHE_MIB, ..ServerTuning::default() };
    let plain = Server::start_with(tuning.clone(), 98).await?;
    let config = ClusterConfig { shards: 3, meta: 1, proxies: 1, tuning, ..Default::default() };
    let cluster = Cluster::start(config).await?;
    let mut sessions = [
        cluster.connect(0).await?,
        cluster.connect(0).await?,
        plain.connect().await?,
        plain.connect().await?,
    ];
    for (session, rows) in sessions.iter_mut().zip([rows, rows * GROWTH].into_iter().cycle()) {
        for statement in cases::database(rows) {
            sql::run(session, &[statement]).await?;
        }
    }
    let (mut lines, mut fresh) = (Vec::new(), rows * GROWTH);
    let only = args.only.as_deref().unwrap_or_default();
    for case in cases::ALL.iter().filter(|it| it.name.contains(only)) {
        let mut times: [Vec<f64>; 4] = Default::default();
        for _ in 0..turns {
            for (session, times) in sessions.iter_mut().zip(&mut times) {
                times.push(turn(session, case, &mut fresh).await?);
            }
        }
        let round_trips = round_trips(&mut sessions[1], case, &mut fresh).await?;
        lines.push(Line::new(case, times.map(median), round_trips));
    }
    Ok(lines)
}

/// Reports the proxy's peak memory after an UPDATE of many rows with an audit trigger.
async fn measure_large_update(rows: u64) -> Result<String> {
    let config = ClusterConfig { shards: 3, meta: 1, proxies: 1, ..Default::default() };
    let cluster = Cluster::start(config).await?;
    let mut session = cluster.connect(0).await?;
    for statement in ["CREATE DATABASE d".to_owned(), "USE d".to_owned()]
        .into_iter()
        .chain(cases::audited_table(rows))
    {
        sql::run(&mut session, &[statement]).await?;
    }

    let begun = Instant::now();
    sql::run(&mut session, &["UPDATE audited SET bal = bal + 1"]).await?;
    let seconds = begun.elapsed().as_secs_f64();
    let peak_mib = cluster.proxies[0].process.resident_max_kib()? >> 10;
    let audited = sql::value(&mut session, "SELECT SUM(amount) FROM history").await?;
    ensure!(audited == rows.to_string(), "the trigger recorded {audited} of {rows} changes");
    Ok(format!(
        "\nAn UPDATE of {rows} rows with an audit trigger takes {seconds:.1} s. The proxy's peak memory is \
         {peak_mib} MiB (target: {LARGE_UPDATE_MIB_MAX} MiB).\n"
    ))
}

/// Returns the case's median latency in milliseconds.
async fn turn(session: &mut Conn, case: &Case, fresh: &mut u64) -> Result<f64> {
    let (began, mut times) = (Instant::now(), Vec::new());
    while times.is_empty() || began.elapsed() < TURN {
        let (statements, sent) = (case.statements(fresh), Instant::now());
        sql::run(session, &statements).await?;
        times.push(sent.elapsed().as_secs_f64() * 1e3);
    }
    Ok(median(times))
}

/// Returns the round trips to servers, if the case is one statement that can be analyzed.
async fn round_trips(session: &mut Conn, case: &Case, fresh: &mut u64) -> Result<Option<u64>> {
    let mut counts = Vec::new();
    for _ in 0..5 {
        let [statement] = &case.statements(fresh)[..] else { return Ok(None) };
        if statement.starts_with("CALL") {
            return Ok(None);
        }
        let steps: Vec<(String, u64, u64, u64, u64)> =
            session.query(format!("EXPLAIN ANALYZE SHARDING {statement}")).await?;
        counts.push(steps.last().context("no steps")?.3 as f64);
    }
    Ok(Some(median(counts) as u64))
}

pub(crate) fn median(mut figures: Vec<f64>) -> f64 {
    figures.sort_by(f64::total_cmp);
    figures[(figures.len() - 1) / 2].midpoint(figures[figures.len() / 2])
}
