//! Read replicas. Each has its own pool, under an id above all shard ids, so any code that runs a
//! read on a shard can run it on a replica. While a replica is in use, a poll repeatedly waits for
//! it to reach its primary's GTID position. After a successful poll, the replica is known to have
//! everything committed before that poll started.

use crate::{
    BackendConnection, BackendError, PoolSet, TextLimits, config::ReadFrom, pool::ShardPool,
};
use arc_swap::ArcSwap;
use parking_lot::Mutex;
use shardline_base::Shutdown;
use shardline_model::{
    catalog::{Catalog, ServerAddress, Shard},
    differing_replicas::exact_replicas,
    id::{Epoch, ShardId},
};
use smallvec::SmallVec;
use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};
use tokio::sync::{Notify, watch};

/// The first replica id; shard ids start at 1.
const FIRST_ID: u32 = 1 << 31;
/// Interval between polls.
const PAUSE: Duration = Duration::from_millis(100);
/// Polling is suspended after this many consecutive polls without a read.
const UNWANTED_MAX: u32 = 100;
/// Seconds that one poll waits for the replica to reach the primary's position.
const WAIT_S: u64 = 1;
/// Timeout for one poll, including connecting.
const QUESTION_MAX: Duration = Duration::from_secs(4);
/// How long a read waits for a replica before it goes to the primary.
const REPLICA_WAIT_TIMEOUT: Duration = Duration::from_millis(20);
/// After a wait for a replica times out, reads do not wait for it again for this long.
const LATE_FOR: Duration = Duration::from_secs(1);

/// A read replica.
#[derive(Debug)]
pub struct ReadReplica {
    pub(super) pool: Arc<ShardPool>,
    address: ServerAddress,
    /// The replica has everything that its primary had at this time.
    has: watch::Sender<Option<Instant>>,
    asked: Notify,
    wanted: AtomicBool,
    late_until: Mutex<Option<Instant>>,
}

/// All read replicas; empty until replica reads are first requested.
#[derive(Debug, Default)]
pub(super) struct ReadReplicas {
    all: ArcSwap<BTreeMap<ShardId, Arc<ReadReplica>>>,
    /// Whether replica reads were ever requested.
    wanted: AtomicBool,
    /// The latest `Catalog::planned` epoch, and when it was first observed.
    heard: Mutex<Option<(Epoch, Instant)>>,
}

impl ReadReplicas {
    /// Enables replica reads. Returns true if they were disabled.
    pub(super) fn want(&self) -> bool {
        !self.wanted.swap(true, Relaxed)
    }

    /// Syncs with the catalog, creating pools with `open`. Returns true if the replicas changed.
    pub(super) fn follow(
        &self,
        catalog: &Catalog,
        open: impl Fn(&Shard, ShardId) -> Arc<ShardPool>,
    ) -> bool {
        if !self.wanted.load(Relaxed) {
            return false;
        }
        let mut heard = self.heard.lock();
        if heard.is_none_or(|(planned, _)| planned != catalog.planned) {
            *heard = Some((catalog.planned, Instant::now()));
        }
        drop(heard);
        let known = self.all.load_full();
        let mut next_id = known.keys().last().map_or(FIRST_ID, |last| last.0 + 1);
        let mut all = BTreeMap::new();
        for shard in catalog.shards.values() {
            for address in exact_replicas(catalog, shard) {
                let same = |one: &&Arc<ReadReplica>| {
                    one.pool.home() == shard.id && one.address == *address
                };
                let reader = known.values().find(same).cloned().unwrap_or_else(|| {
                    let server = Shard {
                        id: ShardId(next_id),
                        name: format!("{} at {}:{}", shard.name, address.host, address.port),
                        primary: address.clone(),
                        replicas: Vec::new(),
                    };
                    next_id += 1;
                    Arc::new(ReadReplica::new(open(&server, shard.id), address.clone()))
                });
                all.insert(reader.id(), reader);
            }
        }
        if known.keys().eq(all.keys()) {
            return false;
        }
        for gone in known.values().filter(|one| !all.contains_key(&one.id())) {
            gone.pool.retire();
        }
        self.all.store(Arc::new(all));
        true
    }

