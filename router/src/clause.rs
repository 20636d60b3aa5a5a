//! Sharding clauses: `SHARD BY HASH | RANGE | LIST`, `BROADCAST` and `SINGLE`. They are parsed from
//! a statement's tokens, from an executable comment that no server executes, or from a table's
//! COMMENT, and rendered for SHOW CREATE TABLE. See `docs/reference/sql.md` for the grammar.

pub(crate) mod find;
pub mod of_table;
pub mod render;
#[cfg(test)]
mod tests;

pub(crate) use find::find;
pub use render::{render, render_as_comment, render_readable};

use crate::{
    cursor::Cursor,
    lexer::{Lexer, LiteralKind, LiteralSpan, SqlMode, TokenKind, literal::unquote},
    plan::{ListClauseUnit, RangeClauseUnit, Refusal, ShardingClause, TableName},
};
use data_encoding::HEXUPPER;
use shardline_model::{key::Literal, sql::quote_standard_string};

/// Maximum number of columns in a shard key.
pub const KEY_COLUMNS_MAX: usize = 16;
/// Maximum number of units in one clause.
pub const UNITS_MAX: usize = 4_096;
/// Maximum number of values in one clause.
pub const VALUES_MAX: usize = 65_536;
/// An empty string in a rendered clause. In SQL it would be a name.
const EMPTY: &str = "0x";

/// Whether a sharding clause, rather than a table option, may start at the cursor.
pub(crate) fn starts(cursor: &Cursor<'_, '_>) -> bool {
    cursor.are("SHARD BY") || cursor.is("BROADCAST") || cursor.is("SINGLE")
}

/// Parses a clause. `short` makes `SHARD BY` optional; `database` is the default for COLOCATE.
pub(crate) fn parse(
    cursor: &mut Cursor<'_, '_>,
    database: &str,
    short: bool,
) -> Result<ShardingClause, Refusal> {
    if cursor.accept("BROADCAST") {
        return Ok(ShardingClause::Broadcast);
    }
    if cursor.accept("SINGLE") {
        let shard = if cursor.accept("ON") { Some(shard_name(cursor)?) } else { None };
        return Ok(ShardingClause::Single { shard });
    }
    if !cursor.accept("SHARD BY") && !short {
        return Err(cursor.unexpected("SHARD BY, BROADCAST or SINGLE"));
    }
    if cursor.accept("HASH") {
        let columns = columns(cursor)?;
        let colocate = colocate(cursor, database)?;
        return Ok(ShardingClause::Hash { columns, colocate });
    }
    if cursor.accept("RANGE") {
        let columns = columns(cursor)?;
        let units = range_units(cursor, columns.len())?;
        let colocate = colocate(cursor, database)?;
        return Ok(ShardingClause::Range { columns, units, colocate });
    }
    if cursor.accept("LIST") {
        let columns = columns(cursor)?;
        let (units, default) = list_units(cursor, columns.len())?;
        let colocate = colocate(cursor, database)?;
        return Ok(ShardingClause::List { columns, units, default, colocate });
    }
    Err(cursor.unexpected("HASH, RANGE or LIST"))
}

/// Parses a text that contains only a sharding clause.
pub(crate) fn parse_alone(
    text: &[u8],
    mode: SqlMode,
    database: &str,
) -> Result<ShardingClause, Refusal> {
    let tokens = Lexer::tokenize(text, mode)?;
    let mut cursor = Cursor::new(&tokens);
    let clause = parse(&mut cursor, database, true)?;
    if !cursor.at_end() {
        return Err(cursor.unexpected("the end of the sharding clause"));
    }
    Ok(clause)
}

fn expect(cursor: &mut Cursor<'_, '_>, kind: TokenKind, wanted: &str) -> Result<(), Refusal> {
    if cursor.accept_kind(kind) { Ok(()) } else { Err(cursor.unexpected(wanted)) }
}

fn expect_words(cursor: &mut Cursor<'_, '_>, words: &str) -> Result<(), Refusal> {
    if cursor.accept(words) { Ok(()) } else { Err(cursor.unexpected(words)) }
}

