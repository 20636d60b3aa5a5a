//! The statement timestamp. When a statement runs on several servers, the proxy sets `timestamp` in
//! the session state, so that NOW() and automatic timestamp columns agree in all rows.

use crate::execute::Executor;
use shardline_backend::{StatementBatch, state::SqlLiteral};
use shardline_error::{
    SqlError,
    failure::{BackendFailure, Failure},
};
use shardline_model::id::ShardId;
use shardline_router::plan::{DdlKind, Plan};
use std::time::{SystemTime, UNIX_EPOCH};

const TIMESTAMP: &str = "timestamp";

/// Whether the client's expressions are evaluated more than once, or on more than one server.
pub(crate) fn is_on_several(plan: &Plan) -> bool {
    match plan {
        Plan::Scatter(_) | Plan::Compute(_) => true,
        Plan::Write(write) => write.parts.len() > 1 || write.load.is_some(),
        // Existing rows get the default of a new column, and a converted value may get the time.
        Plan::Ddl(ddl) => matches!(ddl.kind, DdlKind::AlterTable { .. }),
        Plan::StagedWrite(write) => write.conflicts.as_ref().is_some_and(|it| it.probe.is_some()),
        Plan::Single(_)
        | Plan::Steps(_)
        | Plan::Session(_)
        | Plan::Rewrite(..)
        | Plan::Refuse(_) => false,
    }
}

impl Executor {
    /// Pins `timestamp` to the current time until [`Session::unpin_timestamp`]. Returns false if the
    /// client or an enclosing statement has already set it.
    pub(crate) fn pin_timestamp(&mut self) -> Result<bool, SqlError> {
        if self.state.variable(TIMESTAMP).is_some() {
            return Ok(false);
        }
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let now =
            SqlLiteral::from_trusted(&format!("{}.{:06}", now.as_secs(), now.subsec_micros()));
        let set = self.state.set_variable(TIMESTAMP, now);
        set.map_err(|error| SqlError::internal(error.to_string()))?;
        self.has_pinned_timestamp = true;
        Ok(true)
    }

    pub(crate) fn unpin_timestamp(&mut self) {
        self.state.set_variable_default(TIMESTAMP);
        self.has_pinned_timestamp = false;
    }

    /// Resets `timestamp` on the branches before they commit. Otherwise a branch could appear to
    /// have been prepared long ago, and be treated as abandoned by its proxy.
    pub(super) async fn release_clocks_of(&mut self, shards: &[ShardId]) -> Result<(), Failure> {
        if !self.has_pinned_timestamp && self.state.variable(TIMESTAMP).is_some() {
            return Ok(());
        }
        for shard in shards {
            let Some(connection) = self.branches.get_mut(*shard) else { continue };
            if connection.applied().variable(TIMESTAMP).is_none() {
                continue;
            }
            let mut state = connection.applied().clone();
            state.set_variable_default(TIMESTAMP);
            let mut batch = StatementBatch::default();
            let reset = async {
                connection.restore_in(&mut batch, &state)?;
                connection.run_batch(batch).await
            };
            if let Err(error) = Box::pin(reset).await {
                // Closing the connection rolls the branch back.
                drop(self.branches.take(*shard));
                let reason = BackendFailure::from(error).into_reason();
                return Err(SqlError::transaction_lost(&self.shard_name(*shard), &reason).into());
            }
        }
        Ok(())
    }
}
