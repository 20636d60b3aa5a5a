//! Runs the statements inside a procedure, buffering each response until its fate is known, or has
//! one shard run them all.

use super::{
    ProcedureStepError,
    convert::Cell,
    frame::Frame,
    pushdown::{self, BodyPlan, Pushdown},
};
use crate::{
    config::ReadConsistency,
    execute::{
        Position, statement::Statement, statement_context::StatementContext,
        transaction::commit::is_guarded,
    },
    session::Session,
};
use bytes::{Buf, Bytes, BytesMut};
use shardline_backend::{TextResult, config::ReadFrom, state::Names};
use shardline_error::{
    SqlError,
    failure::{Failure, server_error},
};
use shardline_programs::value::{ResultFormat, TypedValue, Value};
use shardline_results::answer::Protocol;
use shardline_router::procedure::Target;
use shardline_wire::{
    Capabilities, ErrPacket, OkPacket,
    column::{self, ColumnDefinition},
    connection::{HeldOutput, Overflow},
    packet::{HEADER_LENGTH, PAYLOAD_MAX},
    response::{ERR, OK, ends_rows},
    row::TextRow,
    spool::Spool,
};
use std::time::Instant;

/// Maximum bytes of rows buffered for a cursor or a variable.
pub(crate) const ROWS_BYTES_MAX: usize = 64 << 20;
/// A larger result starts streaming to the client before it is known to be complete.
const RESULT_BYTES_MAX: usize = 1 << 20;

/// Whether one of a query's first words is the modifier SQL_CALC_FOUND_ROWS.
pub(super) fn calculates_found_rows(sql: &[u8]) -> bool {
    let words = sql.split(u8::is_ascii_whitespace).filter(|it| !it.is_empty());
    words.take(8).any(|word| word.eq_ignore_ascii_case(b"SQL_CALC_FOUND_ROWS"))
}

/// The response to a statement.
pub(crate) enum Response {
    Ok(OkPacket),
    Rows(TextResult),
}

/// Returns a statement whose response is not the last one.
pub(crate) fn inner(sql: &[u8], protocol: Protocol) -> Statement<'_> {
    Statement { protocol, ..Statement::text(sql, Position::MoreFollow) }
}

impl Session {
    /// Runs a statement. Its result set goes to the client; its OK packet or error does not.
    pub(crate) async fn run_inside(
        &mut self,
        sql: &[u8],
        protocol: Protocol,
    ) -> Result<(), ProcedureStepError> {
        let overflow = if self.discards_results { Overflow::Drop } else { Overflow::Send };
        let held = self.held(inner(sql, protocol), RESULT_BYTES_MAX, overflow).await?;
        if self.discards_results
            || held.overflown
            || held.packets.get(HEADER_LENGTH).is_none_or(|first| *first == OK)
        {
            return Ok(());
        }
        if self.running_writes.scopes > 0 {
            let text = "Not allowed to return a result set from a trigger or function";
            return Err(SqlError::of_program(1415, b"0A000", text).into());
        }
        if !self.exec.client.capabilities.contains(Capabilities::MULTI_RESULTS) {
            let text = "PROCEDURE can't return a result set in the given context";
            return Err(SqlError::of_program(1312, b"0A000", text).into());
        }
        self.exec.client.connection.queue_raw(&held.packets);
        self.exec.client.connection.set_sequence(held.sequence);
        let sent = self.exec.client.flush(&self.exec.registration.kill).await;
        sent.map_err(|lost| ProcedureStepError::Ended(lost.into()))
    }

