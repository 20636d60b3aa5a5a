//! Triggers and stored functions run inside a statement. Each has its own savepoint level, and none
//! may end the transaction.

use super::Transaction;
use shardline_error::SqlError;

impl Transaction {
    /// Starts the savepoint level of a trigger or stored function.
    pub(crate) fn enter_substatement(&mut self) {
        self.substatements.push(self.open.as_ref().map_or(0, |open| open.savepoints.len()));
    }

    /// Releases the savepoints of the current level, and returns to the caller's.
    pub(crate) fn leave_substatement(&mut self) {
        if let (Some(before), Some(open)) = (self.substatements.pop(), &mut self.open) {
            open.savepoints.truncate(before);
        }
    }

    /// Whether a trigger or stored function is running.
    pub(crate) fn is_in_substatement(&self) -> bool {
        !self.substatements.is_empty()
    }

    /// Returns the name that a savepoint of the current level has on the shards.
    pub(crate) fn savepoint_name(&self, name: &str) -> String {
        match self.substatements.len() {
            0 => name.to_owned(),
            level => format!("_shardline_{level}_{name}"),
        }
    }

    /// Checks that the next statement may commit or roll back.
    pub(crate) fn check_may_end(&self) -> Result<(), SqlError> {
        if self.is_in_substatement() {
            let text = "Explicit or implicit commit is not allowed in stored function or trigger";
            return Err(SqlError::of_program(1422, b"HY000", text));
        }
        Ok(())
    }

    /// Checks that the next statement may set `autocommit`.
    pub(crate) fn check_may_set_autocommit(&self) -> Result<(), SqlError> {
        if self.is_in_substatement() {
            let text = "Not allowed to set autocommit from a stored function or trigger";
            return Err(SqlError::of_program(1445, b"HY000", text));
        }
        Ok(())
    }
}
