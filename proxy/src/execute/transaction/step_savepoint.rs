//! Savepoints for the parts of one statement. They cost no round trip: a branch gets one together
//! with its next statement, and it is never released on the servers.

use super::{Access, Transaction, rollback_to_sql};
use crate::execute::Executor;
use shardline_backend::{BackendError, PooledConnection};
use shardline_error::{
    SqlError,
    failure::{BackendFailure, Failure},
};
use shardline_model::er;

impl Transaction {
    /// Whether a transaction exists, even one that no statement has used yet.
    pub(crate) fn has_begun(&self) -> bool {
        self.open.is_some()
    }

    /// Sets a savepoint in the transaction, and returns its position.
    pub(crate) fn set_step_savepoint(&mut self) -> Result<usize, SqlError> {
        let position = self.open.as_ref().map_or(0, |open| open.savepoints.len());
        self.savepoint(&format!("_shardline_step_{position}"))?;
        if let Some(open) = &mut self.open
            && let Some(point) = open.savepoints.last_mut()
        {
            point.unsent.clone_from(&open.branches);
        }
        Ok(position)
    }
}

impl Executor {
    /// Forgets a savepoint and the later ones, after rolling back to it if `undo` is set.
    pub(crate) async fn end_step_savepoint(
        &mut self,
        position: usize,
        undo: bool,
    ) -> Result<(), Failure> {
        let Some(open) = &mut self.transaction.open else { return Ok(()) };
        let point = open.savepoints.drain(position.min(open.savepoints.len())..).next();
        let Some(point) = point.filter(|_| undo) else { return Ok(()) };
        open.writers.truncate(point.writers);
        self.connections.written.keep(self.transaction.writers());
        for shard in self.transaction.branches().into_iter().filter(|it| !point.unsent.contains(it))
        {
            let Some(connection) = self.connections.branches.take(shard) else { continue };
            let connection = self.roll_back_part(connection, &point.name).await?;
            self.connections.branches.put(connection);
        }
        Ok(())
    }

    /// Rolls back a failed statement's part on one shard. If that fails, part of the statement would
    /// remain, so the whole transaction is rolled back.
    pub(in crate::execute) async fn roll_back_part(
        &mut self,
        mut connection: PooledConnection,
        savepoint: &str,
    ) -> Result<PooledConnection, Failure> {
        let Err(error) = connection.query_ok(&rollback_to_sql(savepoint)).await else {
            return Ok(connection);
        };
        let shard = connection.shard();
        connection.poison();
        drop(connection);

        let reason = match error {
            BackendError::Server { error, .. } if error.code == er::SP_DOES_NOT_EXIST => {
                "a statement failed, and its part there cannot be rolled back alone, because the \
                 transaction has used a table without savepoints, such as an Aria table"
                    .to_owned()
            }
            error => error.to_string(),
        };
        Err(self.lost(shard, Access::WRITE, BackendFailure::Lost(reason)).await)
    }
}
