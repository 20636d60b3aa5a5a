//! Autocommit writes that are sent without a lock check. Conflicting commits wait for them.

use super::Announcements;
use crate::{account::account_name, anchor::number, open::BackendThread};
use shardline_txn::{announce::gate::WriteId, lock_key::LockCheck};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

/// Interval between looks at the connection of an abandoned write.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The age from which the process list's whole seconds show whether a write has ended.
const ABANDONED_AGE_S: u64 = 2;

/// Who sent an unchecked write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WriteOrigin {
    /// The session's connection id.
    pub session: u32,
    /// The backend connection.
    pub thread: BackendThread,
}

/// A write in flight. If it is dropped unfinished, it counts until the server has ended it.
pub struct UncheckedWrite {
    announcements: Arc<Announcements>,
    id: Option<WriteId>,
    thread: BackendThread,
    sent: Instant,
}

impl Announcements {
    /// Registers a write that is about to be sent; `None` if it needs the lock check.
    pub fn begin_write(
        self: Arc<Self>,
        origin: WriteOrigin,
        check: &LockCheck,
    ) -> Option<UncheckedWrite> {
        let (id, sent) = self.update(|state, now| {
            let id = state.announcer.begin_write(now, origin.thread.shard, check)?;
            state.writes.insert(id, origin);
            Some((id, now))
        })?;
        Some(UncheckedWrite { announcements: self, id: Some(id), thread: origin.thread, sent })
    }

    /// The writes that have kept a commit waiting, perhaps because they wait for its row locks.
    pub fn blocking_writes(&self) -> Vec<WriteOrigin> {
        let state = self.state.lock();
        let ids = state.announcer.gate.blocking_writes(Instant::now());
        ids.iter().filter_map(|id| state.writes.get(id).copied()).collect()
    }

    /// Waits until there may be such a write. Returns false if the incarnation has ended.
    pub async fn until_a_write_blocks(&self) -> bool {
        self.stop.or(self.write_blocks.notified()).await.is_some()
    }

    fn end_write(&self, id: WriteId) {
        self.update(|state, now| {
            state.writes.remove(&id);
            state.announcer.gate.end_write(now, id);
        });
    }

    /// Waits until a write whose response was not read can no longer run, and kills it if necessary.
    async fn outlast(&self, BackendThread { shard, thread }: BackendThread, sent: Instant) {
        let account = account_name(self.incarnation);
        let sql = format!(
            "SELECT command = 'Sleep', time FROM information_schema.processlist \
             WHERE id = {thread} AND user = '{account}'"
        );
        while self.control.has_shard(shard) {
            let age_s = sent.elapsed().as_secs();
            if let Ok(result) = self.control.query(shard, &sql).await {
                let Some(row) = result.rows.first() else { return };
                let value = |at: usize| row.get(at)?.as_ref().and_then(number);
                // After a restart of the server, the id may belong to another connection.
                let is_later = value(1).is_some_and(|time_s| time_s + 1 < age_s);
                if is_later && value(0) == Some(1) {
                    return;
                }
                if !is_later && age_s >= ABANDONED_AGE_S {
                    // The next look shows whether it worked.
                    let _ =
                        self.control.kill_writer(shard, thread.into(), |it| it == account).await;
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

impl UncheckedWrite {
    /// Records that the server has responded, or that the write was never sent.
    pub fn finish(mut self) {
        self.id.take().into_iter().for_each(|id| self.announcements.end_write(id));
    }
}

impl Drop for UncheckedWrite {
    fn drop(&mut self) {
        let Some(id) = self.id else { return };
        let (announcements, thread, sent) = (self.announcements.clone(), self.thread, self.sent);
        self.announcements.background.spawn(async move {
            if announcements.stop.or(announcements.outlast(thread, sent)).await.is_some() {
                announcements.end_write(id);
            }
        });
    }
}
