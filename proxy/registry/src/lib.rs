//! The registry of this proxy's sessions: cluster-unique connection ids, each session's activity,
//! and the kill switch that lets one session kill another.

mod balance;
mod deadline;
mod kill;
mod multi_shard;
pub mod worker;

pub use deadline::RunningCommand;
pub use kill::{Kill, KillSwitch};

use multi_shard::MultiShardTxns;
use parking_lot::Mutex;
use shardline_error::SqlError;
use shardline_model::id::{Epoch, ShardId};
use shardline_txn_driver::open::{BackendThread, OpenTransactions};
use smallvec::SmallVec;
use std::{
    borrow::Cow,
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

/// Number of low bits of a connection id that hold the per-proxy counter. The high bits hold the
/// proxy id, so ids are unique in the cluster and fit in 32 bits.
pub const COUNTER_BITS: u32 = 22;

/// Maximum bytes of a statement kept for SHOW PROCESSLIST.
pub const STATEMENT_BYTES_MAX: usize = 4_096;

/// The entry of a statement that runs as several, and of its transaction. An import's switch waits for
/// it. No shard has this id, so data moves ignore it.
pub const COMPOUND: ShardId = ShardId(0);

/// The command shown for an idle session.
const SLEEP: &str = "Sleep";
/// The state of a session whose statement waits for a hold.
pub const WAITING_FOR_CUTOVER: &str = "waiting for cutover";
/// The state of a session whose DDL statement waits for another job.
pub const WAITING_FOR_JOB: &str = "waiting for a schema change";
/// The state of a session whose statement waits for another session's table lock.
pub const WAITING_FOR_TABLE_LOCK: &str = "Waiting for table metadata lock";
/// The state of a session that waits for its own schema change.
pub const CHANGING_SCHEMA: &str = "changing the schema";
const WITHOUT_PLAN: [&str; 4] =
    [WAITING_FOR_CUTOVER, WAITING_FOR_JOB, WAITING_FOR_TABLE_LOCK, CHANGING_SCHEMA];

/// All sessions of a proxy.
#[derive(Debug)]
pub struct Registry {
    sessions: Mutex<Sessions>,
    /// Open multi-shard transactions.
    spreads: MultiShardTxns,
    started: Instant,
    sessions_max: AtomicUsize,
    deadlines: deadline::Alarm,
}

#[derive(Debug, Default)]
struct Sessions {
    last: u32,
    opened: u64,
    by_id: BTreeMap<u32, Arc<SessionEntry>>,
}

/// One session, as other sessions see it.
#[derive(Debug)]
pub struct SessionEntry {
    /// The connection id.
    pub id: u32,
    /// The switch that kills the session or its statement.
    pub kill: KillSwitch,
    activity: Mutex<Activity>,
    /// The transaction's shards, each with an epoch no newer than its branch there.
    branches: Mutex<SmallVec<(ShardId, Epoch), 4>>,
    /// Whether the transaction writes or locks rows, or is about to.
    writing: AtomicBool,
    /// Bit set of [`TABLES`] and [`LOCKS`].
    pins: AtomicU8,
    /// The shard and the thread id of the connection that got its latest statement; 0 for none.
    backend: AtomicU64,
    /// The digest of its latest statement.
    digest: AtomicU64,
    /// Whether that statement writes or locks rows.
    takes_locks: AtomicBool,
}

/// Temporary tables pin a backend connection.
const TABLES: u8 = 1;
/// Named locks pin a backend connection.
const LOCKS: u8 = 2;

#[derive(Debug)]
struct Activity {
    host: String,
    user: String,
    database: Option<String>,
    command: &'static str,
    since: Instant,
    statement: Vec<u8>,
    state: Cow<'static, str>,
    /// When the running statement is stopped, and with which error.
    deadline: Option<(Instant, Arc<SqlError>)>,
    /// How long samples have found the latest command waiting for row locks.
    lock_wait: Duration,
}

/// What SHOW PROCESSLIST shows of one session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionView {
    /// Connection id.
    pub id: u32,
    /// User.
    pub user: String,
    /// Client address.
    pub host: String,
    /// Current database.
    pub database: Option<String>,
    /// The current command, such as `Query` or `Sleep`.
    pub command: Cow<'static, str>,
    /// Time spent in the current command.
    pub elapsed: Duration,
    /// The running statement, truncated; empty when idle.
    pub statement: Vec<u8>,
    /// What the session is waiting for; empty unless it is something other than a shard.
    pub state: Cow<'static, str>,
    /// Why the session keeps backend connections between statements; `None` if it does not.
    pub pinned_by: Option<String>,
}

