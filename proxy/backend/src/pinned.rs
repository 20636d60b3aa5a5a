//! Pins a connection to a session between statements, because it holds the session's temporary
//! tables. It is used like any other connection, but returns here instead of to its pool.

use crate::pool::PooledConnection;
use parking_lot::Mutex;
use std::sync::Arc;

/// Holds a session's pinned connection. Clones share the same connection.
#[derive(Clone, Debug, Default)]
pub struct PinnedConnection(Arc<Mutex<PinState>>);

#[derive(Debug, Default)]
enum PinState {
    /// A statement or transaction is using the connection, or there is none.
    #[default]
    Lent,
    Here(Box<PooledConnection>),
    /// The connection was lost, and its temporary tables with it.
    Lost,
}

impl PinnedConnection {
    /// Pins `connection`, so that it returns here when released.
    pub fn keep(&self, connection: &mut PooledConnection) {
        connection.set_scratch(true);
        connection.keeper = Some(self.clone());
    }

    /// Takes the connection; `None` if it is in use or lost.
    pub fn take(&self) -> Option<PooledConnection> {
        let mut kept = self.0.lock();
        match std::mem::take(&mut *kept) {
            PinState::Lent => None,
            PinState::Lost => {
                *kept = PinState::Lost;
                None
            }
            PinState::Here(connection) if !connection.is_quiet() => {
                *kept = PinState::Lost;
                None
            }
            PinState::Here(mut connection) => {
                connection.keeper = Some(self.clone());
                Some(*connection)
            }
        }
    }

    /// Whether the connection and its temporary tables were lost.
    pub fn is_lost(&self) -> bool {
        matches!(*self.0.lock(), PinState::Lost)
    }

    /// Whether a statement or transaction is using the connection.
    pub fn is_lent(&self) -> bool {
        matches!(*self.0.lock(), PinState::Lent)
    }

    /// Drops the connection, and its temporary tables with it.
    pub fn lose(&self) {
        let kept = std::mem::replace(&mut *self.0.lock(), PinState::Lost);
        drop(kept);
    }

    pub(super) fn take_back(&self, connection: PooledConnection) {
        let mut kept = self.0.lock();
        *kept = match &*kept {
            PinState::Lent if connection.is_at_rest() => PinState::Here(Box::new(connection)),
            PinState::Lent | PinState::Here(_) | PinState::Lost => PinState::Lost,
        };
    }
}
