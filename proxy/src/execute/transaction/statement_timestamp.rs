//! The statement timestamp. When a statement runs on several servers, the proxy sets `timestamp` in
//! the session state, so that NOW() and automatic timestamp columns agree in all rows.

use crate::execute::Executor;
use shardline_backend::{StatementBatch, variables::TIMESTAMP};
use shardline_error::{
    SqlError,
    failure::{BackendFailure, Failure},
};
use shardline_model::id::ShardId;
use shardline_router::plan::{DdlKind, Plan};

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
    /// Resets `timestamp` on the branches before they commit. Otherwise a branch could appear to
    /// have been prepared long ago, and be treated as abandoned by its proxy.
    pub(super) async fn release_clocks_of(&mut self, shards: &[ShardId]) -> Result<(), Failure> {
        if self.variables.has_client_timestamp() {
            return Ok(());
        }
        for shard in shards {
            let Some(connection) = self.connections.branches.get_mut(*shard) else { continue };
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
                drop(self.connections.branches.take(*shard));
                let reason = BackendFailure::from(error).into_reason();
                return Err(SqlError::transaction_lost(&self.shard_name(*shard), &reason).into());
            }
        }
        Ok(())
    }
}
