//! Confirms commits on MySQL. A server that shuts down without a connected replica ends the semisynchronous
//! wait, and sends OK for commits that no replica has. It has killed their sessions by then, so it does not answer
//! a COM_PING that follows. MariaDB closes its connections first.

use super::BackendConnection;
use crate::BackendError;
use shardline_wire::command::Command;

impl BackendConnection {
    /// Whether an OK alone does not show that a replica has a commit.
    pub fn needs_confirmation(&self) -> bool {
        self.is_mysql
    }

    /// Confirms the commit that the last response may have reported.
    ///
    /// # Errors
    /// The connection was lost, and the outcome is unknown.
    pub async fn confirm_commit(&mut self) -> Result<(), BackendError> {
        if !self.needs_confirmation() || self.in_transaction() {
            return Ok(());
        }
        self.queue_confirmation();
        self.flush().await?;
        self.read_confirmation().await
    }

    /// Queues the confirmation behind a command that commits, which saves a round trip.
    pub fn queue_confirmation(&mut self) {
        if self.needs_confirmation() {
            self.response_begins().queue_with(|out| Command::Ping.encode(out));
        }
    }

    /// Reads the response to [`Self::queue_confirmation`], after that of the command.
    ///
    /// # Errors
    /// As [`Self::confirm_commit`].
    pub async fn read_confirmation(&mut self) -> Result<(), BackendError> {
        if !self.needs_confirmation() {
            return Ok(());
        }
        self.mark_answering();
        self.connection.set_sequence(1);
        match self.read_ok().await {
            Ok(_) => self.response_ended(self.status),
            Err(BackendError::Server { .. }) => {
                return Err(self.unexpected("an error for COM_PING"));
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }
}