/// Parses an identifier, also in the hexadecimal form of [`render::name`].
fn name(cursor: &mut Cursor<'_, '_>, wanted: &str) -> Result<String, Refusal> {
    if let Some(name) = cursor.identifier() {
        return Ok(name);
    }
    let digits = cursor.tokens.text(cursor.index).strip_prefix(b"0x");
    let name = digits.and_then(|it| String::from_utf8(HEXUPPER.decode(it).ok()?).ok());
    let name = name.ok_or_else(|| cursor.unexpected(wanted))?;
    cursor.index += 1;
    Ok(name)
}

fn columns(cursor: &mut Cursor<'_, '_>) -> Result<Vec<String>, Refusal> {
    expect(cursor, TokenKind::LeftParen, "( and the shard key columns")?;
    let mut columns = Vec::new();
    loop {
        columns.push(name(cursor, "a column name")?);
        if columns.len() > KEY_COLUMNS_MAX {
            return Err(too_many("shard key columns", KEY_COLUMNS_MAX));
        }
        if !cursor.accept_kind(TokenKind::Comma) {
            break;
        }
    }
    expect(cursor, TokenKind::RightParen, ") after the shard key columns")?;
    Ok(columns)
}

fn too_many(what: &str, limit: usize) -> Refusal {
    Refusal::not_supported(
        format!("the sharding clause has more than {limit} {what}"),
        "specify fewer; units can be split later",
    )
}

fn colocate(cursor: &mut Cursor<'_, '_>, database: &str) -> Result<Option<TableName>, Refusal> {
    if !cursor.accept("COLOCATE") {
        return Ok(None);
    }
    cursor.accept("WITH");
    let parenthesis = cursor.accept_kind(TokenKind::LeftParen);
    let mut table =
        TableName { database: database.to_owned(), table: name(cursor, "a table name")? };
    if cursor.accept_kind(TokenKind::Dot) {
        table = TableName { database: table.table, table: name(cursor, "a table name")? };
    }
    if parenthesis {
        expect(cursor, TokenKind::RightParen, ") after the table name")?;
    }
    Ok(Some(table))
}

/// `s1` or `(s1)`.
fn shard_name(cursor: &mut Cursor<'_, '_>) -> Result<String, Refusal> {
    let parenthesis = cursor.accept_kind(TokenKind::LeftParen);
    let name = cursor.identifier().ok_or_else(|| cursor.unexpected("a shard name"))?;
    if parenthesis {
        expect(cursor, TokenKind::RightParen, ") after the shard name")?;
    }
    Ok(name)
}

fn on_shard(cursor: &mut Cursor<'_, '_>) -> Result<String, Refusal> {
    expect_words(cursor, "ON")?;
    shard_name(cursor)
}

fn range_units(
    cursor: &mut Cursor<'_, '_>,
    columns: usize,
) -> Result<Vec<RangeClauseUnit>, Refusal> {
    let mut units = Vec::new();
    if !cursor.accept_kind(TokenKind::LeftParen) {
        return Ok(units);
    }
    loop {
        expect_words(cursor, "VALUES LESS THAN")?;
        let less_than = if cursor.accept("MAXVALUE") {
            None
        } else {
            expect(cursor, TokenKind::LeftParen, "( and a bound")?;
            let bound = if cursor.accept("MAXVALUE") { None } else { Some(key(cursor, columns)?) };
            expect(cursor, TokenKind::RightParen, ") after the bound")?;
            bound
        };
        units.push(RangeClauseUnit { less_than, shard: on_shard(cursor)? });
        if units.len() > UNITS_MAX {
            return Err(too_many("units", UNITS_MAX));
        }
        if !cursor.accept_kind(TokenKind::Comma) {
            break;
        }
    }
    expect(cursor, TokenKind::RightParen, "',' or ')' after a range")?;
    Ok(units)
}

type ListUnits = (Vec<ListClauseUnit>, Option<String>);

