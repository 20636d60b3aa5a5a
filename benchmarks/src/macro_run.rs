//! The macro benchmark: runs the same sysbench scripts against every target, interleaved.

pub mod histogram;
pub mod limits;
pub mod machine;
pub mod output;
pub mod plot;
pub mod report;
pub mod results;
pub mod sysbench;
pub mod workload;

use crate::peers::{
    data::{Sizes, TableSet},
    external::ExternalPeer,
    fixture::{DEFAULT_TARGETS, PeerFixture},
    target::Target,
    usage,
};
use anyhow::{Context, Result, ensure};
use machine::Machine;
use results::{Cell, Record, Results};
use std::{
    collections::BTreeSet,
    path::PathBuf,
    process::ExitCode,
    time::{Duration, Instant},
};
use sysbench::{Outcome, Run};
use workload::{Scripts, Workload};

/// Rows in the table that the full-scan workloads read.
const SCATTER_ROWS: u32 = 300_000;
/// Maximum wait for the servers to finish background work from the previous run.
const SETTLE_MAX: Duration = Duration::from_secs(2);
/// Polling interval of that wait.
const SETTLE_STEP: Duration = Duration::from_millis(100);
/// While a cell's spread is wider, its workload is repeated, up to twice as often as requested.
const SPREAD_MAX: f64 = 0.1;
/// Exit code when a result misses its limit.
const LIMIT_MISSED: u8 = 2;
/// Workloads and table sizes of `--smoke`.
const SMOKE_WORKLOADS: &[&str] = &["point-prepared", "keyed-rw-text", "insert", "scatter-count"];
const SMOKE_TABLE_ROWS: u32 = 10_000;
const SMOKE_SCATTER_ROWS: u32 = 30_000;

/// Options of the macro benchmark
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Workloads to run, by name or name prefix [default: all]
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    pub workloads: Vec<String>,
    /// Numbers of concurrent clients [default: depends on the workload]
    #[arg(long, value_delimiter = ',', value_name = "NUMBERS", value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub clients: Vec<u32>,
    /// Targets to measure
    #[arg(long, value_delimiter = ',', value_name = "NAMES", default_values = DEFAULT_TARGETS)]
    pub targets: Vec<String>,
    /// Add a running target, as name=host:port; tables are created in its database shardline_bench
    #[arg(long, value_name = "PEER")]
    pub peer: Vec<ExternalPeer>,
    /// Credentials for --peer targets, as user:password
    #[arg(long, value_name = "LOGIN", default_value = "root:")]
    pub peer_login: String,
    /// Duration of each run, in seconds
    #[arg(long, default_value_t = 3, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(1..=600))]
    pub seconds: u64,
    /// Runs per workload, client count and target; up to twice as many if they differ by over 10%
    #[arg(long, default_value_t = 3, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=100))]
    pub repetitions: u32,
    /// Number of rows per table
    #[arg(long, default_value_t = 100_000, value_name = "ROWS", value_parser = clap::value_parser!(u32).range(1_000..=10_000_000))]
    pub table_rows: u32,
    /// Run a short test with few workloads; fail if a target returns no results
    #[arg(long)]
    pub smoke: bool,
    /// Check the results against their limits; exit with status 2 if one is missed
    #[arg(long)]
    pub check: bool,
    /// Write macro.md, macro.json and the plots to this directory [default: write no files]
    #[arg(long, value_name = "DIR")]
    pub results: Option<PathBuf>,
}

impl Args {
    /// Applies the overrides of `--smoke`.
    fn shortened(self) -> Self {
        if !self.smoke {
            return self;
        }
        let mut args = Self { seconds: 1, repetitions: 1, table_rows: SMOKE_TABLE_ROWS, ..self };
        if args.workloads.is_empty() {
            args.workloads = SMOKE_WORKLOADS.iter().map(|name| (*name).to_owned()).collect();
        }
        if args.clients.is_empty() {
            args.clients = vec![8];
        }
        args
    }
}

/// Runs the benchmark and prints the report.
///
/// # Errors
/// A binary is missing, a process does not start, or a run times out.
pub fn run(args: Args) -> Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let args = args.shortened();
    let results = runtime.context("starting a runtime")?.block_on(measure(&args))?;
    println!("\n{}", report::markdown(&results));
    if let Some(folder) = &args.results {
        output::write(&results, folder)?;
    }
    if args.smoke {
        all_answered(&results)?;
    }
    if !args.check {
        return Ok(ExitCode::SUCCESS);
    }
    let lines = limits::check(&results);
    lines.iter().for_each(|line| println!("{}", line.text()));
    let missed = lines.iter().any(|line| line.holds() == Some(false));
    Ok(if missed { ExitCode::from(LIMIT_MISSED) } else { ExitCode::SUCCESS })
}

