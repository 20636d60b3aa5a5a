//! Benchmarks the 22 TPC-H queries under two sharding layouts, beside one server. The data is the
//! test harness's, not that of `dbgen`, so the figures are not comparable with published results.

use crate::statements::median;
use anyhow::{Context, Result, ensure};
use mysql_async::{Conn, prelude::Queryable};
use shardline_local::settings::ServerTuning;
use shardline_tests::{
    Cluster, ClusterConfig, Server, sql,
    tpch::{self, Layout},
};
use std::{fs, path::PathBuf, time::Instant};

/// InnoDB buffer pool size per server; it holds all data at the default scale.
const CACHE_MIB: u32 = 512;
/// Target: maximum latency of any query, relative to one server.
const RATIO_MAX: f64 = 2.0;
const LAYOUTS: [Layout; 3] = [Layout::Plain, Layout::ByOrder, Layout::ByPart];

/// Options of the TPC-H benchmark
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// The scale factor
    #[arg(long, default_value_t = 0.1)]
    pub scale: f64,
    /// Number of runs of each query
    #[arg(long, default_value_t = 5)]
    pub turns: usize,
    /// Run each query once on little data, which only checks that the benchmark works
    #[arg(long)]
    pub smoke: bool,
    /// Write `tpch.md` to this directory
    #[arg(long)]
    pub results: Option<PathBuf>,
}

/// Runs the benchmark and prints a Markdown report.
///
/// # Errors
/// A server does not start, a statement fails, or the results cannot be written.
pub fn run(args: Args) -> Result<()> {
    let runtime = tokio::runtime::Runtime::new().context("starting a runtime")?;
    let markdown = runtime.block_on(measure(&args))?;
    println!("{markdown}");
    let Some(folder) = &args.results else { return Ok(()) };
    fs::create_dir_all(folder).context("creating the results directory")?;
    fs::write(folder.join("tpch.md"), markdown).context("writing tpch.md")
}

async fn measure(args: &Args) -> Result<String> {
    let (scale, turns) = if args.smoke { (0.002, 1) } else { (args.scale, args.turns) };
    ensure!(scale >= 0.002 && turns > 0, "--scale must be at least 0.002, and --turns at least 1");
    let tuning = ServerTuning { buffer_pool_mib: CACHE_MIB, ..ServerTuning::default() };
    let plain = Server::start_with(tuning.clone(), 98).await?;
    let config = ClusterConfig { shards: 3, meta: 1, proxies: 1, tuning, ..Default::default() };
    let cluster = Cluster::start(config).await?;
    let mut sessions =
        [plain.connect().await?, cluster.connect(0).await?, cluster.connect(0).await?];
    for (session, layout) in sessions.iter_mut().zip(LAYOUTS) {
        load(session, layout, scale).await?;
    }
    let mut markdown = format!(
        "# TPC-H at scale {scale}\n\nMedians on 3 shards. Bold ratios miss the target of {RATIO_MAX}x.\n\n\
         | Query | One server (ms) | Sharded by order | Sharded by part |\n|---|---|---|---|\n"
    );
    let mut totals = [0.0; 3];
    for (number, query) in (1..).zip(tpch::queries()) {
        let mut times: [Vec<f64>; 3] = Default::default();
        for _ in 0..turns {
            for (session, times) in sessions.iter_mut().zip(&mut times) {
                let began = Instant::now();
                session.query_drop(query).await.with_context(|| format!("query {number}"))?;
                times.push(began.elapsed().as_secs_f64() * 1e3);
            }
        }
        let medians = times.map(median);
        totals.iter_mut().zip(medians).for_each(|(total, ms)| *total += ms);
        markdown += &row(&number.to_string(), medians);
    }
    Ok(markdown + &row("All", totals))
}

async fn load(session: &mut Conn, layout: Layout, scale: f64) -> Result<()> {
    let database = format!("tpch_{layout:?}").to_lowercase();
    sql::run(session, &[format!("CREATE DATABASE {database}"), format!("USE {database}")]).await?;
    sql::run(session, &tpch::create(layout, scale)).await?;
    for insert in tpch::fill(scale) {
        sql::run(session, &[insert]).await?;
    }
    let tables: Vec<String> = session.query("SHOW TABLES").await?;
    sql::run(session, &[format!("ANALYZE TABLE {}", tables.join(","))]).await
}

fn row(name: &str, [plain, by_order, by_part]: [f64; 3]) -> String {
    let [by_order, by_part] =
        [by_order / plain, by_part / plain].map(|ratio| match ratio <= RATIO_MAX {
            true => format!("{ratio:.1}x"),
            false => format!("**{ratio:.1}x**"),
        });
    format!("| {name} | {plain:.0} | {by_order} | {by_part} |\n")
}
