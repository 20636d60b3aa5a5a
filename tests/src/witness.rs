//! Clients that write rows on two shards and track which must exist. Each read checks for every row
//! acknowledged to any client, which detects stale reads from a former primary.

use crate::{sql, wait};
use anyhow::{Context, Result, bail, ensure};
use futures_util::future::BoxFuture;
use mysql_async::{Conn, Opts, prelude::Queryable};
use shardline_base::Shutdown;
use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
    time::{Duration, Instant},
};
use tokio::{sync::watch, task::JoinHandle};

/// Number of clients.
pub const CLIENTS: u32 = 6;
/// A statement that takes longer is stuck.
const STUCK: Duration = Duration::from_secs(45);
/// If proxies may fail, a client leaves one that is unresponsive for this long.
const SILENCE: Duration = Duration::from_secs(5);
/// Pause between attempts to find a proxy.
const LOOK_PAUSE: Duration = Duration::from_millis(50);
/// Initial balance of each account.
const BALANCE: i64 = 1_000;
/// How long transactions may remain in doubt at the end.
const DECIDED: Duration = Duration::from_secs(60);
/// Error numbers that guarantee that the statement had no effect.
const NOT_DONE: [u16; 7] = [1213, 1205, 1429, 1290, 1040, 1235, 9101];

/// One of the two shards, by the value of `place`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WitnessShard {
    /// The shard `s1`.
    One,
    /// The shard `s2`.
    Two,
}

impl WitnessShard {
    /// Returns the value of the `place` column for this shard.
    pub fn number(self) -> u32 {
        match self {
            WitnessShard::One => 1,
            WitnessShard::Two => 2,
        }
    }

    /// The shard's name.
    pub fn shard(self) -> &'static str {
        match self {
            WitnessShard::One => "s1",
            WitnessShard::Two => "s2",
        }
    }
}

/// A row: place, client and sequence number.
pub type Entry = (u32, u32, u32);

/// The combined observations of all clients.
#[derive(Debug, Default)]
pub struct WitnessReport {
    /// Rows that were acknowledged.
    pub acknowledged: BTreeSet<Entry>,
    /// Rows whose insert has an unknown outcome.
    pub unknown: BTreeSet<Entry>,
    /// Number of inserts that a server rejected.
    pub refused: u64,
    /// Failed autocommit statements, with their errors.
    pub failed_alone: Vec<String>,
    /// Number of acknowledged transfers.
    pub transfers: u64,
}

/// Creates the clients' tables on two shards.
pub async fn create(connection: &mut Conn) -> Result<()> {
    let by = "SHARD BY LIST (place) (VALUES IN (1) ON s1, VALUES IN (2) ON s2)";
    let entry = format!(
        "CREATE TABLE f.entry (place INT NOT NULL, client INT NOT NULL, n INT NOT NULL, \
         PRIMARY KEY (place, client, n)) {by}"
    );
    let account = format!(
        "CREATE TABLE f.account (place INT NOT NULL, client INT NOT NULL, balance BIGINT NOT NULL, \
         PRIMARY KEY (place, client)) {by}"
    );
    let rows: Vec<String> =
        (0..2 * CLIENTS).map(|at| format!("({}, {}, {BALANCE})", at % 2 + 1, at / 2)).collect();
    let rows = format!("INSERT INTO f.account VALUES {}", rows.join(", "));
    sql::run(connection, &["CREATE DATABASE f", &entry, &account, &rows]).await
}

/// Checks that all acknowledged rows exist, and that any others had unknown outcomes.
pub async fn check(options: &Opts, seen: &WitnessReport) -> Result<()> {
    let mut connection = sql::connect(options.clone()).await?;
    let all = format!("SELECT place, client, n FROM f.entry WHERE client < {CLIENTS}");
    let found: Vec<Entry> = connection.query(all).await?;
    let found: BTreeSet<Entry> = found.into_iter().collect();
    let lost: Vec<_> = seen.acknowledged.difference(&found).take(10).collect();
    ensure!(lost.is_empty(), "acknowledged and lost: {lost:?}");
    let may: BTreeSet<_> = seen.acknowledged.union(&seen.unknown).copied().collect();
    let strange: Vec<_> = found.difference(&may).take(10).collect();
    ensure!(strange.is_empty(), "refused and there: {strange:?}");
    wait::until("no transaction is undecided", DECIDED, || async {
        let mut connection = sql::connect(options.clone()).await?;
        let sum = sql::value(&mut connection, "SELECT SUM(balance) FROM f.account").await?;
        let expected = i64::from(2 * CLIENTS) * BALANCE;
        ensure!(sum == expected.to_string(), "the accounts have {sum}");
        Ok(())
    })
    .await
}

