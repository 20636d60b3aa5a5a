//! Merges simple views into a simple SELECT: their tables join its FROM, their conditions its
//! WHERE, and their expressions replace column references. Gives up if a name could be rebound.

use super::{
    InlineContext,
    references::{ViewReference, name_pieces},
};
use crate::{
    bind::{self, BoundStatement, column_index, column_parts, same_name},
    lexer::{SqlMode, TokenKind},
    parse::{self, Pieces, piece_of},
    planner::{
        functions,
        scatter::{
            has_aggregate,
            item::{Item, ItemKind},
        },
        shape::{self, SelectShape},
    },
    splice::{Edit, Splicer},
    table_refs::table_selector,
    template::alias,
    walk::Walk,
};
use shardline_model::{
    catalog::{Catalog, Table},
    sql::quote_identifier,
};
use sqlparser::ast::{Expr, Query, Select, SetExpr, Statement, TableFactor, Visitor};
use std::{
    ops::{ControlFlow, Range},
    sync::Arc,
};

/// A single SELECT over tables, without subqueries.
struct SimpleSelect<'a> {
    pieces: &'a Pieces<'a>,
    query: &'a Query,
    select: &'a Select,
    shape: SelectShape,
    facts: BoundStatement,
    items: Vec<Item>,
}

impl<'a> SimpleSelect<'a> {
    fn of(
        pieces: &'a Pieces<'a>,
        statement: &'a Statement,
        catalog: &Catalog,
        database: Option<&str>,
    ) -> Option<Self> {
        let Statement::Query(query) = statement else { return None };
        let SetExpr::Select(select) = query.body.as_ref() else { return None };
        let shape = shape::of(pieces)?;
        let facts = bind::bind(statement, pieces, catalog, database).ok()?;
        // USING and NATURAL joins coalesce their join columns.
        let joined = |index| {
            pieces.is_word(index, "NATURAL")
                || (pieces.is_word(index, "USING") && pieces.is(index + 1, TokenKind::LeftParen))
        };
        let understood = query.with.is_none()
            && facts.selects == 1
            && facts.scopes.iter().all(|scope| !scope.opaque)
            && !facts.instances.is_empty()
            && facts.instances.iter().all(|instance| instance.table.is_some())
            && shape.items.len() == select.projection.len()
            && pieces.is_word(shape.list_end, "FROM")
            && !(0..pieces.len()).any(joined);
        if !understood {
            return None;
        }
        let items = shape.items.iter().zip(&select.projection);
        let items = items.map(|(range, item)| Item::of(pieces, range.clone(), item, &facts).ok());
        let items = items.collect::<Option<Vec<_>>>()?;
        Some(Self { pieces, query, select, shape, facts, items })
    }

    /// Returns the pieces of the FROM clause, without the keyword.
    fn from(&self) -> Range<usize> {
        let condition = self.shape.condition.as_ref().map(|condition| condition.start - 1);
        self.shape.list_end + 1..condition.unwrap_or(self.shape.filter_end)
    }

    fn table(&self, instance: usize) -> Option<&Arc<Table>> {
        self.facts.instances.get(instance)?.table.as_ref()
    }

    /// Returns the select item with this alias, which clauses after WHERE may refer to.
    fn aliased(&self, name: &str) -> Option<&Item> {
        let named =
            |item: &&Item| item.alias.as_deref().is_some_and(|alias| same_name(alias, name));
        self.items.iter().find(named)
    }
}

/// The parts of a view's SELECT, rewritten for one reference to the view.
pub(super) struct MergedView {
    pub(super) from: Vec<u8>,
    /// Any `PARTITION (..)` and `FOR SYSTEM_TIME ..` of its last table, after a space.
    pub(super) selector: Vec<u8>,
    pub(super) condition: Option<Vec<u8>>,
    order: Option<Vec<u8>>,
    pub(super) columns: Vec<Column>,
    pub(super) tables: Vec<Arc<Table>>,
}

/// The replacement expression for a view column.
pub(super) struct Column {
    pub(super) text: Vec<u8>,
    /// The base column's name; None for a computed column.
    pub(super) column: Option<String>,
}

impl Column {
    /// Returns the text in a form that cannot be mistaken for a column position.
    pub(super) fn as_key(&self) -> Vec<u8> {
        match self.text.iter().all(|byte| byte.is_ascii_digit() || b"()-".contains(byte)) {
            true => in_parentheses(&[&self.text, b"+0".as_slice()].concat()),
            false => self.text.clone(),
        }
    }
}

