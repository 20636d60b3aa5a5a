//! Clients that write through Shardline during an import, and check every answer against a model.
//!
//! Their tables have what an import could get wrong: AUTO_INCREMENT ids and `LAST_INSERT_ID()`, a
//! trigger, a cascading foreign key, a unique key across shards, and a shard key that changes.

use crate::{random::Random, sql};
use anyhow::{Context, Result, ensure};
use mysql_async::{Conn, Opts, OptsBuilder, prelude::Queryable};
use shardline_base::Shutdown;
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};
use tokio::task::JoinHandle;

/// The number of accounts of each client. No two clients share one, so none waits for another.
const ACCOUNTS: u64 = 10;
const CLIENTS_MAX: u64 = 4;
const PAUSE: Duration = Duration::from_millis(40);

/// Their rules in `cluster.yaml`, below `tables:`.
pub const RULES: &str = "      checked_account: {shard_by: hash(id)}
      checked_entry: {shard_by: hash(account), colocate: checked_account}
      checked_note: {shard_by: hash(id)}
";

/// Creates their tables in the current database.
pub async fn create_tables(connection: &mut Conn) -> Result<()> {
    let accounts =
        (0..ACCOUNTS * CLIENTS_MAX).map(|id| format!("({id}, 0, 0)")).collect::<Vec<_>>();
    let statements = [
        "CREATE TABLE checked_account (id INT PRIMARY KEY, balance BIGINT, entries INT)",
        "CREATE TABLE checked_entry (id BIGINT AUTO_INCREMENT PRIMARY KEY, account INT NOT NULL, \
         tag BIGINT NOT NULL UNIQUE)",
        "CREATE TABLE checked_note (id BIGINT PRIMARY KEY, entry BIGINT NOT NULL, \
         FOREIGN KEY (entry) REFERENCES checked_entry (id) ON DELETE CASCADE)",
        "CREATE TRIGGER count_entry AFTER INSERT ON checked_entry FOR EACH ROW \
         UPDATE checked_account SET entries = entries + 1 WHERE id = NEW.account",
        &format!("INSERT INTO checked_account VALUES {}", accounts.join(", ")),
    ];
    sql::run(connection, &statements).await
}

/// What a client's rows must be.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Model {
    /// The balance and the number of entries ever made, by account.
    accounts: BTreeMap<u64, (i64, i64)>,
    /// The account of each entry, by tag. Each entry has one note, whose id is that tag.
    entries: BTreeMap<u64, u64>,
}

/// What the clients have seen.
#[derive(Debug, Default)]
pub struct Outcome {
    /// The number of transactions that were committed.
    pub commits: u64,
    /// The errors of those that were not.
    pub failures: Vec<String>,
    /// The longest time that a statement took.
    pub longest: Duration,
}

/// Running clients.
#[derive(Debug)]
pub struct Checker {
    stop: Shutdown,
    commits: Arc<AtomicU64>,
    clients: Vec<JoinHandle<Result<Outcome>>>,
}

struct Client {
    number: u64,
    options: Opts,
    random: Random,
    model: Model,
    outcome: Outcome,
}

impl Checker {
    /// Starts one client for each of `options`, in `database`.
    pub fn start(options: Vec<OptsBuilder>, database: &str) -> Self {
        let (stop, commits) = (Shutdown::new(), Arc::<AtomicU64>::default());
        let clients = (0..CLIENTS_MAX).zip(options).map(|(number, options)| {
            let accounts = (0..ACCOUNTS).map(|at| (number * ACCOUNTS + at, (0, 0))).collect();
            let (model, options) =
                (Model { accounts, ..Model::default() }, options.db_name(Some(database)).into());
            let client = Client {
                number,
                options,
                random: Random::new(number + 1),
                model,
                outcome: Outcome::default(),
            };
            tokio::spawn(client.run(stop.clone(), commits.clone()))
        });
        Self { clients: clients.collect(), stop, commits }
    }

    /// Waits until the clients have committed `count` more transactions.
    pub async fn wait_for(&mut self, count: u64) -> Result<()> {
        let (wanted, deadline) =
            (self.commits.load(Relaxed) + count, Instant::now() + Duration::from_secs(180));
        while self.commits.load(Relaxed) < wanted {
            if let Some(ended) = self.clients.iter_mut().find(|client| client.is_finished()) {
                ended.await??;
            }
            ensure!(
                Instant::now() < deadline,
                "the clients make no progress: {:?}",
                self.end().await?
            );
            tokio::time::sleep(PAUSE).await;
        }
        Ok(())
    }

    /// Stops the clients. It fails if one has seen rows that its model does not allow.
    pub async fn end(&mut self) -> Result<Outcome> {
        self.stop.trigger();
        let mut all = Outcome::default();
        for client in self.clients.drain(..) {
            let one = client.await??;
            (all.commits, all.longest) = (all.commits + one.commits, all.longest.max(one.longest));
            all.failures.extend(one.failures);
        }
        Ok(all)
    }
}

