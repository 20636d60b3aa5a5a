//! Fences and sweeps a dead incarnation by driving [`Fencing`] and [`Sweep`] over control
//! connections. Every step is idempotent and may run on two proxies at once.
//!
//! The incarnation is marked dead before its accounts are listed and locked, and a proxy creates
//! its account before it reads the dead mark. So either fencing finds the account, or its creator
//! finds itself dead. Missing `_shardline` tables are created first, because the mark is what stops
//! a proxy that resumes after a long pause.

use crate::{
    Distributed, account::account_name, anchor::number, control::ControlError, setup::SetupError,
};
use parking_lot::Mutex;
use shardline_backend::TextResult;
use shardline_model::{
    er,
    id::{Incarnation, ShardId},
};
use shardline_txn::{
    fencing::{self, Fencing},
    rules::Rules,
    sql,
    sweep::{self, Sweep, SweepResult},
};
use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::task::JoinSet;

/// Timeout for one attempt. The next attempt uses the shards that exist then.
const ATTEMPT_LIMIT: Duration = Duration::from_secs(5);
/// Interval between looks at connections that were killed.
const KILL_PAUSE: Duration = Duration::from_millis(10);
/// Part of the process list state of a thread that waits for a semi-sync acknowledgement.
const WAITING_FOR_REPLICA: &str = "semi-sync";
/// The process list's user for a connection that is still authenticating.
const LOGGING_IN: &str = "unauthenticated user";

/// Connections that were authenticating when the account was locked, and so may have passed the
/// lock check already. Later logins are rejected.
type LoggingIn = Arc<Mutex<HashMap<ShardId, BTreeSet<u64>>>>;

/// Whether the error means that the `_shardline` tables do not exist.
pub(super) fn has_no_tables(error: &ControlError) -> bool {
    matches!(error.number(), Some(er::NO_SUCH_TABLE | er::BAD_DB_ERROR))
}

impl Distributed {
    /// Makes one attempt to fence an incarnation on all shards. The error says what blocked it.
    pub(super) async fn fence(self: &Arc<Self>, incarnation: Incarnation) -> Result<(), String> {
        let hindrance = Arc::new(Mutex::new(String::new()));
        let driving = self.drive_fencing(incarnation, &hindrance);
        match tokio::time::timeout(ATTEMPT_LIMIT, driving).await {
            Ok(()) => Ok(()),
            Err(_) => Err(std::mem::take(&mut *hindrance.lock())),
        }
    }

    async fn drive_fencing(
        self: &Arc<Self>,
        incarnation: Incarnation,
        hindrance: &Arc<Mutex<String>>,
    ) {
        let mut machine = Fencing::new(incarnation, self.meta.catalog().shard_ids());
        let mut commands = machine.step(Instant::now(), fencing::Event::Begin);
        // Dropping the set cancels the steps in progress.
        let mut running = JoinSet::new();
        let logging_in = LoggingIn::default();
        let mut wake = None;
        loop {
            for command in commands {
                let step = match command {
                    fencing::Command::WakeAt(at) => {
                        wake = Some(at);
                        continue;
                    }
                    fencing::Command::Finish => return,
                    fencing::Command::LockAccount(shard) => (shard, Step::Lock),
                    fencing::Command::KillConnections(shard) => (shard, Step::Kill),
                    fencing::Command::MarkDead(shard) => (shard, Step::Mark),
                };
                let (one, hindrance) = (self.clone(), hindrance.clone());
                let logging_in = logging_in.clone();
                running.spawn(async move {
                    let (shard, step) = step;
                    let done = one.fence_step(shard, incarnation, step, &logging_in).await;
                    done.unwrap_or_else(|error| {
                        *hindrance.lock() = format!("{shard}: {error}");
                        fencing::Event::Failed(shard)
                    })
                });
            }
            let pause = wake.unwrap_or_else(|| Instant::now() + ATTEMPT_LIMIT);
            let event = tokio::select! {
                Some(Ok(event)) = running.join_next() => event,
                () = tokio::time::sleep_until(pause.into()) => {
                    wake = None;
                    fencing::Event::Time
                }
            };
            commands = machine.step(Instant::now(), event);
        }
    }

    async fn fence_step(
        &self,
        shard: ShardId,
        incarnation: Incarnation,
        step: Step,
        logging_in: &LoggingIn,
    ) -> Result<fencing::Event, SetupError> {
        match step {
            Step::Lock => {
                self.setup.lock_account(shard, incarnation).await?;
                logging_in.lock().remove(&shard);
                Ok(fencing::Event::Locked(shard))
            }
            Step::Kill => {
                let left = self.kill_all(shard, incarnation, logging_in).await?;
                Ok(fencing::Event::Remaining(shard, left))
            }
            Step::Mark => {
                self.control.query(shard, &sql::mark_dead(incarnation)).await?;
                Ok(fencing::Event::MarkedDead(shard))
            }
        }
    }

    /// Kills the connections that an incarnation has to a shard now, and waits until they are gone.
    /// Unlike fencing, it lets the incarnation connect again.
    pub(crate) async fn disconnect(
        &self,
        shard: ShardId,
        of: Incarnation,
    ) -> Result<(), ControlError> {
        let sql = format!(
            "SELECT id, user, COALESCE(state, '') FROM information_schema.processlist \
             WHERE user = '{}'",
            account_name(of)
        );
        let mut left = processes(self.control.query(shard, &sql).await?);
        let ids: BTreeSet<u64> = left.iter().map(|one| one.id).collect();
        if !ids.is_empty() {
            tracing::warn!(incarnation = %of, %shard, "killing the connections of a proxy that does not respond");
        }
        while !left.is_empty() {
            for one in left.iter().filter(|one| !one.state.contains(WAITING_FOR_REPLICA)) {
                self.control.kill(shard, one.id).await?;
            }
            tokio::time::sleep(KILL_PAUSE).await;
            left = processes(self.control.query(shard, &sql).await?);
            left.retain(|one| ids.contains(&one.id));
        }
        Ok(())
    }

