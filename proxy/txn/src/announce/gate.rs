//! One proxy's table of announced commits, and the order between them and its own statements.
//!
//! A commit is *pending* until no unchecked write on its rows is in flight and no reader is opening
//! snapshots of them, and then *admitted* until it ends. A reader's *hold* is granted when no such
//! commit is admitted. Holds and commits take turns in batches, so neither starves.

use super::message::{Announcement, Ending};
use crate::{
    lock_key::{LockCheck, LockKey},
    rules::{Rule, Rules},
    xid::Xid,
};
use shardline_model::id::{Incarnation, ShardId};
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::{Duration, Instant},
};

/// A hold does not wait for a commit that has been admitted for this long.
pub const OVERDUE_AFTER: Duration = Duration::from_millis(500);
/// A write that keeps a commit pending for this long may be waiting for the commit's row lock.
const WRITE_BLOCKS_AFTER: Duration = Duration::from_millis(10);
/// How long the writes to such a lock space then run the lock check, counted from their last
/// conflict with a commit.
pub(super) const CONTENDED_PERIOD: Duration = Duration::from_secs(5);
/// New holds do not queue behind a commit that another hold has kept pending for this long.
const STALLED_AFTER: Duration = Duration::from_millis(100);
/// Maximum number of batches of holds that are granted ahead of a pending commit.
const OVERTAKES_MAX: u32 = 2;
/// Number of compensated commits whose locks are kept for the reads that ran beside them.
const ABORTED_MAX: usize = 64;

/// Identifies an unchecked write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WriteId(u64);

/// Identifies a hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HoldId(u64);

/// The state of a hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HoldState {
    /// It waits for commits to end.
    Waiting,
    /// No commit on its rows starts.
    Granted,
    /// It is granted, and has been asked to end since this time.
    Wanted(Instant),
    /// It was released, or revoked at its limit.
    Ended,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GateEvent {
    Admitted(Xid),
    Ended(Xid),
    Hold(HoldId),
}

#[derive(Debug)]
struct PendingCommit {
    commit: Arc<Announcement>,
    since: Instant,
    overtakes: u32,
    /// It waits for something that may take long.
    is_stalled: bool,
}

#[derive(Debug)]
struct Hold {
    rows: LockCheck,
    /// How long it may keep a commit pending.
    limit: Duration,
    /// The latest admitted commit that it waits for.
    awaits: Option<(u64, Xid)>,
    /// A batch of commits has run ahead of it, so it goes next.
    has_waited: bool,
    wanted_since: Option<Instant>,
    /// The commits on its rows that were still admitted when it was granted.
    overdue: Vec<Arc<Announcement>>,
}

/// The announced commits, unchecked writes and holds of one proxy.
#[derive(Debug, Default)]
pub struct Gate {
    pending: Vec<PendingCommit>,
    admitted: BTreeMap<Xid, (Arc<Announcement>, Instant)>,
    writes: BTreeMap<WriteId, (ShardId, LockCheck)>,
    waiting: BTreeMap<HoldId, Hold>,
    granted: BTreeMap<HoldId, Hold>,
    /// The lock spaces whose writes are checked, each until a time.
    contended: BTreeMap<LockKey, Instant>,
    aborted: VecDeque<Arc<Announcement>>,
    aborts: u64,
    last_end: Option<Instant>,
    last_id: u64,
    events: Vec<GateEvent>,
    rules: Rules,
}

impl Gate {
    pub(super) fn new(rules: Rules) -> Self {
        Gate { rules, ..Gate::default() }
    }

    pub(super) fn take_events(&mut self) -> Vec<GateEvent> {
        std::mem::take(&mut self.events)
    }

    pub(super) fn announce(&mut self, now: Instant, commit: Arc<Announcement>) {
        self.pending.push(PendingCommit { commit, since: now, overtakes: 0, is_stalled: false });
        self.schedule(now);
    }

    pub(super) fn add_running(&mut self, now: Instant, commit: Arc<Announcement>) {
        self.admitted.insert(commit.xid, (commit, now));
    }

    pub(super) fn end(&mut self, now: Instant, xid: Xid, ending: Ending) {
        self.pending.retain(|pending| pending.commit.xid != xid);
        if let Some((commit, _)) = self.admitted.remove(&xid) {
            if ending == Ending::Compensated {
                self.aborts += 1;
                self.aborted.push_front(commit);
                self.aborted.truncate(ABORTED_MAX);
            }
            self.last_end = Some(now);
            self.events.push(GateEvent::Ended(xid));
        }
        self.schedule(now);
    }

