//! The switch by which other tasks interrupt a session.

use atomic_waker::AtomicWaker;
use parking_lot::Mutex;
use shardline_error::SqlError;
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU8, Ordering},
    },
    task::{Context, Poll},
};

/// The kind of kill requested for a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kill {
    /// KILL QUERY: abort the running statement.
    Query,
    /// KILL CONNECTION: close the connection.
    Connection,
}

/// Signals a kill or a drain to a session. Any task may trigger it, but only the session's own task
/// waits on it, so waiting needs no lock.
#[derive(Debug, Default)]
pub struct KillSwitch {
    state: AtomicU8,
    /// Whether the query was killed because its transaction is a deadlock victim.
    deadlock: AtomicBool,
    /// The error that the client gets for the killed query, if a rule or limit has stopped it.
    reason: Mutex<Option<Arc<SqlError>>>,
    /// Whether the running statement should be stopped and run again, if the client cannot tell.
    restart: AtomicBool,
    draining: AtomicBool,
    waiting: AtomicWaker,
}

const KILL_NONE: u8 = 0;
const KILL_QUERY: u8 = 1;
const KILL_CONNECTION: u8 = 2;

impl KillSwitch {
    /// Requests a kill and wakes the session.
    pub fn throw(&self, kill: Kill) {
        let state = match kill {
            Kill::Query => KILL_QUERY,
            Kill::Connection => KILL_CONNECTION,
        };
        self.state.fetch_max(state, Ordering::SeqCst);
        self.waiting.wake();
    }

    /// Kills the running statement and marks its transaction as a deadlock victim.
    pub fn throw_deadlock(&self) {
        self.deadlock.store(true, Ordering::SeqCst);
        self.throw(Kill::Query);
    }

    /// Kills the running statement, which fails with `reason`.
    pub fn throw_with(&self, reason: Arc<SqlError>) {
        *self.reason.lock() = Some(reason);
        self.throw(Kill::Query);
    }

    /// Returns the error of a statement that a rule or limit has stopped.
    pub fn reason(&self) -> Option<Arc<SqlError>> {
        self.reason.lock().clone()
    }

    /// Whether the client gets another error than that of KILL QUERY.
    pub fn replaces_error(&self) -> bool {
        self.is_deadlock() || self.reason.lock().is_some()
    }

    /// Whether the transaction is a deadlock victim and must roll back.
    #[inline]
    pub fn is_deadlock(&self) -> bool {
        self.deadlock.load(Ordering::SeqCst)
    }

    /// Asks the session to run its statement again, on the current catalog.
    pub fn request_restart(&self) {
        self.restart.store(true, Ordering::SeqCst);
        self.waiting.wake();
    }

    /// Whether a restart has been requested.
    #[inline]
    pub fn wants_restart(&self) -> bool {
        self.restart.load(Ordering::SeqCst)
    }

    /// Discards a request that was meant for an earlier statement.
    #[inline]
    pub fn forget_restart(&self) {
        self.restart.store(false, Ordering::Relaxed);
    }

    /// Waits for a restart request. Cancel-safe.
    pub async fn restart_requested(&self) {
        std::future::poll_fn(|cx| {
            self.watch(cx);
            if self.wants_restart() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    /// Signals that the proxy is shutting down.
    pub fn drain(&self) {
        self.draining.store(true, Ordering::SeqCst);
        self.waiting.wake();
    }

    /// Whether the proxy is shutting down.
    #[inline]
    pub fn is_draining(&self) -> bool {
        self.draining.load(Ordering::SeqCst)
    }

    /// Returns the pending kill request, if any.
    #[inline]
    pub fn state(&self) -> Option<Kill> {
        match self.state.load(Ordering::SeqCst) {
            KILL_NONE => None,
            KILL_QUERY => Some(Kill::Query),
            _ => Some(Kill::Connection),
        }
    }

    /// Clears a KILL QUERY that arrived while the session was idle. Call when a statement starts.
    #[inline]
    pub fn rearm(&self) {
        if self.state.load(Ordering::Relaxed) == KILL_QUERY {
            self.deadlock.store(false, Ordering::SeqCst);
            *self.reason.lock() = None;
            let (old, new) = (KILL_QUERY, KILL_NONE);
            let _ = self.state.compare_exchange(old, new, Ordering::SeqCst, Ordering::SeqCst);
        }
    }

    /// Registers `cx` to be woken by the next kill or drain. Check the state afterwards.
    #[inline]
    pub fn watch(&self, cx: &Context<'_>) {
        self.waiting.register(cx.waker());
    }

    /// Waits for KILL CONNECTION. Cancel-safe.
    pub async fn connection_killed(&self) {
        std::future::poll_fn(|cx| {
            self.watch(cx);
            if self.state() == Some(Kill::Connection) { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    /// Waits for any kill request. Cancel-safe.
    pub async fn thrown(&self) -> Kill {
        std::future::poll_fn(|cx| {
            self.watch(cx);
            self.state().map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_kill_of_an_idle_query_is_void_and_of_a_connection_is_not() {
        let switch = KillSwitch::default();
        switch.throw(Kill::Query);
        switch.rearm();
        assert_eq!(switch.state(), None);
        switch.throw(Kill::Connection);
        switch.throw(Kill::Query);
        switch.rearm();
        assert_eq!(switch.thrown().await, Kill::Connection);
    }
}