fn list_units(cursor: &mut Cursor<'_, '_>, columns: usize) -> Result<ListUnits, Refusal> {
    let mut units = Vec::new();
    let mut default = None;
    if !cursor.accept_kind(TokenKind::LeftParen) {
        return Ok((units, default));
    }
    let mut count = 0;
    loop {
        if cursor.accept("DEFAULT") {
            let shard = on_shard(cursor)?;
            if default.replace(shard).is_some() {
                return Err(Refusal::syntax("DEFAULT is specified twice", "remove one of them"));
            }
        } else {
            expect_words(cursor, "VALUES IN")?;
            expect(cursor, TokenKind::LeftParen, "( and a list of values")?;
            let mut values = Vec::new();
            loop {
                values.push(list_key(cursor, columns)?);
                count += 1;
                if count > VALUES_MAX {
                    return Err(too_many("values", VALUES_MAX));
                }
                if !cursor.accept_kind(TokenKind::Comma) {
                    break;
                }
            }
            expect(cursor, TokenKind::RightParen, "',' or ')' after a value")?;
            units.push(ListClauseUnit { values, shard: on_shard(cursor)? });
        }
        if !cursor.accept_kind(TokenKind::Comma) {
            break;
        }
    }
    expect(cursor, TokenKind::RightParen, "',' or ')' after a list")?;
    Ok((units, default))
}

/// Parses one list value: `x`, or `(x, y)` for a composite key.
fn list_key(cursor: &mut Cursor<'_, '_>, columns: usize) -> Result<Vec<String>, Refusal> {
    if !cursor.accept_kind(TokenKind::LeftParen) {
        return key(cursor, 1).and_then(|key| arity(key, columns));
    }
    let key = key(cursor, columns)?;
    expect(cursor, TokenKind::RightParen, ") after a value")?;
    Ok(key)
}

fn arity(key: Vec<String>, columns: usize) -> Result<Vec<String>, Refusal> {
    if key.len() == columns {
        return Ok(key);
    }
    Err(Refusal::syntax(
        format!("a value has {} parts, but the shard key has {columns} columns", key.len()),
        "specify one literal for each column, in parentheses",
    ))
}

/// Parses comma-separated literals, one for each column.
fn key(cursor: &mut Cursor<'_, '_>, columns: usize) -> Result<Vec<String>, Refusal> {
    let mut parts = vec![literal(cursor)?];
    while parts.len() < columns && cursor.accept_kind(TokenKind::Comma) {
        parts.push(literal(cursor)?);
    }
    arity(parts, columns)
}

/// Parses a literal into a canonical form that does not depend on sql_mode: a number as written,
/// `'text'` without backslashes, `_utf8mb4 0x..` for other text, or `0x..` for bytes.
fn literal(cursor: &mut Cursor<'_, '_>) -> Result<String, Refusal> {
    let digits = cursor.index + usize::from(cursor.tokens.text(cursor.index) == b"_utf8mb4");
    if cursor.tokens.text(digits) == EMPTY.as_bytes() {
        let is_text = digits > cursor.index;
        cursor.index = digits + 1;
        return Ok(if is_text { "''" } else { EMPTY }.to_owned());
    }
    let typed = cursor.accept_any(&["DATE", "TIMESTAMP", "TIME"]);
    if typed && cursor.kind() != Some(TokenKind::String) {
        return bare_temporal(cursor);
    }
    let negative = match cursor.kind() {
        Some(TokenKind::Minus) => true,
        Some(TokenKind::Plus) => {
            cursor.index += 1;
            false
        }
        _ => false,
    };
    cursor.index += usize::from(negative);
    let sql = cursor.tokens.sql;
    let mode = cursor.tokens.mode;
    let text = cursor.tokens.text(cursor.index);
    let wanted = "a literal";
    match cursor.kind() {
        Some(TokenKind::Integer | TokenKind::Decimal | TokenKind::Float) => {
            cursor.index += 1;
            let number = String::from_utf8_lossy(text);
            Ok(if negative { format!("-{number}") } else { number.into_owned() })
        }
        Some(TokenKind::String) if !negative => {
            let first = cursor.index;
            while cursor.accept_kind(TokenKind::String) {}
            text_literal(&unquote(cursor.source(first), mode))
                .ok_or_else(|| cursor.unexpected(wanted))
        }
        Some(
            TokenKind::Hex | TokenKind::Bit | TokenKind::Introducer | TokenKind::NationalString,
        ) if !negative => {
            let first = cursor.index;
            let kind = match cursor.kind() {
                Some(TokenKind::Hex) => LiteralKind::Hex,
                Some(TokenKind::Bit) => LiteralKind::Bit,
                Some(TokenKind::Introducer) => LiteralKind::Introduced,
                _ => LiteralKind::National,
            };
            cursor.index += 1 + usize::from(kind == LiteralKind::Introduced);
            let span = cursor.span_from(first);
            let literal = LiteralSpan { span, kind, token: first as u32 };
            match literal.value(sql, mode) {
                Some(Literal::Text(text)) => text_literal(text.as_bytes()),
                Some(Literal::Bytes(bytes)) => Some(format!("0x{}", render::hex(&bytes))),
                _ => None,
            }
            .ok_or_else(|| cursor.unexpected(wanted))
        }
        _ => Err(cursor.unexpected(wanted)),
    }
}

