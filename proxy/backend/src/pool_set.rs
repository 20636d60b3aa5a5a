//! The connection pools of all shards, kept in sync with the catalog. [`PoolSet::run`] does the
//! background work: probes, expiry, and killing abandoned queries.

use crate::{
    BackendConnection, BackendError, ConnRequest, PooledConnection,
    database_collations::DatabaseCollations,
    health,
    import_sources::ImportSources,
    logins::{LoginProvider, SharedLoginProvider},
    overflow::OverflowPermits,
    pool::{AbandonedQuery, ShardPool},
    pool_state::PoolLimits,
    read_replicas::{self, ReadReplica, ReadReplicas},
};
use arc_swap::ArcSwap;
use parking_lot::Mutex;
use shardline_base::{Policy, Shutdown, Tasks};
use shardline_model::{
    catalog::{Catalog, ServerAddress, Shard},
    id::{Epoch, ShardId},
};
use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Arc, Weak},
    time::{Duration, Instant},
};
use tokio::sync::{Notify, mpsc};

/// Maximum number of abandoned queries waiting to be killed.
const ORPHANS_MAX: usize = 1024;
/// How often idle connections are checked for expiry.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(1);

/// Connection settings and limits of the pools.
#[derive(Clone, Debug)]
pub struct PoolConfig {
    /// The configured backend account.
    pub account: crate::config::BackendAccount,
    /// TLS settings for TCP connections; `None` disables TLS.
    pub tls: Option<Arc<rustls::ClientConfig>>,
    /// Limits of each shard's pool.
    pub limits: PoolLimits,
    /// How long a statement waits for a connection.
    pub checkout_timeout: Duration,
    /// How long a statement waits for the primary of a shard that has replicas.
    pub unreachable_wait: Duration,
    /// Timeout for connecting, including the handshake.
    pub connect_timeout: Duration,
    /// Interval between probes of a healthy shard.
    pub probe_interval: Duration,
    /// Timeout for one probe.
    pub probe_timeout: Duration,
    /// Maximum number of prepared statements per connection.
    pub statements_max: usize,
    /// Maximum size of a packet from a server, in bytes.
    pub packet_bytes_max: usize,
    /// The number of threads that use the pools; each has its own idle connections.
    pub workers: usize,
    /// The proxy's listen address, which determines its zone.
    pub own_address: Option<SocketAddr>,
    /// Checks the servers of shards without replicas; `None` admits them all.
    pub gate: Option<Arc<dyn crate::gate::ServerGate>>,
    /// Tells the connections when to select their database again.
    pub collations: Arc<DatabaseCollations>,
}

impl PoolConfig {
    /// Returns the default configuration for `account`.
    pub fn new(account: crate::config::BackendAccount) -> Self {
        PoolConfig {
            account,
            tls: None,
            limits: PoolLimits {
                connections_max: 64,
                waiters_max: 8_192,
                idle_timeout: Duration::from_secs(300),
                lifetime_max: Duration::from_secs(3_600),
            },
            checkout_timeout: Duration::from_secs(10),
            unreachable_wait: Duration::from_secs(10),
            connect_timeout: Duration::from_secs(5),
            probe_interval: Duration::from_secs(1),
            probe_timeout: Duration::from_secs(2),
            statements_max: 128,
            packet_bytes_max: 1 << 30,
            workers: 1,
            own_address: None,
            gate: None,
            collations: Arc::default(),
        }
    }

    pub(crate) fn with_limits_of(&self, other: &Self) -> Self {
        let Self { limits, checkout_timeout, unreachable_wait, .. } = *other;
        Self { limits, checkout_timeout, unreachable_wait, ..self.clone() }
    }
}

/// The target of a KILL statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KillKind {
    /// The running statement.
    Query,
    /// The whole connection.
    Connection,
}

