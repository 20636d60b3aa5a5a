//! Benchmarks what the cluster binlog costs clients that write at their full rate, and its lag.

use super::work::is_lost_lock;
use crate::{macro_run::results::spread, peers::servers, random::Random, statements::median};
use anyhow::{Context, Result, ensure};
use mysql_async::{Conn, prelude::Queryable};
use shardline_tests::{Cluster, ClusterConfig, replica, sql};
use std::{
    fs,
    path::PathBuf,
    time::{Duration, Instant},
};

const CLIENTS: u64 = 8;
const ACCOUNTS: u64 = 10_000;
/// The pause between two measurements of the lag.
const LAG_PAUSE: Duration = Duration::from_millis(500);
/// Each workload's name, and whether it transfers instead of updating one row.
const WORKLOADS: [(&str, bool); 2] = [("UPDATE by key", false), ("Transfer", true)];

/// Options of the binlog benchmark
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Duration of each case in each round, in seconds
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u64).range(1..=600))]
    pub seconds: u64,
    /// Number of rounds
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=100))]
    pub turns: u32,
    /// Run one short round that only checks that the benchmark works
    #[arg(long)]
    pub smoke: bool,
    /// Write `binlog.md` to this directory
    #[arg(long)]
    pub results: Option<PathBuf>,
}

/// Runs the benchmark and prints a Markdown report.
///
/// # Errors
/// A server does not start, a statement fails, or the results cannot be written.
pub fn run(args: Args) -> Result<()> {
    let args = if args.smoke { Args { seconds: 1, turns: 1, ..args } } else { args };
    let runtime = tokio::runtime::Runtime::new().context("starting a runtime")?;
    let markdown = runtime.block_on(measure(&args))?;
    println!("{markdown}");
    let Some(folder) = &args.results else { return Ok(()) };
    fs::create_dir_all(folder).context("creating the results directory")?;
    fs::write(folder.join("binlog.md"), markdown).context("writing binlog.md")
}

async fn measure(args: &Args) -> Result<String> {
    let config = ClusterConfig {
        shards: 3,
        meta: 1,
        proxies: 1,
        tuning: servers::tuning(),
        ..Default::default()
    };
    let cluster = Cluster::start(config).await?;
    let mut admin = cluster.connect(0).await?;
    let rows: Vec<String> = (0..ACCOUNTS).map(|id| format!("({id}, 0)")).collect();
    let create = "CREATE TABLE b.account (id INT PRIMARY KEY, balance BIGINT) SHARD BY HASH (id)";
    let insert = format!("INSERT INTO b.account VALUES {}", rows.join(", "));
    sql::run(&mut admin, &["CREATE DATABASE b", create, &insert]).await?;
    let time = Duration::from_secs(args.seconds);
    let mut text = format!(
        "# Cluster binlog\n\n{CLIENTS} clients write to 3 shards without a pause. The lag is the time that \
         SHOW MASTER STATUS waits. The targets are a relative rate of 0.9 and a lag under 1 s.\n\n\
         | Workload | Per second, disabled | Enabled | Spread | Relative rate | Median lag (ms) | Longest (ms) |\n\
         |---|---|---|---|---|---|---|\n"
    );
    for (name, transfers) in WORKLOADS {
        let (mut disabled, mut enabled, mut lags) = (Vec::new(), Vec::new(), Vec::new());
        rate(&cluster, transfers, time / 4).await?;
        for _ in 0..args.turns {
            disabled.push(rate(&cluster, transfers, time).await?);
            sql::run(&mut admin, &["CALL shardline.cdc_enable()"]).await?;
            let (rate, lag) =
                tokio::try_join!(rate(&cluster, transfers, time), lags_ms(&mut admin, time))?;
            enabled.push(rate);
            lags.extend(lag);
            sql::run(&mut admin, &["CALL shardline.cdc_disable()"]).await?;
        }
        let relative = median(enabled.iter().zip(&disabled).map(|(on, off)| on / off).collect());
        let (spread, longest) =
            (spread(&enabled) * 100.0, lags.iter().copied().fold(0.0, f64::max));
        text += &format!(
            "| {name} | {:.0} | {:.0} | ±{spread:.0}% | {relative:.2} | {:.0} | {longest:.0} |\n",
            median(disabled),
            median(enabled),
            median(lags)
        );
    }
    Ok(text)
}

async fn lags_ms(admin: &mut Conn, time: Duration) -> Result<Vec<f64>> {
    let (until, mut lags) = (Instant::now() + time, Vec::new());
    while Instant::now() + LAG_PAUSE < until {
        tokio::time::sleep(LAG_PAUSE).await;
        let asked = Instant::now();
        replica::position(admin).await?;
        lags.push(asked.elapsed().as_secs_f64() * 1e3);
    }
    Ok(lags)
}

/// Returns the commits per second.
async fn rate(cluster: &Cluster, transfers: bool, time: Duration) -> Result<f64> {
    let (until, mut clients, mut commits) = (Instant::now() + time, Vec::new(), 0);
    for seed in 1..=CLIENTS {
        clients.push(tokio::spawn(write(
            cluster.connect(0).await?,
            transfers,
            Random::new(seed),
            until,
        )));
    }
    for client in clients {
        commits += client.await.context("a client panicked")??;
    }
    ensure!(commits > 0, "the clients committed nothing");
    Ok(f64::from(commits) / time.as_secs_f64())
}

async fn write(
    mut session: Conn,
    transfers: bool,
    mut random: Random,
    until: Instant,
) -> Result<u32> {
    let add = |id: u64| format!("UPDATE b.account SET balance = balance + 1 WHERE id = {id}");
    let mut commits = 0;
    while Instant::now() < until {
        let (one, other) = (random.below(ACCOUNTS), random.below(ACCOUNTS));
        let statements = match transfers {
            true => vec![
                "BEGIN".to_owned(),
                add(one.min(other)),
                add(one.max(other)),
                "COMMIT".to_owned(),
            ],
            false => vec![add(one)],
        };
        match sql::run(&mut session, &statements).await {
            Ok(()) => commits += 1,
            Err(error) if error.downcast_ref().is_some_and(is_lost_lock) => {
                session.query_drop("ROLLBACK").await?
            }
            Err(error) => return Err(error),
        }
    }
    Ok(commits)
}
