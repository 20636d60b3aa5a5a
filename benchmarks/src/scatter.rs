//! Compares cross-shard query latency on three servers, through Shardline and MariaDB's Spider,
//! with a single server that has the same rows. The runs are interleaved.

mod fixture;
mod report;
mod spider;
mod statement;

use anyhow::{Context, Result, ensure};
use fixture::ScatterFixture;
use mysql_async::{Conn, prelude::Queryable};
use report::Report;
use statement::{STATEMENTS, Statement};
use std::{path::PathBuf, time::Instant};

/// Initial runs of each statement that are discarded.
const WARM_UP_RUNS: usize = 3;

/// Options of the scatter benchmark
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Number of rows in the table
    #[arg(long, default_value_t = 300_000)]
    pub rows: u32,
    /// Number of runs of each statement on each peer
    #[arg(long, default_value_t = 20)]
    pub runs: usize,
    /// Run only the statements whose name contains this text
    #[arg(long)]
    pub only: Option<String>,
    /// Measure only the peers whose name contains this text
    #[arg(long)]
    pub peer: Option<String>,
    /// Also write the results as JSON to this file
    #[arg(long)]
    pub json: Option<PathBuf>,
    /// Run this profiler during the measurement, with the proxy's process id as its argument
    #[arg(long)]
    pub beside: Option<PathBuf>,
}

/// Runs the benchmark and prints a Markdown table.
///
/// # Errors
/// A server does not start, the peers return different rows, or the results cannot be written.
pub fn run(args: Args) -> Result<()> {
    let runtime = tokio::runtime::Runtime::new().context("starting a runtime")?;
    runtime.block_on(measure(&args))
}

async fn measure(args: &Args) -> Result<()> {
    let bed = ScatterFixture::start(args.rows).await?;
    let mut peers = Vec::new();
    for (name, conn) in bed.peers().await? {
        if args.peer.as_ref().is_none_or(|wanted| name.contains(wanted.as_str())) {
            peers.push((name, conn));
        }
    }
    ensure!(!peers.is_empty(), "no peer matches --peer");
    let wanted = |s: &&Statement| args.only.as_ref().is_none_or(|only| s.name.contains(only));
    let statements: Vec<&Statement> = STATEMENTS.iter().filter(wanted).collect();
    ensure!(!statements.is_empty(), "no statement matches --only");
    let mut able = Vec::new();
    for statement in &statements {
        able.push(check(&mut peers, statement).await?);
    }
    let beside = args.beside.as_ref().map(|program| {
        let pid = bed.proxy_pid()?.to_string();
        std::process::Command::new(program).arg(pid).spawn().context("starting the profiler")
    });
    let mut beside = beside.transpose()?;
    let mut report = Report::new(peers.iter().map(|(name, _)| *name).collect());
    for (statement, able) in statements.into_iter().zip(able) {
        let mut times = vec![Vec::with_capacity(args.runs); peers.len()];
        for run in 0..args.runs + WARM_UP_RUNS {
            let able = peers.iter_mut().zip(&mut times).zip(&able).filter(|(_, able)| **able);
            for (((_, conn), times), _) in able {
                let begun = Instant::now();
                let rows: Vec<mysql_async::Row> = conn.query(statement.sql).await?;
                let took = begun.elapsed();
                drop(rows);
                if run >= WARM_UP_RUNS {
                    times.push(took);
                }
            }
        }
        report.add(statement, times);
    }
    if let Some(beside) = &mut beside {
        beside.wait().context("waiting for the profiler")?;
    }
    println!("{}", report.markdown());
    if let Some(path) = &args.json {
        std::fs::write(path, report.json()?)
            .with_context(|| format!("writing {}", path.display()))?;
    }
    for (_, conn) in peers {
        conn.disconnect().await?;
    }
    Ok(())
}

/// Checks that the peers return the same rows, without which their times are not comparable.
/// Returns which peers support the statement, and logs those that do not.
async fn check(peers: &mut [(&'static str, Conn)], statement: &Statement) -> Result<Vec<bool>> {
    let mut first: Option<Vec<Vec<String>>> = None;
    let mut able = Vec::with_capacity(peers.len());
    for (name, conn) in peers {
        let rows = match shardline_tests::sql::rows(conn, statement.sql).await {
            Ok(rows) => rows,
            Err(error) => {
                eprintln!("{name} failed to run {}: {error:#}", statement.name);
                able.push(false);
                continue;
            }
        };
        let same = first.get_or_insert_with(|| rows.clone()) == &rows;
        ensure!(same, "{name} returned different rows for {}", statement.name);
        able.push(true);
    }
    Ok(able)
}
