//! Takes an INSERT, REPLACE, UPDATE or DELETE apart, so that the proxy can run its steps.

pub mod replaced_rows;

use crate::{
    bind::find_table,
    lexer::TokenKind,
    parse::Pieces,
    planner::{
        Context, functions,
        insert::{listed_columns, syntax},
        modify,
        ownership_filter::WherePosition,
    },
    view::SessionView,
};
use shardline_model::catalog::{Catalog, Table};
use sqlparser::ast::Statement;
use std::{ops::Range, sync::Arc};

/// A part of the client's SQL text, without comments.
pub type Sql = Vec<u8>;

/// A write statement.
#[derive(Clone, Debug)]
pub struct WriteStatement {
    /// IGNORE.
    pub ignores: bool,
    /// The select list of RETURNING.
    pub returning: Option<Sql>,
    /// The rest.
    pub body: WriteBody,
}

/// The kinds of write.
#[derive(Clone, Debug)]
pub enum WriteBody {
    /// INSERT or REPLACE.
    Insert(Insert),
    /// UPDATE or DELETE.
    Change(Change),
}

/// An INSERT or REPLACE.
#[derive(Clone, Debug)]
pub struct Insert {
    /// The target table.
    pub table: Arc<Table>,
    /// REPLACE.
    pub replaces: bool,
    /// The column that each value of a row is for.
    pub columns: Vec<usize>,
    /// The query, for INSERT .. SELECT.
    pub query: Option<Sql>,
    /// Otherwise the rows' expressions. A row may be empty.
    pub rows: Vec<Vec<Sql>>,
    /// The name of the new row in MySQL's `AS alias`.
    pub row_alias: Option<String>,
    /// Whether evaluating the rows may set a variable or advance a sequence.
    pub has_side_effects: bool,
    /// ON DUPLICATE KEY UPDATE.
    pub on_duplicate: Vec<(usize, Sql)>,
}

/// An UPDATE or DELETE.
#[derive(Clone, Debug)]
pub struct Change {
    /// The tables that it changes.
    pub targets: Vec<Target>,
    /// Whether it has several table references, or subqueries.
    pub reads_others: bool,
    /// The table references and the WHERE clause.
    pub selection: Sql,
    /// Whether a query with the selection, ORDER BY and LIMIT finds the same rows, and has no effect.
    pub is_repeatable: bool,
    /// ORDER BY and LIMIT.
    pub order_and_limit: Sql,
}

impl Change {
    /// Whether it has ORDER BY.
    pub fn is_ordered(&self) -> bool {
        self.order_and_limit.get(..5).is_some_and(|word| word.eq_ignore_ascii_case(b"ORDER"))
    }
}

/// A table that an UPDATE or DELETE changes.
#[derive(Clone, Debug)]
pub struct Target {
    /// The table.
    pub table: Arc<Table>,
    /// Its alias, if it has one.
    pub alias: Option<String>,
    /// The assigned columns and expressions; none for a DELETE.
    pub assignments: Vec<(usize, Sql)>,
}

impl WriteStatement {
    /// Parses a statement; `None` if it is no write, or has syntax that is not understood.
    pub fn of(sql: &[u8], view: &SessionView<'_>, catalog: &Catalog) -> Option<Self> {
        let pieces = &Pieces::of(sql, view.sql_mode).ok()?;
        let last = (0..pieces.len()).rfind(|at| !pieces.is(*at, TokenKind::Semicolon))? + 1;
        let end = find(pieces, 0..last, &["RETURNING"]).unwrap_or(last);
        let context = Context { pieces, view, catalog };
        let body = match pieces.is_any_word(0, &["INSERT", "REPLACE"]) {
            true => WriteBody::Insert(insert(&context, end)?),
            false => WriteBody::Change(change(&context, end)?),
        };
        let ignores = (1..4).any(|at| pieces.is_word(at, "IGNORE"));
        Some(Self { ignores, returning: (end < last).then(|| text(pieces, end + 1..last)), body })
    }
}

