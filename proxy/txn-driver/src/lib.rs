//! The driver of the commit protocol: runs the state machines of [`shardline_txn`] against real
//! servers. Modules are listed in reading order.

pub mod control;
pub(crate) mod lock_waits;

pub mod account;
mod ready;
pub mod restricted;
pub mod setup;
pub mod setup_steps;

pub mod anchor;

pub mod commit;
mod commit_queue;
pub(crate) mod guard;
pub mod hold;

pub mod announce;
pub mod isolation;
pub mod server_defaults;
pub mod snapshot;
pub mod ticket;

pub mod barrier;

mod fence;
pub mod janitor;

pub(crate) mod forget;
pub mod holders;
pub mod reads;

pub(crate) mod resolve;
pub(crate) mod resolve_branch;

pub mod deadlock;

mod binlog;
mod spool;
pub mod stuck;
mod table_definitions;
mod undo;

pub mod audit;

pub mod error;
pub mod fault;
pub mod open;
pub mod overview;
pub(crate) mod telemetry;
#[cfg(feature = "fault-points")]
pub mod testing;

use announce::{AnnouncedCommit, Announcements};
use arc_swap::ArcSwap;
use audit::follow::AuditFindings;
use barrier::Barriers;
use commit_queue::CommitQueue;
use control::Control;
use error::TxnError;
use forget::LedgerDriver;
use guard::GuardRaises;
use hold::BlockedStatements;
use resolve::Recovery;
use resolve_branch::BranchResolver;
use server_defaults::ServerDefaults;
use setup::{Readiness, Setup, SetupError};
use shardline_backend::PoolSet;
use shardline_base::Shutdown;
use shardline_meta_client::MetaClient;
use shardline_model::{
    catalog::Catalog,
    id::{Incarnation, ShardId},
};
use shardline_router::plan::TableName;
use shardline_txn::{
    announce::message::Ending, forget::CommittedTxn, lock_key::LockSpace, recovery::Resolution,
};
use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use ticket::DigestSet;
use tokio::runtime::Handle;

/// How often a commit checks whether its incarnation has ended.
const FENCED_PAUSE: Duration = Duration::from_millis(100);

/// The proxy-wide state and services for distributed transactions.
pub struct Distributed {
    /// The metadata service.
    pub meta: Arc<MetaClient>,
    /// The proxy's own connections to the shards.
    pub control: Arc<Control>,
    /// Sets up each shard before it is written.
    pub setup: Arc<Setup>,
    /// Guards that sessions are waiting for.
    raising: GuardRaises,
    /// Statements that the catalog blocks.
    holds: BlockedStatements,
    /// Reads that wait for a commit barrier.
    barriers: Barriers,
    /// Orders commits whose locks conflict.
    commits: CommitQueue,
    /// The latest incarnation's commit announcements.
    announcements: ArcSwap<Announcements>,
    /// The cross-shard reads that delayed commits for longer than [`ticket::quick_read_limit`].
    pub slow_reads: DigestSet,
    /// The writes and locking reads that turned out to open their transaction's snapshot.
    pub snapshot_openers: DigestSet,
    /// The settings of sessions that choose none.
    pub server_defaults: ServerDefaults,
    /// Allocates xids and forgets committed transactions.
    pub ledgers: Arc<LedgerDriver>,
    /// Resolves abandoned transactions and tracks stuck branches.
    pub recovery: Arc<Recovery>,
    /// The runtime for work that outlives a session.
    background: Handle,
    stop: Shutdown,
    /// Whether this proxy's janitor is the active one.
    acts: AtomicBool,
    /// The auditor's results.
    pub findings: AuditFindings,
}

impl Distributed {
    /// Creates the services. [`Self::background`] returns the tasks that they need.
    pub fn new(meta: Arc<MetaClient>, pools: Arc<PoolSet>) -> Self {
        let control = Arc::new(Control::new(pools.clone()));
        let setup = Setup::over(control.clone(), pools.clone());
        let ledgers = Arc::new(LedgerDriver::new(control.clone()));
        let branch_resolver = Arc::new(BranchResolver::new(control.clone(), pools.clone()));
        let recovery = Recovery::new(control.clone(), pools, ledgers.clone(), branch_resolver);
        let (raising, background, stop) =
            (GuardRaises::default(), Handle::current(), Shutdown::new());
        let (acts, findings) = (AtomicBool::new(false), AuditFindings::default());
        let version = meta.catalog().version;
        let none = Announcements::new(Incarnation(0), version, control.clone(), background.clone());
        none.leave();
        Distributed {
            announcements: ArcSwap::new(none),
            slow_reads: DigestSet::default(),
            snapshot_openers: DigestSet::default(),
            server_defaults: ServerDefaults::default(),
            meta,
            control,
            setup,
            raising,
            holds: BlockedStatements::default(),
            barriers: Barriers::default(),
            commits: CommitQueue::default(),
            ledgers,
            recovery,
            background,
            stop,
            acts,
            findings,
        }
    }

    /// The latest incarnation's commit announcements.
    pub fn announcements(&self) -> Arc<Announcements> {
        self.announcements.load_full()
    }

    /// Whether this proxy's janitor was the active one at its last poll. Two may briefly both be.
    pub(crate) fn acts(&self) -> bool {
        self.acts.load(Ordering::Relaxed)
    }

