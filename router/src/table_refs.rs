//! Finds table references and their suffixes from the surrounding keywords, without a syntax tree.

use crate::{lexer::TokenKind, parse::Pieces};
use std::{collections::BTreeSet, ops::Range};

/// Keywords that end a table list, except within an index hint.
const BEHIND_TABLES: &[&str] = &[
    "WHERE",
    "GROUP",
    "HAVING",
    "ORDER",
    "LIMIT",
    "INTO",
    "UNION",
    "EXCEPT",
    "INTERSECT",
    "PROCEDURE",
    "WITH",
    "VALUES",
    "SET",
    "DUPLICATE",
    "RETURNING",
    "WINDOW",
];
/// Other keywords that may follow a table name and are not aliases.
const NO_ALIASES: &[&str] = &[
    "JOIN",
    "INNER",
    "CROSS",
    "LEFT",
    "RIGHT",
    "NATURAL",
    "STRAIGHT_JOIN",
    "ON",
    "USING",
    "USE",
    "FORCE",
    "IGNORE",
    "FOR",
    "LOCK",
    "WINDOW",
    "OFFSET",
    "FETCH",
    "PARTITION",
];

/// The current clause at one parenthesis level.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Clause {
    None,
    Items,
    Tables,
}

/// Returns every name in a table position, with its database qualifier; includes CTE references.
pub(crate) fn tables(pieces: &Pieces<'_>) -> Vec<Range<usize>> {
    tables_of_statements(pieces, |index| index == 0)
}

/// Like [`tables`] for the body of a stored program, and with the targets of its INSERTs.
pub(crate) fn program_tables(pieces: &Pieces<'_>) -> Vec<Range<usize>> {
    let starts = |index: usize| !pieces.is_any_word(index.wrapping_sub(1), &["KEY", "FOR", "ON"]);
    let options = ["LOW_PRIORITY", "DELAYED", "HIGH_PRIORITY", "IGNORE", "INTO"];
    let inserts = (0..pieces.len()).filter(|at| {
        pieces.is_any_word(*at, &["INSERT", "REPLACE"]) && !pieces.is_word(at.wrapping_sub(1), "OR")
    });
    let targets = inserts.filter_map(|at| {
        name_at(pieces, (at + 1..pieces.len()).find(|at| !pieces.is_any_word(*at, &options))?)
    });
    targets.chain(tables_of_statements(pieces, starts)).collect()
}

/// `starts` tells whether a statement may begin at a piece.
fn tables_of_statements(pieces: &Pieces<'_>, starts: impl Fn(usize) -> bool) -> Vec<Range<usize>> {
    let (mut found, mut around) = (Vec::new(), Vec::new());
    let (mut clause, mut is_due) = (Clause::None, false);
    for index in 0..pieces.len() {
        let was_due = std::mem::take(&mut is_due);
        let is_hint = pieces.is_word(index.wrapping_sub(1), "FOR");
        let is = |words: &[&str]| !is_hint && pieces.is_any_word(index, words);
        match pieces.kind(index) {
            Some(TokenKind::LeftParen) => {
                around.push(clause);
                (clause, is_due) = (if was_due { Clause::Tables } else { Clause::None }, was_due);
            }
            Some(TokenKind::RightParen) => clause = around.pop().unwrap_or(Clause::None),
            Some(TokenKind::Semicolon) => clause = Clause::None,
            Some(TokenKind::Comma) => is_due = clause == Clause::Tables,
            Some(TokenKind::LeftBrace | TokenKind::Dot) => is_due = was_due,
            _ if pieces.is(index.wrapping_sub(1), TokenKind::LeftBrace) => is_due = was_due,
            _ if pieces.is_word(index, "SELECT") => clause = Clause::Items,
            _ if is(&["UPDATE"]) && starts(index) => (clause, is_due) = (Clause::Tables, true),
            _ if is(&["DELETE"]) && starts(index) => clause = Clause::Items,
            _ if clause == Clause::Tables && is(&["USING"]) => {
                is_due = !pieces.is(index + 1, TokenKind::LeftParen)
            }
            _ if was_due && is(&["LOW_PRIORITY", "IGNORE"]) => is_due = true,
            _ if clause == Clause::Items && is(&["FROM"]) => {
                (clause, is_due) = (Clause::Tables, true)
            }
            _ if is(&["TABLE"]) || (clause == Clause::Tables && is(&["JOIN", "STRAIGHT_JOIN"])) => {
                is_due = true
            }
            _ if clause == Clause::Tables && is(BEHIND_TABLES) => clause = Clause::None,
            _ if was_due && !is(&["DUAL"]) && !pieces.is(index + 1, TokenKind::LeftParen) => {
                found.extend(name_at(pieces, index));
            }
            _ => {}
        }
    }
    found
}

/// Returns the identifiers at which `is_wanted` holds, in lowercase.
pub(crate) fn names_where(
    pieces: &Pieces<'_>,
    is_wanted: impl Fn(usize) -> bool,
) -> BTreeSet<String> {
    let wanted = (0..pieces.len()).filter(|at| is_wanted(*at));
    wanted.filter_map(|at| Some(pieces.identifier(at)?.to_lowercase())).collect()
}

