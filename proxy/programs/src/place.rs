//! A column's value that replaces its name in an expression must act as the column did: an `ENUM` is a number
//! in arithmetic, and a `ZEROFILL` number has its zeros in a string. No I/O.

use crate::{
    tokens::parenthesized,
    value::{Storage, TypedValue},
};
use shardline_router::lexer::{TokenKind, Tokens};
use std::ops::Range;

/// The functions that read all their arguments as strings.
const STRING_FUNCTIONS: &[&str] = &[
    "CHAR_LENGTH",
    "CONCAT",
    "CONCAT_WS",
    "CRC32",
    "LENGTH",
    "LOWER",
    "LTRIM",
    "MD5",
    "QUOTE",
    "REPLACE",
    "REVERSE",
    "RTRIM",
    "SHA1",
    "TRIM",
    "UPPER",
];
/// Those that read their first argument as one.
const SUBSTRING_FUNCTIONS: &[&str] = &[
    "INSERT",
    "LEFT",
    "LPAD",
    "MID",
    "REPEAT",
    "RIGHT",
    "RPAD",
    "SHA2",
    "SUBSTR",
    "SUBSTRING",
    "SUBSTRING_INDEX",
];

/// Where an expression has a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// It is the whole expression.
    Whole,
    /// It is an operand of arithmetic, or is compared with an integer.
    Operand,
    /// It is read as a string.
    Text,
    /// It is compared, so its collation matters.
    Compared,
    /// It is anywhere else.
    Other,
}

impl Place {
    /// Finds the place of a column reference.
    pub fn of(tokens: &Tokens<'_>, reference: Range<usize>) -> Self {
        let is = |at: usize, kind| tokens.kind(at) == Some(kind);
        let compares = |at: usize| {
            matches!(tokens.text(at), b"=" | b"<>" | b"!=" | b"<" | b">" | b"<=" | b">=" | b"<=>")
                || tokens.is_any_keyword(at, &["LIKE", "IN", "BETWEEN", "REGEXP", "RLIKE", "NOT"])
        };
        let before = reference.start.wrapping_sub(1);
        let is_argument = (is(before, TokenKind::LeftParen) || is(before, TokenKind::Comma))
            && (is(reference.end, TokenKind::RightParen) || is(reference.end, TokenKind::Comma));
        let open = (0..reference.start).rfind(|at| {
            is(*at, TokenKind::LeftParen) && at + parenthesized(tokens, *at) > reference.start
        });

        if (0..reference.start).all(|at| is(at, TokenKind::LeftParen))
            && (reference.end..tokens.len()).all(|at| is(at, TokenKind::RightParen))
        {
            Self::Whole
        } else if is_numeric_operand(tokens, &reference) {
            Self::Operand
        } else if compares(before) || compares(reference.end) {
            Self::Compared
        } else if is_argument
            && open.is_some_and(|it| {
                tokens.is_any_keyword(it.wrapping_sub(1), STRING_FUNCTIONS)
                    || (it == before
                        && tokens.is_any_keyword(it.wrapping_sub(1), SUBSTRING_FUNCTIONS))
            })
        {
            Self::Text
        } else {
            Self::Other
        }
    }

    /// Returns SQL for a value in this place.
    pub fn sql(self, value: &TypedValue) -> String {
        match self {
            Self::Operand => value.operand(),
            Self::Text => value.assigned(Storage::Text),
            Self::Whole | Self::Compared | Self::Other => value.json_argument(),
        }
    }
}

/// Whether these tokens are an operand of arithmetic, or are compared with an integer.
pub fn is_numeric_operand(tokens: &Tokens<'_>, range: &Range<usize>) -> bool {
    let is_operator =
        |at: usize| matches!(tokens.text(at), b"+" | b"-" | b"*" | b"/" | b"%" | b"&" | b"|");
    let compares =
        matches!(tokens.text(range.end), b"=" | b"<>" | b"!=" | b"<" | b">" | b"<=" | b">=");
    is_operator(range.start.wrapping_sub(1))
        || is_operator(range.end)
        || (compares && tokens.kind(range.end + 1) == Some(TokenKind::Integer))
}
