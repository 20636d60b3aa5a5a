//! Collects facts, and runs inspections and alarms on them.

pub mod alarms;
pub mod capacity;
pub(crate) mod facts;
pub mod inspection_schedule;
pub mod inspections;
pub(crate) mod schema_facts;
pub mod server_history;

use crate::{
    control::{ControlPlane, Late},
    recovery::Recovery,
    statistics::Statistics,
};
use shardline_failover::Supervisor;
use std::{path::PathBuf, sync::Arc};

/// Collects facts, and runs inspections and alarms on them.
pub struct Monitoring {
    pub(crate) control: Arc<ControlPlane>,
    pub(crate) statistics: Arc<Statistics>,
    pub(crate) recovery: Arc<Recovery>,
    /// Monitors the replica groups.
    pub(crate) supervisor: Late<Arc<Supervisor>>,
    /// This process's certificate files.
    pub(crate) certificates: parking_lot::Mutex<Vec<PathBuf>>,
    /// Whether `up --demo` started this process.
    pub(crate) is_demo: std::sync::atomic::AtomicBool,
}