    /// Drops the commits of some publishers, with unknown outcomes.
    pub(super) fn end_all(&mut self, now: Instant, of: impl Fn(Incarnation) -> bool) {
        self.pending.retain(|pending| !of(pending.commit.xid.incarnation));
        let xids: Vec<Xid> =
            self.admitted.keys().copied().filter(|it| of(it.incarnation)).collect();
        xids.into_iter().for_each(|xid| self.end(now, xid, Ending::Compensated));
    }

    /// The admitted commits that lock one of these rows.
    pub fn holders(&self, shard: ShardId, check: &LockCheck) -> impl Iterator<Item = Xid> {
        let commits = self.admitted.values().map(|(commit, _)| commit);
        commits.filter(move |commit| commit.locks(shard, check)).map(|commit| commit.xid)
    }

    /// Whether a commit is admitted and has not ended.
    pub fn is_running(&self, xid: Xid) -> bool {
        self.admitted.contains_key(&xid)
    }

    /// Whether a commit is one of the last that were compensated.
    pub fn was_compensated(&self, xid: Xid) -> bool {
        self.aborted.iter().any(|commit| commit.xid == xid)
    }

    /// Whether no commit has been announced or running since then.
    pub fn is_quiet_since(&self, since: Instant) -> bool {
        self.pending.is_empty() && self.admitted.is_empty() && self.last_end < Some(since)
    }

    /// The number of commits that have been compensated, or have an unknown outcome.
    pub fn aborts(&self) -> u64 {
        self.aborts
    }

    /// Whether one of those after the first `aborts` may have written these rows.
    pub fn has_aborted_since(&self, aborts: u64, shard: ShardId, check: &LockCheck) -> bool {
        let count = (self.aborts - aborts) as usize;
        count > self.aborted.len()
            || self.aborted.iter().take(count).any(|commit| commit.locks(shard, check))
    }

    pub(super) fn begin_write(
        &mut self,
        now: Instant,
        shard: ShardId,
        check: &LockCheck,
    ) -> Option<WriteId> {
        let conflicts = self.holders(shard, check).next().is_some()
            || self.pending.iter().any(|pending| pending.commit.locks(shard, check));
        let mut is_contended = false;
        for (_, until) in self.contended.iter_mut().filter(|(space, _)| check.meets(**space)) {
            is_contended = true;
            if conflicts {
                *until = now + CONTENDED_PERIOD;
            }
        }
        if conflicts || is_contended {
            return None;
        }
        self.last_id += 1;
        self.writes.insert(WriteId(self.last_id), (shard, check.clone()));
        Some(WriteId(self.last_id))
    }

    /// Records that the server has finished an unchecked write, or can no longer run it.
    pub fn end_write(&mut self, now: Instant, id: WriteId) {
        self.writes.remove(&id);
        if self.pending.iter().any(|pending| pending.is_stalled) {
            self.schedule(now);
        }
    }

    pub(super) fn has_writes(&self) -> bool {
        !self.writes.is_empty()
    }

    /// The writes that must be restarted if they are waiting for a row lock.
    pub fn blocking_writes(&self, now: Instant) -> Vec<WriteId> {
        let blocks = |(shard, check): &(ShardId, LockCheck)| {
            let mut late = self.pending.iter().filter(|it| now >= it.since + WRITE_BLOCKS_AFTER);
            late.any(|pending| pending.commit.locks(*shard, check))
        };
        self.writes.iter().filter(|(_, write)| blocks(write)).map(|(id, _)| *id).collect()
    }

    /// Requests a hold on the commits that write `rows`. It is revoked when it has kept one pending
    /// for `limit`.
    pub fn request_hold(&mut self, now: Instant, rows: LockCheck, limit: Duration) -> HoldId {
        self.last_id += 1;
        let (awaits, wanted_since, overdue) = (None, None, Vec::new());
        let hold = Hold { rows, limit, awaits, has_waited: false, wanted_since, overdue };
        self.waiting.insert(HoldId(self.last_id), hold);
        self.schedule(now);
        HoldId(self.last_id)
    }

    /// The state of a hold.
    pub fn hold_state(&self, id: HoldId) -> HoldState {
        match self.granted.get(&id) {
            Some(hold) => hold.wanted_since.map_or(HoldState::Granted, HoldState::Wanted),
            None if self.waiting.contains_key(&id) => HoldState::Waiting,
            None => HoldState::Ended,
        }
    }

