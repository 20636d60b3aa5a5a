//! Predicate pushdown into derived tables. An outer condition on a column that maps directly to an
//! inner table's column also holds for that table, so an outer shard key value can route it.

use super::{BoundColumn, BoundStatement, column_parts, same_name};
use crate::{conjunct::Conjuncts, parse::Pieces, planner::scatter::AGGREGATES, walk::Walk};
use sqlparser::ast::{
    Expr, GroupByExpr, JoinConstraint, JoinOperator, Query, Select, SelectItem, SetExpr,
    TableAlias, Visitor,
};
use std::ops::ControlFlow;

/// A derived table and the base columns that it exposes.
#[derive(Clone, Debug)]
pub(crate) struct DerivedTable {
    /// The scope that reads it.
    pub(crate) scope: usize,
    name: String,
    /// Each column's name and base column; None for a computed column.
    columns: Vec<(String, Option<BoundColumn>)>,
}

impl BoundStatement {
    /// Resolves a derived table's column to its base column.
    pub(crate) fn derived_column(&self, scope: usize, parts: &[&str]) -> Option<BoundColumn> {
        let (name, qualifier) = parts.split_last()?;
        let named = |derived: &&DerivedTable| match qualifier {
            // An unqualified name is safe only if the scope has no other table.
            [] => self.scopes[scope].others == 1 && self.scopes[scope].instances.is_empty(),
            [table] => derived.name.eq_ignore_ascii_case(table),
            _ => false,
        };
        let derived = self.derived.iter().filter(|one| one.scope == scope).find(named)?;
        let mut columns = derived.columns.iter().filter(|(column, _)| same_name(column, name));
        columns.next().filter(|_| columns.next().is_none())?.1
    }

    /// Whether a scope reads a recorded derived table.
    pub(super) fn reads_derived(&self, scope: usize) -> bool {
        self.derived.iter().any(|derived| derived.scope == scope)
    }

    /// Whether a scope reads a table instance, directly or through a derived table.
    pub(crate) fn reads_instance(&self, scope: usize, instance: usize) -> bool {
        let within = |derived: &DerivedTable| {
            let mut columns = derived.columns.iter().filter_map(|(_, bound)| *bound);
            derived.scope == scope && columns.any(|bound| bound.instance == instance)
        };
        self.instances[instance].scope == scope || self.derived.iter().any(within)
    }

    /// Records a derived table that scope `around` reads and whose SELECT is scope `within`.
    pub(super) fn note_derived(
        &mut self,
        pieces: &Pieces<'_>,
        (around, within): (usize, usize),
        query: &Query,
        alias: &TableAlias,
    ) {
        let SetExpr::Select(select) = query.body.as_ref() else { return };
        let whole = query.with.is_none() && query.limit_clause.is_none() && query.fetch.is_none();
        let steady = (0..pieces.len()).all(|index| {
            !pieces.is_word(index, "OVER") && !pieces.is(index, crate::lexer::TokenKind::Assign)
        });
        let Some(keys) = keys(select).filter(|_| whole && steady && alias.columns.is_empty())
        else {
            return;
        };
        let mut columns = Vec::new();
        for item in &select.projection {
            let (expr, name) = match item {
                SelectItem::UnnamedExpr(expr) => (expr, None),
                SelectItem::ExprWithAlias { expr, alias } => (expr, Some(alias.value.clone())),
                SelectItem::Wildcard(_) if keys.is_empty() => {
                    let Some(all) = self.all_columns(within) else { return };
                    columns.extend(all);
                    continue;
                }
                _ => return,
            };
            let parts = column_parts(expr, pieces);
            let Some(name) = name.or_else(|| Some((*parts.as_ref()?.last()?).to_owned())) else {
                continue;
            };
            let is_key = keys.is_empty() || keys.contains(expr);
            let found = parts.filter(|_| is_key).and_then(|parts| {
                self.column(within, &parts).or_else(|| self.derived_column(within, &parts))
            });
            columns.push((name, found.filter(|bound| self.reads_instance(within, bound.instance))));
        }
        self.derived.push(DerivedTable { scope: around, name: alias.name.value.clone(), columns });
    }

    /// Expands `*` in a single-table scope.
    fn all_columns(&self, scope: usize) -> Option<Vec<(String, Option<BoundColumn>)>> {
        let scope = &self.scopes[scope];
        let instance = scope.instances.start;
        if scope.instances.len() != 1 || scope.opaque {
            return None;
        }
        let columns = self.instances[instance].table.as_ref()?.columns.iter().enumerate();
        let shown = columns.filter(|(_, column)| !column.invisible);
        let bound = |column| Some(BoundColumn { instance, column });
        Some(shown.map(|(index, column)| (column.name.clone(), bound(index))).collect())
    }

    /// Extracts predicates on derived tables from WHERE and inner joins. This second pass is needed
    /// because derived tables are recorded after the scope's other conditions are read.
    pub(super) fn collect_derived_predicates(
        &self,
        pieces: &Pieces<'_>,
        scope: usize,
        select: &Select,
        conjuncts: &mut Conjuncts,
    ) {
        let joins = || select.from.iter().flat_map(|tree| &tree.joins);
        let mut conditions: Vec<&Expr> = select.selection.iter().collect();
        for join in joins() {
            match &join.join_operator {
                JoinOperator::Join(on)
                | JoinOperator::Inner(on)
                | JoinOperator::CrossJoin(on)
                | JoinOperator::StraightJoin(on) => {
                    if let JoinConstraint::On(expr) = on {
                        conditions.push(expr);
                    }
                }
                // With an outer join, each condition would have to be attributed to one side.
                _ => return,
            }
        }
        for condition in conditions {
            conjuncts.filter(self, pieces, scope, condition, true);
        }
    }
}

/// Returns the GROUP BY keys; empty if ungrouped. None for ungrouped aggregates or ROLLUP.
fn keys(select: &Select) -> Option<&[Expr]> {
    let GroupByExpr::Expressions(keys, modifiers) = &select.group_by else { return None };
    if !modifiers.is_empty() {
        return None;
    }
    let totals = keys.is_empty()
        && (select.having.walk(&mut AggregateFinder).is_break()
            || select.projection.walk(&mut AggregateFinder).is_break());
    (!totals).then_some(keys.as_slice())
}

/// Visitor that breaks at the first aggregate call.
pub(crate) struct AggregateFinder;

impl Visitor for AggregateFinder {
    type Break = ();

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        let Expr::Function(function) = expr else { return ControlFlow::Continue(()) };
        let name = function.name.to_string();
        match AGGREGATES.iter().any(|one| one.eq_ignore_ascii_case(&name)) {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        }
    }
}
