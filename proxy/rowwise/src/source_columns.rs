//! The columns of an INSERT .. SELECT's source that expressions outside its query read. They are selected
//! with each row, and replaced by that row's values.

use crate::TypedValue;
use shardline_model::catalog::{Catalog, Column, Table};
use shardline_programs::{
    place::Place,
    tokens::{column_names, follows_value, parenthesized, substitute},
    value::DataType,
};
use shardline_router::{
    lexer::{Lexer, SqlMode, TokenKind, Tokens},
    write_statement::{Insert, Sql},
};
use std::{collections::BTreeSet, ops::Range};

/// The source of one statement.
pub(crate) struct SourceColumns<'c> {
    catalog: &'c Catalog,
    mode: SqlMode,
    /// The columns of the tables that the query names, and its column aliases, in lowercase.
    names: BTreeSet<String>,
    /// The references that the query selects after its own items.
    references: Vec<Sql>,
}

/// The values that one row has for the references.
pub(crate) struct SourceRow<'s> {
    source: &'s SourceColumns<'s>,
    values: Vec<TypedValue>,
}

/// The names of a subquery, which hide those of the source.
#[derive(Default)]
struct InnerNames {
    tokens: Range<usize>,
    columns: BTreeSet<String>,
    tables: BTreeSet<String>,
}

impl<'c> SourceColumns<'c> {
    pub(crate) fn of(query: &[u8], catalog: &'c Catalog, mode: SqlMode) -> Self {
        let names = Lexer::tokenize(query, mode).map(|it| column_names(&it, catalog));
        Self { catalog, mode, names: names.unwrap_or_default(), references: Vec::new() }
    }

    /// Whether an expression reads a column of the source.
    pub(crate) fn are_read(&self, sql: &[u8]) -> bool {
        !self.references_in(sql, None).is_empty()
    }

