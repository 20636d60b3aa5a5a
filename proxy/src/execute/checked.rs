//! Single-shard autocommit writes while the guard is on. Such a write must not change rows of an
//! in-doubt distributed transaction. Unless the commit announcements rule that out, one round trip
//! sends BEGIN, the statement, and a packet that commits only if it finds no such lock.

use super::{
    committed::roll_back,
    single::{Attempt, ForwardedResponse, SingleRun},
    transaction::{Access, write_set::WriteSetEntry},
};
use crate::execute::Executor;
use shardline_backend::{BackendError, PooledConnection, TextLimits, TextResult};
use shardline_error::{
    SqlError,
    failure::{BackendFailure, Failure, server_error},
};
use shardline_model::time_zone_log;
use shardline_router::plan::StatementTraits;
use shardline_txn::{
    commit::HolderState,
    coordinator::LOCK_TIMEOUT,
    lock_key::LockCheck,
    sql::{self, OUT_OF_RANGE, Packet, StatementRole},
};
use shardline_txn_driver::{
    announce::WriteOrigin, holders::AwaitedHolders, open::BackendThread, ticket::Ticket,
};
use shardline_wire::relay::EndKind;
use std::time::Instant;

/// Used when a statement may open a snapshot before it acquires its row locks: the check must see
/// everything committed by then.
const READ_COMMITTED: &[u8] = b"SET TRANSACTION ISOLATION LEVEL READ COMMITTED";
const BEGIN: &[u8] = b"START TRANSACTION";

/// The result of the lock check and COMMIT.
enum CheckedCommit {
    /// The packet succeeded. Only that of a write with unlocked reads has no COMMIT.
    Committed,
    /// The check found a lock; the transaction is still open.
    Locked,
    /// The check or COMMIT failed on the server.
    Refused(SqlError),
}

impl Executor {
    /// Gets the ticket for an autocommit write without a lock check, and returns whether it did.
    /// Conflicting commits wait for such a write, so it must be short and restartable.
    pub(crate) fn begin_unchecked(
        &mut self,
        connection: &PooledConnection,
        traits: StatementTraits,
        check: &LockCheck,
    ) -> bool {
        if self.client.may_restart()
            && !traits.returns_rows
            && (traits.inserts_one_row || check.is_keyed())
        {
            let thread =
                BackendThread { shard: connection.shard(), thread: connection.thread_id() };
            let origin = WriteOrigin { session: self.registration.id, thread };
            let write = self.shared.distributed.announcements().begin_write(origin, check);
            self.client.ticket = write.map(Ticket::Write);
        }
        self.client.ticket.is_some()
    }

    async fn run_unchecked(
        &mut self,
        mut connection: PooledConnection,
        run: SingleRun<'_>,
    ) -> Result<(), Failure> {
        let attempt = self.attempt(&mut connection, &run).await;
        if let Attempt::ServerError(_) = attempt {
            // An autocommit write is sent only after its preamble has succeeded.
            self.client.confirm_now();
        }
        self.client.end_ticket();
        self.handle_attempt(connection, &run, attempt, false).await.unwrap_or(Ok(()))
    }

