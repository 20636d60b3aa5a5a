//! The backend connections that a session holds between statements, and what they have done.

use super::{
    branches::Branches, freshness::ReplicaFreshness, import_sources::SourceConnections,
    multi_shard::MultiShardTxn, named_lock::NamedLocks, temporary::TemporaryTables,
    write_set::WriteSet,
};
use shardline_backend::PooledConnection;
use shardline_registry::worker::WorkerSlot;
use shardline_txn::xid::Xid;

/// One session's connections.
pub(crate) struct Connections {
    /// The thread that serves the session, whose pools they come from.
    worker: WorkerSlot,
    pub(super) branches: Branches,
    /// The write set of the open transaction.
    pub(super) written: WriteSet,
    pub(super) multi_shard: MultiShardTxn,
    pub(super) last_xid: Option<Xid>,
    pub(super) temporary: TemporaryTables,
    pub(super) named_locks: NamedLocks,
    pub(super) sources: SourceConnections,
    freshness: ReplicaFreshness,
}

impl Connections {
    pub(crate) fn new(worker: WorkerSlot) -> Self {
        Self {
            worker,
            branches: Branches::default(),
            written: WriteSet::default(),
            multi_shard: MultiShardTxn::default(),
            last_xid: None,
            temporary: TemporaryTables::default(),
            named_locks: NamedLocks::default(),
            sources: SourceConnections::default(),
            freshness: ReplicaFreshness::default(),
        }
    }

    pub(crate) fn worker(&self) -> &WorkerSlot {
        &self.worker
    }

    pub(crate) fn worker_mut(&mut self) -> &mut WorkerSlot {
        &mut self.worker
    }

    /// Those of the open transaction.
    pub(crate) fn branches_mut(&mut self) -> &mut Branches {
        &mut self.branches
    }

    pub(crate) fn written(&self) -> &WriteSet {
        &self.written
    }

    pub(crate) fn written_mut(&mut self) -> &mut WriteSet {
        &mut self.written
    }

    pub(crate) fn multi_shard_mut(&mut self) -> &mut MultiShardTxn {
        &mut self.multi_shard
    }

    /// The id of the session's last distributed commit.
    pub(crate) fn last_xid(&self) -> Option<Xid> {
        self.last_xid
    }

    pub(crate) fn temporary(&self) -> &TemporaryTables {
        &self.temporary
    }

    pub(crate) fn temporary_mut(&mut self) -> &mut TemporaryTables {
        &mut self.temporary
    }

    pub(crate) fn has_named_locks(&self) -> bool {
        self.named_locks.is_any()
    }

    /// Keeps a connection that may hold named locks; `None` if it was lost.
    pub(crate) fn keep_named_locks(&mut self, connection: Option<PooledConnection>) {
        self.named_locks.keep_unknown(connection);
    }

    /// Those to the sources of imports.
    pub(crate) fn sources(&self) -> &SourceConnections {
        &self.sources
    }

    /// What replicas must show before they serve the session.
    pub(crate) fn freshness(&mut self) -> &mut ReplicaFreshness {
        &mut self.freshness
    }

    /// Whether one has broken whose locks or temporary tables the client relies on.
    pub(crate) fn has_lost_state(&self) -> bool {
        self.named_locks.are_lost() || self.temporary.is_lost() || self.sources.are_locks_lost()
    }

    /// Gives up the transaction's connections, the named locks and the temporary tables.
    pub(crate) fn reset(&mut self) {
        self.branches.clear();
        self.named_locks.clear();
        self.temporary = TemporaryTables::default();
    }
}
