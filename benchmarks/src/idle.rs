//! Measures proxy memory with thousands of idle connections, and with one client that reads a large
//! result slowly.

mod report;
mod slow_reader;

use crate::{
    macro_run::machine::Machine,
    peers::{
        data::{Sizes, TableSet},
        fixture::PeerFixture,
        target::Target,
        usage,
    },
};
use anyhow::{Context, Result, ensure};
use mysql_async::{Conn, OptsBuilder, prelude::Queryable};
use report::{MemoryResult, Report};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use shardline_tests::sql;
use std::{path::PathBuf, process::ExitCode, time::Duration};

/// Connections opened and closed before measuring, to fill pools and caches.
const WARM_UP_CONNECTIONS: u32 = 200;
/// Idle time before the proxy's memory usage is sampled.
const REST: Duration = Duration::from_secs(2);
/// File descriptors needed in addition to those of the connections.
const OTHER_FILES: u64 = 500;
/// Exit code when a result exceeds its limit.
const LIMIT_MISSED: u8 = 2;

/// Options of the idle memory benchmark
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Number of idle connections
    #[arg(long, default_value_t = 10_000, value_name = "N", value_parser = clap::value_parser!(u32).range(100..=50_000))]
    pub connections: u32,
    /// Size of the large result, in MiB
    #[arg(long, default_value_t = 1_024, value_name = "MIB", value_parser = clap::value_parser!(u64).range(16..=16_384))]
    pub result_mib: u64,
    /// Read rate of the large result, in MiB/s
    #[arg(long, default_value_t = 50, value_name = "MIB", value_parser = clap::value_parser!(u64).range(1..=1_000))]
    pub rate_mib: u64,
    /// Clusters to measure: shardline-1, shardline-1-unix, shardline-3
    #[arg(long, value_delimiter = ',', value_name = "NAMES", default_values = ["shardline-1", "shardline-3"])]
    pub targets: Vec<String>,
    /// Number of rows per table
    #[arg(long, default_value_t = 100_000, value_name = "ROWS", value_parser = clap::value_parser!(u32).range(1_000..=10_000_000))]
    pub table_rows: u32,
    /// Run a short test with few connections and a small result
    #[arg(long)]
    pub smoke: bool,
    /// Check the results against their limits; exit with status 2 if one is exceeded
    #[arg(long)]
    pub check: bool,
    /// Write idle.md and idle.json to this directory [default: write no files]
    #[arg(long, value_name = "DIR")]
    pub results: Option<PathBuf>,
}

impl Args {
    fn shortened(self) -> Self {
        if !self.smoke {
            return self;
        }
        Self { connections: 500, result_mib: 64, table_rows: 10_000, ..self }
    }
}

/// Runs the benchmark and prints the report.
///
/// # Errors
/// A process does not start, or a client fails.
pub fn run(args: Args) -> Result<ExitCode> {
    let args = args.shortened();
    raise_file_limit(u64::from(args.connections) + OTHER_FILES)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let report = runtime.context("starting a runtime")?.block_on(measure(&args))?;
    println!("{}", report.markdown());
    if let Some(folder) = &args.results {
        report.write(folder)?;
    }
    if !args.check {
        return Ok(ExitCode::SUCCESS);
    }
    let lines = report.check();
    lines.iter().for_each(|(_, line)| println!("{line}"));
    let missed = lines.iter().any(|(holds, _)| !holds);
    Ok(if missed { ExitCode::from(LIMIT_MISSED) } else { ExitCode::SUCCESS })
}

/// Raises the open files limit of this process, which its children inherit.
fn raise_file_limit(needed: u64) -> Result<()> {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    ensure!(
        maximum.is_none_or(|maximum| maximum >= needed),
        "the benchmark needs {needed} open files, but the limit is {maximum:?}: raise the hard \
         limit (ulimit -Hn)"
    );
    let current = maximum.or(Some(needed));
    setrlimit(Resource::Nofile, Rlimit { current, maximum }).context("raising the open files limit")
}

async fn measure(args: &Args) -> Result<Report> {
    let machine = Machine::ask()?;
    let mut bed = PeerFixture::start(&args.targets).await?;
    let sizes = Sizes { table: args.table_rows, scatter: 0 };
    bed.load(TableSet::Sbtest, sizes).await?;
    let mut figures = Vec::new();
    for place in 0..bed.targets.len() {
        let name = bed.targets[place].name.clone();
        // Restart the proxy for each measurement; otherwise it would reuse memory freed by the
        // previous one.
        bed.restart_proxy(&name).await?;
        let slow = slow_reader::measure(args, &bed.targets[place])
            .await
            .with_context(|| format!("measuring a slow reader on {name}"))?;
        eprintln!("{name}: {slow:?}");
        bed.restart_proxy(&name).await?;
        let (before, after) = idle_connections(args, &bed.targets[place])
            .await
            .with_context(|| format!("measuring idle connections on {name}"))?;
        eprintln!("{name}: {} connections, {before} KiB -> {after} KiB", args.connections);
        figures.push(MemoryResult {
            target: name,
            connections: args.connections,
            before_kib: before,
            after_kib: after,
            slow,
        });
    }
    Ok(Report { machine, figures })
}

/// Returns the proxy's resident memory in KiB before and after opening the connections.
async fn idle_connections(args: &Args, target: &Target) -> Result<(u64, u64)> {
    let pid = target.proxy_pid()?;
    drop(connect_all(args, target, WARM_UP_CONNECTIONS).await?);
    tokio::time::sleep(REST).await;
    let before = usage::resident_kib(pid)?;
    let mut idle = connect_all(args, target, args.connections).await?;
    tokio::time::sleep(REST).await;
    let after = usage::resident_kib(pid)?;
    // Check that a sample of the connections still works.
    for conn in idle.iter_mut().step_by(100) {
        point_select(conn, 1).await?;
    }
    Ok((before, after))
}

/// Opens connections, each of which reads one row.
async fn connect_all(args: &Args, target: &Target, count: u32) -> Result<Vec<Conn>> {
    let options = OptsBuilder::from_opts(target.options()).db_name(Some(target.database.clone()));
    let mut conns = Vec::with_capacity(count as usize);
    for number in 0..count {
        let mut conn = sql::connect(options.clone()).await?;
        point_select(&mut conn, 1 + number % args.table_rows).await?;
        conns.push(conn);
    }
    Ok(conns)
}

async fn point_select(conn: &mut Conn, id: u32) -> Result<()> {
    let text: Option<String> =
        conn.query_first(format!("SELECT c FROM sbtest1 WHERE id={id}")).await?;
    ensure!(text.is_some(), "row {id} is missing");
    Ok(())
}
