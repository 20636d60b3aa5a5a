//! A connection that a session keeps between its statements for what only that connection has: temporary
//! tables. It is lent and given back like any other, but comes back here and not to its pool.

use crate::pool::PooledConnection;
use parking_lot::Mutex;
use std::sync::Arc;

/// Where the connection is kept. Clones are the same place.
#[derive(Clone, Debug, Default)]
pub struct Keeper(Arc<Mutex<Kept>>);

#[derive(Debug, Default)]
enum Kept {
    /// A statement or a transaction has it, or there is none.
    #[default]
    Lent,
    Here(Box<PooledConnection>),
    /// It broke, and what it had is gone.
    Lost,
}

impl Keeper {
    /// From now on the connection comes back here.
    pub fn keep(&self, connection: &mut PooledConnection) {
        connection.set_scratch(true);
        connection.keeper = Some(self.clone());
    }

    /// The connection, unless it is lent or lost.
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

    /// Whether the session has lost what the connection had.
    pub fn is_lost(&self) -> bool {
        matches!(*self.0.lock(), Kept::Lost)
    }

    /// Whether a statement or a transaction has the connection.
    pub fn is_lent(&self) -> bool {
        matches!(*self.0.lock(), Kept::Lent)
    }

    /// Gives up what the connection has.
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
