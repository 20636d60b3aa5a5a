//! A session's backend connections: checks them out of the pools, applies the session's state and
//! transaction to them, holds them while they are branches, and returns them.

use super::{Access, BranchAction, BranchStatus, Verb};
use crate::execute::{
    Executor,
    relay::{Interruption, interruption},
};
use shardline_backend::{
    BackendConnection, BackendError, Cancellation, ConnRequest, OverflowPermit, PooledConnection,
    QueuePriority, SentBatch, StatementBatch,
};
use shardline_error::{
    SqlError,
    failure::{BackendFailure, ClientLost, Failure, server_error},
};
use shardline_model::{er, id::ShardId, time_zone_log};
use shardline_txn_driver::open::{BackendThread, BackendThreads};
use shardline_wire::{ErrPacket, OkPacket, Status, command::Command, response::ERR};
use smallvec::SmallVec;
use std::{sync::Weak, time::Instant};

/// Connections that the session holds between statements.
#[derive(Default)]
pub(crate) struct Branches {
    held: SmallVec<PooledConnection, 2>,
    /// The pass, if any, that let one of these connections exceed the pool limit.
    pass: Weak<OverflowPermit>,
}

impl Branches {
    pub(crate) fn take(&mut self, shard: ShardId) -> Option<PooledConnection> {
        let at = self.held.iter().position(|connection| connection.shard() == shard)?;
        Some(self.held.swap_remove(at))
    }

    pub(crate) fn get(&self, shard: ShardId) -> Option<&PooledConnection> {
        self.held.iter().find(|connection| connection.shard() == shard)
    }

    pub(crate) fn get_mut(&mut self, shard: ShardId) -> Option<&mut PooledConnection> {
        self.held.iter_mut().find(|connection| connection.shard() == shard)
    }

    pub(crate) fn put(&mut self, connection: PooledConnection) {
        debug_assert!(self.held.iter().all(|held| held.shard() != connection.shard()));
        self.held.push(connection);
    }

    /// Returns the shard and server thread id of each held connection.
    pub(crate) fn places(&self) -> BackendThreads {
        let place =
            |one: &PooledConnection| BackendThread { shard: one.shard(), thread: one.thread_id() };
        self.held.iter().map(place).collect()
    }

    /// Releases all connections. Those that are not clean are closed.
    pub(crate) fn clear(&mut self) {
        self.held.clear();
    }
}

/// The number of responses that precede the statement's own.
#[derive(Debug, Default)]
pub(crate) struct QueuedPreamble {
    preamble: usize,
    /// Set if the preamble and the statement are one batch.
    batch: Option<SentBatch>,
}

impl Executor {
    /// Returns the transaction's connection to the shard, or checks one out of the pool.
    pub(crate) async fn connection(&mut self, shard: ShardId) -> Result<PooledConnection, Failure> {
        if let Some(held) = self.connections.branches.take(shard) {
            return Ok(held);
        }
        if let Some(kept) = self.connections.temporary.take(shard) {
            return Ok(kept);
        }
        if self.connections.temporary.is_lost() {
            return Err(self.temporary_lost(shard));
        }
        if self.connections.temporary.is_lent(shard) {
            let what =
                "the statement needs the connection that holds its temporary tables twice at once";
            let instead = "store one part of the query in a temporary table first";
            return Err(SqlError::not_supported(what, instead).into());
        }
        if shard.is_import_source() {
            return Box::pin(self.source_connection(shard)).await;
        }
        if self.transaction.snapshot().is_some() && !self.transaction.is_branch(shard) {
            return Box::pin(self.join_snapshot(shard)).await;
        }
        self.connection_outside_transaction(shard).await
    }

    /// Checks out a connection to the shard that is not part of the transaction.
    pub(crate) async fn connection_outside_transaction(
        &mut self,
        shard: ShardId,
    ) -> Result<PooledConnection, Failure> {
        self.checkout(shard, self.wanted()).await
    }

