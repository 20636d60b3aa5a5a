//! Locates the clauses of a SELECT as token ranges, by their keywords outside parentheses. The
//! parse tree supplies the meaning; this module supplies the positions.

use crate::{lexer::TokenKind, parse::Pieces, word::WordFlags};
use smallvec::SmallVec;
use std::ops::Range;

/// One ORDER BY key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OrderItem {
    pub(crate) expr: Range<usize>,
    pub(crate) descending: bool,
}

/// A LIMIT clause: its token range and the token indexes of its numbers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LimitClause {
    pub(crate) pieces: Range<usize>,
    pub(crate) count: usize,
    pub(crate) offset: Option<usize>,
}

/// The token positions of the clauses of one SELECT.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SelectShape {
    pub(crate) distinct: bool,
    pub(crate) items: Vec<Range<usize>>,
    pub(crate) list_end: usize,
    /// The WHERE condition.
    pub(crate) condition: Option<Range<usize>>,
    /// The end of FROM and WHERE, where GROUP BY would start.
    pub(crate) filter_end: usize,
    pub(crate) group_by: Vec<Range<usize>>,
    pub(crate) rollup: bool,
    /// The HAVING condition.
    pub(crate) having: Option<Range<usize>>,
    pub(crate) order_by: Vec<OrderItem>,
    /// The ORDER BY clause, including its keywords.
    pub(crate) order_pieces: Range<usize>,
    pub(crate) limit: Option<LimitClause>,
    pub(crate) into: bool,
    pub(crate) end: usize,
}

