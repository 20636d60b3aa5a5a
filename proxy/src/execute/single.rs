//! Executes `Single` plans: one shard responds, and its packets are forwarded undecoded.

use super::{
    Position,
    outgoing::Outgoing,
    relay::{ActiveRelay, ColumnOverrides, Relay, RelayFailure, RelayProgress},
    transaction::{Access, branches::QueuedPreamble},
};
use crate::execute::Executor;
use bytes::Bytes;
use shardline_backend::{BackendConnection, Cancellation, PooledConnection, TextResult};
use shardline_ddl::shard::definition::WARNINGS_SQL;
use shardline_error::{
    SqlError,
    failure::{BackendFailure, ClientLost, Failure, server_error},
};
use shardline_model::{er, id::ShardId};
use shardline_router::plan::{InsertId, StatementTraits};
use shardline_wire::{
    ErrPacket, OkPacket, Status,
    relay::{EndKind, EndPacket, RequestKind, ResponseSummary},
    response,
};

/// A statement to run on one shard.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SingleRun<'a> {
    pub(crate) shard: ShardId,
    pub(crate) outgoing: Outgoing<'a>,
    /// The statement's properties, such as whether it writes or locks.
    pub(crate) traits: StatementTraits,
    /// How the insert id is determined.
    pub(crate) insert_id: InsertId,
    /// The position of its result among the command's results.
    pub(crate) position: Position,
    /// Whether the last packet is held back until a commit.
    pub(crate) held: bool,
    /// Overrides for the column metadata that the server returns.
    pub(crate) shown: &'a ColumnOverrides,
}

impl SingleRun<'_> {
    /// Returns whether the statement reads or writes.
    pub(crate) fn access(&self) -> Access {
        Access::of(self.traits)
    }

    /// Returns the settings for forwarding the response.
    pub(crate) fn relay(&self, connection: &BackendConnection) -> Relay {
        Relay {
            request: RequestKind::Query,
            capabilities: connection.capabilities(),
            end_packet: self.end_packet(),
        }
    }

    /// Whether the last packet must be held so that it can be modified.
    fn end_packet(&self) -> EndPacket {
        match self.insert_id {
            _ if self.held => EndPacket::Hold,
            InsertId::Generated(_) | InsertId::Offered { .. } | InsertId::Explicit { .. } => {
                EndPacket::Hold
            }
            InsertId::None | InsertId::FromServer | InsertId::IfGenerated { .. } => {
                EndPacket::Forward
            }
        }
    }
}

/// A response that was read to its end.
pub(crate) struct ForwardedResponse {
    /// How the response ended.
    pub(crate) end: ResponseSummary,
    /// The last packet, if it has not been sent yet.
    pub(crate) held: Option<Bytes>,
    /// The error, if it was the whole response.
    pub(crate) error: Option<ErrPacket>,
    /// The warnings, if they have already been read.
    pub(crate) warnings: Option<TextResult>,
}

/// How one attempt ended.
pub(crate) enum Attempt {
    /// The response was forwarded, or its end packet is still to be sent.
    Answered(ForwardedResponse),
    /// The backend rejected a command sent before the statement.
    ServerError(shardline_error::SqlError),
    /// The backend connection was lost.
    Lost(String, RelayProgress),
    /// The client disconnected.
    Client(ClientLost),
}

impl Executor {
    /// Runs a statement on one shard and forwards the response.
    pub(crate) async fn run_single(&mut self, run: SingleRun<'_>) -> Result<(), Failure> {
        self.step(|it| format!("run the statement on {}", it.shard_name(run.shard)));
        let run = SingleRun { held: run.held || self.hides_source_transaction(run.shard), ..run };
        let access = run.access();
        // A read that loses its connection before the response starts is retried once on a fresh
        // connection. In a transaction there is no other connection to use.
        let attempts = if !access.writes { 2 } else { 1 };
        self.run_attempts(&run, attempts).await
    }

    /// Runs an admitted statement, trying at most `attempts` times.
    pub(crate) async fn run_attempts(
        &mut self,
        run: &SingleRun<'_>,
        attempts: usize,
    ) -> Result<(), Failure> {
        let mut attempts_left = attempts;
        loop {
            attempts_left -= 1;
            let mut connection = self.connection(run.shard).await?;
            let attempt = self.attempt(&mut connection, run).await;
            if let Some(outcome) =
                self.handle_attempt(connection, run, attempt, attempts_left > 0).await
            {
                return outcome;
            }
        }
    }