    /// Kills the account's connections and returns how many remain.
    async fn kill_all(
        &self,
        shard: ShardId,
        of: Incarnation,
        logging_in: &LoggingIn,
    ) -> Result<u32, ControlError> {
        let found = self.connections(shard, of, logging_in).await?;
        for thread in &found.to_kill {
            self.control.kill(shard, *thread).await?;
        }
        if found.to_kill.is_empty() {
            return Ok(found.left);
        }
        Ok(self.connections(shard, of, logging_in).await?.left)
    }

    async fn connections(
        &self,
        shard: ShardId,
        of: Incarnation,
        logging_in: &LoggingIn,
    ) -> Result<IncarnationConnections, ControlError> {
        let user = account_name(of);
        let sql = format!(
            "SELECT id, user, COALESCE(state, '') FROM information_schema.processlist \
             WHERE user IN ('{user}', '{LOGGING_IN}')"
        );
        let rows = processes(self.control.query(shard, &sql).await?);
        let logins = || rows.iter().filter(|one| one.user == LOGGING_IN).map(|one| one.id);
        let mut all = logging_in.lock();
        let first = all.entry(shard).or_insert_with(|| logins().collect());
        first.retain(|id| logins().any(|login| login == *id));
        let own = || rows.iter().filter(|one| one.user == user);
        // A kill does not end a semi-sync wait; that connection is killed after its commit.
        let to_kill = own().filter(|one| !one.state.contains(WAITING_FOR_REPLICA));
        let left = own().count() + first.len();
        Ok(IncarnationConnections {
            to_kill: to_kill.map(|one| one.id).collect(),
            left: u32::try_from(left).unwrap_or(u32::MAX),
        })
    }

    /// Makes one attempt to remove the rows and accounts of an incarnation that was fenced
    /// `fenced_for` ago. Returns true if none remain.
    pub(super) async fn sweep(&self, incarnation: Incarnation, fenced_for: Duration) -> bool {
        let fenced = Instant::now();
        let shards = self.meta.catalog().shard_ids();
        let mut machine =
            Sweep::new(incarnation, shards.iter().copied(), Some(fenced), Rules::default());
        // Fencing has only a wall-clock time, so simulate its age on the monotonic clock.
        let now = fenced + fenced_for;
        let mut commands = machine.step(now, sweep::Event::Begin);
        while let Some(command) = commands.pop() {
            let event = match command {
                sweep::Command::CountBranches(shard) => {
                    match self.count(shard, &sql::count_branches(incarnation)).await {
                        Ok(left) => sweep::Event::Branches(shard, left),
                        Err(_) => sweep::Event::Failed(shard),
                    }
                }
                sweep::Command::Sweep { shard, .. } => self.sweep_shard(shard, incarnation).await,
                sweep::Command::Finish(SweepResult::NotYet) => return false,
                sweep::Command::Finish(SweepResult::Clean) => {
                    return self.drop_accounts(&shards, incarnation).await;
                }
            };
            commands.extend(machine.step(now, event));
        }
        false
    }

    async fn sweep_shard(&self, shard: ShardId, incarnation: Incarnation) -> sweep::Event {
        match self.control.run(shard, &sql::sweep(incarnation)).await {
            Ok(answer) if answer.failed.is_none() => sweep::Event::Swept(shard),
            Ok(_) | Err(_) => sweep::Event::Failed(shard),
        }
    }

    async fn drop_accounts(&self, shards: &[ShardId], incarnation: Incarnation) -> bool {
        for shard in shards {
            if self.setup.drop_account(*shard, incarnation).await.is_err() {
                return false;
            }
        }
        true
    }

    /// Runs a count query; returns 0 if the `_shardline` tables do not exist.
    pub(super) async fn count(&self, shard: ShardId, sql: &str) -> Result<u64, ControlError> {
        match self.control.query(shard, sql).await {
            Ok(result) => {
                let count = result.rows.first().and_then(|row| number(row.first()?.as_ref()?));
                count.ok_or_else(|| {
                    ControlError::Lost("a count query did not return a number".into())
                })
            }
            Err(error) if has_no_tables(&error) => Ok(0),
            Err(error) => Err(error),
        }
    }
}

/// A fencing step on one shard.
#[derive(Clone, Copy)]
enum Step {
    Lock,
    Kill,
    Mark,
}

/// An incarnation's connections on one shard.
struct IncarnationConnections {
    to_kill: Vec<u64>,
    left: u32,
}

/// A row of the process list.
struct ProcessRow {
    id: u64,
    user: String,
    state: String,
}

fn processes(result: TextResult) -> Vec<ProcessRow> {
    let text = |value: &bytes::Bytes| String::from_utf8_lossy(value).into_owned();
    let row = |row: Vec<Option<bytes::Bytes>>| match row.as_slice() {
        [Some(id), Some(user), Some(state)] => {
            Some(ProcessRow { id: number(id)?, user: text(user), state: text(state) })
        }
        _ => None,
    };
    result.rows.into_iter().filter_map(row).collect()
}
