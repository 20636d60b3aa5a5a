//! Runs the queries of [`shardline_passthrough::metadata_locks`] on an import's source.

use super::{Access, BranchStatus};
use crate::execute::Executor;
use shardline_backend::{PooledConnection, TextLimits};
use shardline_error::{
    SqlError,
    failure::{BackendFailure, Failure},
};
use shardline_model::id::ShardId;
use shardline_passthrough::metadata_locks::{LOCKED, NO_PRIMARY_KEY};
use shardline_txn_driver::open::BackendThread;

const ACCESS: Access = Access { opens_snapshot: false, ..Access::READ };

impl Executor {
    /// Whether a statement on this shard is in a transaction that only keeps its metadata locks, or
    /// makes it atomic. The server's status then differs from the client's.
    pub(crate) fn hides_source_transaction(&self, shard: ShardId) -> bool {
        shard.is_import_source()
            && self.transaction.is_transactional()
            && !self.transaction.is_of_client()
    }

    /// Runs a query in the open transaction. The inner error is the server's.
    pub(crate) async fn lock_in_transaction(
        &mut self,
        source: ShardId,
        sql: &str,
    ) -> Result<Result<(), SqlError>, Failure> {
        let mut may_retry =
            !self.transaction.is_branch(source) && !self.connections.sources.has_locks();
        loop {
            let mut connection = self.connection(source).await?;
            let own = self.state().names().clone();
            self.state_mut().set_names(own.in_utf8());
            let sent = self.send_in_batch(&mut connection, ACCESS, None, sql.as_bytes()).await;
            self.state_mut().set_names(own);

            let entered = match sent {
                Ok(entry) => self.read_entry(&mut connection, entry).await,
                Err(failure) => Err(failure),
            };
            let (answer, has_entered) = match entered {
                Ok(()) => (self.read_lock_result(&mut connection).await?, true),
                failed => (failed, false),
            };
            let answer = match answer {
                Ok(()) => Ok(()),
                Err(BackendFailure::Told(error)) => Err(error),
                Err(lost) => {
                    connection.discard();
                    // The server may have closed an idle connection.
                    if std::mem::take(&mut may_retry) && !self.transaction.is_branch(source) {
                        continue;
                    }
                    return Err(self.lost(source, ACCESS, lost).await);
                }
            };

            let is_intended =
                |error: &SqlError| error.number == NO_PRIMARY_KEY || LOCKED.contains(&error.number);
            if has_entered && answer.as_ref().err().is_none_or(is_intended) {
                // Under LOCK TABLES, the server reports no transaction until it has used a table.
                self.transaction.answered(
                    source,
                    ACCESS,
                    BranchStatus { in_transaction: true, failed: false },
                );
                self.connections.branches.put(connection);
            } else {
                self.leave(connection, ACCESS, true).await?;
            }
            return Ok(answer);
        }
    }

    /// Runs a query on a connection that is not the session's. The inner error is the server's.
    pub(crate) async fn lock_aside(
        &mut self,
        connection: &mut PooledConnection,
        sql: &str,
    ) -> Result<Result<(), SqlError>, Failure> {
        let mut state = self.state().clone();
        state.set_names(state.names().in_utf8());
        let asked = connection.query_under(&state, sql.as_bytes(), TextLimits::default());
        match self.await_interruptibly(asked).await?.map_err(BackendFailure::from) {
            Ok(_) => Ok(Ok(())),
            Err(BackendFailure::Told(error)) => Ok(Err(error)),
            Err(BackendFailure::Lost(reason)) => {
                Err(SqlError::shard_unreachable(&self.shard_name(connection.shard()), &reason)
                    .into())
            }
        }
    }

    async fn read_lock_result(
        &mut self,
        connection: &mut PooledConnection,
    ) -> Result<Result<(), BackendFailure>, Failure> {
        let place = BackendThread { shard: connection.shard(), thread: connection.thread_id() };
        let (read, _) = self.working(&[place], connection.read_rows(TextLimits::default())).await?;
        Ok(read.map(drop).map_err(BackendFailure::from))
    }
}
