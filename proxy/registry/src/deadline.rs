//! What background tasks see of running statements, and the deadlines at which they are stopped.

use super::{Registration, Registry, SLEEP, SessionEntry};
use shardline_error::SqlError;
use shardline_model::id::ShardId;
use shardline_txn_driver::open::{BackendThread, OpenTransactions};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};
use tokio::sync::Notify;

/// Interval between checks of the deadlines, and so the most by which one is late.
const PERIOD: Duration = Duration::from_millis(20);

/// Wakes the task that enforces deadlines, which sleeps while there are none.
#[derive(Debug, Default)]
pub(super) struct Alarm {
    is_armed: AtomicBool,
    wake: Notify,
}

/// A command that a session is running.
#[derive(Clone, Debug)]
pub struct RunningCommand {
    /// The session.
    pub session: Arc<SessionEntry>,
    /// The session's user name.
    pub user: String,
    /// When the command began.
    pub since: Instant,
    /// The digest of its current statement.
    pub digest: u64,
    /// Whether that statement writes or locks rows.
    pub takes_locks: bool,
}

impl Registry {
    fn entries(&self) -> Vec<Arc<SessionEntry>> {
        self.sessions.lock().by_id.values().cloned().collect()
    }

    /// Lists the commands that are running, oldest first.
    pub fn running_commands(&self) -> Vec<RunningCommand> {
        let command = |session: Arc<SessionEntry>| {
            let activity = session.activity.lock();
            let is_statement = activity.command != SLEEP && !activity.statement.is_empty();
            is_statement.then(|| RunningCommand {
                session: session.clone(),
                user: activity.user.clone(),
                since: activity.since,
                digest: session.digest.load(Ordering::Relaxed),
                takes_locks: session.takes_locks.load(Ordering::Relaxed),
            })
        };
        let mut all: Vec<_> = self.entries().into_iter().filter_map(command).collect();
        all.sort_by_key(|command| command.since);
        all
    }

    /// Lists the backend connections of running statements and open transactions, by session.
    pub fn backend_threads(&self) -> Vec<(u32, BackendThread)> {
        let mut all = Vec::new();
        for entry in self.entries() {
            let packed = entry.backend.load(Ordering::Relaxed);
            let latest =
                BackendThread { shard: ShardId((packed >> 32) as u32), thread: packed as u32 };
            let is_branch = entry.branches.lock().iter().any(|(shard, _)| *shard == latest.shard);
            if packed != 0 && (is_branch || entry.activity.lock().command != SLEEP) {
                all.push((entry.id, latest));
            }
        }
        for view in self.multi_shard() {
            all.extend(view.places.iter().map(|place| (view.session, *place)));
        }
        all
    }

    /// Stops a command at `at` with `error`, unless it has ended or has an earlier deadline.
    pub fn stop_at(&self, command: &RunningCommand, at: Instant, error: Arc<SqlError>) {
        self.set_deadline(&command.session, Some(command.since), at, error);
    }

    fn set_deadline(
        &self,
        entry: &SessionEntry,
        since: Option<Instant>,
        at: Instant,
        error: Arc<SqlError>,
    ) {
        let mut activity = entry.activity.lock();
        let is_running = activity.command != SLEEP && since.is_none_or(|it| it == activity.since);
        if is_running && activity.deadline.as_ref().is_none_or(|(known, _)| at < *known) {
            activity.deadline = Some((at, error));
            if !self.deadlines.is_armed.swap(true, Ordering::SeqCst) {
                self.deadlines.wake.notify_one();
            }
        }
    }

    /// Stops the statements whose deadline has passed. Never returns; cancel-safe.
    pub async fn enforce_deadlines(&self) {
        loop {
            if !self.deadlines.is_armed.load(Ordering::SeqCst) {
                self.deadlines.wake.notified().await;
            }
            tokio::time::sleep(PERIOD).await;
            self.deadlines.is_armed.store(false, Ordering::SeqCst);
            let now = Instant::now();
            for entry in self.entries() {
                // Holding this lock keeps the session from starting its next statement.
                let mut activity = entry.activity.lock();
                if let Some((_, error)) = activity.deadline.take_if(|(at, _)| *at <= now) {
                    entry.kill.throw_with(error);
                } else if activity.deadline.is_some() {
                    self.deadlines.is_armed.store(true, Ordering::SeqCst);
                }
            }
        }
    }
}

impl RunningCommand {
    /// Adds to the time that the command has waited for row locks, unless it has ended.
    pub fn add_lock_wait(&self, time: Duration) {
        let mut activity = self.session.activity.lock();
        if activity.since == self.since {
            activity.lock_wait += time;
        }
    }
}

impl Registration {
    /// Records the statement that is about to run.
    #[inline]
    pub fn set_digest(&self, digest: u64, takes_locks: bool) {
        self.digest.store(digest, Ordering::Relaxed);
        self.takes_locks.store(takes_locks, Ordering::Relaxed);
    }

    /// Stops the running statement at `at` with `error`, unless it has an earlier deadline.
    pub fn set_deadline(&self, at: Instant, error: Arc<SqlError>) {
        self.registry.set_deadline(&self.entry, None, at, error);
    }

    /// Removes the deadline between two statements of one command, even if it has just passed.
    pub fn clear_deadline(&self) {
        self.activity.lock().deadline = None;
        if self.kill.reason().is_some() {
            self.kill.rearm();
        }
    }

    /// Returns how long samples have found the latest command waiting for row locks.
    pub fn lock_wait(&self) -> Duration {
        self.activity.lock().lock_wait
    }
}
