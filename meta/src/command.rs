//! The commands in the Raft log, and the results of applying them.

use serde::{Deserialize, Serialize};
use shardline_meta_client::rpc::{
    LeaseInstance, LeaseRefusal, MarkRefusal, ProxyRegistration, Rejection, RequestId,
    ReserveRefusal,
};
use shardline_model::{
    catalog::Catalog,
    change::{Change, ChangeResult},
    id::{Epoch, Incarnation, ProxyId, TableId},
};
use std::{collections::BTreeSet, fmt, sync::Arc};

/// A log entry. Its effect depends only on the entry and the current state.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Command {
    /// Change the catalog, once for each request id.
    Change { request: RequestId, base: Epoch, change: Arc<Change> },
    /// Reserve sequence values.
    Reserve { table: TableId, count: u64, at_least: Option<u64> },
    /// Grant a proxy id, or return the one that the instance already holds.
    GrantLease { instance: LeaseInstance, registration: ProxyRegistration },
    /// Release a lease at its holder's request.
    ReleaseLease { proxy: ProxyId, instance: LeaseInstance },
    /// Expire a lease, as decided by the leader of `term`. Ignored in an entry of another term,
    /// whose leader may have renewed the lease.
    ExpireLease { proxy: ProxyId, instance: LeaseInstance, term: u64 },
    /// Record that an ended incarnation is fenced on every shard.
    MarkFenced { incarnation: Incarnation, at_unix_s: u64 },
    /// Record that a fenced incarnation has been fully cleaned up.
    MarkSwept { incarnation: Incarnation },
    /// Bootstrap with another service's catalog.
    Plant { catalog: Arc<Catalog>, ended: BTreeSet<Incarnation> },
}

shardline_meta_client::message!(Command);

/// Shows only the kind: Raft logs commands, and a change may contain password hashes.
impl fmt::Display for Command {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Change { .. } => "change",
            Self::Reserve { .. } => "reserve",
            Self::GrantLease { .. } => "grant lease",
            Self::ReleaseLease { .. } => "release lease",
            Self::ExpireLease { .. } => "expire lease",
            Self::MarkFenced { .. } => "mark fenced",
            Self::MarkSwept { .. } => "mark swept",
            Self::Plant { .. } => "bootstrap",
        })
    }
}

/// The result of applying one entry.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum CommandResult {
    /// The entry had no effect: it is blank, a membership change or a stale expiry.
    Nothing,
    /// The change created this epoch, in this or an earlier attempt.
    Changed { epoch: Epoch, applied: ChangeResult },
    /// The change is not valid.
    Rejected(Rejection),
    /// The request is too old to determine whether it was already applied.
    Forgotten { epoch: Epoch },
    /// The values `first..end` are reserved.
    Reserved { first: u64, end: u64 },
    /// The reservation was refused.
    ReserveRefused(ReserveRefusal),
    /// The instance holds this new or existing lease. `epoch` is the catalog's epoch.
    LeaseHeld { proxy: ProxyId, incarnation: Incarnation, epoch: Epoch },
    /// The instance does not hold the lease after this entry.
    LeaseEnded,
    /// The lease was refused.
    LeaseRefused(LeaseRefusal),
    /// The incarnation is marked, now or earlier.
    Marked,
    /// The incarnation is not marked.
    MarkRefused(MarkRefusal),
    /// The bootstrap catalog is installed, at this epoch.
    Planted(Epoch),
}