    /// Returns the block that runs the procedure's body on one shard, if that is possible now.
    pub(super) fn pushdown(&mut self, frame: &Frame, protocol: Protocol) -> Option<Pushdown> {
        let (catalog, exec) = (self.exec.catalog(), &self.exec);
        let database = catalog.databases.get(exec.state.database()?)?;
        let is_plain = exec.mode.is_mariadb()
            && catalog.barrier.is_none()
            // The variables of a block get the database's current collation.
            && database.collation == self.text_collation
            && !exec.temporary.is_any()
            && !catalog.has_imports()
            && !exec.named_locks.is_any()
            && !exec.reads_strictly()
            && exec.settings.read_from == ReadFrom::Primary
            && exec.state.variable("completion_type").is_none()
            && !exec.state.is_serializable()
            && !exec.transaction.has_characteristics();
        let (mut body, mut is_privileged) = (BodyPlan::default(), false);
        for (at, sql) in pushdown::statements(frame, &catalog).filter(|_| is_plain)? {
            let instruction = (at, &frame.procedure.code[at]);
            is_privileged |=
                self.plan_in_block(&sql, &catalog, |plan, note| body.add(instruction, plan, note))?;
        }
        let takes_rows = protocol == Protocol::Text
            && !self.discards_results
            && self.exec.client.capabilities.contains(Capabilities::MULTI_RESULTS);
        if body.returns_rows && !takes_rows {
            return None;
        }
        let mut reads = std::mem::take(&mut body.reads);
        let is_local = self.exec.settings.read_consistency == ReadConsistency::Local;
        reads.retain(|read| !is_local && !read.databases.is_empty());
        let in_transaction = self.exec.transaction.is_transactional();
        // Only the proxy can keep a transaction's snapshots consistent.
        if in_transaction && !reads.is_empty() {
            return None;
        }
        reads.retain(|read| is_guarded(&catalog, &read.databases));
        let is_guarded = body.notes().iter().any(|note| is_guarded(&catalog, &note.databases))
            || (body.writes && !reads.is_empty());
        let mut pushed = body.finish(frame, in_transaction, is_guarded)?;
        if !reads.is_empty() {
            pushed.ticket = Some(self.exec.watch_block(&pushed.block, &reads)?);
        }
        self.enter_block(&pushed.block, catalog.epoch);
        self.exec.state.set_privileged(is_privileged);
        self.exec.in_use = Some(catalog);
        Some(pushed)
    }

    /// Runs the block that [`Self::pushdown`] returned, and assigns the output parameters.
    pub(super) async fn run_pushed(
        &mut self,
        frame: &mut Frame,
        Pushdown { block, outputs, details, needs_commit, ticket }: Pushdown,
    ) -> Result<(), ProcedureStepError> {
        let names = match outputs.is_empty() {
            true => None,
            false => Some(
                self.set_result_charset(ResultFormat::EXACT)
                    .inspect_err(|_| self.exec.in_use = None)?,
            ),
        };
        if names.is_some() {
            self.exec.client.connection.hold(ROWS_BYTES_MAX, Overflow::Drop);
        }
        self.exec.diagnostics.clear();
        let is_in_compound = self.is_in_compound();
        let affected = self.exec.run_block(&block, ticket).await;
        // The commit takes a newer catalog, and may wait for this one to be released.
        self.exec.in_use = None;
        let held = names.map(|names| {
            self.exec.state.set_names(names);
            self.exec.client.connection.take_held()
        });
        let mut done = affected.map(|affected| self.affected += affected);
        if done.is_err() && self.exec.registration.kill.is_deadlock() {
            done = self.exec.handle_deadlock(done).await;
            self.exec.registration.kill.rearm();
        } else if done.is_ok() && needs_commit {
            done = self.exec.commit_implicitly().await;
        }
        self.sync_entered_shards_within(is_in_compound);
        done.map_err(ProcedureStepError::Ended)?;
        let Some(held) = held else { return Ok(()) };
        let unreadable =
            || SqlError::internal("cannot decode the output parameters of a procedure");
        let mut result = decoded(held.packets, self.exec.client.capabilities, Protocol::Text)
            .ok_or_else(unreadable)?;
        super::details::merge_details(self, &mut result, &details).await?;
        let values = self.typed_row(&result.columns, result.rows.first().ok_or_else(unreadable)?);
        self.put(frame, outputs.into_iter().map(Target::Local).zip(values).collect()).await
    }

