//! What rows on the move cost: their copy beside `mariadb-dump | mariadb` of the same rows, and what clients at
//! half of what the cluster can do feel of the copy and of each change of owners.

mod bed;
mod clients;
mod report;

use anyhow::{Context, Result, ensure};
use bed::Bed;
use clients::Clients;
use report::Report;
use std::{path::PathBuf, time::Duration};

/// What is measured.
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Rows of the table; half of them move.
    #[arg(long, default_value_t = 400_000)]
    pub rows: u32,
    /// Copies, dumps in turns with them.
    #[arg(long, default_value_t = 3)]
    pub turns: usize,
    /// Changes of owners, there and back in turns.
    #[arg(long, default_value_t = 20)]
    pub switches: usize,
    /// Clients at once.
    #[arg(long, default_value_t = 8)]
    pub clients: usize,
    /// Few of everything, to see that it still answers.
    #[arg(long)]
    pub smoke: bool,
    /// Write `moves.md` and `moves.json` into this folder.
    #[arg(long)]
    pub results: Option<PathBuf>,
}

/// Slots of each change of owners.
const SLOTS: u16 = 128;
/// How long clients are heard before anything moves.
const CALM: Duration = Duration::from_secs(6);

/// Measures and prints a Markdown table.
///
/// # Errors
/// A server does not start, a job or a client's statement fails, or the figures cannot be written.
pub fn run(args: Args) -> Result<()> {
    let runtime = tokio::runtime::Runtime::new().context("starting a runtime")?;
    let args = match args.smoke {
        true => Args { rows: 20_000, turns: 1, switches: 2, ..args },
        false => args,
    };
    runtime.block_on(measure(&args))
}

async fn measure(args: &Args) -> Result<()> {
    ensure!(args.clients > 0 && args.turns > 0 && args.rows > 1_000, "there is nothing to measure");
    let mut bed = Bed::start(args.rows).await?;
    let mut report = Report { clients: args.clients, ..Report::default() };
    for _ in 0..args.turns {
        report.dumps_s.push(bed.dump().await?.as_secs_f64());
        let (job, took) = bed.copy().await?;
        report.copies_s.push(took.as_secs_f64());
        report.rows = job.rows;
        bed.wish(&job.id, "cancel").await?;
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
    bed.wish(&job.id, "cancel").await?;
    bed.reaches(&job.id, &["cancelled"]).await?;
    for number in 0..args.switches.div_ceil(2) {
        let first = (number as u16 * SLOTS) % bed::HALF.end;
        let id = bed.begin(&(first..first + SLOTS), "moved").await?;
        for (phase, verb) in [("watching", "rollback"), ("rolled back", "")] {
            let told = bed.reaches_beside(&id, phase, &clients).await?;
            report.pauses_ms.push(told);
            if !verb.is_empty() {
                bed.wish(&id, verb).await?;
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