    /// The commits that snapshots under a granted hold may show in part.
    pub fn overdue(&self, id: HoldId) -> Vec<Arc<Announcement>> {
        self.granted.get(&id).map(|hold| hold.overdue.clone()).unwrap_or_default()
    }

    /// Ends a hold.
    pub fn release(&mut self, now: Instant, id: HoldId) {
        if self.granted.remove(&id).or_else(|| self.waiting.remove(&id)).is_some() {
            self.events.push(GateEvent::Hold(id));
            self.schedule(now);
        }
    }

    /// Asks all granted holds to end.
    pub(super) fn request_releases(&mut self, now: Instant) {
        for (id, hold) in self.granted.iter_mut().filter(|(_, it)| it.wanted_since.is_none()) {
            hold.wanted_since = Some(now);
            self.events.push(GateEvent::Hold(*id));
        }
    }

    pub(super) fn tick(&mut self, now: Instant) {
        self.contended.retain(|_, until| now < *until);
        for id in self.blocking_writes(now) {
            let spaces = self.writes[&id].1.spaces();
            self.contended.extend(spaces.map(|space| (space, now + CONTENDED_PERIOD)));
        }
        self.schedule(now);
    }

    fn schedule(&mut self, now: Instant) {
        if !self.waiting.is_empty() {
            self.grant_holds(now);
        }
        if !self.pending.is_empty() {
            self.admit_commits(now);
        }
    }

    fn grant_holds(&mut self, now: Instant) {
        let Gate { waiting, admitted, pending, .. } = self;
        let may_go = |_: &HoldId, hold: &mut Hold| {
            let running = admitted.values().filter(|(commit, _)| commit.writes(&hold.rows));
            let awaited = running.clone().filter(|(_, since)| now < *since + OVERDUE_AFTER);
            hold.awaits = awaited.map(|(commit, _)| (commit.order, commit.xid)).max();
            hold.has_waited |= hold.awaits.is_some();
            let goes_first = |it: &PendingCommit| {
                !it.is_stalled
                    && (!hold.has_waited || it.overtakes >= OVERTAKES_MAX)
                    && it.commit.writes(&hold.rows)
            };
            if hold.awaits.is_some() || pending.iter().any(goes_first) {
                return false;
            }
            hold.overdue = running.map(|(commit, _)| commit.clone()).collect();
            true
        };
        let batch: Vec<(HoldId, Hold)> = waiting.extract_if(.., may_go).collect();
        for it in pending {
            it.overtakes += u32::from(batch.iter().any(|(_, hold)| it.commit.writes(&hold.rows)));
        }
        self.events.extend(batch.iter().map(|(id, _)| GateEvent::Hold(*id)));
        self.granted.extend(batch);
    }

    fn admit_commits(&mut self, now: Instant) {
        for mut pending in std::mem::take(&mut self.pending) {
            if self.must_wait(now, &mut pending) {
                self.pending.push(pending);
                continue;
            }
            for hold in self.waiting.values_mut() {
                hold.has_waited |= pending.commit.writes(&hold.rows);
            }
            self.events.push(GateEvent::Admitted(pending.commit.xid));
            self.add_running(now, pending.commit);
        }
    }

    /// Whether a commit stays pending. Asks the holds in its way to end, and revokes late ones.
    fn must_wait(&mut self, now: Instant, pending: &mut PendingCommit) -> bool {
        let commit = &pending.commit;
        pending.is_stalled = self.rules.keeps(Rule::AdmitAfterUncheckedWrites)
            && self.writes.values().any(|(shard, check)| commit.locks(*shard, check));
        if pending.is_stalled {
            return true;
        }
        let mut is_held = false;
        self.granted.retain(|id, hold| {
            if !commit.writes(&hold.rows) || !self.rules.keeps(Rule::HoldExcludesCommits) {
                return true;
            }
            let is_new = hold.wanted_since.is_none();
            let waited = now.duration_since(*hold.wanted_since.get_or_insert(now));
            let stays = waited < hold.limit;
            if is_new || !stays {
                self.events.push(GateEvent::Hold(*id));
            }
            is_held |= stays;
            pending.is_stalled |= stays && waited >= STALLED_AFTER;
            stays
        });
        // Waiting only for earlier commits rules out a cycle through the gates of two proxies.
        let is_next = |hold: &Hold| {
            hold.awaits.is_some_and(|awaited| awaited < (commit.order, commit.xid))
                && commit.writes(&hold.rows)
        };
        is_held || (now < pending.since + OVERDUE_AFTER && self.waiting.values().any(is_next))
    }
}
