//! Benchmarks each copying operation beside its reference, on idle servers with default settings.

use crate::{
    import::{RULES, fill, pipe},
    statements::median,
};
use anyhow::{Context, Result, ensure};
use mysql_async::OptsBuilder;
use shardline_local::settings::ServerTuning;
use shardline_tests::{
    Server, UpCluster,
    import::{ImportCommand, Source},
    process, server, sql, wait,
};
use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};
use tokio::process::Command;

const UP_FLAGS: [&str; 2] = ["--compute", "0"];
const STEP_MAX: Duration = Duration::from_secs(3_600);
/// Each case, its reference, and the target for its relative speed.
const CASES: [(&str, &str, f64); 5] = [
    ("ALTER that widens a column", "baseline build", 1.0),
    ("ALTER that converts a column", "baseline build", 1.0),
    ("Move of two shards' rows", "baseline build", 1.0),
    ("Import backlog", "plain replica", 1.0),
    ("Restore", "dump into one server", 1.5),
];

/// Options of the copy benchmark
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// The `shardline` binary to compare with [default: this build]
    #[arg(long)]
    pub baseline: Option<PathBuf>,
    /// Number of rows, in thousands
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub thousands: u32,
    /// Number of rounds
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=100))]
    pub turns: u32,
    /// Run one short round that only checks that the benchmark works
    #[arg(long)]
    pub smoke: bool,
    /// Write `copies.md` to this directory
    #[arg(long)]
    pub results: Option<PathBuf>,
}

/// Runs the benchmark and prints a Markdown report.
///
/// # Errors
/// A server does not start, a copy fails, or the results cannot be written.
pub fn run(args: Args) -> Result<()> {
    let args = if args.smoke { Args { thousands: 10, turns: 1, ..args } } else { args };
    let markdown = tokio::runtime::Runtime::new()?.block_on(measure(&args))?;
    println!("{markdown}");
    let Some(folder) = &args.results else { return Ok(()) };
    fs::create_dir_all(folder).context("creating the results directory")?;
    fs::write(folder.join("copies.md"), markdown).context("writing copies.md")
}

/// The seconds of each case and of its reference, and the peak memory of this build.
struct Round {
    seconds: Vec<[f64; 2]>,
    peak_kib: u64,
}

async fn measure(args: &Args) -> Result<String> {
    let rows = args.thousands * 1_000;
    let baseline =
        args.baseline.as_ref().map_or_else(process::shardline, |it| Ok(it.canonicalize()?))?;
    let mut rounds = Vec::new();
    for _ in 0..args.turns {
        rounds.push(Box::pin(round(&baseline, rows)).await?);
    }
    let small = Box::pin(round(&baseline, rows / 10)).await?;

    let mut text = format!(
        "# Copies\n\n{rows} rows of sysbench's table, on 3 shards.\n\n| Copy | Duration (s) | Reference | \
         Its duration (s) | Relative speed | Target |\n|---|---|---|---|---|---|\n"
    );
    for (at, (name, reference, target)) in CASES.iter().enumerate() {
        let of = |value: fn([f64; 2]) -> f64| {
            median(rounds.iter().map(|it| value(it.seconds[at])).collect())
        };
        let (own, other, speed) = (of(|it| it[0]), of(|it| it[1]), of(|it| it[1] / it[0]));
        text +=
            &format!("| {name} | {own:.1} | {reference} | {other:.1} | {speed:.2} | {target} |\n");
    }
    let peak = rounds.iter().map(|it| it.peak_kib >> 10).max().unwrap_or(0);
    Ok(text
        + &format!(
            "\nPeak memory: {peak} MiB, and {} MiB with a tenth of the rows.\n",
            small.peak_kib >> 10
        ))
}

async fn round(baseline: &Path, rows: u32) -> Result<Round> {
    let source = Source::start("b").await?;
    fill(&source, rows).await?;
    let program = process::shardline()?;
    let reference = alter_and_move(baseline, &loaded(baseline, &source).await?).await?;
    let mut cluster = loaded(&program, &source).await?;
    let backups = source.server.folder().join("backups").display().to_string();
    let backup =
        command(&program, &cluster, &format!("backup create --to {backups} -o json")).await?;
    let own = alter_and_move(&program, &cluster).await?;
    let mut seconds: Vec<_> = own.into_iter().zip(reference).map(<[f64; 2]>::from).collect();
    let mut peak_kib = cluster.process().resident_max_kib()?;
    drop(cluster);

    let mut cluster = UpCluster::start(&UP_FLAGS, Some(&rules())).await?;
    let backup: serde_json::Value = serde_json::from_str(&backup)?;
    let restore = format!(
        "restore start {} --from {backups} --yes",
        backup["id"].as_str().context("no backup id")?
    );
    let restored = timed(command(&program, &cluster, &restore)).await?;
    peak_kib = peak_kib.max(cluster.process().resident_max_kib()?);
    drop(cluster);
    // It has as much memory as the three shards.
    let buffer_pool_mib = 3 * ServerTuning::default().buffer_pool_mib;
    let replica =
        Server::start_with(ServerTuning { buffer_pool_mib, ..ServerTuning::default() }, 1).await?;
    let loaded = load_dump(&source, &replica).await?;

    let mut cluster = UpCluster::start(&UP_FLAGS, Some(&rules())).await?;
    seconds.extend([backlog(&source, &cluster, &replica, rows).await?, [restored, loaded]]);
    Ok(Round { seconds, peak_kib: peak_kib.max(cluster.process().resident_max_kib()?) })
}

