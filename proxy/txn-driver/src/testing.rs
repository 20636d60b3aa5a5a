//! Exposes recovery, compensation and the resolution of stuck branches to tests on real servers.
//! Built only with the `fault-points` feature.

use crate::{
    control::Control, forget::LedgerDriver, resolve::Recovery, resolve_branch::BranchResolver,
};
use shardline_backend::PoolSet;
use shardline_base::Shutdown;
use shardline_model::{
    catalog::Catalog,
    id::{Incarnation, ShardId},
};
use shardline_router::plan::TableName;
use shardline_txn::{
    forget::CommittedTxn,
    outcome::BranchResolution,
    recovery::{InDoubtTxn, Resolution},
    sql::TxnParticipants,
    xid::Xid,
};
use std::sync::Arc;

/// One proxy's recovery and compensation components.
pub struct Compensation {
    control: Arc<Control>,
    ledgers: Arc<LedgerDriver>,
    recovery: Arc<Recovery>,
}

/// A stuck branch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stuck {
    /// The transaction.
    pub xid: Xid,
    /// The branch's shard.
    pub shard: ShardId,
    /// Why the branch cannot be compensated.
    pub reason: String,
    /// The number of changes that cannot be undone.
    pub differing: usize,
    /// The first few rows that differ: table, key, expected image, current image.
    pub rows: Vec<[String; 4]>,
}

impl Compensation {
    /// Creates the components for the shards of `pools`.
    pub fn new(pools: &Arc<PoolSet>) -> Self {
        let control = Arc::new(Control::new(pools.clone()));
        let ledgers = Arc::new(LedgerDriver::new(control.clone()));
        let branch_resolver = Arc::new(BranchResolver::new(control.clone(), pools.clone()));
        let recovery =
            Recovery::new(control.clone(), pools.clone(), ledgers.clone(), branch_resolver);
        Compensation { control, ledgers, recovery }
    }

    /// Scans all shards and forgets committed transactions, until shutdown.
    pub fn run(&self, shutdown: &Shutdown) {
        tokio::spawn(self.recovery.clone().run(shutdown.clone()));
        tokio::spawn(self.ledgers.clone().run(shutdown.clone()));
    }

    /// Fences or compensates one branch.
    pub async fn settle(&self, names: TxnParticipants<'_>, shard: ShardId) -> BranchResolution {
        self.recovery.branch_resolver.settle(names, shard).await
    }

    /// Resolves one transaction.
    pub async fn resolve(&self, in_doubt: InDoubtTxn, anchor_thread: u64) -> Resolution {
        self.recovery.resolve(in_doubt, anchor_thread).await
    }

    /// Allocates an xid under `incarnation`.
    pub fn begin(&self, incarnation: Incarnation) -> Option<Xid> {
        self.ledgers.set_incarnation(Some(incarnation));
        self.ledgers.begin()
    }

    /// Records a commit decision.
    pub fn committed(&self, committed: CommittedTxn) {
        self.ledgers.committed(committed);
    }

    /// Returns the numbers of in-doubt transactions and of committed ones not yet forgotten.
    pub fn sizes(&self) -> (usize, usize) {
        self.ledgers.sizes()
    }

    /// The transactions that scans have found and that are not resolved.
    pub fn in_doubt(&self) -> Vec<Xid> {
        self.recovery.in_doubt().into_iter().map(|seen| seen.in_doubt.xid).collect()
    }

    /// The stuck branches.
    pub fn stuck(&self) -> Vec<Stuck> {
        let text = |text: &Option<String>| text.clone().unwrap_or_else(|| "no row".to_owned());
        let all = self.recovery.branch_resolver.stuck.all().into_iter();
        all.map(|branch| Stuck {
            xid: branch.xid,
            shard: branch.shard,
            reason: branch.reason,
            differing: branch.differing,
            rows: branch
                .rows
                .iter()
                .map(|row| {
                    [row.table.clone(), row.key.clone(), text(&row.expected), text(&row.found)]
                })
                .collect(),
        })
        .collect()
    }

    /// Applies `keep`, `restore` or `merge`. Returns the numbers of changes undone and kept.
    ///
    /// # Errors
    /// The reason why the choice was not applied.
    pub async fn unstick(
        &self,
        xid: Xid,
        shard: ShardId,
        choice: &str,
    ) -> Result<(usize, usize), String> {
        let choice = choice.parse().map_err(|error| format!("{error}"))?;
        let done = self.recovery.branch_resolver.unstick(xid, shard, choice).await;
        done.map(|done| (done.undone, done.kept)).map_err(|error| error.to_string())
    }

    /// Checks whether a distributed transaction may write a table.
    ///
    /// # Errors
    /// The message that a client would receive.
    pub async fn undoable(
        &self,
        catalog: &Catalog,
        shard: ShardId,
        database: &str,
        table: &str,
    ) -> Result<(), String> {
        let checked = &self.recovery.branch_resolver.checked;
        let name = TableName { database: database.to_owned(), table: table.to_owned() };
        let found = checked.undoable(&self.control, catalog, shard, &[Arc::new(name)]).await;
        found.map(drop).map_err(|error| error.to_string())
    }
}
