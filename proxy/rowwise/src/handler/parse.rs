//! Parses HANDLER statements.

use shardline_router::{
    cursor::Cursor,
    lexer::{Lexer, SqlMode, TokenKind},
    plan::{Refusal, TableName},
};

pub(super) enum Statement {
    /// The handler's name and its table.
    Open(String, TableName),
    Read(Read),
    Close(String),
}

#[derive(Debug)]
pub(super) struct Read {
    pub(super) name: String,
    pub(super) index: Option<String>,
    pub(super) movement: Movement,
    pub(super) condition: Vec<u8>,
    pub(super) offset: u64,
    pub(super) limit: u64,
}

#[derive(Debug)]
pub(super) enum Movement {
    First,
    Next,
    Previous,
    Last,
    /// A comparison operator and the values of the leading key parts.
    Key(&'static str, Vec<Vec<u8>>),
}

pub(super) fn statement(
    sql: &[u8],
    mode: SqlMode,
    database: Option<&str>,
) -> Result<Statement, Refusal> {
    let tokens = Lexer::tokenize(sql, mode)?;
    let cursor = &mut Cursor { tokens: &tokens, index: 1 };
    let name = cursor.table(Some(""))?.table;
    let statement = if cursor.is("OPEN") {
        cursor.index = 1;
        let table = cursor.table(database)?;
        cursor.accept_any(&["OPEN AS", "OPEN"]);
        Statement::Open(cursor.identifier().unwrap_or(name), table)
    } else if cursor.accept("CLOSE") {
        Statement::Close(name)
    } else if cursor.accept("READ") {
        Statement::Read(read(cursor, name)?)
    } else {
        return Err(cursor.unexpected("OPEN, READ or CLOSE"));
    };
    while cursor.accept_kind(TokenKind::Semicolon) {}
    cursor
        .at_end()
        .then_some(statement)
        .ok_or_else(|| cursor.unexpected("the end of the statement"))
}

fn read(cursor: &mut Cursor<'_, '_>, name: String) -> Result<Read, Refusal> {
    let index = if cursor.is("FIRST") || cursor.is("NEXT") { None } else { cursor.identifier() };
    let named = [
        ("FIRST", Movement::First),
        ("NEXT", Movement::Next),
        ("PREV", Movement::Previous),
        ("LAST", Movement::Last),
    ];
    let movement = match named.into_iter().find(|it| cursor.accept(it.0)) {
        Some((_, movement)) => movement,
        None => key(cursor)?,
    };
    let mut condition = b"TRUE".to_vec();
    if cursor.accept("WHERE") {
        let first = cursor.index;
        while cursor.kind().is_some_and(|kind| kind != TokenKind::Semicolon) && !cursor.is("LIMIT")
        {
            match cursor.kind() {
                Some(TokenKind::RightParen) => return Err(cursor.unexpected("a condition")),
                _ if cursor.skip_parentheses() => {}
                _ => cursor.index += 1,
            }
        }
        condition = cursor.source(first).to_vec();
    }
    let number =
        |cursor: &mut Cursor<'_, '_>| cursor.integer().ok_or_else(|| cursor.unexpected("a number"));
    let (mut offset, mut limit) = (0, 1);
    if cursor.accept("LIMIT") {
        limit = number(cursor)?;
        if cursor.accept_kind(TokenKind::Comma) {
            (offset, limit) = (limit, number(cursor)?);
        } else if cursor.accept("OFFSET") {
            offset = number(cursor)?;
        }
    }
    Ok(Read { name, index, movement, condition, offset, limit })
}

/// Parses `operator (value, ..)`.
fn key(cursor: &mut Cursor<'_, '_>) -> Result<Movement, Refusal> {
    let is_next = |it: &&str| !cursor.at_end() && cursor.tokens.text(cursor.index) == it.as_bytes();
    let operator = ["=", "<", "<=", ">", ">="].into_iter().find(is_next);
    let operator =
        operator.ok_or_else(|| cursor.unexpected("FIRST, NEXT, PREV, LAST or a comparison"))?;
    cursor.index += 1;
    let mut list = *cursor;
    if !cursor.skip_parentheses() {
        return Err(list.unexpected("a list of values"));
    }
    let (close, mut values) = (cursor.index - 1, Vec::new());
    while list.index < close {
        list.index += 1;
        let first = list.index;
        list.skip_to_comma_before(close);
        values.push(list.source(first).to_vec());
    }
    Ok(Movement::Key(operator, values))
}
