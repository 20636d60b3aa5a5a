//! The proxy's configuration and its limits.

use crate::operations::Operations;
use shardline_backend::config::{BackendAccount, ReadFrom};
use shardline_model::{catalog::Catalog, record::Records};
use shardline_wire::{proxy_protocol::Network, tls::Roots};
use std::{net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};

/// Derives a proxy's limits and settings from the catalog.
pub trait SettingsSource: std::fmt::Debug + Send + Sync {
    /// Whether two catalogs give the same settings. Cheap: it runs for every login.
    fn is_unchanged(&self, before: &Records, now: &Records) -> bool;

    /// Overrides the startup configuration with the cluster's limits and settings.
    fn apply(&self, config: &mut ProxyConfig, catalog: &Catalog);
}

/// Configuration of a proxy.
#[derive(Clone, Debug)]
pub struct ProxyConfig {
    /// The listen address for clients. Port 0 picks a free port.
    pub listen: SocketAddr,
    /// The Unix socket for local clients, if any.
    pub socket: Option<PathBuf>,
    /// TLS settings for client connections.
    pub tls: ClientTls,
    /// CA certificates (PEM) for client certificates. With `None`, clients present none.
    pub client_authority: Option<String>,
    /// The account used to connect to the shards.
    pub backend: BackendAccount,
    /// Root certificates that verify shard servers over TCP. `None` disables backend TLS.
    pub backend_roots: Option<Roots>,
    /// The version string in the handshake; drivers branch on it.
    pub server_version: String,
    /// Whether that is only a guess, which the version of the shards' servers replaces.
    pub adopts_server_version: bool,
    /// Whether all shards are known to run MariaDB, which sends extended column metadata.
    pub extended_metadata: bool,
    /// Limits on memory, connections and waits.
    pub limits: Limits,
    /// Number of session threads, each with its own event loop; see [`default_workers`].
    pub workers: usize,
    /// How long a drain waits for open transactions.
    pub drain_timeout: Duration,
    /// Default read consistency level of sessions.
    pub read_consistency: ReadConsistency,
    /// Whether that level is the cluster's default, which no setting has chosen.
    pub read_consistency_is_default: bool,
    /// Default choice of servers that sessions read from.
    pub read_from: ReadFrom,
    /// Whether LOAD DATA LOCAL INFILE may request files from clients.
    pub local_infile: bool,
    /// Load balancers trusted to send the client's address with the PROXY protocol.
    pub forwarders: Vec<Network>,
    /// Whether to read binlogs to verify that distributed transactions are atomic.
    pub auditor: bool,
    /// The directory for the files of the SQL audit.
    pub sql_audit_dir: Option<PathBuf>,
    /// The collector that traced statements are exported to. `None` disables tracing.
    pub traces_to: Option<String>,
    /// Handler for cluster operations issued in SQL. `None` rejects them.
    pub operations: Option<Arc<dyn Operations>>,
    /// Checks the servers of shards without replicas; `None` admits them all.
    pub server_gate: Option<Arc<dyn shardline_backend::gate::ServerGate>>,
    /// The source of the settings that change while the proxy runs. With `None`, none do.
    pub settings: Option<Arc<dyn SettingsSource>>,
}

/// How a session's reads see distributed transactions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReadConsistency {
    /// Only each shard's own isolation applies.
    #[default]
    Local,
    /// Reads never see changes of an in-doubt transaction.
    Committed,
    /// Reads see each distributed transaction completely or not at all.
    Atomic,
    /// Reads use one consistent snapshot, taken while no proxy admits commits.
    Strict,
}

impl ReadConsistency {
    /// Returns the level's name as used in settings.
    pub fn name(self) -> &'static str {
        match self {
            ReadConsistency::Local => "local",
            ReadConsistency::Committed => "committed",
            ReadConsistency::Atomic => "atomic",
            ReadConsistency::Strict => "strict",
        }
    }

    /// Parses a level name, ignoring case.
    pub fn of(name: &str) -> Option<Self> {
        use ReadConsistency::{Atomic, Committed, Local, Strict};
        let all = [Local, Committed, Atomic, Strict];
        all.into_iter().find(|level| level.name().eq_ignore_ascii_case(name))
    }
}

/// TLS mode for client connections.
#[derive(Clone, Debug, Default)]
pub enum ClientTls {
    /// Not offered.
    Off,
    /// Offered with this certificate chain and key, both PEM files.
    Files {
        /// Certificate chain.
        certificate: PathBuf,
        /// Private key.
        key: PathBuf,
    },
    /// Offered with a self-signed certificate generated at startup. This encrypts the connection
    /// but does not authenticate the proxy.
    #[default]
    SelfSigned,
}

