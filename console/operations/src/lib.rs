//! What operators do with a cluster: shards that come and go, data that is moved between them, jobs. The
//! command line, the HTTP API and the statements of Shardline call this and nothing else. Everything that
//! takes long is a job of the cluster; what is here begins it, steers it and shows it.

pub mod request;
pub mod upgrade;
pub mod view;

mod access;
pub mod advice;
pub mod capacity;
pub mod cluster;
pub mod heat;
pub mod live;
pub mod streams;
pub mod tables;

pub(crate) mod definitions;
pub mod joining;
pub mod replicas;
mod shards;
mod singles;
pub mod zones;

mod goals;
mod measure;
mod new_server;
mod rebalance;
mod samples;
pub(crate) mod together;

mod jobs;
mod journal;

mod keeping;

pub mod alarms;
pub mod approvals;
pub mod archives;
pub mod backups;
pub mod configuration;
mod definition_facts;
mod facts;
pub mod inspection_schedule;
pub mod inspections;
pub mod restores;
pub mod schedules;
mod works;

pub mod statements;
mod words;

pub use request::{JobVerb, PlanRequest, StartRequest, ThrottleRequest, UntilRequest};
pub use view::{EventView, JobView, MoveView, ShardView, Started};

use journal::Journal;
use shardline_admin::{error::OperationError, server::Server};
use shardline_base::Shutdown;
use shardline_failover::Supervisor;
use shardline_local::servers::LocalShards;
use shardline_meta_client::{IncarnationState, MetaClient, ProposeError};
use shardline_model::{
    catalog::{Catalog, ServerAddress},
    change::{Applied, Change},
    id::Epoch,
};
use shardline_mysql::account::{Account, Endpoint, endpoint};
use shardline_proxy::server::inside::Inside;
use shardline_rebalancer::driver::Driver;
use std::{
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};
use works::Works;

/// Between two looks at something that is waited for.
const LOOK_PAUSE: Duration = Duration::from_millis(20);
/// How long proxies may take to acknowledge a change.
const ACKNOWLEDGE_MAX: Duration = Duration::from_secs(60);

/// The operations of one process. It may be any process of the cluster.
pub struct Operations {
    meta: Arc<MetaClient>,
    account: Account,
    /// The servers of a cluster on this machine, where this process runs them.
    local: OnceLock<Arc<LocalShards>>,
    /// What drives jobs in this process.
    driver: OnceLock<Arc<Driver>>,
    /// What watches over replica groups.
    supervisor: OnceLock<Arc<Supervisor>>,
    /// The proxy of this process.
    inside: OnceLock<Inside>,
    journal: Journal,
    /// Files with certificates of this process.
    certificates: parking_lot::Mutex<Vec<std::path::PathBuf>>,
    /// Where backups go when nobody names a place.
    backup_folder: OnceLock<std::path::PathBuf>,
    archive_health: archives::ArchiveHealth,
    /// What all proxies do now.
    live: together::Live,
    /// Backups and restores that run here.
    works: Works,
    /// Where long operations run.
    runtime: tokio::runtime::Handle,
    /// One shard is added or removed at a time.
    membership: tokio::sync::Mutex<()>,
    /// One configuration is applied at a time.
    configuring: tokio::sync::Mutex<()>,
}

impl std::fmt::Debug for Operations {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Operations").field("account", &self.account).finish_non_exhaustive()
    }
}

impl Operations {
    /// The operations of a process with this account on the shards' servers. Long ones run on the
    /// runtime that this is called on.
    pub fn new(meta: Arc<MetaClient>, account: Account) -> Arc<Self> {
        Arc::new(Self {
            meta,
            account,
            local: OnceLock::new(),
            driver: OnceLock::new(),
            supervisor: OnceLock::new(),
            inside: OnceLock::new(),
            journal: Journal::default(),
            certificates: parking_lot::Mutex::default(),
            backup_folder: OnceLock::new(),
            archive_health: archives::ArchiveHealth::default(),
            live: together::Live::default(),
            works: Works::default(),
            runtime: tokio::runtime::Handle::current(),
            membership: tokio::sync::Mutex::new(()),
            configuring: tokio::sync::Mutex::new(()),
        })
    }