    /// Like [`Self::connection_outside_transaction`], for any class of connection.
    pub(in crate::execute) async fn checkout(
        &mut self,
        shard: ShardId,
        wanted: ConnRequest,
    ) -> Result<PooledConnection, Failure> {
        if let Some(idle) = self.shared.pools.try_checkout(shard, wanted) {
            return Ok(idle);
        }
        Box::pin(self.new_connection(shard, wanted)).await
    }

    async fn new_connection(
        &mut self,
        shard: ShardId,
        wanted: ConnRequest,
    ) -> Result<PooledConnection, Failure> {
        let shared = self.shared.clone();
        let pools = &shared.pools;
        let (waiting, phase) =
            (Instant::now(), self.observed.enter(shardline_stats::Phase::Connection));
        let rank = match self.transaction.branches().as_slice() {
            [] => QueuePriority::Usual,
            _ if self.connections.branches.pass.strong_count() > 0 => QueuePriority::Pass,
            _ => QueuePriority::Holder,
        };
        let checkout = pools.checkout(shard, ConnRequest { rank, ..wanted });
        tokio::pin!(checkout);
        let taken = tokio::select! {
            biased;
            taken = &mut checkout => taken,
            event = interruption(&mut self.client, &self.registration.kill, true) => {
                return Err(match event {
                    Interruption::Query => SqlError::interrupted().into(),
                    Interruption::Lost(lost) => lost.into(),
                });
            }
        };
        shared.metrics.checkout_seconds.record(waiting.elapsed().as_secs_f64());
        self.observed.enter(phase);
        if let Some(pass) = taken.as_ref().ok().and_then(PooledConnection::pass) {
            self.connections.branches.pass = pass;
        }
        let home = pools.home(shard);
        if taken.is_err() && home != shard {
            // The replica is unavailable: fall back to the primary.
            self.connections.freshness().ask_primary();
            return Box::pin(self.checkout(home, wanted)).await;
        }
        taken.map_err(|error| match BackendFailure::from(error) {
            BackendFailure::Told(error) => error.into(),
            BackendFailure::Lost(reason) => {
                SqlError::shard_unreachable(&self.shard_name(shard), &reason).into()
            }
        })
    }

    /// Queues what must precede a statement on the connection: session state, BEGIN and savepoints.
    /// `text` is the client's SQL that follows, if any.
    pub(crate) async fn queue_entry(
        &mut self,
        connection: &mut BackendConnection,
        access: Access,
        text: &[u8],
    ) -> Result<QueuedPreamble, BackendFailure> {
        self.begin_entry(connection)?;
        connection.expect(text).await?;
        connection.queue_restore(self.state())?;
        // An autocommit write cannot be rolled back, so it is sent only once the state is known to
        // be applied. After a BEGIN it can be pipelined.
        let undoable = self.transaction.is_explicit();
        if connection.is_restoring() && access.writes && !undoable {
            Box::pin(async {
                connection.flush().await?;
                connection.finish_restore().await
            })
            .await?;
        }
        let preamble = self.preamble_for(connection, access);
        for sql in &preamble {
            connection.response_begins().queue_with(|out| Command::Query(sql).encode(out));
        }
        Ok(QueuedPreamble { preamble: preamble.len(), batch: None })
    }

    /// The transaction's statements that the caller sends after it has restored the session state.
    fn preamble_for(
        &mut self,
        connection: &mut BackendConnection,
        access: Access,
    ) -> SmallVec<Vec<u8>, 2> {
        let mut preamble = self.transaction.preamble(connection.shard());
        if self.connections.sources.has_locks() {
            self.connections.sources.keep_locks(
                connection.shard(),
                &mut preamble,
                self.transaction.autocommit(),
            );
        }
        if preamble.first().is_some_and(|sql| sql.starts_with(b"SET TRANSACTION")) {
            connection.note_characteristics();
        }
        if access.writes
            && self.connections.written.logs_time_zone
            && self.transaction.is_transactional()
            && connection.can_log_time_zone()
        {
            preamble.push(time_zone_log::CALL.into());
        }
        if let Some(triggers) = self.triggers_on(connection).filter(|_| access.writes) {
            preamble.extend(triggers.before_write(self.values().last_insert_id).map(Vec::from));
        }
        preamble
    }

