//! Pins a connection to a session between statements, because it holds the session's temporary
//! tables. It is used like any other connection, but returns here instead of to its pool.

use crate::pool::PooledConnection;
use parking_lot::Mutex;
use std::sync::Arc;

/// Holds a session's pinned connection. Clones share the same connection.
#[derive(Clone, Debug, Default)]
pub struct Keeper(Arc<Mutex<Kept>>);

#[derive(Debug, Default)]
enum Kept {
    /// A statement or transaction is using the connection, or there is none.
    #[default]
    Lent,
    Here(Box<PooledConnection>),
    /// The connection was lost, and its temporary tables with it.
    Lost,
}

impl Keeper {
    /// Pins `connection`, so that it returns here when released.
    pub fn keep(&self, connection: &mut PooledConnection) {
        connection.set_scratch(true);
        connection.keeper = Some(self.clone());
    }

    /// Takes the connection; `None` if it is in use or lost.
    pub fn take(&self) -> Option<PooledConnection> {
        let mut kept = self.0.lock();
        match std::mem::take(&mut *kept) {
            Kept::Lent => None,
            Kept::Lost => {
                *kept = Kept::Lost;
                None
            }
            Kept::Here(connection) if !connection.is_quiet() => {
                *kept = Kept::Lost;
                None
            }
            Kept::Here(mut connection) => {
                connection.keeper = Some(self.clone());
                Some(*connection)
            }
        }
    }

    /// Whether the connection and its temporary tables were lost.
    pub fn is_lost(&self) -> bool {
        matches!(*self.0.lock(), Kept::Lost)
    }

    /// Whether a statement or transaction is using the connection.
    pub fn is_lent(&self) -> bool {
        matches!(*self.0.lock(), Kept::Lent)
    }

    /// Drops the connection, and its temporary tables with it.
    pub fn lose(&self) {
        let kept = std::mem::replace(&mut *self.0.lock(), Kept::Lost);
        drop(kept);
    }

    pub(super) fn take_back(&self, connection: PooledConnection) {
        let mut kept = self.0.lock();
        *kept = match &*kept {
            Kept::Lent if connection.is_at_rest() => Kept::Here(Box::new(connection)),
            Kept::Lent | Kept::Here(_) | Kept::Lost => Kept::Lost,
        };
    }
}
