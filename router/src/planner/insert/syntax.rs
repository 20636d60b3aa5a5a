//! Splits an INSERT's tokens into table, column list, rows and tail.

use super::{Layout, Row};
use crate::{
    conjunct::{ValueRef, piece_value},
    lexer::TokenKind,
    parse::Pieces,
};
use std::ops::Range;

/// The part of an INSERT before its rows.
#[derive(Debug)]
pub(crate) struct InsertHead {
    pub(crate) database: Option<String>,
    pub(crate) table: String,
    pub(crate) columns: Option<Vec<String>>,
    /// Token index of the column list's closing parenthesis.
    list_close: Option<usize>,
    /// Token index of VALUES, VALUE, SET, or the start of the query.
    pub(crate) body: usize,
    /// Whether the statement is INSERT ... SELECT.
    pub(crate) query: bool,
    set_form: bool,
}

/// Where a value comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ValueSource {
    Value(ValueRef),
    Default,
    Expression,
}

const MODIFIERS: &[&str] = &["LOW_PRIORITY", "HIGH_PRIORITY", "DELAYED", "IGNORE"];
const QUERY: &[&str] = &["SELECT", "WITH", "TABLE"];

/// Parses up to the rows; `None` if this form of INSERT is not recognized.
pub(crate) fn head(pieces: &Pieces<'_>) -> Option<InsertHead> {
    let mut index = 1;
    while pieces.is_any_word(index, MODIFIERS) {
        index += 1;
    }
    index += usize::from(pieces.is_word(index, "INTO"));
    let mut table = pieces.identifier(index)?.into_owned();
    let mut database = None;
    index += 1;
    if pieces.is(index, TokenKind::Dot) {
        database = Some(std::mem::replace(&mut table, pieces.identifier(index + 1)?.into_owned()));
        index += 2;
    }
    if pieces.is_word(index, "PARTITION") && pieces.is(index + 1, TokenKind::LeftParen) {
        index = pieces.after_parenthesis(index + 1);
    }
    let mut head = InsertHead {
        database,
        table,
        columns: None,
        list_close: None,
        body: index,
        query: false,
        set_form: false,
    };
    let list = pieces.is(index, TokenKind::LeftParen)
        && !pieces.is_any_word(index + 1, QUERY)
        && !pieces.is(index + 1, TokenKind::LeftParen);
    if list {
        let end = pieces.after_parenthesis(index);
        let names = pieces.split_commas(index + 1..end - 1);
        // A name may be qualified; its last part is the column name.
        let name = |range: Range<usize>| pieces.identifier(range.end.checked_sub(1)?);
        let names = names.into_iter().map(|range| name(range).map(|n| n.into_owned()));
        head.columns = Some(names.collect::<Option<Vec<_>>>()?);
        head.list_close = Some(end - 1);
        head.body = end;
    }
    if pieces.is_word(head.body, "SET") && head.columns.is_none() {
        head.set_form = true;
        head.columns = Some(set_columns(pieces, head.body + 1)?);
    } else if pieces.is_any_word(head.body, QUERY) || pieces.is(head.body, TokenKind::LeftParen) {
        head.query = true;
    } else if !pieces.is_any_word(head.body, &["VALUES", "VALUE"]) {
        return None;
    }
    Some(head)
}

fn set_end(pieces: &Pieces<'_>, start: usize) -> usize {
    let mut index = start;
    while index < pieces.len() {
        if pieces.is(index, TokenKind::LeftParen) {
            index = pieces.after_parenthesis(index);
        } else if pieces.are_words(index, &["ON", "DUPLICATE"])
            || pieces.is_word(index, "RETURNING")
        {
            return index;
        } else {
            index += 1;
        }
    }
    index
}

pub(crate) fn equal_sign(pieces: &Pieces<'_>, mut range: Range<usize>) -> Option<usize> {
    range.find(|i| matches!(pieces.kind(*i), Some(TokenKind::Equal | TokenKind::Assign)))
}

fn set_columns(pieces: &Pieces<'_>, start: usize) -> Option<Vec<String>> {
    let assignments = pieces.split_commas(start..set_end(pieces, start));
    let name = |range: Range<usize>| {
        let equal = equal_sign(pieces, range)?;
        pieces.identifier(equal.checked_sub(1)?).map(|name| name.into_owned())
    };
    assignments.into_iter().map(name).collect()
}

/// Parses the rows; `None` if they are malformed.
pub(crate) fn body(
    pieces: &Pieces<'_>,
    head: &InsertHead,
    columns: usize,
) -> Option<(Layout, Vec<Row>)> {
    let first = head.body + 1;
    let mut rows = Vec::new();
    let mut index = first;
    if head.set_form {
        index = set_end(pieces, first);
        let value = |range: Range<usize>| {
            let equal = equal_sign(pieces, range.clone())?;
            let value = equal + 1..range.end;
            Some((value.clone(), source(pieces, value)))
        };
        let values = pieces.split_commas(first..index).into_iter().map(value);
        rows.push(Row { pieces: first..index, values: values.collect::<Option<_>>()? });
    } else {
        loop {
            if !pieces.is(index, TokenKind::LeftParen) {
                return None;
            }
            let end = pieces.after_parenthesis(index);
            if !pieces.is(end - 1, TokenKind::RightParen) || end - index < 2 {
                return None;
            }
            let mut values = Vec::with_capacity(columns);
            for value in pieces.split_commas(index + 1..end - 1) {
                values.push((value.clone(), source(pieces, value)));
            }
            rows.push(Row { pieces: index..end, values });
            index = end;
            if !pieces.is(index, TokenKind::Comma) {
                break;
            }
            index += 1;
        }
    }
    let layout = Layout {
        head: 0..first,
        tail: index..pieces.len(),
        list_close: head
            .list_close
            .map(|close| (close, head.columns.as_ref().is_some_and(Vec::is_empty))),
        values_word: head.body,
        set_form: head.set_form,
    };
    Some((layout, rows))
}

fn source(pieces: &Pieces<'_>, range: Range<usize>) -> ValueSource {
    let value = match range.len() {
        1 if pieces.is_word(range.start, "DEFAULT") => return ValueSource::Default,
        1 => piece_value(pieces, range.start, false),
        2 if pieces.is(range.start, TokenKind::Minus) => piece_value(pieces, range.start + 1, true),
        2 if pieces.is(range.start, TokenKind::Plus) => piece_value(pieces, range.start + 1, false),
        2 if pieces.is_any_word(range.start, &["DATE", "TIME", "TIMESTAMP"]) => {
            match piece_value(pieces, range.start + 1, false) {
                Some(ValueRef::Literal { ordinal, .. }) => Some(ValueRef::Temporal { ordinal }),
                _ => None,
            }
        }
        _ => None,
    };
    value.map_or(ValueSource::Expression, ValueSource::Value)
}
