//! What the cluster holds and does: table sizes, sessions, statement statistics and key heat.

pub mod advice;
pub(crate) mod cluster_statistics;
pub mod diagnosis;
pub mod heat;
pub(crate) mod history_table;
pub mod live;
pub mod lock_waits;
mod samples;
pub mod slow;
pub mod sql_audit;
pub mod streams;
pub mod structure;
pub mod tables;

use crate::control::{ControlPlane, Late};
use shardline_proxy::server::handle::ProxyHandle;
use std::sync::Arc;

/// What the cluster holds and does: table sizes, sessions, statement statistics and key heat.
pub struct Statistics {
    pub(crate) control: Arc<ControlPlane>,
    /// This process's proxy.
    pub(crate) inside: Late<ProxyHandle>,
    /// The latest statistics of all proxies.
    pub(crate) live: cluster_statistics::LiveCache,
}
