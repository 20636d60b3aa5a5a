//! Expressions of the client's statement, and substitutions in them.

use crate::Value;
use shardline_model::catalog::{Column, Table};
use shardline_programs::value::DataType;
use shardline_router::{
    lexer::{Lexer, SqlMode, TokenKind, Tokens},
    write_statement::Sql,
};

/// An expression that is assigned to a column.
#[derive(Clone, Debug)]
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

/// Replaces token sequences. `replace` returns the number of tokens at an index, and their new text.
pub(crate) fn substitute(
    sql: &[u8],
    mode: SqlMode,
    mut replace: impl FnMut(&Tokens<'_>, usize) -> Option<(usize, Option<Sql>)>,
) -> Sql {
    let Ok(tokens) = Lexer::tokenize(sql, mode) else { return sql.to_vec() };
    let (mut text, mut copied, mut at) = (Vec::new(), 0, 0);
    while at < tokens.len() {
        let (count, new) = replace(&tokens, at).unwrap_or((1, None));
        if let (Some(new), Some(first), Some(last)) =
            (new, tokens.get(at), tokens.get(at + count - 1))
        {
            text.extend_from_slice(&sql[copied..first.span.range().start]);
            if new.first().is_some_and(u8::is_ascii_whitespace) {
                shardline_router::lexer::push_space(&mut text);
            }
            text.extend(new);
            copied = last.span.range().end;
        }
        at += count;
    }
    text.extend_from_slice(&sql[copied..]);
    text
}

/// Replaces the columns that earlier assignments of the statement set by their expressions, so that
/// the expression can be evaluated on the old row. Subqueries stay as they are.
pub(crate) fn after_assignments<'e>(
    sql: &[u8],
    (table, alias): (&Table, &str),
    earlier: impl DoubleEndedIterator<Item = (usize, &'e [u8])> + Clone,
    mode: SqlMode,
) -> Sql {
    substitute(sql, mode, |tokens, at| {
        if tokens.kind(at) == Some(TokenKind::LeftParen) && tokens.is_keyword(at + 1, "SELECT") {
            return Some((parenthesized(tokens, at), None));
        }
        let is_qualified = tokens.kind(at + 1) == Some(TokenKind::Dot);
        let count = if is_qualified { 3 } else { 1 };
        if is_qualified && tokens.identifier(at)? != alias {
            return Some((count, None));
        }
        let name = tokens
            .identifier(at + count - 1)
            .filter(|_| tokens.kind(at + count) != Some(TokenKind::LeftParen))?;
        let column = table.column_index(&name)?;
        let found = earlier.clone().rfind(|(assigned, _)| *assigned == column);
        Some((count, found.map(|(_, sql)| [b"(", sql, b")"].concat())))
    })
}

/// Replaces `VALUES(column)` and `alias.column` in an ON DUPLICATE KEY UPDATE expression.
pub(crate) fn with_new_row(
    sql: &[u8],
    (table, row_alias): (&Table, Option<&str>),
    mode: SqlMode,
    mut value: impl FnMut(usize) -> Sql,
) -> Sql {
    substitute(sql, mode, |tokens, at| {
        let is_call = ["VALUES", "VALUE"].iter().any(|word| tokens.is_keyword(at, word));
        let (count, name) = match tokens.kind(at + 1)? {
            TokenKind::LeftParen if is_call => {
                let count = 1 + parenthesized(tokens, at + 1);
                (count, at + count - 2)
            }
            TokenKind::Dot if tokens.identifier(at).as_deref() == Some(row_alias?) => (3, at + 2),
            _ => return None,
        };
        Some((count, Some(value(table.column_index(&tokens.identifier(name)?)?))))
    })
}

/// Returns the number of tokens from an opening parenthesis to its closing one.
pub(crate) fn parenthesized(tokens: &Tokens<'_>, open: usize) -> usize {
    let mut depth = 0_usize;
    let close = (open..tokens.len()).find(|at| {
        match tokens.kind(*at) {
            Some(TokenKind::LeftParen) => depth += 1,
            Some(TokenKind::RightParen) => depth -= 1,
            _ => {}
        }
        depth == 0
    });
    close.map_or(tokens.len(), |close| close + 1) - open
}