/// The pieces of `name` or `database.name`.
pub(crate) fn name_at(pieces: &Pieces<'_>, start: usize) -> Option<Range<usize>> {
    pieces.identifier(start)?;
    Some(start..start + if pieces.is(start + 1, TokenKind::Dot) { 3 } else { 1 })
}

/// Returns the database and object name in `name`; `database` is the default.
pub(crate) fn named(
    pieces: &Pieces<'_>,
    name: &Range<usize>,
    database: Option<&str>,
) -> Option<(String, String)> {
    let database = if name.len() > 1 { pieces.identifier(name.start)? } else { database?.into() };
    Some((database.into_owned(), pieces.identifier(name.end - 1)?.into_owned()))
}

/// Returns the piece of the alias after a table name that ends at `end`.
pub(crate) fn alias(pieces: &Pieces<'_>, end: usize) -> Option<usize> {
    if pieces.is_word(end, "AS") {
        return Some(end + 1);
    }
    let is_other = pieces.is_any_word(end, BEHIND_TABLES) || pieces.is_any_word(end, NO_ALIASES);
    pieces.identifier(end).filter(|_| !is_other).map(|_| end)
}

/// Returns any `PARTITION (..)` and `FOR SYSTEM_TIME ..` after a table name that ends at `start`.
pub(crate) fn table_selector(pieces: &Pieces<'_>, start: usize) -> Range<usize> {
    let mut end = start;
    if pieces.is_word(end, "PARTITION") && pieces.is(end + 1, TokenKind::LeftParen) {
        end = pieces.after_parenthesis(end + 1).min(pieces.len());
    }
    start..after_system_time(pieces, end).unwrap_or(end)
}

/// Returns the end of a `FOR SYSTEM_TIME ..` clause that begins at `start`.
pub(crate) fn after_system_time(pieces: &Pieces<'_>, start: usize) -> Option<usize> {
    if !pieces.are_words(start, &["FOR", "SYSTEM_TIME"]) {
        return None;
    }
    let end = if pieces.is_word(start + 2, "ALL") {
        start + 3
    } else if pieces.are_words(start + 2, &["AS", "OF"]) {
        after_time_expression(pieces, start + 4)
    } else {
        let between = after_time_expression(pieces, start + 3);
        pieces
            .is_any_word(between, &["AND", "TO"])
            .then(|| after_time_expression(pieces, between + 1))?
    };
    // Tables in a subquery there would be missed.
    (end <= pieces.len() && !(start..end).any(|at| pieces.is_word(at, "SELECT"))).then_some(end)
}

/// Returns the end of a point-in-time expression: a sum of values, calls and intervals.
fn after_time_expression(pieces: &Pieces<'_>, mut at: usize) -> usize {
    loop {
        while pieces.is_any_word(at, &["TIMESTAMP", "TRANSACTION", "DATE"]) {
            at += 1;
        }
        let unit = usize::from(pieces.is_word(at, "INTERVAL"));
        at += unit + usize::from(!pieces.is(at + unit, TokenKind::LeftParen));
        if pieces.is(at, TokenKind::LeftParen) {
            at = pieces.after_parenthesis(at);
        }
        at += unit;
        if !matches!(pieces.kind(at), Some(TokenKind::Plus | TokenKind::Minus)) {
            return at;
        }
        at += 1;
    }
}

/// Whether these pieces contain FOR SYSTEM_TIME.
pub(crate) fn has_system_time(pieces: &Pieces<'_>, mut part: Range<usize>) -> bool {
    part.any(|at| pieces.are_words(at, &["FOR", "SYSTEM_TIME"]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lexer::SqlMode;

    #[test]
    fn tables_are_found_by_the_words_around_them() {
        for (sql, expected) in [
            (
                "SELECT x, EXTRACT(DAY FROM y) INTO v, w FROM a, d.b q WHERE z ORDER BY m, n",
                "a d.b",
            ),
            (
                "SELECT STRAIGHT_JOIN x FROM (a, (b)) JOIN c USING (k, l), e USE INDEX FOR ORDER BY (i, j), f",
                "a b c e f",
            ),
            (
                "SELECT (SELECT 1 FROM a), x FROM (SELECT y, z FROM b) q, JSON_TABLE(j, '$' COLUMNS (n INT)) r, c",
                "a b c",
            ),
            ("SELECT 1 FROM { OJ a LEFT JOIN b ON f(x, y) } UNION TABLE c", "a b c"),
            (
                "DECLARE c CURSOR FOR SELECT 1 FROM a; FETCH FROM c INTO x, y; SELECT 1 FROM DUAL",
                "a",
            ),
        ] {
            let pieces = Pieces::of(sql.as_bytes(), SqlMode::default()).unwrap();
            let text =
                |name: Range<usize>| &sql[pieces.start_of(name.start)..pieces.end_of(name.end)];
            assert_eq!(
                tables(&pieces).into_iter().map(text).collect::<Vec<_>>().join(" "),
                expected
            );
        }
    }
}
