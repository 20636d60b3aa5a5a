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
use mysql_async::Conn;
use report::{LoadedCopy, Report};
use shardline_tests::server::Server;
use std::{path::PathBuf, process::Command, time::Duration};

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
    let new = bed.add_shard().await?;
    let (mut second, mut third) = (bed.cluster.shards[1].connect().await?, new.connect().await?);
    for _ in 0..args.turns {
        report.dumps_s.push(bed.dump(&new).await?.as_secs_f64());
        let (job, took) = bed.copy("s3").await?;
        report.copies_s.push(took.as_secs_f64());
        report.rows = job.rows;
        bed.cancel(&job.id, &mut third).await?;
    }
    let (job, took) = bed.copy("s2").await?;
    report.interleaved_s = took.as_secs_f64();
    bed.cancel(&job.id, &mut second).await?;
    let clients = Clients::start(&bed, args.clients, None).await?;
    tokio::time::sleep(CALM / 2).await;
    report.most_per_second = clients.finish().await?.per_second();
    let half = report.most_per_second / 2.0;
    let clients = Clients::start(&bed, args.clients, Some(half)).await?;
    report.loaded = copy_under_load(&mut bed, &clients, &mut third).await?;
    deprioritize(&new)?;
    report.isolated = copy_under_load(&mut bed, &clients, &mut third).await?;
    for number in 0..args.switches.div_ceil(2) {
        let first = (number as u16 * SLOTS) % fixture::HALF.end;
        let id = bed.begin(&(first..first + SLOTS), "s2", "moved").await?;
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

/// Copies to the new shard beside clients, and compares their latency with that just before.
async fn copy_under_load(
    fixture: &mut MoveFixture,
    clients: &Clients,
    target: &mut Conn,
) -> Result<LoadedCopy> {
    clients.since_last();
    tokio::time::sleep(CALM).await;
    let calm = clients.since_last();
    let (job, took) = fixture.copy("s3").await?;
    let copying = clients.since_last();
    fixture.cancel(&job.id, target).await?;
    Ok(LoadedCopy { yielding_s: took.as_secs_f64(), calm, copying })
}

/// Lets a server run only on idle CPUs. Like one on its own machine, it then delays no client.
fn deprioritize(server: &Server) -> Result<()> {
    let pid = server.process()?.pid()?.to_string();
    let mut chrt = Command::new("chrt");
    let status = chrt.args(["--all-tasks", "--idle", "--pid", "0", &pid]).status();
    ensure!(status.context("running chrt, from util-linux")?.success(), "chrt failed");
    Ok(())
}
