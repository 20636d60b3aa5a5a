//! Benchmarks online schema changes and their reverts, under clients that verify every result.

use super::{clients::Clients, fixture::MoveFixture, report::publish};
use anyhow::{Context, Result, ensure};
use std::{fmt::Write, path::PathBuf, time::Instant};

const CLIENTS: usize = 4;
/// Statements per second of all clients.
const RATE: f64 = 400.0;
const CHANGES: [&str; 5] = [
    "ADD COLUMN c INT NOT NULL DEFAULT 7",
    "MODIFY n BIGINT NOT NULL",
    "ADD UNIQUE u (n, id)",
    "DROP PRIMARY KEY, ADD PRIMARY KEY (id, n)",
    "CONVERT TO CHARACTER SET latin1",
];

/// Options of the schema change benchmark
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Number of rows in the table
    #[arg(long, default_value_t = 5_000_000)]
    pub rows: u32,
    /// Use a small table, which only checks that the benchmark works
    #[arg(long)]
    pub smoke: bool,
    /// Write `alter.md` to this directory
    #[arg(long)]
    pub results: Option<PathBuf>,
}

/// Runs the benchmark and prints a Markdown report.
///
/// # Errors
/// A server does not start, a job or a statement fails, or a result is wrong.
pub fn run(args: Args) -> Result<()> {
    let rows = if args.smoke { 2_000 } else { args.rows };
    ensure!(rows > 1_000, "--rows must exceed 1000");
    let runtime = tokio::runtime::Runtime::new().context("starting a runtime")?;
    publish(&runtime.block_on(measure(rows))?, args.results.as_deref(), "alter.md")
}

async fn measure(rows: u32) -> Result<String> {
    let mut fixture = MoveFixture::start(rows).await?;
    let clients = Clients::start(&fixture, CLIENTS, Some(RATE)).await?;
    let mut text = format!(
        "# Online schema changes\n\n{rows} rows on 2 shards, {RATE} statements/s. The target for the \
         longest statement is 1,000 ms.\n\n\
         | Change | Duration (s) | Longest statement (ms) | In the revert (ms) |\n|---|---|---|---|\n"
    );
    for change in CHANGES {
        let begun = Instant::now();
        let job = fixture.alter(change).await?;
        fixture.reaches(&job, &["watching"]).await?;
        let (seconds, longest) = (begun.elapsed().as_secs_f64(), clients.since_last().longest_ms);
        fixture.call_job_verb(&job, "rollback").await?;
        fixture.reaches(&job, &["rolled back"]).await?;
        let revert = clients.since_last().longest_ms;
        writeln!(text, "| `{change}` | {seconds:.0} | {longest:.0} | {revert:.0} |")?;
        eprintln!("{}", text.lines().last().unwrap_or_default());
    }
    let totals = clients.finish().await?;
    fixture.check_totals(totals.updates).await?;
    writeln!(text, "\nAll {} statements succeeded with the right result.", totals.statements)?;
    Ok(text)
}