fn text_literal(bytes: &[u8]) -> Option<String> {
    let text = std::str::from_utf8(bytes).ok()?;
    if text.contains('\\') || text.contains('\0') {
        return Some(format!("_utf8mb4 0x{}", render::hex(bytes)));
    }
    Some(quote_standard_string(text))
}

/// Parses an unquoted `2026-01-31 12:00:00`, as SHOW CREATE TABLE prints after DATE or TIMESTAMP.
fn bare_temporal(cursor: &mut Cursor<'_, '_>) -> Result<String, Refusal> {
    let first = cursor.index;
    while !matches!(cursor.kind(), None | Some(TokenKind::Comma | TokenKind::RightParen)) {
        cursor.index += 1;
    }
    let text = cursor.source(first);
    if text.is_empty() || !render::is_temporal(text) {
        cursor.index = first;
        return Err(cursor.unexpected("a date"));
    }
    Ok(format!("'{}'", String::from_utf8_lossy(text)))
}

/// Evaluates a canonical literal from a [`ShardingClause`].
pub fn literal_value(text: &str) -> Option<Literal<'static>> {
    if text == EMPTY {
        return Some(Literal::Bytes(Vec::new().into()));
    }
    let mode = SqlMode::default();
    let (negative, rest) = match text.strip_prefix('-') {
        Some(rest) => (true, rest),
        None => (false, text),
    };
    let mut digest = crate::digest::Digest::new();
    digest.scan(rest.as_bytes(), mode).ok()?;
    let [literal] = digest.literals.as_slice() else { return None };
    if literal.span.range() != (0..rest.len()) {
        return None;
    }
    Some(match (literal.value(rest.as_bytes(), mode)?, negative) {
        (Literal::Integer(value), true) => Literal::Integer(-value),
        (Literal::Decimal(value), true) => Literal::Decimal(format!("-{value}").into()),
        (Literal::Float(value), true) => Literal::Float(-value),
        (_, true) => return None,
        (Literal::Null, false) => Literal::Null,
        (Literal::Integer(value), false) => Literal::Integer(value),
        (Literal::Float(value), false) => Literal::Float(value),
        (Literal::Decimal(value), false) => Literal::Decimal(value.into_owned().into()),
        (Literal::Text(value), false) => Literal::Text(value.into_owned().into()),
        (Literal::Encoded(value), false) => Literal::Encoded(value.into_owned().into()),
        (Literal::Bytes(value), false) => Literal::Bytes(value.into_owned().into()),
        (Literal::Temporal(value), false) => Literal::Temporal(value.into_owned().into()),
    })
}
