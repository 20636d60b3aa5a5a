//! Benchmarks what running cross-shard transfers cost other statements: keyed reads and writes of
//! other rows, and sums over all shards.

use super::work::is_lost_lock;
use crate::{macro_run::results::spread, peers::servers, random::Random, statements::median};
use anyhow::{Context, Result, ensure};
use mysql_async::{Conn, prelude::Queryable};
use shardline_tests::{Cluster, ClusterConfig, sql};
use std::{
    fs,
    path::PathBuf,
    time::{Duration, Instant},
};

/// Number of measured clients, and of transferring ones.
const CLIENTS: usize = 6;
/// Transfers use the accounts below this id, and keyed statements as many above it.
const ACCOUNTS: u64 = 1_000;

/// Options of the interference benchmark
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Numbers of proxies that the clients are spread over, one cluster for each
    #[arg(long, value_delimiter = ',', default_value = "1,3", value_parser = clap::value_parser!(u8).range(1..=6))]
    pub proxies: Vec<u8>,
    /// Duration of each case in each round, in seconds
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u64).range(1..=600))]
    pub seconds: u64,
    /// Number of rounds
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=100))]
    pub turns: u32,
    /// Minimum number of sums to check at the default level, in each cluster
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(0..=10_000_000))]
    pub sums: u64,
    /// Run one short round that only checks that the benchmark works
    #[arg(long)]
    pub smoke: bool,
    /// Write `interference.md` to this directory
    #[arg(long)]
    pub results: Option<PathBuf>,
}

