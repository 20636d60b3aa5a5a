//! Subqueries that give one value, or a list of groups, and speak of no row around them: they are answered first, as
//! statements of their own, so that the rest can be planned with their values, and often be merged.

use crate::{
    bind::{self, Facts, column_index},
    lexer::TokenKind,
    parse::{self, Pieces},
};
use shardline_model::catalog::Catalog;
use std::ops::Range;

/// Most of them in one statement.
const FIRST_MAX: usize = 8;

/// One of them.
#[derive(Debug)]
pub(super) struct First {
    /// Where it stands, with its parentheses.
    pub(super) pieces: Range<usize>,
    /// Behind IN.
    pub(super) is_list: bool,
}

/// Those of a statement, in the order of its text.
pub(super) fn queries(pieces: &Pieces<'_>, facts: &Facts, catalog: &Catalog) -> Vec<First> {
    // WITH gives names to what they may read.
    if (0..pieces.len()).any(|index| pieces.is_word(index, "WITH")) {
        return Vec::new();
    }
    let mut found = Vec::new();
    let mut index = 1;
    while index < pieces.len() && found.len() < FIRST_MAX {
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
            let end = pieces.behind_parenthesis(index);
            // Keys of plain ones are looked up as the rows are brought.
            let groups = (index..end).any(|at| pieces.is_word(at, "GROUP"));
            // What is computed from a quotient needs digits that its text does not have.
            let is_operand = matches!(pieces.text(end), b"*" | b"/" | b"+" | b"-" | b"%")
                || pieces.is_any_word(end, &["DIV", "MOD"]);
            let divides =
                (index..end).any(|at| pieces.is(at, TokenKind::Slash) || pieces.is_word(at, "AVG"));
            if (compares || groups)
                && !(is_operand && divides)
                && stands_alone(pieces, index + 1..end - 1, facts, catalog)
            {
                found.push(First { pieces: index..end, is_list: !compares });
                index = end;
                continue;
            }
        }
        index += 1;
    }
    found
}

/// Whether a query names no column of the tables around it.
fn stands_alone(
    pieces: &Pieces<'_>,
    query: Range<usize>,
    around: &Facts,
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
    let column_of = |facts: &Facts, name: &str| {
        let mut tables = facts.instances.iter().filter_map(|instance| instance.table.as_deref());
        tables.any(|table| column_index(table, name).is_some())
    };
    (0..inner.len()).all(|index| {
        let Some(name) = inner.identifier(index) else { return true };
        if inner.is(index + 1, TokenKind::Dot) {
            let is_own = |instance: &bind::Instance| {
                instance.name.eq_ignore_ascii_case(&name) || instance.database == *name
            };
            return own.instances.iter().any(is_own);
        }
        inner.is(index.wrapping_sub(1), TokenKind::Dot)
            || column_of(&own, &name)
            || !column_of(around, &name)
    })
}
