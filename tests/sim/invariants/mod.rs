//! The commit protocol's invariants. Each module has the check made at each local commit or at the
//! end, a test that it holds for all seeds, and tests that it catches injected bugs.

pub(crate) mod answers;
pub(crate) mod committed_everywhere;
pub(crate) mod decision_is_final;
pub(crate) mod in_doubt;
pub(crate) mod in_doubt_is_locked;
pub(crate) mod locked_is_untouched;
pub(crate) mod money;
pub(crate) mod strict;
pub(crate) mod tombstones;
pub(crate) mod undo_is_atomic;

use crate::{
    network::Network,
    oracle::{BranchTruth, Oracle, Truth},
    server::{Change, Server},
};
use shardline_model::id::Incarnation;
use shardline_txn::xid::Xid;

/// Returns the distributed transaction that a local commit belongs to, if any.
pub(crate) fn owner(changes: &[Change]) -> Option<Xid> {
    changes.iter().find_map(|change| match change {
        Change::Gtx(names, _) => Some(names.xid),
        Change::Branch(xid, _) => Some(*xid),
        _ => None,
    })
}

/// Checks invariants just before a server makes `changes` durable and visible.
pub(crate) fn before_commit(server: &Server, account: Option<Incarnation>, changes: &[Change]) {
    // Without an account of an incarnation it came around the proxies.
    if account.is_some() {
        locked_is_untouched::before_commit(server, changes);
    }
    committed_everywhere::before_commit(server, changes);
    decision_is_final::before_commit(server, changes);
    undo_is_atomic::before_commit(server, changes);
    tombstones::before_commit(server, changes);
    server.oracle.truth(|truth| record(truth, server, changes));
}

/// Checks invariants just after a local commit.
pub(crate) fn after_commit(server: &Server, _changes: &[Change]) {
    in_doubt_is_locked::after_commit(server);
}

/// Checks invariants at the end of the run, when nothing is in progress.
pub(crate) fn at_the_end(network: &Network, oracle: &Oracle) {
    in_doubt::at_the_end(network, oracle);
    answers::at_the_end(network, oracle);
    money::at_the_end(network, oracle);
}

fn record(truth: &mut Truth, server: &Server, changes: &[Change]) {
    let owner = owner(changes);
    for change in changes {
        match change {
            Change::Row { account, before, after } => match owner {
                Some(xid) => truth.changes.entry(xid).or_default().push((*account, after - before)),
                None => *truth.local.entry(*account).or_default() += after - before,
            },
            Change::Gtx(names, decision) => {
                truth.decisions.entry(names.xid).or_insert(*decision);
            }
            Change::Branch(xid, row) if row.prepared => {
                truth.branches.insert((*xid, server.id), BranchTruth::Applied);
            }
            Change::DropBranch(xid) => {
                let undone = changes.iter().any(|change| matches!(change, Change::Undo { .. }));
                if undone {
                    truth.branches.insert((*xid, server.id), BranchTruth::Undone);
                    truth.counts.undone += 1;
                }
            }
            Change::Dead(incarnation) => {
                truth.fenced.insert((*incarnation, server.id));
            }
            Change::ForgetGtx(_) => truth.counts.forgotten += 1,
            Change::Branch(..)
            | Change::Undo { .. }
            | Change::Lock(..)
            | Change::DropLock(_)
            | Change::Below(..) => {}
        }
    }
}