    /// Runs an autocommit write, with the lock check if it needs one.
    pub(crate) async fn run_checked(
        &mut self,
        run: SingleRun<'_>,
        note: &WriteSetEntry,
    ) -> Result<(), Failure> {
        let check = &note.check(run.shard);
        self.step(|it| format!("run the statement on {}, and commit", it.shard_name(run.shard)));
        let since = Instant::now();
        let sources = std::mem::take(&mut self.connections.written_mut().unlocked);
        loop {
            let mut connection = self.connection(run.shard).await?;
            if !self.transaction.has_characteristics()
                && sources.is_empty()
                && !note.logs_time_zone
                && self.begin_unchecked(&connection, run.traits, check)
            {
                return self.run_unchecked(connection, run).await;
            }
            let ending = if sources.is_empty() {
                sql::check_and_commit(check, connection.lock_reads())
            } else {
                sql::read_warnings()
            };
            let name = self.shard_name(run.shard);
            let mut forwarded = self.send_checked(&mut connection, &run, note, &ending).await?;
            let (ended, warnings) = match self.read_ended(&mut connection, &ending).await {
                Ok(ended) => ended,
                Err(lost) => return Err(self.lost(run.shard, Access::WRITE, lost).await),
            };
            let failed = forwarded.end.kind == EndKind::Err;
            match ended {
                // A failed statement has nothing to commit.
                CheckedCommit::Committed if sources.is_empty() => {
                    forwarded.warnings = warnings;
                    return self.answered(connection, &run, forwarded).await;
                }
                _ if failed => {
                    roll_back(&mut connection).await;
                    return self.answered(connection, &run, forwarded).await;
                }
                CheckedCommit::Refused(error) => {
                    roll_back(&mut connection).await;
                    return Err(error.into());
                }
                CheckedCommit::Committed | CheckedCommit::Locked => {}
            }
            let phase = self.observed.enter(shardline_stats::Phase::Locks);
            let is_confirmed = sources.is_empty()
                || Box::pin(sources.confirm(&self.shared.distributed)).await.is_ok();
            let free = match forwarded.end.kind {
                _ if !is_confirmed => false,
                _ if !sources.is_empty() => self.is_free(run.shard, check).await,
                // Its rows were already sent, so it cannot be retried.
                EndKind::RowsEnd => self.is_free(run.shard, check).await,
                EndKind::Ok | EndKind::Err => {
                    let distributed = self.shared.distributed.clone();
                    let mut waited = AwaitedHolders::default();
                    let met = distributed.holders(run.shard, check, None, &mut waited).await;
                    met.holders == HolderState::Free
                }
            };
            self.observed.enter(phase);
            if free {
                forwarded.warnings = warnings;
                return self.commit_checked(connection, &run, forwarded).await;
            }
            let rolled_back = connection.query_ok(sql::ROLLBACK.as_bytes()).await;
            // A warning means that a nontransactional table kept its change.
            let is_kept =
                rolled_back.inspect_err(|_| connection.poison()).is_ok_and(|ok| ok.warnings > 0);
            if is_kept && run.traits.opens_no_snapshot {
                // The statement uses only that table, and compensation never touches it.
                forwarded.warnings = warnings;
                return self.answered(connection, &run, forwarded).await;
            }
            if run.traits.assigns_variables {
                // The next attempt must start with the old values.
                let state = self.unsure_of_variables(self.state().clone(), run.outgoing.sql());
                connection.note_applied(
                    self.unsure_of_variables(state, self.running.function_variables.as_bytes()),
                );
            }
            drop(connection);
            if is_kept {
                self.warn_of_incomplete_rollback();
            }
            if !is_confirmed {
                return Err(SqlError::used_aborted_rows(&name).into());
            }
            let again =
                !is_kept && forwarded.end.kind == EndKind::Ok && since.elapsed() < LOCK_TIMEOUT;
            if !again {
                return Err(SqlError::locked_by_transaction(&name).into());
            }
            let distributed = self.shared.distributed.clone();
            distributed.pause_for_holders(run.shard, check, since).await;
        }
    }

    /// Sends the whole pipeline and forwards the statement's response except its last packet.
    async fn send_checked(
        &mut self,
        connection: &mut PooledConnection,
        run: &SingleRun<'_>,
        note: &WriteSetEntry,
        ending: &Packet,
    ) -> Result<ForwardedResponse, Failure> {
        let sent = async {
            connection.open_for(ending).await?;
            let number = self.prepared_id_on(connection, run.outgoing).await?;
            let text = run.outgoing.text();
            let mut entry = self.queue_entry(connection, Access::WRITE, text).await?;
            let serializable =
                self.state().is_serializable() || self.transaction.next_is_serializable();
            if !run.traits.opens_no_snapshot && !serializable {
                self.queue_before(connection, &mut entry, READ_COMMITTED);
            }
            self.queue_before(connection, &mut entry, BEGIN);
            if note.logs_time_zone && connection.can_log_time_zone() {
                self.queue_before(connection, &mut entry, time_zone_log::CALL.as_bytes());
            }
            run.outgoing.queue(connection, number)?;
            connection.queue_statements(ending);
            connection.flush().await?;
            self.read_entry(connection, entry).await
        };
        match sent.await {
            Ok(()) => {}
            Err(BackendFailure::Told(error)) => return Err(error.into()),
            Err(lost) => {
                connection.poison();
                return Err(self.lost(run.shard, Access::WRITE, lost).await);
            }
        }
        self.forward_held(connection, run).await
    }

    /// Reads the responses to the check and COMMIT, and the statement's warnings.
    async fn read_ended(
        &mut self,
        connection: &mut PooledConnection,
        ending: &Packet,
    ) -> Result<(CheckedCommit, Option<TextResult>), BackendError> {
        let mut answer = connection.read_packet_response(ending, TextLimits::default()).await?;
        let warnings = (!answer.results.is_empty()).then(|| answer.results.swap_remove(0).rows);
        let ended = match answer.failed {
            None => CheckedCommit::Committed,
            Some((StatementRole::Check, error)) if error.code == OUT_OF_RANGE => {
                CheckedCommit::Locked
            }
            Some((_, error)) => CheckedCommit::Refused(server_error(&error)),
        };
        Ok((ended, warnings))
    }

    /// Commits after the conflicting locks are gone; the statement's row locks prevent new ones.
    async fn commit_checked(
        &mut self,
        mut connection: PooledConnection,
        run: &SingleRun<'_>,
        forwarded: ForwardedResponse,
    ) -> Result<(), Failure> {
        match connection.query_ok(sql::COMMIT.as_bytes()).await {
            Ok(_) => self.answered(connection, run, forwarded).await,
            Err(error) => {
                connection.poison();
                Err(self.lost(run.shard, Access::WRITE, error).await)
            }
        }
    }
}