impl MergedView {
    /// Rewrites `select`, the view's fully inlined SELECT, for a reference called `name`.
    pub(super) fn of(select: &[u8], view: &Table, name: &str, catalog: &Catalog) -> Option<Self> {
        let pieces = Pieces::of(select, SqlMode::default()).ok()?;
        let parsed = parse::parse(&pieces).ok()?;
        let plain = SimpleSelect::of(&pieces, &parsed.statement, catalog, None)?;
        let shape = &plain.shape;
        let windows = (0..pieces.len()).any(|index| pieces.is_word(index, "OVER"));
        let rows = !shape.distinct
            && shape.group_by.is_empty()
            && shape.having.is_none()
            && shape.limit.is_none()
            && !shape.into
            && functions::calls(&pieces, 0..shape.list_end, &["RAND", "ROWNUM"]).is_none()
            && !windows
            && !has_aggregate(&pieces, 0..pieces.len());
        // A number in ORDER BY is a column position.
        let places = shape.order_by.iter().any(|key| {
            key.expr.len() == 1 && pieces.kind(key.expr.start).is_some_and(|kind| kind.is_literal())
        });
        if !rows || places || plain.items.len() != view.columns.len() {
            return None;
        }
        let alone = plain.facts.instances.len() == 1;
        let alias = |instance: usize| match alone {
            true => quote_identifier(name),
            false => quote_identifier(&format!("{name}${}", instance + 1)),
        };
        let (mut edits, mut selector) = (Vec::new(), Vec::new());
        for (instance, Factor { name, end }) in factors(plain.select)?.into_iter().enumerate() {
            let table = plain.table(instance)?;
            let (database, own) =
                (quote_identifier(&table.database), quote_identifier(&table.name));
            let selected = table_selector(&pieces, name.end);
            selector =
                Vec::from_iter(selected.clone().flat_map(|at| [b" ", pieces.text(at)].concat()));
            let text = [
                format!("{database}.{own}").as_bytes(),
                &selector,
                b" ",
                alias(instance).as_bytes(),
            ]
            .concat();
            edits.push(Edit { pieces: name.start..end.max(selected.end), text });
        }
        if edits.len() != plain.facts.instances.len() {
            return None;
        }
        for name in names(plain.query, &pieces)? {
            let bound = plain.facts.column(0, &name.parts())?;
            let column = &plain.facts.definition(bound)?.name;
            let text = format!("{}.{}", alias(bound.instance), quote_identifier(column));
            edits.push(Edit { pieces: name.place, text: text.into_bytes() });
        }
        let splicer = Splicer { pieces: &pieces, edits: edits.into(), params: None };
        let columns = plain.items.iter().map(|item| match item.kind {
            ItemKind::Star(_) => None,
            ItemKind::Column(bound) => Some(Column {
                text: splicer.text(item.expr.clone()),
                column: Some(plain.facts.definition(bound)?.name.clone()),
            }),
            _ => Some(Column {
                text: in_parentheses(&splicer.text(item.expr.clone())),
                column: None,
            }),
        });
        let tables =
            (0..plain.facts.instances.len()).map(|instance| plain.table(instance).cloned());
        Some(Self {
            from: match alone {
                true => splicer.text(plain.from()),
                false => in_parentheses(&splicer.text(plain.from())),
            },
            selector,
            condition: shape.condition.clone().map(|condition| splicer.text(condition)),
            order: (!shape.order_by.is_empty()).then(|| splicer.text(shape.order_pieces.clone())),
            columns: columns.collect::<Option<_>>()?,
            tables: tables.collect::<Option<_>>()?,
        })
    }

    /// Whether the view can be merged into the null-supplied side of an outer join.
    pub(super) fn may_be_missing(&self) -> bool {
        self.condition.is_none()
            && self.tables.len() == 1
            && self.columns.iter().all(|one| one.column.is_some())
    }

    /// The columns as select items.
    fn items(&self, view: &Table) -> Vec<Vec<u8>> {
        let columns = self.columns.iter().zip(&view.columns);
        columns.map(|(one, column)| named(&one.text, &column.name)).collect()
    }
}

pub(super) fn in_parentheses(text: &[u8]) -> Vec<u8> {
    [b"(", text, b")"].concat()
}

fn named(text: &[u8], name: &str) -> Vec<u8> {
    [text, b" AS ", quote_identifier(name).as_bytes()].concat()
}

