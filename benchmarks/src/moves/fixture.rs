//! Fixture: two shards and a table, half of whose rows move from the first to another shard.

use super::clients::Clients;
use crate::peers::binary;
use anyhow::{Context, Result, ensure};
use mysql_async::{Conn, prelude::Queryable};
use shardline_local::settings::ServerTuning;
use shardline_tests::{
    Cluster, ClusterConfig,
    server::{Server, account},
    sql,
};
use std::{
    collections::VecDeque,
    fmt::Write,
    ops::Range,
    process::{Command, Stdio},
    time::{Duration, Instant},
};

/// Rows per INSERT.
const INSERT_ROWS: u32 = 10_000;
/// The slots of the first of two shards.
pub(super) const HALF: Range<u16> = 0..8_192;
/// Job polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Number of polls, before a job reports a cutover, whose latency is attributed to it.
const AROUND_LOOKS: usize = 25;
/// A job that takes longer than this is considered stuck.
const JOB_MAX: Duration = Duration::from_secs(3_600);

pub(super) struct MoveFixture {
    pub(super) cluster: Cluster,
    pub(super) rows: u32,
    control: Conn,
}

/// A job's row in `shardline.jobs`.
#[derive(Clone, Debug)]
pub(super) struct JobStatus {
    pub(super) id: String,
    phase: String,
    pub(super) rows: u64,
    /// How long statements were held, in milliseconds.
    pub(super) pause_ms: f64,
}

/// Builds a command that runs a MariaDB client binary against `server`.
fn client(name: &str, server: &Server) -> Result<Command> {
    let mut command = Command::new(binary::find(name, "mariadb-client")?);
    command.arg("--no-defaults").arg("--socket").arg(server.socket());
    command.args(["--user", &account().user]).env("MYSQL_PWD", account().password);
    Ok(command)
}

impl MoveFixture {
    /// The servers' settings. Their caches hold the data of every benchmark, and their redo logs
    /// have the size that `shardline deploy` chooses.
    pub(super) fn tuning() -> ServerTuning {
        let options = vec!["--innodb-log-file-size=512M".to_owned()];
        ServerTuning { buffer_pool_mib: 2_048, options, ..ServerTuning::default() }
    }

    pub(super) async fn start(rows: u32) -> Result<Self> {
        let tuning = Self::tuning();
        let config = ClusterConfig { shards: 2, meta: 1, proxies: 1, tuning, ..Default::default() };
        let cluster = Cluster::start(config).await?;
        let mut control = cluster.connect(0).await?;
        let create = "CREATE TABLE b.row (id INT NOT NULL PRIMARY KEY, n INT NOT NULL, \
             pad CHAR(120) NOT NULL) SHARD BY HASH (id)";
        sql::run(&mut control, &["CREATE DATABASE b", create]).await?;
        for first in (0..rows).step_by(INSERT_ROWS as usize) {
            let mut insert = "INSERT INTO b.row VALUES ".to_owned();
            for id in first..rows.min(first + INSERT_ROWS) {
                let comma = if id > first { "," } else { "" };
                write!(insert, "{comma}({id},0,'{id:0120}')").context("building an INSERT")?;
            }
            control.query_drop(insert).await?;
        }
        Ok(Self { cluster, rows, control })
    }

    /// Starts a server and adds it as the empty shard `s3`.
    pub(super) async fn add_shard(&mut self) -> Result<Server> {
        let new = Server::start_with(Self::tuning(), 98).await?;
        let add = format!("CALL shardline.shard_add('s3', '127.0.0.1:{}')", new.port());
        sql::rows(&mut self.control, &add).await?;
        Ok(new)
    }

    /// Times `mariadb-dump | mariadb` for the rows of the first shard.
    pub(super) async fn dump(&self, to: &Server) -> Result<Duration> {
        let from = self.cluster.shards.first().context("no shard")?;
        let mut server = to.connect().await?;
        let fresh = ["DROP DATABASE IF EXISTS dumped", "CREATE DATABASE dumped"];
        sql::run(&mut server, &fresh).await?;
        let (mut dump, mut load) = (client("mariadb-dump", from)?, client("mariadb", to)?);
        dump.args(["--single-transaction", "b", "row"]).stdout(Stdio::piped());
        load.arg("dumped");
        let begun = Instant::now();
        let ran = tokio::task::spawn_blocking(move || -> Result<()> {
            let mut dump = dump.spawn().context("starting mariadb-dump")?;
            let rows = dump.stdout.take().context("capturing mariadb-dump's output")?;
            let loaded = load.stdin(rows).status().context("running mariadb")?;
            ensure!(dump.wait()?.success() && loaded.success(), "mariadb-dump | mariadb failed");
            Ok(())
        });
        ran.await.context("loading a dump")??;
        let took = begun.elapsed();
        sql::run(&mut server, &["DROP DATABASE dumped"]).await?;
        Ok(took)
    }