/// A session's entry in the registry; removed when dropped.
#[derive(Debug)]
pub struct Registration {
    registry: Arc<Registry>,
    entry: Arc<SessionEntry>,
}

impl Registry {
    /// An empty registry for at most `sessions_max` sessions.
    pub fn new(sessions_max: usize) -> Self {
        let (sessions, spreads) = (Mutex::default(), MultiShardTxns::default());
        Registry {
            sessions,
            spreads,
            started: Instant::now(),
            sessions_max: sessions_max.into(),
            deadlines: Default::default(),
        }
    }

    /// Changes the session limit. Open sessions stay.
    pub fn set_sessions_max(&self, sessions_max: usize) {
        self.sessions_max.store(sessions_max, Ordering::Relaxed);
    }

    /// How long this proxy has been up.
    pub fn uptime(&self) -> Duration {
        self.started.elapsed()
    }

    /// How many sessions are connected.
    pub fn connected(&self) -> usize {
        self.sessions.lock().by_id.len()
    }

    /// Returns the number of sessions opened since startup.
    pub fn opened(&self) -> u64 {
        self.sessions.lock().opened
    }

    /// Registers a new connection. `proxy` is the proxy id for its connection id.
    ///
    /// # Errors
    /// The session limit is reached.
    pub fn register(self: &Arc<Self>, proxy: u32, host: String) -> Result<Registration, SqlError> {
        let mut sessions = self.sessions.lock();
        let sessions_max = self.sessions_max.load(Ordering::Relaxed);
        if sessions.by_id.len() >= sessions_max {
            return Err(SqlError::too_many_connections(sessions_max));
        }
        let id = sessions.next_id(proxy);
        sessions.opened += 1;
        let activity = Activity {
            host,
            user: "unauthenticated user".into(),
            database: None,
            command: "Connect",
            since: Instant::now(),
            statement: Vec::new(),
            state: "".into(),
            deadline: None,
            lock_wait: Duration::ZERO,
        };
        let entry = Arc::new(SessionEntry {
            id,
            kill: KillSwitch::default(),
            activity: Mutex::new(activity),
            branches: Mutex::default(),
            writing: AtomicBool::new(false),
            pins: AtomicU8::new(0),
            backend: AtomicU64::new(0),
            digest: AtomicU64::new(0),
            takes_locks: AtomicBool::new(false),
        });
        sessions.by_id.insert(id, entry.clone());
        Ok(Registration { registry: self.clone(), entry })
    }

    /// The session with that id.
    pub fn find(&self, id: u64) -> Option<Arc<SessionEntry>> {
        let id = u32::try_from(id).ok()?;
        self.sessions.lock().by_id.get(&id).cloned()
    }

    /// Whether any transaction has a branch on `shard` from before the epoch `since`.
    pub fn has_older_branch(&self, shard: ShardId, since: Epoch) -> bool {
        let is_older = |(on, epoch): &(ShardId, Epoch)| *on == shard && *epoch < since;
        let sessions = self.sessions.lock();
        sessions.by_id.values().any(|entry| entry.branches.lock().iter().any(is_older))
    }

    /// Whether any transaction has a branch from before `since`. With `writing`, only writers
    /// count.
    pub fn has_older_transaction(&self, since: Epoch, writing: bool) -> bool {
        let is_older = |(_, epoch): &(ShardId, Epoch)| *epoch < since;
        let sessions = self.sessions.lock();
        sessions.by_id.values().any(|entry| {
            entry.branches.lock().iter().any(is_older) && (!writing || entry.is_writing())
        })
    }

    /// Tells every session to disconnect once it is idle and outside a transaction.
    pub fn drain(&self) {
        let entries: Vec<_> = self.sessions.lock().by_id.values().cloned().collect();
        for entry in entries {
            entry.kill.drain();
        }
    }

    /// Lists all sessions by id. `name` maps a shard id to its name.
    pub fn list(&self, name: impl Fn(ShardId) -> String) -> Vec<SessionView> {
        let entries: Vec<_> = self.sessions.lock().by_id.values().cloned().collect();
        entries.iter().map(|entry| entry.view(&name)).collect()
    }

