//! The cluster binlog: one binlog for all shards, which every proxy serves like a replication source.
//!
//! [`merger`] merges the shards' binlogs and appends the result to a [`store`] on one
//! shard. Schema changes and cutovers tell it their place by [`mark`]s in the shards' binlogs. A
//! [`dump`] reads the store. `docs/internals/cluster-binlog.md` explains the design.

pub mod error;
pub mod identity;
pub mod server;

pub mod mark;
pub mod statement;

pub mod checkpoint;
pub mod merger;
pub mod store;

pub mod dump;
pub mod purge;
pub mod status;
pub mod variables;

pub use error::CdcError;

use identity::Identity;
use shardline_meta_client::MetaClient;
use shardline_model::{binlog::BinlogSettings, id::ShardId};
use shardline_mysql::account::Account;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// Maximum number of binlog readers on one proxy. Each has a connection to the store's shard.
pub const READERS_MAX: usize = 64;

/// A process's access to the cluster binlog.
#[derive(Clone)]
pub struct ClusterBinlog {
    /// The metadata service.
    pub meta: Arc<MetaClient>,
    account: Account,
    readers: Arc<Semaphore>,
}

impl ClusterBinlog {
    /// Opens no connection until one is needed.
    pub fn new(meta: Arc<MetaClient>, account: Account) -> Self {
        Self { meta, account, readers: Arc::new(Semaphore::new(READERS_MAX)) }
    }

    /// Returns the current settings, if the binlog is enabled.
    pub fn settings(&self) -> Option<BinlogSettings> {
        self.meta.catalog().binlog().map(|(settings, _)| settings)
    }

    /// Returns the server identity under which the binlog with these settings is served.
    pub fn identity(&self, settings: &BinlogSettings) -> Identity {
        Identity::new(settings, &self.meta.catalog().cluster)
    }

    /// Returns the shards that have finished joining.
    pub fn serving_shards(&self) -> Vec<ShardId> {
        let catalog = self.meta.catalog();
        catalog.shards.keys().copied().filter(|shard| !catalog.is_joining(*shard)).collect()
    }
}
