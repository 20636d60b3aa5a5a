//! Cluster operations: adding and removing shards, moving data between them, and managing jobs.
//! The CLI, the HTTP API and Shardline's SQL procedures all go through this layer. Long-running
//! work runs as a cluster job; this layer starts, controls and reports on it.

pub mod request;
pub mod view;

pub mod cluster;

pub mod accounts;
mod binlog_expiry;
pub mod bundle;
pub mod cdc;
mod function_records;
pub mod policies;
pub mod recycle_bin;
mod retention;
mod rotation;
mod unique_keys;
pub mod zones;

pub mod accepted_loss;
pub mod access;
pub mod configuring;
pub mod control;
pub mod counters;
pub mod data_check;
pub mod imports;
pub mod monitoring;
mod procedure_arguments;
pub mod rebalancing;
pub mod recovery;
pub mod statements;
pub mod statistics;
pub mod topology;

pub use request::{JobVerb, PlanRequest, StartRequest, ThrottleRequest, UntilRequest};
pub use view::{EventView, JobView, MoveView, ShardView, StartResult};

use access::AccessControl;
use configuring::Configuring;
use control::{ControlPlane, Late};
use monitoring::Monitoring;
use rebalancing::Rebalancing;
use recovery::Recovery;
use shardline_base::Shutdown;
use shardline_failover::Supervisor;
use shardline_local::servers::LocalShards;
use shardline_meta_client::{MetaClient, pause::Activity};
use shardline_mysql::account::Account;
use shardline_proxy::server::handle::ProxyHandle;
use shardline_rebalancer::driver::Driver;
use statistics::Statistics;
use std::{sync::Arc, time::Duration};
use topology::Topology;

/// Time between two checks of the schedules.
const SCHEDULE_PAUSE: Duration = Duration::from_secs(15);
/// How often queued jobs are considered.
const QUEUE_PAUSE: std::time::Duration = std::time::Duration::from_millis(500);
/// Interval at which a task checks whether this process has become the supervisor.
const LEADER_POLL: Duration = Duration::from_secs(1);

/// All operations on one cluster. Each part holds only the parts and services that it uses.
pub struct Operations {
    /// The metadata service and the shards' servers.
    pub control: Arc<ControlPlane>,
    /// Console users, API tokens, the audit log and two-person approval.
    pub access: Arc<AccessControl>,
    /// What the cluster holds and does: table sizes, sessions, statement statistics and key heat.
    pub statistics: Arc<Statistics>,
    /// Plans, starts and steers the jobs that move data.
    pub rebalancing: Arc<Rebalancing>,
    /// Adds, drains and removes shards and replicas, and switches primaries.
    pub topology: Arc<Topology>,
    /// Backups, their schedules, the binlog archive and restores.
    pub recovery: Arc<Recovery>,
    /// Collects facts, and runs inspections and alarms on them.
    pub monitoring: Arc<Monitoring>,
    /// Exports, plans and applies `cluster.yaml`, and keeps its history.
    pub configuring: Arc<Configuring>,
    /// Imports databases from running servers.
    pub imports: imports::Imports,
}

impl std::fmt::Debug for Operations {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Operations").finish_non_exhaustive()
    }
}

impl Operations {
    /// Creates the operations layer, which logs in to the shards' servers as `account`. Long
    /// operations run on the caller's runtime.
    pub fn new(meta: Arc<MetaClient>, account: Account) -> Arc<Self> {
        let (inside, local, supervisor) = (Late::default(), Late::default(), Late::default());
        let binlog = shardline_cdc::ClusterBinlog::new(meta.clone(), account.clone());
        let control = Arc::new(ControlPlane { meta, account, binlog });
        let access = Arc::new(AccessControl { control: control.clone() });
        let statistics = Arc::new(Statistics {
            control: control.clone(),
            inside: inside.clone(),
            live: Default::default(),
        });
        let rebalancing = Arc::new(Rebalancing {
            control: control.clone(),
            statistics: statistics.clone(),
            driver: Default::default(),
            journal: Default::default(),
        });
        let topology = Arc::new(Topology {
            control: control.clone(),
            statistics: statistics.clone(),
            rebalancing: rebalancing.clone(),
            local: local.clone(),
            supervisor: supervisor.clone(),
            membership: Default::default(),
        });
        let recovery = Arc::new(Recovery {
            control: control.clone(),
            inside: inside.clone(),
            local: local.clone(),
            supervisor: supervisor.clone(),
            backup_folder: Default::default(),
            archive_gaps: Default::default(),
            archive_health: Default::default(),
            works: Default::default(),
            runtime: tokio::runtime::Handle::current(),
        });
        let monitoring = Arc::new(Monitoring {
            control: control.clone(),
            statistics: statistics.clone(),
            recovery: recovery.clone(),
            supervisor: supervisor.clone(),
            certificates: Default::default(),
            is_demo: Default::default(),
        });
        let configuring = Arc::new(Configuring {
            control: control.clone(),
            statistics: statistics.clone(),
            rebalancing: rebalancing.clone(),
            topology: topology.clone(),
            local: local.clone(),
            applying: Default::default(),
        });
        Arc::new(Self {
            imports: imports::Imports::new(control.clone(), monitoring.clone(), inside),
            control,
            access,
            statistics,
            rebalancing,
            topology,
            recovery,
            monitoring,
            configuring,
        })
    }

