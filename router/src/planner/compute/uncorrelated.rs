//! Uncorrelated subqueries that return a scalar or a list of groups. They run first, as separate
//! statements; the rest is then planned with their values and can often be merged.

use crate::{
    bind::{self, BoundStatement, column_index},
    lexer::TokenKind,
    parse::{self, Pieces},
};
use shardline_model::catalog::Catalog;
use std::ops::Range;

/// Maximum number of subqueries evaluated in advance per statement.
const UNCORRELATED_MAX: usize = 8;

/// An uncorrelated subquery to evaluate in advance.
#[derive(Debug)]
pub(super) struct UncorrelatedSubqueryForm {
    /// Its token range, including the parentheses.
    pub(super) pieces: Range<usize>,
    /// Whether it follows IN rather than a comparison operator.
    pub(super) is_list: bool,
}

/// Finds a statement's uncorrelated subqueries, in textual order.
pub(super) fn queries(
    pieces: &Pieces<'_>,
    facts: &BoundStatement,
    catalog: &Catalog,
) -> Vec<UncorrelatedSubqueryForm> {
    // A subquery may read a CTE defined outside it.
    if (0..pieces.len()).any(|index| pieces.is_word(index, "WITH")) {
        return Vec::new();
    }
    let mut found = Vec::new();
    let mut index = 1;
    while index < pieces.len() && found.len() < UNCORRELATED_MAX {
        let compares = matches!(
            pieces.kind(index - 1),
            Some(
                TokenKind::Equal
                    | TokenKind::NotEqual
                    | TokenKind::Less
                    | TokenKind::LessEqual
                    | TokenKind::Greater
                    | TokenKind::GreaterEqual
            )
        );
        let opens = pieces.is(index, TokenKind::LeftParen) && pieces.is_word(index + 1, "SELECT");
        if opens && (compares || pieces.is_word(index - 1, "IN")) {
            let end = pieces.after_parenthesis(index);
            // Ungrouped IN subqueries become semi-join filters during the fetch instead.
            let groups = (index..end).any(|at| pieces.is_word(at, "GROUP"));
            // Arithmetic on a quotient needs more digits than its text form has.
            let is_operand = matches!(pieces.text(end), b"*" | b"/" | b"+" | b"-" | b"%")
                || pieces.is_any_word(end, &["DIV", "MOD"]);
            let divides =
                (index..end).any(|at| pieces.is(at, TokenKind::Slash) || pieces.is_word(at, "AVG"));
            if (compares || groups)
                && !(is_operand && divides)
                && is_uncorrelated(pieces, index + 1..end - 1, facts, catalog)
            {
                found.push(UncorrelatedSubqueryForm { pieces: index..end, is_list: !compares });
                index = end;
                continue;
            }
        }
        index += 1;
    }
    found
}

/// Whether a subquery is uncorrelated.
fn is_uncorrelated(
    pieces: &Pieces<'_>,
    query: Range<usize>,
    around: &BoundStatement,
    catalog: &Catalog,
) -> bool {
    let text = pieces.sql.get(pieces.start_of(query.start)..pieces.end_of(query.end));
    let inner = text.and_then(|text| Pieces::of(text, pieces.mode).ok());
    let Some(inner) = inner else { return false };
    let Ok(parsed) = parse::parse(&inner) else { return false };
    let database = around.instances.first().map(|instance| instance.database.as_str());
    let Ok(own) = bind::bind(&parsed.statement, &inner, catalog, database) else { return false };
    if own.instances.is_empty() || own.instances.iter().any(|instance| instance.table.is_none()) {
        return false;
    }
    let column_of = |facts: &BoundStatement, name: &str| {
        let mut tables = facts.instances.iter().filter_map(|instance| instance.table.as_deref());
        tables.any(|table| column_index(table, name).is_some())
    };
    (0..inner.len()).all(|index| {
        let Some(name) = inner.identifier(index) else { return true };
        if inner.is(index + 1, TokenKind::Dot) {
            let is_own = |instance: &bind::TableInstance| {
                instance.name.eq_ignore_ascii_case(&name) || instance.database == *name
            };
            return own.instances.iter().any(is_own);
        }
        inner.is(index.wrapping_sub(1), TokenKind::Dot)
            || column_of(&own, &name)
            || !column_of(around, &name)
    })
}
