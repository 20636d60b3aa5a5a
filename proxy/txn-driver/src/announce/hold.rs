//! Keeps distributed commits from starting while a reader opens its snapshots.

use super::{Announcements, Awaited};
use shardline_model::id::ShardId;
use shardline_txn::{
    announce::{
        Announcer, ReadStart,
        gate::{HoldId, HoldState},
        message::Announcement,
    },
    lock_key::LockCheck,
};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

/// A hold on the commits that write certain rows. Dropping it lets them go on.
pub struct CommitHold {
    announcements: Arc<Announcements>,
    id: HoldId,
    /// `None` if some commits may be unannounced, and so not held.
    start: Option<ReadStart>,
    overdue: Vec<Arc<Announcement>>,
    waited: Duration,
}

impl Announcements {
    /// Waits for the running commits that write `rows`, and holds later ones for up to `limit`.
    /// Cancel-safe.
    pub async fn hold(self: Arc<Self>, rows: LockCheck, limit: Duration) -> CommitHold {
        let (id, start) = self.update(|state, now| {
            let start = state.announcer.begin_read(now, []);
            (state.announcer.gate.request_hold(now, rows, limit), start)
        });
        let (requested, overdue) = (Instant::now(), Vec::new());
        let mut hold =
            CommitHold { announcements: self, id, start, overdue, waited: Duration::ZERO };
        hold.wait_while(HoldState::Waiting).await;
        hold.waited = requested.elapsed();
        hold.overdue = hold.announcements.state.lock().announcer.gate.overdue(id);
        hold
    }
}

impl CommitHold {
    async fn wait_while(&self, state: HoldState) {
        let has_changed = |announcer: &Announcer| announcer.gate.hold_state(self.id) != state;
        self.announcements.wait(Awaited::Hold(self.id), has_changed).await;
    }

    /// Waits until the hold is asked to end, or has ended.
    pub(crate) async fn until_wanted(&self) {
        self.wait_while(HoldState::Granted).await;
    }

    /// How long the hold waited for running commits.
    pub(crate) fn waited(&self) -> Duration {
        self.waited
    }

    /// How long the hold has delayed a commit; `None` if a commit may have started under it.
    /// Snapshots are consistent if this is `Some` after they were opened.
    pub fn delay(&self) -> Option<Duration> {
        self.announcements.inspect(|announcer, now| {
            self.start.filter(|start| announcer.is_complete_since(now, *start))?;
            match announcer.gate.hold_state(self.id) {
                HoldState::Granted => Some(Duration::ZERO),
                HoldState::Wanted(since) => Some(now.duration_since(since)),
                HoldState::Waiting | HoldState::Ended => None,
            }
        })
    }

    /// Whether snapshots of these shards may be opened under the hold.
    pub fn covers(&self, shards: impl IntoIterator<Item = ShardId>) -> bool {
        self.announcements.covers(shards) && self.delay().is_some()
    }

    /// Whether a commit that the hold did not wait for writes one of these rows.
    pub fn has_overdue(&self, rows: &LockCheck) -> bool {
        self.overdue.iter().any(|commit| commit.writes(rows))
    }

    pub(crate) fn release(&self) {
        self.announcements.update(|state, now| state.announcer.gate.release(now, self.id));
    }
}

impl Drop for CommitHold {
    fn drop(&mut self) {
        self.release();
    }
}
