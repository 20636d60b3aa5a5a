//! Finds table references of which a statement needs only the first rows: those that drive a query
//! block with LIMIT, an EXISTS, or a lone MIN or MAX.

use super::{
    comparison::key_literal,
    derived_columns::RowSetCalls,
    filter::{FilterReader, bare},
    from_clause::{FromClause, JoinKind},
};
use crate::{
    bind::{BoundColumn, BoundStatement, column_parts, only_item, same_name},
    conjunct::{ValueRef, and_terms, value_ref},
    parse::Pieces,
    planner::functions,
    walk::Walk,
};
use sqlparser::ast::{
    Expr, FunctionArg, FunctionArgExpr, FunctionArguments, GroupByExpr, LimitClause, OrderByExpr,
    OrderByKind, OrderBySort, Query, Select, SelectItem, SetExpr, Statement, Visitor,
};
use std::{collections::BTreeMap, ops::ControlFlow};

/// LIMIT 1.
const ONE: ValueRef = ValueRef::Boolean(true);

/// Template of [`crate::plan::TopRows`].
#[derive(Clone, Debug)]
pub(super) struct TopRowsForm {
    /// The reference's alias or table name.
    pub(super) name: String,
    /// The sort columns, each with whether it is descending.
    pub(super) order: Vec<(usize, bool)>,
    /// LIMIT and OFFSET.
    pub(super) count: Vec<ValueRef>,
    /// Whether every row that passes the reference's filters contributes to the block's result.
    pub(super) is_exact: bool,
    /// The block returns only MIN or MAX of the sort column, and so ignores NULLs.
    pub(super) is_extreme: bool,
}

/// Returns the limit of each table reference that has one. Only the outermost block of a query can
/// have an inexact one.
pub(super) fn find(
    statement: &Statement,
    facts: &BoundStatement,
    pieces: &Pieces<'_>,
) -> BTreeMap<usize, TopRowsForm> {
    let mut finder = TopRowsFinder { facts, pieces, found: BTreeMap::new() };
    // These see every row, or sort by relevance.
    let needs_all = functions::counts_found_rows(pieces)
        || functions::calls(pieces, 0..pieces.len(), functions::NONDETERMINISTIC).is_some()
        || functions::calls(pieces, 0..pieces.len(), &["MATCH"]).is_some();
    if needs_all {
        return finder.found;
    }
    // This visitor never breaks.
    let _ = statement.walk(&mut finder);
    finder.found.retain(|_, top| top.is_exact);
    let (order, limit) = match statement {
        Statement::Query(query) => {
            finder.limited_query(query);
            return finder.found;
        }
        Statement::Update(update) => (&update.order_by, &update.limit),
        Statement::Delete(delete) => (&delete.order_by, &delete.limit),
        _ => return finder.found,
    };
    // Under IGNORE, rows that fail do not count.
    if let Some((from, limit)) = FromClause::of_write(statement).zip(limit.as_ref())
        && !(1..4).any(|at| pieces.is_word(at, "IGNORE"))
        && let Some(count) = value_ref(limit, pieces)
        && let Some(top) = finder.limited(&from, order, vec![count]).filter(|top| top.1.is_exact)
    {
        finder.found.extend([top]);
    }
    finder.found
}

/// For `SELECT MIN(column)` or `MAX(column)` from one table: the column, and whether it is MAX.
pub(super) fn extreme_of(
    query: &Query,
    facts: &BoundStatement,
    pieces: &Pieces<'_>,
) -> Option<(BoundColumn, bool)> {
    let (SetExpr::Select(select), Expr::Function(call)) = (query.body.as_ref(), only_item(query)?)
    else {
        return None;
    };
    let FunctionArguments::List(list) = &call.args else { return None };
    let [FunctionArg::Unnamed(FunctionArgExpr::Expr(argument))] = list.args.as_slice() else {
        return None;
    };
    let name = call.name.to_string().to_uppercase();
    let tables = FromClause::of_select(select).tables();
    let instance = tables.first().filter(|_| tables.len() == 1)?.instance(facts)?;
    let column = facts.column(facts.instances[instance].scope, &column_parts(argument, pieces)?)?;
    let is_plain = call.over.is_none() && is_ungrouped(select) && query.order_by.is_none();
    let is_ordered = facts.definition(column).and_then(key_literal).is_some();
    (is_plain && is_ordered && column.instance == instance && ["MIN", "MAX"].contains(&&*name))
        .then_some((column, name == "MAX"))
}

fn is_ungrouped(select: &Select) -> bool {
    matches!(&select.group_by, GroupByExpr::Expressions(keys, _) if keys.is_empty())
        && select.having.is_none()
}

/// Returns the SELECT of a query whose result has one row for each joined row.
fn row_by_row(query: &Query) -> Option<&Select> {
    let SetExpr::Select(select) = query.body.as_ref() else { return None };
    let calls = RowSetCalls::of(select);
    let is_plain = !calls.has_aggregate && calls.partitions.is_empty() && select.distinct.is_none();
    (is_plain && is_ungrouped(select) && query.fetch.is_none()).then_some(select)
}

