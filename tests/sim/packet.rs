//! Requests to a simulated server and its replies: the packets of `shardline_proxy::txn::sql` as
//! values.

use crate::oracle::Account;
use shardline_model::id::{Incarnation, ShardId};
use shardline_txn::{
    lock_key::{LockKey, LockSet},
    outcome::{AbortResult, BranchResolution, DecisionRead},
    recovery::InDoubtTxn,
    xid::Xid,
};

pub(crate) type Changes = Vec<(Account, i64)>;

#[derive(Clone, Debug)]
pub(crate) enum Packet {
    /// Updates rows in a transaction that stays open.
    Update(Changes),
    /// Updates rows, checks locks and commits; `None` skips the lock check.
    CheckedWrite(Changes, Option<Vec<LockKey>>),
    /// A standalone lock check.
    Check(Vec<LockKey>),
    Commit,
    Rollback,
    Prepare {
        names: InDoubtTxn,
        locks: LockSet,
        freed: Vec<Xid>,
    },
    Decide {
        names: InDoubtTxn,
        /// Keys whose locks this packet checks itself.
        check: Vec<LockKey>,
    },
    Abort {
        names: InDoubtTxn,
    },
    ReadDecision(Xid),
    KillHolder(Xid),
    Settle {
        names: InDoubtTxn,
    },
    ForgetBranches(Vec<(Xid, LockSet)>),
    ForgetDecisions {
        incarnation: Incarnation,
        xids: Vec<Xid>,
        below: u64,
    },
    Scan,
    LockAccount(Incarnation),
    KillConnections(Incarnation),
    MarkDead(Incarnation),
    CountBranches(Incarnation),
    CountLeft,
    Sweep {
        incarnation: Incarnation,
        below: u64,
    },
}

#[derive(Clone, Debug)]
pub(crate) enum Reply {
    Done,
    /// A row lock wait timed out.
    Timeout,
    /// Conflicting locks and their holders; the transaction is still open.
    Locked(Vec<(LockKey, Xid)>),
    /// The decision row already exists.
    Duplicate,
    Abort(AbortResult),
    Decision(DecisionRead),
    Settled(BranchResolution),
    Found(Vec<(InDoubtTxn, LockSet)>),
    Count(u64),
}

/// The result of a request, as the client sees it.
#[derive(Clone, Debug)]
pub(crate) enum Answer {
    Reply(Reply),
    /// The connection was lost; if `sent`, the packet may have been executed.
    Lost {
        sent: bool,
    },
}

/// Returns the shard that stores an account.
pub(crate) fn shard_of(account: Account) -> ShardId {
    ShardId(account % crate::simulation::SHARDS + 1)
}