/// A pool's state, for display.
#[derive(Clone, Debug)]
pub struct PoolStatus {
    /// The shard's id.
    pub shard: ShardId,
    /// The shard's name.
    pub name: Arc<str>,
    /// The server's address.
    pub address: Arc<str>,
    /// Why the shard is down; `None` while it is up.
    pub down: Option<Arc<str>>,
    /// Idle connections.
    pub idle: usize,
    /// Connections in use or being opened.
    pub in_use: usize,
    /// Statements waiting for a connection.
    pub waiting: usize,
    /// The connection limit.
    pub connections_max: usize,
}

/// The pools of all shards.
#[derive(Debug)]
pub struct PoolSet {
    config: ArcSwap<PoolConfig>,
    /// Indexed by shard id; ids are assigned from 1 without gaps.
    pools: ArcSwap<Vec<Option<Arc<ShardPool>>>>,
    pub(super) readers: ReadReplicas,
    sources: ImportSources,
    /// The epoch of the last applied catalog. Locked while the pools are updated.
    changing: Mutex<Epoch>,
    /// The highest shard id that the applied catalogs have assigned.
    last_shard: Mutex<ShardId>,
    changed: Notify,
    logins: SharedLoginProvider,
    reserve: OverflowPermits,
    orphans: mpsc::Sender<AbandonedQuery>,
    orphans_queue: Mutex<Option<mpsc::Receiver<AbandonedQuery>>>,
}

impl PoolSet {
    /// Creates an empty set; [`PoolSet::apply_catalog`] creates the pools.
    pub fn new(config: PoolConfig) -> Arc<Self> {
        let (orphans, queue) = mpsc::channel(ORPHANS_MAX);
        Arc::new(PoolSet {
            reserve: OverflowPermits::new(config.limits.connections_max),
            config: ArcSwap::from_pointee(config),
            pools: ArcSwap::default(),
            readers: ReadReplicas::default(),
            sources: ImportSources::default(),
            changing: Mutex::default(),
            last_shard: Mutex::new(ShardId(0)),
            changed: Notify::new(),
            logins: SharedLoginProvider::default(),
            orphans,
            orphans_queue: Mutex::new(Some(queue)),
        })
    }

    /// Whether a shard has left the cluster, as opposed to being too new for this proxy to know.
    pub fn was_removed(&self, shard: ShardId) -> bool {
        let _unchanged = self.changing.lock();
        shard <= *self.last_shard.lock()
            && self.pools.load().get(shard.0 as usize).is_none_or(Option::is_none)
    }

    /// Applies a catalog's new shards, changed addresses and removed shards. Cheap if there are
    /// none.
    pub fn apply_catalog(&self, catalog: &Catalog) {
        let mut followed = self.changing.lock();
        if catalog.epoch < *followed {
            return;
        }
        *followed = catalog.epoch;
        self.config.load().collations.apply_catalog(catalog);
        *self.last_shard.lock() = ShardId(catalog.last_ids.shard);
        let current = self.pools.load_full();
        let mut pools: Vec<Option<Arc<ShardPool>>> = Vec::new();
        let mut same = true;
        for (id, shard) in &catalog.shards {
            let place = id.0 as usize;
            if pools.len() <= place {
                pools.resize(place + 1, None);
            }
            let known = current.get(place).and_then(Option::as_ref);
            pools[place] = Some(match known.filter(|pool| **pool.name() == *shard.name) {
                Some(pool) => {
                    pool.follow(shard, catalog.handovers.get(id).copied());
                    pool.clone()
                }
                None => {
                    same = false;
                    let pool = self.open(shard, shard.id);
                    pool.follow(shard, catalog.handovers.get(id).copied());
                    pool
                }
            });
        }
        let gone: Vec<_> = current
            .iter()
            .flatten()
            .filter(|old| !pools.iter().flatten().any(|new| Arc::ptr_eq(old, new)))
            .cloned()
            .collect();
        let others = self.readers.follow(catalog, |server, home| self.open(server, home));
        // A source has none of the proxy's own accounts.
        let others = others
            | self.sources.follow(catalog, &self.config.load(), |source, config| {
                let (orphans, reserve) = (self.orphans.clone(), self.reserve.clone());
                let logins = SharedLoginProvider::default();
                Arc::new(ShardPool::new(
                    source,
                    source.id,
                    Arc::new(config),
                    orphans,
                    logins,
                    reserve,
                ))
            });
        if same && gone.is_empty() && !others {
            return;
        }
        self.pools.store(Arc::new(pools));
        for pool in gone {
            pool.retire();
        }
        self.changed.notify_one();
    }