    /// Sets `character_set_results` for a format. Returns the character sets to restore.
    pub(super) fn set_result_charset(&mut self, format: ResultFormat) -> Result<Names, SqlError> {
        let names = self.exec.state.names().clone();
        let results = (!format.keeps_charsets).then_some("utf8mb4");
        let new = Names::new(names.client(), results, names.collation());
        self.exec.state.set_names(new.map_err(|error| SqlError::internal(error.to_string()))?);
        Ok(names)
    }

    /// Runs a query and returns its rows in UTF-8, without sending them to the client.
    pub(crate) async fn rows(&mut self, sql: &[u8]) -> Result<TextResult, ProcedureStepError> {
        self.rows_for(sql, StatementContext::default()).await
    }

    /// Like [`Session::rows`], for a part of a statement with this context.
    pub(crate) async fn rows_for(
        &mut self,
        sql: &[u8],
        whole: StatementContext,
    ) -> Result<TextResult, ProcedureStepError> {
        self.rows_in(sql, ResultFormat::default(), whole.for_part()).await
    }

    /// Returns the cheapest format that changes no value of a query's result.
    pub(crate) fn exact_format(&self, sql: &[u8]) -> ResultFormat {
        if self.exec.temporary.is_any() {
            return ResultFormat::EXACT;
        }
        let mut format = ResultFormat::of(sql, &self.exec.catalog(), self.exec.mode);
        // A string literal is in the connection's character set.
        format.keeps_charsets |=
            !sql.is_ascii() && !self.exec.state.names().collation().starts_with("utf8");
        format
    }

    /// Runs a query whose rows are for [`Session::typed_row`].
    pub(super) async fn exact_rows(
        &mut self,
        sql: &[u8],
    ) -> Result<TextResult, ProcedureStepError> {
        let format = self.exact_format(sql);
        super::details::read_typed(self, sql, format, StatementContext::default()).await
    }

    /// Returns the rows of a cursor, last first.
    pub(super) async fn cursor_rows(
        &mut self,
        sql: &[u8],
    ) -> Result<TextResult, ProcedureStepError> {
        let mut result = self.exact_rows(sql).await?;
        for row in result.rows.iter_mut().filter(|_| self.exec.mode.is_mariadb()) {
            for (column, value) in result.columns.iter().zip(row) {
                if let Some(kept) = value
                    .as_ref()
                    .and_then(|it| shardline_programs::value::kept_by_cursor(column, it))
                {
                    *value = Some(kept.into());
                }
            }
        }
        result.rows.reverse();
        Ok(result)
    }

    /// Returns the values of a result row.
    pub(crate) fn typed_row(
        &self,
        columns: &[ColumnDefinition],
        row: &[Option<Bytes>],
    ) -> Vec<TypedValue> {
        let catalog = self.exec.catalog();
        let values = columns.iter().zip(row);
        values
            .map(|(column, value)| TypedValue::of_result(column, value.as_deref(), Some(&catalog)))
            .collect()
    }

    /// Like [`Session::rows`], in any format.
    pub(crate) async fn rows_in(
        &mut self,
        sql: &[u8],
        format: ResultFormat,
        context: StatementContext,
    ) -> Result<TextResult, ProcedureStepError> {
        let protocol = if format.is_binary { Protocol::Binary } else { Protocol::Text };
        let names = self.set_result_charset(format)?;
        let rows = self.read_rows(sql, protocol, context).await;
        self.exec.state.set_names(names);
        rows
    }

    /// Like [`Session::rows`], but in the session's `character_set_results`.
    pub(crate) async fn rows_as_shown(
        &mut self,
        sql: &[u8],
    ) -> Result<TextResult, ProcedureStepError> {
        self.read_rows(sql, Protocol::Text, StatementContext::default()).await
    }

    async fn read_rows(
        &mut self,
        sql: &[u8],
        protocol: Protocol,
        context: StatementContext,
    ) -> Result<TextResult, ProcedureStepError> {
        let (row_count, found_rows) = (self.exec.values.row_count, self.exec.values.found_rows);
        let response = self.response_in(sql, protocol, context).await;
        self.exec.values.row_count = row_count;
        if !calculates_found_rows(sql) {
            self.exec.values.found_rows = found_rows;
        }
        Ok(match response? {
            Response::Rows(result) => result,
            Response::Ok(_) => TextResult::default(),
        })
    }

