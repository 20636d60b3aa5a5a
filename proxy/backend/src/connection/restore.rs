//! Restores a session's state on a borrowed connection.

use super::{BackendConnection, ResponseState};
use crate::{
    BackendError,
    state::{Restore, RestoreCommand, SessionState, diff},
};
use shardline_txn::sql::ROLLBACK;
use shardline_wire::command::Command;

impl BackendConnection {
    /// Queues the commands that change the applied state to `wanted`. The caller must add a command
    /// to the same write and then call [`Self::finish_restore`]. Nearly free if the state is
    /// already applied.
    ///
    /// # Errors
    /// No command can reach that state; use another connection.
    pub fn queue_restore(&mut self, wanted: &SessionState) -> Result<(), BackendError> {
        let (restore, applied) = self.begin_restore(wanted)?;
        if restore.is_empty() {
            // Share the state, so that the next check only compares pointers.
            self.applied = applied;
            return Ok(());
        }
        for command in &restore.commands {
            let command = match command {
                RestoreCommand::InitDb(name) => Command::InitDb(name.as_bytes()),
                RestoreCommand::Query(text) => Command::Query(text.as_bytes()),
            };
            self.connection.set_sequence(0);
            self.connection.queue_with(|out| command.encode(out));
        }
        self.restoring = Some((restore.commands.len(), applied));
        Ok(())
    }

    /// Returns the commands that change the applied state to `wanted`, and the state after them.
    /// The caller must send the commands.
    pub(crate) fn begin_restore(
        &mut self,
        wanted: &SessionState,
    ) -> Result<(Restore, SessionState), BackendError> {
        let is_outdated = wanted.database().is_some_and(|it| self.forget_if_outdated(it));
        // A stored program may have selected a database. Neither a transaction nor temporary tables
        // can change connections.
        let keeps_database = wanted.database().is_none() && self.applied.database().is_some();
        let kept = (keeps_database && (self.in_transaction() || self.scratch)).then(|| {
            let mut kept = wanted.clone();
            kept.set_database(self.applied.database());
            kept
        });
        let wanted = kept.as_ref().unwrap_or(wanted);
        // The proxy's own statements have other settings than the client's, also inside a transaction.
        let is_restricted = self.is_mysql && self.in_transaction() && self.applied != *wanted;
        let closest = is_restricted.then(|| wanted.within_transaction(&self.applied)).flatten();
        let wanted = closest.as_ref().unwrap_or(wanted);
        let mut restore = diff(&self.applied, wanted)
            .map_err(|source| BackendError::NotRestorable { name: self.name.clone(), source })?;
        if is_outdated {
            // MariaDB does not read the options of the current database again.
            restore.commands.insert(0, RestoreCommand::InitDb("information_schema".into()));
        }
        if let Some(role) = self.login.as_ref().and_then(|login| login.role.as_deref()) {
            let is_mariadb = self.server_version().contains("MariaDB");
            restore.change_role(role, &self.applied, wanted, is_mariadb);
        }
        if self.has_stale_characteristics() {
            restore.commands.insert(0, RestoreCommand::Query(ROLLBACK.into()));
            self.characteristics_pending = false;
        }
        let mut applied = wanted.clone();
        if !restore.is_empty() {
            self.mark_answering();
            self.characteristics_pending |= wanted.next_transaction().is_some();
            applied.set_next_transaction(None);
        }
        Ok((restore, applied))
    }

    /// Forgets that `database` is selected, and returns true, if its collation has changed since.
    fn forget_if_outdated(&mut self, database: &str) -> bool {
        let version = self.collations.version();
        let known = std::mem::replace(&mut self.collations_version, version);
        let is_outdated = known != version
            && self.applied.database() == Some(database)
            && self.collations.has_changed(database, known);
        if is_outdated {
            self.applied.set_database(None);
        }
        is_outdated
    }

    /// Whether responses to [`Self::queue_restore`] are outstanding.
    pub fn is_restoring(&self) -> bool {
        self.restoring.is_some()
    }

    /// Reads the responses to [`Self::queue_restore`] after the flush, and sets the sequence id for
    /// the response to the following command. Not cancel-safe: cancelling loses the connection.
    ///
    /// # Errors
    /// The server rejected a setting; the connection is then unusable.
    pub async fn finish_restore(&mut self) -> Result<(), BackendError> {
        // The sequence id that follows the session's own command.
        self.after_command = self.connection.sequence();
        let Some((answers, applied)) = self.restoring.take() else { return Ok(()) };
        for _ in 0..answers {
            self.connection.set_sequence(1);
            match self.read_ok().await {
                Ok(ok) => self.status = ok.status,
                Err(BackendError::Server { name, error }) => {
                    self.poison();
                    return Err(BackendError::Restore { name, error });
                }
                Err(error) => return Err(error),
            }
        }
        self.connection.set_sequence(self.after_command);
        self.applied = applied;
        Ok(())
    }

    /// Applies `wanted` in a separate round trip, after which any client SQL may be sent. Not
    /// cancel-safe.
    ///
    /// # Errors
    /// As [`Self::queue_restore`] and [`Self::finish_restore`].
    pub async fn apply(&mut self, wanted: &SessionState) -> Result<(), BackendError> {
        self.disable_multi_statements().await?;
        self.queue_restore(wanted)?;
        if self.is_restoring() {
            self.flush().await?;
            self.finish_restore().await?;
            self.condition = ResponseState::Quiet;
        }
        Ok(())
    }
}
