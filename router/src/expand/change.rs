//! Changes of rows through a view: where its rows are those of one table, the statement names that table instead, with
//! the view's condition beside its own. Servers themselves decide what may be changed so; whatever else they take is
//! refused here.

use super::{
    Reading,
    merge::{Written, in_parentheses, names},
    references::{place, view_named},
    views_named,
};
use crate::{
    bind::{column_index, same_name},
    lexer::{SqlMode, TokenKind},
    parse::{Pieces, piece_of},
    plan::Refusal,
    planner::{insert::read, strangers::WherePlace},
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

/// The view whose rows a statement changes.
pub(super) struct Target {
    pub(super) view: Arc<Table>,
    /// The pieces of its name, and those with the alias.
    pub(super) name: Range<usize>,
    with_alias: Range<usize>,
    /// What the statement calls it.
    called: String,
}

impl Target {
    /// None when the statement changes no view, or several tables.
    pub(super) fn of(statement: &Statement, reading: &Reading<'_>) -> Option<Self> {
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
        reading: &Reading<'_>,
    ) -> Option<Self> {
        let view = view_named(name, reading.database, reading.catalog)?;
        let name = place(name)?;
        let with_alias = name.start..alias.map_or(name.end, |(at, _)| at + 1);
        let called = alias.map_or(view.name.as_str(), |(_, alias)| alias).to_owned();
        Some(Self { view, name, with_alias, called })
    }

    /// The view's column that a name means; None when it has none of that name.
    fn column(&self, parts: &[&str]) -> Option<usize> {
        let (column, of) = parts.split_last()?;
        let is_its = of.last().is_none_or(|table| same_name(table, &self.called));
        column_index(&self.view, column).filter(|_| is_its)
    }
}

/// The statement on the view's table. `select`: the view's, which names no views. None when it is not as simple as that.
pub(super) fn written(
    pieces: &Pieces<'_>,
    statement: &Statement,
    target: &Target,
    select: &[u8],
    reading: &Reading<'_>,
) -> Option<Result<Vec<u8>, Refusal>> {
    // What RETURNING shows has the view's names, and no column that the view hides.
    let of_query = matches!(statement, Statement::Insert(_))
        && read::head(pieces).is_some_and(|head| head.query);
    let others: &[_] = if of_query { &["RETURNING"] } else { &["SELECT", "WITH", "RETURNING"] };
    let is_delete = matches!(statement, Statement::Delete(_));
    if (0..pieces.len()).any(|at| pieces.is_any_word(at, others))
        || !is_delete && checks_rows(&target.view, reading.catalog)
    {
        return None;
    }
    let found = Written::of(select, &target.view, &target.called, reading.catalog)?;
    let [table] = found.tables.as_slice() else { return None };
    // DELETE and INSERT have no aliases everywhere.
    let view = Written::of(select, &target.view, &table.name, reading.catalog)?;
    let own = [&table.database, &table.name].map(|name| quote_identifier(name)).join(".");
    let mut edits = vec![Edit { pieces: target.with_alias.clone(), text: own.into_bytes() }];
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
        edits.push(Edit { pieces: place(name)?, text: text.into_bytes() });
    }
    if let Statement::Insert(insert) = statement {
        // A generated number that the view does not show is not told.
        let shown =
            |name: &String| view.columns.iter().any(|one| one.column.as_ref() == Some(name));
        let generated = table.auto_increment.as_ref().and_then(|of| table.columns.get(*of));
        if insert.on.is_some() || !generated.is_none_or(|column| shown(&column.name)) {
            return None;
        }
        let end = target.with_alias.end;
        if pieces.is(end + 1, TokenKind::RightParen) && !pieces.is(end + 4, TokenKind::RightParen) {
            // `() VALUES (1)` is about the view's columns.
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
        edits.extend(beside_own(pieces, &condition));
    }
    Some(Ok(Splicer { pieces, edits: edits.into(), params: None }.text(0..pieces.len())))
}

/// What adds a condition to that of an UPDATE or DELETE.
pub(super) fn beside_own(pieces: &Pieces<'_>, condition: &[u8]) -> Vec<Edit> {
    let (place, condition) = (WherePlace::of_change(pieces), in_parentheses(condition));
    let insert = |at: usize, text: Vec<u8>| Edit { pieces: at..at, text };
    match place.body {
        Some(own) => vec![
            insert(own.start, b"(".to_vec()),
            insert(own.end, [b") AND ", condition.as_slice()].concat()),
        ],
        None => vec![insert(place.end, [b"WHERE ", condition.as_slice()].concat())],
    }
}

/// Whether new rows must meet the condition of the view, or of one that it reads.
pub(super) fn checks_rows(view: &Table, catalog: &Catalog) -> bool {
    let text = view.view.as_deref().unwrap_or_default();
    text.ends_with("CHECK OPTION")
        || Pieces::of(text.as_bytes(), SqlMode::default())
            .is_ok_and(|pieces| views_named(&pieces, catalog).any(|one| checks_rows(one, catalog)))
}

/// The columns that get values.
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

/// ER_NONUPDATEABLE_COLUMN, as servers say it when they run the statement.
fn not_updatable(column: &str) -> Refusal {
    Refusal::new(
        1348,
        format!("Column '{column}' is not updatable"),
        "the view computes it: change the columns that it is computed from",
    )
}
