//! The test driver: runs clients through rounds of faults, then audits the result.

use super::constraints;
use crate::bank::{
    audit,
    failures::{self, Done},
    faults::Hits,
    follower::Follower,
    ledger::Bank,
    random::Random,
    reader,
    recorded_operation::{Fate, RecordedOperation},
    teller::Teller,
    uptime::{self, Uptime},
};
use anyhow::{Context, Result, ensure};
use mysql_async::Opts;
use shardline_base::Shutdown;
use shardline_tests::{Cluster, ClusterConfig, Server, cluster::Links, sql, timing, wait};
use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::task::JoinHandle;

/// Number of clients, half on each proxy.
const TELLERS: usize = 8;
/// Default duration, in seconds.
const SECONDS: u64 = 60;
/// A run of at least this many seconds requires many hits of each fault point.
const LONG_SECONDS: u64 = 600;
/// Duration of a fault round; all transactions must be resolved in the pause after it.
const ROUND: Duration = Duration::from_secs(12);
/// The rotation of round types.
const ROUNDS: [Round; 5] =
    [Round::Faults, Round::Lease, Round::Silence, Round::Faults, Round::Faults];
/// How long the proxies run with a shard down before everything is up.
const WITHOUT_SHARD: Duration = Duration::from_millis(1_500);
/// Fault-free time after all transactions are resolved.
const CALM: Duration = Duration::from_secs(2);
/// Every transaction must be resolved within this time of all shards being up.
const RESOLVED: Duration = Duration::from_secs(5);
/// Maximum wait for resolution; longer than the limit so that the time can be reported.
const RESOLVED_MAX: Duration = Duration::from_secs(30);
/// Time limit for cleaning up committed transactions once the load has stopped.
const FORGOTTEN: Duration = Duration::from_secs(30);

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

#[tokio::test(flavor = "multi_thread")]
async fn money_is_constant_whatever_dies() -> Result<()> {
    run(Extra::None).await
}

#[tokio::test(flavor = "multi_thread")]
async fn foreign_keys_and_audit_triggers_hold_whatever_dies() -> Result<()> {
    run(Extra::Constraints).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_of_the_cluster_is_exact_whatever_dies() -> Result<()> {
    run(Extra::Replica).await
}

/// What runs beside the transfers.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Extra {
    None,
    Constraints,
    /// A replica of the cluster binlog, and a rebalance.
    Replica,
}

async fn run(extra: Extra) -> Result<()> {
    let has_constraints = extra == Extra::Constraints;
    let seconds = number("SHARDLINE_BANK_SECONDS").unwrap_or(SECONDS);
    let seed = match number("SHARDLINE_BANK_SEED") {
        Some(seed) => seed,
        None => std::process::id().into(),
    };
    println!("{seconds} s, SHARDLINE_BANK_SEED={seed}");
    let config = ClusterConfig { meta: 1, links: Links::Relays, ..ClusterConfig::default() };
    let cluster = Cluster::start(config).await?;
    let mut bank = Bank::open(&cluster).await?;
    bank.is_rebalanced = extra == Extra::Replica;
    let bank = Arc::new(bank);
    if has_constraints {
        constraints::create(&cluster).await?;
    }
    let mut day = Day::begin(cluster, bank, Random::new(seed));
    let replica = match extra {
        Extra::Replica => Some(Follower::start(&day.cluster).await?),
        Extra::None | Extra::Constraints => None,
    };
    let progress = Arc::new(constraints::Progress::default());
    let racers = (0..if has_constraints { 4 } else { 0 }).map(|number| {
        let proxy = day.cluster.options(number % 2).into();
        let random = Random::new(day.random.next());
        tokio::spawn(constraints::race(proxy, random, progress.clone(), day.stop.clone()))
    });
    let racers: Vec<_> = racers.collect();
    let outcome = async {
        day.run(seconds, has_constraints.then_some(&progress)).await?;
        if let Some(replica) = replica {
            replica.check(&day.cluster).await?;
        }
        if !has_constraints {
            return Ok(());
        }
        for racer in racers {
            racer.await?;
        }
        constraints::check(&day.cluster).await
    };
    let outcome = outcome.await;
    // MariaDB 10.11.19 has been seen to corrupt an index in crash recovery. That fails the test like
    // any other cause, but the message should point at the server.
    let corruption = day.cluster.shards.iter().find_map(Server::damage);
    outcome.with_context(|| match corruption {
        Some(line) => format!("SHARDLINE_BANK_SEED={seed}; a server logged: {line}"),
        None => format!("SHARDLINE_BANK_SEED={seed}"),
    })
}

/// The faults of one round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Round {
    /// Proxy fault points, server failures and link failures.
    Faults,
    /// As `Faults`, and one proxy is paused for longer than its lease.
    Lease,
    /// A server is unresponsive for so long that clients get "outcome unknown" errors.
    Silence,
    /// Proxy fault points only. Some points need every shard, and on a slow machine one server or
    /// another is restarting for nearly all of a `Faults` round.
    Points,
}

