//! The coordinator of one distributed commit, from the client's COMMIT to the response. No I/O: the
//! driver executes its commands on the shards and reports the results.
//!
//! ```text
//! Preparing --all prepared, no lock conflict--> Deciding --OK--> committed
//!     | ^-------lock conflict on the anchor-------|  |  \--no reply---> Asking --COMMITTED--> committed
//!     | any failure                                  | refused            | ABORTED, or inserted it
//!     v                                              v                    v
//!  Aborting ------------ABORTED is on the anchor---------------------> Settling --> aborted
//! ```
//!
//! A participant's lock check runs in its own packet if that can see the latest commits. Otherwise
//! it runs on a control connection; for a branch, before the branch prepares.

mod lock_poll;

pub use lock_poll::lock_poll_pause;

use crate::{
    commit::{
        Alarm, BranchFate, Command, Commands, CommitEnding, DecideFailure, Event, HolderState,
        Participants,
    },
    outcome::{AbortReason, AbortResult, BranchResolution, Decision, Outcome},
    rules::{Rule, Rules},
    xid::Xid,
};
use lock_poll::next_lock_poll;
use shardline_model::id::ShardId;
use smallvec::SmallVec;
use std::time::{Duration, Instant};

/// Timeout for all branches to prepare.
pub const PREPARE_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for the decide packet, after which the anchor is queried on another connection.
pub const DECIDE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a branch waits for another transaction's lock on one of its keys.
pub const LOCK_TIMEOUT: Duration = Duration::from_millis(500);
/// How long to query for the decision before reporting an unknown outcome to the client.
pub const UNKNOWN_AFTER: Duration = Duration::from_secs(5);
/// How long the response to the client waits for an aborted transaction to be compensated.
pub const RESOLVE_TIMEOUT: Duration = Duration::from_secs(1);
/// Delay before a retry.
pub const RETRY_PAUSE: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BranchState {
    Preparing,
    /// Waiting for another transaction's lock, with the next retry time and the deadline.
    Locked {
        again: Option<Instant>,
        until: Instant,
    },
    Prepared,
    Uncommitted,
    Unknown,
    Settling,
    Settled,
    Unsettled,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReaderState {
    Ending,
    Ended,
}

/// The lock check of the anchor or a read-only participant: running or awaiting its retry at
/// `again`, with the deadline `until`; or passed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CheckState {
    Looking { again: Option<Instant>, until: Instant },
    Free,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    Idle,
    Preparing {
        until: Instant,
    },
    Deciding {
        until: Instant,
    },
    /// The transaction is certain to abort; ABORTED is being recorded on the anchor.
    Aborting {
        why: AbortReason,
        until: Instant,
        again: Option<Instant>,
    },
    /// The decide packet was sent, but its result is unknown.
    Asking {
        until: Instant,
        again: Option<Instant>,
    },
    /// ABORTED is durable.
    Settling {
        why: AbortReason,
        until: Instant,
    },
    Done,
}

/// The state machine of one distributed commit.
#[derive(Debug)]
pub struct Coordinator {
    xid: Xid,
    anchor: ShardId,
    branches: SmallVec<(ShardId, BranchState), 4>,
    readers: SmallVec<(ShardId, ReaderState), 4>,
    pub(crate) checks: SmallVec<(ShardId, CheckState), 4>,
    phase: Phase,
    rules: Rules,
}

impl Coordinator {
    /// Creates a coordinator that waits for [`Event::Begin`].
    ///
    /// # Panics
    /// If there is no branch, or a shard takes part twice.
    pub fn new(xid: Xid, participants: Participants, rules: Rules) -> Self {
        let Participants { anchor, branches, readers, checks } = participants;
        assert!(!branches.is_empty(), "one written shard needs no coordinator");
        let mut all: Vec<_> = branches.iter().chain(&readers).chain([&anchor]).collect();
        all.sort_unstable();
        assert!(all.windows(2).all(|pair| pair[0] != pair[1]), "a shard takes part twice");
        Self {
            xid,
            anchor,
            branches: branches.into_iter().map(|shard| (shard, BranchState::Preparing)).collect(),
            readers: readers.into_iter().map(|shard| (shard, ReaderState::Ending)).collect(),
            checks: checks.into_iter().map(|shard| (shard, CheckState::Free)).collect(),
            phase: Phase::Idle,
            rules,
        }
    }