impl Client {
    async fn run(mut self, stop: Shutdown, commits: Arc<AtomicU64>) -> Result<Outcome> {
        // After an error, the last transaction may or may not be committed.
        let (mut connection, mut perhaps, mut round) = (None, None, 0);
        while stop.or(tokio::task::yield_now()).await.is_some() {
            round += 1;
            let mut next = self.model.clone();
            let attempt = async {
                let connection = match &mut connection {
                    Some(connection) => connection,
                    None => connection.insert(Conn::new(self.options.clone()).await?),
                };
                if perhaps.is_some() || round % 5 == 0 {
                    return self.read(connection).await.map(Some);
                }
                self.write(connection, &mut next, round * CLIENTS_MAX + self.number)
                    .await
                    .map(|()| None)
            };
            let attempt = attempt.await;
            match attempt {
                Ok(Some(found)) => {
                    let is_allowed =
                        found == self.model || perhaps.take().is_some_and(|it| it == found);
                    ensure!(
                        is_allowed,
                        "client {} has {:?}, and found {found:?}",
                        self.number,
                        self.model
                    );
                    (self.model, perhaps) = (found, None);
                }
                Ok(None) => {
                    (self.model, self.outcome.commits) = (next, self.outcome.commits + 1);
                    commits.fetch_add(1, Relaxed);
                }
                Err(error) => {
                    self.outcome.failures.push(format!("{error:#}"));
                    (connection, perhaps) = (None, perhaps.or(Some(next)));
                    tokio::time::sleep(PAUSE * 5).await;
                }
            }
        }
        if perhaps.is_none() {
            let found = self.read(&mut Conn::new(self.options.clone()).await?).await?;
            ensure!(found == self.model, "at the end, {:?} is {found:?}", self.model);
        }
        Ok(self.outcome)
    }

    async fn timed<T>(
        &mut self,
        sql: &str,
        statement: impl Future<Output = mysql_async::Result<T>>,
    ) -> Result<T> {
        let began = Instant::now();
        let result = statement.await;
        self.outcome.longest = self.outcome.longest.max(began.elapsed());
        result.with_context(|| sql.to_owned())
    }

    /// Runs one transaction, whose effect it first applies to `model`.
    async fn write(&mut self, connection: &mut Conn, model: &mut Model, tag: u64) -> Result<()> {
        let [from, to] =
            [(); 2].map(|()| self.number * ACCOUNTS + self.random.below(ACCOUNTS as usize) as u64);
        let mut statements = vec!["BEGIN".to_owned()];
        for (account, amount) in [(from, -7), (to, 7)] {
            statements.push(format!(
                "UPDATE checked_account SET balance = balance + {amount} WHERE id = {account}"
            ));
            model.accounts.entry(account).or_default().0 += amount;
        }
        let oldest = model.entries.first_key_value().map(|(tag, _)| *tag);
        match (oldest, self.random.below(4)) {
            (Some(oldest), choice) if choice == 0 || model.entries.len() > 20 => {
                statements.push(format!("DELETE FROM checked_entry WHERE tag = {oldest}"));
                model.entries.remove(&oldest);
            }
            (Some(oldest), 1) => {
                statements
                    .push(format!("UPDATE checked_entry SET account = {to} WHERE tag = {oldest}"));
                model.entries.insert(oldest, to);
            }
            _ => {
                statements.push(format!(
                    "INSERT INTO checked_entry (account, tag) VALUES ({from}, {tag})"
                ));
                statements
                    .push(format!("INSERT INTO checked_note VALUES ({tag}, LAST_INSERT_ID())"));
                model.entries.insert(tag, from);
                model.accounts.entry(from).or_default().1 += 1;
            }
        }
        statements.push("COMMIT".to_owned());
        for sql in &statements {
            self.timed(sql, connection.query_drop(sql)).await?;
        }
        Ok(())
    }

    /// Reads the client's rows with prepared statements, once its last transaction has ended.
    async fn read(&mut self, connection: &mut Conn) -> Result<Model> {
        // A range would also lock the next row on each shard, which belongs to another client.
        let ids: Vec<u64> = self.model.accounts.keys().copied().collect();
        let sql = format!(
            "SELECT id, balance, entries FROM checked_account FORCE INDEX (PRIMARY) \
             WHERE id IN ({}) FOR UPDATE",
            vec!["?"; ids.len()].join(",")
        );
        let accounts: Vec<(u64, i64, i64)> = self.timed(&sql, connection.exec(&sql, ids)).await?;
        // A note without its entry, or with another one, shows as a wrong account.
        let sql = "SELECT n.id, IF(e.tag = n.id, e.account, 9999) FROM checked_note n \
                   LEFT JOIN checked_entry e ON e.id = n.entry WHERE n.id % ? = ?";
        let entries = self.timed(sql, connection.exec(sql, (CLIENTS_MAX, self.number))).await?;
        let accounts = accounts.into_iter().map(|(id, balance, entries)| (id, (balance, entries)));
        Ok(Model { accounts: accounts.collect(), entries: entries.into_iter().collect() })
    }
}
