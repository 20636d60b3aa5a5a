//! `key IN (SELECT key ..)`: of the subquery's rows only those matter whose key is that of the row around it,
//! as if it said so in its WHERE. Neither side can be NULL, so nothing else of the other rows is seen.

use super::{BoundColumn, Facts, column_parts};
use crate::parse::Pieces;
use crate::walk::Walk;
use sqlparser::ast::{Expr, GroupByExpr, Query, Select, SelectItem, SetExpr, Statement, Visitor};
use std::ops::ControlFlow;

/// Ties the keys of such subqueries to those around them.
pub(super) fn learn(statement: &Statement, facts: &mut Facts, pieces: &Pieces<'_>) {
    if facts.selects == 0 || facts.scopes.len() < 2 {
        return;
    }
    // A write has the first scope for itself.
    let own = !matches!(statement, Statement::Query(_));
    let (open, next) = if own { (vec![0], 1) } else { (Vec::new(), 0) };
    let mut finder = Finder { facts, pieces, open, next, found: Vec::new() };
    // It never breaks off.
    let _ = statement.walk(&mut finder);
    let found = finder.found;
    let mut conjuncts = std::mem::take(&mut facts.conjuncts);
    for (inner, outer) in found {
        conjuncts.tie_within(facts, inner, outer);
    }
    facts.conjuncts = conjuncts;
}

struct Finder<'a> {
    facts: &'a Facts,
    pieces: &'a Pieces<'a>,
    /// The scopes that are visited, innermost last.
    open: Vec<usize>,
    /// That of the next SELECT.
    next: usize,
    found: Vec<(BoundColumn, BoundColumn)>,
}

impl Visitor for Finder<'_> {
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
        if let Expr::InSubquery { expr, subquery, .. } = expr {
            let outer = self.open.last().and_then(|scope| self.own_column(*scope, expr));
            let inner = selected(subquery).and_then(|item| self.own_column(self.next, item));
            self.found.extend(inner.zip(outer));
        }
        ControlFlow::Continue(())
    }
}

impl Finder<'_> {
    /// A column of the scope's own tables that no outer join makes NULL.
    fn own_column(&self, scope: usize, expr: &Expr) -> Option<BoundColumn> {
        let bound = self.facts.column(scope, &column_parts(expr, self.pieces)?)?;
        let supplied =
            |(_, supplied): &(_, std::ops::Range<usize>)| supplied.contains(&bound.instance);
        let own = self.facts.instances.get(bound.instance)?.scope == scope;
        (own && !self.facts.outer_joins.iter().any(supplied)).then_some(bound)
    }
}

/// What a subquery of one column selects, when leaving out rows of other values changes nothing of it.
pub(crate) fn selected(query: &Query) -> Option<&Expr> {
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

/// What a subquery of one column selects.
pub(crate) fn only_item(query: &Query) -> Option<&Expr> {
    let SetExpr::Select(select) = query.body.as_ref() else { return None };
    match select.projection.as_slice() {
        [SelectItem::UnnamedExpr(item) | SelectItem::ExprWithAlias { expr: item, .. }] => {
            Some(item)
        }
        _ => None,
    }
}