    /// The transaction's id.
    pub fn xid(&self) -> Xid {
        self.xid
    }

    /// Whether [`Command::Finish`] was issued.
    pub fn is_done(&self) -> bool {
        self.phase == Phase::Done
    }

    /// Handles one event. Never fails; an event that arrives too late is ignored.
    pub fn step(&mut self, now: Instant, event: Event) -> Commands {
        match event {
            Event::Begin => self.begin(now),
            Event::Checked(shard, holders) => self.checked(now, shard, holders),
            Event::Prepared(shard) => {
                self.turn(shard, BranchState::Preparing, BranchState::Prepared);
                self.decide_if_ready(now)
            }
            Event::PrepareFailed(shard, fate) => self.prepare_failed(now, shard, fate),
            Event::PrepareLocked(shard) => self.prepare_locked(now, shard),
            Event::HoldersAsked(shard, holders) => self.holders_asked(now, shard, holders),
            Event::ReaderEnded(shard, true) => self.reader_ended(now, shard),
            Event::ReaderEnded(shard, false) => self.reader_lost(now, shard),
            Event::Decided => self.decided(),
            Event::DecideLocked => self.decide_locked(now),
            Event::DecideFailed(failure) => self.decide_failed(now, failure),
            Event::Abort(answer) => self.abort_answered(now, answer),
            Event::Killed if self.is_asking() => Commands::from([Command::InsertAborted]),
            Event::Killed => Commands::new(),
            Event::BranchResolved(shard, settlement) => self.settled(shard, settlement),
            Event::Time => self.time(now),
            Event::Fenced => self.fenced(),
        }
    }

    fn begin(&mut self, now: Instant) -> Commands {
        if self.phase != Phase::Idle {
            return Commands::new();
        }
        let until = now + PREPARE_TIMEOUT;
        self.phase = Phase::Preparing { until };
        let mut commands = Commands::from([Command::WakeAt(until)]);
        let patience = now + LOCK_TIMEOUT;
        let asked: SmallVec<ShardId, 4> = self.checks.iter().map(|(shard, _)| *shard).collect();
        for (shard, state) in &mut self.branches {
            if asked.contains(shard) {
                *state = BranchState::Locked { again: None, until: patience };
                commands.push(Command::AskHolders(*shard));
            } else {
                commands.push(Command::Prepare(*shard));
            }
        }
        let branches = &self.branches;
        self.checks.retain(|(shard, _)| branches.iter().all(|(branch, _)| branch != shard));
        for (shard, state) in &mut self.checks {
            *state = CheckState::Looking { again: None, until: patience };
            commands.push(Command::Check(*shard));
        }
        let unchecked = self.readers.iter().filter(|(shard, _)| !asked.contains(shard));
        commands.extend(unchecked.map(|(shard, _)| Command::EndReader(*shard)));
        commands
    }

    /// Handles a check result. The row locks are still held, so keys found free stay free.
    fn checked(&mut self, now: Instant, shard: ShardId, holders: HolderState) -> Commands {
        let Phase::Preparing { .. } = self.phase else { return Commands::new() };
        let Some((_, state)) = self.checks.iter_mut().find(|(checked, _)| *checked == shard) else {
            return Commands::new();
        };
        let CheckState::Looking { again, until } = state else { return Commands::new() };
        match holders {
            HolderState::Free => {
                *state = CheckState::Free;
                let mut commands = Commands::new();
                if self.readers.iter().any(|(reader, _)| *reader == shard) {
                    commands.push(Command::EndReader(shard));
                }
                commands.extend(self.decide_if_ready(now));
                commands
            }
            HolderState::Held if now >= *until => self.abort(now, AbortReason::Locked(shard)),
            HolderState::Held => {
                *again = Some(next_lock_poll(now, *until));
                self.wake()
            }
        }
    }

