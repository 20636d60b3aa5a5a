//! Server-side cursors: the client fetches a prepared query's rows in batches and may run other
//! statements in between. As on a server, the whole result is materialized when the cursor opens.

use super::{Session, prepared::SessionPreparedStatement};
use crate::execute::{Position, relay::FLUSH_BYTES};
use bytes::BytesMut;
use shardline_error::{SqlError, failure::Failure};
use shardline_router::lexer::{Lexer, SqlMode, TokenKind};
use shardline_wire::{
    Capabilities, OkPacket, Status, column,
    packet::HEADER_LENGTH,
    response::{ERR, OK, encode_rows_end, ends_rows},
    spool::Spool,
    statement::CURSOR_READ_ONLY,
};
use std::{sync::Arc, time::Instant};

/// Maximum bytes of rows kept in memory; the rest is spooled.
const MEMORY_MAX: usize = 64 * 1024;
/// Byte offset of the flags in COM_STMT_EXECUTE.
const FLAGS: usize = 5;

/// The rows of a query that have not been fetched yet.
#[derive(Debug)]
pub(super) struct Cursor {
    rows: Spool,
    /// The packets of the next row; `None` after the last row.
    next: Option<BytesMut>,
    _counted: Arc<()>,
}

impl Cursor {
    async fn step(&mut self, capabilities: Capabilities) -> Result<(), SqlError> {
        let next = self.rows.next().await.map_err(|error| SqlError::cursor_lost(&error))?;
        self.next = next.filter(|packets| !ends_rows(&packets[HEADER_LENGTH..], capabilities));
        Ok(())
    }
}

/// Whether the execution requests a cursor and the statement can have one.
pub(super) fn is_wanted(payload: &[u8], sql: &[u8], mode: SqlMode) -> bool {
    payload.get(FLAGS).is_some_and(|flags| flags & CURSOR_READ_ONLY != 0)
        && Lexer::tokenize(sql, mode).is_ok_and(|tokens| {
            let verbs =
                ["SELECT", "WITH", "VALUES", "TABLE", "SHOW", "DESCRIBE", "DESC", "EXPLAIN"];
            tokens.kind(0) == Some(TokenKind::LeftParen)
                || verbs.iter().any(|verb| tokens.is_keyword(0, verb))
        })
}

impl Session {
    /// Runs a query and spools its rows. The client receives only the column definitions.
    pub(super) async fn open_cursor(
        &mut self,
        prepared: &mut SessionPreparedStatement,
        payload: &[u8],
        now: Instant,
    ) -> Result<(), Failure> {
        let limits = &self.exec.shared.startup.limits;
        // The session itself holds one reference.
        if Arc::strong_count(&self.cursors) > limits.cursors_max {
            return Err(SqlError::too_many_cursors(limits.cursors_max).into());
        }
        let spool = Spool::new(limits.cursor_bytes_max);
        self.exec.client.connection().hold_all(MEMORY_MAX, spool);
        let outcome = self.execute_prepared(prepared, payload, now).await;
        let mut held = self.exec.client.connection().take_held();
        if !matches!(outcome, Ok(()) | Err(Failure::Forwarded)) {
            return outcome;
        }
        let mut rows = held.spool;
        rows.begin(held.packets.split())
            .await
            .map_err(|error| SqlError::cursor_not_kept(&error))?;
        let lost = |error| SqlError::cursor_lost(&error);
        let first = rows.next().await.map_err(lost)?.unwrap_or_default();
        if outcome.is_err() || matches!(first.get(HEADER_LENGTH), Some(&(OK | ERR))) {
            // Either there is no result set, or an error follows the rows.
            self.exec.client.connection().queue_renumbered(&first);
            while let Some(packets) = rows.next().await.map_err(lost)? {
                self.send_portion(&packets).await?;
            }
            return outcome;
        }
        let capabilities = self.exec.client.capabilities();
        let columns = column::decode_count(&first[HEADER_LENGTH..]);
        let columns = columns.map_err(|error| SqlError::internal(error.to_string()))?;
        self.exec.client.connection().queue_renumbered(&first);
        for _ in 0..columns {
            let definition = rows.next().await.map_err(lost)?.unwrap_or_default();
            self.exec.client.connection().queue_renumbered(&definition);
        }
        if !capabilities.deprecate_eof() {
            rows.next().await.map_err(lost)?;
        }
        // Sent even under DEPRECATE_EOF, because this packet announces the cursor.
        self.end_portion(Status::CURSOR_EXISTS);
        let mut cursor = Cursor { rows, next: None, _counted: self.cursors.clone() };
        cursor.step(capabilities).await?;
        prepared.cursor = Some(Box::new(cursor));
        Ok(())
    }

    /// COM_STMT_FETCH.
    pub(super) async fn fetch_portion(&mut self, id: u32, count: u32) -> Result<(), Failure> {
        let prepared = self.statements.get_mut(id, "mysqld_stmt_fetch")?;
        let Some(mut cursor) = prepared.cursor.take() else {
            return Err(SqlError::no_cursor(id).into());
        };
        let capabilities = self.exec.client.capabilities();
        for _ in 0..count {
            let Some(packets) = cursor.next.take() else { break };
            self.send_portion(&packets).await?;
            cursor.step(capabilities).await?;
        }
        if cursor.next.is_none() {
            self.end_portion(Status::LAST_ROW_SENT);
            return Ok(());
        }
        self.end_portion(Status::CURSOR_EXISTS);
        self.statements.get_mut(id, "mysqld_stmt_fetch")?.cursor = Some(cursor);
        Ok(())
    }

    async fn send_portion(&mut self, packets: &[u8]) -> Result<(), Failure> {
        self.exec.client.connection().queue_renumbered(packets);
        if self.exec.client.connection().unsent() >= FLUSH_BYTES {
            self.exec.client.flush(&self.exec.registration.kill).await?;
        }
        Ok(())
    }

    fn end_portion(&mut self, status: Status) {
        let status = self.exec.status(Position::Only).union(status);
        let ok =
            OkPacket { warnings: self.exec.diagnostics.count(), ..OkPacket::with_status(status) };
        let capabilities = self.exec.client.capabilities();
        self.exec.client.connection().queue_with(|out| encode_rows_end(&ok, capabilities, out));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_have_cursors_where_they_are_asked_for() {
        let wanted = |flags, sql: &str| {
            is_wanted(&[0x17, 1, 0, 0, 0, flags, 1, 0, 0, 0], sql.as_bytes(), SqlMode::default())
        };
        assert!(wanted(1, "select 1") && wanted(1, "/* x */ (SELECT 1) UNION SELECT 2"));
        assert!(!wanted(0, "SELECT 1") && !wanted(1, "INSERT INTO t VALUES (1)"));
        assert!(!is_wanted(&[0x17, 1], b"SELECT 1", SqlMode::default()));
    }
}