/// The state of the running test.
struct Day {
    cluster: Cluster,
    bank: Arc<Bank>,
    random: Random,
    logs: Vec<PathBuf>,
    uptime: Uptime,
    stop: Shutdown,
    tellers: Vec<JoinHandle<Result<Vec<RecordedOperation>>>>,
    readers: Vec<JoinHandle<Result<u64>>>,
    watch: JoinHandle<()>,
    done: Done,
}

impl Day {
    fn begin(cluster: Cluster, bank: Arc<Bank>, mut random: Random) -> Self {
        let (stop, uptime) = (Shutdown::new(), Uptime::default());
        let proxies: Vec<Opts> =
            (0..cluster.proxies.len()).map(|number| cluster.options(number).into()).collect();
        let tellers = (0..TELLERS).map(|number| {
            let mut proxies = proxies.clone();
            proxies.rotate_left(number % 2);
            let teller = Teller {
                bank: bank.clone(),
                number,
                proxies,
                random: Random::new(random.next()),
                stop: stop.clone(),
                next: (number as u64 + 1) << 32,
            };
            tokio::spawn(teller.work())
        });
        let tellers = tellers.collect();
        let readers = (0..proxies.len()).map(|number| {
            let mut proxies = proxies.clone();
            proxies.rotate_left(number);
            tokio::spawn(reader::read(proxies, Random::new(random.next()), stop.clone()))
        });
        let readers = readers.collect();
        let shards = cluster.shards.iter().map(|shard| shard.options()).collect();
        let watch = tokio::spawn(uptime::watch(shards, uptime.clone(), stop.clone()));
        let logs = cluster.proxies.iter().map(|node| node.process.log().to_owned()).collect();
        let done = Done::default();
        Day { cluster, bank, random, logs, uptime, stop, tellers, readers, watch, done }
    }

    /// Runs rounds for at least `seconds`, and until the `racers` have deleted a parent row.
    async fn run(&mut self, seconds: u64, racers: Option<&constraints::Progress>) -> Result<()> {
        // How often each fault point must be reached; a short run need not reach any.
        let (times, each) = match seconds {
            ..SECONDS => (0, 0),
            SECONDS..LONG_SECONDS => (1, 0),
            LONG_SECONDS.. => (20, 5),
        };
        let (begun, wanted) = (Instant::now(), Duration::from_secs(seconds));
        let mut rounds = 0;
        for round in ROUNDS.iter().cycle() {
            rounds += 1;
            let is_overtime = begun.elapsed() >= wanted && rounds > 1;
            self.round(if is_overtime { Round::Points } else { *round }).await?;
            self.calm().await?;
            self.check_tellers().await?;
            let mut missing = self.hits().missing(times, each);
            if racers.is_some_and(|it| !it.has_deleted_parent()) {
                missing.push("the deletion of a parent row");
            }
            if begun.elapsed() >= wanted && missing.is_empty() {
                break;
            }
            // Only a bound on the loop: a busy machine tries fewer points in each round.
            let most = wanted * 2 + Duration::from_secs(180);
            ensure!(begun.elapsed() < most, "never reached: {missing:?}{}", self.hits().text());
        }
        println!("{:.0} s, {rounds} rounds, {:?}", begun.elapsed().as_secs_f32(), self.done.0);
        println!("faults:{}", self.hits().text());
        self.end().await
    }

    fn hits(&self) -> Hits {
        Hits::of_logs(self.logs.iter().map(PathBuf::as_path))
    }

    /// Fails if a client has exited early, which it does only on a violation.
    async fn check_tellers(&mut self) -> Result<()> {
        if let Some(at) = self.tellers.iter().position(JoinHandle::is_finished) {
            self.tellers.remove(at).await.context("a client panicked")??;
        }
        if let Some(at) = self.readers.iter().position(JoinHandle::is_finished) {
            self.readers.remove(at).await.context("a reader panicked")??;
        }
        Ok(())
    }

    /// Runs one round of faults.
    async fn round(&mut self, round: Round) -> Result<()> {
        self.uptime.down();
        let mut random = || Random::new(self.random.next());
        let (first, second, third) = (random(), random(), random());
        let Cluster { proxies, shards, relays, .. } = &mut self.cluster;
        if round == Round::Silence {
            self.done.merge(failures::silence(proxies, shards, first).await?);
            return Ok(());
        }
        let length = if round == Round::Lease { failures::BEYOND_LEASE } else { ROUND };
        let until = Instant::now() + length;
        let [one, other] = proxies.as_mut_slice() else { anyhow::bail!("two proxies") };
        let other = async {
            match round {
                Round::Lease => failures::outlast_lease(other).await,
                Round::Faults | Round::Silence | Round::Points => {
                    failures::proxy(other, &self.logs, second, until).await
                }
            }
        };
        let one = failures::proxy(one, &self.logs, first, until);
        let servers = async {
            match round {
                Round::Points => Ok(Done::default()),
                Round::Faults | Round::Lease | Round::Silence => {
                    failures::servers(shards, relays, third, until).await
                }
            }
        };
        let (one, other, servers) = tokio::try_join!(one, other, servers)?;
        [one, other, servers].into_iter().for_each(|done| self.done.merge(done));
        Ok(())
    }

