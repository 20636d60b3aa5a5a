//! Writes a proxy's catalogs to the shards, and holds each back until one of them has it.

use super::{
    backlog::{Backlog, Urgency},
    ownership::{Conflict, StoredCopies, confirmed_epoch, diverged_copy},
    sequence_check,
    table::{self, CopyTable},
};
use futures_util::future::{BoxFuture, join_all};
use shardline_admin::{error::OperationError, server::Server};
use shardline_base::Shutdown;
use shardline_meta_client::{
    CatalogGate, MetaClient,
    generation::{ClusterIdentity, Generation},
    timeline::TimelineHistory,
};
use shardline_model::{
    catalog::{Catalog, ServerAddress, Shard},
    change::Change,
    id::{Epoch, ShardId},
};
use shardline_mysql::account::Account;
use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::{Mutex, watch},
    time::timeout,
};

/// How long a catalog waits for the shards. Later ones do not wait until a write has succeeded,
/// because they may be what repairs the shards.
const HOLD_MAX: Duration = Duration::from_secs(2);
/// Interval between checks of a shard's copy, and between attempts to write it.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Timeout of one attempt. It is long, since an abandoned write may keep its server thread.
const ATTEMPT_MAX: Duration = Duration::from_secs(60);
/// Reads whether commits need a replica, and how many are connected.
const SEMI_SYNC: &str = "SHOW GLOBAL STATUS WHERE variable_name IN \
     ('Rpl_semi_sync_source_status', 'Rpl_semi_sync_source_clients', \
     'Rpl_semi_sync_master_status', 'Rpl_semi_sync_master_clients')";

/// The result of the last attempt on a primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    /// It has the catalog of this epoch.
    Stored(Epoch),
    /// It refused the catalog of this epoch. The next one tries again.
    Refused(Epoch),
    /// It has kept a catalog waiting for [`HOLD_MAX`], and no write has succeeded since.
    Stalled,
}

/// Keeps the copy current on behalf of one proxy.
pub(crate) struct CopyKeeper {
    account: Account,
    backlog: watch::Sender<Backlog>,
    progress: watch::Sender<HashMap<ServerAddress, Progress>>,
    /// The start of the last timeline in which each shard's copy was compared with the catalog.
    compared: Mutex<HashMap<ShardId, Option<Epoch>>>,
    /// Whether a shard had a copy while the catalog had no identity.
    is_contested: AtomicBool,
    conflict: watch::Sender<Option<Conflict>>,
}

impl CatalogGate for CopyKeeper {
    fn admit<'a>(
        &'a self,
        catalog: &'a Catalog,
        change: Option<&'a Change>,
    ) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            if change.is_none() && !self.continues(catalog) {
                self.conflict.send_replace(Some(Conflict::Restarted));
            }
            if self.conflict.borrow().is_some() {
                return false;
            }
            if self.push(catalog, change) == Urgency::BeforeUse {
                self.stored(catalog.epoch).await;
            }
            if ClusterIdentity::of(catalog).is_some() {
                return self.conflict.borrow().is_none();
            }
            if matches!(change, None | Some(Change::AddShard { .. })) {
                self.read_copies(catalog).await;
            }
            !self.is_contested.load(Ordering::Relaxed)
        })
    }
}

impl CopyKeeper {
    /// Installs a keeper in a client. Call [`Self::run`] next.
    pub(crate) fn install(meta: &MetaClient, account: Account) -> Arc<Self> {
        let keeper = Arc::new(Self {
            account,
            backlog: watch::Sender::new(Backlog::new(&meta.catalog())),
            progress: watch::Sender::default(),
            compared: Mutex::default(),
            is_contested: AtomicBool::new(false),
            conflict: watch::Sender::new(None),
        });
        meta.set_gate(keeper.clone());
        keeper.push(&meta.catalog(), None);
        keeper
    }

    /// Runs until `stop`, or until the proxy must exit.
    pub(crate) async fn run(
        self: Arc<Self>,
        meta: Arc<MetaClient>,
        stop: Shutdown,
    ) -> Result<(), Conflict> {
        let mut conflict = self.conflict.subscribe();
        let block = shardline_proxy::config::Limits::default().sequence_block;
        tokio::select! {
            () = stop.triggered() => {}
            _ = conflict.wait_for(Option::is_some) => {}
            () = self.write_all(&meta) => {}
            () = sequence_check::run(&meta, &self.account, block) => {}
        }
        self.conflict.borrow().map_or(Ok(()), Err)
    }

