//! The simulated commits, writes and reads, and what the servers observe of them.

use super::cluster::{Event, World};
use shardline_model::{
    id::{GroupId, Incarnation, ShardId},
    lock_scope::LockScope,
};
use shardline_txn::{
    announce::{
        Output, ReadStart, ScanResult,
        gate::{HoldId, HoldState, WriteId},
        message::Ending,
    },
    lock_key::{AffectedKeys, LockCheck, LockSet, LockSpace},
    xid::Xid,
};
use std::{collections::BTreeMap, time::Duration};

pub(super) const SHARDS: usize = 2;
const ROWS: u64 = 4;
const SPACE: LockSpace = LockSpace::Group(GroupId(1));
/// Without faults, nothing waits this long at a gate.
const WAIT_MS_MAX: u64 = 350;

pub(super) type Counts = BTreeMap<&'static str, u64>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Violation {
    WriteOnInDoubtRow,
    DirtyRead,
    TornSnapshot,
    Starvation,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Row(u8);

impl Row {
    fn shard(self) -> ShardId {
        ShardId(u32::from(self.0) % SHARDS as u32)
    }

    fn keys(self) -> AffectedKeys {
        AffectedKeys::Keys(vec![(vec![self.0], LockScope::Key)])
    }

    fn check(self) -> LockCheck {
        LockCheck::of(SPACE, &self.keys())
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    Announced,
    Prepared,
    Committed,
    Aborted,
}

/// A transfer whose branch writes `row`, and whose anchor is the other shard.
struct Transfer {
    xid: Xid,
    row: Row,
    state: State,
    announced_ms: u64,
}

pub(super) enum Step {
    Client,
    Prepare(usize),
    Decide(usize),
    End(usize),
    /// With the number of kills that its connection has outlived.
    Write(WriteId, Row, u32),
    Written(WriteId),
    Read(ReadStart, Row),
    /// With the in-doubt transfers that the read saw.
    Confirm(ReadStart, Row, Vec<usize>),
    /// With the transfers' states in each snapshot so far.
    Snapshot(HoldId, ReadStart, Vec<Vec<State>>),
}

impl Step {
    /// Whether it happens even while its proxy is paused or dead.
    pub(super) fn is_on_server(&self) -> bool {
        matches!(self, Step::Prepare(_) | Step::Write(..) | Step::Read(..))
    }
}

#[derive(Default)]
pub(super) struct Workload {
    transfers: Vec<Transfer>,
    waiting: BTreeMap<(usize, HoldId), (ReadStart, u64)>,
    pub(super) counts: Counts,
}

impl Workload {
    fn prepared(&self) -> impl Iterator<Item = &Transfer> {
        self.transfers.iter().filter(|it| it.state == State::Prepared)
    }

    pub(super) fn scan(&self, shard: ShardId, known: &[Incarnation]) -> ScanResult {
        let is_orphan =
            |it: &Transfer| it.row.shard() == shard && !known.contains(&it.xid.incarnation);
        if self.prepared().any(is_orphan) { ScanResult::Orphans } else { ScanResult::Clean }
    }
}

impl World {
    pub(super) fn count(&mut self, name: &'static str) {
        *self.workload.counts.entry(name).or_default() += 1;
    }

    /// Schedules a step soon or, with faults, sometimes seconds later.
    fn then(&mut self, id: usize, step: Step) {
        let is_slow = !self.is_calm && self.random.per_mille(20);
        self.within(if is_slow { 4_000 } else { 15 }, id, Event::Work(step));
    }

    pub(super) fn resolve_orphans(&mut self) {
        let orphan =
            self.workload.prepared().find(|it| self.is_fenced(it.xid.incarnation.0 as usize));
        if let Some(at) =
            orphan.map(|it| it.xid.counter as usize).filter(|_| self.random.per_mille(100))
        {
            self.workload.transfers[at].state = State::Aborted;
            self.count("orphan");
        }
    }

    pub(super) fn woken(&mut self, id: usize, output: &Output) -> Result<(), Violation> {
        let (step, since) = match *output {
            Output::MayPrepare(Xid { counter, .. }) => (
                Step::Prepare(counter as usize),
                self.workload.transfers[counter as usize].announced_ms,
            ),
            Output::Hold(hold) => match self.workload.waiting.remove(&(id, hold)) {
                Some((start, since)) => (Step::Snapshot(hold, start, Vec::new()), since),
                None => return Ok(()),
            },
            Output::Send(..) | Output::Ended(_) => return Ok(()),
        };
        self.then(id, step);
        if self.is_calm && self.ms - since > WAIT_MS_MAX {
            Err(Violation::Starvation)
        } else {
            Ok(())
        }
    }

