//! Parses `SHOW BINLOG EVENTS` and `PURGE BINARY LOGS`.

use crate::{
    cursor::Cursor,
    lexer::TokenKind,
    plan::{Refusal, SessionStatement},
    session::end,
};

/// Parses the clauses after `SHOW BINLOG EVENTS`.
pub(super) fn events(cursor: &mut Cursor<'_, '_>) -> Result<SessionStatement, Refusal> {
    let number =
        |cursor: &mut Cursor<'_, '_>| cursor.integer().ok_or_else(|| cursor.unexpected("a number"));
    let file = if cursor.accept("IN") { file_name(cursor)? } else { String::new() };
    let from = if cursor.accept("FROM") { number(cursor)? } else { 0 };

    let (mut skipped, mut limit) = (0, u64::MAX);
    if cursor.accept("LIMIT") {
        limit = number(cursor)?;
        if cursor.accept_kind(TokenKind::Comma) {
            (skipped, limit) = (limit, number(cursor)?);
        } else if cursor.accept("OFFSET") {
            skipped = number(cursor)?;
        }
    }
    end(cursor)?;
    Ok(SessionStatement::ShowBinlogEvents { file, from, skipped, limit })
}

/// Parses the clause after `PURGE BINARY LOGS`.
pub(super) fn purge(cursor: &mut Cursor<'_, '_>) -> Result<SessionStatement, Refusal> {
    if cursor.accept("TO") {
        let file = file_name(cursor)?;
        end(cursor)?;
        return Ok(SessionStatement::PurgeBinlogTo { file });
    }
    if !cursor.accept("BEFORE") || cursor.at_end() {
        return Err(cursor.unexpected("TO and a file name, or BEFORE and a time"));
    }
    let first = cursor.index;
    cursor.skip_to_comma();
    end(cursor)?;
    Ok(SessionStatement::PurgeBinlogBefore { time: cursor.source(first).to_vec() })
}

fn file_name(cursor: &mut Cursor<'_, '_>) -> Result<String, Refusal> {
    cursor.string().ok_or_else(|| cursor.unexpected("a file name in quotes"))
}
