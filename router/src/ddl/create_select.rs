//! Parses `CREATE TABLE .. SELECT`.

use super::without;
use crate::{
    clause,
    cursor::Cursor,
    lexer::{Span, TokenKind, Tokens},
    plan::{Ddl, DdlKind, DuplicateHandling, Refusal},
};

/// Parses the statement; None unless it is a CREATE TABLE with a query.
pub(super) fn recognise(
    tokens: &Tokens<'_>,
    database: Option<&str>,
) -> Result<Option<Ddl>, Refusal> {
    let mut cursor = Cursor::new(tokens);
    if !cursor.accept("CREATE TABLE") {
        return Ok(None);
    }
    let if_not_exists = cursor.accept("IF NOT EXISTS");
    let Some(query) = query(&cursor) else { return Ok(None) };
    let table = cursor.table(database)?;
    let is = |index: usize, word: &str| tokens.is_keyword(index, word);
    let mut head = query;
    if is(head - 1, "AS") {
        head -= 1;
    }
    let filling = if is(head - 1, "IGNORE") {
        DuplicateHandling::Ignore
    } else if is(head - 1, "REPLACE") {
        DuplicateHandling::Replace
    } else {
        DuplicateHandling::Insert
    };
    head -= usize::from(filling != DuplicateHandling::Insert);
    let mut options = tokens.clone();
    options.tokens.truncate(head);
    let mut rest = Cursor { tokens: &options, index: cursor.index };
    if rest.kind() == Some(TokenKind::LeftParen) && !rest.skip_parentheses() {
        return Err(rest.unexpected(") after the column definitions"));
    }
    let found = clause::find(&options, rest.index, &table.database)?;
    let start = |index: usize| tokens.get(index).map_or(0, |token| token.span.start);
    let mut cuts = found.cuts;
    let end = tokens.last().map_or(0, |token| token.span.end);
    cuts.push(Span { start: start(head), end: u32::try_from(tokens.sql.len()).unwrap_or(end) });
    let kind = DdlKind::CreateTableAs {
        table,
        if_not_exists,
        sharding: found.clause,
        filling,
        query: start(query) as usize..end as usize,
    };
    Ok(Some(Ddl { kind, sql: without(tokens.sql, &cuts) }))
}

/// Finds the query's first token: SELECT, WITH or VALUES, or a parenthesis that opens one.
pub(super) fn query(cursor: &Cursor<'_, '_>) -> Option<usize> {
    let tokens = cursor.tokens;
    let begins = |index: usize| {
        let with = tokens.is_keyword(index, "WITH") && !tokens.is_keyword(index + 1, "SYSTEM");
        let values = tokens.is_keyword(index, "VALUES")
            && tokens.kind(index + 1) == Some(TokenKind::LeftParen);
        with || values || tokens.is_keyword(index, "SELECT")
    };
    let mut at = *cursor;
    while let Some(kind) = at.kind() {
        let inside = (at.index..).find(|index| tokens.kind(*index) != Some(TokenKind::LeftParen));
        if inside.is_some_and(begins) {
            return Some(at.index);
        }
        if kind != TokenKind::LeftParen || !at.skip_parentheses() {
            at.index += 1;
        }
    }
    None
}