    /// Runs a statement and returns its response, without sending it to the client.
    pub(crate) async fn response(&mut self, sql: &[u8]) -> Result<Response, ProcedureStepError> {
        self.response_in(sql, Protocol::Text, StatementContext::default()).await
    }

    /// Like [`Session::response`], in any protocol and context.
    pub(crate) async fn response_in(
        &mut self,
        sql: &[u8],
        protocol: Protocol,
        context: StatementContext,
    ) -> Result<Response, ProcedureStepError> {
        let lifted = self.exec.lift_limits();
        let held = self
            .held(Statement { context, ..inner(sql, protocol) }, ROWS_BYTES_MAX, Overflow::Drop)
            .await;
        self.exec.restore_limits(lifted);
        let held = held?;
        if held.overflown {
            return Err(SqlError::not_supported(
                format!(
                    "a query result that the proxy must buffer exceeds {} MiB",
                    ROWS_BYTES_MAX >> 20
                ),
                "read fewer rows or columns at once",
            )
            .into());
        }
        let unreadable =
            || SqlError::internal("cannot decode the result of a statement in a procedure");
        let capabilities = self.exec.client.capabilities;
        let response = match held.packets.get(HEADER_LENGTH) {
            Some(&OK) => next(&mut { held.packets })
                .and_then(|ok| OkPacket::decode(&ok, capabilities).ok())
                .map(Response::Ok),
            _ => decoded(held.packets, capabilities, protocol).map(Response::Rows),
        };
        response.ok_or_else(|| unreadable().into())
    }

    /// Runs a scalar query whose value may be stored.
    pub(crate) async fn exact_value(
        &mut self,
        sql: &[u8],
    ) -> Result<TypedValue, ProcedureStepError> {
        self.exact_value_for(sql, StatementContext::default()).await
    }

    /// Like [`Session::exact_value`], for a part of a statement with this context.
    pub(super) async fn exact_value_for(
        &mut self,
        sql: &[u8],
        whole: StatementContext,
    ) -> Result<TypedValue, ProcedureStepError> {
        let format = self.exact_format(sql);
        let rows = super::details::read_typed(self, sql, format, whole.for_part()).await?;
        let Cell { column, value } = Self::only_cell(rows)?;
        Ok(self.typed_row(&[column], &[value]).pop().unwrap_or(Value::Null.into()))
    }

    /// Runs a scalar query and returns its value as UTF-8 text.
    pub(crate) async fn cell(&mut self, sql: &[u8]) -> Result<Cell, ProcedureStepError> {
        self.cell_for(sql, StatementContext::default()).await
    }

    /// Like [`Session::cell`], for a part of a statement with this context.
    pub(crate) async fn cell_for(
        &mut self,
        sql: &[u8],
        whole: StatementContext,
    ) -> Result<Cell, ProcedureStepError> {
        Self::only_cell(self.rows_for(sql, whole).await?)
    }

    fn only_cell(mut rows: TextResult) -> Result<Cell, ProcedureStepError> {
        if rows.rows.len() > 1 {
            let text = "Subquery returns more than 1 row";
            return Err(SqlError::of_program(1242, b"21000", text).into());
        }
        if rows.columns.len() != 1 {
            let text = "Operand should contain 1 column(s)";
            return Err(SqlError::of_program(1241, b"21000", text).into());
        }
        let value = rows.rows.pop().and_then(|mut row| row.pop()).flatten();
        Ok(Cell { column: rows.columns.remove(0), value })
    }

