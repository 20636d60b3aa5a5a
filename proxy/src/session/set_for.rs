//! `SET STATEMENT .. FOR`, where not one shard runs the text as it is: the session has the values while the statement runs.

use super::{Session, failure::Failure, statement::Statement};
use crate::error::SqlError;
use shardline_router::plan::Assignment;
use std::time::Instant;

impl Session {
    /// Runs a statement under other values, which are put back however it ends.
    pub(super) async fn set_for(
        &mut self,
        assignments: &[Assignment],
        statement: Statement<'_>,
    ) -> Result<(), Failure> {
        let (before, mode, settings) = (self.state.clone(), self.mode, self.settings.clone());
        let done = match self.set(assignments).await {
            // A server has read the whole text by then.
            Ok(()) if self.mode != mode => Err(SqlError::not_supported(
                "SET STATEMENT sets an sql_mode by which the statement behind it is read in another way",
                "SET SESSION sql_mode before the statement and put it back after it",
            )
            .into()),
            Ok(()) => {
 self.tracked.clear();
 Box::pin(self.statement(statement, None, Instant::now())).await
}
            Err(failure) => Err(failure),
        };
        for assignment in assignments {
            let Assignment::Session { name, .. } = assignment else { continue };
            match before.variable(name) {
                Some(value) => {
                    // It was there before, so there is room for it.
                    let _ = self.state.set_variable(name, value.clone());
                }
                None => self.state.set_variable_default(name),
            }
        }
        self.mode = mode;
        self.keep_settings(settings);
        done
    }
}
