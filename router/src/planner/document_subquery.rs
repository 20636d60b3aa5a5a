//! Subqueries of the form `(SELECT item FROM JSON_TABLE(..) AS alias)`. One is a function of the outer
//! row, so each shard can evaluate it.

use super::{scatter::has_aggregate, shape::SelectShape};
use crate::{
    lexer::TokenKind,
    parse::{Pieces, json_table},
};
use std::ops::Range;

/// Returns the end of one that starts at `open`. Its item may read only its own columns, because an
/// aggregate of others belongs to the outer query.
pub(super) fn end_of(pieces: &Pieces<'_>, open: usize) -> Option<usize> {
    if !pieces.is(open, TokenKind::LeftParen) || !pieces.is_word(open + 1, "SELECT") {
        return None;
    }
    let end = pieces.after_parenthesis(open).min(pieces.len());
    let from = (open + 2..end).find(|at| pieces.is_any_word(*at, &["FROM", "SELECT"]))?;
    let alias = json_table(pieces, from + 1)?;
    let columns = (from..alias).rfind(|at| pieces.is_word(*at, "COLUMNS"))? + 1;
    let declared = pieces.split_commas(columns + 1..pieces.after_parenthesis(columns) - 1);
    let is_own = |at: usize| {
        let name = pieces.identifier(at).filter(|_| !pieces.is(at + 1, TokenKind::LeftParen));
        !pieces.is(at, TokenKind::Dot)
            && (name.is_none() || declared.iter().any(|it| pieces.identifier(it.start) == name))
    };
    let is_plain = alias + usize::from(pieces.is_word(alias, "AS")) + 2 == end
        && !(from..end).any(|at| pieces.is_any_word(at, &["SELECT", "TABLE"]));
    (is_plain && (open + 2..from).all(is_own)).then_some(end)
}

/// The pieces of a range that are outside such subqueries.
pub(super) fn outside(pieces: &Pieces<'_>, range: Range<usize>) -> impl Iterator<Item = usize> {
    std::iter::successors(Some(range.start), |at| Some(end_of(pieces, *at).unwrap_or(at + 1)))
        .take_while(move |at| *at < range.end)
}

/// Whether a query has no other subqueries, and evaluates these for single rows, not for groups.
pub(super) fn are_all(pieces: &Pieces<'_>, shape: &SelectShape) -> bool {
    let is_query =
        |at: usize| pieces.is_any_word(at, &["SELECT", "WITH", "TABLE", "VALUES", "JSON_TABLE"]);
    let is_aggregate = |item: &Range<usize>| {
        has_aggregate(pieces, item.start..item.start + 2)
            && pieces.after_parenthesis(item.start + 1) == item.end
    };
    !outside(pieces, 1..shape.list_end).chain(shape.list_end..pieces.len()).any(is_query)
        && !shape.distinct
        && shape.group_by.is_empty()
        && shape.having.is_none()
        && (!has_aggregate(pieces, 0..pieces.len()) || shape.items.iter().all(is_aggregate))
}