    /// Handles the result of an attempt. Returns `None` if the statement should be retried.
    pub(crate) async fn handle_attempt(
        &mut self,
        mut connection: PooledConnection,
        run: &SingleRun<'_>,
        attempt: Attempt,
        others_left: bool,
    ) -> Option<Result<(), Failure>> {
        let access = run.access();
        match attempt {
            Attempt::Answered(forwarded) => Some(self.answered(connection, run, forwarded).await),
            Attempt::ServerError(error) => {
                let left = Box::pin(self.leave(connection, access, true)).await;
                Some(left.and(Err(error.into())))
            }
            Attempt::Lost(reason, sent) => {
                connection.poison();
                drop(connection);
                let retry = sent == RelayProgress::Nothing
                    && others_left
                    && self.registration.kill.state().is_none()
                    && !self.transaction.is_transactional();
                if retry {
                    return None;
                }
                let lost = self.lost(run.shard, access, BackendFailure::Lost(reason));
                let failure = Box::pin(lost).await;
                Some(Err(broken_off(sent, failure)))
            }
            Attempt::Client(lost) => Some(Err(lost.into())),
        }
    }

    pub(super) async fn attempt(
        &mut self,
        connection: &mut PooledConnection,
        run: &SingleRun<'_>,
    ) -> Attempt {
        match self.send_statement(connection, run.access(), run.outgoing).await {
            Ok(()) => {}
            Err(BackendFailure::Told(error)) => return Attempt::ServerError(error),
            Err(BackendFailure::Lost(reason)) => {
                return Attempt::Lost(reason, RelayProgress::Nothing);
            }
        }
        self.forward_confirmed(connection, run).await
    }

    /// Like [`Self::forward_answer`], for a statement that may commit.
    pub(crate) async fn forward_confirmed(
        &mut self,
        connection: &mut PooledConnection,
        run: &SingleRun<'_>,
    ) -> Attempt {
        if !awaits_confirmation(run.traits, connection) {
            return self.forward_answer(connection, run).await;
        }
        let held = SingleRun { held: true, ..*run };
        let attempt = Box::pin(self.forward_answer(connection, &held)).await;
        if matches!(&attempt, Attempt::Answered(it) if it.end.kind != EndKind::Err)
            && let Err(error) = Box::pin(connection.confirm_commit()).await
        {
            return Attempt::Lost(
                BackendFailure::from(error).into_reason(),
                RelayProgress::Packets,
            );
        }
        attempt
    }

    /// Whether the response can be forwarded without looking at each packet.
    fn relays_unread(&self, run: &SingleRun<'_>) -> bool {
        run.position == Position::Only && !self.governed.inspects_response()
    }

    /// Forwards the response to a statement that was sent.
    pub(crate) async fn forward_answer(
        &mut self,
        connection: &mut PooledConnection,
        run: &SingleRun<'_>,
    ) -> Attempt {
        if self.relays_unread(run) && matches!(run.shown, ColumnOverrides::Own) {
            let mut relaying = run.relay(connection).begin();
            return self.follow(connection, run, &mut relaying).await;
        }
        self.forward_renumbered(connection, run).await
    }

    /// Like [`Self::forward_answer`], for a response that may start at any sequence id.
    pub(super) async fn forward_renumbered(
        &mut self,
        connection: &mut PooledConnection,
        run: &SingleRun<'_>,
    ) -> Attempt {
        let forwarded = Box::pin(self.forward_numbered(connection, run)).await;
        conclude_attempt(connection, forwarded)
    }

    /// Forwards the rest of a response, which may already have started.
    pub(crate) async fn follow(
        &mut self,
        connection: &mut PooledConnection,
        run: &SingleRun<'_>,
        relaying: &mut ActiveRelay,
    ) -> Attempt {
        let forwarded = self.forward(connection, run, relaying).await;
        conclude_attempt(connection, forwarded)
    }

    /// Returns the backend's statement id, preparing the statement if needed; 0 for a text query.
    pub(crate) async fn prepared_id_on(
        &self,
        connection: &mut BackendConnection,
        outgoing: Outgoing<'_>,
    ) -> Result<u32, BackendFailure> {
        let Some(sql) = outgoing.needs_preparation() else { return Ok(0) };
        if let Some(number) = connection.prepared(sql, self.state()) {
            return Ok(number);
        }
        let prepared = Box::pin(async {
            connection.apply(self.state()).await?;
            connection.prepare(sql).await
        });
        Ok(prepared.await?.id)
    }