    pub(crate) async fn held(
        &mut self,
        statement: Statement<'_>,
        max: usize,
        overflow: Overflow,
    ) -> Result<HeldOutput, ProcedureStepError> {
        if overflow == Overflow::Spool {
            let spool = Spool::new(self.exec.shared.startup.limits.cursor_bytes_max);
            self.exec.client.connection.hold_all(max, spool);
        } else {
            self.exec.client.connection.hold(max, overflow);
        }
        let transaction = &self.exec.transaction;
        let needs_transaction = transaction.is_in_substatement() && transaction.has_begun();
        let is_in_compound = self.is_in_compound();
        let mut done = Box::pin(self.statement(statement, None, Instant::now())).await;
        if done.is_ok() && needs_transaction && !self.exec.transaction.has_begun() {
            // `DO` has hidden a rollback. The rest of the outer statement would commit by itself.
            done = Err(SqlError::deadlock().into());
        }
        if done.is_err() && self.exec.registration.kill.is_deadlock() {
            done = Box::pin(self.exec.handle_deadlock(done)).await;
            self.exec.registration.kill.rearm();
        }
        self.sync_entered_shards_within(is_in_compound);
        let held = self.exec.client.connection.take_held();
        // After an overflow the client may have part of the response, so no handler may run.
        let is_whole = !held.overflown || overflow == Overflow::Spool;
        match done {
            Ok(()) => Ok(held),
            Err(Failure::Forwarded) if is_whole => {
                let error = if held.overflown {
                    self.exec.diagnostics.conditions().pop()
                } else {
                    last_error(held.packets).map(|it| server_error(&it))
                };
                let error = error.ok_or_else(|| {
                    SqlError::internal("cannot decode a shard's error in a procedure")
                })?;
                let is_raised = !self.is_interrupted(&error)
                    && (self.can_continue_after(&error) || self.running_writes.scopes == 0);
                Err(if is_raised { error.into() } else { ProcedureStepError::Ended(error.into()) })
            }
            Err(Failure::Sql(error)) if is_whole && self.can_continue_after(&error) => {
                Err(error.into())
            }
            Err(failure) => Err(ProcedureStepError::Ended(failure)),
        }
    }
}

/// Splits off the next payload; `None` if it is incomplete or spans several packets.
pub(super) fn next(packets: &mut BytesMut) -> Option<Bytes> {
    let header = packets.get(..HEADER_LENGTH)?;
    let length =
        usize::from(header[0]) | usize::from(header[1]) << 8 | usize::from(header[2]) << 16;
    if length >= PAYLOAD_MAX || packets.len() < HEADER_LENGTH + length {
        return None;
    }
    packets.advance(HEADER_LENGTH);
    Some(packets.split_to(length).freeze())
}

pub(crate) fn last_error(mut packets: BytesMut) -> Option<ErrPacket> {
    let mut last = None;
    while let Some(payload) = next(&mut packets) {
        last = Some(payload);
    }
    last.filter(|payload| payload.first() == Some(&ERR))
        .and_then(|payload| ErrPacket::decode(&payload).ok())
}

/// Decodes a result set. An OK packet yields one without columns.
fn decoded(
    mut packets: BytesMut,
    capabilities: Capabilities,
    protocol: Protocol,
) -> Option<TextResult> {
    let first = next(&mut packets)?;
    if first.first() == Some(&OK) {
        return Some(TextResult { columns: Vec::new(), rows: Vec::new() });
    }
    let mut columns = Vec::new();
    for _ in 0..column::decode_count(&first).ok()? {
        columns.push(ColumnDefinition::decode(&next(&mut packets)?).ok()?);
    }
    if !capabilities.deprecate_eof() {
        next(&mut packets)?;
    }
    let mut rows = Vec::new();
    loop {
        let payload = next(&mut packets)?;
        if ends_rows(&payload, capabilities) {
            return Some(TextResult { columns, rows });
        }
        rows.push(decode_row(&payload, &columns, protocol)?);
    }
}

/// Returns the values of a row as text.
pub(super) fn decode_row(
    payload: &Bytes,
    columns: &[ColumnDefinition],
    protocol: Protocol,
) -> Option<Vec<Option<Bytes>>> {
    if protocol == Protocol::Binary {
        return shardline_results::binary_row::as_text(payload, columns);
    }
    let value = |value: Option<&[u8]>| value.map(|value| payload.slice_ref(value));
    let row: Result<Vec<_>, _> = TextRow::new(payload).map(|one| one.map(value)).collect();
    row.ok().filter(|row| row.len() == columns.len())
}
