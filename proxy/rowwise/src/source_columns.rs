//! The columns of an INSERT ... SELECT's source that its ON DUPLICATE KEY UPDATE reads. They are
//! selected with each row, and replaced by that row's values.

use crate::TypedValue;
use shardline_model::catalog::{Catalog, Column};
use shardline_programs::{
    tokens::{column_names, follows_value, parenthesized, substitute},
    value::DataType,
};
use shardline_router::{
    lexer::{Lexer, SqlMode, TokenKind, Tokens},
    write_statement::{Insert, Sql},
};
use std::collections::BTreeSet;

/// Where an assignment has a column of the source.
enum Place<'c> {
    /// It is the whole value for this column.
    Copied(&'c Column),
    /// It is an operand of arithmetic.
    Operand,
    Other,
}

/// An upsert that may read its source.
pub(crate) struct SourceColumns<'i> {
    insert: &'i Insert,
    mode: SqlMode,
    /// The columns of the tables that the query names, and its column aliases, in lowercase.
    names: BTreeSet<String>,
    /// The references, in textual order.
    references: Vec<Sql>,
    /// The query, with the references as further columns.
    pub(crate) query: Sql,
}

impl<'i> SourceColumns<'i> {
    /// Returns `None` if no assignment reads the source, or further columns would change its rows.
    pub(crate) fn of(insert: &'i Insert, catalog: &Catalog, mode: SqlMode) -> Option<Self> {
        let query = insert.query.as_ref().filter(|_| !insert.on_duplicate.is_empty())?;
        let tokens = Lexer::tokenize(query, mode).ok()?;
        let (list, rest) = query.split_at(tokens.get(end_of_list(&tokens)?)?.span.range().start);
        let names = column_names(&tokens, catalog);
        let found = Self { insert, mode, names, references: Vec::new(), query: Sql::new() };
        let mut references = Vec::new();
        found.assignments(|reference, _| {
            references.push(reference);
            None
        });
        let query = [list, b",", &references.join(&b','), b" ", rest].concat();
        (!references.is_empty()).then_some(Self { references, query, ..found })
    }

    /// Takes the further columns from a row of the query, and returns the upsert for that row.
    pub(crate) fn bind(&self, row: &mut Vec<TypedValue>) -> Insert {
        let mut values = row.drain(row.len().saturating_sub(self.references.len())..);
        let on_duplicate = self.assignments(|_, place| {
            let value = values.next()?;
            let sql = match place {
                Place::Copied(column) => {
                    value.assigned(DataType::of(&column.column_type).storage())
                }
                Place::Operand => format!("({})", value.operand()),
                Place::Other => format!("({})", value.json_argument()),
            };
            Some(sql.into())
        });
        Insert { on_duplicate, ..self.insert.clone() }
    }

    /// Returns the assignments, with each reference outside subqueries passed through `replace`.
    fn assignments(
        &self,
        mut replace: impl FnMut(Sql, Place<'_>) -> Option<Sql>,
    ) -> Vec<(usize, Sql)> {
        let target = &self.insert.table;
        let mut visit = |column: usize, tokens: &Tokens<'_>, at: usize| {
            let is = |at: usize, kind| tokens.kind(at) == Some(kind);
            if is(at, TokenKind::LeftParen) && tokens.is_keyword(at + 1, "SELECT") {
                return Some((parenthesized(tokens, at), None));
            }
            tokens.identifier(at)?;
            let last = (at..).step_by(2).find(|last| !is(last + 1, TokenKind::Dot))?;
            let name = tokens.identifier(last)?;
            let is_of_source = if last > at {
                tokens.identifier(last - 2)? != target.name
                    || (last > at + 2 && tokens.identifier(at)? != target.database)
            } else {
                // After a value, a word is a keyword, as in INTERVAL 1 DAY.
                !follows_value(tokens, at)
                    && target.column_index(&name).is_none()
                    && self.names.contains(&name.to_lowercase())
            };
            let text = (at..=last).flat_map(|at| tokens.text(at)).copied();
            let is_column = is_of_source && !is(last + 1, TokenKind::LeftParen);
            let is_whole = (0..at).all(|at| is(at, TokenKind::LeftParen))
                && (last + 1..tokens.len()).all(|at| is(at, TokenKind::RightParen));
            let is_operator =
                |at: usize| matches!(tokens.text(at), b"+" | b"-" | b"*" | b"/" | b"%");
            let place = match () {
                () if is_whole => Place::Copied(&target.columns[column]),
                () if is_operator(at.wrapping_sub(1)) || is_operator(last + 1) => Place::Operand,
                () => Place::Other,
            };
            Some((last + 1 - at, is_column.then(|| replace(text.collect(), place)).flatten()))
        };
        let assignments = self.insert.on_duplicate.iter();
        assignments
            .map(|(column, sql)| {
                (*column, substitute(sql, self.mode, |tokens, at| visit(*column, tokens, at)))
            })
            .collect()
    }
}

/// Returns the index of the FROM that ends the select list; `None` with DISTINCT.
fn end_of_list(tokens: &Tokens<'_>) -> Option<usize> {
    let opens = |at: usize| tokens.kind(at) == Some(TokenKind::LeftParen);
    let mut at = (0..tokens.len()).find(|at| !opens(*at))?;
    while !tokens.is_keyword(at, "FROM") {
        if at >= tokens.len() || tokens.is_any_keyword(at, &["DISTINCT", "DISTINCTROW"]) {
            return None;
        }
        at += if opens(at) { parenthesized(tokens, at) } else { 1 };
    }
    Some(at)
}
