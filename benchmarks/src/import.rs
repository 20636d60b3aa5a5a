//! Benchmarks an import against `mariadb-dump | mariadb`, from an idle server.

use crate::{peers::servers, statements::median};
use anyhow::{Context, Result, ensure};
use shardline_tests::{
    Cluster, ClusterConfig, Server,
    import::{ImportCommand, Source, compare},
    server, sql,
};
use std::{
    fs,
    path::PathBuf,
    time::{Duration, Instant},
};
use tokio::process::Command;

pub(crate) const RULES: &str =
    "databases:\n  b:\n    create: false\n    tables:\n      t: {shard_by: hash(id)}\n";
const CASES: [&str; 4] = [
    "`mariadb-dump \\| mariadb` into the cluster",
    "The same into one plain server",
    "Import, until the rows are copied",
    "Import, until they are verified too",
];
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const IMPORT_MAX: Duration = Duration::from_secs(3_600);

/// Options of the import benchmark
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Number of rows, in thousands
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub thousands: u32,
    /// Number of rounds
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=100))]
    pub turns: u32,
    /// Run one short round that only checks that the benchmark works
    #[arg(long)]
    pub smoke: bool,
    /// Write `import.md` to this directory
    #[arg(long)]
    pub results: Option<PathBuf>,
}

/// Runs the benchmark and prints a Markdown report.
///
/// # Errors
/// A server does not start, a copy fails or differs, or the results cannot be written.
pub fn run(args: Args) -> Result<()> {
    let args = if args.smoke { Args { thousands: 10, turns: 1, ..args } } else { args };
    let runtime = tokio::runtime::Runtime::new().context("starting a runtime")?;
    let markdown = runtime.block_on(measure(&args))?;
    println!("{markdown}");
    let Some(folder) = &args.results else { return Ok(()) };
    fs::create_dir_all(folder).context("creating the results directory")?;
    fs::write(folder.join("import.md"), markdown).context("writing import.md")
}

async fn measure(args: &Args) -> Result<String> {
    let (tuning, rows) = (servers::tuning(), args.thousands * 1_000);
    let source = Source::start_of(server::programs()?, "b", 500, tuning.options.clone()).await?;
    fill(&source, rows).await?;
    let mut seconds = CASES.map(|_| Vec::new());
    // Each copy gets new servers, so that none pays for the previous one's cleanup.
    let cluster = || {
        let (tuning, yaml) = (tuning.clone(), RULES.to_owned());
        Cluster::start(ClusterConfig {
            shards: 3,
            meta: 1,
            proxies: 1,
            tuning,
            yaml,
            ..Default::default()
        })
    };
    for _ in 0..args.turns {
        seconds[0].push(pipe(&source, (cluster().await?.proxies[0].port(), "root", "")).await?);
        let (plain, account) = (Server::start_with(tuning.clone(), 9).await?, server::account());
        seconds[1].push(pipe(&source, (plain.port(), &account.user, &account.password)).await?);
        drop(plain);
        let (copied, verified) = import(&source, cluster().await?).await?;
        seconds[2].push(copied);
        seconds[3].push(verified);
    }
    let mut text = format!(
        "# Import\n\n{rows} rows of sysbench's table, into 3 shards. The target is a speed of 1 relative to the \
         dump.\n\n| Copy | Duration (s) | Rows/s | Relative speed |\n|---|---|---|---|\n"
    );
    for (name, own) in CASES.iter().zip(&seconds) {
        let relative = median(seconds[0].iter().zip(own).map(|(dump, own)| dump / own).collect());
        let took = median(own.clone());
        text +=
            &format!("| {name} | {took:.1} | {:.0} | {relative:.2} |\n", f64::from(rows) / took);
    }
    Ok(text)
}

/// Returns the seconds that a dump takes to reach a port.
pub(crate) async fn pipe(
    source: &Source,
    (port, user, password): (u16, &str, &str),
) -> Result<f64> {
    let script = "set -o pipefail; \
        MYSQL_PWD=$3 mariadb-dump --no-defaults -h 127.0.0.1 -P $1 -u $2 --single-transaction --databases b | \
        MYSQL_PWD=$6 mariadb --no-defaults -h 127.0.0.1 -P $4 -u $5";
    let (account, ports) =
        (server::account(), [source.server.port(), port].map(|it| it.to_string()));
    let arguments = [
        "-c",
        script,
        "pipe",
        &ports[0],
        &account.user,
        &account.password,
        &ports[1],
        user,
        password,
    ];
    let began = Instant::now();
    let output = Command::new("bash").args(arguments).kill_on_drop(true).output().await?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(began.elapsed().as_secs_f64())
}

/// Returns the seconds until an import has copied its rows, and until it is ready.
async fn import(source: &Source, mut cluster: Cluster) -> Result<(f64, f64)> {
    let command = ImportCommand(cluster.serve_api(0).await?);
    let (began, mut copied) = (Instant::now(), None);
    let mut view = command
        .json(&format!("start {} --follow-only --no-wait --yes", source.arguments("b")))
        .await?;
    while view["state"] != "ready" {
        ensure!(view["problem"].is_null() && began.elapsed() < IMPORT_MAX, "{view}");
        tokio::time::sleep(POLL_INTERVAL).await;
        view = command.json("status 1").await?;
        if view["position"].is_string() {
            copied.get_or_insert(began.elapsed().as_secs_f64());
        }
    }
    let (verified, mut copy) = (began.elapsed().as_secs_f64(), cluster.connect(0).await?);
    // With `--follow-only`, the proxy answers from its copy.
    ensure!(sql::error_of(&mut copy, "DELETE FROM b.t WHERE id = 1").await? == 1290);
    compare(&mut source.server.connect().await?, &mut copy, "b").await?;
    Ok((copied.unwrap_or(verified), verified))
}

/// Creates sysbench's table as `b.t`.
pub(crate) async fn fill(source: &Source, rows: u32) -> Result<()> {
    let fill = format!(
        "INSERT INTO b.t SELECT seq, CRC32(seq) % {rows}, LEFT(SHA2(seq, 512), 119), \
         LEFT(SHA2(seq + 1, 256), 59) FROM b.seq_1_to_{rows}"
    );
    let create = "CREATE TABLE b.t (id INT AUTO_INCREMENT PRIMARY KEY, k INT, c CHAR(120), pad CHAR(60), KEY (k))";
    source.run(&["CREATE DATABASE b", create, &fill]).await
}
