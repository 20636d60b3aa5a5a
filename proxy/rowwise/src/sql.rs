//! Expressions of the client's statement, and substitutions in them.

use crate::Value;
use shardline_model::catalog::{Column, Table};
use shardline_programs::{
    place::is_numeric_operand,
    tokens::{parenthesized, substitute},
    value::DataType,
};
use shardline_router::{
    lexer::{SqlMode, TokenKind, Tokens},
    write_statement::Sql,
};
use std::{collections::BTreeSet, ops::Range};

/// An expression that is assigned to a column.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Expression {
    pub(crate) sql: Sql,
    /// Its value, if it is a literal.
    pub(crate) value: Option<Value>,
}

impl Expression {
    fn of(sql: &[u8], mode: SqlMode) -> Self {
        Self { sql: sql.to_vec(), value: Value::of_literal(sql, mode) }
    }

    /// Reads an expression that the client assigns to a column.
    pub(crate) fn for_column(sql: &[u8], column: &Column, mode: SqlMode) -> Self {
        let bits = Value::of_bit_literal(sql, DataType::of(&column.column_type));
        bits.map_or_else(|| Self::of(sql, mode), Self::from)
    }

    pub(crate) fn is_default(&self) -> bool {
        self.sql.eq_ignore_ascii_case(b"DEFAULT")
    }
}

impl From<Value> for Expression {
    fn from(value: Value) -> Self {
        Self { sql: value.sql().into_bytes(), value: Some(value) }
    }
}

/// The reserved words that an operand can follow.
const BEFORE_OPERANDS: &str = "AND OR XOR NOT DIV MOD BETWEEN LIKE REGEXP RLIKE ESCAPE CASE WHEN THEN ELSE \
     INTERVAL BINARY FROM FOR IN LEADING TRAILING BOTH";
/// The functions whose first argument is a keyword.
const WITH_UNIT: &str = "EXTRACT TIMESTAMPADD TIMESTAMPDIFF GET_FORMAT";

/// Whether the word at `at` is a type or a unit, as in `DATE '..'`, `AS DATE` or `INTERVAL 1 DAY`.
fn is_syntax(tokens: &Tokens<'_>, at: usize) -> bool {
    use TokenKind as Kind;
    let before = at.wrapping_sub(1);
    let is_any = |at: usize, words: &str| words.split(' ').any(|it| tokens.is_keyword(at, it));
    let is_converted = |open: usize| {
        is_any(open.wrapping_sub(1), "CONVERT") && open + parenthesized(tokens, open) > at
    };
    tokens.kind(at + 1) == Some(Kind::String)
        || match tokens.kind(before) {
            Some(Kind::Word) => !is_any(before, BEFORE_OPERANDS),
            Some(Kind::LeftParen) => is_any(at.wrapping_sub(2), WITH_UNIT),
            Some(Kind::Comma) => {
                let mut opens = (0..at).filter(|it| tokens.kind(*it) == Some(Kind::LeftParen));
                opens
                    .rfind(|open| open + parenthesized(tokens, *open) > at)
                    .is_some_and(is_converted)
            }
            Some(
                Kind::RightParen
                | Kind::QuotedIdentifier
                | Kind::String
                | Kind::Integer
                | Kind::Decimal
                | Kind::Float
                | Kind::UserVariable
                | Kind::SystemVariable,
            ) => true,
            _ => false,
        }
}

/// Returns the SQL for a column's value in the form that these tokens need.
fn in_place(sql: Sql, column: &Column, tokens: &Tokens<'_>, range: Range<usize>) -> Sql {
    match is_numeric_operand(tokens, &range) {
        true => DataType::of(&column.column_type).operand(sql),
        false => sql,
    }
}

/// Replaces the columns of `table` in an expression, where `replace` returns SQL for one. Subqueries
/// stay as they are.
pub(crate) fn with_columns(
    sql: &[u8],
    (table, alias): (&Table, &str),
    mode: SqlMode,
    mut replace: impl FnMut(usize) -> Option<Sql>,
) -> Sql {
    substitute(sql, mode, |tokens, at| {
        if tokens.kind(at) == Some(TokenKind::LeftParen) && tokens.is_keyword(at + 1, "SELECT") {
            return Some((parenthesized(tokens, at), None));
        }
        // The argument of DEFAULT() and VALUES() is no value.
        if tokens.is_any_keyword(at, &["DEFAULT", "VALUES", "VALUE"])
            && tokens.kind(at + 1) == Some(TokenKind::LeftParen)
        {
            return Some((1 + parenthesized(tokens, at + 1), None));
        }
        let qualifiers =
            (0..2).take_while(|it| tokens.kind(at + 2 * it + 1) == Some(TokenKind::Dot));
        let count = 1 + 2 * qualifiers.count();
        if count > 1 && tokens.identifier(at + count - 3)? != alias {
            return Some((count, None));
        }
        let name = tokens
            .identifier(at + count - 1)
            .filter(|_| tokens.kind(at + count) != Some(TokenKind::LeftParen))?;
        let column = table.column_index(&name)?;
        let is_keyword =
            count == 1 && tokens.kind(at) == Some(TokenKind::Word) && is_syntax(tokens, at);
        let new = (!is_keyword).then(|| replace(column)).flatten();
        Some((count, new.map(|sql| in_place(sql, &table.columns[column], tokens, at..at + count))))
    })
}

/// Returns the columns of `table` that an expression reads outside subqueries.
pub(crate) fn columns_read(sql: &[u8], names: (&Table, &str), mode: SqlMode) -> BTreeSet<usize> {
    let mut read = BTreeSet::new();
    with_columns(sql, names, mode, |column| {
        read.insert(column);
        None
    });
    read
}

/// Replaces `VALUES(column)` and `alias.column` in an ON DUPLICATE KEY UPDATE expression.
pub(crate) fn with_new_row(
    sql: &[u8],
    (table, row_alias): (&Table, Option<&str>),
    mode: SqlMode,
    mut value: impl FnMut(usize) -> Sql,
) -> Sql {
    substitute(sql, mode, |tokens, at| {
        let is_call = tokens.is_any_keyword(at, &["VALUES", "VALUE"]);
        let (count, name) = match tokens.kind(at + 1)? {
            TokenKind::LeftParen if is_call => {
                let count = 1 + parenthesized(tokens, at + 1);
                (count, at + count - 2)
            }
            TokenKind::Dot if tokens.identifier(at).as_deref() == Some(row_alias?) => (3, at + 2),
            _ => return None,
        };
        let column = table.column_index(&tokens.identifier(name)?)?;
        Some((count, Some(in_place(value(column), &table.columns[column], tokens, at..at + count))))
    })
}

/// Replaces `DEFAULT(column)` outside subqueries, where `replace` returns SQL for the column.
pub(crate) fn with_default_calls(
    sql: &[u8],
    table: &Table,
    mode: SqlMode,
    mut replace: impl FnMut(usize) -> Option<Sql>,
) -> Sql {
    substitute(sql, mode, |tokens, at| {
        if tokens.kind(at) == Some(TokenKind::LeftParen) && tokens.is_keyword(at + 1, "SELECT") {
            return Some((parenthesized(tokens, at), None));
        }
        if !tokens.is_keyword(at, "DEFAULT") || tokens.kind(at + 1) != Some(TokenKind::LeftParen) {
            return None;
        }
        let count = 1 + parenthesized(tokens, at + 1);
        Some((count, replace(table.column_index(&tokens.identifier(at + count - 2)?)?)))
    })
}