/// A name, a read level and a statement. Each baseline precedes the case that is compared with it.
type Case = (&'static str, &'static str, &'static str);

const SUM: &str = "SELECT SUM(balance) FROM guarded.account";
const CASES: [Case; 6] = [
    (
        "Keyed UPDATE, no guard",
        "DEFAULT",
        "UPDATE plain.account SET writes = writes + 1 WHERE id = ?",
    ),
    ("Keyed UPDATE", "DEFAULT", "UPDATE guarded.account SET writes = writes + 1 WHERE id = ?"),
    ("Keyed SELECT, no guard", "DEFAULT", "SELECT balance FROM plain.account WHERE id = ?"),
    ("Keyed SELECT", "DEFAULT", "SELECT balance FROM guarded.account WHERE id = ?"),
    ("SUM at `local`", "local", SUM),
    ("SUM", "DEFAULT", SUM),
];

/// The counts of one case in one round.
#[derive(Clone, Copy, Default)]
struct Round {
    statements: u64,
    wrong: u64,
    transfers: u64,
    /// The lock checks that the servers ran, for the statements or the transfers.
    checks: u64,
}

/// Runs the benchmark and prints a Markdown report.
///
/// # Errors
/// A server does not start, a statement fails, a sum at the default level is wrong, or the results
/// cannot be written.
pub fn run(args: Args) -> Result<()> {
    let args = if args.smoke { Args { seconds: 1, turns: 1, sums: 0, ..args } } else { args };
    let runtime = tokio::runtime::Runtime::new().context("starting a runtime")?;
    let mut text = format!(
        "# Interference\n\n{CLIENTS} clients run each statement while {CLIENTS} others transfer \
         between 3 shards without a pause.\n"
    );
    for proxies in &args.proxies {
        text += &runtime.block_on(measure(&args, usize::from(*proxies)))?;
    }
    println!("{text}");
    let Some(folder) = &args.results else { return Ok(()) };
    fs::create_dir_all(folder).context("creating the results directory")?;
    fs::write(folder.join("interference.md"), text).context("writing interference.md")
}

async fn measure(args: &Args, proxies: usize) -> Result<String> {
    let (cluster, time) = (start(proxies).await?, Duration::from_secs(args.seconds));
    round(&cluster, CASES[1], time).await?;
    let mut rounds: [Vec<Round>; CASES.len()] = Default::default();
    for _ in 0..args.turns {
        for (case, rounds) in CASES.iter().zip(&mut rounds) {
            rounds.push(round(&cluster, *case, time).await?);
        }
    }
    let total = |rounds: &[Round], of: fn(&Round) -> u64| rounds.iter().map(of).sum::<u64>();
    let rates = |rounds: &[Round], of: fn(&Round) -> u64| -> Vec<f64> {
        rounds.iter().map(|round| of(round) as f64 / time.as_secs_f64()).collect()
    };
    let mut text = format!(
        "\n## Proxies: {proxies}\n\n| Statement | Per second | Spread | Relative to its baseline | \
         Transfers/s | Lock checks | Wrong results |\n|---|---|---|---|---|---|---|\n"
    );
    for (at, own) in rounds.iter().enumerate() {
        let (rate, base) =
            (rates(own, |it| it.statements), rates(&rounds[at & !1], |it| it.statements));
        text += &format!(
            "| {} | {:.0} | ±{:.0}% | {:.2} | {:.0} | {} | {} of {} |\n",
            CASES[at].0,
            median(rate.clone()),
            spread(&rate) * 100.0,
            median(rate.iter().zip(base).map(|(own, base)| own / base).collect()),
            median(rates(own, |it| it.transfers)),
            total(own, |it| it.checks),
            total(own, |it| it.wrong),
            total(own, |it| it.statements),
        );
    }
    let [.., mut sums] = rounds;
    while total(&sums, |it| it.statements) < args.sums {
        sums.push(round(&cluster, CASES[5], time).await?);
    }
    let (all, wrong) = (total(&sums, |it| it.statements), total(&sums, |it| it.wrong));
    ensure!(wrong == 0, "{wrong} of {all} sums at the default level were wrong");
    Ok(text + &format!("\nAll {all} sums at the default level were right.\n"))
}

async fn start(proxies: usize) -> Result<Cluster> {
    let config = ClusterConfig {
        shards: 3,
        meta: 1,
        proxies,
        tuning: servers::tuning(),
        ..Default::default()
    };
    let cluster = Cluster::start(config).await?;
    let mut client = cluster.connect(0).await?;
    for database in ["guarded", "plain"] {
        let create = format!(
            "CREATE TABLE {database}.account (id INT PRIMARY KEY, balance BIGINT, writes BIGINT) \
             SHARD BY HASH (id)"
        );
        sql::run(&mut client, &[format!("CREATE DATABASE {database}"), create]).await?;
        // One row at a time: a cross-shard INSERT would raise the guard.
        for id in 0..2 * ACCOUNTS {
            client
                .query_drop(format!("INSERT INTO {database}.account VALUES ({id}, 0, 0)"))
                .await?;
        }
    }
    Ok(cluster)
}

/// Counts the HANDLER reads on all servers. Every lock check of a keyed statement has two.
async fn handler_reads(cluster: &Cluster) -> Result<u64> {
    let mut count = 0;
    for shard in &cluster.shards {
        let status = "SHOW GLOBAL STATUS LIKE 'Com_ha_read'";
        let row: Option<(String, u64)> = shard.connect().await?.query_first(status).await?;
        count += row.context("the server has no Com_ha_read")?.1;
    }
    Ok(count)
}

async fn round(cluster: &Cluster, (_, level, statement): Case, time: Duration) -> Result<Round> {
    let mut sessions = Vec::new();
    for client in 0..CLIENTS {
        let proxy = client % cluster.proxies.len();
        let mut session = cluster.connect(proxy).await?;
        session.query_drop(format!("SET shardline_read_consistency = {level}")).await?;
        sessions.push((session, cluster.connect(proxy).await?));
    }
    let (before, until) = (handler_reads(cluster).await?, Instant::now() + time);
    let spawn = |(seed, (session, other))| {
        let repeating = tokio::spawn(repeat(session, statement, Random::new(seed), until));
        (repeating, tokio::spawn(transfer(other, Random::new(seed << 20), until)))
    };
    let mut round = Round::default();
    for (repeating, transferring) in (1..).zip(sessions).map(spawn).collect::<Vec<_>>() {
        let (statements, wrong) = repeating.await??;
        (round.statements, round.wrong) = (round.statements + statements, round.wrong + wrong);
        round.transfers += transferring.await??;
    }
    ensure!(round.statements > 0 && round.transfers > 0, "a client made no progress");
    Ok(Round { checks: (handler_reads(cluster).await? - before) / 2, ..round })
}

/// Returns the number of statements, and of results other than 0.
async fn repeat(
    mut session: Conn,
    statement: &str,
    mut random: Random,
    until: Instant,
) -> Result<(u64, u64)> {
    let (mut count, mut wrong) = (0, 0);
    while Instant::now() < until {
        let id = ACCOUNTS + random.below(ACCOUNTS);
        let value: Option<i64> =
            session.query_first(statement.replace('?', &id.to_string())).await?;
        (count, wrong) = (count + 1, wrong + u64::from(value.unwrap_or(0) != 0));
    }
    Ok((count, wrong))
}

/// Returns the number of commits. Two of three pairs of accounts are on different shards.
async fn transfer(mut session: Conn, mut random: Random, until: Instant) -> Result<u64> {
    let add = |id: u64, amount: i32| {
        format!("UPDATE guarded.account SET balance = balance + {amount} WHERE id = {id}")
    };
    let mut commits = 0;
    while Instant::now() < until {
        let (one, other) = (random.below(ACCOUNTS), random.below(ACCOUNTS));
        match sql::run(
            &mut session,
            &["BEGIN", &add(one.min(other), -1), &add(one.max(other), 1), "COMMIT"],
        )
        .await
        {
            Ok(()) => commits += 1,
            Err(error) if error.downcast_ref().is_some_and(is_lost_lock) => {
                session.query_drop("ROLLBACK").await?
            }
            Err(error) => return Err(error),
        }
    }
    Ok(commits)
}
