//! COM_STMT_BULK_EXECUTE. A single-row INSERT with many parameter rows becomes one multi-row
//! INSERT; other DML runs once per parameter row, as on a server.

use super::{
    Session,
    client_charset::{texts_in_utf8, with_texts},
    nested::inner,
    parameters,
    prepared::{SessionPreparedStatement, TextSyntax},
};
use crate::execute::{Position, statement::Statement};
use shardline_error::{SqlError, failure::Failure};
use shardline_results::answer::Protocol;
use shardline_router::{
    lexer::{Lexer, TokenKind, Tokens},
    template::literal_sql,
};
use shardline_wire::{
    OkPacket,
    bulk::{BulkExecute, BulkParameter},
    connection::Overflow,
    packet::HEADER_LENGTH,
    statement::{Parameter, ParameterType},
    value::Value,
};
use std::{ops::Range, time::Instant};

/// Upper bound on the size of a DML response.
const ANSWER_BYTES_MAX: usize = 64 * 1024;

impl Session {
    /// COM_STMT_BULK_EXECUTE.
    pub(super) async fn execute_bulk(
        &mut self,
        id: u32,
        payload: &[u8],
        now: Instant,
    ) -> Result<(), Failure> {
        let mut prepared = self.statements.lend(id, TextSyntax::of(&self.exec))?;
        self.exec.registration.begin("Execute", &prepared.sql, now);
        let outer = prepared.context.enter(&mut self.exec, &prepared.sql);
        let outcome = Box::pin(self.execute_rows(&mut prepared, payload, now)).await;
        outer.leave(&mut self.exec);
        self.statements.put_back(id, prepared);
        outcome
    }

    async fn execute_rows(
        &mut self,
        prepared: &mut SessionPreparedStatement,
        payload: &[u8],
        now: Instant,
    ) -> Result<(), Failure> {
        let wrong = || SqlError::wrong_arguments("mysqld_stmt_bulk_execute");
        let mut rows = BulkExecute::decode(payload, prepared.parameters).map_err(|_| wrong())?;
        if let Some(types) = rows.new_types.take() {
            prepared.types = Some(types);
        }
        let types = prepared.types.as_deref().ok_or_else(wrong)?;
        let tokens = Lexer::tokenize(&prepared.sql, self.exec.mode());
        let tokens = tokens.map_err(|error| SqlError::refused(&error.into()))?;
        let verbs = ["INSERT", "REPLACE", "UPDATE", "DELETE"];
        if !verbs.iter().any(|verb| tokens.is_keyword(0, verb)) {
            return Err(SqlError::not_preparable().into());
        }
        let Some(row) = only_row(&tokens) else {
            let form = SplitSql::of(&tokens, 0..tokens.sql.len());
            let mut sum = OkPacket::default();
            while let Some(values) = rows.next_row(types).map_err(|_| wrong())? {
                let mut text = Vec::with_capacity(prepared.sql.len());
                self.write_row(&form, types, &values, &mut text)?;
                self.add_one(&text, &mut sum).await?;
            }
            self.exec.note_affected(sum.affected_rows);
            sum.status = self.exec.status(Position::Only);
            sum.warnings = self.exec.diagnostics.count();
            self.exec.client.queue_ok(&sum);
            return Ok(());
        };
        let form = SplitSql::of(&tokens, row.clone());
        let mut text = prepared.sql[..row.start].to_vec();
        let (first, max) = (text.len(), self.exec.shared.settings().config.limits.packet_bytes_max);
        while let Some(values) = rows.next_row(types).map_err(|_| wrong())? {
            if text.len() > first {
                text.push(b',');
            }
            self.write_row(&form, types, &values, &mut text)?;
            if text.len() > max {
                return Err(SqlError::packet_too_large(max).into());
            }
        }
        if text.len() == first {
            return Err(wrong().into());
        }
        text.extend_from_slice(&prepared.sql[row.end..]);
        let returns = (0..tokens.len()).any(|index| tokens.is_keyword(index, "RETURNING"));
        let protocol = if returns { Protocol::Binary } else { Protocol::Text };
        let statement = Statement { protocol, ..Statement::text(&text, Position::Only) };
        self.statement(statement, None, now).await
    }

    /// Runs one DML statement and adds its counts to `sum`.
    async fn add_one(&mut self, sql: &[u8], sum: &mut OkPacket) -> Result<(), Failure> {
        // Discard any returned rows: the client did not request them.
        if let Some(ok) = self.run_silently(sql).await? {
            sum.affected_rows += ok.affected_rows;
            if sum.last_insert_id == 0 {
                sum.last_insert_id = ok.last_insert_id;
            }
        }
        Ok(())
    }

