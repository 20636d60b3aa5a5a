//! The ground truth of a run, which no simulated component can see. It records every local commit
//! and client response, and invariants are checked against it.

use crate::engine::Engine;
use shardline_model::id::{Incarnation, ShardId};
use shardline_txn::{
    outcome::{Decision, Outcome},
    recovery::InDoubtTxn,
    xid::Xid,
};
use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

pub(crate) type Account = u32;

/// The numbered invariants; 0 is conservation of money.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Invariant {
    MoneyIsConstant,
    DecisionIsFinal,
    CommittedEverywhere,
    UndecidedIsLocked,
    LockedIsUntouched,
    UndoIsAtomic,
    NothingStaysUndecided,
    AnswersAreTrue,
    TombstoneOutlives,
}

#[derive(Clone, Debug)]
pub(crate) struct Violation {
    pub invariant: Invariant,
    pub text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BranchTruth {
    Applied,
    Undone,
}

#[derive(Default)]
pub(crate) struct Truth {
    pub decisions: BTreeMap<Xid, Decision>,
    pub branches: BTreeMap<(Xid, ShardId), BranchTruth>,
    pub participants: BTreeMap<Xid, InDoubtTxn>,
    /// Balance changes of each distributed transaction.
    pub changes: BTreeMap<Xid, Vec<(Account, i64)>>,
    /// Net balance changes by single-shard transactions.
    pub local: BTreeMap<Account, i64>,
    pub answers: Vec<(Xid, Outcome)>,
    /// The shards on which each incarnation is fenced.
    pub fenced: BTreeSet<(Incarnation, ShardId)>,
    pub violations: Vec<Violation>,
    pub counts: Counts,
}

/// Event counts, used to check that runs exercise the protocol.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counts {
    pub committed: u64,
    pub aborted: u64,
    pub unknown: u64,
    pub local: u64,
    pub undone: u64,
    pub fenced: u64,
    pub swept: u64,
    pub forgotten: u64,
    pub refused_late: u64,
}

#[derive(Clone)]
pub(crate) struct Oracle {
    engine: Engine,
    truth: Rc<RefCell<Truth>>,
}

impl Oracle {
    pub(crate) fn new(engine: &Engine) -> Self {
        Self { engine: engine.clone(), truth: Rc::default() }
    }

    pub(crate) fn truth<T>(&self, ask: impl FnOnce(&mut Truth) -> T) -> T {
        ask(&mut self.truth.borrow_mut())
    }

    /// Records an invariant violation and ends the run.
    pub(crate) fn violated(&self, invariant: Invariant, text: String) {
        self.engine.log(|| format!("VIOLATION {invariant:?}: {text}"));
        self.truth(|truth| truth.violations.push(Violation { invariant, text }));
        self.engine.halt();
    }

    pub(crate) fn check(&self, invariant: Invariant, holds: bool, text: impl FnOnce() -> String) {
        if !holds {
            self.violated(invariant, text());
        }
    }

    pub(crate) fn decision(&self, xid: Xid) -> Option<Decision> {
        self.truth(|truth| truth.decisions.get(&xid).copied())
    }

    pub(crate) fn branch(&self, xid: Xid, shard: ShardId) -> Option<BranchTruth> {
        self.truth(|truth| truth.branches.get(&(xid, shard)).copied())
    }

    pub(crate) fn answered(&self, xid: Xid, outcome: Outcome) {
        self.engine.log(|| format!("answer {xid} {outcome:?}"));
        crate::invariants::answers::at_answer(self, xid, outcome);
        self.truth(|truth| {
            truth.answers.push((xid, outcome));
            match outcome {
                Outcome::Committed => truth.counts.committed += 1,
                Outcome::Aborted(_) => truth.counts.aborted += 1,
                Outcome::Unknown => truth.counts.unknown += 1,
            }
        });
    }
}