fn insert(context: &Context<'_>, end: usize) -> Option<Insert> {
    let pieces = context.pieces;
    let head = syntax::head(pieces)?;
    let database = head.database.as_deref().or(context.view.database)?;
    let table = find_table(context.catalog, database, &head.table)?;
    let columns = listed_columns(&head, &table).ok()?;
    let duplicate = find(pieces, head.body..end, &["ON", "DUPLICATE", "KEY", "UPDATE"]);
    let assignment = |range: Range<usize>| {
        let equal = syntax::equal_sign(pieces, range.clone())?;
        let column = table.column_index(&pieces.identifier(equal.checked_sub(1)?)?)?;
        Some((column, text(pieces, equal + 1..range.end)))
    };
    let assignments = duplicate.into_iter().flat_map(|at| pieces.split_commas(at + 4..end));
    let on_duplicate = assignments.map(assignment).collect::<Option<_>>()?;
    let (replaces, query) = (pieces.is_word(0, "REPLACE"), head.query);
    let query = query.then(|| text(pieces, head.body..duplicate.unwrap_or(end)));
    let (mut rows, mut row_alias) = (Vec::new(), None);
    if query.is_none() {
        let (layout, parsed) = syntax::body(pieces, &head, columns.len())?;
        for row in parsed {
            rows.push(row.values.into_iter().map(|(range, _)| text(pieces, range)).collect());
        }
        let alias = pieces.is_word(layout.tail.start, "AS").then_some(layout.tail.start + 1);
        row_alias = alias.and_then(|at| pieces.identifier(at)).map(Into::into);
    }
    let has_side_effects = has_side_effects(pieces)
        || table.columns.iter().flat_map(|it| &it.default).any(|it| it.contains("nextval("));
    Some(Insert {
        has_side_effects,
        table,
        replaces,
        columns,
        query,
        rows,
        row_alias,
        on_duplicate,
    })
}

fn change(context: &Context<'_>, end: usize) -> Option<Change> {
    let pieces = context.pieces;
    let (statement, facts) = context.facts().ok()?;
    let mut instances = modify::targets(&facts, &statement)?;
    instances.sort_unstable();
    instances.dedup();
    let target = |at: &usize| {
        let instance = &facts.instances[*at];
        let alias = instance.aliased.then(|| instance.name.clone());
        Some(Target { table: instance.table.clone()?, alias, assignments: Vec::new() })
    };
    let mut targets = instances.iter().map(target).collect::<Option<Vec<_>>>()?;
    let place = WherePosition::of_change(pieces);
    let last = place.end.min(end);
    let selection = match statement.as_ref() {
        Statement::Update(update) => {
            let set = find(pieces, 0..end, &["SET"])?;
            let condition = place.body.as_ref().map_or(last, |body| body.start - 1);
            for (range, one) in
                pieces.split_commas(set + 1..condition).into_iter().zip(&update.assignments)
            {
                let bound = modify::assigned(&facts, &one.target)?;
                let value = text(pieces, syntax::equal_sign(pieces, range.clone())? + 1..range.end);
                let at = instances.iter().position(|instance| *instance == bound.instance)?;
                targets[at].assignments.push((bound.column, value));
            }
            let first =
                (1..set).find(|at| !pieces.is_any_word(*at, &["LOW_PRIORITY", "IGNORE"]))?;
            [text(pieces, first..set), text(pieces, condition..last)].join(&b' ')
        }
        Statement::Delete(delete) => {
            let word = if delete.using.is_some() { "USING" } else { "FROM" };
            text(pieces, find(pieces, 0..end, &[word])? + 1..last)
        }
        _ => return None,
    };
    let reads_others = facts.instances.len() > 1 || facts.selects > 0;
    let order_and_limit = text(pieces, last..end);
    let is_repeatable = ![&selection, &order_and_limit].iter().any(|sql| {
        Pieces::of(sql, context.view.sql_mode).is_ok_and(|it| {
            has_side_effects(&it)
                || functions::calls(&it, 0..it.len(), functions::NONDETERMINISTIC).is_some()
        })
    });
    Some(Change { targets, reads_others, selection, is_repeatable, order_and_limit })
}

pub(crate) fn has_side_effects(pieces: &Pieces<'_>) -> bool {
    functions::assigns_variables(pieces)
        || (0..pieces.len())
            .any(|at| pieces.is_any_word(at, &["NEXT", "NEXTVAL", "SETVAL", "GET_LOCK"]))
}

/// Finds keywords outside parentheses.
pub(crate) fn find(pieces: &Pieces<'_>, range: Range<usize>, words: &[&str]) -> Option<usize> {
    let mut at = range.start;
    while at < range.end {
        if pieces.are_words(at, words) {
            return Some(at);
        }
        at =
            if pieces.is(at, TokenKind::LeftParen) { pieces.after_parenthesis(at) } else { at + 1 };
    }
    None
}

pub(crate) fn text(pieces: &Pieces<'_>, range: Range<usize>) -> Sql {
    let mut sql = Vec::new();
    for at in range.clone() {
        if at > range.start && pieces.end_of(at) < pieces.start_of(at) {
            crate::lexer::push_space(&mut sql);
        }
        sql.extend_from_slice(pieces.text(at));
    }
    sql
}
