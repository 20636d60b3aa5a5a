//! Benchmarks distributed transactions: a two-shard transfer, the same statements on one shard, XA
//! on the same servers, and single writes with the guard off and on. The cases are interleaved, so
//! that their ratios are meaningful on a shared machine.

pub mod binlog;
pub mod contention;
mod fixture;
pub mod interference;
mod report;
mod work;

use anyhow::{Context, Result, ensure};
use fixture::TransactionFixture;
use report::Report;
use std::{path::PathBuf, time::Duration};
pub use work::Case;
use work::Worker;

/// Options of the transaction benchmark
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Number of concurrent clients
    #[arg(long, default_value_t = 8)]
    pub clients: usize,
    /// Duration of each case in each round, in seconds
    #[arg(long, default_value_t = 4)]
    pub seconds: u64,
    /// Number of rounds
    #[arg(long, default_value_t = 5)]
    pub turns: usize,
    /// Run one short round that only checks that the benchmark works
    #[arg(long)]
    pub smoke: bool,
    /// Run only these cases, e.g. for profiling; ratios to other cases are unavailable
    #[arg(long, value_enum)]
    pub only: Vec<Case>,
    /// Write `transactions.md` and `transactions.json` to this directory
    #[arg(long)]
    pub results: Option<PathBuf>,
}

/// Runs the benchmark and prints a Markdown report.
///
/// # Errors
/// A server does not start, a statement fails with anything but a deadlock or lock wait timeout, or
/// the results cannot be written.
pub fn run(args: Args) -> Result<()> {
    let runtime = tokio::runtime::Runtime::new().context("starting a runtime")?;
    runtime.block_on(measure(&args))
}

async fn measure(args: &Args) -> Result<()> {
    let (turns, time) = match args.smoke {
        true => (1, Duration::from_millis(500)),
        false => (args.turns, Duration::from_secs(args.seconds)),
    };
    ensure!(args.clients > 0 && turns > 0, "--clients and --turns must be at least 1");
    let bed = TransactionFixture::start().await?;
    let mut workers = Vec::new();
    for number in 0..args.clients {
        workers.push(Worker::connect(&bed, number as u64 + 1).await?);
    }
    let mut report = Report::new(args.clients);
    let cases = if args.only.is_empty() { Case::ALL.as_slice() } else { &args.only };
    for turn in 0..=turns {
        for case in cases.iter().copied() {
            // The first round is a warm-up.
            let time = if turn == 0 { time / 4 } else { time };
            let running = workers.drain(..).map(|worker| tokio::spawn(worker.run(case, time)));
            let mut latencies = Vec::new();
            let before = bed.used()?;
            let running: Vec<_> = running.collect();
            for one in running {
                let (worker, taken) = one.await.context("a client panicked")??;
                workers.push(worker);
                latencies.extend(taken);
            }
            ensure!(!latencies.is_empty(), "no transaction completed in case '{}'", case.name());
            if turn > 0 {
                report.add(case, time, latencies, bed.used()?.since(before));
            }
        }
    }
    bed.check().await?;
    println!("{}", report.markdown()?);
    match &args.results {
        Some(folder) => report.write(folder),
        None => Ok(()),
    }
}