    pub(super) fn all(&self) -> Arc<BTreeMap<ShardId, Arc<ReadReplica>>> {
        self.all.load_full()
    }

    pub(super) fn pool(&self, id: ShardId) -> Option<Arc<ShardPool>> {
        Some(self.all.load().get(&id)?.pool.clone())
    }
}

/// The inputs for choosing a read's replica.
#[derive(Clone, Copy, Debug)]
pub struct ReplicaRequest<'a> {
    /// The session's read preference.
    pub from: ReadFrom,
    /// The catalog that the statement was planned with.
    pub catalog: &'a Catalog,
    /// The session id, which keeps a session on the same replica.
    pub session: u32,
}

impl PoolSet {
    /// Enables replica reads.
    pub fn want_readers(&self, catalog: &Catalog) {
        if self.readers.want() {
            self.apply_catalog(catalog);
        }
    }

    /// A time by which the primaries had every write that preceded `catalog`; `None` if unknown.
    pub fn first_observed_at(&self, catalog: &Catalog) -> Option<Instant> {
        let heard = *self.readers.heard.lock();
        heard.filter(|(planned, _)| *planned == catalog.planned).map(|(_, since)| since)
    }

    /// Chooses the replica of a shard that a session reads from; `None` means the primary.
    pub fn reader(&self, shard: ShardId, reading: ReplicaRequest<'_>) -> Option<Arc<ReadReplica>> {
        let ReplicaRequest { from, catalog, session } = reading;
        let own = self.own_address();
        let own = own.and_then(|own| zone_of_socket(catalog, own));
        let is_near = |address: &ServerAddress| {
            own.is_some() && catalog.zone_of(&address.host, address.port) == own
        };
        let all = self.readers.all.load();
        let answers = |one: &&Arc<ReadReplica>| one.pool.home() == shard && one.pool.is_available();
        let there: SmallVec<&Arc<ReadReplica>, 4> = all.values().filter(answers).collect();
        let near: SmallVec<&Arc<ReadReplica>, 4> =
            there.iter().copied().filter(|one| is_near(&one.address)).collect();
        let among = match from {
            ReadFrom::Primary => return None,
            ReadFrom::Nearest if is_near(&catalog.shards.get(&shard)?.primary) => return None,
            ReadFrom::Nearest => near,
            ReadFrom::Replica if near.is_empty() => there,
            ReadFrom::Replica => near,
        };
        let count = among.len().max(1);
        among.get(session as usize % count).map(|one| Arc::clone(one))
    }

    /// Maps a replica id to its shard; a shard id maps to itself.
    pub fn home(&self, id: ShardId) -> ShardId {
        match id.0 < FIRST_ID {
            true => id,
            false => self.readers.pool(id).map_or(id, |pool| pool.home()),
        }
    }
}

/// The zone of the process that listens on `own`.
fn zone_of_socket(catalog: &Catalog, own: SocketAddr) -> Option<&str> {
    catalog.zone_of(&own.ip().to_string(), own.port())
}

impl ReadReplica {
    fn new(pool: Arc<ShardPool>, address: ServerAddress) -> Self {
        ReadReplica {
            pool,
            address,
            has: watch::Sender::new(None),
            asked: Notify::new(),
            wanted: AtomicBool::new(true),
            late_until: Mutex::new(None),
        }
    }

    /// The shard id under which statements run on this replica.
    pub fn id(&self) -> ShardId {
        self.pool.shard()
    }

    /// Whether the replica is known to have caught up to `moment`. If not, triggers a poll.
    pub fn shows(&self, moment: Instant) -> bool {
        self.wanted.store(true, Relaxed);
        let shows = self.has.borrow().is_some_and(|has| has >= moment);
        if !shows {
            self.asked.notify_one();
        }
        shows
    }