    fn begin_entry(&mut self, connection: &mut BackendConnection) -> Result<(), BackendFailure> {
        if !connection.wire().buffered().is_empty() {
            // Unread bytes would be mistaken for this statement's response.
            connection.poison();
            return Err(BackendFailure::Lost("the server sent unsolicited data".into()));
        }
        self.enter(connection.shard(), connection.thread_id());
        Ok(())
    }

    /// Sends the preamble, `before` and a statement, in one batch if possible. The statement's
    /// response may then start at any sequence id.
    pub(crate) async fn send_batched(
        &mut self,
        connection: &mut BackendConnection,
        access: Access,
        before: Option<&[u8]>,
        sql: &[u8],
    ) -> Result<QueuedPreamble, BackendFailure> {
        if connection.can_batch(sql) {
            return self.send_in_batch(connection, access, before, sql).await;
        }
        let mut entry = self.queue_entry(connection, access, sql).await?;
        before.into_iter().for_each(|before| self.queue_before(connection, &mut entry, before));
        connection.response_begins().queue_with(|out| Command::Query(sql).encode(out));
        connection.flush().await?;
        Ok(entry)
    }

    /// Like [`Self::send_batched`], for SQL that is known to be one statement.
    pub(in crate::execute) async fn send_in_batch(
        &mut self,
        connection: &mut BackendConnection,
        access: Access,
        before: Option<&[u8]>,
        sql: &[u8],
    ) -> Result<QueuedPreamble, BackendFailure> {
        self.begin_entry(connection)?;
        let mut batch = StatementBatch::default();
        connection.restore_in(&mut batch, self.state())?;
        let preamble = self.preamble_for(connection, access);
        preamble.iter().map(Vec::as_slice).chain(before).for_each(|sql| batch.push_preamble(sql));
        batch.push(sql);
        Ok(QueuedPreamble { preamble: 0, batch: Some(connection.send_batch(batch).await?) })
    }

    /// Queues one more statement before the client's.
    pub(crate) fn queue_before(
        &mut self,
        connection: &mut BackendConnection,
        entry: &mut QueuedPreamble,
        sql: &[u8],
    ) {
        connection.response_begins().queue_with(|out| Command::Query(sql).encode(out));
        entry.preamble += 1;
    }

    /// Reads the responses to what [`Session::queue_entry`] queued. The statement's own is next.
    pub(crate) async fn read_entry(
        &mut self,
        connection: &mut BackendConnection,
        entry: QueuedPreamble,
    ) -> Result<(), BackendFailure> {
        if !connection.is_restoring() && entry.preamble == 0 && entry.batch.is_none() {
            connection.finish_restore().await?;
            connection.response_resumes();
            return Ok(());
        }
        Box::pin(self.read_preamble(connection, entry)).await
    }

    async fn read_preamble(
        &mut self,
        connection: &mut BackendConnection,
        entry: QueuedPreamble,
    ) -> Result<(), BackendFailure> {
        if let Some(batch) = entry.batch {
            return Ok(connection.read_batch(batch, 1).await?);
        }
        connection.finish_restore().await?;
        for _ in 0..entry.preamble {
            if let Err(error) = read_ok(connection).await?
                && error.number != er::CHECK_NOT_IMPLEMENTED
            {
                // The statement is already pipelined; closing the connection rolls it back.
                connection.poison();
                return Err(BackendFailure::Told(error));
            }
        }
        connection.response_resumes();
        Ok(())
    }

