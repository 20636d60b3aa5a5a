//! Adds, drains and removes shards and replicas, and switches primaries.

pub mod joining;
mod last_copies;
mod new_server;
mod new_settings;
pub mod replicas;
pub(crate) mod shards;
mod single_tables;

use crate::{
    control::{ControlPlane, Late},
    rebalancing::Rebalancing,
    statistics::Statistics,
};
use shardline_failover::Supervisor;
use shardline_local::servers::LocalShards;
use shardline_meta_client::job::JobSet;
use std::sync::Arc;

/// Adds, drains and removes shards and replicas, and switches primaries.
pub struct Topology {
    pub(crate) control: Arc<ControlPlane>,
    pub(crate) statistics: Arc<Statistics>,
    pub(crate) rebalancing: Arc<Rebalancing>,
    /// The servers that this process runs.
    pub(crate) local: Late<Arc<LocalShards>>,
    /// Monitors the replica groups.
    pub(crate) supervisor: Late<Arc<Supervisor>>,
    /// One shard or replica is added or removed at a time.
    pub(crate) membership: JobSet<()>,
}