/// Checks that every target produced results. A smoke run has no performance limits.
fn all_answered(results: &Results) -> Result<()> {
    for record in &results.records {
        let place = format!("{} {} {}", record.workload, record.clients, record.target);
        match &record.outcome {
            Outcome::Refused(text) => anyhow::bail!("{place}: {text}"),
            Outcome::Measured(sample) => {
                // CPU time is counted in ticks, so some processes show none in 1 s.
                ensure!(sample.p50_us > 0.0, "{place}: no latency was recorded");
                let proxied = record.target != "direct";
                ensure!(!proxied || sample.proxy_us > Some(0.0), "{place}: no proxy CPU time");
            }
        }
    }
    Ok(())
}

async fn measure(args: &Args) -> Result<Results> {
    let begun = Instant::now();
    let machine = Machine::ask()?;
    let workloads =
        if args.workloads.is_empty() { vec![String::new()] } else { args.workloads.clone() };
    let workloads = workload::find(&workloads)?;
    let mut bed = PeerFixture::start(&args.targets).await?;
    let (user, password) = args.peer_login.split_once(':').context("expected user:password")?;
    for peer in &args.peer {
        bed.add_foreign(peer, user, password);
    }
    let sets: BTreeSet<TableSet> = workloads.iter().map(|workload| workload.set).collect();
    let scatter = if args.smoke { SMOKE_SCATTER_ROWS } else { SCATTER_ROWS };
    for set in sets {
        bed.load(set, Sizes { table: args.table_rows, scatter }).await?;
    }
    eprintln!("servers and tables are ready after {:.1} s", begun.elapsed().as_secs_f32());
    let bench = Bench { args, bed, scripts: Scripts::write()? };
    let mut results = Results {
        machine,
        seconds: args.seconds,
        repetitions: args.repetitions,
        table_rows: args.table_rows,
        records: Vec::new(),
    };
    for workload in &workloads {
        let clients = if args.clients.is_empty() { workload.clients } else { &args.clients };
        for clients in clients {
            bench.cells(workload, *clients, &mut results).await?;
        }
        if let Some(folder) = &args.results {
            // Save partial results: the remaining workloads may take a long time.
            output::write(&results, folder)?;
        }
    }
    eprintln!("finished after {:.1} s", begun.elapsed().as_secs_f32());
    Ok(results)
}

struct Bench<'a> {
    args: &'a Args,
    bed: PeerFixture,
    scripts: Scripts,
}

impl Bench<'_> {
    /// Runs one workload with one client count on all targets, interleaved.
    async fn cells(&self, workload: &Workload, clients: u32, results: &mut Results) -> Result<()> {
        let mut refused: Vec<&str> = Vec::new();
        for turn in 0..2 * self.args.repetitions {
            let is_steady = |target: &Target| {
                let cell = Cell { workload: workload.name, clients, target: &target.name };
                results.spread(cell) <= SPREAD_MAX
            };
            if turn >= self.args.repetitions && self.bed.targets.iter().all(is_steady) {
                break;
            }
            for target in &self.bed.targets {
                if !workload.suits(&target.name) || refused.contains(&target.name.as_str()) {
                    continue;
                }
                let outcome = self.run(target, workload, clients).await;
                let outcome = match outcome {
                    // One failed cell must not discard the results of the others.
                    Err(error) if !self.args.smoke => {
                        eprintln!("{} {clients} {}: {error:#}", workload.name, target.name);
                        continue;
                    }
                    outcome => outcome.with_context(|| {
                        format!("{} with {clients} clients on {}", workload.name, target.name)
                    })?,
                };
                if let Outcome::Refused(_) = outcome {
                    refused.push(&target.name);
                }
                results.records.push(Record {
                    workload: workload.name.to_owned(),
                    clients,
                    target: target.name.clone(),
                    turn,
                    outcome,
                });
            }
        }
        Ok(())
    }

    async fn run(&self, target: &Target, workload: &Workload, clients: u32) -> Result<Outcome> {
        self.bed.prepare(target, workload.set).await?;
        self.settle().await?;
        let script = self.scripts.path(workload);
        let run = Run {
            target,
            workload,
            script: &script,
            clients,
            seconds: self.args.seconds,
            rows: self.args.table_rows,
        };
        let outcome = run.run().await?;
        eprintln!("{} {clients} {}: {}", workload.name, target.name, outcome.line());
        Ok(outcome)
    }

    /// Waits until the servers finish background work, such as purge and flushing.
    async fn settle(&self) -> Result<()> {
        let targets = self.bed.targets.iter();
        let pids: BTreeSet<u32> =
            targets.flat_map(|target| target.servers.iter().copied()).collect();
        let pids: Vec<u32> = pids.into_iter().collect();
        let mut before = usage::used_together_us(&pids)?;
        let mut waited = Duration::ZERO;
        while waited < SETTLE_MAX {
            tokio::time::sleep(SETTLE_STEP).await;
            waited += SETTLE_STEP;
            let now = usage::used_together_us(&pids)?;
            // One tick of the kernel's clock is 10 ms.
            if now - before <= 10_000 {
                break;
            }
            before = now;
        }
        Ok(())
    }
}