struct TopRowsFinder<'a> {
    facts: &'a BoundStatement,
    pieces: &'a Pieces<'a>,
    found: BTreeMap<usize, TopRowsForm>,
}

impl Visitor for TopRowsFinder<'_> {
    type Break = ();

    fn pre_visit_query(&mut self, query: &Query) -> ControlFlow<()> {
        self.limited_query(query);
        if let Some((column, is_max)) = extreme_of(query, self.facts, self.pieces)
            && let SetExpr::Select(select) = query.body.as_ref()
            && let Some((_, top)) = self.limited(&FromClause::of_select(select), &[], vec![ONE])
            && top.is_exact
        {
            let top = TopRowsForm { order: vec![(column.column, is_max)], is_extreme: true, ..top };
            self.found.insert(column.instance, top);
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        if let Expr::Exists { subquery, .. } = expr
            && subquery.limit_clause.is_none()
            && subquery.order_by.is_none()
            && let Some(select) = row_by_row(subquery)
        {
            let top = self.limited(&FromClause::of_select(select), &[], vec![ONE]);
            self.found.extend(top);
        }
        ControlFlow::Continue(())
    }
}

impl TopRowsFinder<'_> {
    fn limited_query(&mut self, query: &Query) -> Option<()> {
        let (limit, offset) = match query.limit_clause.as_ref()? {
            LimitClause::LimitOffset { limit, offset, .. } => {
                (limit.as_ref()?, offset.as_ref().map(|offset| &offset.value))
            }
            LimitClause::OffsetCommaLimit { offset, limit } => (limit, Some(offset)),
        };
        let count = [limit].into_iter().chain(offset).map(|value| value_ref(value, self.pieces));
        let order = match query.order_by.as_ref().map(|order| &order.kind) {
            Some(OrderByKind::Expressions(keys)) => keys.as_slice(),
            Some(OrderByKind::All(_)) => return None,
            None => &[],
        };
        let select = row_by_row(query)?;
        let order: Vec<_> =
            order.iter().map(|key| self.unaliased(key, select)).collect::<Option<_>>()?;
        let top =
            self.limited(&FromClause::of_select(select), &order, count.collect::<Option<_>>()?)?;
        self.found.extend([top]);
        Some(())
    }

    /// Replaces a sort key that names a select item by that item's expression.
    fn unaliased(&self, key: &OrderByExpr, select: &Select) -> Option<OrderByExpr> {
        let parts = column_parts(&key.expr, self.pieces)?;
        let [name] = parts.as_slice() else { return Some(key.clone()) };
        let mut items = select.projection.iter().filter_map(|item| match item {
            SelectItem::ExprWithAlias { expr, alias } => {
                same_name(&alias.value, name).then_some(expr)
            }
            SelectItem::UnnamedExpr(expr) => match column_parts(bare(expr), self.pieces) {
                Some(parts) => same_name(parts.last()?, name).then_some(expr),
                // A string literal names its column.
                None => value_ref(expr, self.pieces).map(|_| expr),
            },
            _ => None,
        });
        let expr = items.next().unwrap_or(&key.expr);
        items.next().is_none().then(|| OrderByExpr { expr: expr.clone(), ..key.clone() })
    }

    /// The driving reference of a block and its limit, if one base table determines the order.
    fn limited(
        &self,
        from: &FromClause<'_>,
        order: &[OrderByExpr],
        count: Vec<ValueRef>,
    ) -> Option<(usize, TopRowsForm)> {
        let (facts, tables) = (self.facts, from.tables());
        let bases = || tables.iter().filter_map(|table| Some((table.instance(facts)?, table.kind)));
        let scope = facts.instances[bases().next()?.0].scope;
        let key = |key: &OrderByExpr| {
            let descending = matches!(key.options.sort, Some(OrderBySort::Desc));
            Some((facts.column(scope, &column_parts(bare(&key.expr), self.pieces)?)?, descending))
        };
        let keys: Vec<(BoundColumn, bool)> = order.iter().map(key).collect::<Option<_>>()?;
        let drives = |instance: usize| keys.iter().all(|(key, _)| key.instance == instance);
        let (instance, kind) = bases().find(|(instance, _)| drives(*instance))?;
        if kind == JoinKind::Left || tables.iter().any(|table| table.kind == JoinKind::Other) {
            return None;
        }
        let is_pushed = |term: &Expr| {
            let mut reader = FilterReader::of(facts, self.pieces, scope, Some(instance));
            reader.condition(term, 0).is_some()
        };
        let is_exact = tables[1..].iter().all(|table| table.kind == JoinKind::Left)
            && from.selection.into_iter().flat_map(and_terms).all(is_pushed);
        let order = keys.iter().map(|(key, descending)| (key.column, *descending)).collect();
        let name = facts.instances[instance].name.clone();
        Some((instance, TopRowsForm { name, order, count, is_exact, is_extreme: false }))
    }
}