    /// Waits until a shard has the catalog of `epoch`, or none can be written.
    pub(crate) async fn stored(&self, epoch: Epoch) {
        let (shards, epoch) = {
            let backlog = self.backlog.borrow();
            (backlog.destinations(), epoch.min(backlog.target.epoch))
        };
        let is_settled = |all: &HashMap<ServerAddress, Progress>| {
            let states = || shards.iter().map(|shard| all.get(&shard.primary));
            states().any(|it| matches!(it, Some(Progress::Stored(stored)) if *stored >= epoch))
                || states().all(|it| match it {
                    Some(Progress::Refused(tried)) => *tried >= epoch,
                    other => other == Some(&Progress::Stalled),
                })
        };
        if timeout(HOLD_MAX, self.progress.subscribe().wait_for(is_settled)).await.is_err() {
            shards
                .iter()
                .for_each(|shard| self.report(shard, Progress::Stalled, "the write is slow"));
        }
    }

    /// Whether a snapshot comes from the service that sent the earlier catalogs.
    fn continues(&self, catalog: &Catalog) -> bool {
        let backlog = self.backlog.borrow();
        catalog.epoch >= backlog.received
            && Generation::of(catalog.epoch.0) == Generation::of(backlog.received.0)
            && !TimelineHistory::of(catalog)
                .differs_at(&TimelineHistory::of(&backlog.target), backlog.received)
            && ClusterIdentity::of(&backlog.target)
                .is_none_or(|it| Some(it) == ClusterIdentity::of(catalog))
    }

    fn push(&self, catalog: &Catalog, change: Option<&Change>) -> Urgency {
        let mut urgency = Urgency::Deferred;
        self.backlog.send_if_modified(|backlog| {
            if catalog.epoch > backlog.received {
                urgency = backlog.push(catalog, change);
            }
            urgency != Urgency::Deferred
        });
        urgency
    }

    async fn read_copies(&self, catalog: &Catalog) -> StoredCopies {
        let copies = StoredCopies::read(catalog, &self.account).await;
        self.is_contested.fetch_or(!copies.newest.is_empty(), Ordering::Relaxed);
        copies
    }

    /// Waits until the cluster has an identity, and gives it one if its shards are unused.
    async fn identity(&self, meta: &MetaClient) -> ClusterIdentity {
        let mut backlog = self.backlog.subscribe();
        loop {
            let (catalog, received) = {
                let backlog = backlog.borrow_and_update();
                (backlog.target.clone(), backlog.received)
            };
            if let Some(identity) = ClusterIdentity::of(&catalog) {
                return identity;
            }
            let copies = self.read_copies(&catalog).await;
            if !self.is_contested.load(Ordering::Relaxed) {
                copies.claim(meta, &catalog).await;
            } else if confirmed_epoch(meta).await == Some(received) {
                self.conflict.send_replace(Some(Conflict::Blank));
            }
            let _ = timeout(CHECK_INTERVAL, backlog.changed()).await;
        }
    }

    async fn write_all(&self, meta: &MetaClient) {
        metrics::gauge!("shardline_catalog_copies").set(0.0);
        let table = CopyTable::new(&self.identity(meta).await.id, &self.account.password);
        let mut backlog = self.backlog.subscribe();
        loop {
            let shards = backlog.borrow().destinations();
            self.progress
                .send_modify(|all| all.retain(|at, _| shards.iter().any(|it| it.primary == *at)));
            let writers = join_all(shards.iter().map(|shard| self.write_to(shard, &table, meta)));
            tokio::select! {
                biased;
                _ = backlog.wait_for(|now| now.destinations() != shards) => {}
                _ = writers, if !shards.is_empty() => {}
            }
        }
    }

    async fn write_to(&self, shard: &Shard, table: &CopyTable, meta: &MetaClient) {
        let (mut backlog, mut connection) = (self.backlog.subscribe(), None);
        loop {
            let target = backlog.borrow_and_update().target.clone();
            let was_connected = connection.is_some();
            let attempt = async {
                let (mut server, stored) = match connection.take() {
                    Some(open) => open,
                    None => (self.connect(shard).await?, None),
                };
                let newest = table.newest(&mut server).await?;
                self.check_service(newest, meta).await?;
                self.check_timeline(shard, &mut server, table, &target).await?;
                if stored != Some(target.epoch) || newest < target.epoch {
                    self.write(shard, &mut server, table, &target).await?;
                }
                Ok::<_, OperationError>((server, Some(target.epoch)))
            };
            match timeout(ATTEMPT_MAX, attempt).await {
                Ok(Ok(open)) => {
                    connection = Some(open);
                    self.report(shard, Progress::Stored(target.epoch), "");
                }
                // The server may have closed the idle connection.
                Ok(Err(_)) if was_connected => continue,
                Ok(Err(error)) => {
                    self.report(shard, Progress::Refused(target.epoch), &error.message)
                }
                Err(error) => self.report(shard, Progress::Stalled, &error.to_string()),
            }
            let _ = timeout(CHECK_INTERVAL, backlog.changed()).await;
        }
    }

