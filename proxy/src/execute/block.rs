//! Runs a procedure's body on one shard, as an anonymous block.

use super::{
    Executor, Position,
    outgoing::Outgoing,
    relay::{ColumnOverrides, RelayProgress},
    single::{Attempt, SingleRun, broken_off},
    transaction::{Access, Chain, Verb, write_set::WriteSetEntry},
};
use shardline_backend::PooledConnection;
use shardline_error::{
    SqlError,
    failure::{BackendFailure, Failure, server_error},
};
use shardline_model::id::ShardId;
use shardline_router::plan::{InsertId, StatementTraits};
use shardline_txn_driver::{
    announce::{ReadStatus, ShardChecks},
    ticket::Ticket,
};

/// A block whose statements all run on one shard.
#[derive(Debug)]
pub(crate) struct Block {
    pub(crate) shard: ShardId,
    /// One compound statement.
    pub(crate) sql: Vec<u8>,
    /// Whether one of its statements may change rows.
    pub(crate) writes: bool,
    /// What its statements may write or lock.
    pub(crate) notes: Vec<WriteSetEntry>,
}

impl Executor {
    /// Returns the ticket for a block with these reads; `None` if their rows may be in doubt now.
    pub(crate) fn watch_block(&self, block: &Block, reads: &[WriteSetEntry]) -> Option<Ticket> {
        let (distributed, shard) = (&self.shared.distributed, block.shard);
        let checks: ShardChecks = reads.iter().map(|read| (shard, read.check(shard))).collect();
        let watched = distributed.announcements().watch([shard])?;
        (watched.status(&checks) == ReadStatus::Committed)
            .then(|| Ticket::Poll(distributed.clone(), Some(watched), checks))
    }

    /// Forwards the block's result sets, and returns its affected rows. A transaction that the block
    /// leaves open becomes the session's.
    pub(crate) async fn run_block(
        &mut self,
        block: &Block,
        ticket: Option<Ticket>,
    ) -> Result<u64, Failure> {
        let Block { shard, writes, .. } = *block;
        let run = SingleRun {
            shard,
            outgoing: Outgoing::Query(&block.sql),
            traits: StatementTraits { writes, ..StatementTraits::default() },
            insert_id: InsertId::None,
            position: Position::MoreFollow,
            held: true,
            shown: &ColumnOverrides::Own,
        };
        let mut connection = self.connection(shard).await?;
        let forwarded = match self.attempt_block(&mut connection, &run).await {
            Attempt::Answered(forwarded) => forwarded,
            Attempt::ServerError(error) => {
                self.leave(connection, run.access(), true).await?;
                return Err(error.into());
            }
            Attempt::Lost(reason, sent) => {
                connection.discard();
                let failure = self.lost(shard, run.access(), BackendFailure::Lost(reason)).await;
                return Err(broken_off(sent, failure));
            }
            Attempt::Client(lost) => return Err(lost.into()),
        };
        let error = forwarded.error.as_ref().map(server_error);
        if error.is_none() && forwarded.end.warnings > 0 {
            self.fetch_warnings(&mut connection, forwarded.end.warnings).await;
        }
        self.leave_block(connection, block, error.is_some()).await?;
        if let Some(ticket) = ticket
            && ticket.confirm().await.is_err()
        {
            let finish = self.transaction.finish(Verb::Rollback, Chain::No);
            self.finish(finish).await?;
            return Err(SqlError::read_undone(&self.shard_name(shard)).into());
        }
        error.map_or(Ok(forwarded.end.affected_rows), |error: SqlError| Err(error.into()))
    }

    async fn attempt_block(
        &mut self,
        connection: &mut PooledConnection,
        run: &SingleRun<'_>,
    ) -> Attempt {
        let sent = async {
            let entry =
                self.send_in_batch(connection, run.access(), None, run.outgoing.sql()).await?;
            self.read_entry(connection, entry).await
        };
        match sent.await {
            Ok(()) => self.forward_renumbered(connection, run).await,
            Err(BackendFailure::Told(error)) => Attempt::ServerError(error),
            Err(BackendFailure::Lost(reason)) => Attempt::Lost(reason, RelayProgress::Nothing),
        }
    }

    /// Unlike a statement, a block that fails keeps the changes that it has made.
    async fn leave_block(
        &mut self,
        mut connection: PooledConnection,
        block: &Block,
        failed: bool,
    ) -> Result<(), Failure> {
        let access = Access { writes: block.writes, ..Access::READ };
        // An ERR packet has no status flags.
        if failed
            && !connection.is_broken()
            && let Err(error) = connection.ping().await
        {
            return Err(self.lost(block.shard, access, error).await);
        }
        if connection.is_broken() || !connection.in_transaction() {
            return self.leave(connection, access, failed).await;
        }
        if !self.transaction.is_transactional() {
            self.transaction.begin(false, false);
        }
        self.leave(connection, access, false).await?;
        let noted = block
            .notes
            .iter()
            .try_for_each(|note| self.connections.written_mut().note(block.shard, note));
        if noted.is_err() {
            // Rows that are missing from the write set must not be committed.
            let finish = self.transaction.finish(Verb::Rollback, Chain::No);
            self.finish(finish).await?;
        }
        Ok(noted?)
    }
}