    /// Tells that this process runs the shards' servers.
    pub fn set_local(&self, local: Arc<LocalShards>) {
        if let Some(supervisor) = self.supervisor.get() {
            supervisor.set_local(local.clone());
        }
        // Told once, by whoever builds the process.
        let _ = self.local.set(local);
    }

    /// Tells what drives jobs in this process.
    pub fn set_driver(&self, driver: Arc<Driver>) {
        let _ = self.driver.set(driver);
    }

    /// Tells what watches over replica groups. To be called before [`Operations::set_local`].
    pub fn set_supervisor(&self, supervisor: Arc<Supervisor>) {
        let _ = self.supervisor.set(supervisor);
    }

    /// Tells which proxy is in this process.
    pub fn set_inside(&self, inside: Inside) {
        let _ = self.inside.set(inside);
    }

    /// Tells where backups go when nobody names a place.
    pub fn set_backup_folder(&self, folder: std::path::PathBuf) {
        let _ = self.backup_folder.set(folder);
    }

    /// Tells of a certificate that this process shows, so that its end is seen in time.
    pub fn add_certificate(&self, path: std::path::PathBuf) {
        self.certificates.lock().push(path);
    }

    /// Notes what becomes of jobs, until it is told to stop.
    pub async fn run(self: Arc<Self>, stop: Shutdown) {
        stop.or(self.follow_jobs()).await;
    }

    /// The catalog of now. A copy: whoever holds the client's own keeps proxies from acknowledging newer ones.
    fn catalog(&self) -> Catalog {
        Catalog::clone(&self.meta.catalog())
    }

    async fn propose(&self, change: Change) -> Result<Applied, OperationError> {
        self.meta.propose(change).await.map_err(|error| match &error {
            ProposeError::Rejected(why) => OperationError::rejected(why),
            error => OperationError::unavailable("metadata", shardline_base::chain(error)),
        })
    }

    /// Waits until every proxy acts by an epoch or a newer one.
    async fn acknowledged(&self, since: Epoch) -> Result<(), OperationError> {
        let begun = Instant::now();
        loop {
            let status = self.meta.cluster_status().await.map_err(|error| {
                OperationError::unavailable("metadata", shardline_base::chain(&error))
            })?;
            let leases = status.leases.iter();
            let behind: Vec<String> = leases
                .filter(|lease| lease.acknowledged.is_none_or(|epoch| epoch < since))
                .map(|lease| format!("{} ({})", lease.proxy, lease.registration.address))
                .collect();
            let ended = |state| state == IncarnationState::Ended;
            let fenced = !status.incarnations.iter().any(|one| ended(one.state));
            if status.confirmed && status.epoch >= since && behind.is_empty() && fenced {
                return Ok(());
            }
            if begun.elapsed() > ACKNOWLEDGE_MAX {
                let who = match behind.is_empty() {
                    true => "a proxy that has ended and is not fenced".to_owned(),
                    false => format!("proxies {}", behind.join(", ")),
                };
                return Err(OperationError::timed_out(
                    "acknowledge",
                    format!(
                        "{who} did not follow the catalog within {} s",
                        ACKNOWLEDGE_MAX.as_secs()
                    ),
                )
                .hint("look for long statements with SHOW PROCESSLIST, then run it again"));
            }
            tokio::time::sleep(LOOK_PAUSE).await;
        }
    }
}

impl Operations {
    /// A connection to a server that is called `name` in messages.
    async fn server(&self, name: &str, address: &ServerAddress) -> Result<Server, OperationError> {
        Server::connect(name, address, &self.account).await
    }

    /// The same for whoever moves rows.
    fn endpoint(&self, address: &ServerAddress) -> Endpoint {
        endpoint(address, &self.account)
    }
}