    /// Lists the sessions whose command began before `moment`, once for each backend connection on
    /// which it may be waiting.
    pub fn running_since_before(&self, moment: Instant) -> Vec<(Arc<SessionEntry>, BackendThread)> {
        let entries: Vec<_> = self.sessions.lock().by_id.values().cloned().collect();
        let (transactions, mut found) = (self.multi_shard(), Vec::new());
        for entry in entries {
            let activity = entry.activity.lock();
            if activity.command == SLEEP || activity.since > moment {
                continue;
            }
            let packed = entry.backend.load(Ordering::Relaxed);
            let latest =
                BackendThread { shard: ShardId((packed >> 32) as u32), thread: packed as u32 };
            let own = transactions.iter().filter(|view| view.session == entry.id);
            let places = own.flat_map(|view| view.places.iter().copied());
            found.extend(
                places.chain((packed != 0).then_some(latest)).map(|it| (entry.clone(), it)),
            );
        }
        found
    }

    /// Whether a command that began before `moment` is running, and `matters` by its text. A truncated
    /// text always does. A session that waits for a hold, a job or a table lock has no plan, and will make a new one.
    pub fn is_running_since(&self, moment: Instant, matters: impl Fn(&[u8]) -> bool) -> bool {
        let entries: Vec<_> = self.sessions.lock().by_id.values().cloned().collect();
        entries.iter().any(|entry| {
            let activity = entry.activity.lock();
            activity.command != SLEEP
                && activity.since <= moment
                && !WITHOUT_PLAN.contains(&&*activity.state)
                && (activity.statement.len() >= STATEMENT_BYTES_MAX || matters(&activity.statement))
        })
    }

    /// How many sessions run a statement.
    pub fn running(&self) -> usize {
        let sessions = self.sessions.lock();
        sessions.by_id.values().filter(|entry| entry.activity.lock().command != SLEEP).count()
    }
}

impl Sessions {
    fn next_id(&mut self, proxy: u32) -> u32 {
        let mask = (1 << COUNTER_BITS) - 1;
        loop {
            self.last = (self.last + 1) & mask;
            let id = (proxy << COUNTER_BITS) | self.last;
            if self.last != 0 && !self.by_id.contains_key(&id) {
                return id;
            }
        }
    }
}

impl SessionEntry {
    /// Whether the session's transaction writes or locks rows.
    pub fn is_writing(&self) -> bool {
        self.writing.load(Ordering::SeqCst)
    }

    /// Records whether the open transaction has written or locked rows.
    pub fn set_writing(&self, writing: bool) {
        if self.is_writing() != writing {
            self.writing.store(writing, Ordering::SeqCst);
        }
    }

    /// Records the connection that a statement is being sent on.
    pub fn set_backend(&self, BackendThread { shard, thread }: BackendThread) {
        self.backend.store(u64::from(shard.0) << 32 | u64::from(thread), Ordering::Relaxed);
    }

    /// Records whether temporary tables and named locks pin backend connections.
    pub fn set_pins(&self, tables: bool, locks: bool) {
        let pins = (u8::from(tables) * TABLES) | (u8::from(locks) * LOCKS);
        // Only the session's own task writes this field.
        if self.pins.load(Ordering::Relaxed) != pins {
            self.pins.store(pins, Ordering::Relaxed);
        }
    }

    fn pinned_by(&self, name: &impl Fn(ShardId) -> String) -> Option<String> {
        let mut reasons = Vec::new();
        let shards: Vec<String> = self
            .branches
            .lock()
            .iter()
            .filter(|it| it.0 != COMPOUND)
            .map(|it| name(it.0))
            .collect();
        if !shards.is_empty() {
            reasons.push(format!("a transaction on {}", shards.join(", ")));
        }
        let pins = self.pins.load(Ordering::Relaxed);
        for (pin, reason) in [(TABLES, "temporary tables"), (LOCKS, "named locks")] {
            if pins & pin != 0 {
                reasons.push(reason.to_owned());
            }
        }
        (!reasons.is_empty()).then(|| reasons.join("; "))
    }
}

impl std::ops::Deref for Registration {
    type Target = SessionEntry;

