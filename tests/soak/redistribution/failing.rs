//! Injects faults at every fault point of a move: the job driver crashes, its step fails, or the
//! metadata leader, source or target is killed while the driver is paused there. The move must
//! finish with no row lost or duplicated. Fault types rotate over the points; the nightly run tries
//! every combination. Resharding uses the same steps and is tested at every second point.

use crate::redistribution::{
    client::{Clients, Weather},
    fixture::{Kind, MoveFixture},
    jobs::Jobs,
};
use anyhow::{Context, Result, ensure};
use shardline_model::id::JobId;
use shardline_tests::{Cluster, ClusterConfig};
use std::{
    collections::BTreeSet,
    ffi::OsString,
    fs,
    time::{Duration, Instant},
};

/// The fault points that every move passes, from start to finish.
const POINTS: [&str; 18] = [
    "job.adopted",
    "move.prepared",
    "copy.marked",
    "copy.read",
    "lane.begin",
    "lane.commit",
    "lane.committed",
    "stream.transaction",
    "state.save",
    "cutover.held",
    "cutover.acknowledged",
    "switch.before_record",
    "switch.recorded",
    "cutover.before_switch",
    "cutover.switched",
    "purge.piece",
    "move.purged",
    "move.forgotten",
];

/// The component that fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Failure {
    /// The job driver's process.
    Driver,
    /// The current step, which returns an error.
    Step,
    /// The metadata leader.
    Leader,
    /// The source shard's server.
    Source,
    /// The target shard's server.
    Target,
}

const FAILURES: [Failure; 5] =
    [Failure::Driver, Failure::Step, Failure::Leader, Failure::Source, Failure::Target];

/// How long the driver pauses at a point while another process is killed.
const STANDS_MS: u64 = 1_500;
/// How long a killed process stays down.
const AWAY: Duration = Duration::from_millis(600);
/// A run that takes longer is stuck.
const RUN_MAX: Duration = Duration::from_secs(300);

/// Selects one in `every` points, with failures rotating from `first`, or all combinations.
fn runs(first: usize, every: usize) -> Vec<(&'static str, Failure)> {
    let wanted = std::env::var("SHARDLINE_MOVES_FAULTS").unwrap_or_default();
    let (all, every) =
        (wanted == "all", if wanted == "few" { POINTS.len() / 2 + 1 } else { every });
    let mut runs = Vec::new();
    for (number, point) in POINTS.into_iter().enumerate() {
        for (place, failure) in FAILURES.into_iter().enumerate() {
            let comes = number % every == 0 && place == (first + number / every) % FAILURES.len();
            if all || comes {
                runs.push((point, failure));
            }
        }
    }
    runs
}

/// The job that runs while the fault is injected.
#[derive(Clone, Copy, Debug)]
enum Work {
    /// Units move between shards.
    Units,
    /// A table is resharded.
    Table,
}

impl Work {
    /// Starts the job of run `number`; runs alternate in direction.
    async fn begin(self, world: &MoveFixture, number: usize) -> Result<JobId> {
        let (there, part) = (number.is_multiple_of(2), Kind::Hash.part());
        match self {
            Work::Units if there => world.jobs.begin(world.moves(&part)?).await,
            Work::Units => world.jobs.begin(world.moves_back(&part)?).await,
            Work::Table => {
                let clause = if there { "SHARD BY HASH (id)" } else { "SHARD BY HASH (k)" };
                world.jobs.alter(&world.cluster, "d.account", clause).await
            }
        }
    }
}