    /// Returns the background tasks, which run until shutdown: recovery and forgetting.
    pub fn background(
        &self,
        stop: Shutdown,
    ) -> (impl Future<Output = ()> + use<>, impl Future<Output = ()> + use<>) {
        (self.recovery.clone().run(stop.clone()), self.ledgers.clone().run(stop))
    }

    /// Starts an incarnation. Call it before any statement runs under a new lease.
    ///
    /// # Errors
    /// As [`Setup::begin`].
    pub fn begin(&self, incarnation: Incarnation) -> Result<(), SetupError> {
        self.setup.begin(incarnation)?;
        let (version, control) = (self.meta.catalog().version, self.control.clone());
        let next = Announcements::new(incarnation, version, control, self.background.clone());
        self.announcements.swap(next).leave();
        self.ledgers.set_incarnation(Some(incarnation));
        Ok(())
    }

    /// Ends the incarnation after its lease has ended.
    pub fn end(&self) {
        self.announcements().leave();
        self.setup.end();
        self.ledgers.set_incarnation(None);
    }

    /// Sets up all shards ahead of their first use.
    pub async fn warm(&self) {
        let shards: Vec<_> = self.meta.catalog().shards.keys().copied().collect();
        self.setup.warm(shards).await;
    }

    /// Checks whether a shard may take part in distributed transactions.
    pub async fn readiness(&self, shard: ShardId) -> Readiness {
        let catalog = self.meta.catalog();
        let replicas = catalog.shards.get(&shard).is_some_and(|found| !found.replicas.is_empty());
        let is_joining =
            shardline_model::repair::joining_replica::marked_at(&self.meta.catalog(), shard)
                .is_some();
        self.setup.readiness(shard, (replicas || is_joining).then_some(replicas)).await
    }

    /// Checks that a branch's changes to `tables` can be undone. Returns the extra spaces to lock.
    ///
    /// # Errors
    /// Names the first table that fails, the cause and a remedy; or the shard cannot be queried.
    pub async fn undoable(
        &self,
        catalog: &Catalog,
        shard: ShardId,
        tables: &[Arc<TableName>],
    ) -> Result<BTreeSet<LockSpace>, TxnError> {
        let checked = &self.recovery.branch_resolver.checked;
        let spaces = checked.undoable(&self.control, catalog, shard, tables).await?;
        for key in
            tables.iter().map(|name| (shard, name.clone())).filter(|it| checked.claim_refresh(it))
        {
            let (resolver, control) = (self.recovery.branch_resolver.clone(), self.control.clone());
            let catalog = self.meta.catalog();
            // After a failure the entry expires, and the next commit reports the cause.
            self.background
                .spawn(async move { resolver.checked.refresh(&control, &catalog, key).await });
        }
        Ok(spaces)
    }

    /// Whether a table is known to have no stored generated column that a compensation would restore.
    pub async fn lacks_stored_columns(
        &self,
        catalog: &Catalog,
        shard: ShardId,
        table: &Arc<TableName>,
    ) -> bool {
        let undo = self.recovery.branch_resolver.checked.undo(&self.control, catalog, shard, table);
        undo.await.is_ok_and(|it| {
            !matches!(
                it,
                table_definitions::UndoRequirement::Logged { has_stored_columns: true, .. }
            )
        })
    }

    /// Whether a table is known to use a nontransactional engine.
    pub async fn is_nontransactional(
        &self,
        catalog: &Catalog,
        shard: ShardId,
        table: &Arc<TableName>,
    ) -> bool {
        self.recovery
            .branch_resolver
            .checked
            .is_nontransactional(&self.control, catalog, shard, table)
            .await
    }

    /// Whether a table's engine is known to have transactions.
    pub async fn is_transactional(
        &self,
        catalog: &Catalog,
        shard: ShardId,
        table: &Arc<TableName>,
    ) -> bool {
        let undo =
            self.recovery.branch_resolver.checked.undo(&self.control, catalog, shard, table).await;
        undo.is_ok_and(|it| !it.is_nontransactional())
    }

    /// Starts a resolver for a commit that its coordinator could not finish, and holds `catalog`
    /// until it ends. `thread` is the backend connection that had the anchor's transaction.
    pub(crate) fn hand_over(
        &self,
        (committed, announced): (CommittedTxn, AnnouncedCommit),
        thread: u64,
        catalog: Arc<Catalog>,
    ) {
        let (recovery, stop) = (self.recovery.clone(), self.stop.clone());
        self.background.spawn(async move {
            let branches: Vec<_> = committed.branches.iter().map(|(shard, _)| *shard).collect();
            let resolve = || recovery.clone().resolve_now(committed.clone(), thread, stop.clone());
            let mut resolution = resolve().await;
            drop(catalog);
            while matches!(resolution, Resolution::Stuck(_))
                && announced.until_gone(&branches).await
            {
                // Beside a stuck branch, another may not be fenced yet.
                resolution = if branches.len() > 1 { resolve().await } else { Resolution::Aborted };
            }
            match resolution {
                Resolution::Committed => announced.end(Ending::Clean),
                Resolution::Aborted | Resolution::Forgotten => announced.end(Ending::Compensated),
                // The incarnation has ended.
                Resolution::Stuck(_) | Resolution::Later => {}
            }
        });
    }

    /// Waits until the incarnation has ended.
    pub(crate) async fn wait_until_fenced(&self, incarnation: Incarnation) {
        while self.ledgers.incarnation() == Some(incarnation) {
            tokio::time::sleep(FENCED_PAUSE).await;
        }
    }
}
