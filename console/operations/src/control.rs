//! What every part of the operations uses: the catalog, and connections to the shards' servers.

pub(crate) mod existing_programs;
pub mod pause;
pub(crate) mod records;
pub mod restored_tables;
pub(crate) mod schema_copy;
pub mod staged_upgrade;
pub mod upgrade;

use shardline_admin::{error::OperationError, server::Server};
use shardline_meta_client::{MetaClient, ProposeError};
use shardline_model::{
    catalog::{Catalog, ServerAddress},
    change::{Change, ChangeResult},
    id::{Epoch, JobId},
};
use shardline_mysql::account::{Account, Endpoint, endpoint};
use std::{
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

/// Attempts to change a record that others write too, and the pause that each retry adds.
const CONFLICTS_MAX: u32 = 4;
const CONFLICT_PAUSE: Duration = Duration::from_millis(50);

/// How long a request that is not a job waits for a job that is in its way.
const JOB_WAIT_MAX: Duration = Duration::from_secs(60);

/// A service that starts after the operations are created, or not at all in this process.
pub(crate) type Late<T> = Arc<OnceLock<T>>;

/// The metadata service and the shards' servers.
pub struct ControlPlane {
    pub(crate) meta: Arc<MetaClient>,
    pub(crate) account: Account,
    pub(crate) binlog: shardline_cdc::ClusterBinlog,
}

impl ControlPlane {
    /// Clones the catalog: holding the shared snapshot would block acknowledging newer epochs.
    pub(crate) fn catalog(&self) -> Catalog {
        Catalog::clone(&self.meta.catalog())
    }

    /// Returns a catalog with every change that was made before the call.
    pub(crate) async fn latest_catalog(&self) -> Result<Catalog, OperationError> {
        let failed = |error| OperationError::unavailable("metadata", shardline_base::chain(&error));
        let newest = self.meta.cluster_status().await.map_err(failed)?.epoch;
        let mut epochs = self.meta.subscribe();
        let seen = async { epochs.wait_for(|epoch| *epoch >= newest).await.is_ok() };
        if tokio::time::timeout(JOB_WAIT_MAX, seen).await != Ok(true) {
            let message = format!("catalog version {newest} has not reached this process");
            return Err(OperationError::unavailable("metadata", message));
        }
        Ok(self.catalog())
    }

    /// Waits while `blocker` finds a running job. The caller reports a conflict that remains.
    pub(crate) async fn wait_behind(&self, blocker: impl Fn(&Catalog) -> Option<JobId>) {
        let deadline = Instant::now() + JOB_WAIT_MAX;
        let is_blocked = |it: &Catalog| blocker(it).is_some_and(|job| it.is_job_running(job));
        while is_blocked(&self.meta.catalog()) && Instant::now() < deadline {
            tokio::time::sleep(LOOK_PAUSE).await;
        }
    }

    /// Waits for the job that keeps the catalog from accepting `change`, if there is one.
    pub(crate) async fn wait_until_accepted(&self, change: &Change) {
        self.wait_behind(|catalog| catalog.check(change).err()?.blocking_job()).await;
    }

    pub(crate) async fn propose(&self, change: Change) -> Result<ChangeResult, OperationError> {
        self.meta.propose(change).await.map_err(|error| match &error {
            ProposeError::Rejected(why) => OperationError::rejected(why),
            error => OperationError::unavailable("metadata", shardline_base::chain(error)),
        })
    }

    /// Proposes a change of a record that others write too, and computes it again if they have.
    pub(crate) async fn propose_latest(
        &self,
        change: impl Fn(&Catalog) -> Option<Change>,
    ) -> Result<(), OperationError> {
        let mut result = Ok(());
        for attempt in 1..=CONFLICTS_MAX {
            let Some(change) = change(&self.catalog()) else { return Ok(()) };
            result = self.propose(change).await.map(drop);
            if result.is_ok() {
                break;
            }
            // The catalog that it conflicts with may not have arrived yet.
            tokio::time::sleep(CONFLICT_PAUSE * attempt).await;
        }
        result
    }

    /// Waits until every proxy has acknowledged epoch `since` or a later one.
    pub(crate) async fn wait_for_acknowledgement(
        &self,
        since: Epoch,
    ) -> Result<(), OperationError> {
        let begun = Instant::now();
        loop {
            let status = self.meta.cluster_status().await.map_err(|error| {
                OperationError::unavailable("metadata", shardline_base::chain(&error))
            })?;
            if status.is_acknowledged(since) {
                return Ok(());
            }
            if begun.elapsed() > ACKNOWLEDGE_MAX {
                let leases = status.leases.iter();
                let behind: Vec<String> = leases
                    .filter(|lease| lease.acknowledged.is_none_or(|epoch| epoch < since))
                    .map(|lease| format!("{} ({})", lease.proxy, lease.registration.address))
                    .collect();
                let who = match behind.is_empty() {
                    true => "a stopped proxy that is not fenced yet".to_owned(),
                    false => format!("proxies {}", behind.join(", ")),
                };
                return Err(OperationError::timed_out(
                    "acknowledge",
                    format!(
                        "{who} did not acknowledge the catalog change within {} s",
                        ACKNOWLEDGE_MAX.as_secs()
                    ),
                )
                .hint("check SHOW PROCESSLIST for long-running statements, then retry"));
            }
            tokio::time::sleep(LOOK_PAUSE).await;
        }
    }

    /// Connects to a server. `name` identifies its shard in error messages.
    pub(crate) async fn server(
        &self,
        name: &str,
        address: &ServerAddress,
    ) -> Result<Server, OperationError> {
        Server::connect(name, address, &self.account).await
    }

    /// Returns the connection details of a server for the row mover.
    pub(crate) fn endpoint(&self, address: &ServerAddress) -> Endpoint {
        endpoint(address, &self.account)
    }
}

/// Timeout for proxies to acknowledge a catalog change.
const ACKNOWLEDGE_MAX: Duration = Duration::from_secs(60);

/// Polling interval for waits.
pub(crate) const LOOK_PAUSE: Duration = Duration::from_millis(20);
