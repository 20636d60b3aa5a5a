//! A workload derived from the TPC-C specification (revision 5.11): its schema, population, five
//! transactions and consistency conditions. There are no keying or think times, so the figures are
//! not comparable with published results.

mod consistency;
mod fixture;
mod generator;
mod population;
mod report;
mod schema;
mod sessions;
mod terminal;

use crate::peers::usage::used_together_us;
use anyhow::{Context, Result, ensure};
use fixture::{System, TpccFixture};
use report::Round;
use schema::Scale;
use std::{
    fs,
    path::PathBuf,
    time::{Duration, Instant},
};
use terminal::Terminal;

/// Options of the TPC-C benchmark
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Number of warehouses, a multiple of 3
    #[arg(long, default_value_t = 6, value_parser = clap::value_parser!(u32).range(3..=999))]
    pub warehouses: u32,
    /// Number of concurrent clients
    #[arg(long, default_value_t = 12, value_parser = clap::value_parser!(u32).range(1..=500))]
    pub clients: u32,
    /// Duration of each system's run in each round, in seconds
    #[arg(long, default_value_t = 15, value_parser = clap::value_parser!(u64).range(1..=600))]
    pub seconds: u64,
    /// Number of rounds
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=100))]
    pub turns: u32,
    /// Run one short round on little data, which only checks that the benchmark works
    #[arg(long)]
    pub smoke: bool,
    /// Write `tpcc.md` to this directory
    #[arg(long)]
    pub results: Option<PathBuf>,
}

/// Runs the benchmark and prints a Markdown report.
///
/// # Errors
/// A server does not start, a statement fails with anything but a deadlock or lock wait timeout, a
/// consistency condition does not hold, or the results cannot be written.
pub fn run(args: Args) -> Result<()> {
    ensure!(args.warehouses.is_multiple_of(3), "--warehouses must be a multiple of 3");
    let args = if args.smoke { Args { seconds: 2, turns: 1, ..args } } else { args };
    let runtime = tokio::runtime::Runtime::new().context("starting a runtime")?;
    let markdown = runtime.block_on(measure(&args))?;
    println!("{markdown}");
    let Some(folder) = &args.results else { return Ok(()) };
    fs::create_dir_all(folder).context("creating the results directory")?;
    fs::write(folder.join("tpcc.md"), markdown).context("writing tpcc.md")
}

async fn measure(args: &Args) -> Result<String> {
    let scale = Scale::new(args.warehouses, args.smoke);
    let fixture = TpccFixture::start(scale).await?;
    let time = Duration::from_secs(args.seconds);
    let mut rounds: Vec<Vec<Round>> = fixture.systems.iter().map(|_| Vec::new()).collect();
    for turn in 0..=args.turns {
        for (system, rounds) in fixture.systems.iter().zip(&mut rounds) {
            // The first round is a warm-up.
            let time = if turn == 0 { time / 4 } else { time };
            let round = run_round(system, scale, args.clients, turn, time).await;
            let round = round.with_context(|| format!("running on {}", system.name))?;
            rounds.extend((turn > 0).then_some(round));
        }
    }
    for system in fixture.data_sets() {
        let checked = consistency::check(&system.endpoints, scale).await;
        checked.with_context(|| format!("checking the data of {}", system.name))?;
    }
    let names = fixture.systems.iter().map(|system| system.name);
    Ok(report::markdown(args, &names.zip(rounds).collect::<Vec<_>>()))
}

async fn run_round(
    system: &System,
    scale: Scale,
    clients: u32,
    turn: u32,
    time: Duration,
) -> Result<Round> {
    let mut terminals = Vec::new();
    for number in 0..clients {
        terminals.push(Terminal::connect(&system.endpoints, scale, number, turn).await?);
    }
    let before = (used_together_us(&system.servers)?, used_together_us(&system.proxies)?);
    let begun = Instant::now();
    let running = terminals.into_iter().map(|terminal| tokio::spawn(terminal.run(begun + time)));
    let mut round = Round::default();
    for terminal in running.collect::<Vec<_>>() {
        let counts = terminal.await.context("a client panicked")??;
        round.completed += counts.completed;
        round.new_orders += counts.new_orders;
        round.aborted += counts.aborted;
    }
    round.time = begun.elapsed();
    round.servers_us = used_together_us(&system.servers)? - before.0;
    round.proxy_us = used_together_us(&system.proxies)? - before.1;
    ensure!(round.completed > 0, "no transaction completed");
    Ok(round)
}