    /// Holds or releases the connection once a statement's response is fully read.
    pub(crate) async fn leave(
        &mut self,
        mut connection: PooledConnection,
        access: Access,
        failed: bool,
    ) -> Result<(), Failure> {
        let shard = connection.shard();
        if connection.is_broken() {
            // The preamble failed, but the statement was already pipelined behind it: only closing
            // the connection rolls it back.
            let name = self.shard_name(shard);
            drop(connection);
            return match self.transaction.lost(shard) {
                Some(finish) => {
                    // A failure closes the connection, which rolls back too.
                    let _ = Box::pin(self.finish(finish)).await;
                    let reason = "the server rejected the session's settings or a savepoint";
                    Err(SqlError::transaction_lost(&name, reason).into())
                }
                None => Ok(()),
            };
        }
        if failed && self.transaction.is_transactional() {
            // An ERR packet has no status flags: check whether the transaction is still open.
            if let Err(error) = Box::pin(connection.ping()).await {
                return Err(Box::pin(self.lost(shard, access, error)).await);
            }
        }
        let answer = BranchStatus { in_transaction: connection.in_transaction(), failed };
        match self.transaction.answered(shard, access, answer) {
            BranchAction::Hold => self.connections.branches.put(connection),
            BranchAction::Release => self.left(shard),
            BranchAction::Ended(finish) => {
                // A handler may have hidden the error.
                connection.note_characteristics();
                drop(connection);
                Box::pin(self.finish(finish)).await?;
            }
        }
        Ok(())
    }

    /// Holds or releases a connection that ran no client statement.
    pub(crate) fn hold_or_release(&mut self, connection: PooledConnection) {
        let shard = connection.shard();
        let is_branch = self.transaction.is_branch(shard);
        match is_branch {
            true => self.connections.branches.put(connection),
            false => self.left(shard),
        }
    }

    /// Handles a connection lost during a statement: rolls back the transaction's other branches
    /// and returns the error for the client.
    pub(crate) async fn lost(
        &mut self,
        shard: ShardId,
        access: Access,
        error: impl Into<BackendFailure>,
    ) -> Failure {
        let reason = match error.into() {
            BackendFailure::Told(error) => return error.into(),
            BackendFailure::Lost(reason) => reason,
        };
        let name = self.shard_name(shard);
        let commits = access.writes || access.changes_sequence;
        match self.transaction.lost(shard) {
            Some(finish) => {
                // If this rollback fails, the connection is closed, which rolls back too.
                let _ = self.finish(finish).await;
                SqlError::transaction_lost(&name, &reason).into()
            }
            // The branch had only just been sent BEGIN, so nothing was committed.
            None if self.transaction.is_explicit() => {
                let finish = self.transaction.finish(Verb::Rollback, super::Chain::No);
                let _ = self.finish(finish).await;
                SqlError::transaction_lost(&name, &reason).into()
            }
            None if commits && self.registration.kill.state().is_some() => {
                SqlError::commit_unknown(&name, "the statement was cancelled").into()
            }
            None => SqlError::shard_lost(&name, &reason, commits).into(),
        }
    }

    /// Runs a savepoint statement on every branch and waits for the responses.
    pub(crate) async fn on_branches(&mut self, sql: &[u8]) -> Result<(), Failure> {
        for shard in self.transaction.branches() {
            let Some(mut connection) = self.connections.branches.take(shard) else { continue };
            // A rollback to a savepoint drops the later ones, so their order must be kept.
            let mut statements = shardline_backend::StatementBatch::default();
            for unsent in self.transaction.preamble(shard) {
                statements.push(&unsent);
            }
            if let Err(error) = connection.run_batch(statements).await {
                return Err(self
                    .lost(shard, Access::READ, BackendFailure::Lost(error.to_string()))
                    .await);
            }
            self.transaction.open.iter_mut().for_each(|it| it.mark_savepoints_sent(shard));
            match connection.query_ok(sql).await {
                Ok(_) => self.connections.branches.put(connection),
                Err(BackendError::Server { error, .. }) => {
                    self.connections.branches.put(connection);
                    return Err(server_error(&error).into());
                }
                Err(error) => return Err(self.lost(shard, Access::READ, error).await),
            }
        }
        Ok(())
    }