    /// Waits briefly for the replica to catch up to `moment`. Returns false if it lags too far.
    pub async fn wait_until_caught_up(&self, moment: Instant) -> bool {
        if self.late_until.lock().is_some_and(|late| Instant::now() < late) {
            return false;
        }
        let mut has = self.has.subscribe();
        let shows = has.wait_for(|has| has.is_some_and(|has| has >= moment));
        let waited = tokio::time::timeout(REPLICA_WAIT_TIMEOUT, shows)
            .await
            .is_ok_and(|shows| shows.is_ok());
        *self.late_until.lock() = (!waited).then(|| Instant::now() + LATE_FOR);
        waited
    }
}

/// Connections to a replica and to its primary.
struct ReplicaProbeConnections {
    primary: BackendConnection,
    replica: BackendConnection,
}

/// Polls a replica's progress while reads need it.
pub(super) async fn watch(pools: Arc<PoolSet>, reader: Arc<ReadReplica>, stop: Shutdown) {
    let mut sides = None::<ReplicaProbeConnections>;
    let mut unwanted = 0;
    loop {
        let began = Instant::now();
        let asked = tokio::time::timeout(QUESTION_MAX, poll_replica(&pools, &reader, &mut sides));
        match stop.or(asked).await {
            None => return,
            Some(Ok(Ok(true))) => {
                reader.has.send_replace(Some(began));
            }
            Some(Ok(Ok(false))) => {}
            Some(Ok(Err(error))) => {
                tracing::debug!(replica = %reader.pool.name(), %error, "cannot check a replica's progress");
                sides = None;
            }
            Some(Err(_)) => sides = None,
        }
        unwanted = if reader.wanted.swap(false, Relaxed) { 0 } else { unwanted + 1 };
        // After a failed connection, wait the full interval even if a poll is requested.
        let hurry = sides.is_some();
        let next = async {
            match unwanted < UNWANTED_MAX {
                true if hurry => drop(tokio::time::timeout(PAUSE, reader.asked.notified()).await),
                true => tokio::time::sleep(PAUSE).await,
                false => reader.asked.notified().await,
            }
        };
        if stop.or(next).await.is_none() {
            return;
        }
    }
}

/// Whether the replica reaches the primary's current GTID position within [`WAIT_S`].
async fn poll_replica(
    pools: &PoolSet,
    reader: &ReadReplica,
    sides: &mut Option<ReplicaProbeConnections>,
) -> Result<bool, BackendError> {
    let sides = match sides {
        Some(sides) => sides,
        None => sides.insert(ReplicaProbeConnections {
            primary: pools.connect_control(reader.pool.home()).await?,
            replica: reader.pool.connect_control().await?,
        }),
    };
    let (position, wait) = match sides.primary.server_version().contains("MariaDB") {
        true => ("gtid_binlog_pos", "MASTER_GTID_WAIT"),
        false => ("gtid_executed", "WAIT_FOR_EXECUTED_GTID_SET"),
    };
    let all = value(&mut sides.primary, &format!("SELECT @@global.{position}")).await?;
    let waited = format!("SELECT {wait}('{all}', {WAIT_S})");
    let has_reached = value(&mut sides.replica, &waited).await? == "0";
    let gate = reader.pool.config().gate.clone();
    Ok(has_reached && !gate.is_some_and(|it| it.has_diverged(reader.pool.home(), &reader.address)))
}

async fn value(connection: &mut BackendConnection, sql: &str) -> Result<String, BackendError> {
    let answer = connection.query_rows(sql.as_bytes(), TextLimits::default()).await?;
    let value = answer.rows.into_iter().next().and_then(|row| row.into_iter().next()?);
    Ok(value.map(|value| String::from_utf8_lossy(&value).into_owned()).unwrap_or_default())
}
