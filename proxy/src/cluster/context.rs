//! State shared by all sessions of a proxy.

use super::{auto_increment::Sequences, holds::Holds, self_checks::SelfChecks};
use crate::{config::ProxyConfig, telemetry::metrics::Metrics};
use arc_swap::{ArcSwap, ArcSwapOption};
use shardline_backend::PoolSet;
use shardline_error::SqlError;
use shardline_meta_client::{MetaClient, ProxyLease};
use shardline_model::{id::ShardId, record::Records};
use shardline_registry::Registry;
use shardline_router::router::Router;
use shardline_stats::Statistics;
use shardline_txn_driver::Distributed;
use shardline_wire::{auth::Verifiers, server::ServerConfig};
use std::{sync::Arc, time::Instant};

/// The proxy-wide state that sessions use.
pub(crate) struct Shared {
    /// The configuration at startup, without the cluster's settings; see [`Shared::settings`].
    pub(crate) startup: ProxyConfig,
    /// The settings in force.
    pub(crate) current: ArcSwap<CurrentSettings>,
    /// Held while `current` is replaced.
    pub(crate) reconfiguring: parking_lot::Mutex<()>,
    /// The Unix socket that clients may use; empty when there is none.
    pub(crate) socket: Arc<str>,
    /// The port that clients use.
    pub(crate) port: u16,
    /// The metadata service.
    pub(crate) meta: Arc<MetaClient>,
    /// The proxy's lease, if it has one.
    pub(crate) lease: Arc<ArcSwapOption<ProxyLease>>,
    /// Whether views and functions need a check even for accounts with all privileges.
    pub(crate) limited_definers: super::definers::LimitedDefiners,
    /// The planner and its plan cache.
    pub(crate) router: Router,
    /// Connections to the shards.
    pub(crate) pools: Arc<PoolSet>,
    /// The coordinator of distributed transactions.
    pub(crate) distributed: Arc<Distributed>,
    /// The registry of all sessions.
    pub(crate) registry: Arc<Registry>,
    /// The allocator of AUTO_INCREMENT values.
    pub(crate) sequences: Sequences,
    /// Cutover holds.
    pub(crate) holds: Holds,
    /// The proxy's metrics.
    pub(crate) metrics: Metrics,
    /// Per-statement statistics.
    pub(crate) statistics: Statistics,
    /// The compiled statement rules and policies.
    pub(crate) governor: shardline_governor::Governor,
    /// The SQL audit.
    pub(crate) audit: Arc<shardline_audit::SqlAudit>,
    /// Failed logins and open sessions by account.
    pub(crate) logins: shardline_accounts::login::LoginCounts,
    /// The compiled stored programs.
    pub(crate) programs: Arc<shardline_programs::cache::ProgramCache>,
    /// Cached answers of the servers.
    pub(crate) memos: super::memos::Memos,
    /// The self-check ratio and results.
    pub(crate) self_checks: SelfChecks,
    /// The password verifiers for peer proxies.
    pub(crate) peer: Option<Verifiers>,
    /// The cluster binlog.
    pub(crate) binlog: shardline_cdc::ClusterBinlog,
    /// The state of the imports' routes.
    pub(crate) pass_through: shardline_passthrough::PassThrough,
    /// What schema changes use of all this, and their own state.
    pub(crate) ddl: Arc<shardline_ddl::Cluster>,
}

/// What depends on the cluster's limits and settings. It is replaced whole when they change.
pub(crate) struct CurrentSettings {
    /// The catalog records that it was derived from.
    pub(crate) records: Arc<Records>,
    /// The startup configuration, overridden by those records.
    pub(crate) config: ProxyConfig,
    /// Handshake and authentication settings.
    pub(crate) wire: ServerConfig,
    /// Limits concurrent compute plans. Each holds a connection on its compute node while it waits
    /// for others, so the limit is below a shard's connection limit.
    pub(crate) computing: Arc<tokio::sync::Semaphore>,
    pub(crate) merging: shardline_merge::SharedMergeBudget,
}

impl Shared {
    /// Returns the settings in force.
    pub(crate) fn settings(&self) -> Arc<CurrentSettings> {
        self.current.load_full()
    }

    /// All shards with their names.
    pub(crate) fn named_shards(&self) -> Vec<(ShardId, String)> {
        let catalog = self.meta.catalog();
        catalog.shards.iter().map(|(id, shard)| (*id, shard.name.clone())).collect()
    }

    /// Checks that this proxy may serve statements. `now` must be a fresh clock reading.
    ///
    /// # Errors
    /// The proxy has no valid lease.
    pub(crate) fn check_lease(&self, now: Instant) -> Result<(), SqlError> {
        match &*self.lease.load() {
            Some(lease) if lease.valid_at(now) => Ok(()),
            _ => Err(SqlError::no_lease()),
        }
    }
}
