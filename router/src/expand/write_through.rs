//! Writes through a view. If the view maps to one table, the statement is rewritten to target that
//! table, with the view's condition added. Other writes are refused, even if a server allows them.

use super::{
    InlineContext,
    merge::{MergedView, in_parentheses, names},
    references::{name_pieces, view_named},
    views_named,
};
use crate::{
    bind::{column_index, same_name},
    lexer::{SqlMode, TokenKind},
    parse::{Pieces, piece_of},
    plan::Refusal,
    planner::{insert::syntax, ownership_filter::WherePosition},
    splice::{Edit, Splicer},
};
use shardline_model::{
    catalog::{Catalog, Table},
    sql::quote_identifier,
};
use sqlparser::ast::{
    Assignment, AssignmentTarget, FromTable, ObjectName, Statement, TableFactor, TableObject,
};
use std::{ops::Range, sync::Arc};

/// The view that a statement writes to.
pub(super) struct TargetView {
    pub(super) view: Arc<Table>,
    /// The pieces of the view name; `with_alias` also covers the alias.
    pub(super) name: Range<usize>,
    with_alias: Range<usize>,
    /// The alias, or else the view name.
    called: String,
}

impl TargetView {
    /// Finds the target; None unless the statement writes to exactly one view.
    pub(super) fn of(statement: &Statement, reading: &InlineContext<'_>) -> Option<Self> {
        let relation = match statement {
            Statement::Insert(insert) => {
                let TableObject::TableName(name) = &insert.table else { return None };
                return Self::named(name, None, reading);
            }
            Statement::Update(update) if update.table.joins.is_empty() => &update.table.relation,
            Statement::Delete(delete) if delete.using.is_none() && delete.tables.is_empty() => {
                let (FromTable::WithFromKeyword(from) | FromTable::WithoutKeyword(from)) =
                    &delete.from;
                let [tree] = from.as_slice() else { return None };
                &tree.relation
            }
            _ => return None,
        };
        let TableFactor::Table { name, alias, .. } = relation else { return None };
        let alias = match alias {
            Some(alias) => Some((piece_of(&alias.name.span)?, alias.name.value.as_str())),
            None => None,
        };
        Self::named(name, alias, reading)
    }

    fn named(
        name: &ObjectName,
        alias: Option<(usize, &str)>,
        reading: &InlineContext<'_>,
    ) -> Option<Self> {
        let view = view_named(name, reading.database, reading.catalog)?;
        let name = name_pieces(name)?;
        let with_alias = name.start..alias.map_or(name.end, |(at, _)| at + 1);
        let called = alias.map_or(view.name.as_str(), |(_, alias)| alias).to_owned();
        Some(Self { view, name, with_alias, called })
    }

    /// Resolves a name to a column index of the view; None if there is no such column.
    fn column(&self, parts: &[&str]) -> Option<usize> {
        let (column, of) = parts.split_last()?;
        let is_its = of.last().is_none_or(|table| same_name(table, &self.called));
        column_index(&self.view, column).filter(|_| is_its)
    }
}