async fn outlives_every_failure(work: Work, runs: Vec<(&'static str, Failure)>) -> Result<()> {
    let mut world = MoveFixture::start(Kind::Hash, ClusterConfig::default()).await?;
    world.jobs.retry = true;
    let clients = Clients::start(&world.cluster, Weather::Rough);
    let mut failed = Ok(());
    for (number, (point, failure)) in runs.into_iter().enumerate() {
        let began = Instant::now();
        let run = Run { jobs: world.jobs.clone(), point, failure, work, number };
        let done = tokio::time::timeout(RUN_MAX, run.go(&mut world)).await;
        failed = done
            .context("it is stuck")
            .and_then(|done| done)
            .with_context(|| format!("{failure:?} at {point}"));
        println!("{failure:?} at {point}: {:?}", began.elapsed());
        if failed.is_err() || clients.ended() {
            break;
        }
    }
    let seen = clients.finish().await?;
    println!("{}", seen.text());
    failed?;
    let rows = world.check().await?;
    println!("{rows:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_outlives_every_failure_at_every_point() -> Result<()> {
    outlives_every_failure(Work::Units, runs(0, 1)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_that_is_spread_anew_outlives_every_failure() -> Result<()> {
    outlives_every_failure(Work::Table, runs(2, 2)).await
}

struct Run {
    jobs: Jobs,
    point: &'static str,
    failure: Failure,
    work: Work,
    number: usize,
}

impl Run {
    async fn go(&self, world: &mut MoveFixture) -> Result<()> {
        let what = match self.failure {
            Failure::Driver => "crash@1".to_owned(),
            Failure::Step => "error@1".to_owned(),
            Failure::Leader | Failure::Source | Failure::Target => {
                format!("pause:{STANDS_MS}@1")
            }
        };
        let fault: OsString = format!("{}={what}", self.point).into();
        let cluster = &mut world.cluster;
        for number in 0..cluster.proxies.len() {
            let proxy = &mut cluster.proxies[number];
            if proxy.process.pid().is_ok() {
                proxy.process.terminate(Duration::from_secs(30)).await?;
            }
            let environment = vec![("SHARDLINE_MOVE_FAULTS".into(), fault.clone())];
            proxy.restart_in(environment).await?;
            cluster.wait_proxy(number).await?;
        }
        let before: Vec<usize> =
            cluster.proxies.iter().map(|proxy| proxy.process.log_text().len()).collect();
        let job = self.work.begin(world, self.number).await?;
        let cluster = &mut world.cluster;
        tokio::select! {
            done = self.jobs.for_good(job) => done?,
            trouble = self.trouble(cluster, &before) => trouble?,
        }
        ensure!(self.met(cluster, &before), "nothing came to the point");
        Ok(())
    }

    /// Returns the indexes of a source shard and a target shard.
    fn ends(&self) -> (usize, usize) {
        if self.number.is_multiple_of(2) { (0, 2) } else { (2, 0) }
    }

    /// Whether a driver has reached the fault point.
    fn met(&self, cluster: &Cluster, before: &[usize]) -> bool {
        cluster.proxies.iter().zip(before).any(|(proxy, before)| {
            let text = proxy.process.log_text();
            let lines = text.get(*before..).unwrap_or_default().lines();
            lines.into_iter().any(|line| line.contains("fault point") && line.contains(self.point))
        })
    }

    /// Injects the fault once and keeps restarting crashed proxies. Runs forever.
    async fn trouble(&self, cluster: &mut Cluster, before: &[usize]) -> Result<()> {
        let mut done = false;
        loop {
            tokio::time::sleep(Duration::from_millis(30)).await;
            for proxy in &mut cluster.proxies {
                if proxy.process.check_running().is_err() {
                    proxy.restart().await?;
                }
            }
            if done || !self.met(cluster, before) {
                continue;
            }
            done = true;
            match self.failure {
                Failure::Driver | Failure::Step => {}
                Failure::Leader => {
                    let leader = cluster.leader().await?;
                    cluster.meta[leader].process.kill().await?;
                    tokio::time::sleep(AWAY).await;
                    cluster.meta[leader].restart().await?;
                }
                Failure::Source => kill(cluster, self.ends().0).await?,
                Failure::Target => kill(cluster, self.ends().1).await?,
            }
        }
    }
}

async fn kill(cluster: &mut Cluster, shard: usize) -> Result<()> {
    cluster.shards[shard].kill().await?;
    tokio::time::sleep(AWAY).await;
    cluster.shards[shard].restart().await
}

#[test]
fn every_fault_point_of_a_move_is_known() -> Result<()> {
    let mut folders = vec![shardline_tests::checkout().join("rebalancer/src")];
    let mut found = BTreeSet::new();
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder)? {
            let path = entry?.path();
            if path.is_dir() {
                folders.push(path);
                continue;
            }
            let text = fs::read_to_string(path)?;
            for call in text.split("point(\"").skip(1) {
                found.extend(call.split('"').next().map(str::to_owned));
            }
        }
    }
    // These belong to online schema changes; the system suite's `online_alter` crashes at each.
    found.retain(|point| !point.starts_with("shadow."));
    let known: BTreeSet<String> = POINTS.iter().map(|point| (*point).to_owned()).collect();
    ensure!(found == known, "there are {found:?}");
    Ok(())
}
