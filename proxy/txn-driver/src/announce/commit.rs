//! A commit's announcement, from before its first prepare until no branch is in doubt.

use super::{Announcements, Awaited};
use crate::anchor::number;
use shardline_model::id::ShardId;
use shardline_txn::{
    announce::message::Ending, lock_key::LockSet, recovery::SCAN_PERIOD, sql, xid::Xid,
};
use std::{sync::Arc, time::Duration};

/// How long a commit waits to be admitted. Longer than any hold, and than the wait for a silent
/// proxy.
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(10);
/// Polling interval until a new incarnation has the list of the proxies.
const STARTUP_PAUSE: Duration = Duration::from_millis(5);

/// An admitted commit. If it is dropped without an end, its rows count as in doubt for good.
pub(crate) struct AnnouncedCommit {
    announcements: Arc<Announcements>,
    xid: Xid,
}

impl Announcements {
    /// Announces a commit and waits until it may prepare; `None` if it may not.
    pub(crate) async fn announce(
        self: Arc<Self>,
        xid: Xid,
        branches: &[(ShardId, LockSet)],
        anchor: Option<&LockSet>,
    ) -> Option<AnnouncedCommit> {
        let admission = async {
            while !self.update(|state, now| {
                state.announcer.announce(now, xid, branches.to_vec(), anchor.cloned())
            }) {
                self.stop.or(tokio::time::sleep(STARTUP_PAUSE)).await?;
            }
            self.wait(Awaited::Admission(xid), |it| it.may_prepare(xid)).await.then_some(())
        };
        if xid.incarnation != self.incarnation {
            return None;
        }
        let admitted = tokio::time::timeout(ADMISSION_TIMEOUT, admission).await;
        let commit = AnnouncedCommit { announcements: self, xid };
        if admitted == Ok(Some(())) {
            return Some(commit);
        }
        commit.end(Ending::Clean);
        None
    }
}

impl AnnouncedCommit {
    pub(crate) fn end(self, ending: Ending) {
        self.announcements.update(|state, now| {
            state.waiters.remove(&Awaited::Admission(self.xid));
            state.announcer.end(now, self.xid, ending);
        });
    }

    /// Waits until none of `branches` is prepared. Returns false if the incarnation ends first.
    pub(crate) async fn until_gone(&self, branches: &[ShardId]) -> bool {
        let (Announcements { control, stop, .. }, sql) =
            (&*self.announcements, sql::count_prepared(self.xid));
        for shard in branches {
            loop {
                let rows = control.query(*shard, &sql).await.map(|result| result.rows);
                if rows.ok().and_then(|rows| number(rows.first()?.first()?.as_ref()?)) == Some(0) {
                    break;
                }
                if stop.or(tokio::time::sleep(SCAN_PERIOD)).await.is_none() {
                    return false;
                }
            }
        }
        true
    }
}
