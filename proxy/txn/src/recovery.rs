//! The resolver of one abandoned transaction: from a `branch` row older than [`SCAN_AGE`] to a
//! decision and compensation. No I/O. Any number of resolvers, and the coordinator, may run
//! concurrently: the primary key of `gtx` decides, and resolving a branch is idempotent.
//!
//! A resolver does not retry failures; the next scan finds whatever it left unfinished.

use crate::{
    outcome::{AbortResult, BranchResolution, Decision, DecisionRead},
    rules::{Rule, Rules},
    xid::Xid,
};
use shardline_model::id::ShardId;
use smallvec::SmallVec;

/// The age, on its server's clock, at which a PREPARED `branch` row is resolved. Correctness does
/// not depend on it: a slower commit is merely aborted.
pub const SCAN_AGE: std::time::Duration = std::time::Duration::from_secs(2);
/// Interval between scans of a shard.
pub const SCAN_PERIOD: std::time::Duration = std::time::Duration::from_millis(500);
/// Maximum number of transactions that one scan of a shard returns.
pub const SCAN_ROWS_MAX: usize = 256;
/// Maximum attempts per run to kill a connection that holds the decision uncommitted.
const KILLS_MAX: u8 = 3;

/// An in-doubt transaction, as its `branch` row describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InDoubtTxn {
    /// The transaction.
    pub xid: Xid,
    /// The shard that records the decision.
    pub anchor: ShardId,
    /// All branches of the transaction.
    pub branches: SmallVec<ShardId, 4>,
}

/// An instruction to the driver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Command {
    /// Send the abort packet to the anchor -> [`Event::Abort`].
    InsertAborted,
    /// Read the `gtx` row -> [`Event::Read`]. Issued only when the simulator disables a rule.
    ReadDecision,
    /// Kill `branch.anchor_thread`, which holds the `gtx` row uncommitted, if it uses the
    /// incarnation's account and is not waiting for a replica -> [`Event::Killed`].
    KillAnchor,
    /// Fence or compensate a branch -> [`Event::Settled`].
    ResolveBranch(ShardId),
    /// The resolver is finished.
    Finish(Resolution),
}

/// An input to the resolver, usually the result of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// The first event, delivered once.
    Begin,
    /// The result of [`Command::InsertAborted`].
    Abort(AbortResult),
    /// The result of [`Command::ReadDecision`]; `None` if the anchor did not respond.
    Read(Option<DecisionRead>),
    /// The connection was killed, or could not be killed.
    Killed,
    /// The result of [`Command::Settle`].
    BranchResolved(ShardId, BranchResolution),
}

/// The result of a resolver run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resolution {
    /// Committed; its lock rows and branch rows may be forgotten.
    Committed,
    /// Aborted, with every branch resolved.
    Aborted,
    /// Aborted, and this branch cannot be compensated: raise an alarm. The others were attempted.
    Stuck(ShardId),
    /// The transaction finished and was forgotten meanwhile; the scanned row is gone.
    Forgotten,
    /// A shard did not respond; the next scan retries.
    Later,
}

/// The commands of one step.
pub type Commands = SmallVec<Command, 4>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Idle,
    Asking { kills: u8 },
    Settling,
    Done,
}

/// The state machine that resolves one in-doubt transaction.
#[derive(Debug)]
pub struct Resolver {
    seen: InDoubtTxn,
    phase: Phase,
    settled: SmallVec<(ShardId, BranchResolution), 4>,
    rules: Rules,
}

impl Resolver {
    /// Creates a resolver that waits for [`Event::Begin`].
    pub fn new(seen: InDoubtTxn, rules: Rules) -> Self {
        Self { seen, phase: Phase::Idle, settled: SmallVec::new(), rules }
    }

    /// The transaction that is being resolved.
    pub fn seen(&self) -> &InDoubtTxn {
        &self.seen
    }

    /// Handles one event. An event that arrives too late is ignored.
    pub fn step(&mut self, event: Event) -> Commands {
        match (self.phase, event) {
            (Phase::Idle, Event::Begin) => {
                self.phase = Phase::Asking { kills: 0 };
                if self.rules.keeps(Rule::AbsenceDecidesNothing) {
                    SmallVec::from([Command::InsertAborted])
                } else {
                    SmallVec::from([Command::ReadDecision])
                }
            }
            (Phase::Asking { kills }, Event::Abort(answer)) => self.answered(kills, answer),
            (Phase::Asking { .. }, Event::Read(reading)) => match reading {
                Some(DecisionRead::Row(Decision::Committed)) => self.finish(Resolution::Committed),
                Some(DecisionRead::Row(Decision::Aborted) | DecisionRead::Absent { .. }) => {
                    self.resolve_branches()
                }
                None => self.finish(Resolution::Later),
            },
            (Phase::Asking { .. }, Event::Killed) => SmallVec::from([Command::InsertAborted]),
            (Phase::Settling, Event::BranchResolved(shard, settlement)) => {
                self.settled.push((shard, settlement));
                self.end_when_settled()
            }
            (
                Phase::Idle | Phase::Asking { .. } | Phase::Settling | Phase::Done,
                Event::Begin
                | Event::Abort(_)
                | Event::Read(_)
                | Event::Killed
                | Event::BranchResolved(..),
            ) => Commands::new(),
        }
    }

