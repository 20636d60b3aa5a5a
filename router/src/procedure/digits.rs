//! Preserves what a result set loses of a value that is assigned to a variable or column: the last
//! digits of a quotient, and the number of a literal such as `0x31`.

use crate::{
    lexer::{SqlMode, TokenKind},
    naming,
    parse::{self, Pieces},
    planner::shape,
    splice::{ALL_DIGITS, Edit, Splicer},
};
use std::ops::Range;

/// What a destination takes of a quotient.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Digits {
    /// What a result has.
    Printed,
    /// Its exact number.
    All,
    /// What this function returns, whose parameter has the destination's string type.
    StoredBy(String),
}

/// Whether SQL may have a quotient. It is cheap, and may be true without one.
pub fn may_divide(sql: &[u8]) -> bool {
    sql.contains(&b'/') || sql.windows(3).any(|it| it.eq_ignore_ascii_case(b"AVG"))
}

/// The words that begin an expression that returns one of its operands. A result pads that number to
/// the largest scale among them, but a string is assigned its own digits. So it is of `UNIX_TIMESTAMP`.
const CHOICES: [&str; 8] =
    ["CASE", "COALESCE", "GREATEST", "IF", "IFNULL", "LEAST", "NULLIF", "UNIX_TIMESTAMP"];

/// Whether a string may be assigned other digits of an expression, or of a query's only item, than a
/// result has. It is cheap, and may be true if not.
pub fn may_print_other_digits(sql: &[u8]) -> bool {
    let mut words =
        sql.split(|it| !it.is_ascii_alphabetic() && *it != b'_').filter(|it| !it.is_empty());
    let first = words.find(|it| !it.eq_ignore_ascii_case(b"SELECT")).unwrap_or_default();
    may_divide(sql)
        || (CHOICES.iter().any(|it| first.eq_ignore_ascii_case(it.as_bytes()))
            && sql.iter().any(u8::is_ascii_digit))
}

/// Rewrites a query to return all decimals; None if that changes nothing. `wanted` has an entry for
/// each column of the result.
pub fn with_digits(sql: &[u8], mode: SqlMode, wanted: &[Digits]) -> Option<Vec<u8>> {
    wanted.iter().find(|it| **it != Digits::Printed)?;
    let pieces = Pieces::of(sql, mode).ok()?;
    let divides = |at: usize| pieces.is(at, TokenKind::Slash) || pieces.is_word(at, "AVG");
    let is_bits = |at: usize| pieces.is(at, TokenKind::Hex) || pieces.is(at, TokenKind::Bit);
    let is_bare_bits =
        |at: usize| is_bits(at) && !pieces.is(at.wrapping_sub(1), TokenKind::Introducer);
    let chooses = |at: usize| pieces.is_any_word(at, &CHOICES);
    (0..pieces.len()).find(|at| divides(*at) || is_bare_bits(*at) || chooses(*at))?;
    let nameless = naming::unaliased_items(&pieces, Some(&parse::parse(&pieces).ok()?.statement));
    let all = shape::of(&pieces)?.items;
    let has_star =
        |items: &[Range<usize>]| items.iter().any(|it| pieces.is(it.end - 1, TokenKind::Star));
    let wanted_at = |at: usize| match (has_star(&all[..at]), has_star(&all[at..])) {
        (false, _) => wanted.get(at),
        (true, false) => wanted.iter().nth_back(all.len() - 1 - at),
        (true, true) => None,
    };

    let mut edits = Vec::new();
    for (at, item) in all.iter().enumerate() {
        let has_alias = !nameless.contains(item);
        let alias = if has_alias {
            1 + usize::from(pieces.is_word(item.end.wrapping_sub(2), "AS"))
        } else {
            0
        };
        let value = item.start..item.end - alias;
        let is_quotient = value.clone().any(divides);
        let (before, after) = match wanted_at(at) {
            Some(Digits::All) if is_quotient || (value.len() == 1 && is_bits(value.start)) => {
                (b"(".to_vec(), [b")", ALL_DIGITS].concat())
            }
            Some(Digits::StoredBy(function)) if is_quotient || chooses(value.start) => {
                (format!(" {function}(").into_bytes(), b")".to_vec())
            }
            _ => continue,
        };
        for (at, text) in [(value.start, before), (value.end, after)] {
            edits.push(Edit { pieces: at..at, text });
        }
    }
    if edits.is_empty() {
        return None;
    }
    Some(Splicer { pieces: &pieces, edits: edits.into(), params: None }.text(0..pieces.len()))
}
