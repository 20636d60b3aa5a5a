//! Catalog changes for the guards of databases.

use super::unknown;
use crate::{
    catalog::Catalog,
    change::ChangeError,
    guard::{Guard, GuardState},
    id::Epoch,
};

impl Catalog {
    /// Makes writers in `database` check locks from this epoch on, because a table whose keys may
    /// be locked moves there. Older catalogs do not have the table there, so this suffices.
    pub(super) fn keep_checked(&mut self, database: &str) {
        match self.guard(database) {
            GuardState::Off => self.put_guard(database, GuardState::Raising),
            // A proxy may already have concluded that no locks remain.
            GuardState::Lowering => self.put_guard(database, GuardState::On),
            GuardState::Raising | GuardState::On => {}
        }
    }

    pub(super) fn set_guard(
        &mut self,
        database: &str,
        from: Option<Guard>,
        to: GuardState,
    ) -> Result<(), ChangeError> {
        if !self.databases.contains_key(database) {
            return Err(unknown("database", database));
        }
        let now = self.guards.get(database).copied();
        if now != from {
            return Err(ChangeError::GuardMoved { database: database.to_owned(), now });
        }
        let state = self.guard(database);
        if !to.may_follow(state) {
            return Err(ChangeError::GuardOrder { database: database.to_owned(), from: state, to });
        }
        self.put_guard(database, to);
        Ok(())
    }

    fn put_guard(&mut self, database: &str, state: GuardState) {
        if state == GuardState::Off {
            self.guards.remove(database);
            return;
        }
        // The epoch that this change creates.
        let since = Epoch(self.epoch.0 + 1);
        self.guards.insert(database.to_owned(), Guard { state, since });
    }
}
