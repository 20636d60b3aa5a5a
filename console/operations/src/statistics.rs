//! What the cluster holds and does: table sizes, sessions, statement statistics and key heat.

pub mod advice;
pub mod heat;
pub mod live;
mod samples;
pub mod streams;
pub mod tables;
pub(crate) mod together;

use crate::control::{ControlPlane, Late};
use shardline_proxy::server::inside::Inside;
use std::sync::Arc;

/// What the cluster holds and does: table sizes, sessions, statement statistics and key heat.
pub struct Statistics {
    pub(crate) control: Arc<ControlPlane>,
    /// This process's proxy.
    pub(crate) inside: Late<Inside>,
    /// The latest statistics of all proxies.
    pub(crate) live: together::Live,
}