/// Merges the views into the statement; None if that is not safe.
pub(super) fn merge_views(
    pieces: &Pieces<'_>,
    statement: &Statement,
    found: &[ViewReference],
    selects: &[Vec<u8>],
    reading: &InlineContext<'_>,
) -> Option<Vec<u8>> {
    let outer = SimpleSelect::of(pieces, statement, reading.catalog, reading.database)?;
    let mut references = found.iter().zip(selects);
    let mut views: Vec<Option<MergedView>> = Vec::with_capacity(outer.facts.instances.len());
    let mut edits = Vec::new();
    for instance in &outer.facts.instances {
        let table = instance.table.as_ref()?;
        if !table.is_view() {
            views.push(None);
            continue;
        }
        let (reference, select) = references.next()?;
        let written = MergedView::of(select, table, &instance.name, reading.catalog)?;
        if reference.view.id != table.id
            || !(outer.facts.outer_joins.is_empty() || written.may_be_missing())
        {
            return None;
        }
        let end = reference.alias.map_or(reference.name.end, |alias| alias + 1);
        edits.push(Edit { pieces: reference.name.start..end, text: written.from.clone() });
        views.push(Some(written));
    }
    if references.next().is_some() {
        return None;
    }
    let renamed = renamed(&outer, &views)?;
    edits.extend(items(&outer, &views, &renamed)?);
    edits.extend(renamed);
    edits.extend(conditions(&outer, &views));
    Some(Splicer { pieces, edits: edits.into(), params: None }.text(0..pieces.len()))
}

/// Returns the edits that replace each column reference.
fn renamed(outer: &SimpleSelect<'_>, views: &[Option<MergedView>]) -> Option<Vec<Edit>> {
    let mut edits = Vec::new();
    for ColumnReference { place: found, parts } in names(outer.query, outer.pieces)? {
        let parts: Vec<&str> = parts.iter().map(String::as_str).collect();
        let alone = match parts.as_slice() {
            [name] => outer.aliased(name).map(|item| (item, *name)),
            _ => None,
        };
        let is_key = outer.shape.order_by.iter().any(|key| key.expr == found);
        if alone.is_some() && is_key {
            // ORDER BY resolves to the alias.
            continue;
        }
        let Some(bound) = outer.facts.column(0, &parts) else {
            let (_, name) = alone?;
            let tables = views.iter().flatten().flat_map(|view| &view.tables);
            let hidden = tables.into_iter().any(|table| column_index(table, name).is_some());
            if hidden || found.start < outer.shape.filter_end {
                return None;
            }
            continue;
        };
        // Servers have their own rules for choosing between an alias and a column.
        let behind = found.start >= outer.shape.filter_end;
        if behind && alone.is_some_and(|(item, _)| item.kind != ItemKind::Column(bound)) {
            return None;
        }
        let text = match &views[bound.instance] {
            Some(view) if behind => view.columns.get(bound.column)?.as_key(),
            Some(view) => view.columns.get(bound.column)?.text.clone(),
            None if parts.len() == 1 => {
                let table = quote_identifier(&outer.facts.instances[bound.instance].name);
                format!("{table}.{}", quote_identifier(parts[0])).into_bytes()
            }
            None => continue,
        };
        edits.push(Edit { pieces: found, text });
    }
    Some(edits)
}

/// Expands `*` over views, and aliases rewritten items so that they keep their names.
fn items(
    outer: &SimpleSelect<'_>,
    views: &[Option<MergedView>],
    renamed: &[Edit],
) -> Option<Vec<Edit>> {
    let mut edits = Vec::new();
    for (item, range) in outer.items.iter().zip(&outer.shape.items) {
        let changed = renamed
            .iter()
            .any(|edit| range.start <= edit.pieces.start && edit.pieces.end <= range.end);
        match &item.kind {
            ItemKind::Star(instances) => {
                let mut text: Vec<Vec<u8>> = Vec::new();
                for &instance in instances {
                    match &views[instance] {
                        Some(view) => text.extend(view.items(outer.table(instance)?)),
                        None => {
                            let name = quote_identifier(&outer.facts.instances[instance].name);
                            text.push(format!("{name}.*").into_bytes());
                        }
                    }
                }
                edits.push(Edit { pieces: range.clone(), text: text.join(&b", "[..]) });
            }
            _ if item.alias.is_some() || !changed => {}
            ItemKind::Column(bound) => {
                // A view column keeps the view's spelling, a table column the statement's.
                let of_view = views.get(bound.instance).is_some_and(Option::is_some);
                let name = match outer.facts.definition(*bound).filter(|_| of_view) {
                    Some(column) => column.name.as_str().into(),
                    None => outer.pieces.identifier(range.end - 1)?,
                };
                let text = format!("AS {}", quote_identifier(&name)).into_bytes();
                edits.push(Edit { pieces: range.end..range.end, text });
            }
            _ => edits.push(alias(outer.pieces, range)),
        }
    }
    Some(edits)
}

