//! Ends a transaction on its branches. Anything more than a plain COMMIT is in [`super::commit`].

use super::{TransactionEnd, Verb, branches::read_ok};
use crate::execute::Executor;
use shardline_backend::{BackendError, PooledConnection};
use shardline_error::{
    SqlError,
    failure::{BackendFailure, Failure},
};
use shardline_model::{er, id::ShardId};
use shardline_results::diagnostics::Level;
use shardline_txn_driver::snapshot::roll_back_in_background;
use shardline_wire::command::Command;
use smallvec::SmallVec;

impl Executor {
    /// Commits or rolls back all branches. The written branches determine the result.
    pub(crate) async fn finish(&mut self, finish: TransactionEnd) -> Result<(), Failure> {
        let written = std::mem::take(&mut self.connections.written);
        let temporary = self.connections.temporary.is_among(&finish.writers);
        self.ends(finish.verb);
        self.step(|_| if finish.verb == Verb::Commit { "commit" } else { "roll back" }.into());
        let finished = match finish.verb {
            Verb::Commit => {
                let phase = self.observed.enter(shardline_stats::Phase::Commit);
                let committed = Box::pin(self.commit(finish, written)).await;
                self.observed.enter(phase);
                committed
            }
            Verb::Rollback => self.finish_plainly(&finish).await,
        };
        if temporary && finished.is_err() {
            // Temporary tables are in no binlog, so they cannot be compensated.
            self.connections.temporary.lose();
        }
        self.ended();
        self.settings.lower();
        finished
    }

    /// Rolls back a statement's implicit transaction and begins it again, with the same
    /// characteristics and write set. Returns false if it has ended or has left changes behind.
    pub(crate) async fn restart_statement(&mut self) -> bool {
        if !self.transaction.is_transactional() {
            return false;
        }
        let finish = self.transaction.restart_statement();
        let rolled_back = self.finish_plainly(&finish).await;
        self.ended();
        rolled_back.is_ok() && !self.diagnostics.has(er::WARNING_NOT_COMPLETE_ROLLBACK)
    }

    /// Sends a plain COMMIT or ROLLBACK to all branches in parallel.
    pub(super) async fn finish_plainly(&mut self, finish: &TransactionEnd) -> Result<(), Failure> {
        let mut sent: SmallVec<PooledConnection, 4> = SmallVec::new();
        let mut outcome = Ok(());
        let commits = |shard| finish.verb == Verb::Commit && finish.writers.contains(&shard);
        for shard in finish.readers.iter().chain(&finish.writers).copied() {
            let Some(mut connection) = self.connections.branches.take(shard) else { continue };
            let sql = finish.verb.sql();
            connection.response_begins().queue_with(|out| Command::Query(sql).encode(out));
            if commits(shard) {
                connection.queue_confirmation();
            }
            let flushed = connection.flush().await;
            match flushed {
                Ok(()) => sent.push(connection),
                Err(error) => {
                    outcome = outcome.and(self.finish_error(finish, shard, error));
                }
            }
        }
        for mut connection in sent {
            let shard = connection.shard();
            let mut answer = read_ok(&mut connection).await;
            if commits(shard) && matches!(answer, Ok(Ok(_))) {
                answer = connection.read_confirmation().await.and(answer);
            }
            match answer {
                Ok(Ok(ok)) if finish.verb == Verb::Rollback && ok.warnings > 0 => {
                    self.warn_of_incomplete_rollback()
                }
                Ok(Ok(_)) => {}
                Ok(Err(error)) => {
                    connection.poison();
                    if finish.writers.contains(&shard) {
                        outcome = Err(error.into());
                    }
                }
                Err(error) => outcome = outcome.and(self.finish_error(finish, shard, error)),
            }
        }
        outcome
    }

    /// A statement with this warning is never retried, since it would be applied twice.
    pub(crate) fn warn_of_incomplete_rollback(&mut self) {
        if !self.diagnostics.has(er::WARNING_NOT_COMPLETE_ROLLBACK) {
            let text = "Some non-transactional changed tables couldn't be rolled back";
            self.diagnostics.push(Level::Warning, er::WARNING_NOT_COMPLETE_ROLLBACK, text);
        }
    }

    /// Maps a connection error at transaction end. It matters only when committing a written
    /// branch.
    pub(super) fn finish_error(
        &self,
        finish: &TransactionEnd,
        shard: ShardId,
        error: BackendError,
    ) -> Result<(), Failure> {
        let reason = BackendFailure::from(error).into_reason();
        match finish.verb {
            Verb::Commit if finish.writers.contains(&shard) => {
                Err(SqlError::commit_unknown(&self.shard_name(shard), &reason).into())
            }
            Verb::Commit | Verb::Rollback => Ok(()),
        }
    }

    /// Ends a transaction that has neither written nor locked rows, without waiting for the shards.
    pub(in crate::execute) fn finish_in_background(&mut self, finish: &TransactionEnd) {
        finish
            .readers
            .iter()
            .filter_map(|shard| self.connections.branches.take(*shard))
            .for_each(roll_back_in_background);
        self.connections.written = Default::default();
        self.ended();
        self.settings.lower();
    }
}