    /// Gives all pools the limits and waits of `wanted`.
    pub fn set_limits(&self, wanted: &PoolConfig) {
        let _changing = self.changing.lock();
        self.config.store(Arc::new(self.config.load().with_limits_of(wanted)));
        self.reserve.resize(wanted.limits.connections_max);
        self.all_pools().iter().for_each(|pool| pool.set_limits(wanted));
    }

    /// Creates a pool for a shard's primary or for one of its replicas.
    fn open(&self, server: &Shard, home: ShardId) -> Arc<ShardPool> {
        let (config, orphans) = (self.config.load_full(), self.orphans.clone());
        let (logins, reserve) = (self.logins.clone(), self.reserve.clone());
        Arc::new(ShardPool::new(server, home, config, orphans, logins, reserve))
    }

    /// Returns an idle connection of this thread to a shard, without waiting or allocating.
    pub fn try_checkout(&self, shard: ShardId, wanted: ConnRequest) -> Option<PooledConnection> {
        match self.pools.load().get(shard.0 as usize).and_then(Option::as_ref) {
            Some(pool) => pool.try_checkout(wanted),
            None => self.other_pool(shard)?.try_checkout(wanted),
        }
    }

    /// Checks out a connection to a shard. Cancel-safe.
    ///
    /// # Errors
    /// The shard is down, unreachable or too busy.
    pub async fn checkout(
        &self,
        shard: ShardId,
        wanted: impl Into<ConnRequest>,
    ) -> Result<PooledConnection, BackendError> {
        let wanted = wanted.into();
        if let Some(idle) = self.try_checkout(shard, wanted) {
            return Ok(idle);
        }
        self.pool(shard)?.checkout(wanted).await
    }

    /// Kills a backend connection or its statement, over a new connection outside the limit.
    ///
    /// # Errors
    /// The shard is unreachable, or the connection no longer exists.
    pub async fn kill(
        &self,
        shard: ShardId,
        thread_id: u32,
        kind: KillKind,
    ) -> Result<(), BackendError> {
        self.pool(shard)?.kill(thread_id, kind).await
    }

    /// The addresses of a shard's replicas.
    pub fn replicas(&self, shard: ShardId) -> Vec<ServerAddress> {
        self.pool(shard).map(|pool| pool.core().lock().replicas.clone()).unwrap_or_default()
    }

    /// Opens a control connection to one of them.
    pub async fn connect_replica(
        &self,
        shard: ShardId,
        address: &ServerAddress,
    ) -> Result<BackendConnection, BackendError> {
        self.pool(shard)?.connect_replica(address).await
    }

    /// Opens a control connection, outside the pool limit.
    pub async fn connect_control(&self, shard: ShardId) -> Result<BackendConnection, BackendError> {
        self.pool(shard)?.connect_control().await
    }

    /// Sets the login provider for new session connections.
    pub fn set_logins(&self, logins: Weak<dyn LoginProvider>) {
        *self.logins.write() = Some(logins);
    }

    /// The proxy's listen address.
    pub(super) fn own_address(&self) -> Option<SocketAddr> {
        self.config.load().own_address
    }

    /// The configured account.
    pub fn account(&self) -> Arc<crate::config::BackendAccount> {
        Arc::new(self.config.load().account.clone())
    }

    /// The address of a shard's server.
    pub fn address(&self, shard: ShardId) -> Result<String, BackendError> {
        Ok(self.pool(shard)?.address())
    }

    /// Closes the connections of one shard, or of all if `None`: idle ones now, the others when
    /// they are returned.
    pub fn retire_connections(&self, shard: Option<ShardId>) {
        for pool in self.all_pools() {
            if shard.is_none_or(|shard| shard == pool.home()) {
                pool.retire_connections();
            }
        }
    }

