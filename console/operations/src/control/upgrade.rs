//! Finalizes an upgrade: raises the cluster version to the newest that this build supports.

use super::ControlPlane;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_admin::error::OperationError;
use shardline_base::chain;
use shardline_meta_client::{CallError, MetaClient, ProposeError};
use shardline_model::{catalog::Catalog, version::ClusterVersion};
use std::time::Duration;

/// A new cluster has a leader before its last node listens, so it tries several times.
const NEW_CLUSTER_ATTEMPTS: u32 = 10;
const NEW_CLUSTER_PAUSE: Duration = Duration::from_millis(200);

/// The cluster version, which decides the features and formats that the cluster may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClusterVersionView {
    /// The version in use.
    pub active: u32,
    /// The newest version that the responding process supports. If it is higher than `active`, an
    /// upgrade is not finalized yet and can be rolled back.
    pub supported: u32,
}

/// What a 0.1.0 proxy would answer, if its API had the field.
impl Default for ClusterVersionView {
    fn default() -> Self {
        Self { active: ClusterVersion::FIRST.0, supported: ClusterVersion::FIRST.0 }
    }
}

impl ClusterVersionView {
    /// Compares a catalog's version with this build's.
    pub fn of(catalog: &Catalog) -> Self {
        Self { active: catalog.version.0, supported: ClusterVersion::CURRENT.0 }
    }

    /// Describes it in one line, with the next step if an upgrade is not finalized.
    pub fn describe(self) -> String {
        let Self { active, supported } = self;
        match active < supported {
            true => format!(
                "cluster version {active}; the upgrade to {supported} is not finalized: run \
                 `shardline cluster finalize` when every metadata node and proxy is upgraded"
            ),
            false => format!("cluster version {active}"),
        }
    }
}

/// Raises the cluster version. Does nothing if it is this build's already.
///
/// # Errors
/// A metadata node or a proxy runs an older build or is unreachable; the error names each.
pub async fn finalize(meta: &MetaClient) -> Result<ClusterVersionView, OperationError> {
    match meta.finalize_upgrade().await {
        Ok(()) => Ok(ClusterVersionView::of(&meta.catalog())),
        Err(ProposeError::Call(CallError::Refused { endpoints, reason, .. })) => {
            let message = format!("the metadata node at {endpoints} cannot finalize: {reason}");
            Err(OperationError::precondition("mixed_versions", message)
                .hint("upgrade and start every metadata node and proxy, then finalize again"))
        }
        Err(error) => Err(OperationError::unavailable("metadata", chain(&error))),
    }
}

/// Starts a new cluster at this build's version. If a metadata node is older or does not come up,
/// the cluster stays at the first version until the operator finalizes it.
pub async fn finalize_new_cluster(meta: &MetaClient) {
    for attempt in 1..=NEW_CLUSTER_ATTEMPTS {
        match finalize(meta).await {
            Ok(_) => return,
            Err(error) if attempt == NEW_CLUSTER_ATTEMPTS => {
                tracing::warn!(%error, "run `shardline cluster finalize` when all nodes are up");
            }
            Err(_) => tokio::time::sleep(NEW_CLUSTER_PAUSE).await,
        }
    }
}

impl ControlPlane {
    /// Calls [`finalize`] for this cluster.
    ///
    /// # Errors
    /// Those of [`finalize`].
    pub async fn finalize_upgrade(&self) -> Result<ClusterVersionView, OperationError> {
        finalize(&self.meta).await
    }
}
