//! Hides the type or character set part of function arguments from sqlparser, which supports few of
//! these forms. No plan depends on them.

use crate::{lexer::TokenKind, parse::Pieces};
use std::ops::Range;

/// Functions whose arguments may have an AS or USING suffix.
pub(super) const FUNCTIONS: &[&str] =
    &["CAST", "CHAR", "COLUMN_ADD", "COLUMN_CREATE", "COLUMN_GET", "WEIGHT_STRING"];

/// Returns the ranges to hide in a call that starts at `index`, in reverse order.
pub(super) fn left_out(pieces: &Pieces<'_>, index: usize) -> Vec<Range<usize>> {
    if !pieces.is(index + 1, TokenKind::LeftParen) || !pieces.is_any_word(index, FUNCTIONS) {
        return Vec::new();
    }
    // CAST needs a type, so keep the type's first word.
    let kept = if pieces.is_word(index, "CAST") { 2 } else { 0 };
    let arguments = pieces.split_commas(index + 2..pieces.after_parenthesis(index + 1) - 1);
    let more = |argument: Range<usize>| {
        let mut at = argument.start;
        while at < argument.end && !pieces.is_any_word(at, &["AS", "USING"]) {
            let opens = pieces.is(at, TokenKind::LeftParen);
            at = if opens { pieces.after_parenthesis(at) } else { at + 1 };
        }
        Some(at + kept..argument.end).filter(|more| !more.is_empty())
    };
    arguments.into_iter().rev().filter_map(more).collect()
}