    /// Repeats the lock checks that are due.
    fn look_again(&mut self, now: Instant) -> Commands {
        let mut commands = Commands::new();
        let due = |again: &mut Option<Instant>| again.take_if(|again| now >= *again).is_some();
        for (shard, state) in &mut self.branches {
            if let BranchState::Locked { again, .. } = state
                && due(again)
            {
                commands.push(Command::AskHolders(*shard));
            }
        }
        for (shard, state) in &mut self.checks {
            if let CheckState::Looking { again, .. } = state
                && due(again)
            {
                commands.push(Command::Check(*shard));
            }
        }
        commands.extend(self.wake());
        commands
    }

    fn roll_all_back(&self) -> Commands {
        let branches = self.branches.iter().map(|(shard, _)| *shard);
        let readers = self.readers.iter().map(|(shard, _)| *shard);
        let all = [self.anchor].into_iter().chain(branches).chain(readers);
        all.map(Command::Rollback).collect()
    }

    fn reader_ended(&mut self, now: Instant, shard: ShardId) -> Commands {
        for (reader, state) in &mut self.readers {
            if *reader == shard {
                *state = ReaderState::Ended;
            }
        }
        self.decide_if_ready(now)
    }

    fn reader_lost(&mut self, now: Instant, shard: ShardId) -> Commands {
        match self.phase {
            Phase::Preparing { .. } => self.abort(now, AbortReason::Lost(shard)),
            Phase::Idle
            | Phase::Deciding { .. }
            | Phase::Aborting { .. }
            | Phase::Asking { .. }
            | Phase::Settling { .. }
            | Phase::Done => Commands::new(),
        }
    }

    fn decide_if_ready(&mut self, now: Instant) -> Commands {
        let Phase::Preparing { .. } = self.phase else { return Commands::new() };
        let prepared = |state: &BranchState| *state == BranchState::Prepared;
        let branches = match self.rules.keeps(Rule::DecideAfterAllPrepared) {
            true => self.branches.iter().all(|(_, state)| prepared(state)),
            false => self.branches.iter().any(|(_, state)| prepared(state)),
        };
        let readers = self.readers.iter().all(|(_, state)| *state == ReaderState::Ended);
        let checks = self.checks.iter().all(|(_, state)| *state == CheckState::Free);
        if !(branches && readers && checks) {
            return Commands::new();
        }
        let until = now + DECIDE_TIMEOUT;
        self.phase = Phase::Deciding { until };
        Commands::from([Command::WakeAt(until), Command::Decide])
    }

    fn prepare_failed(&mut self, now: Instant, shard: ShardId, fate: BranchFate) -> Commands {
        let (state, why) = match fate {
            BranchFate::Uncommitted => (BranchState::Uncommitted, AbortReason::Refused(shard)),
            BranchFate::Unknown => (BranchState::Unknown, AbortReason::Lost(shard)),
        };
        match self.phase {
            Phase::Preparing { .. } => {
                self.turn(shard, BranchState::Preparing, state);
                self.abort(now, why)
            }
            // The branch's connection still has its local transaction open.
            Phase::Deciding { .. }
            | Phase::Aborting { .. }
            | Phase::Asking { .. }
            | Phase::Settling { .. } => {
                self.turn(shard, BranchState::Preparing, state);
                Commands::from([Command::Rollback(shard)])
            }
            Phase::Idle | Phase::Done => Commands::new(),
        }
    }