/// The proxies that a client may connect to.
#[derive(Clone, Debug)]
pub struct Proxies {
    /// Connection options for each proxy.
    pub all: Vec<Opts>,
    /// Whether proxies may fail; if not, a lost session is an error.
    pub may_fail: bool,
}

/// State shared between the clients.
struct Together {
    successes: [watch::Sender<Instant>; 2],
    /// Number of rows acknowledged to any client, for each shard.
    acknowledged: [AtomicU64; 2],
}

/// The running clients.
pub struct Clients {
    stop: Shutdown,
    running: Vec<JoinHandle<Result<WitnessReport>>>,
    together: Arc<Together>,
}

impl Clients {
    /// Starts all clients on one proxy, which must not fail.
    pub fn start(proxy: &Opts) -> Self {
        let proxies = Proxies { all: vec![proxy.clone()], may_fail: false };
        let mut clients = Self::none();
        (0..CLIENTS).for_each(|_| clients.add(proxies.clone(), tokio::spawn));
        clients
    }

    /// Creates an empty set of clients.
    pub fn none() -> Self {
        let now = Instant::now();
        let together = Together {
            successes: [watch::Sender::new(now), watch::Sender::new(now)],
            acknowledged: Default::default(),
        };
        Self { stop: Shutdown::new(), running: Vec::new(), together: Arc::new(together) }
    }

    /// Adds one of the [`CLIENTS`] clients and runs it with `spawn`.
    pub fn add(
        &mut self,
        proxies: Proxies,
        spawn: impl FnOnce(
            BoxFuture<'static, Result<WitnessReport>>,
        ) -> JoinHandle<Result<WitnessReport>>,
    ) {
        let number = self.running.len() as u32;
        let client = Client {
            number,
            at: number as usize,
            proxies,
            connection: None,
            together: self.together.clone(),
            next: 0,
            seen: WitnessReport::default(),
        };
        let stop = self.stop.clone();
        let run = async move {
            let seen = client.run(stop).await.with_context(|| format!("client {number}"));
            // A test that fails while it waits for a write never joins this client.
            seen.inspect_err(|error| println!("{error:#}"))
        };
        self.running.push(spawn(Box::pin(run)));
    }

    /// Waits for a successful write to `place` that *started* after `after`; returns the time.
    pub async fn success_after(
        &self,
        place: WitnessShard,
        after: Instant,
        limit: Duration,
    ) -> Result<Instant> {
        let mut successes = self.together.successes[place as usize].subscribe();
        let deadline = after + limit;
        loop {
            let last = *successes.borrow_and_update();
            if last > after {
                // Not when it was begun: it may have waited in a proxy for all of an outage.
                return Ok(Instant::now());
            }
            if self.running.iter().any(JoinHandle::is_finished) {
                bail!("a client has ended; its error is in the output");
            }
            match tokio::time::timeout_at(deadline.into(), successes.changed()).await {
                Ok(changed) => changed.context("the clients are gone")?,
                Err(_) => bail!("no write has succeeded for {} s", limit.as_secs()),
            }
        }
    }

    /// Stops the clients and returns their combined observations.
    pub async fn finish(self) -> Result<WitnessReport> {
        self.stop.trigger();
        let mut all = WitnessReport::default();
        for client in self.running {
            let seen = client.await.context("a client panicked")??;
            all.acknowledged.extend(seen.acknowledged);
            all.unknown.extend(seen.unknown);
            all.refused += seen.refused;
            all.failed_alone.extend(seen.failed_alone);
            all.transfers += seen.transfers;
        }
        Ok(all)
    }
}

/// The outcome of a statement.
enum Answer {
    Done(Option<(u64, u64)>),
    /// Failed with this error number.
    Failed(u16),
    /// Unknown: the proxy is down or unresponsive.
    Lost,
}

struct Client {
    number: u32,
    proxies: Proxies,
    /// Index of the proxy in use.
    at: usize,
    connection: Option<Conn>,
    together: Arc<Together>,
    next: u32,
    seen: WitnessReport,
}

impl Client {
    async fn run(mut self, stop: Shutdown) -> Result<WitnessReport> {
        while !stop.is_triggered() {
            if self.connection.is_none() && !self.connect().await? {
                tokio::time::sleep(LOOK_PAUSE).await;
                continue;
            }
            self.next += 1;
            let place =
                if self.next.is_multiple_of(2) { WitnessShard::One } else { WitnessShard::Two };
            let turn = async {
                match self.next % 5 {
                    0 => self.transfer().await,
                    1 => self.count(place).await,
                    _ => self.insert(place).await,
                }
            };
            tokio::time::timeout(STUCK, turn).await.context("a statement is stuck")??;
            tokio::time::sleep(Duration::from_millis(4)).await;
        }
        Ok(self.seen)
    }

