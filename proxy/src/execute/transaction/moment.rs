//! One moment for a statement on several servers: NOW() and its kin, and columns that take the time by themselves, say the
//! same in all of its rows. It is the proxy's, and reaches the servers as `timestamp` with the session's other state.

use crate::{
    error::{
        SqlError,
        failure::{BackendFailure, Failure},
    },
    execute::Executor,
};
use shardline_backend::state::SqlLiteral;
use shardline_model::id::ShardId;
use shardline_router::plan::{DdlKind, Plan};
use std::time::{SystemTime, UNIX_EPOCH};

const TIMESTAMP: &str = "timestamp";

/// Whether the client's own expressions are evaluated more than once, or in more than one place.
pub(crate) fn is_on_several(plan: &Plan) -> bool {
    match plan {
        Plan::Scatter(_) | Plan::Compute(_) => true,
        Plan::Write(write) => write.parts.len() > 1 || write.load.is_some(),
        // Rows get the default of a new column.
        Plan::Ddl(ddl) => matches!(ddl.kind, DdlKind::AlterTable { .. }),
        Plan::Single(_)
        | Plan::Rehearse(_)
        | Plan::Session(_)
        | Plan::Rewrite(..)
        | Plan::Refuse(_) => false,
    }
}

impl Executor {
    /// Until [`Session::release_clock`] it is now. False when the client, or a statement around this one, has said
    /// what time it is.
    pub(crate) fn stop_clock(&mut self) -> Result<bool, SqlError> {
        if self.state.variable(TIMESTAMP).is_some() {
            return Ok(false);
        }
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let now = SqlLiteral::recorded(&format!("{}.{:06}", now.as_secs(), now.subsec_micros()));
        let set = self.state.set_variable(TIMESTAMP, now);
        set.map_err(|error| SqlError::internal(error.to_string()))?;
        self.has_moment = true;
        Ok(true)
    }

    pub(crate) fn release_clock(&mut self) {
        self.state.set_variable_default(TIMESTAMP);
        self.has_moment = false;
    }

    /// Gives branches their own clocks back before they commit: a branch that seems to have been prepared long ago is taken
    /// for one whose proxy is gone.
    pub(super) async fn release_clocks_of(&mut self, shards: &[ShardId]) -> Result<(), Failure> {
        if !self.has_moment && self.state.variable(TIMESTAMP).is_some() {
            return Ok(());
        }
        for shard in shards {
            let Some(connection) = self.branches.get_mut(*shard) else { continue };
            if connection.applied().variable(TIMESTAMP).is_none() {
                continue;
            }
            let mut state = connection.applied().clone();
            state.set_variable_default(TIMESTAMP);
            if let Err(error) = Box::pin(connection.apply(&state)).await {
                // Closing it rolls it back.
                drop(self.branches.take(*shard));
                let reason = BackendFailure::from(error).into_reason();
                return Err(SqlError::transaction_lost(&self.shard_name(*shard), &reason).into());
            }
        }
        Ok(())
    }
}
