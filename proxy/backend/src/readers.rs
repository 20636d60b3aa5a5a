//! Replicas that are read from. Each has a pool of its own under an id above those of all shards, so that whatever
//! runs a read on a shard can run it there. How much of its primary's log a replica has is asked again and again while
//! somebody reads from it: it shows everything up to the moment at which such a question began that it has answered.

use crate::{
    BackendConnection, BackendError, PoolSet, TextLimits, config::ReadFrom, pool::ShardPool,
};
use arc_swap::ArcSwap;
use parking_lot::Mutex;
use shardline_base::Shutdown;
use shardline_model::{
    catalog::{Catalog, ServerAddress, Shard},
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

/// Ids of replicas begin here; shards are counted from 1.
const FIRST_ID: u32 = 1 << 31;
/// Between two questions.
const PAUSE: Duration = Duration::from_millis(100);
/// After so many of them that nobody wanted, it is asked no more.
const UNWANTED_MAX: u32 = 100;
/// How long a replica may take to have what its primary had, in seconds; then it is asked anew.
const WAIT_S: u64 = 1;
/// How long one question may take with all that it needs.
const QUESTION_MAX: Duration = Duration::from_secs(4);
/// How long a read waits for a replica; then it goes to the primary.
const PATIENCE: Duration = Duration::from_millis(20);
/// For so long nobody waits for a replica that somebody has waited for in vain.
const LATE_FOR: Duration = Duration::from_secs(1);

/// A replica.
#[derive(Debug)]
pub struct Reader {
    pub(super) pool: Arc<ShardPool>,
    address: ServerAddress,
    /// It has all that its primary had at this moment.
    has: watch::Sender<Option<Instant>>,
    asked: Notify,
    wanted: AtomicBool,
    late_until: Mutex<Option<Instant>>,
}

/// All replicas, as far as anybody reads from them.
#[derive(Debug, Default)]
pub(super) struct Readers {
    all: ArcSwap<BTreeMap<ShardId, Arc<Reader>>>,
    /// Whether there is anybody.
    wanted: AtomicBool,
    /// The last version of plans that was heard of, and when.
    heard: Mutex<Option<(Epoch, Instant)>>,
}

impl Readers {
    /// From now on replicas are read from; true when they were not before.
    pub(super) fn want(&self) -> bool {
        !self.wanted.swap(true, Relaxed)
    }

    /// Follows the catalog. `open` makes a pool for a server of a shard. True when others are there now.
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
            for address in &shard.replicas {
                let same =
                    |one: &&Arc<Reader>| one.pool.home() == shard.id && one.address == *address;
                let reader = known.values().find(same).cloned().unwrap_or_else(|| {
                    let server = Shard {
                        id: ShardId(next_id),
                        name: format!("{} at {}:{}", shard.name, address.host, address.port),
                        primary: address.clone(),
                        replicas: Vec::new(),
                    };
                    next_id += 1;
                    Arc::new(Reader::new(open(&server, shard.id), address.clone()))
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

    pub(super) fn all(&self) -> Arc<BTreeMap<ShardId, Arc<Reader>>> {
        self.all.load_full()
    }

    pub(super) fn pool(&self, id: ShardId) -> Option<Arc<ShardPool>> {
        Some(self.all.load().get(&id)?.pool.clone())
    }
}

/// Who reads.
#[derive(Clone, Copy, Debug)]
pub struct Reading<'a> {
    /// From where it wants to.
    pub from: ReadFrom,
    /// The catalog that the statement was planned by.
    pub catalog: &'a Catalog,
    /// Sessions stay with a replica: each has a number.
    pub session: u32,
}

impl PoolSet {
    /// From now on replicas are read from too.
    pub fn want_readers(&self, catalog: &Catalog) {
        if self.readers.want() {
            self.apply_catalog(catalog);
        }
    }

    /// Since when everything that led to a catalog is on the shards; None when that was never heard of.
    pub fn heard_of(&self, catalog: &Catalog) -> Option<Instant> {
        let heard = *self.readers.heard.lock();
        heard.filter(|(planned, _)| *planned == catalog.planned).map(|(_, since)| since)
    }

    /// The replica of a shard that a session reads from; None for the primary.
    pub fn reader(&self, shard: ShardId, reading: Reading<'_>) -> Option<Arc<Reader>> {
        let Reading { from, catalog, session } = reading;
        let own = self.own_address();
        let own = own.and_then(|own| zone_of_socket(catalog, own));
        let is_near = |address: &ServerAddress| {
            own.is_some() && catalog.zone_of(&address.host, address.port) == own
        };
        let all = self.readers.all.load();
        let answers = |one: &&Arc<Reader>| one.pool.home() == shard && one.pool.answers();
        let there: SmallVec<[&Arc<Reader>; 4]> = all.values().filter(answers).collect();
        let near: SmallVec<[&Arc<Reader>; 4]> =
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

    /// The shard of a replica; a shard is its own.
    pub fn home(&self, id: ShardId) -> ShardId {
        match id.0 < FIRST_ID {
            true => id,
            false => self.readers.pool(id).map_or(id, |pool| pool.home()),
        }
    }
}

/// The zone of a process that listens there.
fn zone_of_socket(catalog: &Catalog, own: SocketAddr) -> Option<&str> {
    catalog.zone_of(&own.ip().to_string(), own.port())
}

impl Reader {
    fn new(pool: Arc<ShardPool>, address: ServerAddress) -> Self {
        Reader {
            pool,
            address,
            has: watch::Sender::new(None),
            asked: Notify::new(),
            wanted: AtomicBool::new(true),
            late_until: Mutex::new(None),
        }
    }

    /// Its id, by which statements are run there.
    pub fn id(&self) -> ShardId {
        self.pool.shard()
    }

    /// Whether it shows everything of a moment. When it is not known to, it is asked now.
    pub fn shows(&self, moment: Instant) -> bool {
        self.wanted.store(true, Relaxed);
        let shows = self.has.borrow().is_some_and(|has| has >= moment);
        if !shows {
            self.asked.notify_one();
        }
        shows
    }

    /// Waits a little until it does; false when it is too far behind.
    pub async fn waited_for(&self, moment: Instant) -> bool {
        if self.late_until.lock().is_some_and(|late| Instant::now() < late) {
            return false;
        }
        let mut has = self.has.subscribe();
        let shows = has.wait_for(|has| has.is_some_and(|has| has >= moment));
        let waited = tokio::time::timeout(PATIENCE, shows).await.is_ok_and(|shows| shows.is_ok());
        *self.late_until.lock() = (!waited).then(|| Instant::now() + LATE_FOR);
        waited
    }
}

/// A connection to each side.
struct Sides {
    primary: BackendConnection,
    replica: BackendConnection,
}

/// Asks a replica how much it has, as long as somebody wants to know.
pub(super) async fn watch(pools: Arc<PoolSet>, reader: Arc<Reader>, stop: Shutdown) {
    let mut sides = None::<Sides>;
    let mut unwanted = 0;
    loop {
        let began = Instant::now();
        let asked = tokio::time::timeout(QUESTION_MAX, has_all(&pools, &reader, &mut sides));
        match stop.or(asked).await {
            None => return,
            Some(Ok(Ok(true))) => {
                reader.has.send_replace(Some(began));
            }
            Some(Ok(Ok(false))) => {}
            Some(Ok(Err(error))) => {
                tracing::debug!(replica = %reader.pool.name(), %error, "a replica cannot be asked");
                sides = None;
            }
            Some(Err(_)) => sides = None,
        }
        unwanted = if reader.wanted.swap(false, Relaxed) { 0 } else { unwanted + 1 };
        // Without connections there is nothing to hurry for.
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

/// Whether the replica comes to have all that the primary has now.
async fn has_all(
    pools: &PoolSet,
    reader: &Reader,
    sides: &mut Option<Sides>,
) -> Result<bool, BackendError> {
    let sides = match sides {
        Some(sides) => sides,
        None => sides.insert(Sides {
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
    Ok(value(&mut sides.replica, &waited).await? == "0")
}

async fn value(connection: &mut BackendConnection, sql: &str) -> Result<String, BackendError> {
    let answer = connection.query_rows(sql.as_bytes(), TextLimits::default()).await?;
    let value = answer.rows.into_iter().next().and_then(|row| row.into_iter().next()?);
    Ok(value.map(|value| String::from_utf8_lossy(&value).into_owned()).unwrap_or_default())
}