    /// The status of every shard's pool, in shard order.
    pub fn status(&self) -> Vec<PoolStatus> {
        self.pools.load().iter().flatten().map(|pool| pool.status()).collect()
    }

    /// Runs the background work until shutdown. Only the first call has an effect.
    pub async fn run(self: Arc<Self>, shutdown: Shutdown) {
        let Some(mut orphans) = self.orphans_queue.lock().take() else { return };
        let tasks = Tasks::new("backend pools", &shutdown);
        let mut probes: BTreeMap<ShardId, (Arc<ShardPool>, Shutdown)> = BTreeMap::new();
        let mut expiry = tokio::time::interval(EXPIRY_INTERVAL);
        self.start_probes(&tasks, &mut probes);
        loop {
            tokio::select! {
                () = shutdown.triggered() => break,
                () = self.changed.notified() => self.start_probes(&tasks, &mut probes),
                _ = expiry.tick() => {
                    let now = Instant::now();
                    for pool in self.all_pools() {
                        pool.expire(now);
                    }
                }
                Some(orphan) = orphans.recv() => {
                    tasks.spawn("kill an abandoned query", Policy::Isolated, kill_orphan(orphan));
                }
            }
        }
        tasks.stop_within(Duration::from_secs(1)).await;
    }

    fn start_probes(
        self: &Arc<Self>,
        tasks: &Tasks,
        probes: &mut BTreeMap<ShardId, (Arc<ShardPool>, Shutdown)>,
    ) {
        let pools = self.all_pools();
        probes.retain(|_, (probed, stop)| {
            let current = pools.iter().any(|pool| Arc::ptr_eq(pool, probed));
            if !current {
                stop.trigger();
            }
            current
        });
        let readers = self.readers.all();
        for pool in &pools {
            probes.entry(pool.shard()).or_insert_with(|| {
                let stop = tasks.shutdown().child();
                let probing = health::watch(pool.clone(), stop.clone());
                tasks.spawn(format!("probe {}", pool.name()), Policy::Isolated, probing);
                if let Some(reader) = readers.get(&pool.shard()) {
                    let watching = read_replicas::watch(self.clone(), reader.clone(), stop.clone());
                    tasks.spawn(format!("watch {}", pool.name()), Policy::Isolated, watching);
                }
                (pool.clone(), stop)
            });
        }
    }

    fn pool(&self, shard: ShardId) -> Result<Arc<ShardPool>, BackendError> {
        let pools = self.pools.load();
        let pool = pools.get(shard.0 as usize).and_then(Option::as_ref).cloned();
        pool.or_else(|| self.other_pool(shard)).ok_or(BackendError::UnknownShard { shard })
    }

    /// The pool of a read replica or of an import's source.
    fn other_pool(&self, id: ShardId) -> Option<Arc<ShardPool>> {
        self.readers.pool(id).or_else(|| self.sources.pool(id))
    }

    /// The pools of all shards, read replicas and sources.
    fn all_pools(&self) -> Vec<Arc<ShardPool>> {
        let (pools, readers) = (self.pools.load(), self.readers.all());
        let readers = readers.values().map(|reader: &Arc<ReadReplica>| reader.pool.clone());
        pools.iter().flatten().cloned().chain(readers).chain(self.sources.all()).collect()
    }
}

async fn kill_orphan(orphan: AbandonedQuery) {
    let killed = orphan.pool.kill(orphan.thread_id, KillKind::Connection);
    match tokio::time::timeout(orphan.pool.config().connect_timeout, killed).await {
        // A server error means that the connection is gone already.
        Ok(Ok(()) | Err(BackendError::Server { .. })) => {}
        Ok(Err(error)) => {
            tracing::debug!(shard = %orphan.pool.name(), %error, "cannot kill an abandoned query")
        }
        Err(_) => {
            tracing::debug!(shard = %orphan.pool.name(), "timed out killing an abandoned query")
        }
    }
}