    fn prepare_locked(&mut self, now: Instant, shard: ShardId) -> Commands {
        let Phase::Preparing { until } = self.phase else {
            return self.prepare_failed(now, shard, BranchFate::Uncommitted);
        };
        let until = until.min(now + LOCK_TIMEOUT);
        self.turn(shard, BranchState::Preparing, BranchState::Locked { again: None, until });
        Commands::from([Command::AskHolders(shard)])
    }

    fn holders_asked(&mut self, now: Instant, shard: ShardId, holders: HolderState) -> Commands {
        let Phase::Preparing { .. } = self.phase else { return Commands::new() };
        let Some((_, state)) = self.branches.iter_mut().find(|(branch, _)| *branch == shard) else {
            return Commands::new();
        };
        let BranchState::Locked { until, .. } = *state else { return Commands::new() };
        match holders {
            HolderState::Free => {
                // Another holder may come first; drop `until` and rely on the phase's deadline.
                *state = BranchState::Preparing;
                Commands::from([Command::Prepare(shard)])
            }
            HolderState::Held if now >= until => {
                *state = BranchState::Uncommitted;
                self.abort(now, AbortReason::Locked(shard))
            }
            HolderState::Held => {
                *state = BranchState::Locked { again: Some(next_lock_poll(now, until)), until };
                self.wake()
            }
        }
    }

    /// Aborts. The outcome is certain: only this coordinator can decide COMMITTED, and it has
    /// either not tried or definitely failed.
    fn abort(&mut self, now: Instant, why: AbortReason) -> Commands {
        let mut commands = Commands::new();
        commands.push(Command::Rollback(self.anchor));
        for (shard, state) in &mut self.branches {
            if let BranchState::Locked { .. } = state {
                *state = BranchState::Uncommitted;
            }
            if *state == BranchState::Uncommitted {
                commands.push(Command::Rollback(*shard));
            }
        }
        let readers = self.readers.iter().filter(|(_, state)| *state == ReaderState::Ending);
        commands.extend(readers.map(|(shard, _)| Command::Rollback(*shard)));
        if self.branches.iter().all(|(_, state)| *state == BranchState::Uncommitted) {
            self.phase = Phase::Done;
            commands.push(Command::Answer(Outcome::Aborted(why)));
            commands.push(Command::Finish(CommitEnding::NeverPrepared));
            return commands;
        }
        let until = now + RESOLVE_TIMEOUT;
        self.phase = Phase::Aborting { why, until, again: None };
        commands.push(Command::WakeAt(until));
        commands.push(Command::InsertAborted);
        commands
    }

    fn decided(&mut self) -> Commands {
        match self.phase {
            Phase::Deciding { .. } | Phase::Asking { .. } => self.committed(),
            Phase::Idle
            | Phase::Preparing { .. }
            | Phase::Aborting { .. }
            | Phase::Settling { .. }
            | Phase::Done => Commands::new(),
        }
    }

    fn committed(&mut self) -> Commands {
        self.finish(Outcome::Committed, CommitEnding::Committed)
    }

    /// Handles a lock conflict in the decide packet by polling on a control connection.
    fn decide_locked(&mut self, now: Instant) -> Commands {
        let Phase::Deciding { .. } = self.phase else { return Commands::new() };
        let until = now + PREPARE_TIMEOUT;
        self.phase = Phase::Preparing { until };
        let looking = CheckState::Looking { again: None, until: now + LOCK_TIMEOUT };
        self.checks.retain(|(shard, _)| *shard != self.anchor);
        self.checks.push((self.anchor, looking));
        Commands::from([Command::WakeAt(until), Command::Check(self.anchor)])
    }

    fn decide_failed(&mut self, now: Instant, failure: DecideFailure) -> Commands {
        let Phase::Deciding { .. } = self.phase else { return Commands::new() };
        match failure {
            DecideFailure::Uncommitted => self.abort(now, AbortReason::Overruled),
            DecideFailure::Unknown => self.ask(now),
        }
    }