    fn deref(&self) -> &SessionEntry {
        &self.entry
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.registry.spreads.remove(self.entry.id);
        self.registry.sessions.lock().by_id.remove(&self.entry.id);
    }
}

impl SessionEntry {
    /// Sets the user name after authentication.
    pub fn set_user(&self, user: &str) {
        self.activity.lock().user = user.to_owned();
    }

    /// Sets the client's address, if it differs from the socket's peer (PROXY protocol).
    pub fn set_host(&self, host: String) {
        self.activity.lock().host = host;
    }

    /// The user's name.
    pub fn user(&self) -> String {
        self.activity.lock().user.clone()
    }

    /// Sets the current database.
    pub fn set_database(&self, database: Option<&str>) {
        self.activity.lock().database = database.map(str::to_owned);
    }

    /// Records the start of a command, truncating the statement text.
    pub fn begin(&self, command: &'static str, statement: &[u8], now: Instant) {
        let mut activity = self.activity.lock();
        activity.command = command;
        activity.lock_wait = Duration::ZERO;
        activity.since = now;
        activity.statement.clear();
        let cut = statement.len().min(STATEMENT_BYTES_MAX);
        activity.statement.extend_from_slice(&statement[..cut]);
    }

    /// Sets the transaction's shards, each with an epoch no newer than its branch there.
    pub fn set_branches(&self, branches: &[(ShardId, Epoch)]) {
        let mut known = self.branches.lock();
        known.clear();
        known.extend(branches);
    }

    /// Sets what the running statement is waiting for; empty when it waits for shards.
    pub fn set_state(&self, state: impl Into<Cow<'static, str>>) {
        self.activity.lock().state = state.into();
    }

    /// Marks the session as waiting for its next command.
    pub fn idle(&self, now: Instant) {
        let mut activity = self.activity.lock();
        activity.command = SLEEP;
        activity.deadline = None;
        activity.since = now;
        activity.statement.clear();
    }

    fn view(&self, name: &impl Fn(ShardId) -> String) -> SessionView {
        let pinned_by = self.pinned_by(name);
        let activity = self.activity.lock();
        SessionView {
            id: self.id,
            user: activity.user.clone(),
            host: activity.host.clone(),
            database: activity.database.clone(),
            command: activity.command.into(),
            elapsed: activity.since.elapsed(),
            statement: activity.statement.clone(),
            state: activity.state.clone(),
            pinned_by,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_carry_the_proxy_and_are_not_used_twice_at_once() {
        let registry = Arc::new(Registry::new(3));
        let first = registry.register(5, "a".into()).unwrap();
        let second = registry.register(5, "b".into()).unwrap();
        assert_eq!(first.id, (5 << COUNTER_BITS) | 1);
        assert_ne!(first.id, second.id);
        registry.sessions.lock().last = (1 << COUNTER_BITS) - 1;
        let third = registry.register(5, "c".into()).unwrap();
        assert_eq!(third.id & 0x3f_ffff, 3, "0 is skipped, 1 and 2 are taken");
        assert_eq!(registry.register(5, "d".into()).unwrap_err().number, 1040);
        drop(first);
        assert!(registry.register(5, "d".into()).is_ok());
    }

    #[test]
    fn the_process_list_shows_what_runs() {
        let registry = Arc::new(Registry::new(3));
        let session = registry.register(1, "127.0.0.1:5".into()).unwrap();
        session.set_user("root");
        session.begin("Query", b"SELECT 1", Instant::now());
        session.set_branches(&[(ShardId(1), Epoch(1)), (ShardId(2), Epoch(1))]);
        session.set_pins(false, true);
        let list = || registry.list(|shard| format!("s{}", shard.0));
        let views = list();
        let pinned_by = "a transaction on s1, s2; named locks";
        assert_eq!(views[0].pinned_by.as_deref(), Some(pinned_by));
        assert_eq!((views[0].user.as_str(), &*views[0].command), ("root", "Query"));
        assert_eq!(views[0].statement, b"SELECT 1");
        assert_eq!(registry.running(), 1);
        session.idle(Instant::now());
        session.set_branches(&[]);
        session.set_pins(false, false);
        assert_eq!((&*list()[0].command, &list()[0].pinned_by), ("Sleep", &None));
        assert_eq!(registry.running(), 0);
        drop(session);
        assert_eq!(registry.connected(), 0);
    }
}
