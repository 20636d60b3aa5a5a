//! Benchmarks cross-shard writers that share shard key values or rows, on servers with slow disks.

use crate::{
    macro_run::results::spread,
    peers::{
        servers,
        slowdisk::{Capacity, SlowDisk},
    },
    statements::median,
};
use anyhow::{Context, Result, ensure};
use mysql_async::{Conn, prelude::Queryable};
use shardline_tests::{Cluster, ClusterConfig, Server, folder::Folder, sql};
use std::{
    fs,
    path::PathBuf,
    time::{Duration, Instant},
};

const CLIENTS: u32 = 8;
/// Latency added to each redo log sync.
const SYNC_US: u32 = 2_000;
/// The first shard key value of the second shard.
const SECOND_SHARD: u32 = 100;

/// Options of the contention benchmark
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Number of proxies that the clients are spread over
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=8))]
    pub proxies: u32,
    /// Duration of each case in each round, in seconds
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u64).range(1..=600))]
    pub seconds: u64,
    /// Number of rounds
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=100))]
    pub turns: u32,
    /// Run one short round that only checks that the benchmark works
    #[arg(long)]
    pub smoke: bool,
    /// Write `contention.md` to this directory
    #[arg(long)]
    pub results: Option<PathBuf>,
}

/// A case's name, and the shard key value and row of each client, on both shards.
type Case = (&'static str, fn(u32) -> (u32, u32));

const CASES: [Case; 3] = [
    ("Different shard key values", |client| (client, client)),
    ("One shard key value, different rows", |client| (0, client)),
    ("The same rows", |_| (0, 0)),
];

/// Runs the benchmark and prints a Markdown report.
///
/// # Errors
/// A server does not start, a statement fails with anything but a deadlock or lock wait timeout, or
/// the results cannot be written.
pub fn run(args: Args) -> Result<()> {
    let args = if args.smoke { Args { seconds: 1, turns: 1, ..args } } else { args };
    let runtime = tokio::runtime::Runtime::new().context("starting a runtime")?;
    let markdown = runtime.block_on(measure(&args))?;
    println!("{markdown}");
    let Some(folder) = &args.results else { return Ok(()) };
    fs::create_dir_all(folder).context("creating the results directory")?;
    fs::write(folder.join("contention.md"), markdown).context("writing contention.md")
}

async fn measure(args: &Args) -> Result<String> {
    let folder = Folder::new()?;
    let cluster = start(&folder, args.proxies as usize).await?;
    let time = Duration::from_secs(args.seconds);
    let mut rates: [Vec<f64>; CASES.len()] = Default::default();
    for _ in 0..args.turns {
        for ((_, row_of), rates) in CASES.iter().zip(&mut rates) {
            let (begun, mut running, mut commits) = (Instant::now(), Vec::new(), 0);
            for client in 0..CLIENTS {
                let session = cluster.connect((client % args.proxies) as usize).await?;
                running.push(tokio::spawn(transfer_until(session, row_of(client), begun + time)));
            }
            for client in running {
                commits += client.await.context("a client panicked")??;
            }
            rates.push(f64::from(commits) / begun.elapsed().as_secs_f64());
        }
    }
    let sum =
        sql::value(&mut cluster.connect(0).await?, "SELECT SUM(balance) FROM b.account").await?;
    ensure!(sum == "0", "the total balance is {sum}, expected 0");
    let mut text = format!(
        "# Contention\n\n{CLIENTS} clients transfer between two shards through {} proxies. Each redo \
         log sync takes {SYNC_US} µs longer. The target for the second case is 0.8 of the first.\n\n\
         | Clients write | Commits/s | Spread | Relative to the first |\n|---|---|---|---|\n",
        args.proxies
    );
    for ((name, _), own) in CASES.iter().zip(&rates) {
        let ratio = median(own.iter().zip(&rates[0]).map(|(own, first)| own / first).collect());
        let (rate, spread) = (median(own.clone()), spread(own) * 100.0);
        text += &format!("| {name} | {rate:.0} | ±{spread:.0}% | {ratio:.2} |\n");
    }
    Ok(text)
}

async fn start(folder: &Folder, proxies: usize) -> Result<Cluster> {
    let disk = SlowDisk::compile(folder.path()).await?;
    let mut tuning = servers::tuning();
    tuning.options.push("--innodb-flush-log-at-trx-commit=1".to_owned());
    let mut shards = Vec::new();
    for id in 1..=2 {
        let environment = disk.environment(Capacity::LatencyUs(SYNC_US));
        shards.push(Server::start_in(tuning.clone(), id, environment).await?);
    }
    let config = ClusterConfig { shards: 2, meta: 1, proxies, ..ClusterConfig::default() };
    let cluster = Cluster::start_over(shards, config).await?;
    let tenants = (0..CLIENTS).flat_map(|tenant| [tenant, tenant + SECOND_SHARD]);
    let rows =
        tenants.flat_map(|tenant| (0..CLIENTS).map(move |id| format!("({tenant}, {id}, 0)")));
    let statements = [
        "CREATE DATABASE b".to_owned(),
        format!(
            "CREATE TABLE b.account (tenant INT, id INT, balance BIGINT, PRIMARY KEY (tenant, id)) \
             SHARD BY RANGE (tenant) \
             (VALUES LESS THAN ({SECOND_SHARD}) ON s1, VALUES LESS THAN (MAXVALUE) ON s2)"
        ),
        format!("INSERT INTO b.account VALUES {}", rows.collect::<Vec<_>>().join(", ")),
    ];
    sql::run(&mut cluster.connect(0).await?, &statements).await?;
    Ok(cluster)
}

/// Returns the number of commits.
async fn transfer_until(
    mut session: Conn,
    (tenant, id): (u32, u32),
    until: Instant,
) -> Result<u32> {
    let add = |tenant: u32, amount: i32| {
        format!(
            "UPDATE b.account SET balance = balance + {amount} WHERE tenant = {tenant} AND id = {id}"
        )
    };
    let transfer =
        ["BEGIN".to_owned(), add(tenant, -1), add(tenant + SECOND_SHARD, 1), "COMMIT".to_owned()];
    let mut commits = 0;
    while Instant::now() < until {
        match sql::run(&mut session, &transfer).await {
            Ok(()) => commits += 1,
            Err(error) if error.downcast_ref().is_some_and(super::work::is_lost_lock) => {
                session.query_drop("ROLLBACK").await?;
            }
            Err(error) => return Err(error),
        }
    }
    Ok(commits)
}
