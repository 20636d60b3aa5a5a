//! The staged upgrade: a build that waits on every host until an administrator starts the rolling
//! upgrade. The hosts take turns through one catalog record, so no proxy needs access to them.

mod progress;

pub use progress::{HostState, HostStep, StagedUpgrade, UpgradeHost, UpgradeState};

use super::ControlPlane;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_admin::error::OperationError;
use shardline_base::chain;
use shardline_meta_client::{MetaClient, ProposeError};
use shardline_model::{catalog::Catalog, version::ClusterVersion};

/// The kind and the name of the record.
const RECORD: &str = "staged-upgrade";
/// The cluster version from which every proxy can start a staged upgrade.
pub const STAGING_VERSION: ClusterVersion = ClusterVersion(10);

/// The upgrade that was staged last.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct UpgradeView {
    /// Null if there is none.
    pub upgrade: Option<StagedUpgrade>,
}

/// Starts the staged upgrade.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StartUpgradeRequest {
    /// The id of the staged build, so that no other one is installed.
    pub build: String,
}

/// Reads the staged upgrade.
pub fn read(catalog: &Catalog) -> Option<StagedUpgrade> {
    serde_json::from_str(&catalog.records.get(RECORD)?.get(RECORD)?.text).ok()
}

/// Replaces the staged upgrade of `seen`, or removes it for `None`.
///
/// # Errors
/// It has changed since `seen`, or the metadata service is unavailable.
pub async fn write(
    meta: &MetaClient,
    seen: &Catalog,
    upgrade: Option<&StagedUpgrade>,
) -> Result<(), OperationError> {
    let text = upgrade.map(serde_json::to_string).transpose();
    let text = text.map_err(|error| OperationError::failed("record", error.to_string()))?;
    let Some(change) = shardline_policy::record_change(seen, (RECORD, RECORD), text) else {
        return Ok(());
    };
    match meta.propose(change).await {
        Ok(_) => Ok(()),
        Err(ProposeError::Rejected(why)) => Err(OperationError::rejected(&why)),
        Err(error) => Err(OperationError::unavailable("metadata", chain(&error))),
    }
}

/// Stages another upgrade, or none, unless one is restarting hosts.
///
/// # Errors
/// One is, or those of [`write`].
pub async fn replace(
    meta: &MetaClient,
    upgrade: Option<&StagedUpgrade>,
) -> Result<(), OperationError> {
    let catalog = meta.catalog();
    if let Some(active) = read(&catalog).filter(StagedUpgrade::is_active) {
        let message = format!("the upgrade to {} is in progress", active.build);
        return Err(OperationError::precondition("upgrade_in_progress", message)
            .hint("wait for it, or run shardline upgrade cancel"));
    }
    write(meta, &catalog, upgrade).await
}

impl ControlPlane {
    /// Returns the staged upgrade.
    pub fn staged_upgrade(&self) -> UpgradeView {
        UpgradeView { upgrade: read(&self.meta.catalog()) }
    }

    /// Starts the staged upgrade. Does nothing if it is in progress.
    ///
    /// # Errors
    /// That build is not staged.
    pub async fn start_upgrade(&self, build: &str) -> Result<UpgradeView, OperationError> {
        let catalog = self.meta.catalog();
        let upgrade = read(&catalog).filter(|it| it.build == build && !it.is_over());
        let Some(mut upgrade) = upgrade else {
            let message = format!("the build {build} is not staged");
            return Err(OperationError::precondition("not_staged", message)
                .hint("run shardline upgrade stage with the new binary"));
        };
        if upgrade.state == UpgradeState::Staged {
            upgrade.state = UpgradeState::Running;
            write(&self.meta, &catalog, Some(&upgrade)).await?;
        }
        Ok(UpgradeView { upgrade: Some(upgrade) })
    }

    /// Removes the staged upgrade. A host that is restarting finishes; the others stay as they are.
    ///
    /// # Errors
    /// Those of [`write`].
    pub async fn cancel_upgrade(&self) -> Result<UpgradeView, OperationError> {
        write(&self.meta, &self.meta.catalog(), None).await?;
        Ok(UpgradeView { upgrade: None })
    }
}