    /// The decision may be on the anchor or still in flight. Inserting ABORTED reveals a recorded
    /// decision and blocks a late one, because the primary key of `gtx` admits only one row.
    fn ask(&mut self, now: Instant) -> Commands {
        let close = Command::Rollback(self.anchor);
        if !self.rules.keeps(Rule::LostDecisionIsUnknown) {
            let mut commands = self.hand_over(Outcome::Aborted(AbortReason::Lost(self.anchor)));
            commands.insert(0, close);
            return commands;
        }
        let until = now + UNKNOWN_AFTER;
        self.phase = Phase::Asking { until, again: None };
        Commands::from([close, Command::WakeAt(until), Command::InsertAborted])
    }

    fn abort_answered(&mut self, now: Instant, answer: AbortResult) -> Commands {
        match self.phase {
            Phase::Aborting { why, until, .. } => match answer {
                AbortResult::Inserted | AbortResult::Found(Decision::Aborted) => {
                    self.settle(now, why)
                }
                // A dead incarnation's rows are swept when no branch is left.
                AbortResult::Forgotten => self.finish(Outcome::Aborted(why), CommitEnding::Aborted),
                AbortResult::Found(Decision::Committed) => {
                    let mut commands = self.hand_over(Outcome::Unknown);
                    commands.insert(0, Command::Alarm(Alarm::CommittedByAnother));
                    commands
                }
                AbortResult::Waiting | AbortResult::Unreachable => {
                    self.phase = Phase::Aborting { why, until, again: Some(now + RETRY_PAUSE) };
                    self.wake()
                }
            },
            Phase::Asking { until, .. } => match answer {
                AbortResult::Inserted | AbortResult::Found(Decision::Aborted) => {
                    self.settle(now, AbortReason::Lost(self.anchor))
                }
                AbortResult::Found(Decision::Committed) => self.committed(),
                AbortResult::Forgotten => self.hand_over(Outcome::Unknown),
                AbortResult::Waiting => Commands::from([Command::KillAnchor]),
                AbortResult::Unreachable => {
                    self.phase = Phase::Asking { until, again: Some(now + RETRY_PAUSE) };
                    self.wake()
                }
            },
            Phase::Idle
            | Phase::Preparing { .. }
            | Phase::Deciding { .. }
            | Phase::Settling { .. }
            | Phase::Done => Commands::new(),
        }
    }

    fn is_asking(&self) -> bool {
        matches!(self.phase, Phase::Asking { .. })
    }

    /// Once ABORTED is durable, resolves every branch that is not certainly uncommitted: it is
    /// compensated, or fenced so that it cannot commit later.
    fn settle(&mut self, now: Instant, why: AbortReason) -> Commands {
        let until = now + RESOLVE_TIMEOUT;
        self.phase = Phase::Settling { why, until };
        let mut commands = Commands::from([Command::WakeAt(until)]);
        for (shard, state) in &mut self.branches {
            if *state != BranchState::Uncommitted {
                *state = BranchState::Settling;
                commands.push(Command::ResolveBranch(*shard));
            }
        }
        commands.extend(self.end_when_settled());
        commands
    }

    fn settled(&mut self, shard: ShardId, settlement: BranchResolution) -> Commands {
        let Phase::Settling { .. } = self.phase else { return Commands::new() };
        let mut commands = Commands::new();
        let state = match settlement {
            BranchResolution::Done => BranchState::Settled,
            BranchResolution::Failed => BranchState::Unsettled,
            BranchResolution::Stuck => {
                commands.push(Command::Alarm(Alarm::Stuck(shard)));
                BranchState::Unsettled
            }
        };
        self.turn(shard, BranchState::Settling, state);
        commands.extend(self.end_when_settled());
        commands
    }

