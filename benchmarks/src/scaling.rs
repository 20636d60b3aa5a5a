//! Scaling benchmarks: write throughput by number of shards of small, fixed capacity, and proxy
//! cost per query by number of shards, tables and plans.

mod client;
mod cluster;
mod cost;
mod report;
mod routing;
mod writes;

use crate::macro_run::machine::Machine;
use anyhow::{Result, bail};
use report::Results;
use std::path::PathBuf;

/// Measure writes on 1, 2, 3 and 6 shards, and CPU time by shards, tables and plans
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Run 2 s tests on one and two shards; fail if write throughput does not scale
    #[arg(long)]
    pub smoke: bool,
    /// Parts to measure; saved results of other parts are kept [default: all]
    #[arg(long, value_delimiter = ',', value_name = "PARTS")]
    pub part: Vec<Part>,
    /// Duration of each measurement, in seconds
    #[arg(long, default_value_t = 5, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(2..=600))]
    pub seconds: u64,
    /// Repetitions of each measurement; the median is reported
    #[arg(long, default_value_t = 3, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=100))]
    pub repetitions: u64,
    /// Directory for scaling.md, scaling.json and the plots
    #[arg(long, default_value = "target/bench", value_name = "DIR")]
    pub results: PathBuf,
}

/// A separately runnable part of the scaling benchmark.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Part {
    /// Write throughput with 5 ms added to each redo log sync
    Latency,
    /// Write throughput with the redo log limited to 320,000 bytes/s
    Bandwidth,
    /// Time per statement in the router alone
    Router,
    /// Proxy CPU time by number of shards
    Shards,
    /// Proxy CPU time by number of tables
    Tables,
    /// Proxy CPU time by number of cached plans
    Plans,
}

impl Part {
    const ALL: [Part; 6] =
        [Part::Latency, Part::Bandwidth, Part::Router, Part::Shards, Part::Tables, Part::Plans];
}

/// Duration and repetition count of a measurement.
#[derive(Clone, Copy, Debug)]
struct RunLength {
    seconds: u64,
    repetitions: u64,
}

/// Runs the benchmark and writes the report.
///
/// # Errors
/// A process or measurement fails, or the smoke run does not scale.
pub fn run(args: Args) -> Result<()> {
    let runtime = tokio::runtime::Runtime::new()?;
    if args.smoke { runtime.block_on(smoke()) } else { runtime.block_on(measure(&args)) }
}

async fn measure(args: &Args) -> Result<()> {
    let effort = RunLength { seconds: args.seconds, repetitions: args.repetitions };
    let parts = if args.part.is_empty() { &Part::ALL[..] } else { &args.part };
    for part in parts {
        let mut results = Results::read(&args.results)?;
        results.machine = Some(Machine::ask()?);
        match part {
            Part::Latency => {
                let method = writes::ThrottleMethod::latency();
                results.latency = Some(method.measure(&writes::SHARDS, effort).await?);
            }
            Part::Bandwidth => {
                let method = writes::ThrottleMethod::bandwidth();
                results.bandwidth = Some(method.measure(&writes::SHARDS, effort).await?);
            }
            Part::Router => results.router = routing::measure(effort.repetitions)?,
            Part::Shards => results.set_proxy(cost::against_shards(effort).await?),
            Part::Tables => results.set_proxy(cost::against_tables(effort).await?),
            Part::Plans => results.set_proxy(cost::against_plans(effort).await?),
        }
        // Save after each part, so that a later failure loses no results.
        results.write(&args.results)?;
    }
    print!("{}", Results::read(&args.results)?.markdown());
    Ok(())
}

async fn smoke() -> Result<()> {
    let effort = RunLength { seconds: 2, repetitions: 1 };
    let growth = writes::ThrottleMethod::latency().measure(&[1, 2], effort).await?;
    for rate in growth.rates.iter().filter(|rate| rate.shards > 1) {
        let times = growth.of_one_shard(rate);
        let (name, shards) = (&rate.workload, rate.shards);
        println!("{name} on {shards} shards: {:.0}/s, speedup {times:.2}x", rate.per_second);
        if times <= 1.5 {
            bail!("{name} on {shards} shards reached only {times:.2}x the single-shard rate");
        }
    }
    Ok(())
}

/// Returns the median; for an even count, the lower of the two middle values.
fn median(values: &[f64]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted.get(sorted.len().saturating_sub(1) / 2).copied().unwrap_or(f64::NAN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_is_the_middle() {
        assert_eq!(median(&[3.0, 1.0, 2.0]), 2.0);
        assert_eq!(median(&[4.0, 1.0, 2.0, 3.0]), 2.0);
        assert!(median(&[]).is_nan());
    }
}
