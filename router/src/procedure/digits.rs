//! Preserves the full precision of a quotient assigned to a variable or column; a result set rounds it.

use crate::{
    lexer::{SqlMode, TokenKind},
    naming,
    parse::{self, Pieces},
    planner::shape,
    splice::{ALL_DIGITS, Edit, Splicer},
};
use std::ops::Range;

/// Rewrites a query to return all decimals; None if it does not divide. `wanted` has an entry for each
/// column of the result.
pub fn with_digits(sql: &[u8], mode: SqlMode, wanted: &[bool]) -> Option<Vec<u8>> {
    wanted.contains(&true).then_some(())?;
    let pieces = Pieces::of(sql, mode).ok()?;
    let divides = |at: usize| pieces.is(at, TokenKind::Slash) || pieces.is_word(at, "AVG");
    (0..pieces.len()).find(|at| divides(*at))?;
    let nameless = naming::unaliased_items(&pieces, Some(&parse::parse(&pieces).ok()?.statement));
    let all = shape::of(&pieces)?.items;
    let has_star =
        |items: &[Range<usize>]| items.iter().any(|it| pieces.is(it.end - 1, TokenKind::Star));
    let is_wanted = |at: usize| match (has_star(&all[..at]), has_star(&all[at..])) {
        (false, _) => wanted.get(at),
        (true, false) => wanted.iter().nth_back(all.len() - 1 - at),
        (true, true) => None,
    };
    let items = all.iter().cloned().enumerate();
    let items =
        items.filter(|(at, item)| is_wanted(*at) == Some(&true) && item.clone().any(divides));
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
