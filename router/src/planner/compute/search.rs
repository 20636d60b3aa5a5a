//! `MATCH (..) AGAINST (..)`: a temporary table has no FULLTEXT key, so that the shards search, and each row comes with
//! their answer in a column that nobody sees.

use super::{Brought, ComputeForm};
use crate::{
    lexer::TokenKind,
    parse::Pieces,
    places,
    plan::{Carried, FetchColumn},
    splice::Edit,
};
use shardline_model::predicate::quote_identifier;
use std::ops::Range;

/// One search in one table.
#[derive(Debug)]
pub(super) struct Search {
    /// The column that has its answer.
    pub(super) column: String,
    /// Those that are searched, as a list.
    pub(super) within: String,
    /// The place in [`ComputeForm::texts`] of what stands behind AGAINST.
    pub(super) against: usize,
}

impl ComputeForm {
    pub(super) fn search_on_shards(&mut self, pieces: &Pieces<'_>) {
        for start in (0..pieces.len()).filter(|at| pieces.is_word(*at, "MATCH")) {
            // What is left as it is, the server refuses.
            self.search_at(pieces, start);
        }
    }

    fn search_at(&mut self, pieces: &Pieces<'_>, start: usize) -> Option<()> {
        let is_against =
            |at: &usize| pieces.is_word(*at, "AGAINST") && pieces.is(at + 1, TokenKind::LeftParen);
        let word = (start + 2..pieces.len()).find(is_against)?;
        let end = pieces.behind_parenthesis(word + 1).min(pieces.len());
        if (word..end).any(|at| pieces.is_any_word(at, &["SELECT", "MATCH"])) {
            return None;
        }
        let parentheses = usize::from(pieces.is(start + 1, TokenKind::LeftParen));
        let list = pieces.split_commas(start + 1 + parentheses..word - parentheses);
        let names: Vec<_> =
            list.iter().map(|one| pieces.identifier(one.end - 1)).collect::<Option<_>>()?;
        let qualified = list.iter().filter(|one| one.len() > 2);
        let mut qualifiers = qualified.filter_map(|one| pieces.identifier(one.end - 3));
        let qualifier = qualifiers.next();
        if qualifiers.any(|other| Some(other) != qualifier) {
            return None;
        }
        let has_them = |brought: &Brought, table: &str| {
            brought.table.name == table
                && names.iter().all(|name| brought.table.column(name).is_some())
        };
        let meant = places::tables(pieces).into_iter().filter_map(|name| {
            let table = pieces.identifier(name.end - 1)?;
            let alias = places::alias(pieces, places::choice(pieces, name.end).end);
            let called = pieces.identifier(alias.unwrap_or(name.end - 1))?;
            let fits = qualifier.as_ref().is_none_or(|qualifier| *qualifier == called)
                && self.tables.iter().any(|brought| has_them(brought, &table));
            fits.then_some((distance(pieces, start.min(name.start)..start.max(name.start)), table))
        });
        let meant = meant.min().map(|(_, table)| table);
        let column = format!("_shardline_match_{start}");
        let within = names.iter().map(|name| quote_identifier(name)).collect::<Vec<_>>().join(",");
        // Where no query names the table, a change of rows does.
        let is_meant = |brought: &&mut Brought| {
            has_them(brought, meant.as_deref().unwrap_or(&brought.table.name))
        };
        let mut tables = self.tables.iter_mut().filter(is_meant).peekable();
        tables.peek()?;
        for brought in tables {
            brought.columns.push(FetchColumn { name: column.clone(), carried: Carried::Text });
            let (column, within) = (column.clone(), within.clone());
            brought.searches.push(Search { column, within, against: self.texts.len() });
        }
        self.texts.push(word + 2..(end - 1).max(word + 2));
        let qualifier = qualifier.map(|name| quote_identifier(&name) + ".").unwrap_or_default();
        // Nothing is found in the NULLs of an outer join.
        let text = format!("IFNULL({qualifier}{column}, 0e0)").into_bytes();
        self.edits.push(Edit { pieces: start..end, text });
        Some(())
    }
}

/// How many queries and parentheses begin or end between two pieces, and not both.
fn distance(pieces: &Pieces<'_>, between: Range<usize>) -> (usize, usize) {
    let (mut at, mut queries, mut parentheses) = (between.start, 0, 0);
    while at < between.end {
        if pieces.is(at, TokenKind::LeftParen) && pieces.behind_parenthesis(at) <= between.end {
            at = pieces.behind_parenthesis(at);
            continue;
        }
        queries += usize::from(pieces.is_word(at, "SELECT"));
        parentheses += usize::from(matches!(
            pieces.kind(at),
            Some(TokenKind::LeftParen | TokenKind::RightParen)
        ));
        at += 1;
    }
    (queries, parentheses)
}