    fn client(&mut self, id: usize) {
        self.within(if self.is_calm { 40 } else { 400 }, id, Event::Work(Step::Client));
        let (now, row) = (self.now(), Row(self.random.below(ROWS) as u8));
        let kills = self.proxies[id].kills[row.shard().0 as usize];
        let (announcer, workload) = (&mut self.proxies[id].announcer, &mut self.workload);
        match (self.random.below(4), announcer.begin_read(now, (0..SHARDS as u32).map(ShardId))) {
            (0, _) => {
                let xid = Xid {
                    incarnation: Incarnation(id as u64),
                    counter: workload.transfers.len() as u64,
                };
                let mut locks = LockSet::default();
                locks.add(SPACE, &row.keys()).expect("one lock");
                if announcer.announce(now, xid, vec![(row.shard(), locks)], None) {
                    workload.transfers.push(Transfer {
                        xid,
                        row,
                        state: State::Announced,
                        announced_ms: self.ms,
                    });
                }
            }
            (1, Some(start)) => self.then(id, Step::Read(start, row)),
            (2, Some(start)) => {
                let hold = announcer.gate.request_hold(
                    now,
                    LockCheck::everything(),
                    Duration::from_millis(100),
                );
                workload.waiting.insert((id, hold), (start, self.ms));
            }
            _ => match announcer.begin_write(now, row.shard(), &row.check()) {
                Some(write) => self.then(id, Step::Write(write, row, kills)),
                None => self.count("checked write"),
            },
        }
    }

    pub(super) fn work(&mut self, id: usize, step: Step) -> Result<(), Violation> {
        let (now, is_fenced) = (self.now(), self.is_fenced(id));
        let (proxy, workload) = (&mut self.proxies[id], &mut self.workload);
        match step {
            _ if is_fenced => {}
            Step::Client => self.client(id),
            Step::Prepare(at) => {
                workload.transfers[at].state = State::Prepared;
                self.then(id, Step::Decide(at));
            }
            Step::Decide(at) => {
                let aborts = self.random.per_mille(300);
                workload.transfers[at].state =
                    if aborts { State::Aborted } else { State::Committed };
                self.then(id, Step::End(at));
            }
            Step::End(at) => {
                let Transfer { xid, state, .. } = workload.transfers[at];
                let ending =
                    if state == State::Committed { Ending::Clean } else { Ending::Compensated };
                proxy.announcer.end(now, xid, ending);
                self.count("commit");
            }
            Step::Write(write, row, kills) => {
                if kills == proxy.kills[row.shard().0 as usize]
                    && workload.prepared().any(|it| it.row == row)
                {
                    return Err(Violation::WriteOnInDoubtRow);
                }
                self.count("unchecked write");
                self.then(id, Step::Written(write));
            }
            Step::Written(write) => proxy.announcer.gate.end_write(now, write),
            Step::Read(start, row) => {
                let seen = workload
                    .prepared()
                    .filter(|it| it.row == row)
                    .map(|it| it.xid.counter as usize);
                let step = Step::Confirm(start, row, seen.collect());
                self.then(id, step);
            }
            Step::Confirm(start, row, seen) => return self.confirm(id, (start, row), seen),
            Step::Snapshot(hold, start, mut states) if states.len() < SHARDS => {
                states.push(workload.transfers.iter().map(|it| it.state).collect());
                self.then(id, Step::Snapshot(hold, start, states));
            }
            Step::Snapshot(hold, start, states) => return self.judge(id, (hold, start), &states),
        }
        Ok(())
    }

    fn confirm(
        &mut self,
        id: usize,
        (start, row): (ReadStart, Row),
        seen: Vec<usize>,
    ) -> Result<(), Violation> {
        let (announcer, shard, check) = (&self.proxies[id].announcer, row.shard(), row.check());
        if !announcer.is_complete_since(self.now(), start)
            || announcer.has_aborted_since(start, shard, &check)
        {
            return Ok(());
        }
        if announcer.gate.holders(shard, &check).next().is_some() {
            self.within(300, id, Event::Work(Step::Confirm(start, row, seen)));
        } else if seen.iter().any(|at| self.workload.transfers[*at].state != State::Committed) {
            return Err(Violation::DirtyRead);
        } else {
            self.count("read");
        }
        Ok(())
    }

    fn judge(
        &mut self,
        id: usize,
        (hold, start): (HoldId, ReadStart),
        states: &[Vec<State>],
    ) -> Result<(), Violation> {
        let now = self.now();
        let announcer = &mut self.proxies[id].announcer;
        let is_valid = announcer.gate.hold_state(hold) != HoldState::Ended
            && announcer.is_complete_since(now, start);
        let overdue = announcer.gate.overdue(hold);
        announcer.gate.release(now, hold);
        let is_torn = |transfer: &Transfer| {
            let (at, branch) = (transfer.xid.counter as usize, transfer.row.shard().0 as usize);
            let on_branch =
                matches!(states[branch].get(at), Some(State::Prepared | State::Committed));
            on_branch != (states[1 - branch].get(at) == Some(&State::Committed))
                && overdue.iter().all(|commit| commit.xid != transfer.xid)
        };
        if is_valid && self.workload.transfers.iter().any(is_torn) {
            return Err(Violation::TornSnapshot);
        }
        self.count(if is_valid { "snapshot" } else { "discarded snapshot" });
        Ok(())
    }
}
