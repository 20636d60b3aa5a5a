//! Benchmarks what statement rules that do not match, and the SQL audit, cost a point select.

use crate::{macro_run::results::spread, peers::servers, statements::median};
use anyhow::{Context, Result, ensure};
use mysql_async::{Conn, prelude::Queryable};
use shardline_tests::{Cluster, ClusterConfig, folder::Folder, sql, up::run_shardline};
use std::{
    ffi::OsString,
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

const CLIENTS: usize = 8;
const ROWS: u32 = 10_000;
const RULES: usize = 100;
/// Each case's name, its number of rules, and whether it audits every statement.
const CASES: [(&str, usize, bool); 3] = [
    ("No rules, no audit", 0, false),
    ("100 rules that do not match", RULES, false),
    ("Every statement audited", 0, true),
];

/// Options of the benchmark of rules and the audit
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Duration of each case in each round, in seconds
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u64).range(1..=600))]
    pub seconds: u64,
    /// Number of rounds
    #[arg(long, default_value_t = 7, value_parser = clap::value_parser!(u32).range(1..=100))]
    pub turns: u32,
    /// Number of statements whose instructions are counted
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..))]
    pub counted: u32,
    /// Run one short round that only checks that the benchmark works
    #[arg(long)]
    pub smoke: bool,
    /// Write `policies.md` to this directory
    #[arg(long)]
    pub results: Option<PathBuf>,
}

/// Runs the benchmark and prints a Markdown report.
///
/// # Errors
/// A server or valgrind does not start, a statement fails, or the results cannot be written.
pub fn run(args: Args) -> Result<()> {
    let args = if args.smoke { Args { seconds: 1, turns: 1, counted: 100, ..args } } else { args };
    let runtime = tokio::runtime::Runtime::new().context("starting a runtime")?;
    let markdown = runtime.block_on(measure(&args))?;
    println!("{markdown}");
    let Some(folder) = &args.results else { return Ok(()) };
    fs::create_dir_all(folder).context("creating the results directory")?;
    fs::write(folder.join("policies.md"), markdown).context("writing policies.md")
}

/// A cluster with one proxy, and the CLI's arguments for its API.
struct Bench {
    cluster: Cluster,
    api: Vec<OsString>,
    folder: Folder,
}

async fn measure(args: &Args) -> Result<String> {
    let mut bench = Bench::start().await?;
    let (time, mut rates) = (Duration::from_secs(args.seconds), CASES.map(|_| Vec::new()));
    bench.rate(time / 4).await?;
    for _ in 0..args.turns {
        for (rates, (_, rules, audits)) in rates.iter_mut().zip(CASES) {
            bench.configure(rules, audits).await?;
            rates.push(bench.rate(time).await?);
        }
    }
    let output = format!("--callgrind-out-file={}/counts", bench.folder.path().display());
    let options = ["--tool=callgrind", "--separate-threads=yes", "--fair-sched=yes", &output];
    bench.cluster.proxies[0].restart_under(Path::new("valgrind"), &options).await?;
    bench.cluster.wait_proxy(0).await?;
    let mut text = format!(
        "# Statement rules and the SQL audit\n\n{CLIENTS} clients select by key on 3 shards. Instructions \
         are those of the session's thread, without the kernel's. The targets are at most 1.02 times \
         the instructions with the rules, and at least 0.85 of the rate with the audit.\n\n\
         | Case | Per second | Spread | Relative rate | Instructions | Relative |\n|---|---|---|---|---|---|\n"
    );
    let mut plain = None;
    for (own, (name, rules, audits)) in rates.iter().zip(CASES) {
        bench.configure(rules, audits).await?;
        let count = bench.instructions(args.counted).await?;
        let relative = median(own.iter().zip(&rates[0]).map(|(own, plain)| own / plain).collect());
        let (rate, spread) = (median(own.clone()), spread(own) * 100.0);
        let more = count / *plain.get_or_insert(count);
        text += &format!(
            "| {name} | {rate:.0} | ±{spread:.0}% | {relative:.2} | {count:.0} | {more:.3} |\n"
        );
    }
    Ok(text)
}