    /// Forwards a response except its last packet, which is held. The responses to commands
    /// pipelined after the statement come next.
    pub(super) async fn forward_held(
        &mut self,
        connection: &mut PooledConnection,
        run: &SingleRun<'_>,
    ) -> Result<ForwardedResponse, Failure> {
        let forwarded = if self.relays_unread(run) {
            let mut relaying = run.relay(connection).begin();
            self.forward(connection, run, &mut relaying).await
        } else {
            Box::pin(self.forward_numbered(connection, run)).await
        };
        match forwarded {
            Ok(forwarded) => {
                connection.response_resumes();
                Ok(forwarded)
            }
            Err(RelayFailure::Client(lost)) => Err(lost.into()),
            Err(RelayFailure::Backend { reason, sent }) => {
                connection.poison();
                let lost = BackendFailure::Lost(reason);
                let failure = Box::pin(self.lost(run.shard, run.access(), lost)).await;
                Err(broken_off(sent, failure))
            }
        }
    }

    /// Sends a statement with its preamble, and reads the responses to the preamble.
    pub(crate) async fn send_statement(
        &mut self,
        connection: &mut BackendConnection,
        access: Access,
        outgoing: Outgoing<'_>,
    ) -> Result<(), BackendFailure> {
        let entry = self.send_entered(connection, access, outgoing).await?;
        self.read_entry(connection, entry).await
    }

    /// Sends a statement with its preamble, leaving the responses to [`Session::read_entry`].
    pub(super) async fn send_entered(
        &mut self,
        connection: &mut BackendConnection,
        access: Access,
        outgoing: Outgoing<'_>,
    ) -> Result<QueuedPreamble, BackendFailure> {
        let number = self.prepared_id_on(connection, outgoing).await?;
        let entry = self.queue_entry(connection, access, outgoing.text()).await?;
        outgoing.queue(connection, number)?;
        connection.flush().await?;
        Ok(entry)
    }

    async fn forward(
        &mut self,
        connection: &mut PooledConnection,
        run: &SingleRun<'_>,
        relaying: &mut ActiveRelay,
    ) -> Result<ForwardedResponse, RelayFailure> {
        let (pools, shard) = (self.shared.pools.clone(), connection.shard());
        let thread = connection.thread_id();
        let mut killing = None;
        let interrupt = || killing = Some(Cancellation::start(pools, shard, thread));
        let (client, kill) = (&mut self.client, &self.registration.kill);
        let relayed = relaying.run(connection.wire(), client, kill, interrupt).await;
        self.await_kill(connection, killing, run.traits.locks_names).await;
        relayed?;
        let (end, error) = relaying.end(connection.wire(), &mut self.client);
        if !relaying.holds_end() {
            return Ok(ForwardedResponse { end, held: None, error, warnings: None });
        }
        let held = connection.wire().read_packet().await;
        let held = held.map_err(|error| RelayFailure::Backend {
            reason: error.to_string(),
            sent: RelayProgress::Packets,
        })?;
        let error = ErrPacket::decode(&held).ok().filter(|_| end.kind == EndKind::Err);
        Ok(ForwardedResponse { end, held: Some(held), error, warnings: None })
    }

    /// Forwards one of several results, renumbering its packets.
    async fn forward_numbered(
        &mut self,
        connection: &mut PooledConnection,
        run: &SingleRun<'_>,
    ) -> Result<ForwardedResponse, RelayFailure> {
        let relay = run.relay(connection);
        let (pools, shard) = (self.shared.pools.clone(), connection.shard());
        let thread = connection.thread_id();
        let mut killing = None;
        let interrupt = || killing = Some(Cancellation::start(pools, shard, thread));
        let (client, kill) = (&mut self.client, &self.registration.kill);
        let relayed = relay
            .run_numbered(connection.wire(), client, kill, (run.shown, &self.governed), interrupt)
            .await;
        self.await_kill(connection, killing, run.traits.locks_names).await;
        let (end, payload) = relayed?;
        self.count_rows(end.rows.max(end.affected_rows));
        let error = ErrPacket::decode(&payload).ok().filter(|_| end.kind == EndKind::Err);
        Ok(ForwardedResponse { end, held: Some(payload), error, warnings: None })
    }

    /// Waits for a kill in flight, so that it cannot hit the connection's next statement.
    async fn await_kill(
        &self,
        connection: &mut PooledConnection,
        killing: Option<Cancellation>,
        locks_names: bool,
    ) {
        let Some(killing) = killing else { return };
        killing.finish().await;
        if !self.transaction.is_transactional() && !locks_names {
            connection.poison();
        }
    }

