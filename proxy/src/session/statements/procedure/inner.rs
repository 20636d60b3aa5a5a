//! The statements inside of a procedure: what they answer is kept back until it is known what to do with it.

use super::{Stopped, convert::Cell};
use crate::{
    error::{
        SqlError,
        failure::{Failure, server_error},
    },
    execute::{Position, answer::Protocol, statement::Statement},
    session::Session,
};
use bytes::{Buf, Bytes, BytesMut};
use shardline_backend::{TextResult, state::Names};
use shardline_wire::{
    Capabilities, ErrPacket,
    column::{self, ColumnDefinition},
    connection::{Held, Overflow},
    packet::{HEADER_LENGTH, PAYLOAD_MAX},
    response::{ERR, OK, ends_rows},
    row::TextRow,
};
use std::time::Instant;

/// Rows that are kept for a cursor or a variable, in bytes.
const ROWS_BYTES_MAX: usize = 64 << 20;
/// A result that is longer is on its way to the client before it is known to be whole.
const RESULT_BYTES_MAX: usize = 1 << 20;

impl Session {
    /// Runs a statement; its rows go to the client, its OK and its error do not.
    pub(crate) async fn run_inside(
        &mut self,
        sql: &[u8],
        protocol: Protocol,
    ) -> Result<(), Stopped> {
        let held = self.held(sql, protocol, RESULT_BYTES_MAX, Overflow::Send).await?;
        if held.overflown || held.packets.get(HEADER_LENGTH).is_none_or(|first| *first == OK) {
            return Ok(());
        }
        if !self.exec.client.capabilities.contains(Capabilities::MULTI_RESULTS) {
            let text = "PROCEDURE can't return a result set in the given context";
            return Err(SqlError::of_program(1312, b"0A000", text).into());
        }
        self.exec.client.connection.queue_raw(&held.packets);
        self.exec.client.connection.set_sequence(held.sequence);
        let sent = self.exec.client.flush(&self.exec.registration.kill).await;
        sent.map_err(|lost| Stopped::Ended(lost.into()))
    }

    /// Has results come in UTF-8; returns what is to be set again.
    pub(super) fn read_utf8(&mut self) -> Result<Names, SqlError> {
        let names = self.exec.state.names().clone();
        let utf8 = Names::new(names.client(), Some("utf8mb4"), names.collation());
        self.exec.state.set_names(utf8.map_err(|error| SqlError::internal(error.to_string()))?);
        Ok(names)
    }

    /// The rows of a query, which the client does not see.
    pub(crate) async fn rows(&mut self, sql: &[u8]) -> Result<TextResult, Stopped> {
        let names = self.read_utf8()?;
        let rows = self.rows_as_shown(sql).await;
        self.exec.state.set_names(names);
        rows
    }

    /// The same in the character set of the session's results.
    pub(crate) async fn rows_as_shown(&mut self, sql: &[u8]) -> Result<TextResult, Stopped> {
        let counts = (self.exec.values.row_count, self.exec.values.found_rows);
        let lifted = self.exec.lift_limits();
        let held = self.held(sql, Protocol::Text, ROWS_BYTES_MAX, Overflow::Drop).await;
        self.exec.restore_limits(lifted);
        (self.exec.values.row_count, self.exec.values.found_rows) = counts;
        let held = held?;
        if held.overflown {
            return Err(SqlError::not_supported(
                format!(
                    "a query whose rows the proxy keeps gave more than {} MiB",
                    ROWS_BYTES_MAX >> 20
                ),
                "read fewer rows or columns at once",
            )
            .into());
        }
        let unreadable = || SqlError::internal("the rows inside of a procedure cannot be read");
        decoded(held.packets, self.exec.client.capabilities).ok_or_else(|| unreadable().into())
    }

    /// The one value of a query that has one.
    pub(crate) async fn cell(&mut self, sql: &[u8]) -> Result<Cell, Stopped> {
        let mut rows = self.rows(sql).await?;
        if rows.rows.len() > 1 {
            let text = "Subquery returns more than 1 row";
            return Err(SqlError::of_program(1242, b"21000", text).into());
        }
        if rows.columns.len() != 1 {
            let text = "Operand should contain 1 column(s)";
            return Err(SqlError::of_program(1241, b"21000", text).into());
        }
        let value = rows.rows.pop().and_then(|mut row| row.pop()).flatten();
        match rows.columns.pop() {
            Some(column) => Ok(Cell { column, value }),
            None => Ok(Cell::integer(None)),
        }
    }

    pub(crate) async fn held(
        &mut self,
        sql: &[u8],
        protocol: Protocol,
        max: usize,
        overflow: Overflow,
    ) -> Result<Held, Stopped> {
        self.exec.client.connection.hold(max, overflow);
        let statement = Statement { protocol, ..Statement::text(sql, Position::MoreFollow) };
        let mut done = Box::pin(self.statement(statement, None, Instant::now())).await;
        if done.is_err() && self.exec.registration.kill.is_deadlock() {
            done = Box::pin(self.exec.deadlocked(done)).await;
            self.exec.registration.kill.rearm();
        }
        self.settle_shards();
        let held = self.exec.client.connection.take_held();
        match done {
            Ok(()) => Ok(held),
            Err(Failure::Answered) if !held.overflown => match last_error(held.packets) {
                Some(error) => Err(server_error(&error).into()),
                None => {
                    Err(SqlError::internal("a shard's error inside of a procedure is lost").into())
                }
            },
            // The client has a part of the answer.
            Err(Failure::Sql(error)) if !held.overflown && !self.is_interrupted(&error) => {
                Err(error.into())
            }
            Err(failure) => Err(Stopped::Ended(failure)),
        }
    }
}

/// The next payload; large ones, of several packets, are none.
fn next(packets: &mut BytesMut) -> Option<Bytes> {
    let header = packets.get(..HEADER_LENGTH)?;
    let length =
        usize::from(header[0]) | usize::from(header[1]) << 8 | usize::from(header[2]) << 16;
    if length >= PAYLOAD_MAX || packets.len() < HEADER_LENGTH + length {
        return None;
    }
    packets.advance(HEADER_LENGTH);
    Some(packets.split_to(length).freeze())
}

fn last_error(mut packets: BytesMut) -> Option<ErrPacket> {
    let mut last = None;
    while let Some(payload) = next(&mut packets) {
        last = Some(payload);
    }
    last.filter(|payload| payload.first() == Some(&ERR))
        .and_then(|payload| ErrPacket::decode(&payload).ok())
}

/// A result set of the text protocol; one without columns where there was an OK packet.
fn decoded(mut packets: BytesMut, capabilities: Capabilities) -> Option<TextResult> {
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
        let value = |value: Option<&[u8]>| value.map(|value| payload.slice_ref(value));
        let row: Result<Vec<_>, _> = TextRow::new(&payload).map(|one| one.map(value)).collect();
        rows.push(row.ok().filter(|row| row.len() == columns.len())?);
    }
}