async fn select(session: &mut Conn, number: u32) -> Result<()> {
    let id = number.wrapping_mul(7_919) % ROWS;
    Ok(session.query_drop(format!("SELECT balance FROM b.account WHERE id = {id}")).await?)
}

impl Bench {
    async fn start() -> Result<Self> {
        let config =
            ClusterConfig { meta: 1, proxies: 1, tuning: servers::tuning(), ..Default::default() };
        let (mut cluster, folder) = (Cluster::start(config).await?, Folder::new()?);
        cluster.proxies[0]
            .add_arguments(["--sql-audit-dir".into(), folder.path().join("audit").into()]);
        let api = cluster.serve_api(0).await?;
        let create =
            "CREATE TABLE b.account (id INT PRIMARY KEY, balance BIGINT) SHARD BY HASH (id)";
        let rows = Vec::from_iter((0..ROWS).map(|id| format!("({id}, 0)"))).join(", ");
        let insert = format!("INSERT INTO b.account VALUES {rows}");
        sql::run(&mut cluster.connect(0).await?, &["CREATE DATABASE b", create, &insert]).await?;
        Ok(Self { cluster, api, folder })
    }

    async fn configure(&self, rules: usize, audits: bool) -> Result<()> {
        let rule = |at: usize| {
            let condition = match at % 4 {
                0 => format!("digest: '{at:016x}'"),
                1 => format!("account: user{at}"),
                2 => format!("database: database{at}"),
                _ => format!("table: b.table{at}"),
            };
            format!("rule{at}: {{{condition}, action: block}}")
        };
        let (rules, filter) =
            (Vec::from_iter((0..rules).map(rule)).join(", "), if audits { "{}" } else { "" });
        let file = self.folder.path().join("cluster.yaml");
        let yaml = format!(
            "apiVersion: shardline/v1\nstatement_rules: {{{rules}}}\n\
             policies: {{sql_audit: {{statements: [{filter}], max_mib: 64}}}}\n"
        );
        fs::write(&file, yaml)?;
        let words = ["apply", "--prune", "--yes", "-f"].map(OsString::from).into_iter();
        let output = run_shardline(words.chain([file.into()]).chain(self.api.clone())).await?;
        ensure!(output.status.success(), "apply failed: {output:?}");
        Ok(())
    }

    /// Returns the statements per second.
    async fn rate(&self, time: Duration) -> Result<f64> {
        let (until, mut clients, mut total) = (Instant::now() + time, Vec::new(), 0);
        for _ in 0..CLIENTS {
            let mut session = self.cluster.connect(0).await?;
            clients.push(tokio::spawn(async move {
                let mut count = 0;
                while Instant::now() < until {
                    select(&mut session, count).await?;
                    count += 1;
                }
                anyhow::Ok(count)
            }));
        }
        for client in clients {
            total += client.await.context("a client panicked")??;
        }
        Ok(f64::from(total) / time.as_secs_f64())
    }

    /// Returns the instructions per statement of the proxy's busiest thread.
    async fn instructions(&self, statements: u32) -> Result<f64> {
        let (mut session, pid) =
            (self.cluster.connect(0).await?, self.cluster.proxies[0].process.pid()?);
        for (count, action) in [(statements / 10, "--zero"), (statements, "--dump")] {
            for number in 0..count {
                select(&mut session, number).await?;
            }
            let output =
                Command::new("callgrind_control").args([action, &pid.to_string()]).output()?;
            ensure!(output.status.success(), "callgrind_control failed: {output:?}");
        }
        let mut most = 0_u64;
        for file in fs::read_dir(self.folder.path())?.flatten() {
            if file.file_name().to_string_lossy().starts_with("counts.") {
                let text = fs::read_to_string(file.path())?;
                let total =
                    text.lines().find_map(|line| line.strip_prefix("totals: ")?.parse().ok());
                most = most.max(total.unwrap_or(0));
                fs::remove_file(file.path())?;
            }
        }
        ensure!(most > 0, "callgrind wrote no counts");
        Ok(most as f64 / f64::from(statements))
    }
}