/// Adds the views' conditions to WHERE, and the ORDER BY of a view that is the only table.
fn conditions(outer: &SimpleSelect<'_>, views: &[Option<MergedView>]) -> Vec<Edit> {
    let shape = &outer.shape;
    let end = shape.filter_end;
    let insert = |at: usize, text: Vec<u8>| Edit { pieces: at..at, text };
    let all = views.iter().flatten().filter_map(|view| view.condition.as_ref());
    let all: Vec<Vec<u8>> = all.map(|condition| in_parentheses(condition)).collect();
    let mut edits = Vec::new();
    if !all.is_empty() {
        let all = all.join(&b" AND "[..]);
        match &shape.condition {
            Some(own) => {
                edits.push(insert(own.start, b"(".to_vec()));
                edits.push(insert(end, [b") AND ", all.as_slice()].concat()));
            }
            None => edits.push(insert(end, [b"WHERE ", all.as_slice()].concat())),
        }
    }
    let rows = shape.order_by.is_empty()
        && shape.group_by.is_empty()
        && shape.having.is_none()
        && !shape.distinct
        && !has_aggregate(outer.pieces, 0..shape.list_end);
    if let ([Some(view)], true) = (views, rows) {
        edits.extend(view.order.clone().map(|order| insert(end, order)));
    }
    edits
}

/// A column reference.
pub(super) struct ColumnReference {
    pub(super) place: Range<usize>,
    parts: Vec<String>,
}

impl ColumnReference {
    pub(super) fn parts(&self) -> Vec<&str> {
        self.parts.iter().map(String::as_str).collect()
    }
}

/// Collects all column references in expressions.
pub(super) fn names(statement: &impl Walk, pieces: &Pieces<'_>) -> Option<Vec<ColumnReference>> {
    let mut names = ColumnReferenceFinder { pieces, found: Vec::new() };
    statement.walk(&mut names).is_continue().then_some(names.found)
}

struct ColumnReferenceFinder<'a> {
    pieces: &'a Pieces<'a>,
    found: Vec<ColumnReference>,
}

impl Visitor for ColumnReferenceFinder<'_> {
    type Break = ();

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        let Some(parts) = column_parts(expr, self.pieces) else { return ControlFlow::Continue(()) };
        let ends = match expr {
            Expr::Identifier(name) => Some((name, name)),
            Expr::CompoundIdentifier(names) => names.first().zip(names.last()),
            _ => None,
        };
        let place =
            ends.and_then(|(first, last)| Some(piece_of(&first.span)?..piece_of(&last.span)? + 1));
        let Some(place) = place else { return ControlFlow::Break(()) };
        self.found
            .push(ColumnReference { place, parts: parts.into_iter().map(str::to_owned).collect() });
        ControlFlow::Continue(())
    }
}

/// The pieces of a table in FROM.
struct Factor {
    name: Range<usize>,
    /// The end of its alias, or else of its name.
    end: usize,
}

fn factors(select: &Select) -> Option<Vec<Factor>> {
    let mut factors = Factors { found: Vec::new() };
    select.from.walk(&mut factors).is_continue().then_some(factors.found)
}

struct Factors {
    found: Vec<Factor>,
}

impl Visitor for Factors {
    type Break = ();

    fn pre_visit_table_factor(&mut self, factor: &TableFactor) -> ControlFlow<()> {
        if let TableFactor::Table { name, alias, .. } = factor {
            let end = alias.as_ref().map(|alias| piece_of(&alias.name.span).map(|at| at + 1));
            let Some(place) = name_pieces(name) else { return ControlFlow::Break(()) };
            let Some(end) = end.unwrap_or(Some(place.end)) else { return ControlFlow::Break(()) };
            self.found.push(Factor { name: place, end });
        }
        ControlFlow::Continue(())
    }
}