    /// Registers the shard servers that this process runs.
    pub fn set_local(&self, local: Arc<LocalShards>) {
        if let Some(supervisor) = self.topology.supervisor.get() {
            supervisor.set_local(local.clone());
        }
        // Set only once, at process startup.
        let _ = self.topology.local.set(local);
    }

    /// Sets whether the cluster is a demo, which inspections do not expect to be redundant.
    pub fn set_demo(&self, is_demo: bool) {
        self.monitoring.is_demo.store(is_demo, std::sync::atomic::Ordering::Relaxed);
    }

    /// Registers the job driver of this process.
    pub fn set_driver(&self, driver: Arc<Driver>) {
        let _ = self.rebalancing.driver.set(driver);
    }

    /// Registers the supervisor. Call this before [`Operations::set_local`].
    pub fn set_supervisor(&self, supervisor: Arc<Supervisor>) {
        let _ = self.topology.supervisor.set(supervisor);
    }

    /// Registers the proxy of this process.
    pub fn set_proxy_handle(&self, inside: ProxyHandle) {
        let _ = self.statistics.inside.set(inside);
    }

    /// Sets the directory in which a rebuild saves what only its replica has.
    pub fn set_saved_data_dir(&self, directory: &std::path::Path) {
        if let Some(supervisor) = self.topology.supervisor.get() {
            supervisor.set_saved_data(shardline_local::saved::SavedData::at(directory));
        }
    }

    /// Sets the default backup directory.
    pub fn set_backup_folder(&self, folder: std::path::PathBuf) {
        let _ = self.recovery.backup_folder.set(folder);
    }

    /// Registers a certificate that this process presents, so that its expiry is monitored.
    pub fn add_certificate(&self, path: std::path::PathBuf) {
        self.monitoring.certificates.lock().push(path);
    }

    /// Records job history, tidies up after reshards, runs data checks and guards retention, until `stop`.
    pub async fn run(self: Arc<Self>, stop: Shutdown) {
        tokio::join!(
            stop.or(self.rebalancing.follow_jobs()),
            stop.or(self.run_job_queue()),
            stop.or(self.localize_unique_keys()),
            stop.or(self.run_data_checks()),
            stop.or(self.watch_replica_indexes()),
            stop.or(self.watch_counters()),
            stop.or(self.advance_retention_clock()),
            stop.or(self.keep_undo_data()),
            stop.or(self.complete_function_records()),
            stop.or(self.save_moved_rows())
        );
    }

    async fn run_job_queue(&self) {
        loop {
            tokio::time::sleep(QUEUE_PAUSE).await;
            if self.recovery.leads() {
                self.rebalancing.start_queued_jobs().await;
            }
        }
    }

    /// Runs scheduled inspections and backups, and purges the recycle bin, until `stop`.
    pub async fn run_schedules(self: Arc<Self>, stop: Shutdown) {
        let runs = |activity: Activity| !activity.is_paused(&self.control.meta.catalog());
        while stop.or(tokio::time::sleep(SCHEDULE_PAUSE)).await.is_some() {
            if self.recovery.leads()
                && runs(Activity::Schedules)
                && let Err(error) = self.monitoring.inspect_when_due().await
            {
                tracing::warn!(%error, "scheduled inspection postponed");
            }
            if self.recovery.leads()
                && runs(Activity::RecycleBin)
                && let Err(error) = self.purge_when_due().await
            {
                tracing::warn!(%error, "purging the recycle bin postponed");
            }
            if runs(Activity::Schedules) {
                self.recovery.run_schedules().await;
            }
        }
    }
}
