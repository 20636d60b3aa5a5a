//! Checks that the shards belong to this metadata service, before anything acts on them.

use super::{
    holders,
    table::{self, CopyTable},
};
use futures_util::{StreamExt, stream};
use shardline_admin::{
    error::OperationError,
    exit::{ExitReason, Failure},
    secret,
    server::Server,
};
use shardline_failover::witnesses;
use shardline_meta_client::{
    MetaClient,
    generation::{ClusterIdentity, Generation},
    timeline::{TimelineHistory, have_diverged, is_unconfirmed},
};
use shardline_model::{
    catalog::{Catalog, ServerAddress},
    id::{Epoch, ShardId},
};
use shardline_mysql::account::Account;
use std::{collections::BTreeMap, time::Duration};
use tokio::time::{Instant, sleep, timeout};

/// Timeouts for listing a server's copies, and for reading one.
const LIST_TIMEOUT: Duration = Duration::from_secs(2);
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// How long [`check`] waits for a copy, and the interval between its attempts.
const WAIT_MAX: Duration = Duration::from_secs(30);
const WAIT_INTERVAL: Duration = Duration::from_millis(250);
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
#[derive(Default)]
pub(super) struct StoredCopies {
    /// The newest epoch by cluster id.
    pub(super) newest: BTreeMap<String, Epoch>,
    /// The epoch of a copy that is on another timeline than the catalog.
    diverged: Option<Epoch>,
    /// The versions of shards' records that the servers have witnessed.
    witnessed: Vec<(ShardId, Epoch)>,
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
        let mut found = Self { is_complete: !shards.is_empty(), ..Self::default() };
        let mut reads = Vec::new();
        for shard in shards {
            for address in shard.replicas.iter().chain([&shard.primary]) {
                reads.push(async move {
                    (*address == shard.primary, Self::of_server(catalog, address, account).await)
                });
            }
        }
        let mut reads = stream::iter(reads).buffer_unordered(SERVERS_AT_ONCE);
        while let Some((is_primary, copies)) = reads.next().await {
            found.is_complete &= copies.is_some() || !is_primary;
            let copies = copies.unwrap_or_default();
            found.diverged = found.diverged.max(copies.diverged);
            found.witnessed.extend(copies.witnessed);
            for (cluster, epoch) in copies.newest {
                let newest = found.newest.entry(cluster).or_default();
                *newest = epoch.max(*newest);
            }
        }
        found
    }

    async fn of_server(
        catalog: &Catalog,
        address: &ServerAddress,
        account: &Account,
    ) -> Option<Self> {
        let list = async {
            let mut server = Server::connect("", address, account).await?;
            table::list(&mut server).await.map(|newest| (server, newest))
        };
        let (mut server, newest) = timeout(LIST_TIMEOUT, list).await.ok()?.ok()?;
        let mut found = Self { newest, ..Self::default() };
        if let Some(identity) = ClusterIdentity::of(catalog)
            && found.newest.contains_key(&identity.id)
        {
            let versions = timeout(LIST_TIMEOUT, witnesses::versions(catalog, &mut server)).await;
            found.witnessed = versions.ok()?.unwrap_or_default();
            let table = CopyTable::new(&identity.id, &account.password);
            let compare = diverged_copy(&table, &mut server, catalog);
            found.diverged = timeout(READ_TIMEOUT, compare).await.ok()?.ok()?;
        }
        Some(found)
    }

    /// Compares them with a catalog that was current after they were read.
    fn conflict(&self, catalog: &Catalog) -> Option<Conflict> {
        let Some(identity) = ClusterIdentity::of(catalog) else {
            return (!self.newest.is_empty()).then_some(Conflict::Blank);
        };
        let forgotten =
            self.witnessed.iter().find(|it| witnesses::is_forgotten(catalog, it.0, it.1));
        if let Some(epoch) = self.diverged.or(forgotten.map(|it| it.1)) {
            return Some(Conflict::Outdated(epoch));
        }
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

/// Returns the epoch of a server's copy, if that has changes that `catalog` will never have. A copy
/// that cannot be decoded, or that a recovery has superseded, shows nothing.
pub(super) async fn diverged_copy(
    table: &CopyTable,
    server: &mut Server,
    catalog: &Catalog,
) -> Result<Option<Epoch>, OperationError> {
    if TimelineHistory::of(catalog).last_start().is_none() {
        return Ok(None);
    }
    let Ok(copy) = table.decode(table.fetch(server).await?) else { return Ok(None) };
    let is_comparable = Generation::of(copy.epoch.0) == Generation::of(catalog.epoch.0);
    Ok((is_comparable && have_diverged(&copy, catalog)).then_some(copy.epoch))
}

/// Returns the epoch of the metadata service, if a majority confirms it.
pub(super) async fn confirmed_epoch(meta: &MetaClient) -> Option<Epoch> {
    meta.cluster_status().await.ok().filter(|status| status.confirmed).map(|status| status.epoch)
}

/// Reads the copies. After a restart of the metadata service, only a copy shows that its catalog is
/// current. Under an old one, dropped accounts would log in, and old retention periods would apply.
async fn read_enough(
    meta: &MetaClient,
    account: &Account,
) -> Result<(Catalog, StoredCopies), Failure> {
    let deadline = Instant::now() + WAIT_MAX;
    loop {
        let catalog = Catalog::clone(&meta.catalog());
        let copies = StoredCopies::read(&catalog, account).await;
        let names = Vec::from_iter(holders(&catalog).map(|it| it.name.as_str())).join(", ");
        if copies.is_complete
            || !copies.newest.is_empty()
            || names.is_empty()
            || !is_unconfirmed(&catalog)
        {
            return Ok((catalog, copies));
        }
        if Instant::now() >= deadline {
            let message = format!(
                "the metadata service has restarted, and its catalog cannot be compared with a copy; \
                 start a server of one of these shards, or check the backend password: {names}. If \
                 all are lost, run `shardline cluster recover-metadata --force`"
            );
            return Err(Failure::new(ExitReason::Unavailable, message));
        }
        sleep(WAIT_INTERVAL).await;
    }
}

/// Like [`check`], but waits for as long as the shards are down.
pub(crate) async fn wait_and_check(meta: &MetaClient, account: &Account) -> Result<(), Failure> {
    loop {
        match read_enough(meta, account).await {
            Ok(read) => return compare(meta, read).await,
            Err(failure) => tracing::warn!(reason = failure.message, "waiting for the shards"),
        }
    }
}

/// Fails if the shards hold a catalog that the metadata service lacks. Changes nothing on them.
pub(crate) async fn check(meta: &MetaClient, account: &Account) -> Result<(), Failure> {
    compare(meta, read_enough(meta, account).await?).await
}

async fn compare(
    meta: &MetaClient,
    (catalog, copies): (Catalog, StoredCopies),
) -> Result<(), Failure> {
    if copies.conflict(&catalog).is_none() {
        copies.claim(meta, &catalog).await;
        return Ok(());
    }
    // Another proxy may have written a catalog that has not arrived here yet.
    let current = async {
        let epoch = confirmed_epoch(meta).await?;
        meta.subscribe().wait_for(|known| *known >= epoch).await.ok().map(drop)
    };
    if timeout(CATALOG_TIMEOUT, current).await != Ok(Some(())) {
        let message =
            "cannot compare the catalog with the shards: the metadata service has no leader";
        return Err(Failure::new(ExitReason::Unavailable, message));
    }
    copies
        .conflict(&meta.catalog())
        .map_or(Ok(()), |it| Err(Failure::new(ExitReason::Precondition, it)))
}
