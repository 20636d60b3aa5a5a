//! The registry of open multi-shard transactions, used by SHOW TRANSACTIONS and deadlock detection.
//! A session registers its transaction when it reaches a second shard; single-shard transactions
//! never appear here.

use super::{Activity, Registration, Registry, SessionEntry};
use parking_lot::Mutex;
use shardline_txn::xid::Xid;
use shardline_txn_driver::open::{
    BackendThreads, MultiShardTxnView, OpenTransactions, Phase, RunningStatement,
};
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Instant,
};
use tokio::sync::Notify;

/// All multi-shard transactions of a proxy.
#[derive(Debug, Default)]
pub(super) struct MultiShardTxns {
    by_session: Mutex<BTreeMap<u32, MultiShardEntry>>,
    last: AtomicU64,
    appeared: Notify,
}

#[derive(Debug)]
struct MultiShardEntry {
    number: u64,
    phase: Phase,
    places: BackendThreads,
    begun: Instant,
    statements: u32,
    session: Arc<SessionEntry>,
}

impl MultiShardTxns {
    pub(super) fn remove(&self, session: u32) {
        self.by_session.lock().remove(&session);
    }
}

impl Registration {
    /// Registers the session's multi-shard transaction, or updates its connections.
    pub fn multi_shard(&self, places: BackendThreads, begun: Instant, statements: u32) {
        let spreads = &self.registry.spreads;
        let mut by_session = spreads.by_session.lock();
        if let Some(multi_shard) = by_session.get_mut(&self.id) {
            multi_shard.places = places;
            return;
        }
        let number = spreads.last.fetch_add(1, Ordering::Relaxed) + 1;
        let (phase, session) = (Phase::Open, self.entry.clone());
        let multi_shard = MultiShardEntry { number, phase, places, begun, statements, session };
        by_session.insert(self.id, multi_shard);
        spreads.appeared.notify_one();
    }

    /// Updates the number of statements started in the transaction.
    pub fn set_multi_shard_statements(&self, statements: u32) {
        if let Some(multi_shard) = self.registry.spreads.by_session.lock().get_mut(&self.id) {
            multi_shard.statements = statements;
        }
    }

    /// Marks the transaction as committing.
    pub fn set_multi_shard_preparing(&self, xid: Option<Xid>) {
        if let Some(multi_shard) = self.registry.spreads.by_session.lock().get_mut(&self.id) {
            multi_shard.phase = Phase::Preparing(xid);
        }
    }

    /// Unregisters the transaction.
    pub fn end_multi_shard(&self) {
        self.registry.spreads.remove(self.id);
    }
}

impl OpenTransactions for Registry {
    fn multi_shard(&self) -> Vec<MultiShardTxnView> {
        let by_session = self.spreads.by_session.lock();
        let view = |(session, multi_shard): (&u32, &MultiShardEntry)| MultiShardTxnView {
            session: *session,
            number: multi_shard.number,
            phase: multi_shard.phase,
            places: multi_shard.places.clone(),
            age: multi_shard.begun.elapsed(),
            statements: multi_shard.statements,
            wait: self.wait_of(&multi_shard.session.activity.lock()),
        };
        by_session.iter().map(view).collect()
    }

    async fn any_open(&self) {
        while self.spreads.by_session.lock().is_empty() {
            self.spreads.appeared.notified().await;
        }
    }

    fn break_deadlock(&self, number: u64, wait: u64) -> bool {
        let by_session = self.spreads.by_session.lock();
        let found = by_session.values().find(|multi_shard| multi_shard.number == number);
        let Some(multi_shard) = found.filter(|multi_shard| multi_shard.phase == Phase::Open) else {
            return false;
        };
        // Holding this lock keeps the session from starting its next statement.
        let activity = multi_shard.session.activity.lock();
        let waits = self.wait_of(&activity).is_some_and(|now| now.number == wait);
        if waits {
            multi_shard.session.kill.throw_deadlock();
        }
        waits
    }
}

impl Registry {
    fn wait_of(&self, activity: &Activity) -> Option<RunningStatement> {
        let since = activity.since.saturating_duration_since(self.started).as_micros();
        (activity.command != super::SLEEP).then(|| RunningStatement {
            number: u64::try_from(since).unwrap_or(u64::MAX - 1) + 1,
            elapsed: activity.since.elapsed(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Kill;
    use shardline_model::id::ShardId;
    use shardline_txn_driver::open::BackendThread;
    use smallvec::SmallVec;
    use std::time::Duration;

    fn places(shards: &[u32]) -> BackendThreads {
        shards.iter().map(|shard| BackendThread { shard: ShardId(*shard), thread: 7 }).collect()
    }

    #[test]
    fn a_transaction_is_shown_from_its_second_shard_to_its_end() {
        let registry = Arc::new(Registry::new(3));
        let session = registry.register(1, "a".into()).unwrap();
        assert!(registry.multi_shard().is_empty());
        session.multi_shard(places(&[1, 2]), Instant::now(), 2);
        session.multi_shard(places(&[1, 2, 3]), Instant::now(), 9);
        session.set_multi_shard_statements(3);
        let shown = registry.multi_shard();
        let [view] = shown.as_slice() else { panic!("{shown:?}") };
        assert_eq!((view.session, view.statements, view.places.len()), (session.id, 3, 3));
        assert_eq!(view.phase, Phase::Open);
        session.set_multi_shard_preparing(None);
        assert_eq!(registry.multi_shard()[0].phase, Phase::Preparing(None));
        session.end_multi_shard();
        assert!(registry.multi_shard().is_empty());
        session.multi_shard(SmallVec::new(), Instant::now(), 1);
        drop(session);
        assert!(registry.multi_shard().is_empty(), "a session that is gone has no transaction");
    }

    #[test]
    fn only_the_statement_that_was_seen_waiting_is_broken() {
        let registry = Arc::new(Registry::new(3));
        let session = registry.register(1, "a".into()).unwrap();
        session.idle(Instant::now());
        session.multi_shard(places(&[1, 2]), Instant::now(), 2);
        assert_eq!(registry.multi_shard()[0].wait, None, "an idle session waits for its client");
        session.begin("Query", b"UPDATE t", Instant::now() + Duration::from_secs(1));
        let view = registry.multi_shard().remove(0);
        let wait = view.wait.unwrap().number;
        session.begin("Query", b"UPDATE t", Instant::now() + Duration::from_secs(2));
        assert!(!registry.break_deadlock(view.number, wait), "another statement");
        let wait = registry.multi_shard()[0].wait.unwrap().number;
        session.set_multi_shard_preparing(None);
        assert!(!registry.break_deadlock(view.number, wait), "COMMIT goes on");
        session.end_multi_shard();
        session.multi_shard(places(&[1, 2]), Instant::now(), 2);
        assert!(!registry.break_deadlock(view.number, wait), "another transaction");
        let number = registry.multi_shard()[0].number;
        assert!(registry.break_deadlock(number, wait));
        assert_eq!(session.kill.state(), Some(Kill::Query));
        assert!(session.kill.is_deadlock());
        session.kill.rearm();
        assert!(!session.kill.is_deadlock() && session.kill.state().is_none());
    }
}
