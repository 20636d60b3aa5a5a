//! Console users, API tokens and the audit log, all stored in the catalog.

use super::AccessControl;
use shardline_admin::error::OperationError;
use shardline_model::{
    access::{Access, ApiToken, AuditNote, ConsoleUser},
    change::Change,
    id::Epoch,
};
use std::sync::Arc;

impl AccessControl {
    /// Returns the current users, tokens and audit log.
    pub fn access(&self) -> Arc<Access> {
        self.control.meta.catalog().access.clone()
    }

    /// Returns the last catalog epoch that affects plans.
    pub fn plans_epoch(&self) -> u64 {
        self.control.meta.catalog().planned.0
    }

    /// Adds or replaces a user, and returns the epoch of the change.
    ///
    /// # Errors
    /// The catalog rejects the change.
    pub async fn put_user(&self, user: ConsoleUser) -> Result<Epoch, OperationError> {
        self.control.propose(Change::PutConsoleUser(user)).await.map(|applied| applied.epoch)
    }

    /// Removes a user and the user's tokens.
    ///
    /// # Errors
    /// The user does not exist.
    pub async fn drop_user(&self, name: &str) -> Result<(), OperationError> {
        self.control.propose(Change::DropConsoleUser { name: name.to_owned() }).await.map(|_| ())
    }

    /// Adds a token.
    ///
    /// # Errors
    /// The catalog rejects the change.
    pub async fn put_token(&self, token: ApiToken) -> Result<(), OperationError> {
        self.control.propose(Change::PutToken(token)).await.map(|_| ())
    }

    /// Revokes a token.
    ///
    /// # Errors
    /// The token does not exist.
    pub async fn drop_token(&self, id: &str) -> Result<(), OperationError> {
        self.control.propose(Change::DropToken { id: id.to_owned() }).await.map(|_| ())
    }

    /// Appends an entry to the audit log.
    ///
    /// # Errors
    /// The metadata service is unreachable.
    pub async fn note(&self, note: AuditNote) -> Result<(), OperationError> {
        self.control.propose(Change::NoteAudit(note)).await.map(|_| ())
    }
}
