//! The one limit on statements that run inside other statements: blocks, EXECUTE, procedure calls,
//! and the texts that replace a statement, such as a view's. Each level takes stack.

use super::Session;
use crate::error::SqlError;

/// Above the 255 levels that `max_sp_recursion_depth` allows.
const NESTING_MAX: u16 = 300;

impl Session {
    /// Counts a level and returns the previous count, which the caller restores when it is done.
    pub(super) fn nest(&mut self) -> Result<u16, SqlError> {
        let outer = self.nesting;
        if outer >= NESTING_MAX {
            return Err(SqlError::nested_too_deeply(NESTING_MAX));
        }
        self.nesting += 1;
        Ok(outer)
    }
}
