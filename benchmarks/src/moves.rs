//! Benchmarks data moves: copy speed compared with `mariadb-dump | mariadb`, and client latency at
//! 50% of peak throughput during the copy and during each cutover.

pub mod alter;
mod clients;
mod fixture;
pub mod growth;
mod report;

use anyhow::{Context, Result, ensure};
use clients::Clients;
use fixture::MoveFixture;
use report::Report;
use std::{path::PathBuf, time::Duration};

/// Options of the data move benchmark
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Number of rows in the table; half of them move
    #[arg(long, default_value_t = 2_000_000)]
    pub rows: u32,
    /// Number of copies, each alternating with a dump
    #[arg(long, default_value_t = 3)]
    pub turns: usize,
    /// Number of cutovers, alternating between forward and rollback
    #[arg(long, default_value_t = 20)]
    pub switches: usize,
    /// Number of concurrent clients
    #[arg(long, default_value_t = 8)]
    pub clients: usize,
    /// Run a short test that only checks that the benchmark works
    #[arg(long)]
    pub smoke: bool,
    /// Write `moves.md` and `moves.json` to this directory
    #[arg(long)]
    pub results: Option<PathBuf>,
}

/// Slots moved by each cutover.
const SLOTS: u16 = 128;
/// Duration of the baseline latency measurement before the move.
const CALM: Duration = Duration::from_secs(6);

/// Runs the benchmark and prints a Markdown report.
///
/// # Errors
/// A server does not start, a job or a statement fails, or the results cannot be written.
pub fn run(args: Args) -> Result<()> {
    let runtime = tokio::runtime::Runtime::new().context("starting a runtime")?;
    let args = match args.smoke {
        true => Args { rows: 20_000, turns: 1, switches: 2, ..args },
        false => args,
    };
    runtime.block_on(measure(&args))
}

async fn measure(args: &Args) -> Result<()> {
    ensure!(
        args.clients > 0 && args.turns > 0 && args.rows > 1_000,
        "--clients and --turns must be at least 1, and --rows must exceed 1000"
    );
    let mut bed = MoveFixture::start(args.rows).await?;
    let mut report = Report { clients: args.clients, ..Report::default() };
    for _ in 0..args.turns {
        report.dumps_s.push(bed.dump().await?.as_secs_f64());
        let (job, took) = bed.copy().await?;
        report.copies_s.push(took.as_secs_f64());
        report.rows = job.rows;
        bed.call_job_verb(&job.id, "cancel").await?;
        bed.reaches(&job.id, &["cancelled"]).await?;
    }
    let clients = Clients::start(&bed, args.clients, None).await?;
    tokio::time::sleep(CALM / 2).await;
    report.most_per_second = clients.finish().await?.per_second();
    let half = report.most_per_second / 2.0;
    let clients = Clients::start(&bed, args.clients, Some(half)).await?;
    tokio::time::sleep(CALM).await;
    report.calm = clients.since_last();
    let (job, took) = bed.copy().await?;
    report.copying = clients.since_last();
    report.yielding_s = took.as_secs_f64();
    bed.call_job_verb(&job.id, "cancel").await?;
    bed.reaches(&job.id, &["cancelled"]).await?;
    for number in 0..args.switches.div_ceil(2) {
        let first = (number as u16 * SLOTS) % fixture::HALF.end;
        let id = bed.begin(&(first..first + SLOTS), "moved").await?;
        for (phase, verb) in [("watching", "rollback"), ("rolled back", "")] {
            let told = bed.wait_for_cutover(&id, phase, &clients).await?;
            report.pauses_ms.push(told);
            if !verb.is_empty() {
                bed.call_job_verb(&id, verb).await?;
            }
        }
    }
    report.per_second = clients.finish().await?.per_second();
    println!("{}", report.markdown()?);
    match &args.results {
        Some(folder) => report.write(folder),
        None => Ok(()),
    }
}
