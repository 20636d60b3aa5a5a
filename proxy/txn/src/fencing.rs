//! The state machine that fences a dead incarnation, after which none of its connections can act on
//! any shard. No I/O. Each incarnation has its own account on the servers, so fencing needs no
//! clock and costs live proxies nothing.
//!
//! Fencing starts once the metadata service has permanently ended the lease. On each shard
//! independently, it locks the account to block new connections, kills connections until none is
//! left (one that is committing dies only after its commit, so "killed" is not "gone"), and then
//! sets `incarnation.dead`. A process that wakes up late and recreates its account reads that mark,
//! which the driver therefore also sets before it locks the account.

use shardline_model::id::{Incarnation, ShardId};
use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

/// Delay before a shard is retried.
pub const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// An instruction to the driver, run with the configured account. Each step yields one event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Command {
    /// Run `ALTER USER ... ACCOUNT LOCK`, if the account exists -> [`Event::Locked`].
    LockAccount(ShardId),
    /// Kill the account's connections, then count those left in the process list, including any
    /// that are still authenticating -> [`Event::Remaining`].
    KillConnections(ShardId),
    /// Set `dead` in the incarnation's row -> [`Event::MarkedDead`].
    MarkDead(ShardId),
    /// Deliver [`Event::Time`] at this time.
    WakeAt(Instant),
    /// The incarnation is fenced on every shard.
    Finish,
}

/// An input to the state machine, usually the result of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// The lease has ended. The first event, delivered once.
    Begin,
    /// The account is locked on this shard.
    Locked(ShardId),
    /// This many of the incarnation's connections remain on this shard.
    Remaining(ShardId, u32),
    /// The dead mark is durable on this shard.
    MarkedDead(ShardId),
    /// A command failed on this shard.
    Failed(ShardId),
    /// Time has passed.
    Time,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Locking,
    Killing,
    Marking,
    Fenced,
    /// Restart from the first step at this time.
    Waiting(Instant),
    /// Kill the remaining connections again at this time.
    Remaining(Instant),
}

/// The state machine that fences one incarnation.
#[derive(Debug)]
pub struct Fencing {
    incarnation: Incarnation,
    shards: BTreeMap<ShardId, Step>,
}

impl Fencing {
    /// Creates the state machine for all shards of the catalog. A shard that is added later never
    /// had the incarnation's account.
    pub fn new(incarnation: Incarnation, shards: impl IntoIterator<Item = ShardId>) -> Self {
        Self { incarnation, shards: shards.into_iter().map(|id| (id, Step::Locking)).collect() }
    }

    /// The incarnation that is being fenced.
    pub fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    /// Whether the incarnation is fenced on every shard.
    pub fn is_complete(&self) -> bool {
        self.shards.values().all(|step| *step == Step::Fenced)
    }

    /// Handles one event.
    pub fn step(&mut self, now: Instant, event: Event) -> Vec<Command> {
        match event {
            Event::Begin if self.shards.is_empty() => vec![Command::Finish],
            Event::Begin => self.shards.keys().map(|shard| Command::LockAccount(*shard)).collect(),
            Event::Locked(shard) => {
                self.advance(shard, Step::Locking, Step::Killing, Command::KillConnections(shard))
            }
            Event::Remaining(shard, 0) => {
                self.advance(shard, Step::Killing, Step::Marking, Command::MarkDead(shard))
            }
            Event::Remaining(shard, _) => {
                let at = now + RETRY_PAUSE;
                self.advance(shard, Step::Killing, Step::Remaining(at), Command::WakeAt(at))
            }
            Event::MarkedDead(shard) => match self.shards.get_mut(&shard) {
                Some(step) if *step == Step::Marking => {
                    *step = Step::Fenced;
                    if self.is_complete() { vec![Command::Finish] } else { Vec::new() }
                }
                Some(_) | None => Vec::new(),
            },
            Event::Failed(shard) => match self.shards.get_mut(&shard) {
                Some(Step::Fenced) | None => Vec::new(),
                Some(step) => {
                    *step = Step::Waiting(now + RETRY_PAUSE);
                    self.wake()
                }
            },
            Event::Time => self.time(now),
        }
    }

    fn advance(&mut self, shard: ShardId, from: Step, to: Step, command: Command) -> Vec<Command> {
        match self.shards.get_mut(&shard) {
            Some(step) if *step == from => {
                *step = to;
                vec![command]
            }
            Some(_) | None => Vec::new(),
        }
    }

    fn time(&mut self, now: Instant) -> Vec<Command> {
        let mut commands = Vec::new();
        for (shard, step) in &mut self.shards {
            match *step {
                // The server may have been replaced, so lock the account again.
                Step::Waiting(at) if now >= at => {
                    *step = Step::Locking;
                    commands.push(Command::LockAccount(*shard));
                }
                Step::Remaining(at) if now >= at => {
                    *step = Step::Killing;
                    commands.push(Command::KillConnections(*shard));
                }
                Step::Waiting(_)
                | Step::Remaining(_)
                | Step::Locking
                | Step::Killing
                | Step::Marking
                | Step::Fenced => {}
            }
        }
        commands.extend(self.wake());
        commands
    }

    fn wake(&self) -> Vec<Command> {
        let waiting = self.shards.values().filter_map(|step| match step {
            Step::Waiting(at) | Step::Remaining(at) => Some(*at),
            Step::Locking | Step::Killing | Step::Marking | Step::Fenced => None,
        });
        waiting.min().map(Command::WakeAt).into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_shard_goes_from_locked_to_killed_to_marked() {
        let (now, shards) = (Instant::now(), [ShardId(1), ShardId(2)]);
        let mut fencing = Fencing::new(Incarnation(9), shards);
        assert_eq!(fencing.step(now, Event::Begin), shards.map(Command::LockAccount));
        for shard in shards {
            let kill = [Command::KillConnections(shard)];
            assert_eq!(fencing.step(now, Event::Locked(shard)), kill);
            let later = now + RETRY_PAUSE;
            assert_eq!(fencing.step(now, Event::Remaining(shard, 2)), [Command::WakeAt(later)]);
            assert_eq!(fencing.step(later, Event::Time), kill);
            assert_eq!(fencing.step(now, Event::Remaining(shard, 0)), [Command::MarkDead(shard)]);
            assert!(!fencing.is_complete());
            let end = fencing.step(now, Event::MarkedDead(shard));
            assert_eq!(end == [Command::Finish], shard == shards[1]);
        }
        assert!(fencing.is_complete());
    }

    #[test]
    fn a_shard_that_fails_begins_again_and_stale_answers_change_nothing() {
        let (now, shard) = (Instant::now(), ShardId(1));
        let mut fencing = Fencing::new(Incarnation(9), [shard]);
        fencing.step(now, Event::Begin);
        fencing.step(now, Event::Locked(shard));
        assert_eq!(fencing.step(now, Event::Failed(shard)), [Command::WakeAt(now + RETRY_PAUSE)]);
        assert!(fencing.step(now, Event::Remaining(shard, 0)).is_empty());
        assert!(fencing.step(now, Event::MarkedDead(shard)).is_empty());
        let again = fencing.step(now + RETRY_PAUSE, Event::Time);
        assert_eq!(again, [Command::LockAccount(shard)]);
    }
}