/// Rewrites the statement to target the base table. `select` is the view's fully inlined SELECT.
/// None if the statement or the view is too complex.
pub(super) fn rewrite_to_base_table(
    pieces: &Pieces<'_>,
    statement: &Statement,
    target: &TargetView,
    select: &[u8],
    reading: &InlineContext<'_>,
) -> Option<Result<Vec<u8>, Refusal>> {
    // RETURNING would have to use the view's column names and omit hidden columns.
    let of_query = matches!(statement, Statement::Insert(_))
        && syntax::head(pieces).is_some_and(|head| head.query);
    let others: &[_] = if of_query { &["RETURNING"] } else { &["SELECT", "WITH", "RETURNING"] };
    let is_delete = matches!(statement, Statement::Delete(_));
    if (0..pieces.len()).any(|at| pieces.is_any_word(at, others))
        || !is_delete && has_check_option(&target.view, reading.catalog)
    {
        return None;
    }
    let found = MergedView::of(select, &target.view, &target.called, reading.catalog)?;
    let [table] = found.tables.as_slice() else { return None };
    // Not every server allows a table alias in DELETE and INSERT.
    let view = MergedView::of(select, &target.view, &table.name, reading.catalog)?;
    let own = [&table.database, &table.name].map(|name| quote_identifier(name)).join(".");
    let text = [own.as_bytes(), &view.selector].concat();
    let mut edits = vec![Edit { pieces: target.with_alias.clone(), text }];
    for name in names(statement, pieces)?.into_iter().filter(|_| !of_query) {
        let text = view.columns.get(target.column(&name.parts())?)?.as_key();
        edits.push(Edit { pieces: name.place, text });
    }
    let base = |column: usize| Some(quote_identifier(view.columns.get(column)?.column.as_ref()?));
    for name in assigned(statement)? {
        let parts: Option<Vec<&str>> =
            name.0.iter().map(|part| Some(part.as_ident()?.value.as_str())).collect();
        let column = target.column(&parts?)?;
        let Some(text) = base(column) else {
            return Some(Err(not_updatable(&target.view.columns.get(column)?.name)));
        };
        edits.push(Edit { pieces: name_pieces(name)?, text: text.into_bytes() });
    }
    if let Statement::Insert(insert) = statement {
        // A server does not report a generated id if the view hides its column.
        let shown =
            |name: &String| view.columns.iter().any(|one| one.column.as_ref() == Some(name));
        let generated = table.auto_increment.as_ref().and_then(|of| table.columns.get(*of));
        if insert.on.is_some() || !generated.is_none_or(|column| shown(&column.name)) {
            return None;
        }
        let end = target.with_alias.end;
        if pieces.is(end + 1, TokenKind::RightParen) && !pieces.is(end + 4, TokenKind::RightParen) {
            // `() VALUES (1)` refers to the view's columns.
            return None;
        }
        if insert.columns.is_empty()
            && insert.assignments.is_empty()
            && !pieces.is(end + 1, TokenKind::RightParen)
        {
            let all: Option<Vec<String>> = (0..view.columns.len()).map(base).collect();
            let text = in_parentheses(all?.join(",").as_bytes());
            edits.push(Edit { pieces: end..end, text });
        }
    }
    if let Some(condition) = view.condition.filter(|_| !matches!(statement, Statement::Insert(_))) {
        edits.extend(append_condition(pieces, &condition));
    }
    Some(Ok(Splicer { pieces, edits: edits.into(), params: None }.text(0..pieces.len())))
}

/// Returns the edits that AND a condition onto an UPDATE or DELETE.
pub(super) fn append_condition(pieces: &Pieces<'_>, condition: &[u8]) -> Vec<Edit> {
    let (place, condition) = (WherePosition::of_change(pieces), in_parentheses(condition));
    let insert = |at: usize, text: Vec<u8>| Edit { pieces: at..at, text };
    match place.body {
        Some(own) => vec![
            insert(own.start, b"(".to_vec()),
            insert(own.end, [b") AND ", condition.as_slice()].concat()),
        ],
        None => vec![insert(place.end, [b"WHERE ", condition.as_slice()].concat())],
    }
}

/// Whether the view, or a view that it reads, has WITH CHECK OPTION.
pub(super) fn has_check_option(view: &Table, catalog: &Catalog) -> bool {
    let text = view.view.as_deref().unwrap_or_default();
    text.ends_with("CHECK OPTION")
        || Pieces::of(text.as_bytes(), SqlMode::default()).is_ok_and(|pieces| {
            views_named(&pieces, catalog).any(|one| has_check_option(one, catalog))
        })
}

/// Returns the columns that an INSERT or UPDATE assigns.
pub(super) fn assigned(statement: &Statement) -> Option<Vec<&ObjectName>> {
    let (listed, assignments): (&[ObjectName], &[Assignment]) = match statement {
        Statement::Update(update) => (&[], &update.assignments),
        Statement::Insert(insert) => (&insert.columns, &insert.assignments),
        _ => (&[], &[]),
    };
    let assignments = assignments.iter().map(|assignment| match &assignment.target {
        AssignmentTarget::ColumnName(name) => Some(name),
        AssignmentTarget::Tuple(_) => None,
    });
    listed.iter().map(Some).chain(assignments).collect()
}

/// Builds ER_NONUPDATEABLE_COLUMN with the server's wording.
fn not_updatable(column: &str) -> Refusal {
    Refusal::new(
        1348,
        format!("Column '{column}' is not updatable"),
        "it is computed by the view; update the underlying columns instead",
    )
}
