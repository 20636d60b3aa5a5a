//! Reads a query's result in pages. What does not fit in memory waits in a temporary file.

use super::{
    ProcedureStepError,
    inner::{decode_row, inner, next},
};
use crate::{
    execute::{statement::Statement, statement_context::StatementContext},
    session::Session,
};
use bytes::Bytes;
use shardline_backend::TextResult;
use shardline_error::SqlError;
use shardline_programs::value::ResultFormat;
use shardline_results::answer::Protocol;
use shardline_wire::{
    Capabilities,
    column::{self, ColumnDefinition},
    connection::Overflow,
    response::ends_rows,
    spool::Spool,
};

/// Bytes of a result that stay in memory.
const MEMORY_BYTES_MAX: usize = 4 << 20;
/// A page takes no further row beyond this size.
const PAGE_BYTES_MAX: usize = 4 << 20;

/// The unread rows of a query that has ended.
pub(crate) struct RowStream {
    /// `None` after the last row.
    packets: Option<Spool>,
    columns: Vec<ColumnDefinition>,
    protocol: Protocol,
    capabilities: Capabilities,
}

fn unreadable() -> SqlError {
    SqlError::internal("cannot decode the buffered result of a query")
}

impl RowStream {
    /// Runs a query, leaving the session's row counts as they are.
    pub(crate) async fn open(
        session: &mut Session,
        sql: &[u8],
        format: ResultFormat,
        context: StatementContext,
    ) -> Result<Self, ProcedureStepError> {
        let protocol = if format.is_binary { Protocol::Binary } else { Protocol::Text };
        let names = session.set_result_charset(format)?;
        let counts = (session.exec.values.row_count, session.exec.values.found_rows);
        let lifted = session.exec.lift_limits();
        let held = session
            .held(Statement { context, ..inner(sql, protocol) }, MEMORY_BYTES_MAX, Overflow::Spool)
            .await;
        session.exec.restore_limits(lifted);
        (session.exec.values.row_count, session.exec.values.found_rows) = counts;
        session.exec.state.set_names(names);

        let mut held = held?;
        held.spool.begin(held.packets).await.map_err(|error| SqlError::cursor_not_kept(&error))?;
        let capabilities = session.exec.client.capabilities;
        let mut stream =
            Self { packets: Some(held.spool), columns: Vec::new(), protocol, capabilities };
        for _ in 0..column::decode_count(&stream.payload().await?).map_err(|_| unreadable())? {
            let column =
                ColumnDefinition::decode(&stream.payload().await?).map_err(|_| unreadable())?;
            stream.columns.push(column);
        }
        if !capabilities.deprecate_eof() {
            stream.payload().await?;
        }
        Ok(stream)
    }

    /// Returns up to `rows_max` rows, and none only at the end.
    pub(crate) async fn next_page(&mut self, rows_max: usize) -> Result<TextResult, SqlError> {
        let mut page = TextResult { columns: self.columns.clone(), rows: Vec::new() };
        let mut bytes = 0;
        while self.packets.is_some() && page.rows.len() < rows_max && bytes < PAGE_BYTES_MAX {
            let payload = self.payload().await?;
            if ends_rows(&payload, self.capabilities) {
                self.packets = None;
                break;
            }
            bytes += payload.len();
            page.rows
                .push(decode_row(&payload, &self.columns, self.protocol).ok_or_else(unreadable)?);
        }
        Ok(page)
    }

    async fn payload(&mut self) -> Result<Bytes, SqlError> {
        let packets = self.packets.as_mut().ok_or_else(unreadable)?;
        let packet = packets.next().await.map_err(|error| SqlError::cursor_lost(&error))?;
        packet.and_then(|mut it| next(&mut it)).ok_or_else(unreadable)
    }
}