fn rules() -> String {
    format!("apiVersion: shardline/v1\nshards: 3\n{RULES}")
}

async fn timed<T>(work: impl Future<Output = Result<T>>) -> Result<f64> {
    let begun = Instant::now();
    tokio::time::timeout(STEP_MAX, work).await??;
    Ok(begun.elapsed().as_secs_f64())
}

async fn command(program: &Path, cluster: &UpCluster, words: &str) -> Result<String> {
    let mut command = Command::new(program);
    let output = command
        .args(words.split(' '))
        .arg("--dir")
        .arg(cluster.dir())
        .kill_on_drop(true)
        .output()
        .await?;
    ensure!(output.status.success(), "{words}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

async fn loaded(program: &Path, source: &Source) -> Result<UpCluster> {
    let cluster = UpCluster::start_program(program, &UP_FLAGS, Some(&rules()), &[]).await?;
    pipe(source, (cluster.sql_port(), "root", "")).await?;
    Ok(cluster)
}

async fn alter_and_move(program: &Path, cluster: &UpCluster) -> Result<[f64; 3]> {
    // The throttle must not take the load for clients.
    tokio::time::sleep(Duration::from_secs(3)).await;
    let mut client = cluster.connect().await?;
    Ok([
        timed(sql::run(&mut client, &["ALTER TABLE b.t MODIFY k BIGINT"])).await?,
        timed(sql::run(&mut client, &["ALTER TABLE b.t MODIFY pad VARCHAR(60)"])).await?,
        timed(command(
            program,
            cluster,
            "rebalance start --table b.t --slots 0-16383 --to s1 --yes",
        ))
        .await?,
    ])
}

/// Returns the seconds that loading a dump file takes. The dump has the source's binlog position.
async fn load_dump(source: &Source, target: &Server) -> Result<f64> {
    let (account, path) = (server::account(), target.folder().join("dump.sql"));
    let client = |program: &str, server: &Server| {
        let mut command = Command::new(program);
        command.args([
            "--no-defaults",
            "-h",
            "127.0.0.1",
            "-P",
            &server.port().to_string(),
            "-u",
            &account.user,
        ]);
        command.env("MYSQL_PWD", &account.password).kill_on_drop(true);
        command
    };
    let follow = format!(
        "CHANGE MASTER TO MASTER_HOST = '127.0.0.1', MASTER_PORT = {}, MASTER_USER = '{}', MASTER_PASSWORD = '{}'",
        source.server.port(),
        account.user,
        account.password
    );
    sql::run(&mut target.connect().await?, &[&follow, "SET GLOBAL gtid_strict_mode = 0"]).await?;
    let mut dump = client("mariadb-dump", &source.server);
    ensure!(
        dump.args(["--master-data", "--databases", "b"])
            .stdout(File::create(&path)?)
            .status()
            .await?
            .success()
    );
    timed(async {
        ensure!(client("mariadb", target).stdin(File::open(&path)?).status().await?.success());
        Ok(())
    })
    .await
}

/// Returns the seconds that an import and a replica take for sysbench's write transactions.
async fn backlog(
    source: &Source,
    cluster: &UpCluster,
    replica: &Server,
    rows: u32,
) -> Result<[f64; 2]> {
    ImportCommand::of(cluster)
        .ends_with(0, &format!("start {} --follow-only --yes --no-wait", source.arguments("b")))
        .await?;
    wait::until("the import is ready", STEP_MAX, async || {
        ensure!(ImportCommand::of(cluster).json("status 1").await?["state"] == "ready");
        Ok(())
    })
    .await?;
    let mut blocker = cluster.connect_shard("s1").await?;
    sql::run(&mut blocker, &["LOCK TABLES b.t READ"]).await?;
    let writes = format!(
        "FOR i IN 1..{} DO SET @id = 1 + CRC32(i) % {rows}; START TRANSACTION; \
         UPDATE b.t SET k = k + 1 WHERE id = 1 + @id * 7 % {rows}; \
         UPDATE b.t SET c = SHA2(i, 384) WHERE id = 1 + @id * 11 % {rows}; \
         DELETE FROM b.t WHERE id = @id; INSERT INTO b.t VALUES (@id, i, SHA2(i, 384), SHA1(i)); COMMIT; END FOR",
        (rows / 25).min(50_000)
    );
    source.run(&[&writes, "INSERT INTO b.t (id) VALUES (-1)"]).await?;

    let arrival = async |options: OptsBuilder| {
        let mut client = sql::connect(options).await?;
        while sql::rows(&mut client, "SELECT 1 FROM b.t WHERE id = -1").await?.is_empty() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Ok(())
    };
    sql::run(&mut blocker, &["UNLOCK TABLES"]).await?;
    let imported = timed(arrival(cluster.options())).await?;
    sql::run(&mut replica.connect().await?, &["START SLAVE"]).await?;
    Ok([imported, timed(arrival(replica.options())).await?])
}
