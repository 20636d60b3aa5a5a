//! Decides whether snapshots opened on several shards at different times show every distributed
//! transaction atomically (`shardline_read_consistency = atomic`). No I/O.
//!
//! Each shard reports, from inside its snapshot, the transactions with a `branch` row, those with a
//! COMMITTED `gtx` row, and its *marks*: the watermarks and the count of forgotten batches. The
//! same is also read before any snapshot is opened. `docs/internals/commit-protocol.md` proves that
//! no partially visible transaction is accepted.

use crate::xid::Xid;
use shardline_model::id::ShardId;
use smallvec::SmallVec;
use std::collections::{BTreeMap, BTreeSet};

/// The branch shards of a transaction.
pub type Branches = SmallVec<ShardId, 4>;

/// The commit protocol rows that one shard shows at one point in time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShardTxnRows {
    /// Branch rows: transactions that committed locally and are in doubt or not yet forgotten, each
    /// with its anchor and all its branches.
    pub prepared: BTreeMap<Xid, (ShardId, Branches)>,
    /// The COMMITTED rows of `gtx`, each with its branches.
    pub decided: BTreeMap<Xid, Branches>,
    /// The contents of the `forgotten` table, which every forget batch changes.
    pub marks: BTreeMap<u64, u64>,
}

impl ShardTxnRows {
    /// Whether this snapshot shows every distributed transaction that `other`, of the same shard,
    /// shows. Rows disappear only together with a rise of a mark, or by compensation.
    pub fn is_as_recent_as(&self, other: &Self) -> bool {
        let has_risen = |(id, mark): (&u64, &u64)| Some(mark) > other.marks.get(id);
        self == other || self.marks.iter().any(has_risen)
    }
}

/// The commit protocol rows of all shards that a read uses.
pub type ClusterTxnRows = BTreeMap<ShardId, ShardTxnRows>;

/// The result of validating a set of snapshots.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotValidation {
    /// A transaction is, or may be, partially visible: the snapshots must be reopened.
    pub torn: bool,
    /// Transactions whose anchor is not among these shards. Even if no transaction is torn, the
    /// snapshots are valid only if all of these committed.
    pub ask: Vec<(Xid, ShardId)>,
    /// Transactions visible on a branch but not on their anchor: in doubt, torn or aborted.
    pub doubted: Vec<(Xid, ShardId)>,
}

/// Validates snapshots. `before` must be read after the transactions in `settled` committed and
/// before the first snapshot was opened. The transactions in `undone` are aborted, and the caller
/// ensures that none of their rows is read: each such row is locked wherever it is visible.
pub fn judge(
    before: &ClusterTxnRows,
    snapshots: &ClusterTxnRows,
    settled: &BTreeSet<Xid>,
    undone: &BTreeSet<Xid>,
) -> SnapshotValidation {
    let mut judgement = SnapshotValidation::default();
    let marks =
        |picture: &ClusterTxnRows, shard| picture.get(shard).map(|shown| shown.marks.clone());
    // Changed marks mean that rows were forgotten meanwhile, which could hide a transaction.
    judgement.torn = snapshots.keys().any(|shard| marks(before, shard) != marks(snapshots, shard));
    // A transaction that committed before the first snapshot was opened is visible in all.
    let is_old = |xid: &Xid| {
        settled.contains(xid)
            || undone.contains(xid)
            || before.values().any(|shown| shown.decided.contains_key(xid))
    };
    let everywhere = |xid: &Xid, branches: &Branches| {
        let mut here = branches.iter().filter_map(|branch| snapshots.get(branch));
        here.all(|shown| shown.prepared.contains_key(xid))
    };
    for shown in snapshots.values() {
        for (xid, branches) in shown.decided.iter().filter(|(xid, _)| !is_old(xid)) {
            judgement.torn |= !everywhere(xid, branches);
        }
        for (xid, (anchor, branches)) in shown.prepared.iter().filter(|(xid, _)| !is_old(xid)) {
            judgement.torn |= !everywhere(xid, branches);
            match snapshots.get(anchor) {
                Some(at_anchor) if at_anchor.decided.contains_key(xid) => {}
                Some(_) => {
                    judgement.torn = true;
                    judgement.doubted.push((*xid, *anchor));
                }
                None => judgement.ask.push((*xid, *anchor)),
            }
        }
    }
    judgement.ask.sort_unstable();
    judgement.ask.dedup();
    judgement.doubted.sort_unstable();
    judgement.doubted.dedup();
    judgement
}

#[cfg(test)]
mod tests;