    /// Tries the next proxy.
    async fn connect(&mut self) -> Result<bool> {
        let options = self.proxies.all[self.at % self.proxies.all.len()].clone();
        // Like a statement, a login can wait for a failover.
        let limit = if self.proxies.may_fail { SILENCE } else { STUCK };
        let connected = tokio::time::timeout(limit, sql::connect(options)).await;
        match connected.context("a login takes long").flatten() {
            Ok(connection) => self.connection = Some(connection),
            Err(error) if !self.proxies.may_fail => return Err(error),
            Err(_) => self.at += 1,
        }
        Ok(self.connection.is_some())
    }

    async fn ask(&mut self, text: &str) -> Result<Answer> {
        let Some(connection) = &mut self.connection else { return Ok(Answer::Lost) };
        let asked = connection.query_first(text);
        let asked = match self.proxies.may_fail {
            true => tokio::time::timeout(SILENCE, asked).await,
            false => Ok(asked.await),
        };
        let lost = match asked {
            Ok(Ok(found)) => return Ok(Answer::Done(found)),
            Ok(Err(error)) => match sql::error_number(&error) {
                Some(number) => {
                    self.seen.failed_alone.push(error.to_string());
                    return Ok(Answer::Failed(number));
                }
                None => error.to_string(),
            },
            Err(_) => "it is silent".to_owned(),
        };
        ensure!(self.proxies.may_fail, "the session ended: {lost}");
        self.connection = None;
        self.at += 1;
        Ok(Answer::Lost)
    }

    async fn insert(&mut self, place: WitnessShard) -> Result<()> {
        let entry = (place.number(), self.number, self.next);
        let text = format!("INSERT INTO f.entry VALUES ({}, {}, {})", entry.0, entry.1, entry.2);
        let begun = Instant::now();
        match self.ask(&text).await? {
            Answer::Done(_) => {
                self.seen.acknowledged.insert(entry);
                self.together.acknowledged[place as usize].fetch_add(1, SeqCst);
                // The time at which it was begun: nothing that went through before counts.
                self.together.successes[place as usize].send_if_modified(|last| {
                    let newer = begun > *last;
                    if newer {
                        *last = begun;
                    }
                    newer
                });
            }
            Answer::Failed(number) if NOT_DONE.contains(&number) => self.seen.refused += 1,
            Answer::Failed(_) | Answer::Lost => {
                self.seen.unknown.insert(entry);
            }
        }
        Ok(())
    }

    /// Checks that all acknowledged rows exist and no rejected row does.
    async fn count(&mut self, place: WitnessShard) -> Result<()> {
        let of_place = |all: &BTreeSet<Entry>| {
            all.iter().filter(|entry| entry.0 == place.number()).count() as u64
        };
        let least = of_place(&self.seen.acknowledged);
        let most = least + of_place(&self.seen.unknown);
        let of_all = self.together.acknowledged[place as usize].load(SeqCst);
        let text = format!(
            "SELECT COUNT(*), COALESCE(SUM(client = {}), 0) FROM f.entry WHERE place = {} AND client < {CLIENTS}",
            self.number,
            place.number(),
        );
        let Answer::Done(found) = self.ask(&text).await? else { return Ok(()) };
        let (all, own) = found.context("no count")?;
        ensure!(
            (least..=most).contains(&own),
            "{own} rows at {place:?}: at least {least} and at most {most} were written"
        );
        ensure!(all >= of_all, "{all} rows at {place:?}, {of_all} were acknowledged before");
        Ok(())
    }

    /// Transfers 1 between the client's two accounts, which are on different shards.
    async fn transfer(&mut self) -> Result<()> {
        let of = |place: u32, by: i32| {
            format!(
                "UPDATE f.account SET balance = balance + {by} WHERE place = {place} AND client = {}",
                self.number
            )
        };
        let alone = self.seen.failed_alone.len();
        let mut done = true;
        for text in ["BEGIN".to_owned(), of(1, -1), of(2, 1), "COMMIT".to_owned()] {
            done = matches!(self.ask(&text).await?, Answer::Done(_));
            if !done {
                // What is still open must not stay so.
                self.ask("ROLLBACK").await?;
                break;
            }
        }
        self.seen.failed_alone.truncate(alone);
        self.seen.transfers += u64::from(done);
        Ok(())
    }
}
