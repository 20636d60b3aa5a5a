//! Exports, plans and applies `cluster.yaml`, and keeps its history.

pub mod apply;
mod cost;
pub mod file;
pub mod versions;

use crate::{
    control::{ControlPlane, Late},
    rebalancing::Rebalancing,
    statistics::Statistics,
    topology::Topology,
};
use shardline_local::servers::LocalShards;
use std::sync::Arc;

/// Exports, plans and applies `cluster.yaml`, and keeps its history.
pub struct Configuring {
    pub(crate) control: Arc<ControlPlane>,
    pub(crate) statistics: Arc<Statistics>,
    pub(crate) rebalancing: Arc<Rebalancing>,
    pub(crate) topology: Arc<Topology>,
    /// The servers that this process runs.
    pub(crate) local: Late<Arc<LocalShards>>,
    /// Serializes configuration applies.
    pub(crate) applying: tokio::sync::Mutex<()>,
}
