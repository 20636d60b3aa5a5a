//! The connections to the cluster that a backup reads or a restore writes.

use super::session::{Login, Session};
use shardline_admin::error::OperationError;
use shardline_meta_client::MetaClient;
use shardline_model::{
    catalog::{Catalog, Table, TableKind},
    id::ShardId,
};
use shardline_mysql::account::Account;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// Timeout for a change to appear in this process's catalog.
const SEEN_MAX: Duration = Duration::from_secs(30);

/// A cluster.
#[derive(Clone)]
pub struct Target {
    /// Login for one of its proxies, through which all rows and all changes go.
    pub login: Login,
    /// Client of its metadata service.
    pub meta: Arc<MetaClient>,
    /// The account on its servers, from which definitions are read.
    pub account: Account,
}

impl Target {
    /// Returns a catalog with the changes of all statements that have ended.
    pub(crate) async fn catalog(&self) -> Result<Catalog, OperationError> {
        let failed = |error| OperationError::unavailable("metadata", shardline_base::chain(&error));
        let newest = self.meta.cluster_status().await.map_err(failed)?.epoch;
        let mut epochs = self.meta.subscribe();
        let seen = async { epochs.wait_for(|epoch| *epoch >= newest).await.is_ok() };
        if tokio::time::timeout(SEEN_MAX, seen).await != Ok(true) {
            let message = format!("timed out waiting for catalog epoch {}", newest.0);
            return Err(OperationError::timed_out("catalog", message));
        }
        Ok(Catalog::clone(&self.meta.catalog()))
    }

    /// Connects to the primaries of all shards that may own rows.
    pub(super) async fn servers(
        &self,
        catalog: &Catalog,
    ) -> Result<BTreeMap<ShardId, Session>, OperationError> {
        let mut all = BTreeMap::new();
        for shard in catalog.shards.values() {
            if !catalog.is_joining(shard.id) && !catalog.is_compute_node(shard.id) {
                all.insert(shard.id, Session::on_server(&shard.primary, &self.account).await?);
            }
        }
        Ok(all)
    }

    /// Connects to the primary that stores `table` if that is a single table, or else to any.
    pub(super) async fn server(
        &self,
        catalog: &Catalog,
        table: Option<&Table>,
    ) -> Result<Session, OperationError> {
        let shard = match table.map(|table| &table.kind) {
            Some(TableKind::Single { shard }) => catalog.shards.get(shard),
            _ => catalog
                .shards
                .values()
                .find(|shard| !catalog.is_joining(shard.id) && !catalog.is_compute_node(shard.id)),
        };
        let missing = || OperationError::precondition("no_shards", "the cluster has no shards");
        Session::on_server(&shard.ok_or_else(missing)?.primary, &self.account).await
    }
}
