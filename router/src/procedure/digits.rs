//! Preserves the full precision of a quotient assigned to a variable; a result set rounds it.

use crate::{
    lexer::{SqlMode, TokenKind},
    naming,
    parse::{self, Pieces},
    planner::shape,
    splice::{ALL_DIGITS, Edit, Splicer},
};

/// Rewrites the `wanted` columns to return all decimals; None if the query does not divide.
pub fn with_digits(sql: &[u8], mode: SqlMode, wanted: impl Fn(usize) -> bool) -> Option<Vec<u8>> {
    let pieces = Pieces::of(sql, mode).ok()?;
    let divides = |at: usize| pieces.is(at, TokenKind::Slash) || pieces.is_word(at, "AVG");
    (0..pieces.len()).find(|at| divides(*at))?;
    let nameless = naming::unaliased_items(&pieces, Some(&parse::parse(&pieces).ok()?.statement));
    let items = shape::of(&pieces)?.items.into_iter().enumerate();
    let items = items.filter(|(place, item)| wanted(*place) && item.clone().any(divides));
    let edits = items.flat_map(|(_, item)| {
        let alias = if nameless.contains(&item) {
            0
        } else {
            1 + usize::from(pieces.is_word(item.end - 2, "AS"))
        };
        [(item.start, b"(".to_vec()), (item.end - alias, [b")", ALL_DIGITS].concat())]
    });
    let edits: Vec<_> = edits.map(|(at, text)| Edit { pieces: at..at, text }).collect();
    Some(Splicer { pieces: &pieces, edits: edits.into(), params: None }.text(0..pieces.len()))
}
