//! Open multi-shard transactions, as deadlock detection and SHOW TRANSACTIONS see them.

use shardline_model::id::ShardId;
use shardline_txn::xid::Xid;
use smallvec::SmallVec;
use std::time::Duration;

/// A backend connection: a shard, and the number of the connection on its server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    /// The shard.
    pub shard: ShardId,
    /// The server's own number of the connection.
    pub thread: u32,
}

/// Backend connections of one transaction.
pub type Places = SmallVec<[Place; 2]>;

/// How far a transaction is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Statements run in it.
    Open,
    /// Its COMMIT is under way; its name once it has one.
    Preparing(Option<Xid>),
}

/// A running statement of a transaction: what it waits for is the answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wait {
    /// Tells it from the session's other statements; not 0.
    pub number: u64,
    /// For how long.
    pub elapsed: Duration,
}

/// One transaction over several shards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SpreadView {
    /// The session's connection id.
    pub session: u32,
    /// Its number among those of this process.
    pub number: u64,
    /// How far it is.
    pub phase: Phase,
    /// Where it is.
    pub places: Places,
    /// Since its first statement.
    pub age: Duration,
    /// Statements so far.
    pub statements: u32,
    /// The statement that runs now.
    pub wait: Option<Wait>,
}

/// The open multi-shard transactions of this proxy's sessions.
pub trait OpenTransactions: Send + Sync {
    /// Lists them.
    fn spread(&self) -> Vec<SpreadView>;
    /// Waits until there is at least one.
    fn any_spread(&self) -> impl Future<Output = ()> + Send;
    /// Aborts transaction `number` as a deadlock victim, if it is still in the lock wait `wait`.
    fn break_deadlock(&self, number: u64, wait: u64) -> bool;
}
