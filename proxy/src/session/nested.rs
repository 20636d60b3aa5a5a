//! Runs a statement on behalf of another, and buffers its response until its fate is known.

use crate::{
    execute::{Position, statement::Statement, statement_context::StatementContext},
    session::{Session, pipeline::handled_error},
};
use shardline_backend::TextResult;
use shardline_error::{
    SqlError,
    failure::{Failure, server_error},
};
use shardline_programs::{
    Host, StepError,
    interpreter::{Cell, calculates_found_rows},
    value::ResultFormat,
};
use shardline_results::{
    answer::Protocol,
    held::{RowStream, decoded, last_error, next},
};
use shardline_wire::{
    Capabilities, OkPacket,
    connection::{HeldOutput, Overflow},
    packet::HEADER_LENGTH,
    response::OK,
    spool::Spool,
};
use std::time::Instant;

/// Maximum bytes of rows buffered for a cursor or a variable.
pub(crate) const ROWS_BYTES_MAX: usize = 64 << 20;
/// A larger result starts streaming to the client before it is known to be complete.
const RESULT_BYTES_MAX: usize = 1 << 20;
/// Bytes of a paged result that stay in memory.
const PAGED_BYTES_MAX: usize = 4 << 20;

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
    ) -> Result<(), StepError> {
        let overflow =
            if self.programs.discards_results() { Overflow::Drop } else { Overflow::Send };
        let before = self.programs.may_handle_errors().then(|| self.exec.state().clone());
        let held = match (self.held(inner(sql, protocol), RESULT_BYTES_MAX, overflow).await, before)
        {
            (Err(StepError::Raised(raised)), Some(before)) => {
                return Box::pin(handled_error::repeat(self, sql, before, raised.error)).await;
            }
            (held, _) => held?,
        };
        if self.programs.discards_results()
            || held.overflown
            || held.packets.get(HEADER_LENGTH).is_none_or(|first| *first == OK)
        {
            return Ok(());
        }
        if self.open_scopes > 0 {
            let text = "Not allowed to return a result set from a trigger or function";
            return Err(SqlError::of_program(1415, b"0A000", text).into());
        }
        if !self.exec.client.capabilities().contains(Capabilities::MULTI_RESULTS) {
            let text = "PROCEDURE can't return a result set in the given context";
            return Err(SqlError::of_program(1312, b"0A000", text).into());
        }
        self.exec.client.queue_held(&held);
        let sent = self.exec.client.flush(&self.exec.registration.kill).await;
        sent.map_err(|lost| StepError::Ended(lost.into()))
    }

    /// Runs a query and returns its rows in UTF-8, without sending them to the client.
    pub(crate) async fn rows(&mut self, sql: &[u8]) -> Result<TextResult, StepError> {
        self.rows_for(sql, StatementContext::default()).await
    }

    /// Like [`Session::rows`], for a part of a statement with this context.
    pub(crate) async fn rows_for(
        &mut self,
        sql: &[u8],
        whole: StatementContext,
    ) -> Result<TextResult, StepError> {
        self.read_rows(sql, Some(ResultFormat::default()), whole).await
    }

    /// Like [`Session::rows`], but in the session's `character_set_results`.
    pub(crate) async fn rows_as_shown(&mut self, sql: &[u8]) -> Result<TextResult, StepError> {
        self.read_rows(sql, None, StatementContext::default()).await
    }

    /// Like [`Session::rows_for`], in any format.
    pub(crate) async fn read_rows(
        &mut self,
        sql: &[u8],
        format: Option<ResultFormat>,
        whole: StatementContext,
    ) -> Result<TextResult, StepError> {
        let protocol = format.unwrap_or_default().protocol();
        let names = format.map(|it| it.apply(self.exec.state_mut())).transpose()?;
        let (row_count, found_rows) = (self.exec.values().row_count, self.exec.values().found_rows);
        let response = self.response_in(sql, protocol, whole.for_part()).await;
        names.into_iter().for_each(|names| self.exec.state_mut().set_names(names));
        self.exec.values_mut().row_count = row_count;
        if !calculates_found_rows(sql) {
            self.exec.values_mut().found_rows = found_rows;
        }
        Ok(match response? {
            Response::Rows(result) => result,
            Response::Ok(_) => TextResult::default(),
        })
    }

    /// Runs a query whose result may be of any size, leaving the session's row counts as they are.
    pub(crate) async fn open_rows(
        &mut self,
        sql: &[u8],
        format: ResultFormat,
        whole: StatementContext,
    ) -> Result<RowStream, StepError> {
        let names = format.apply(self.exec.state_mut())?;
        let counts = (self.exec.values().row_count, self.exec.values().found_rows);
        let lifted = self.exec.variables.lift_limits();
        let statement = Statement { context: whole.for_part(), ..inner(sql, format.protocol()) };
        let held = self.held(statement, PAGED_BYTES_MAX, Overflow::Spool).await;
        self.exec.variables.restore_limits(lifted);
        let values = self.exec.values_mut();
        (values.row_count, values.found_rows) = counts;
        self.exec.state_mut().set_names(names);
        Ok(RowStream::open(held?, format.protocol(), self.exec.client.capabilities()).await?)
    }

    /// Runs a statement and returns its response, without sending it to the client.
    pub(crate) async fn response(&mut self, sql: &[u8]) -> Result<Response, StepError> {
        self.response_in(sql, Protocol::Text, StatementContext::default()).await
    }

    /// Like [`Session::response`], in any protocol and context.
    pub(crate) async fn response_in(
        &mut self,
        sql: &[u8],
        protocol: Protocol,
        context: StatementContext,
    ) -> Result<Response, StepError> {
        let lifted = self.exec.variables.lift_limits();
        let held = self
            .held(Statement { context, ..inner(sql, protocol) }, ROWS_BYTES_MAX, Overflow::Drop)
            .await;
        self.exec.variables.restore_limits(lifted);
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
        let capabilities = self.exec.client.capabilities();
        let response = match held.packets.get(HEADER_LENGTH) {
            Some(&OK) => next(&mut { held.packets })
                .and_then(|ok| OkPacket::decode(&ok, capabilities).ok())
                .map(Response::Ok),
            _ => decoded(held.packets, capabilities, protocol).map(Response::Rows),
        };
        response.ok_or_else(|| unreadable().into())
    }

    /// Runs a scalar query and returns its value as UTF-8 text.
    pub(crate) async fn cell(&mut self, sql: &[u8]) -> Result<Cell, StepError> {
        self.cell_for(sql, StatementContext::default()).await
    }

    /// Like [`Session::cell`], for a part of a statement with this context.
    pub(crate) async fn cell_for(
        &mut self,
        sql: &[u8],
        whole: StatementContext,
    ) -> Result<Cell, StepError> {
        Ok(Cell::only(self.rows_for(sql, whole).await?)?)
    }

    pub(crate) async fn held(
        &mut self,
        statement: Statement<'_>,
        max: usize,
        overflow: Overflow,
    ) -> Result<HeldOutput, StepError> {
        if overflow == Overflow::Spool {
            let spool = Spool::new(self.exec.shared.startup.limits.cursor_bytes_max);
            self.exec.client.connection().hold_all(max, spool);
        } else {
            self.exec.client.connection().hold(max, overflow);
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
        if done.is_err() {
            self.exec.values_mut().row_count = -1;
        }
        self.sync_entered_shards_within(is_in_compound);
        let held = self.exec.client.connection().take_held();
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
                let is_raised = !self.status().is_interrupted_by(&error)
                    && (self.can_continue_after(&error) || self.open_scopes == 0);
                Err(if is_raised { error.into() } else { StepError::Ended(error.into()) })
            }
            Err(Failure::Sql(error)) if is_whole && self.can_continue_after(&error) => {
                Err(error.into())
            }
            Err(failure) => Err(StepError::Ended(failure)),
        }
    }
}