    /// Adds the references of these expressions to the query, unless that would change its rows. Each
    /// comes with the table whose columns take precedence in it.
    pub(crate) fn select<'e>(
        &mut self,
        query: Sql,
        expressions: impl Iterator<Item = (&'e Sql, Option<&'e Table>)>,
    ) -> Sql {
        let found = expressions.flat_map(|(sql, target)| self.references_in(sql, target));
        let references = Vec::from_iter(BTreeSet::from_iter(found));
        let end = || {
            let tokens = Lexer::tokenize(&query, self.mode).ok()?;
            Some(tokens.get(end_of_list(&tokens)?)?.span.range().start)
        };
        let Some(end) = (!references.is_empty()).then(end).flatten() else { return query };
        self.references = references;
        [&query[..end], b",", &self.references.join(&b','), b" ", &query[end..]].concat()
    }

    pub(crate) fn has_references(&self) -> bool {
        !self.references.is_empty()
    }

    /// Takes the references' values from a row of the query.
    pub(crate) fn take_values(&self, row: &mut Vec<TypedValue>) -> SourceRow<'_> {
        let values = row.split_off(row.len().saturating_sub(self.references.len()));
        SourceRow { source: self, values }
    }

    fn references_in(&self, sql: &[u8], target: Option<&Table>) -> Vec<Sql> {
        let mut found = Vec::new();
        self.replace(sql, target, |reference, _| {
            found.push(reference);
            None
        });
        found
    }

    /// Passes each reference of an expression through `replace`.
    fn replace(
        &self,
        sql: &[u8],
        target: Option<&Table>,
        mut replace: impl FnMut(Sql, Place) -> Option<Sql>,
    ) -> Sql {
        let mut inner = InnerNames::default();
        substitute(sql, self.mode, |tokens, at| {
            let is = |at: usize, kind| tokens.kind(at) == Some(kind);
            if at >= inner.tokens.end {
                let opens = is(at, TokenKind::LeftParen) && tokens.is_keyword(at + 1, "SELECT");
                inner = if opens { self.inner_names(tokens, at) } else { InnerNames::default() };
            }
            tokens.identifier(at)?;
            let last = (at..).step_by(2).find(|last| !is(last + 1, TokenKind::Dot))?;
            let name = tokens.identifier(last)?;
            let is_of_source = if last > at {
                let table = tokens.identifier(last - 2)?;
                let is_of_target = |it: &Table| {
                    table == it.name
                        && (last == at + 2
                            || tokens.identifier(at).is_some_and(|db| db == it.database))
                };
                !target.is_some_and(is_of_target) && !inner.tables.contains(&*table)
            } else {
                // After a value, a word is a keyword, as in INTERVAL 1 DAY.
                !follows_value(tokens, at)
                    && !tokens.is_keyword(at.wrapping_sub(1), "AS")
                    && !is(at + 1, TokenKind::String)
                    && target.is_none_or(|it| it.column_index(&name).is_none())
                    && self.names.contains(&name.to_lowercase())
                    && !inner.columns.contains(&name.to_lowercase())
            };
            let is_table = !inner.tokens.is_empty()
                && tokens.is_any_keyword(at.wrapping_sub(1), &["FROM", "JOIN"]);
            let is_column = is_of_source && !is_table && !is(last + 1, TokenKind::LeftParen);
            let text = (at..=last).flat_map(|at| tokens.text(at)).copied();
            let new = is_column.then(|| replace(text.collect(), Place::of(tokens, at..last + 1)));
            Some((last + 1 - at, new.flatten()))
        })
    }

    fn inner_names(&self, tokens: &Tokens<'_>, open: usize) -> InnerNames {
        let range = open..open + parenthesized(tokens, open);
        let text = Vec::from_iter(range.clone().map(|at| tokens.text(at))).join(&b' ');
        let is_qualifier = |at: usize| tokens.kind(at + 1) == Some(TokenKind::Dot);
        let names = |wanted: &dyn Fn(usize) -> bool| {
            let found = range.clone().filter(|at| wanted(*at));
            BTreeSet::from_iter(found.filter_map(|at| Some(tokens.identifier(at)?.into_owned())))
        };
        let qualifiers = names(&is_qualifier);
        let has_alias = |at: usize| {
            tokens.is_keyword(at + 1, "AS")
                || (!is_qualifier(at + 1)
                    && tokens.identifier(at + 1).is_some_and(|it| qualifiers.contains(&*it)))
        };
        let tables = names(&|at| !is_qualifier(at) && !has_alias(at));
        InnerNames {
            columns: Self::of(&text, self.catalog, self.mode).names,
            tables,
            tokens: range,
        }
    }
}

impl SourceRow<'_> {
    /// Returns an expression with this row's values. `column` is the one that it is assigned to.
    pub(crate) fn bind(&self, sql: &[u8], target: Option<&Table>, column: Option<&Column>) -> Sql {
        let value_of = |reference: &Sql| {
            self.values.get(self.source.references.binary_search(reference).ok()?)
        };
        // COLLATE clauses would conflict where the columns' own collations do not.
        let references = self.source.references_in(sql, target);
        let collations = references.iter().filter_map(|it| value_of(it)?.collation());
        let is_mixed = BTreeSet::from_iter(collations).len() > 1;

        self.source.replace(sql, target, |reference, place| {
            let mut value = value_of(&reference)?.clone();
            if is_mixed && !matches!(place, Place::Compared) {
                value = value.collated(None);
            }
            let sql = match (place, column) {
                // Its type would come with the default collation.
                _ if value.is_null_text() => "(NULL)".to_owned(),
                (Place::Whole, Some(it)) => value.assigned(DataType::of(&it.column_type).storage()),
                _ => format!("({})", place.sql(&value)),
            };
            Some(sql.into())
        })
    }

    /// Returns the statement for this row.
    pub(crate) fn bind_upsert(&self, insert: &Insert) -> Insert {
        let table = &*insert.table;
        let bind = |(at, sql): &(usize, Sql)| {
            (*at, self.bind(sql, Some(table), Some(&table.columns[*at])))
        };
        Insert { on_duplicate: insert.on_duplicate.iter().map(bind).collect(), ..insert.clone() }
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