    /// Starts a job that moves `slots` to a shard, and returns its id.
    pub(super) async fn begin(
        &mut self,
        slots: &Range<u16>,
        to: &str,
        until: &str,
    ) -> Result<String> {
        let (first, last) = (slots.start, slots.end - 1);
        let call = format!(
            "CALL shardline.rebalance_start('table=b.row', 'slots={first}-{last}', 'to={to}', 'until={until}')"
        );
        let rows = sql::rows(&mut self.control, &call).await?;
        rows.first().and_then(|row| row.first()).cloned().context("no job id was returned")
    }

    /// Starts a job that alters the table, and returns its id.
    pub(super) async fn alter(&mut self, change: &str) -> Result<String> {
        sql::run(&mut self.control, &[format!("ALTER TABLE b.row {change} ASYNC")]).await?;
        sql::value(&mut self.control, "SELECT MAX(id) FROM shardline.jobs").await
    }

    /// Checks that the table has all its rows, and the effect of this many updates.
    pub(super) async fn check_totals(&mut self, updates: u64) -> Result<()> {
        let found = self.control.query_first("SELECT COUNT(*), SUM(n) FROM b.row").await?;
        let expected = (self.rows, updates);
        ensure!(found == Some(expected), "rows and updates are {found:?}, not {expected:?}");
        Ok(())
    }

    /// Runs a job until it is ready. Returns its status and the duration of the copy.
    pub(super) async fn copy(&mut self, to: &str) -> Result<(JobStatus, Duration)> {
        let begun = Instant::now();
        let id = self.begin(&HALF, to, "ready").await?;
        self.reaches(&id, &["catching up", "verifying", "ready"]).await?;
        let took = begun.elapsed();
        Ok((self.reaches(&id, &["ready"]).await?, took))
    }

    /// Cancels a job, and waits until its target has no trace of the rows left to purge.
    pub(super) async fn cancel(&mut self, id: &str, target: &mut Conn) -> Result<()> {
        self.call_job_verb(id, "cancel").await?;
        self.reaches(id, &["cancelled"]).await?;
        // Returns when InnoDB's history list is this short.
        sql::run(target, &["SET GLOBAL innodb_max_purge_lag_wait = 100"]).await
    }

    /// Calls `shardline.rebalance_<verb>` on a job.
    pub(super) async fn call_job_verb(&mut self, id: &str, verb: &str) -> Result<()> {
        sql::rows(&mut self.control, &format!("CALL shardline.rebalance_{verb}({id})")).await?;
        Ok(())
    }

    /// Waits until a job reaches `phase` after a cutover. Returns the highest client latency
    /// shortly before that and the pause reported by the job, both in milliseconds.
    pub(super) async fn wait_for_cutover(
        &mut self,
        id: &str,
        phase: &str,
        clients: &Clients,
    ) -> Result<(f64, f64)> {
        let (begun, mut felt) = (Instant::now(), VecDeque::new());
        loop {
            let told = self.poll_job(id).await?;
            ensure!(begun.elapsed() < JOB_MAX, "job {id} is stuck in phase {}", told.phase);
            felt.push_back(clients.since_last().longest_ms);
            if felt.len() > AROUND_LOOKS {
                felt.pop_front();
            }
            if told.phase == phase {
                return Ok((felt.into_iter().fold(0.0, f64::max), told.pause_ms));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn poll_job(&mut self, id: &str) -> Result<JobStatus> {
        let sql = format!(
            "SELECT phase, rows_copied, COALESCE(pause_ms, 0), last_error FROM shardline.jobs WHERE id = {id}"
        );
        let rows = sql::rows(&mut self.control, &sql).await?;
        let [phase, copied, pause, error] = rows.first().map(Vec::as_slice).unwrap_or_default()
        else {
            anyhow::bail!("job {id} not found")
        };
        ensure!(phase != "failed", "job {id} failed: {error}");
        let (rows, pause_ms) = (copied.parse()?, pause.parse()?);
        Ok(JobStatus { id: id.to_owned(), phase: phase.clone(), rows, pause_ms })
    }

    /// Waits until a job is in one of these phases.
    pub(super) async fn reaches(&mut self, id: &str, phases: &[&str]) -> Result<JobStatus> {
        let begun = Instant::now();
        loop {
            let told = self.poll_job(id).await?;
            if phases.contains(&told.phase.as_str()) {
                return Ok(told);
            }
            ensure!(begun.elapsed() < JOB_MAX, "job {id} is stuck in phase {}", told.phase);
            // Frequent polls would load the servers, and count as client traffic for the throttle.
            tokio::time::sleep((begun.elapsed() / 100).max(POLL_INTERVAL * 6)).await;
        }
    }
}
