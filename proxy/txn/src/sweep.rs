//! The sweep of a dead incarnation: deletes its tombstones (ABORTED `gtx` rows), committed `gtx`
//! rows and fence rows. No I/O. One attempt; retry later if it ends with [`SweepResult::NotYet`].
//!
//! A tombstone blocks a late decision, so it is deleted only after the incarnation is fenced on
//! *every* shard, when none of its packets can still arrive. No new `branch` row can appear then
//! either, so one count of zero on each shard is final. The watermark is raised to its maximum
//! together with the deletes, which rejects any resolver that is still paused.

use crate::{
    outcome::ALL,
    rules::{Rule, Rules},
};
use shardline_model::id::{Incarnation, ShardId};
use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

/// How long the outcomes of a fenced incarnation's transactions can still be queried.
pub const OUTCOMES_KEPT: Duration = Duration::from_secs(24 * 3_600);

/// An instruction to the driver. Each step yields one event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Command {
    /// Count the incarnation's `branch` rows in the state PREPARED -> [`Event::Branches`].
    CountBranches(ShardId),
    /// Set the watermark to `below`, delete the incarnation's `gtx` rows and its fence
    /// rows, in one local transaction -> [`Event::Swept`].
    Sweep {
        /// The shard to sweep.
        shard: ShardId,
        /// The new watermark; always [`ALL`].
        below: u64,
    },
    /// This attempt is finished.
    Finish(SweepResult),
}

/// An input to the sweep, usually the result of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// The first event, delivered once.
    Begin,
    /// This many branches are unresolved on this shard.
    Branches(ShardId, u64),
    /// This shard was swept.
    Swept(ShardId),
    /// A command failed on this shard.
    Failed(ShardId),
}

/// The result of a sweep attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SweepResult {
    /// Only the incarnation's `incarnation` rows and watermarks remain.
    Clean,
    /// It is too early, a shard did not respond, or branches must be resolved first.
    NotYet,
}

/// The state machine of one sweep attempt.
#[derive(Debug)]
pub struct Sweep {
    incarnation: Incarnation,
    shards: BTreeSet<ShardId>,
    unanswered: BTreeSet<ShardId>,
    phase: Phase,
    rules: Rules,
    /// When fencing completed on every shard.
    fenced: Option<Instant>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Idle,
    Counting,
    Sweeping,
    Done,
}

impl Sweep {
    /// Creates an attempt. `fenced` is when fencing completed on all shards; `None` if it has not.
    pub fn new(
        incarnation: Incarnation,
        shards: impl IntoIterator<Item = ShardId>,
        fenced: Option<Instant>,
        rules: Rules,
    ) -> Self {
        let shards: BTreeSet<_> = shards.into_iter().collect();
        let unanswered = shards.clone();
        Self { incarnation, shards, unanswered, phase: Phase::Idle, rules, fenced }
    }

    /// The incarnation that is being swept.
    pub fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    /// Handles one event.
    pub fn step(&mut self, now: Instant, event: Event) -> Vec<Command> {
        match (self.phase, event) {
            (Phase::Idle, Event::Begin) => {
                let kept = self.fenced.is_some_and(|at| now >= at + OUTCOMES_KEPT);
                if !kept && self.rules.keeps(Rule::SweepAfterFencing) {
                    return self.finish(SweepResult::NotYet);
                }
                self.phase = Phase::Counting;
                self.shards.iter().map(|shard| Command::CountBranches(*shard)).collect()
            }
            (Phase::Counting, Event::Branches(shard, 0)) => {
                self.unanswered.remove(&shard);
                if !self.unanswered.is_empty() {
                    return Vec::new();
                }
                self.phase = Phase::Sweeping;
                self.unanswered = self.shards.clone();
                self.shards.iter().map(|&shard| Command::Sweep { shard, below: ALL }).collect()
            }
            (Phase::Sweeping, Event::Swept(shard)) => {
                self.unanswered.remove(&shard);
                if self.unanswered.is_empty() {
                    self.finish(SweepResult::Clean)
                } else {
                    Vec::new()
                }
            }
            (Phase::Counting, Event::Branches(..))
            | (Phase::Counting | Phase::Sweeping, Event::Failed(_)) => {
                self.finish(SweepResult::NotYet)
            }
            (
                Phase::Idle | Phase::Counting | Phase::Sweeping | Phase::Done,
                Event::Begin | Event::Branches(..) | Event::Swept(_) | Event::Failed(_),
            ) => Vec::new(),
        }
    }

    fn finish(&mut self, swept: SweepResult) -> Vec<Command> {
        self.phase = Phase::Done;
        vec![Command::Finish(swept)]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_go_after_fencing_the_time_and_a_clean_count_of_every_shard() {
        let (fenced, shards) = (Instant::now(), [ShardId(1), ShardId(2)]);
        let sweep = |fenced| Sweep::new(Incarnation(4), shards, fenced, Rules::default());
        let not_yet = [Command::Finish(SweepResult::NotYet)];
        let late = fenced + OUTCOMES_KEPT;
        assert_eq!(sweep(None).step(late, Event::Begin), not_yet);
        assert_eq!(sweep(Some(fenced)).step(fenced, Event::Begin), not_yet);
        let mut open = sweep(Some(fenced));
        open.step(late, Event::Begin);
        assert_eq!(open.step(late, Event::Branches(ShardId(2), 1)), not_yet);
        let mut clean = sweep(Some(fenced));
        assert_eq!(clean.step(late, Event::Begin), shards.map(Command::CountBranches));
        assert!(clean.step(late, Event::Branches(ShardId(1), 0)).is_empty());
        let swept = shards.map(|shard| Command::Sweep { shard, below: ALL });
        assert_eq!(clean.step(late, Event::Branches(ShardId(2), 0)), swept);
        assert!(clean.step(late, Event::Swept(ShardId(1))).is_empty());
        let end = clean.step(late, Event::Swept(ShardId(2)));
        assert_eq!(end, [Command::Finish(SweepResult::Clean)]);
    }
}