    fn answered(&mut self, kills: u8, answer: AbortResult) -> Commands {
        match answer {
            AbortResult::Inserted | AbortResult::Found(Decision::Aborted) => {
                self.resolve_branches()
            }
            AbortResult::Found(Decision::Committed) => self.finish(Resolution::Committed),
            AbortResult::Forgotten => self.finish(Resolution::Forgotten),
            AbortResult::Waiting if kills < KILLS_MAX => {
                self.phase = Phase::Asking { kills: kills + 1 };
                SmallVec::from([Command::KillAnchor])
            }
            AbortResult::Waiting | AbortResult::Unreachable => self.finish(Resolution::Later),
        }
    }

    /// Resolves all branches, including those without a row: their prepare may still be in flight,
    /// and the fence row blocks it.
    fn resolve_branches(&mut self) -> Commands {
        self.phase = Phase::Settling;
        self.seen.branches.iter().map(|shard| Command::ResolveBranch(*shard)).collect()
    }

    fn end_when_settled(&mut self) -> Commands {
        let answered = |shard: &ShardId| self.settled.iter().any(|(known, _)| known == shard);
        if !self.seen.branches.iter().all(answered) {
            return Commands::new();
        }
        let with = |wanted| self.settled.iter().find(|(_, settlement)| *settlement == wanted);
        let resolution = match (with(BranchResolution::Stuck), with(BranchResolution::Failed)) {
            (Some((shard, _)), _) => Resolution::Stuck(*shard),
            (None, Some(_)) => Resolution::Later,
            (None, None) => Resolution::Aborted,
        };
        self.finish(resolution)
    }

    fn finish(&mut self, resolution: Resolution) -> Commands {
        self.phase = Phase::Done;
        SmallVec::from([Command::Finish(resolution)])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shardline_model::id::Incarnation;

    fn resolver() -> Resolver {
        let xid = Xid { incarnation: Incarnation(1), counter: 1 };
        let branches = SmallVec::from([ShardId(2), ShardId(3)]);
        let mut resolver =
            Resolver::new(InDoubtTxn { xid, anchor: ShardId(1), branches }, Rules::default());
        assert_eq!(resolver.step(Event::Begin)[..], [Command::InsertAborted]);
        resolver
    }

    #[test]
    fn an_aborted_one_is_settled_on_every_branch() {
        for answer in [AbortResult::Inserted, AbortResult::Found(Decision::Aborted)] {
            let mut resolver = resolver();
            let settle = [Command::ResolveBranch(ShardId(2)), Command::ResolveBranch(ShardId(3))];
            assert_eq!(resolver.step(Event::Abort(answer))[..], settle);
            assert!(
                resolver.step(Event::BranchResolved(ShardId(3), BranchResolution::Done)).is_empty()
            );
            let end = resolver.step(Event::BranchResolved(ShardId(2), BranchResolution::Done));
            assert_eq!(end[..], [Command::Finish(Resolution::Aborted)]);
        }
    }

    #[test]
    fn what_cannot_be_finished_says_so() {
        let cases = [
            (BranchResolution::Failed, BranchResolution::Done, Resolution::Later),
            (BranchResolution::Failed, BranchResolution::Stuck, Resolution::Stuck(ShardId(3))),
        ];
        for (second, third, expected) in cases {
            let mut resolver = resolver();
            resolver.step(Event::Abort(AbortResult::Inserted));
            resolver.step(Event::BranchResolved(ShardId(2), second));
            let end = resolver.step(Event::BranchResolved(ShardId(3), third));
            assert_eq!(end[..], [Command::Finish(expected)]);
        }
    }

    #[test]
    fn the_row_decides_and_a_waiting_one_is_killed_so_often() {
        let ends = [
            (AbortResult::Found(Decision::Committed), Resolution::Committed),
            (AbortResult::Forgotten, Resolution::Forgotten),
            (AbortResult::Unreachable, Resolution::Later),
        ];
        for (answer, resolution) in ends {
            let end = resolver().step(Event::Abort(answer));
            assert_eq!(end[..], [Command::Finish(resolution)]);
        }
        let mut resolver = resolver();
        for _ in 0..KILLS_MAX {
            assert_eq!(
                resolver.step(Event::Abort(AbortResult::Waiting))[..],
                [Command::KillAnchor]
            );
            assert_eq!(resolver.step(Event::Killed)[..], [Command::InsertAborted]);
        }
        let end = resolver.step(Event::Abort(AbortResult::Waiting));
        assert_eq!(end[..], [Command::Finish(Resolution::Later)]);
    }
}
