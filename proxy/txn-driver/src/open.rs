//! Open multi-shard transactions, as deadlock detection and SHOW TRANSACTIONS see them.

use shardline_model::id::ShardId;
use shardline_txn::xid::Xid;
use smallvec::SmallVec;
use std::time::Duration;

/// Identifies a backend connection by shard and server thread id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BackendThread {
    /// The shard.
    pub shard: ShardId,
    /// The connection's thread id on the server.
    pub thread: u32,
}

/// Backend connections of one transaction.
pub type BackendThreads = SmallVec<BackendThread, 2>;

/// The phase of a multi-shard transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The transaction is running statements.
    Open,
    /// COMMIT is in progress. Holds the xid once one is assigned.
    Preparing(Option<Xid>),
}

/// A transaction's running statement, which is waiting for a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RunningStatement {
    /// Distinguishes the statement from the session's others; never 0.
    pub number: u64,
    /// How long the statement has been running.
    pub elapsed: Duration,
}

/// A snapshot of one multi-shard transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MultiShardTxnView {
    /// The session's connection id.
    pub session: u32,
    /// A transaction number that is unique within this process.
    pub number: u64,
    /// Whether the transaction is open or committing.
    pub phase: Phase,
    /// The transaction's backend connections.
    pub places: BackendThreads,
    /// Time since the transaction's first statement.
    pub age: Duration,
    /// Number of statements started so far.
    pub statements: u32,
    /// The running statement; `None` if the session is idle.
    pub wait: Option<RunningStatement>,
}

/// The open multi-shard transactions of this proxy's sessions.
pub trait OpenTransactions: Send + Sync {
    /// Lists them.
    fn multi_shard(&self) -> Vec<MultiShardTxnView>;
    /// Waits until there is at least one.
    fn any_open(&self) -> impl Future<Output = ()> + Send;
    /// Aborts transaction `number` as a deadlock victim, if it is still in the lock wait `wait`.
    fn break_deadlock(&self, number: u64, wait: u64) -> bool;
}
