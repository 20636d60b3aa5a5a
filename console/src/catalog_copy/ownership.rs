//! Checks that the shards belong to this metadata service, before anything acts on them.

use super::{holders, table};
use futures_util::{StreamExt, stream};
use shardline_admin::{
    exit::{ExitReason, Failure},
    secret,
    server::Server,
};
use shardline_meta_client::{
    MetaClient,
    generation::{ClusterIdentity, Generation},
};
use shardline_model::{
    catalog::{Catalog, ServerAddress},
    id::Epoch,
};
use shardline_mysql::account::Account;
use std::{collections::BTreeMap, time::Duration};

/// Timeout for reading a server's copies.
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// Number of servers that are read at once.
const SERVERS_AT_ONCE: usize = 64;
/// Timeout for the metadata service's newest catalog to arrive.
const CATALOG_TIMEOUT: Duration = Duration::from_secs(10);
/// Random bytes in a cluster's id.
const ID_BYTES: usize = 8;

/// Why a proxy must not use the shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Conflict {
    #[error(
        "the metadata service is new, but the shards hold the catalog of an existing cluster; run \
         `shardline cluster recover-metadata`. To discard that cluster instead, drop the database \
         _shardline on every shard"
    )]
    Blank,
    #[error(
        "the shards hold a newer catalog (epoch {}) than the metadata service, which has lost data \
         or was replaced; connect to the recovered service, or run \
         `shardline cluster recover-metadata`", .0.0
    )]
    Outdated(Epoch),
    #[error("the metadata service was recovered or has lost its data; restart this proxy")]
    Restarted,
}

/// The copies that a catalog's servers hold.
pub(super) struct StoredCopies {
    /// The newest epoch by cluster id.
    pub(super) newest: BTreeMap<String, Epoch>,
    /// Whether there are shards, and all their primaries responded.
    is_complete: bool,
}

impl StoredCopies {
    /// Asks replicas too: an outdated catalog may not know which server is the primary.
    pub(super) async fn read(catalog: &Catalog, account: &Account) -> Self {
        let shards: Vec<_> = match ClusterIdentity::of(catalog) {
            Some(_) => holders(catalog).collect(),
            None => catalog.shards.values().collect(),
        };
        let mut found = Self { newest: BTreeMap::new(), is_complete: !shards.is_empty() };
        let mut reads = Vec::new();
        for shard in shards {
            for address in shard.replicas.iter().chain([&shard.primary]) {
                reads
                    .push(async move { (*address == shard.primary, list(address, account).await) });
            }
        }
        let mut reads = stream::iter(reads).buffer_unordered(SERVERS_AT_ONCE);
        while let Some((is_primary, copies)) = reads.next().await {
            found.is_complete &= copies.is_some() || !is_primary;
            for (cluster, epoch) in copies.into_iter().flatten() {
                let newest = found.newest.entry(cluster).or_default();
                *newest = epoch.max(*newest);
            }
        }
        found
    }

    /// Compares them with a catalog that was current after they were read.
    fn conflict(&self, catalog: &Catalog) -> Option<Conflict> {
        let Some(identity) = ClusterIdentity::of(catalog) else {
            return (!self.newest.is_empty()).then_some(Conflict::Blank);
        };
        let newest = *self.newest.get(&identity.id)?;
        // The old service may have gone on between its recovery and the start of the first proxy.
        let is_earlier = Generation::of(newest.0) < Generation::of(catalog.epoch.0);
        let known = identity.recovered_from.filter(|_| is_earlier).unwrap_or(catalog.epoch);
        (newest > known).then_some(Conflict::Outdated(newest))
    }

    /// Gives a cluster its identity, if it has none and no shard has a copy.
    pub(super) async fn claim(&self, meta: &MetaClient, catalog: &Catalog) {
        if self.is_complete
            && self.newest.is_empty()
            && ClusterIdentity::of(catalog).is_none()
            && let Ok(id) = secret::random(ID_BYTES)
            && let Err(error) =
                meta.propose(ClusterIdentity { id, recovered_from: None }.put(catalog)).await
        {
            tracing::debug!(%error, "another proxy or a later attempt sets the cluster's identity");
        }
    }
}

async fn list(address: &ServerAddress, account: &Account) -> Option<BTreeMap<String, Epoch>> {
    let read = async { table::list(&mut Server::connect("", address, account).await?).await };
    tokio::time::timeout(READ_TIMEOUT, read).await.ok()?.ok()
}

/// Returns the epoch of the metadata service, if a majority confirms it.
pub(super) async fn confirmed_epoch(meta: &MetaClient) -> Option<Epoch> {
    meta.cluster_status().await.ok().filter(|status| status.confirmed).map(|status| status.epoch)
}

/// Fails if the shards hold a catalog that the metadata service lacks. Changes nothing on them.
pub(crate) async fn check(meta: &MetaClient, account: &Account) -> Result<(), Failure> {
    let catalog = Catalog::clone(&meta.catalog());
    let copies = StoredCopies::read(&catalog, account).await;
    if copies.conflict(&catalog).is_none() {
        copies.claim(meta, &catalog).await;
        return Ok(());
    }
    // Another proxy may have written a catalog that has not arrived here yet.
    let current = async {
        let epoch = confirmed_epoch(meta).await?;
        meta.subscribe().wait_for(|known| *known >= epoch).await.ok().map(drop)
    };
    if tokio::time::timeout(CATALOG_TIMEOUT, current).await != Ok(Some(())) {
        let message =
            "cannot compare the catalog with the shards: the metadata service has no leader";
        return Err(Failure::new(ExitReason::Unavailable, message));
    }
    copies
        .conflict(&meta.catalog())
        .map_or(Ok(()), |it| Err(Failure::new(ExitReason::Precondition, it)))
}
