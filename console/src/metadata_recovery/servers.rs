//! One connection to each server that a recovery has learned of.

use crate::catalog_copy::table;
use futures_util::{StreamExt, stream};
use shardline_admin::{
    error::OperationError,
    exit::{ExitReason, Failure},
    server::{Server, place},
};
use shardline_model::{
    catalog::{Catalog, ServerAddress},
    id::Epoch,
};
use shardline_mysql::account::Account;
use std::collections::{BTreeMap, BTreeSet};

/// Number of servers that are connected to at once.
const SERVERS_AT_ONCE: usize = 64;

/// A server that responds.
pub(super) struct ShardServer {
    /// Its `HOST:PORT`.
    pub(super) place: String,
    pub(super) connection: Server,
    /// The newest epoch of each cluster's copy.
    pub(super) copies: BTreeMap<String, Epoch>,
}

/// The servers by `HOST:PORT`, or why each is unreachable.
pub(super) struct ShardServers {
    account: Account,
    all: BTreeMap<String, Result<ShardServer, String>>,
}

/// Returns the primaries and replicas of all shards.
pub(super) fn addresses(catalog: &Catalog) -> impl Iterator<Item = &ServerAddress> {
    catalog.shards.values().flat_map(|shard| shard.replicas.iter().chain([&shard.primary]))
}

impl ShardServers {
    pub(super) fn new(account: Account) -> Self {
        Self { account, all: BTreeMap::new() }
    }

    /// Connects to those of `addresses` that were not tried yet.
    pub(super) async fn add(&mut self, addresses: impl Iterator<Item = &ServerAddress>) {
        let open = async |address: &ServerAddress| {
            let place = place(address);
            let mut connection =
                Server::connect(&format!("server {place}"), address, &self.account).await?;
            let copies = table::list(&mut connection).await?;
            Ok::<_, OperationError>(ShardServer { place, connection, copies })
        };
        let new = addresses.filter(|address| !self.all.contains_key(&place(address)));
        let opened =
            new.map(async |address| (place(address), open(address).await.map_err(|it| it.message)));
        let opened: Vec<_> = stream::iter(opened).buffer_unordered(SERVERS_AT_ONCE).collect().await;
        self.all.extend(opened);
    }

    pub(super) async fn add_shards(&mut self, catalog: &Catalog) {
        self.add(addresses(catalog)).await;
    }

    pub(super) fn get(&mut self, address: &ServerAddress) -> Result<&mut ShardServer, String> {
        let server = self.all.get_mut(&place(address)).ok_or_else(|| place(address))?;
        server.as_mut().map_err(|reason| reason.clone())
    }

    pub(super) fn reachable(&mut self) -> impl Iterator<Item = &mut ShardServer> {
        self.all.values_mut().flatten()
    }

    /// Returns a line for each server that is unreachable or has no copy.
    pub(super) fn describe(&self) -> Vec<String> {
        let line = |server: &Result<ShardServer, String>| match server {
            Ok(server) => server.copies.is_empty().then(|| format!("{} has no copy", server.place)),
            Err(reason) => Some(reason.clone()),
        };
        self.all.values().filter_map(line).collect()
    }

    /// Returns the newest epoch of a cluster's copies.
    pub(super) fn newest(&self, cluster: &str) -> Option<Epoch> {
        self.all.values().flatten().filter_map(|server| server.copies.get(cluster)).max().copied()
    }

    /// Returns the id of the cluster to recover; `None` if no server has a copy.
    pub(super) fn cluster_id(&self, chosen: Option<&str>) -> Result<Option<String>, Failure> {
        let ids: BTreeSet<&str> = self
            .all
            .values()
            .flatten()
            .flat_map(|it| it.copies.keys())
            .map(String::as_str)
            .collect();
        if chosen.map_or(ids.len() <= 1, |id| ids.contains(id)) {
            return Ok(chosen.or(ids.first().copied()).map(str::to_owned));
        }
        let found: Vec<_> = ids
            .iter()
            .map(|id| format!("{id} (epoch {})", self.newest(id).unwrap_or_default().0))
            .collect();
        let message = format!("the servers have copies of these clusters: [{}]", found.join(", "));
        Err(Failure::new(ExitReason::Precondition, message).hint("choose one with --cluster-id"))
    }
}
