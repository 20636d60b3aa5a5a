//! The proxy server: listeners, logins, the lease, and draining at shutdown.

pub mod advice;
mod clients;
mod diagnosis;
mod event_scheduler;
pub mod handle;
mod history;
mod index_cleanup;
pub mod plans;
mod server_version;
mod settings;

use crate::{
    cluster::{
        auto_increment::Sequences,
        context::Shared,
        holds::{self, Holds},
        peers::peer_password,
        self_checks::SelfChecks,
    },
    config::ProxyConfig,
    operations::Operations,
    telemetry::metrics::Metrics,
};
use arc_swap::{ArcSwap, ArcSwapOption};
use clients::{AcceptedSocket, admit};
use futures_util::future::BoxFuture;
use handle::ProxyHandle;
use shardline_backend::{PoolConfig, PoolSet, config::ReadFrom};
use shardline_base::{BackoffConfig, Policy, Shutdown, Tasks};
use shardline_ddl::job::takeover;
use shardline_meta_client::{LeaseError, MetaClient, ProxyLease, ProxyRegistration};
use shardline_model::id::{Epoch, Incarnation};
use shardline_registry::{Registry, worker::Workers};
use shardline_router::router::{Router, RouterConfig};
use shardline_stats::{self as stats, Statistics};
use shardline_txn_driver::{
    Distributed, announce::upkeep, deadlock, janitor, server_defaults, setup::SetupError,
};
use shardline_wire::{auth::Verifiers, server::ServerConfigError, tls::TlsError};
use std::{
    io,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::net::{TcpListener, UnixListener};

/// Interval between checks of whether old catalogs are still in use.
const ACKNOWLEDGE_INTERVAL: Duration = Duration::from_millis(20);
/// Interval between checks for a new lease, which has not acknowledged any catalog yet.
const LEASE_INTERVAL: Duration = Duration::from_secs(1);
/// Delay after a failed accept, for example when file descriptors run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Why a proxy failed to start.
#[derive(Debug, thiserror::Error)]
pub enum ProxyError {
    /// A listener cannot be bound.
    #[error("cannot listen for clients on {address}")]
    Listen {
        /// The address or path.
        address: String,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// The session threads cannot be started.
    #[error("cannot start the session threads")]
    Threads(#[source] io::Error),
    /// The metadata service did not grant a lease.
    #[error("cannot acquire a lease for this proxy")]
    Lease(#[source] LeaseError),
    /// The incarnation's backend account cannot be set up.
    #[error("cannot create this proxy's backend account")]
    Incarnation(#[source] SetupError),
    /// A TLS file cannot be read.
    #[error("cannot read {path}")]
    TlsFile {
        /// The path of the file.
        path: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// TLS cannot be set up.
    #[error("cannot set up TLS for clients")]
    Tls(#[source] TlsError),
    /// The self-signed certificate cannot be generated.
    #[error("cannot generate a self-signed certificate: {reason}")]
    Certificate {
        /// The generator's error message.
        reason: String,
    },
    /// The authentication keys cannot be generated.
    #[error("cannot initialize client authentication")]
    Login(#[source] ServerConfigError),
}

/// A proxy whose listeners are bound but which is not serving yet.
pub struct Proxy {
    shared: Arc<Shared>,
    tcp: TcpListener,
    unix: Option<UnixListener>,
    address: SocketAddr,
    workers: Workers,
}

fn program_registration(
    operations: Option<Arc<dyn Operations>>,
) -> shardline_ddl::RegisterPrograms {
    Box::new(move |database| {
        let operations = operations.clone();
        Box::pin(async move {
            let Some(operations) = operations else { return Vec::new() };
            let registered = operations.register_programs(database).await;
            registered.unwrap_or_else(|error| {
                vec![format!("Cannot register the stored programs: {}", error.reason)]
            })
        })
    })
}

impl ProxyConfig {
    /// Binds the listeners, acquires a lease and creates the pools.
    ///
    /// # Errors
    /// See [`ProxyError`].
    pub fn build(self, meta: Arc<MetaClient>) -> BoxFuture<'static, Result<Proxy, ProxyError>> {
        Box::pin(self.assemble(meta))
    }

    async fn assemble(self, meta: Arc<MetaClient>) -> Result<Proxy, ProxyError> {
        let listening = |address: String| move |source| ProxyError::Listen { address, source };
        let tcp =
            TcpListener::bind(self.listen).await.map_err(listening(self.listen.to_string()))?;
        let address = tcp.local_addr().map_err(listening(self.listen.to_string()))?;
        let unix = self
            .socket
            .as_deref()
            .map(|path| bind_socket(path).map_err(listening(path.display().to_string())));
        let unix = unix.transpose()?;
        let current = settings::first(&self, &meta.catalog())?;
        let config = &current.config;
        let workers = Workers::start(self.workers).map_err(ProxyError::Threads)?;
        let lease = meta.lease(registration(address)).await.map_err(ProxyError::Lease)?;
        let pools = PoolSet::new(PoolConfig {
            own_address: Some(address),
            gate: self.server_gate.clone(),
            ..settings::pool_config(config)
        });
        pools.apply_catalog(&meta.catalog());
        if config.read_from != ReadFrom::Primary {
            pools.want_readers(&meta.catalog());
        }
        let limits = config.limits.clone();
        let distributed = Arc::new(Distributed::new(meta.clone(), pools.clone()));
        distributed.begin(lease.incarnation()).map_err(ProxyError::Incarnation)?;
        let socket = self.socket.as_deref().map(|path| path.display().to_string());
        let statistics = Statistics::new(self.workers, config.traces_to.is_some());
        let peer = peer_password(&self.backend.password);
        let peer = peer.map(|password| Verifiers::of_password(password.as_bytes())).transpose();
        let peer = peer.map_err(|error| ProxyError::Login(error.into()))?;
        let registry = Arc::new(Registry::new(limits.client_connections_max));
        let is_mariadb = self.server_version.contains("MariaDB");
        let lease = Arc::new(ArcSwapOption::from_pointee(lease));
        let binlog = shardline_cdc::ClusterBinlog::new(meta.clone(), self.account());
        let ddl = shardline_ddl::Cluster::new(
            lease.clone(),
            pools.clone(),
            distributed.clone(),
            registry.clone(),
            binlog.clone(),
            self.account(),
            program_registration(self.operations.clone()),
        );
        let shared = Arc::new(Shared {
            limited_definers: Default::default(),
            socket: socket.unwrap_or_default().into(),
            port: address.port(),
            governor: shardline_governor::Governor::new(registry.clone(), is_mariadb),
            audit: Arc::new(shardline_audit::SqlAudit::new(self.sql_audit_dir.clone())),
            logins: Default::default(),
            registry,
            sequences: Sequences::new(meta.clone(), limits.sequence_block),
            pass_through: Default::default(),
            binlog,
            startup: self,
            current: ArcSwap::from_pointee(current),
            reconfiguring: Default::default(),
            meta,
            lease,
            router: Router::new(RouterConfig::default()),
            pools,
            distributed,
            holds: Holds::default(),
            metrics: Metrics::default(),
            statistics,
            programs: Default::default(),
            memos: Default::default(),
            self_checks: SelfChecks::default(),
            peer,
            ddl: Arc::new(ddl),
        });
        server_version::adopt(&shared).await;
        Ok(Proxy { shared, tcp, unix, address, workers })
    }
}

/// Binds a Unix socket, first removing a stale socket file. A live socket is an error.
fn bind_socket(path: &Path) -> io::Result<UnixListener> {
    if std::os::unix::net::UnixStream::connect(path).is_ok() {
        return Err(io::ErrorKind::AddrInUse.into());
    }
    // Any other kind of file is left in place and makes the bind fail.
    let is_socket = std::os::unix::fs::FileTypeExt::is_socket;
    if std::fs::symlink_metadata(path).is_ok_and(|found| is_socket(&found.file_type())) {
        std::fs::remove_file(path)?;
    }
    UnixListener::bind(path)
}

fn registration(address: SocketAddr) -> ProxyRegistration {
    let version = env!("CARGO_PKG_VERSION").to_owned();
    ProxyRegistration { address: address.to_string(), version }
}

impl Proxy {
    /// Returns a handle for other components in this process.
    pub fn inside(&self) -> ProxyHandle {
        ProxyHandle::new(self.shared.clone())
    }

    /// Returns the address that clients connect to.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns a function that gives the proxy's incarnation while its lease is valid.
    pub fn incarnation(&self) -> impl Fn() -> Option<Incarnation> + Send + Sync + use<> {
        let shared = self.shared.clone();
        move || {
            let lease = shared.lease.load();
            lease.as_ref().filter(|lease| lease.valid()).map(|lease| lease.incarnation())
        }
    }

    /// Serves until shutdown, then lets open transactions finish until the drain timeout.
    ///
    /// # Errors
    /// None: a failure either affects one session or stops the process's tasks.
    pub fn run(self, shutdown: Shutdown) -> BoxFuture<'static, Result<(), ProxyError>> {
        // The body of an async fn is compiled in the crate that polls it. Boxed, the proxy's tasks
        // get this crate's optimization level, not that of the binary.
        Box::pin(self.serve(shutdown))
    }

    async fn serve(self, shutdown: Shutdown) -> Result<(), ProxyError> {
        let Proxy { shared, tcp, unix, address, workers } = self;
        // The pools outlive the sessions, which still need them while they are drained.
        let background = Tasks::new("proxy", &Shutdown::new());
        let stop = background.shutdown().clone();
        start_background(&background, &shared, address);
        let warm = shared.clone();
        background.spawn("set shards up", Policy::Isolated, async move {
            stop.or(warm.distributed.warm()).await;
        });
        let sessions = Tasks::new("sessions", &shutdown);
        tracing::info!(%address, "proxy ready");
        loop {
            tokio::select! {
                () = shutdown.triggered() => break,
                accepted = tcp.accept() => match accepted {
                    Ok((stream, peer)) => {
                        let socket = AcceptedSocket::Tcp(stream);
                        admit(&shared, &sessions, &workers, socket, peer.to_string());
                    }
                    Err(error) => pause(&error).await,
                },
                accepted = accept_unix(unix.as_ref()) => match accepted {
                    Ok(stream) => {
                        let socket = AcceptedSocket::Unix(stream);
                        admit(&shared, &sessions, &workers, socket, "localhost".into());
                    }
                    Err(error) => pause(&error).await,
                },
            }
        }
        drop((tcp, unix));
        tracing::info!(sessions = sessions.len(), "draining");
        shared.registry.drain();
        sessions.stop_within(shared.startup.drain_timeout).await;
        shared.distributed.announcements().leave();
        // The threads have no sessions left, so they stop at once.
        let _ = tokio::task::spawn_blocking(|| workers.stop()).await;
        background.stop_within(Duration::from_secs(2)).await;
        if let Some(lease) = shared.lease.swap(None)
            && let Ok(lease) = Arc::try_unwrap(lease)
        {
            lease.release().await;
        }
        Ok(())
    }
}

/// Starts the proxy's background tasks. Each is restarted if it panics.
fn start_background(tasks: &Tasks, shared: &Arc<Shared>, address: SocketAddr) {
    type Start = fn(Arc<Shared>, Shutdown) -> BoxFuture<'static, ()>;
    let all: [(&str, Start); 21] = [
        ("server version", |shared, stop| Box::pin(server_version::run(shared, stop))),
        ("pools", |shared, stop| Box::pin(shared.pools.clone().run(stop))),
        ("catalog", |shared, stop| Box::pin(follow_catalog(shared, stop))),
        ("recovery", |shared, stop| Box::pin(shared.distributed.background(stop).0)),
        ("forgetting", |shared, stop| Box::pin(shared.distributed.background(stop).1)),
        ("index cleanup", |shared, stop| Box::pin(index_cleanup::run(shared, stop))),
        ("events", |shared, stop| Box::pin(event_scheduler::run(shared, stop))),
        ("janitor", |shared, stop| {
            Box::pin(janitor::run(
                shared.distributed.clone(),
                move || shared.lease.load_full(),
                stop,
            ))
        }),
        ("deadlocks", |shared, stop| {
            Box::pin(deadlock::watch::run(
                shared.distributed.clone(),
                shared.registry.clone(),
                stop,
            ))
        }),
        ("guard waiters", |shared, stop| {
            Box::pin(crate::cluster::guard_waiters::run(shared, stop))
        }),
        ("announcements", |shared, stop| {
            Box::pin(upkeep::run(shared.distributed.clone(), shared, stop))
        }),
        ("blocked writes", |shared, stop| {
            Box::pin(crate::cluster::guard_waiters::restart_unchecked(shared, stop))
        }),
        ("server defaults", |shared, stop| {
            Box::pin(server_defaults::follow(shared.distributed.clone(), stop))
        }),
        ("auditor", |shared, stop| Box::pin(settings::run_auditor(shared, stop))),
        ("statistics", |shared, stop| Box::pin(record_points(shared, stop))),
        ("history", |shared, stop| Box::pin(history::run(shared, stop))),
        ("policies", |shared, stop| Box::pin(crate::cluster::policies::run(shared, stop))),
        ("holds", |shared, stop| Box::pin(holds::run(shared, stop))),
        ("schema changes", |shared, stop| Box::pin(takeover::run(shared.ddl.clone(), stop))),
        ("collations", |shared, stop| {
            Box::pin(shardline_ddl::shard::collations::run(shared.ddl.clone(), stop))
        }),
        ("panic reports", |shared, stop| Box::pin(crate::cluster::panics::report(shared, stop))),
    ];
    for (name, start) in all {
        let shared = shared.clone();
        tasks.spawn_restarting(name, move |stop| start(shared.clone(), stop));
    }
    let shared = shared.clone();
    tasks.spawn_restarting("lease", move |stop| keep_lease(shared.clone(), address, stop));
}

/// Records a statistics point every second and reports client load to the metadata service.
async fn record_points(shared: Arc<Shared>, stop: Shutdown) {
    let mut ticks = tokio::time::interval(stats::POINT_PAUSE);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    while stop.or(ticks.tick()).await.is_some() {
        let (sessions, running) = (shared.registry.connected(), shared.registry.running());
        // This fault point is only used to inject a panic.
        let _ =
            shardline_txn_driver::fault::point("statistics.point", shardline_model::id::ShardId(0))
                .await;
        shared.statistics.make_point(sessions as u64, running as u64);
        if let Some(lease) = shared.lease.load().as_ref() {
            lease.report(shared.statistics.load());
        }
    }
}

async fn pause(error: &io::Error) {
    tracing::warn!(%error, "cannot accept a client connection");
    tokio::time::sleep(ACCEPT_PAUSE).await;
}

async fn accept_unix(listener: Option<&UnixListener>) -> io::Result<tokio::net::UnixStream> {
    match listener {
        Some(listener) => listener.accept().await.map(|(stream, _)| stream),
        None => std::future::pending().await,
    }
}

/// Acquires a new lease whenever the old one is lost; sessions reject statements meanwhile. Each
/// lease is a separate incarnation on the shards.
async fn keep_lease(shared: Arc<Shared>, address: SocketAddr, stop: Shutdown) {
    loop {
        let held: Option<Arc<ProxyLease>> = shared.lease.load_full();
        if let Some(lease) = held {
            if stop.or(lease.lost()).await.is_none() {
                return;
            }
            tracing::error!("lease lost; rejecting statements until a new one is acquired");
            shared.lease.store(None);
            shared.distributed.end();
        }
        let mut backoff = BackoffConfig { first_ms: 50, longest_ms: 1_000 }.build();
        loop {
            match stop.or(shared.meta.lease(registration(address))).await {
                None => return,
                Some(Ok(lease)) => {
                    let incarnation = lease.incarnation();
                    // Do this first, so that no statement under the new lease uses an old
                    // connection.
                    match shared.distributed.begin(incarnation) {
                        Ok(()) => {
                            tracing::info!(proxy = %lease.proxy_id(), %incarnation, "lease acquired");
                            shared.lease.store(Some(Arc::new(lease)));
                            break;
                        }
                        Err(error) => tracing::error!(%error, "cannot start a new incarnation"),
                    }
                }
                Some(Err(error)) => tracing::warn!(%error, "cannot acquire a lease"),
            }
            if stop.or(tokio::time::sleep(backoff.next_delay())).await.is_none() {
                return;
            }
        }
    }
}

/// Applies catalog changes to the pools and acknowledges the oldest epoch still in use.
async fn follow_catalog(shared: Arc<Shared>, stop: Shutdown) {
    let mut epochs = shared.meta.subscribe();
    let (mut applied, mut followed, mut seen) = (None, Epoch::default(), std::time::Instant::now());
    loop {
        let catalog = shared.meta.catalog();
        let newest = catalog.epoch;
        if applied != Some(newest) {
            settings::refresh(&shared);
            shared.pools.apply_catalog(&catalog);
            holds::forget_sequences(&catalog, &shared.sequences);
            (applied, seen) = (Some(newest), std::time::Instant::now());
        }
        let is_swapping = catalog.swapping().is_some();
        if shared.meta.oldest_in_use() < newest {
            shardline_ddl::job::acknowledge_holds(&shared.ddl, &catalog, seen);
        }
        drop(catalog);
        let oldest = shared.meta.oldest_in_use();
        // Read after `oldest`, so it has every hold of that epoch that is still in force.
        let catalog = shared.meta.catalog();
        let is_held = holds::is_any(&catalog);
        let oldest = match is_held {
            true => holds::acknowledgeable(oldest, &catalog, &shared.registry),
            false => oldest,
        };
        drop(catalog);
        if let Some(lease) = &*shared.lease.load() {
            lease.acknowledge(oldest);
            // A commit barrier must not catch a schema change halfway.
            if !is_swapping && shared.ddl.schema_changes.at_rest.try_write().is_ok() {
                lease.admits_by(newest);
                followed = newest;
            }
        }
        let pause = match (oldest < newest || followed < newest, is_held) {
            (true, true) => holds::ACKNOWLEDGE_INTERVAL,
            (true, false) => ACKNOWLEDGE_INTERVAL,
            (false, _) => LEASE_INTERVAL,
        };
        tokio::select! {
            () = stop.triggered() => return,
            changed = epochs.changed() => if changed.is_err() {
                return;
            },
            () = tokio::time::sleep(pause) => {}
        }
    }
}