    /// Completes a statement: sends any held packet, updates the session and releases the
    /// connection.
    pub(crate) async fn answered(
        &mut self,
        mut connection: PooledConnection,
        run: &SingleRun<'_>,
        forwarded: ForwardedResponse,
    ) -> Result<(), Failure> {
        let failed = forwarded.end.kind == EndKind::Err;
        let end = forwarded.end;
        let outcome = self.tell(&mut connection, run, forwarded).await?;
        let is_answered = !matches!(outcome, Err(Failure::Sql(_)));
        self.count_passed(&mut connection, run.traits, &end).await;
        if run.traits.assigns_variables && failed {
            Box::pin(self.read_back_after_error(&mut connection, run.outgoing.sql())).await;
        } else if run.traits.assigns_variables {
            Box::pin(self.read_back_after_response(&mut connection, run.outgoing.sql())).await?;
        }
        match self.leave(connection, run.access(), failed).await {
            // The client already has its response and cannot be sent a second one.
            Err(Failure::Sql(_)) if is_answered => return Err(ClientLost::StateLost.into()),
            left => left?,
        }
        outcome
    }

    /// Sends any held packet and records the result in the session. Returns the statement's
    /// outcome, which the caller must return: the error of a deadlock or a limit is not sent yet.
    pub(crate) async fn tell(
        &mut self,
        connection: &mut PooledConnection,
        run: &SingleRun<'_>,
        forwarded: ForwardedResponse,
    ) -> Result<Result<(), Failure>, Failure> {
        let end = forwarded.end;
        let failed = end.kind == EndKind::Err;
        if let Some(error) = &forwarded.error {
            self.diagnostics.error(&server_error(error));
        }
        let interrupted = end.error.is_some_and(|(code, _)| code == er::QUERY_INTERRUPTED);
        let is_replaced = failed
            && interrupted
            && forwarded.held.is_some()
            && self.registration.kill.replaces_error();
        if let (Some(payload), false) = (forwarded.held, is_replaced) {
            self.send_end(connection, run, &end, &payload).await?;
        }
        self.note_result(run.insert_id, run.traits.offset, &end);
        // After an error, they would list it again.
        if let Some(warnings) = forwarded.warnings.filter(|_| !failed) {
            self.diagnostics.extend(warnings);
        } else if end.warnings > 0 && !failed {
            Box::pin(self.fetch_warnings(connection, end.warnings)).await;
        }
        Ok(match failed {
            true if is_replaced => Err(SqlError::interrupted().into()),
            true => Err(Failure::Forwarded),
            false => Ok(()),
        })
    }

    async fn send_end(
        &mut self,
        connection: &BackendConnection,
        run: &SingleRun<'_>,
        end: &ResponseSummary,
        payload: &Bytes,
    ) -> Result<(), Failure> {
        let capabilities = connection.capabilities();
        let unreadable = |error: shardline_wire::DecodeError| {
            shardline_error::SqlError::internal(format!(
                "cannot decode the response from a shard: {error}"
            ))
        };
        if end.kind == EndKind::Err {
            self.client.connection().queue_packet(payload);
        } else {
            let rows = end.kind == EndKind::RowsEnd;
            let mut ok = if rows {
                response::decode_rows_end(payload, capabilities).map_err(unreadable)?
            } else {
                OkPacket::decode(payload, capabilities).map_err(unreadable)?
            };
            if let (InsertId::Generated(id), true) = (run.insert_id, ok.affected_rows > 0) {
                ok.last_insert_id = id;
            }
            if let InsertId::Offered { first, count, .. } = run.insert_id
                && (first..first + count).contains(&ok.last_insert_id)
            {
                ok.last_insert_id = first;
            }
            ok.warnings = ok.warnings.saturating_add(self.governed.warnings().len() as u16);
            if run.position == Position::MoreFollow {
                ok.status |= Status::MORE_RESULTS;
            }
            if run.held {
                // The statement's transaction has ended.
                ok.status = ok.status.difference(Status::IN_TRANS);
            }
            let capabilities = self.client.capabilities();
            self.client.connection().queue_with(|out| match rows {
                true => response::encode_rows_end(&ok, capabilities, out),
                false => ok.encode(capabilities, out),
            });
        }
        self.client.flush(&self.registration.kill).await?;
        Ok(())
    }

    /// Records the rows that a statement changed, for ROW_COUNT(), statistics and the audit.
    pub(crate) fn note_affected(&mut self, rows: u64) {
        (self.values_mut().row_count, self.observed.rows) =
            (i64::try_from(rows).unwrap_or(i64::MAX), rows);
    }