/// Limits on the proxy's memory, connections and waits.
#[derive(Clone, Debug)]
pub struct Limits {
    /// Maximum number of concurrent client connections.
    pub client_connections_max: usize,
    /// Maximum number of connections to one shard.
    pub backend_connections_max: usize,
    /// Maximum number of statements waiting for a connection to one shard.
    pub backend_waiters_max: usize,
    /// How long a statement waits for a connection.
    pub checkout_timeout: Duration,
    /// How long a statement waits when a shard with replicas has no reachable primary.
    pub unreachable_wait: Duration,
    /// Timeout for connecting to a shard.
    pub connect_timeout: Duration,
    /// Maximum size of one command, in bytes.
    pub packet_bytes_max: usize,
    /// Maximum number of prepared statements per session.
    pub statements_max: usize,
    /// Maximum bytes of SQL text and long data in one session's prepared statements.
    pub statement_bytes_max: usize,
    /// Maximum number of open cursors per session.
    pub cursors_max: usize,
    /// Maximum size of one cursor's spool file, in bytes.
    pub cursor_bytes_max: u64,
    /// Maximum memory for one statement's merge, in bytes.
    pub merge_bytes_max: usize,
    /// Maximum number of rows that one statement may materialize on a compute node.
    pub compute_rows_max: usize,
    /// Maximum bytes that one statement may materialize on a compute node.
    pub compute_bytes_max: usize,
    /// Timeout for materializing a statement's rows.
    pub compute_timeout: Duration,
    /// An idle session is closed after this time, unless it set `wait_timeout`.
    pub idle_timeout: Duration,
    /// Timeout for the client handshake.
    pub handshake_timeout: Duration,
    /// Number of AUTO_INCREMENT values reserved at a time from a table's sequence.
    pub sequence_block: u64,
    /// Maximum number of statements waiting for a cutover.
    pub held_statements_max: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            client_connections_max: 4_096,
            backend_connections_max: 64,
            backend_waiters_max: 8_192,
            checkout_timeout: Duration::from_secs(10),
            unreachable_wait: Duration::from_secs(10),
            connect_timeout: Duration::from_secs(5),
            packet_bytes_max: 64 << 20,
            statements_max: 16_382,
            statement_bytes_max: 64 << 20,
            cursors_max: 64,
            cursor_bytes_max: 8 << 30,
            merge_bytes_max: 256 << 20,
            compute_rows_max: 10_000_000,
            compute_bytes_max: 2 << 30,
            compute_timeout: Duration::from_secs(600),
            idle_timeout: Duration::from_secs(28_800),
            handshake_timeout: Duration::from_secs(10),
            sequence_block: 1_000,
            held_statements_max: 4_096,
        }
    }
}

impl ProxyConfig {
    /// Returns the backend account for connections outside the pools.
    pub fn account(&self) -> shardline_mysql::account::Account {
        let BackendAccount { user, password } = self.backend.clone();
        shardline_mysql::account::Account { user, password, roots: self.backend_roots.clone() }
    }

    /// Returns this configuration with the cluster's limits and settings.
    pub(crate) fn with_settings_of(&self, catalog: &Catalog) -> Self {
        let mut config = self.clone();
        if let Some(source) = &self.settings {
            source.apply(&mut config, catalog);
        }
        config
    }

    /// A configuration with default limits.
    pub fn new(listen: SocketAddr, backend: BackendAccount) -> Self {
        ProxyConfig {
            listen,
            socket: None,
            tls: ClientTls::default(),
            client_authority: None,
            backend,
            backend_roots: None,
            adopts_server_version: false,
            server_version: format!("10.11.0-MariaDB-shardline-{}", env!("CARGO_PKG_VERSION")),
            extended_metadata: false,
            limits: Limits::default(),
            workers: default_workers(),
            drain_timeout: Duration::from_secs(8),
            read_consistency: ReadConsistency::default(),
            read_consistency_is_default: true,
            read_from: ReadFrom::default(),
            local_infile: false,
            forwarders: Vec::new(),
            auditor: true,
            sql_audit_dir: None,
            traces_to: None,
            operations: None,
            server_gate: None,
            settings: None,
        }
    }
}

/// Returns the default number of session threads: half the CPUs, and at least one. The kernel's
/// network and wake-up work runs on the other CPUs, and a thread that is seldom idle needs fewer
/// wake-ups per statement.
pub fn default_workers() -> usize {
    std::thread::available_parallelism().map_or(1, |cores| (cores.get() / 2).max(1))
}