    /// Fails if a shard's copy has changes that the catalog lacks, whatever their epochs.
    async fn check_timeline(
        &self,
        shard: &Shard,
        server: &mut Server,
        table: &CopyTable,
        catalog: &Catalog,
    ) -> Result<(), OperationError> {
        let start = TimelineHistory::of(catalog).last_start();
        if self.compared.lock().await.get(&shard.id) == Some(&start) {
            return Ok(());
        }
        if let Some(epoch) = diverged_copy(table, server, catalog).await? {
            self.conflict.send_replace(Some(Conflict::Outdated(epoch)));
            return Err(OperationError::failed("catalog_copy", "the shard has another catalog"));
        }
        self.compared.lock().await.insert(shard.id, start);
        Ok(())
    }

    async fn connect(&self, shard: &Shard) -> Result<Server, OperationError> {
        let mut server = Server::connect(&shard.name, &shard.primary, &self.account).await?;
        server.run("SET autocommit = 1, lock_wait_timeout = 10").await?;
        if !table::exists(&mut server, "catalog_copy").await? {
            check_replicas(shard, &mut server).await?;
            for sql in ["CREATE DATABASE IF NOT EXISTS _shardline", table::CREATE] {
                if !table::is_writable(&mut server).await? {
                    return Err(table::read_only());
                }
                server.run(sql).await?;
            }
        }
        Ok(server)
    }

    /// Fails unless the metadata service has reached `newest`, the epoch of a shard's copy.
    async fn check_service(&self, newest: Epoch, meta: &MetaClient) -> Result<(), OperationError> {
        let received = self.backlog.borrow().received;
        let reached =
            match newest > received && Generation::of(newest.0) == Generation::of(received.0) {
                true => confirmed_epoch(meta).await,
                false => Some(received),
            };
        if reached >= Some(newest) {
            return Ok(());
        }
        if reached.is_some() {
            self.conflict.send_replace(Some(Conflict::Outdated(newest)));
        }
        Err(OperationError::failed("catalog_copy", "the shard has a newer catalog than this proxy"))
    }

    async fn write(
        &self,
        shard: &Shard,
        server: &mut Server,
        table: &CopyTable,
        target: &Arc<Catalog>,
    ) -> Result<(), OperationError> {
        let head = table.head(server).await?;
        if head.epoch >= Some(target.epoch) {
            return Ok(());
        }
        check_replicas(shard, server).await?;
        let changes = head
            .epoch
            .and_then(|base| Some((base, self.backlog.borrow().between(base, target.epoch)?)));
        if let Some((base, changes)) = changes {
            table.append(server, (base, target.epoch), &changes).await?;
            if !head.is_long {
                return Ok(());
            }
            self.report(shard, Progress::Stored(target.epoch), "");
        }
        table.replace(server, target.clone()).await
    }

    /// Records the result of an attempt, and logs the `reason` of the first failure in a row.
    fn report(&self, shard: &Shard, now: Progress, reason: &str) {
        let is_stored = |progress: &Progress| matches!(progress, Progress::Stored(_));
        self.progress.send_modify(|all| {
            let before = all.entry(shard.primary.clone()).or_insert(Progress::Stored(Epoch(0)));
            if is_stored(before) && !is_stored(&now) {
                tracing::warn!(shard = %shard.name, reason, "cannot update the shard's copy of the catalog; retrying");
            }
            if is_stored(&now) || *before != Progress::Stalled {
                *before = now;
            }
            let current = all.values().filter(|progress| is_stored(progress)).count();
            metrics::gauge!("shardline_catalog_copies").set(current as f64);
        });
    }
}

/// Fails if a commit would wait for a replica to connect.
async fn check_replicas(shard: &Shard, server: &mut Server) -> Result<(), OperationError> {
    if shard.replicas.is_empty() {
        return Ok(());
    }
    let values = server.texts(SEMI_SYNC).await?.concat();
    match ["ON", "0"].iter().all(|wanted| values.iter().any(|value| value == wanted)) {
        true => Err(OperationError::unavailable("catalog_copy", "no replica is connected")),
        false => Ok(()),
    }
}