    fn end_when_settled(&mut self) -> Commands {
        let Phase::Settling { why, .. } = self.phase else { return Commands::new() };
        let any = |wanted| self.branches.iter().any(|(_, state)| *state == wanted);
        if any(BranchState::Settling) {
            return Commands::new();
        }
        let unsettled = any(BranchState::Unsettled);
        let ending = if unsettled { CommitEnding::HandedOver } else { CommitEnding::Aborted };
        self.finish(Outcome::Aborted(why), ending)
    }

    fn time(&mut self, now: Instant) -> Commands {
        match self.phase {
            Phase::Preparing { until } if now >= until => self.abort(now, AbortReason::Slow),
            Phase::Preparing { .. } => self.look_again(now),
            Phase::Deciding { until } if now >= until => self.ask(now),
            // The outcome is certain, so the client need not wait for the anchor.
            Phase::Aborting { why, until, .. } if now >= until => {
                self.hand_over(Outcome::Aborted(why))
            }
            Phase::Aborting { why, until, again: Some(again) } if now >= again => {
                self.phase = Phase::Aborting { why, until, again: None };
                Commands::from([Command::WakeAt(until), Command::InsertAborted])
            }
            Phase::Asking { until, .. } if now >= until => self.hand_over(Outcome::Unknown),
            Phase::Asking { until, again: Some(again) } if now >= again => {
                self.phase = Phase::Asking { until, again: None };
                Commands::from([Command::WakeAt(until), Command::InsertAborted])
            }
            Phase::Settling { why, until } if now >= until => self.hand_over(Outcome::Aborted(why)),
            Phase::Deciding { .. }
            | Phase::Aborting { .. }
            | Phase::Asking { .. }
            | Phase::Settling { .. } => self.wake(),
            Phase::Idle | Phase::Done => Commands::new(),
        }
    }

    fn fenced(&mut self) -> Commands {
        match self.phase {
            Phase::Idle | Phase::Preparing { .. } => {
                let mut commands = self.roll_all_back();
                commands.extend(self.hand_over(Outcome::Aborted(AbortReason::Fenced)));
                commands
            }
            Phase::Aborting { why, .. } | Phase::Settling { why, .. } => {
                self.hand_over(Outcome::Aborted(why))
            }
            Phase::Deciding { .. } | Phase::Asking { .. } => self.hand_over(Outcome::Unknown),
            Phase::Done => Commands::new(),
        }
    }

    fn hand_over(&mut self, outcome: Outcome) -> Commands {
        self.finish(outcome, CommitEnding::HandedOver)
    }

    fn finish(&mut self, outcome: Outcome, ending: CommitEnding) -> Commands {
        self.phase = Phase::Done;
        Commands::from([Command::Answer(outcome), Command::Finish(ending)])
    }

    pub(crate) fn turn(&mut self, shard: ShardId, from: BranchState, to: BranchState) {
        for (branch, state) in &mut self.branches {
            if *branch == shard && *state == from {
                *state = to;
            }
        }
    }

    /// Requests a wake-up at the next deadline or retry time.
    fn wake(&self) -> Commands {
        let at = match self.phase {
            Phase::Preparing { until } => {
                let again = self.branches.iter().filter_map(|(_, state)| match state {
                    BranchState::Locked { again, .. } => *again,
                    BranchState::Preparing
                    | BranchState::Prepared
                    | BranchState::Uncommitted
                    | BranchState::Unknown
                    | BranchState::Settling
                    | BranchState::Settled
                    | BranchState::Unsettled => None,
                });
                let looking = self.checks.iter().filter_map(|(_, state)| match state {
                    CheckState::Looking { again, .. } => *again,
                    CheckState::Free => None,
                });
                again.chain(looking).chain([until]).min()
            }
            Phase::Deciding { until } | Phase::Settling { until, .. } => Some(until),
            Phase::Aborting { until, again, .. } | Phase::Asking { until, again } => {
                Some(again.map_or(until, |again| again.min(until)))
            }
            Phase::Idle | Phase::Done => None,
        };
        at.map(Command::WakeAt).into_iter().collect()
    }
}

#[cfg(test)]
mod tests;
