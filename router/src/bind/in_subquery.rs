//! Treats `key IN (SELECT key ..)` as a subquery correlated on the key. Only inner rows whose key
//! equals the outer row's matter; neither side can be NULL, so other rows cannot affect the result.

use super::{BoundColumn, BoundStatement, column_parts};
use crate::{parse::Pieces, walk::Walk};
use sqlparser::ast::{
    Expr, GroupByExpr, InTarget, Query, Select, SelectItem, SetExpr, Statement, Visitor,
};
use std::ops::ControlFlow;

/// Records the key equalities that IN subqueries imply.
pub(super) fn record_key_equalities(
    statement: &Statement,
    facts: &mut BoundStatement,
    pieces: &Pieces<'_>,
) {
    if facts.selects == 0 || facts.scopes.len() < 2 {
        return;
    }
    // For DML, scope 0 is the statement itself.
    let own = !matches!(statement, Statement::Query(_));
    let (open, next) = if own { (vec![0], 1) } else { (Vec::new(), 0) };
    let mut finder = InSubqueryFinder { facts, pieces, open, next, found: Vec::new() };
    // This visitor never breaks.
    let _ = statement.walk(&mut finder);
    let found = finder.found;
    let mut conjuncts = std::mem::take(&mut facts.conjuncts);
    for (inner, outer) in found {
        conjuncts.tie_within(facts, inner, outer);
    }
    facts.conjuncts = conjuncts;
}

struct InSubqueryFinder<'a> {
    facts: &'a BoundStatement,
    pieces: &'a Pieces<'a>,
    /// The scopes being visited, innermost last.
    open: Vec<usize>,
    /// The scope index of the next SELECT.
    next: usize,
    found: Vec<(BoundColumn, BoundColumn)>,
}

impl Visitor for InSubqueryFinder<'_> {
    type Break = ();

    fn pre_visit_select(&mut self, _select: &Select) -> ControlFlow<()> {
        self.open.push(self.next);
        self.next += 1;
        ControlFlow::Continue(())
    }

    fn post_visit_select(&mut self, _select: &Select) -> ControlFlow<()> {
        self.open.pop();
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        if let Expr::In { expr, target: InTarget::Subquery(subquery), .. } = expr {
            let outer = self.open.last().and_then(|scope| self.own_column(*scope, expr));
            let inner = filterable_item(subquery).and_then(|item| self.own_column(self.next, item));
            self.found.extend(inner.zip(outer));
        }
        ControlFlow::Continue(())
    }
}

impl InSubqueryFinder<'_> {
    /// Resolves a column of the scope's own tables, unless an outer join can make it NULL.
    fn own_column(&self, scope: usize, expr: &Expr) -> Option<BoundColumn> {
        let bound = self.facts.column(scope, &column_parts(expr, self.pieces)?)?;
        let supplied =
            |(_, supplied): &(_, std::ops::Range<usize>)| supplied.contains(&bound.instance);
        let own = self.facts.instances.get(bound.instance)?.scope == scope;
        (own && !self.facts.outer_joins.iter().any(supplied)).then_some(bound)
    }
}

/// Like [`only_item`], but only if filtering on that item leaves the remaining rows unchanged.
pub(crate) fn filterable_item(query: &Query) -> Option<&Expr> {
    let (SetExpr::Select(select), item) = (query.body.as_ref(), only_item(query)?) else {
        return None;
    };
    let rows = match &select.group_by {
        GroupByExpr::Expressions(keys, modifiers) if modifiers.is_empty() => {
            match keys.as_slice() {
                [] => select.having.is_none(),
                keys => keys.contains(item),
            }
        }
        GroupByExpr::Expressions(..) | GroupByExpr::All(_) => false,
    };
    let whole = query.with.is_none() && query.limit_clause.is_none() && query.fetch.is_none();
    (rows && whole).then_some(item)
}

/// Returns the select item of a single-column subquery.
pub(crate) fn only_item(query: &Query) -> Option<&Expr> {
    let SetExpr::Select(select) = query.body.as_ref() else { return None };
    match select.projection.as_slice() {
        [SelectItem::UnnamedExpr(item) | SelectItem::ExprWithAlias { expr: item, .. }] => {
            Some(item)
        }
        _ => None,
    }
}