    /// Runs a statement, hiding its response from the client. `None` if it is not an OK packet.
    pub(super) async fn run_silently(&mut self, sql: &[u8]) -> Result<Option<OkPacket>, Failure> {
        let held = self.held(inner(sql, Protocol::Text), ANSWER_BYTES_MAX, Overflow::Drop).await;
        let held = held.map_err(Failure::from)?;
        let answer = held.packets.get(HEADER_LENGTH..).unwrap_or_default();
        Ok(OkPacket::decode(answer, self.exec.client.capabilities()).ok())
    }

    fn write_row(
        &self,
        form: &SplitSql<'_>,
        types: &[ParameterType],
        row: &[BulkParameter<'_>],
        text: &mut Vec<u8>,
    ) -> Result<(), SqlError> {
        let values = row.iter().map(|parameter| match parameter {
            BulkParameter::Value(value) => Parameter::Value(*value),
            BulkParameter::Default | BulkParameter::Ignore => Parameter::Value(Value::Null),
        });
        let mut values: Vec<Parameter<'_>> = values.collect();
        let texts;
        if let Some(wide) = self.wide {
            texts = texts_in_utf8(wide, types, &values)?;
            values = with_texts(&values, &texts);
        }
        let literals = parameters::literals(types, &values, self.exec.mode().utf8);
        for ((before, literal), parameter) in form.pieces.iter().zip(&literals).zip(row) {
            text.extend_from_slice(before);
            match parameter {
                BulkParameter::Value(_) => {
                    text.extend_from_slice(&literal_sql(literal, self.exec.mode()))
                }
                BulkParameter::Ignore if !form.is_row => {
                    return Err(SqlError::not_supported(
                        "the IGNORE parameter indicator is not supported in this statement",
                        "prepare a statement that does not set the column",
                    ));
                }
                BulkParameter::Default | BulkParameter::Ignore => {
                    text.extend_from_slice(b"DEFAULT")
                }
            }
        }
        text.extend_from_slice(form.pieces.last().copied().unwrap_or_default());
        Ok(())
    }
}

/// SQL text split at its parameter markers.
struct SplitSql<'a> {
    /// The fragments between markers: one more than there are parameters.
    pieces: Vec<&'a [u8]>,
    /// Whether the text is the VALUES row of an INSERT.
    is_row: bool,
}

impl<'a> SplitSql<'a> {
    fn of(tokens: &Tokens<'a>, range: Range<usize>) -> Self {
        let (mut pieces, mut from) = (Vec::new(), range.start);
        let spans = tokens.iter().filter(|token| token.kind == TokenKind::Parameter);
        for span in spans.map(|token| token.span.range()) {
            if range.contains(&span.start) {
                pieces.push(&tokens.sql[from..span.start]);
                from = span.end;
            }
        }
        pieces.push(&tokens.sql[from..range.end]);
        Self { pieces, is_row: range.len() < tokens.sql.len() }
    }
}

/// Returns the byte range of an INSERT's only VALUES row, if it contains all the parameters.
fn only_row(tokens: &Tokens<'_>) -> Option<Range<usize>> {
    if !tokens.is_keyword(0, "INSERT") && !tokens.is_keyword(0, "REPLACE") {
        return None;
    }
    let is_values = |index: &usize| {
        tokens.is_any_keyword(*index, &["VALUES", "VALUE"])
            && tokens.kind(index + 1) == Some(TokenKind::LeftParen)
    };
    let first = (0..tokens.len()).find(is_values)? + 1;
    let last = tokens.closing(first)?;
    let outside = |index: usize| !(first..last).contains(&index);
    let is_parameter = |index: usize| tokens.kind(index) == Some(TokenKind::Parameter);
    let several = tokens.kind(last + 1) == Some(TokenKind::Comma);
    if several || (0..tokens.len()).any(|index| is_parameter(index) && outside(index)) {
        return None;
    }
    Some(tokens.get(first)?.span.range().start..tokens.get(last)?.span.range().end)
}

#[cfg(test)]
mod tests {
    use super::*;
    use shardline_router::lexer::SqlMode;

    #[test]
    fn the_row_of_an_insert_is_found() {
        let row = |sql: &str| {
            let tokens = Lexer::tokenize(sql.as_bytes(), SqlMode::default()).unwrap();
            only_row(&tokens).map(|range| sql[range].to_owned())
        };
        let found =
            row("INSERT INTO t (a, b) VALUES (?, (1 + ?)) ON DUPLICATE KEY UPDATE a = VALUES(a)");
        assert_eq!(found.as_deref(), Some("(?, (1 + ?))"));
        for other in [
            "INSERT INTO t VALUES (?), (?)",
            "INSERT INTO t VALUES (?) ON DUPLICATE KEY UPDATE a = ?",
            "INSERT INTO t SELECT ?",
            "UPDATE t SET a = ?",
        ] {
            assert_eq!(row(other), None, "{other}");
        }
    }
}