    /// Restarts everything, in either order, and waits for pending transactions to resolve.
    async fn calm(&mut self) -> Result<()> {
        let late = self.random.below(2 * self.cluster.shards.len() as u64) as usize;
        let Cluster { proxies, shards, .. } = &mut self.cluster;
        if let Some(shard) = shards.get_mut(late) {
            shard.kill().await?;
            self.done.add("server killed");
        }
        for node in proxies {
            if node.process.pid().is_ok() {
                node.process.kill().await?;
                self.done.add("proxy killed");
            }
            node.restart().await?;
        }
        for number in 0..self.cluster.proxies.len() {
            self.cluster.wait_proxy(number).await?;
        }
        if let Some(shard) = self.cluster.shards.get_mut(late) {
            tokio::time::sleep(WITHOUT_SHARD).await;
            shard.restart().await?;
        }
        self.uptime.up();
        let looks = self.uptime.looks();
        let uptime = self.uptime.clone();
        let resolved = wait::until("all is resolved", RESOLVED_MAX, || async {
            ensure!(uptime.looks() >= looks + 2, "the shards were not looked at");
            let left = uptime.left();
            ensure!(left.is_empty(), "{left:?} are unfinished");
            Ok(())
        });
        resolved.await?;
        self.in_time()?;
        tokio::time::sleep(CALM).await;
        self.in_time()
    }

    fn in_time(&self) -> Result<()> {
        let flips = self.uptime.flips();
        ensure!(flips.is_empty(), "decisions that changed: {flips:?}");
        if let Some((worst, xid)) = self.uptime.times().last() {
            let text = format!("{xid} was unfinished for {worst:?} with all shards up");
            ensure!(*worst <= timing::limit(RESOLVED), text);
        }
        Ok(())
    }

    /// Stops the load and audits the data against the reported outcomes.
    async fn end(&mut self) -> Result<()> {
        self.stop.trigger();
        let mut operations = Vec::new();
        for teller in self.tellers.drain(..) {
            operations.extend(teller.await.context("a client panicked")??);
        }
        let mut reads = 0;
        for reader in self.readers.drain(..) {
            reads += reader.await.context("a reader panicked")??;
        }
        ensure!(reads > 0, "nothing was read at the levels atomic and strict");
        println!("{reads} atomic and strict reads");
        (&mut self.watch).await.context("the watch panicked")?;
        let times = self.uptime.times();
        let worst: Vec<_> = times.iter().rev().take(3).collect();
        println!("{} unfinished ones seen, the worst of them {worst:?}", times.len());
        println!("answers but OK: {:#?}", reasons(&operations));
        self.forgotten().await?;
        Follower::wait_for_rebalance(&self.cluster).await?;
        let told = audit::audit(&self.cluster, &self.bank, &operations).await?;
        println!("{told:?}");
        self.logs()
    }

    /// Checks that no lock or prepared branch remains on any shard.
    async fn forgotten(&self) -> Result<()> {
        const LEFT: &str = "SELECT CONCAT((SELECT COUNT(*) FROM _shardline.rlock), ' locks, ', \
             (SELECT COUNT(*) FROM _shardline.branch WHERE state = 1), ' branches')";
        for shard in &self.cluster.shards {
            wait::until("all is forgotten", FORGOTTEN, || async {
                let left = sql::value(&mut shard.connect().await?, LEFT).await?;
                ensure!(left == "0 locks, 0 branches", "{left}");
                Ok(())
            })
            .await?;
        }
        Ok(())
    }

    /// Checks the logs for panics, stuck branches and protocol violations.
    fn logs(&self) -> Result<()> {
        const BAD: [&str; 3] = ["panicked", "is stuck", "commit protocol violation"];
        for log in &self.logs {
            let text = std::fs::read(log)?;
            let text = String::from_utf8_lossy(&text);
            let bad = text.lines().find(|line| BAD.iter().any(|word| line.contains(word)));
            ensure!(bad.is_none(), "{bad:?}");
        }
        Ok(())
    }
}

/// Counts the errors returned to clients, with their variable parts removed.
pub(super) fn reasons(operations: &[RecordedOperation]) -> BTreeMap<String, u64> {
    let mut reasons = BTreeMap::new();
    for operation in operations {
        let text = match &operation.fate {
            Fate::Acknowledged => continue,
            Fate::Refused(text) => format!("refused: {text}"),
            Fate::Unknown(unknown) => format!("unknown: {}", unknown.text),
        };
        let from = text.find("rror").unwrap_or_default();
        let text: String =
            text[from..].chars().filter(|one| !one.is_ascii_digit()).take(130).collect();
        *reasons.entry(text).or_default() += 1;
    }
    reasons
}
