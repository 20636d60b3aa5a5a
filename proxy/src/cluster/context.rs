//! What all sessions of a proxy share.

use super::{
    auto_increment::Sequences, holds::Holds, programs::Programs, registry::Registry,
    schema_change::SchemaChanges, self_checks::SelfChecks, users::CatalogUsers,
};
use crate::{
    config::ProxyConfig,
    error::SqlError,
    telemetry::{metrics::Metrics, stats::Statistics},
};
use arc_swap::ArcSwapOption;
use shardline_backend::PoolSet;
use shardline_meta_client::{MetaClient, ProxyLease};
use shardline_model::id::ShardId;
use shardline_router::router::Router;
use shardline_txn_driver::Distributed;
use shardline_wire::{auth::Verifiers, server::ServerConfig};
use std::{sync::Arc, time::Instant};

/// The proxy, as its sessions see it.
pub(crate) struct Shared {
    /// Configuration.
    pub(crate) config: ProxyConfig,
    /// The Unix socket that clients may use; empty when there is none.
    pub(crate) socket: Arc<str>,
    /// The port that clients use.
    pub(crate) port: u16,
    /// The metadata service.
    pub(crate) meta: Arc<MetaClient>,
    /// The lease, while there is one.
    pub(crate) lease: ArcSwapOption<ProxyLease>,
    /// Whether views and functions need a check even for accounts with all privileges.
    pub(crate) limited_definers: super::definers::LimitedDefiners,
    /// Plans.
    pub(crate) router: Router,
    /// Connections to the shards.
    pub(crate) pools: Arc<PoolSet>,
    /// Transactions over several shards.
    pub(crate) distributed: Arc<Distributed>,
    /// The sessions.
    pub(crate) registry: Arc<Registry>,
    /// AUTO_INCREMENT numbers.
    pub(crate) sequences: Sequences,
    /// Units that change their shard.
    pub(crate) holds: Holds,
    /// Metrics.
    pub(crate) metrics: Metrics,
    /// What statements cost.
    pub(crate) statistics: Statistics,
    /// Stored procedures, as sessions run them.
    pub(crate) programs: Programs,
    /// Reads that are answered twice.
    pub(crate) self_checks: SelfChecks,
    /// How clients log in.
    pub(crate) wire: ServerConfig,
    /// What other proxies log in with.
    pub(crate) peer: Option<Verifiers>,
    /// Reads that bring rows to one server: each has a connection there while it waits for others,
    /// so they are fewer than a shard's connections.
    pub(crate) computing: tokio::sync::Semaphore,
    pub(crate) merging: shardline_merge::Room,
    /// Schema changes that are driven here.
    pub(crate) schema_changes: SchemaChanges,
}

impl Shared {
    /// Who may log in now.
    pub(crate) fn users(&self) -> CatalogUsers {
        CatalogUsers { catalog: self.meta.catalog(), peer: self.peer.clone() }
    }

    /// All shards with their names.
    pub(crate) fn named_shards(&self) -> Vec<(ShardId, String)> {
        let catalog = self.meta.catalog();
        catalog.shards.iter().map(|(id, shard)| (*id, shard.name.clone())).collect()
    }

    /// Whether this proxy may serve, at a moment that was just read from the clock.
    ///
    /// # Errors
    /// It has no valid lease.
    pub(crate) fn check_lease(&self, now: Instant) -> Result<(), SqlError> {
        match &*self.lease.load() {
            Some(lease) if lease.valid_at(now) => Ok(()),
            _ => Err(SqlError::no_lease()),
        }
    }
}
