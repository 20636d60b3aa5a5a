//! What operators do with a cluster: shards that come and go, data that is moved between them, jobs. The
//! command line, the HTTP API and the statements of Shardline call this and nothing else. Everything that
//! takes long is a job of the cluster; what is here begins it, steers it and shows it.

pub mod request;
pub mod view;

pub mod cluster;

pub mod zones;

pub mod access;
pub mod configuring;
pub mod control;
pub mod monitoring;
pub mod rebalancing;
pub mod recovery;
pub mod statements;
pub mod statistics;
pub mod topology;
mod words;

pub use request::{JobVerb, PlanRequest, StartRequest, ThrottleRequest, UntilRequest};
pub use view::{EventView, JobView, MoveView, ShardView, Started};

use access::AccessControl;
use configuring::Configuring;
use control::{ControlPlane, Late};
use monitoring::Monitoring;
use rebalancing::Rebalancing;
use recovery::Recovery;
use shardline_base::Shutdown;
use shardline_failover::Supervisor;
use shardline_local::servers::LocalShards;
use shardline_meta_client::MetaClient;
use shardline_mysql::account::Account;
use shardline_proxy::server::inside::Inside;
use shardline_rebalancer::driver::Driver;
use statistics::Statistics;
use std::{sync::Arc, time::Duration};
use topology::Topology;

/// Time between two checks of the schedules.
const SCHEDULE_PAUSE: Duration = Duration::from_secs(15);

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
}

impl std::fmt::Debug for Operations {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Operations").finish_non_exhaustive()
    }
}

impl Operations {
    /// The operations of a process with this account on the shards' servers. Long ones run on the
    /// runtime that this is called on.
    pub fn new(meta: Arc<MetaClient>, account: Account) -> Arc<Self> {
        let (inside, local, supervisor) = (Late::default(), Late::default(), Late::default());
        let control = Arc::new(ControlPlane { meta, account });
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

    /// Tells that this process runs the shards' servers.
    pub fn set_local(&self, local: Arc<LocalShards>) {
        if let Some(supervisor) = self.topology.supervisor.get() {
            supervisor.set_local(local.clone());
        }
        // Told once, by whoever builds the process.
        let _ = self.topology.local.set(local);
    }

    /// Tells what drives jobs in this process.
    pub fn set_driver(&self, driver: Arc<Driver>) {
        let _ = self.rebalancing.driver.set(driver);
    }

    /// Tells what watches over replica groups. To be called before [`Operations::set_local`].
    pub fn set_supervisor(&self, supervisor: Arc<Supervisor>) {
        let _ = self.topology.supervisor.set(supervisor);
    }

    /// Tells which proxy is in this process.
    pub fn set_inside(&self, inside: Inside) {
        let _ = self.statistics.inside.set(inside);
    }

    /// Tells where backups go when nobody names a place.
    pub fn set_backup_folder(&self, folder: std::path::PathBuf) {
        let _ = self.recovery.backup_folder.set(folder);
    }

    /// Tells of a certificate that this process shows, so that its end is seen in time.
    pub fn add_certificate(&self, path: std::path::PathBuf) {
        self.monitoring.certificates.lock().push(path);
    }

    /// Notes what becomes of jobs, until it is told to stop.
    pub async fn run(self: Arc<Self>, stop: Shutdown) {
        stop.or(self.rebalancing.follow_jobs()).await;
    }

    /// Runs scheduled inspections and backups until `stop`.
    pub async fn keep_schedules(self: Arc<Self>, stop: Shutdown) {
        while stop.or(tokio::time::sleep(SCHEDULE_PAUSE)).await.is_some() {
            if self.recovery.leads()
                && let Err(error) = self.monitoring.inspect_when_due().await
            {
                tracing::warn!(%error, "a scheduled inspection waits");
            }
            self.recovery.run_schedules().await;
        }
    }
}