    /// Records the values of FOUND_ROWS(), ROW_COUNT() and LAST_INSERT_ID() after a statement.
    pub(crate) fn note_result(&mut self, insert_id: InsertId, offset: u32, end: &ResponseSummary) {
        self.observed.rows = end.rows.max(end.affected_rows);
        match end.kind {
            EndKind::Err => self.values_mut().row_count = -1,
            EndKind::RowsEnd => {
                self.values_mut().row_count = -1;
                self.values_mut().found_rows =
                    end.rows + if end.rows > 0 { offset.into() } else { 0 };
            }
            EndKind::Ok => self.values_mut().row_count = end.affected_rows as i64,
        }
        if end.kind == EndKind::Err {
            return;
        }
        match insert_id {
            InsertId::Generated(id) if end.affected_rows > 0 || end.rows > 0 => {
                self.values_mut().last_insert_id = id
            }
            InsertId::Offered { first, count, is_set } => match end.last_insert_id {
                id if (first..first + count).contains(&id) => {
                    self.values_mut().last_insert_id = first
                }
                id @ 1.. if is_set => self.values_mut().last_insert_id = id,
                _ => {}
            },
            InsertId::Explicit { shown, is_set: true, .. }
                if ![0, shown].contains(&end.last_insert_id) =>
            {
                self.values_mut().last_insert_id = end.last_insert_id;
            }
            InsertId::IfGenerated { named, may_update } => {
                let has_updated = may_update && end.affected_rows != 1;
                if !has_updated && ![0, named].contains(&end.last_insert_id) {
                    self.values_mut().last_insert_id = end.last_insert_id;
                }
            }
            // LAST_INSERT_ID(expr) of an UPDATE comes in the OK packet too.
            InsertId::FromServer | InsertId::None if end.last_insert_id > 0 => {
                self.values_mut().last_insert_id = end.last_insert_id;
            }
            InsertId::None
            | InsertId::FromServer
            | InsertId::Generated(_)
            | InsertId::Explicit { .. } => {}
        }
    }

    /// Fetches FOUND_ROWS() if OFFSET skipped every row. The client already has its response.
    pub(crate) async fn count_passed(
        &mut self,
        connection: &mut BackendConnection,
        traits: StatementTraits,
        end: &ResponseSummary,
    ) {
        // With SQL_CALC_FOUND_ROWS it is fetched anyway, and it can be read only once.
        if is_beyond_rows(traits.offset, end)
            && !traits.assigns_variables
            && let Err(error) = Box::pin(self.read_found_rows(connection)).await
        {
            tracing::debug!(%error, "cannot fetch FOUND_ROWS() for a query");
        }
    }

    /// Fetches a statement's warnings from its connection, after the response was sent.
    pub(crate) async fn fetch_warnings(&mut self, connection: &mut BackendConnection, count: u16) {
        let limits = shardline_backend::TextLimits::default();
        match connection.query_rows(WARNINGS_SQL, limits).await {
            Ok(result) => {
                // A server may count more warnings than it stores.
                let kept = u16::try_from(result.rows.len()).unwrap_or(u16::MAX);
                self.diagnostics.extend(result);
                self.diagnostics.count_only(count.saturating_sub(kept));
            }
            Err(error) => {
                tracing::debug!(%error, "cannot fetch the warnings of a statement");
                self.diagnostics.count_only(count);
            }
        }
    }
}

/// Whether the end of a statement's response must be held until its commit is confirmed.
pub(crate) fn awaits_confirmation(traits: StatementTraits, connection: &BackendConnection) -> bool {
    traits.writes && connection.needs_confirmation() && !connection.in_transaction()
}

/// Whether a query returned no rows but may have skipped some with OFFSET.
pub(crate) fn is_beyond_rows(offset: u32, end: &ResponseSummary) -> bool {
    offset > 0 && end.rows == 0 && end.kind == EndKind::RowsEnd
}

/// Returns the failure for an interrupted response: `failure`, unless a partial packet was sent.
pub(crate) fn broken_off(sent: RelayProgress, failure: Failure) -> Failure {
    match sent {
        RelayProgress::Nothing | RelayProgress::Packets => failure,
        RelayProgress::Broken => {
            Failure::Client(shardline_error::failure::ClientLost::ResultBroken)
        }
    }
}

/// Converts a relay result to an [`Attempt`], marking the connection idle on success.
fn conclude_attempt(
    connection: &mut BackendConnection,
    forwarded: Result<ForwardedResponse, RelayFailure>,
) -> Attempt {
    match forwarded {
        Ok(forwarded) => {
            connection.answered(&forwarded.end);
            Attempt::Answered(forwarded)
        }
        Err(RelayFailure::Backend { reason, sent }) => Attempt::Lost(reason, sent),
        Err(RelayFailure::Client(lost)) => Attempt::Client(lost),
    }
}
