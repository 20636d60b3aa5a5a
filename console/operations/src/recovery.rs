//! Backups, their schedules, the binlog archive and restores.

pub mod archives;
pub(crate) mod backup_tasks;
pub mod backups;
pub mod restores;
pub mod schedules;

use crate::control::{ControlPlane, Late};
use shardline_backup::logical::progress::Progress;
use shardline_failover::Supervisor;
use shardline_local::servers::LocalShards;
use shardline_meta_client::job::JobSet;
use shardline_proxy::server::handle::ProxyHandle;
use std::{
    path::PathBuf,
    sync::{Arc, OnceLock},
};

/// Backups, their schedules, the binlog archive and restores.
pub struct Recovery {
    pub(crate) control: Arc<ControlPlane>,
    /// This process's proxy.
    pub(crate) inside: Late<ProxyHandle>,
    /// The servers that this process runs.
    pub(crate) local: Late<Arc<LocalShards>>,
    /// Monitors the replica groups.
    pub(crate) supervisor: Late<Arc<Supervisor>>,
    /// The default destination of backups.
    pub(crate) backup_folder: OnceLock<PathBuf>,
    pub(crate) archive_gaps: Arc<parking_lot::Mutex<shardline_backup::archive::gaps::GapIndex>>,
    pub(crate) archive_health: archives::ArchiveHealth,
    /// The backups and restores that run in this process.
    pub(crate) works: JobSet<String, Progress>,
    /// Runtime for long operations.
    pub(crate) runtime: tokio::runtime::Handle,
}