    /// Returns the shard's display name.
    pub(crate) fn shard_name(&self, shard: ShardId) -> String {
        self.shared.meta.catalog().shard_name(self.shared.pools.home(shard))
    }
}

impl Executor {
    /// Reads an OK or ERR packet while watching for KILL and client disconnect. A killed statement
    /// returns its error.
    pub(crate) async fn read_next_ok_watched(
        &mut self,
        connection: &mut PooledConnection,
    ) -> Result<Result<OkPacket, SqlError>, WatchFailure> {
        let place = BackendThread { shard: connection.shard(), thread: connection.thread_id() };
        let answer = self.working(&[place], read_next_ok(connection)).await;
        let (answer, killed) = answer.map_err(WatchFailure::Client)?;
        if killed && !self.transaction.is_transactional() {
            connection.poison();
        }
        answer.map_err(|error| WatchFailure::Backend(error.into()))
    }

    /// Awaits `work` on the backend connections `at`, while watching for KILL and client
    /// disconnect. KILL QUERY is forwarded to them; the returned flag says whether it was.
    pub(crate) async fn working<T>(
        &mut self,
        at: &[BackendThread],
        work: impl Future<Output = T>,
    ) -> Result<(T, bool), ClientLost> {
        let mut kills = Vec::new();
        // The kill stays pending, and `at` may be empty: watching for it again would never yield.
        let mut is_interrupted = false;
        tokio::pin!(work);
        let done = loop {
            tokio::select! {
                biased;
                done = &mut work => break done,
                event = interruption(
                    &mut self.client,
                    &self.registration.kill,
                    !is_interrupted,
                ) => match event {
                    Interruption::Query => {
                        is_interrupted = true;
                        let pools = &self.shared.pools;
                        let kill = |at: &BackendThread| {
                            Cancellation::start(pools.clone(), at.shard, at.thread)
                        };
                        kills.extend(at.iter().map(kill));
                    }
                    Interruption::Lost(lost) => return Err(lost),
                },
            }
        };
        let killed = !kills.is_empty();
        for kill in kills {
            // The KILL must not hit the connection's next statement.
            kill.finish().await;
        }
        Ok((done, killed))
    }
}

/// Why a watched read returned no response.
pub(crate) enum WatchFailure {
    /// The backend failed.
    Backend(BackendFailure),
    /// The client disconnected.
    Client(ClientLost),
}

/// Reads a response that is an OK or ERR packet.
pub(crate) async fn read_ok(
    connection: &mut BackendConnection,
) -> Result<Result<OkPacket, SqlError>, BackendError> {
    connection.wire().set_sequence(1);
    read_next_ok(connection).await
}

async fn read_next_ok(
    connection: &mut BackendConnection,
) -> Result<Result<OkPacket, SqlError>, BackendError> {
    let payload = match connection.wire().read_packet().await {
        Ok(payload) => payload,
        Err(error) => return Err(connection.fail_with_io_error(error)),
    };
    let capabilities = connection.capabilities();
    if payload.first() == Some(&ERR) {
        let error = match ErrPacket::decode(&payload) {
            Ok(error) => error,
            Err(source) => return Err(connection.unreadable(source)),
        };
        connection.response_failed();
        return Ok(Err(server_error(&error)));
    }
    match OkPacket::decode(&payload, capabilities) {
        Ok(ok) if ok.status.contains(Status::MORE_RESULTS) || payload.first() != Some(&0) => {
            Err(connection.unexpected("expected a single OK packet"))
        }
        Ok(ok) => {
            connection.response_ended(ok.status);
            Ok(Ok(ok))
        }
        Err(source) => Err(connection.unreadable(source)),
    }
}
