//! Measures what a rebalance onto a new shard takes, with one large table and many small ones.

use super::{fixture::MoveFixture, report::publish};
use crate::peers::usage::resident_peak_kib;
use anyhow::{Context, Result};
use shardline_tests::sql;
use std::{path::PathBuf, time::Instant};

/// Options of the cluster growth benchmark
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Number of rows in the large table
    #[arg(long, default_value_t = 20_000_000)]
    pub rows: u32,
    /// Number of small tables, of 8 rows each
    #[arg(long, default_value_t = 2_000)]
    pub tables: u32,
    /// Use little data, which only checks that the benchmark works
    #[arg(long)]
    pub smoke: bool,
    /// Write `growth.md` to this directory
    #[arg(long)]
    pub results: Option<PathBuf>,
}

/// Runs the benchmark and prints a Markdown report.
///
/// # Errors
/// A server does not start, the job fails, or rows are missing afterwards.
pub fn run(args: Args) -> Result<()> {
    let (rows, tables) = if args.smoke { (2_000, 5) } else { (args.rows, args.tables) };
    let runtime = tokio::runtime::Runtime::new().context("starting a runtime")?;
    publish(&runtime.block_on(measure(rows, tables))?, args.results.as_deref(), "growth.md")
}

async fn measure(rows: u32, tables: u32) -> Result<String> {
    let mut fixture = MoveFixture::start(rows).await?;
    let mut client = fixture.cluster.connect(0).await?;
    for number in 0..tables {
        let create = format!("CREATE TABLE b.t{number} (id INT PRIMARY KEY) SHARD BY HASH (id)");
        let fill = format!("INSERT INTO b.t{number} VALUES (1),(2),(3),(4),(5),(6),(7),(8)");
        sql::run(&mut client, &[create, fill]).await?;
    }
    let new = fixture.add_shard().await?;
    let mut servers = Vec::new();
    for server in fixture.cluster.shards.iter().chain([&new]) {
        let mut server = server.connect().await?;
        sql::run(&mut server, &["FLUSH STATUS"]).await?;
        servers.push((peak_connections(&mut server).await?, server));
    }
    let begun = Instant::now();
    let start = "CALL shardline.rebalance_start('all', 'until=finished')";
    let id =
        sql::rows(&mut client, start).await?.concat().into_iter().next().context("no job id")?;
    let job = fixture.reaches(&id, &["finished"]).await?;
    let (seconds, mut extra) = (begun.elapsed().as_secs_f64(), 0);
    for (before, server) in &mut servers {
        extra = extra.max(peak_connections(server).await?.saturating_sub(*before));
    }
    let memory_mib = resident_peak_kib(fixture.cluster.proxies[0].process.pid()?)? / 1_024;
    fixture.check_totals(0).await?;
    Ok(format!(
        "# Growing from 2 shards to 3\n\nOne table of {rows} rows, and {tables} tables of 8 rows.\n\n\
         | Metric | Measured | Target |\n|---|---|---|\n| Rows moved | {} | |\n\
         | Duration, with verification and purge (s) | {seconds:.0} | |\n\
         | Extra connections on one server | {extra} | at most 32 |\n\
         | Peak memory of the proxy (MiB) | {memory_mib} | under 512 |\n",
        job.rows
    ))
}

async fn peak_connections(server: &mut mysql_async::Conn) -> Result<u64> {
    let row = sql::rows(server, "SHOW GLOBAL STATUS LIKE 'Max_used_connections'").await?.concat();
    Ok(row.last().context("no Max_used_connections")?.parse()?)
}