/// The modifiers allowed between SELECT and the select list.
pub(crate) const QUANTIFIERS: &[&str] = &[
    "ALL",
    "DISTINCT",
    "DISTINCTROW",
    "HIGH_PRIORITY",
    "STRAIGHT_JOIN",
    "SQL_SMALL_RESULT",
    "SQL_BIG_RESULT",
    "SQL_BUFFER_RESULT",
    "SQL_CACHE",
    "SQL_NO_CACHE",
    "SQL_CALC_FOUND_ROWS",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Clause {
    Into,
    From,
    Where,
    GroupBy,
    Having,
    Window,
    OrderBy,
    Limit,
    Tail,
}

/// Keywords that mark a statement as more than one plain SELECT.
const OTHER_FORMS: &[&str] = &["UNION", "EXCEPT", "INTERSECT", "PROCEDURE", "FETCH"];

/// All keywords that start a clause, plus `OTHER_FORMS`.
pub(crate) const WORDS: &[&[&str]] = &[
    &["FROM", "WHERE", "GROUP", "HAVING", "WINDOW", "ORDER", "LIMIT", "INTO", "LOCK", "FOR"],
    OTHER_FORMS,
];

/// The clauses of a statement that starts with SELECT; None when it is not one plain
/// SELECT (UNION, parentheses, PROCEDURE, FETCH).
pub(crate) fn of(pieces: &Pieces<'_>) -> Option<SelectShape> {
    if !pieces.is_word(0, "SELECT") {
        return None;
    }
    let mut start = 1;
    let mut shape = SelectShape::default();
    while pieces.is_any_word(start, QUANTIFIERS) {
        shape.distinct |= pieces.is_any_word(start, &["DISTINCT", "DISTINCTROW"]);
        start += 1;
    }
    let mut clauses = SmallVec::<_, 8>::new();
    let mut index = start;
    while index < pieces.len() {
        if pieces.is(index, TokenKind::LeftParen) {
            index = pieces.after_parenthesis(index);
            continue;
        }
        if !pieces.is_marked(index, WordFlags::CLAUSE) {
            index += 1;
            continue;
        }
        if pieces.is_any_word(index, OTHER_FORMS) {
            return None;
        }
        if let Some((clause, length)) = clause_at(pieces, index) {
            clauses.push((clause, index, index + length));
            index += length;
        } else {
            index += 1;
        }
    }
    shape.end = pieces.len();
    shape.list_end = clauses.first().map_or(pieces.len(), |(_, start, _)| *start);
    shape.items = pieces.split_commas(start..shape.list_end);
    for (number, &(clause, first, body)) in clauses.iter().enumerate() {
        let end = clauses.get(number + 1).map_or(pieces.len(), |(_, start, _)| *start);
        shape.add(pieces, clause, first, body..end)?;
    }
    // Some servers treat `(1)` and `+1` as column positions.
    let may_be_place = |key: &Range<usize>| {
        key.len() > 1
            && key.clone().all(|at| {
                matches!(
                    pieces.kind(at),
                    Some(
                        TokenKind::LeftParen
                            | TokenKind::RightParen
                            | TokenKind::Plus
                            | TokenKind::Integer
                    )
                )
            })
    };
    let is_plain =
        !shape.group_by.iter().chain(shape.order_by.iter().map(|key| &key.expr)).any(may_be_place);
    is_plain.then_some(shape)
}

fn clause_at(pieces: &Pieces<'_>, index: usize) -> Option<(Clause, usize)> {
    let word = |word: &str| pieces.is_word(index, word);
    // `USE INDEX FOR ORDER BY (..)` does not start a clause.
    if !pieces.is(index, TokenKind::Word) || pieces.is_word(index.wrapping_sub(1), "FOR") {
        return None;
    }
    if word("FROM") {
        Some((Clause::From, 1))
    } else if word("WHERE") {
        Some((Clause::Where, 1))
    } else if pieces.are_words(index, &["GROUP", "BY"]) {
        Some((Clause::GroupBy, 2))
    } else if word("HAVING") {
        Some((Clause::Having, 1))
    } else if word("WINDOW") && pieces.is_word(index + 2, "AS") {
        Some((Clause::Window, 1))
    } else if pieces.are_words(index, &["ORDER", "BY"]) {
        Some((Clause::OrderBy, 2))
    } else if word("LIMIT") {
        Some((Clause::Limit, 1))
    } else if word("INTO") {
        Some((Clause::Into, 1))
    } else {
        let length = crate::parse::locking_clause(pieces, index);
        (length > 0).then_some((Clause::Tail, length))
    }
}

/// Parses the keys of an ORDER BY clause.
pub(crate) fn order_items(pieces: &Pieces<'_>, body: Range<usize>) -> Vec<OrderItem> {
    pieces
        .split_commas(body)
        .into_iter()
        .map(|part| {
            let last = part.end.saturating_sub(1);
            let descending = pieces.is_word(last, "DESC");
            let marked = descending || pieces.is_word(last, "ASC");
            OrderItem { expr: part.start..part.end - usize::from(marked), descending }
        })
        .collect()
}

impl SelectShape {
    fn add(
        &mut self,
        pieces: &Pieces<'_>,
        clause: Clause,
        first: usize,
        body: Range<usize>,
    ) -> Option<()> {
        // `OFFSET 2 ROWS` without FETCH.
        if body.len() > 3
            && pieces.is_word(body.end - 3, "OFFSET")
            && pieces.is_any_word(body.end - 1, &["ROW", "ROWS"])
        {
            return None;
        }
        match clause {
            Clause::From => self.filter_end = body.end,
            Clause::Where => {
                self.filter_end = body.end;
                self.condition = Some(body);
            }
            Clause::Tail => {}
            Clause::Window => return None,
            Clause::Into => self.into = true,
            Clause::Having => self.having = Some(body),
            Clause::GroupBy => {
                let mut end = body.end;
                if end >= 2 && pieces.are_words(end - 2, &["WITH", "ROLLUP"]) {
                    self.rollup = true;
                    end -= 2;
                }
                self.group_by = pieces.split_commas(body.start..end);
            }
            Clause::OrderBy => {
                self.order_pieces = first..body.end;
                self.order_by = order_items(pieces, body);
            }
            Clause::Limit => {
                let (count, offset) = match body.len() {
                    1 => (body.start, None),
                    3 if pieces.is(body.start + 1, TokenKind::Comma) => {
                        (body.start + 2, Some(body.start))
                    }
                    3 if pieces.is_word(body.start + 1, "OFFSET") => {
                        (body.start, Some(body.start + 2))
                    }
                    _ => return None,
                };
                self.limit = Some(LimitClause { pieces: first..body.end, count, offset });
            }
        }
        Some(())
    }
}

/// Without a parse tree: the evidently unaliased items of the first SELECT, or of RETURNING.
pub(crate) fn unnamed(pieces: &Pieces<'_>) -> Vec<Range<usize>> {
    let mut verb = (0..pieces.len()).find(|at| !pieces.is(*at, TokenKind::LeftParen)).unwrap_or(0);
    let word = if pieces.is_any_word(verb, &["SELECT", "WITH", "CREATE", "ALTER"]) {
        "SELECT"
    } else {
        "RETURNING"
    };
    while verb < pieces.len() && !pieces.is_word(verb, word) {
        verb = behind(pieces, verb);
    }
    let mut items = items_behind(pieces, verb);
    items.retain(|item| {
        let last = item.end.saturating_sub(1);
        matches!(
            pieces.kind(last),
            Some(TokenKind::RightParen | TokenKind::Integer | TokenKind::SystemVariable)
        ) || pieces.is_word(last, "NULL")
    });
    items
}

/// The items of the SELECT or RETURNING at token `verb`.
pub(crate) fn items_behind(pieces: &Pieces<'_>, verb: usize) -> Vec<Range<usize>> {
    let Some(start) = (verb + 1..pieces.len()).find(|at| !pieces.is_any_word(*at, QUANTIFIERS))
    else {
        return Vec::new();
    };
    let mut end = start;
    while end < pieces.len()
        && !pieces.is(end, TokenKind::RightParen)
        && clause_at(pieces, end).is_none()
        && !pieces.is_any_word(end, OTHER_FORMS)
    {
        end = behind(pieces, end);
    }
    pieces.split_commas(start..end.min(pieces.len()))
}

/// The token index of the ORDER BY that applies to a whole UNION, EXCEPT or INTERSECT.
pub(crate) fn order_of_union(pieces: &Pieces<'_>) -> Option<usize> {
    let mut top = std::iter::successors(Some(0), |at| Some(behind(pieces, *at)))
        .take_while(|at| *at < pieces.len());
    top.find(|at| pieces.is_any_word(*at, &["UNION", "EXCEPT", "INTERSECT"]))?;
    top.find(|at| matches!(clause_at(pieces, *at), Some((Clause::OrderBy, _))))
}

/// The next token, skipping a parenthesized group that opens at `at`.
fn behind(pieces: &Pieces<'_>, at: usize) -> usize {
    if pieces.is(at, TokenKind::LeftParen) { pieces.after_parenthesis(at) } else { at + 1 }
}
