//! Predicate analysis: finds the filters on each table reference and the columns of other
//! references that its columns must equal. Rows that fail these cannot affect the result.
//! Unrecognized conditions restrict nothing.

use super::{
    comparison::{can_filter, compare_alike},
    filter::{Filter, FilterReader, bare},
    from_clause::{FromClause, JoinKind},
};
use crate::{
    bind::{
        AggregateFinder, BoundColumn, BoundStatement, column_parts, filterable_item, only_item,
    },
    conjunct::{KeySlot, and_terms, or_terms, value_ref},
    lexer::TokenKind,
    parse::{Pieces, piece_of},
    planner::functions,
    walk::Walk,
};
use shardline_model::catalog::{Column, Table, TableKind};
use sqlparser::ast::{
    BinaryOperator, Expr, GroupByExpr, InTarget, Query, Select, SelectItem, SetExpr, Statement,
    TableFactor, Visitor,
};
use std::{
    collections::BTreeSet,
    ops::{ControlFlow, Range},
};

/// Maximum number of column equalities recorded per statement.
const EQUALITIES_MAX: usize = 256;

/// A directed equality: a row is needed only if its column `of` equals `to` in some row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ColumnEquality {
    pub(super) of: BoundColumn,
    pub(super) to: BoundColumn,
}

/// The result of predicate analysis.
#[derive(Debug)]
pub(super) struct PredicateAnalysis {
    /// The filters of each table reference.
    pub(super) filters: Vec<Vec<Filter>>,
    pub(super) ties: Vec<ColumnEquality>,
    /// Equalities with scalar subqueries; see [`crate::plan::SemiJoinFilter::is_scalar`].
    pub(super) scalar_ties: Vec<ColumnEquality>,
    /// Token ranges of the subqueries that [`Filter::Subquery`] indexes.
    pub(super) subqueries: Vec<Range<usize>>,
    /// Columns whose indexes may be needed, as (reference, column, selected). The flag is false if
    /// the column is only compared. `None` if any index may be needed.
    pub(super) keyed_columns: Option<BTreeSet<(usize, usize, bool)>>,
    /// References used only in existence tests, where duplicate rows are irrelevant.
    pub(super) asked: BTreeSet<usize>,
}

impl PredicateAnalysis {
    /// An empty result, which restricts nothing.
    pub(super) fn nothing(facts: &BoundStatement) -> Self {
        let filters = facts.instances.iter().map(|_| Vec::new()).collect();
        let (ties, scalar_ties, subqueries, asked) = Default::default();
        Self { filters, ties, scalar_ties, subqueries, keyed_columns: None, asked }
    }

    pub(super) fn tie(&mut self, of: BoundColumn, to: BoundColumn) {
        let tie = ColumnEquality { of, to };
        if self.ties.len() < EQUALITIES_MAX && !self.ties.contains(&tie) {
            self.ties.push(tie);
        }
    }

    pub(super) fn filter(&mut self, instance: usize, filter: Filter) {
        if let Some(filters) = self.filters.get_mut(instance).filter(|all| !all.contains(&filter)) {
            filters.push(filter);
        }
    }

    /// Column pairs that are equal between two references in both directions. A row that changes
    /// concurrently may then be missed, but is never reported as unmatched.
    pub(super) fn equal(&self, of: usize, to: usize) -> Vec<(usize, usize)> {
        let both_ways =
            |tie: &ColumnEquality| self.ties.contains(&ColumnEquality { of: tie.to, to: tie.of });
        let between = |tie: &&ColumnEquality| {
            (tie.of.instance, tie.to.instance) == (of, to) && both_ways(tie)
        };
        let mut equal: Vec<_> =
            self.ties.iter().filter(between).map(|tie| (tie.of.column, tie.to.column)).collect();
        equal.sort_unstable();
        equal.dedup();
        equal
    }

    /// Columns of other references whose values can filter `of`, directly or transitively.
    pub(super) fn sources(&self, facts: &BoundStatement, of: BoundColumn) -> Vec<BoundColumn> {
        let holds = |tie: &ColumnEquality, test: fn(&Column, &Column) -> bool| {
            facts.definition(tie.of).zip(facts.definition(tie.to)).is_some_and(|(a, b)| test(a, b))
        };
        let mut reached = vec![of];
        let mut next = 0;
        while let Some(column) = reached.get(next).copied() {
            next += 1;
            for tie in self.ties.iter().filter(|tie| tie.of == column && holds(tie, compare_alike))
            {
                if !reached.contains(&tie.to) {
                    reached.push(tie.to);
                }
            }
        }
        let direct = self.ties.iter().filter(|tie| tie.of == of && !holds(tie, compare_alike));
        reached.extend(direct.filter(|tie| holds(tie, can_filter)).map(|tie| tie.to));
        reached.retain(|column| column.instance != of.instance);
        reached
    }
}

/// The AST visitor that performs predicate analysis.
pub(super) struct PredicateAnalyzer<'a> {
    facts: &'a BoundStatement,
    pieces: &'a Pieces<'a>,
    /// The scopes being visited, innermost last.
    open: Vec<usize>,
    /// The scope of the next SELECT; scopes are numbered in visit order.
    next: usize,
    /// Select-list aliases, which some clauses resolve like columns.
    aliases: BTreeSet<String>,
    /// Addresses of the conjuncts that every row of their SELECT must satisfy.
    terms: BTreeSet<usize>,
    /// Subquery scopes that must return a row for the outer row to qualify.
    needed: BTreeSet<usize>,
    /// Subquery scopes used only in existence tests.
    asked: BTreeSet<usize>,
    /// The `column IN (subquery)` conjuncts being visited.
    chosen: Vec<InSubqueryCandidate>,
    found: PredicateAnalysis,
}

/// A `column IN (subquery)` conjunct that may be pushed down to the column's table.
struct InSubqueryCandidate {
    /// Address of the expression.
    at: usize,
    column: BoundColumn,
    /// The scope of the subquery.
    scope: usize,
    pieces: Range<usize>,
    /// Whether the subquery is uncorrelated.
    alone: bool,
}

pub(super) fn address<T>(of: &T) -> usize {
    std::ptr::from_ref(of).addr()
}

impl<'a> PredicateAnalyzer<'a> {
    /// Analyzes a statement's conditions.
    pub(super) fn find(
        statement: &Statement,
        facts: &'a BoundStatement,
        pieces: &'a Pieces<'a>,
    ) -> PredicateAnalysis {
        let mut found = PredicateAnalysis::nothing(facts);
        // Index hints name indexes; NATURAL and USING involve columns of several tables.
        let words = ["INDEX", "KEY", "NATURAL", "USING"];
        if (0..pieces.len()).all(|index| !pieces.is_any_word(index, &words)) {
            found.keyed_columns = Some(BTreeSet::new());
        }
        let mut finder = Self {
            facts,
            pieces,
            open: Vec::new(),
            next: 0,
            aliases: BTreeSet::new(),
            terms: BTreeSet::new(),
            needed: BTreeSet::new(),
            asked: BTreeSet::new(),
            chosen: Vec::new(),
            found,
        };
        // Scope 0 belongs to the write itself.
        if !matches!(statement, Statement::Query(_)) {
            finder.next = 1;
            finder.open.push(0);
            FromClause::of_write(statement).into_iter().for_each(|from| finder.look_at(&from, 0));
        }
        // This visitor never breaks.
        let _ = statement.walk(&mut finder);
        if functions::calls(pieces, 0..pieces.len(), functions::NONDETERMINISTIC).is_some()
            || facts.called.is_some()
        {
            finder.found.asked.clear();
        }
        finder.found
    }
}

impl Visitor for PredicateAnalyzer<'_> {
    type Break = ();

    fn pre_visit_select(&mut self, select: &Select) -> ControlFlow<()> {
        let scope = self.next;
        self.next += 1;
        self.open.push(scope);
        if self.asked.contains(&scope) {
            self.found.asked.extend(self.own_instances(scope));
        }
        for item in &select.projection {
            match item {
                SelectItem::UnnamedExpr(expr) => self.seek(scope, expr, true),
                SelectItem::ExprWithAlias { expr, alias } => {
                    self.aliases.insert(alias.value.to_lowercase());
                    self.seek(scope, expr, true);
                }
                _ => self.found.keyed_columns = None,
            }
        }
        self.look_at(&FromClause::of_select(select), scope);
        ControlFlow::Continue(())
    }

    fn post_visit_select(&mut self, _select: &Select) -> ControlFlow<()> {
        self.open.pop();
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        let asked = match expr {
            Expr::Exists { subquery, .. } => Some(subquery),
            // If the operand held a subquery, this one would not be the next scope.
            Expr::In { expr: column, target: InTarget::Subquery(subquery), .. } => {
                column_parts(bare(column), self.pieces).map(|_| subquery)
            }
            _ => None,
        };
        if asked.is_some_and(|query| gives_plain_rows(query)) {
            self.asked.insert(self.next);
        }
        match expr {
            Expr::In { expr: column, target: InTarget::Subquery(subquery), negated, .. } => {
                let is_term = !negated && self.terms.contains(&address(expr));
                self.look_within(expr, column, subquery, is_term);
            }
            Expr::Exists { subquery, negated: false }
                if self.terms.contains(&address(expr)) && says_nothing_without_rows(subquery) =>
            {
                self.needed.insert(self.next);
            }
            Expr::Identifier(_) | Expr::CompoundIdentifier(_) => self.look_at_name(expr),
            Expr::BinaryOp { left, right, .. } => self.seek_compared(left, right),
            _ => {}
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        if let Some(chosen) = self.chosen.pop_if(|chosen| chosen.at == address(expr)) {
            self.keep_chosen(chosen);
        }
        ControlFlow::Continue(())
    }
}

impl PredicateAnalyzer<'_> {
    /// Analyzes the WHERE and ON conditions of a scope.
    fn look_at(&mut self, from: &FromClause<'_>, scope: usize) {
        from.selection.iter().for_each(|condition| self.look_through(condition, scope));
        for table in from.tables() {
            match (table.kind, table.on()) {
                (JoinKind::Inner, Some(condition)) => self.look_through(condition, scope),
                (JoinKind::Left, Some(on)) => self.look_at_supplied(table.factor, on, scope),
                _ => {}
            }
        }
    }

    /// Analyzes a condition that every row of `scope` must satisfy.
    fn look_through(&mut self, condition: &Expr, scope: usize) {
        for term in and_terms(condition) {
            self.terms.insert(address(term));
            let mut reader = FilterReader::of(self.facts, self.pieces, scope, None);
            if let Some(filter) = reader.condition(term, 0) {
                if let Some(instance) = reader.instance {
                    self.filter(instance, filter);
                }
            } else if matches!(bare(term), Expr::BinaryOp { op: BinaryOperator::Or, .. }) {
                for instance in self.own_instances(scope) {
                    let filter = self.part_of(term, scope, instance, 0);
                    filter.into_iter().for_each(|filter| self.filter(instance, filter));
                }
                // A conjunct common to all alternatives always holds.
                let alternatives = or_terms(term);
                let (first, others) = alternatives
                    .split_first()
                    .map_or((None, &[][..]), |(first, others)| (Some(*first), others));
                for common in first.into_iter().flat_map(and_terms) {
                    if others.iter().all(|other| and_terms(other).contains(&common)) {
                        self.tie_columns(common, scope);
                    }
                }
            } else {
                self.tie_columns(term, scope);
            }
        }
    }

    /// Records a column whose indexes may be needed.
    fn seek(&mut self, scope: usize, expr: &Expr, shown: bool) {
        let bound = column_parts(bare(expr), self.pieces)
            .and_then(|parts| self.facts.column(scope, &parts));
        if let (Some(keyed_columns), Some(bound)) = (&mut self.found.keyed_columns, bound) {
            keyed_columns.insert((bound.instance, bound.column, shown));
        }
    }

    fn seek_compared(&mut self, left: &Expr, right: &Expr) {
        let Some(scope) = self.open.last().copied() else { return };
        for (column, other) in [(left, right), (right, left)] {
            if value_ref(other, self.pieces).is_none() {
                self.seek(scope, column, false);
            }
        }
    }

    fn own_instances(&self, scope: usize) -> Range<usize> {
        self.facts.scopes.get(scope).map_or(0..0, |scope| scope.instances.clone())
    }

    fn filter(&mut self, instance: usize, filter: Filter) {
        if !self.is_supplied(instance) {
            self.found.filter(instance, filter);
        }
    }

    /// The part of a condition on one reference: `a OR b` for `(a AND x) OR (b AND y)`.
    fn part_of(&self, expr: &Expr, scope: usize, instance: usize, depth: usize) -> Option<Filter> {
        if depth > super::filter::DEPTH_MAX {
            return None;
        }
        let part = |expr| self.part_of(expr, scope, instance, depth + 1);
        match bare(expr) {
            Expr::BinaryOp { left, op: BinaryOperator::Or, right } => {
                Some(Filter::Pair(Box::new(part(left)?), "OR", Box::new(part(right)?)))
            }
            Expr::BinaryOp { left, op: BinaryOperator::And, right } => {
                match (part(left), part(right)) {
                    (Some(left), Some(right)) => {
                        Some(Filter::Pair(Box::new(left), "AND", Box::new(right)))
                    }
                    (left, right) => left.or(right),
                }
            }
            expr => FilterReader::of(self.facts, self.pieces, scope, Some(instance))
                .condition(expr, depth),
        }
    }

    fn is_supplied(&self, instance: usize) -> bool {
        self.facts.outer_joins.iter().any(|(_, supplied)| supplied.contains(&instance))
    }

    /// Resolves a column in `scope`, and returns whether it belongs to the scope's own tables.
    fn column(&self, scope: usize, expr: &Expr) -> Option<(BoundColumn, bool)> {
        let parts = column_parts(bare(expr), self.pieces)?;
        let bound = self.facts.column(scope, &parts)?;
        let own = self.facts.instances.get(bound.instance)?.scope == scope;
        // In an outer scope, a select-list alias may shadow the column.
        let hidden = || parts.len() == 1 && self.aliases.contains(&parts[0].to_lowercase());
        (own || !hidden()).then_some((bound, own))
    }

    /// Records an equality between two columns.
    fn tie_columns(&mut self, term: &Expr, scope: usize) {
        let Expr::BinaryOp { left, op: BinaryOperator::Eq, right } = bare(term) else { return };
        let (Some(left), Some(right)) = (self.column(scope, left), self.column(scope, right))
        else {
            return;
        };
        let ((inner, true), (other, own)) = (if left.1 { (left, right) } else { (right, left) })
        else {
            return;
        };
        if inner.instance == other.instance || self.is_supplied(inner.instance) {
            return;
        }
        if !own {
            self.found.tie(inner, other);
        }
        let around = self.open.iter().rev().nth(1).copied();
        let is_around = || self.facts.instances.get(other.instance).map(|one| one.scope) == around;
        if (own || (self.needed.contains(&scope) && is_around()))
            && !self.is_supplied(other.instance)
        {
            self.found.tie(other, inner);
            self.found.tie(inner, other);
        }
    }

    /// Analyzes the ON condition of a LEFT JOIN whose right side is a base table.
    fn look_at_supplied(&mut self, factor: &TableFactor, condition: &Expr, scope: usize) {
        let TableFactor::Table { name, alias, .. } = factor else { return };
        let last = name.0.last().and_then(|part| part.as_ident()).map(|ident| &ident.value);
        let Some(name) = alias.as_ref().map(|alias| &alias.name.value).or(last) else { return };
        let named =
            |instance: &usize| self.facts.instances[*instance].name.eq_ignore_ascii_case(name);
        let mut named = self.own_instances(scope).filter(named);
        let (Some(instance), None) = (named.next(), named.next()) else { return };
        let mut joins =
            self.facts.outer_joins.iter().filter(|(_, supplied)| supplied.contains(&instance));
        // Another outer join could NULL-extend its rows before this condition is evaluated.
        if !matches!((joins.next(), joins.next()), (Some((_, one)), None) if one.len() == 1) {
            return;
        }
        for term in and_terms(condition) {
            let filter =
                FilterReader::of(self.facts, self.pieces, scope, Some(instance)).condition(term, 0);
            if let Some(filter) = filter {
                self.found.filters[instance].push(filter);
                continue;
            }
            let Expr::BinaryOp { left, op: BinaryOperator::Eq, right } = bare(term) else {
                continue;
            };
            let both = (self.column(scope, left), self.column(scope, right));
            let (Some((left, _)), Some((right, _))) = both else { continue };
            if left.instance == instance && right.instance != instance {
                self.found.tie(left, right);
            } else if right.instance == instance && left.instance != instance {
                self.found.tie(right, left);
            }
        }
    }

    /// Analyzes `column IN (SELECT column ..)`; `is_term` means every row must satisfy it.
    fn look_within(&mut self, expr: &Expr, column: &Expr, subquery: &Query, is_term: bool) {
        let Some(scope) = self.open.last().copied() else { return };
        self.seek(scope, column, false);
        let Some((outer, true)) = self.column(scope, column) else { return };
        if subquery.with.is_some() || self.is_supplied(outer.instance) {
            return;
        }
        let within = self.next;
        let inner = |item: Option<&Expr>| {
            let (inner, own) = self.column(within, item?)?;
            (own && !self.is_supplied(inner.instance)).then_some(inner)
        };
        // Only values present in the outer column are needed, but a NULL would change NOT IN.
        let whole = inner(filterable_item(subquery));
        let never_null = |bound: BoundColumn| {
            self.facts.definition(bound).is_some_and(|column| !column.nullable)
        };
        let whole = whole.filter(|inner| is_term || (never_null(*inner) && never_null(outer)));
        let any = inner(only_item(subquery)).filter(|_| is_term);
        whole.into_iter().for_each(|inner| self.found.tie(inner, outer));
        any.into_iter().for_each(|inner| self.found.tie(outer, inner));
        if is_term && let Some(pieces) = self.subquery_behind(column) {
            let at = address(expr);
            self.chosen.push(InSubqueryCandidate {
                at,
                column: outer,
                scope: within,
                pieces,
                alone: true,
            });
        }
    }

    /// The tokens between the parentheses of `column IN (..)`.
    fn subquery_behind(&self, column: &Expr) -> Option<Range<usize>> {
        let last = match column {
            Expr::Identifier(ident) => ident,
            Expr::CompoundIdentifier(idents) => idents.last()?,
            _ => return None,
        };
        let open = piece_of(&last.span)? + 2;
        let opens =
            self.pieces.is_word(open - 1, "IN") && self.pieces.is(open, TokenKind::LeftParen);
        opens.then(|| open + 1..self.pieces.after_parenthesis(open) - 1)
    }

    /// Marks the enclosing IN subqueries as correlated if this name refers outside them.
    fn look_at_name(&mut self, expr: &Expr) {
        let (Some(first), Some(scope)) = (self.chosen.first(), self.open.last().copied()) else {
            return;
        };
        if scope < first.scope {
            return;
        }
        let parts = column_parts(expr, self.pieces);
        let bound = parts.and_then(|parts| self.facts.column(scope, &parts));
        let of = bound.and_then(|bound| Some(self.facts.instances.get(bound.instance)?.scope));
        for chosen in self.chosen.iter_mut().filter(|chosen| scope >= chosen.scope) {
            chosen.alone &= of.is_some_and(|of| of >= chosen.scope);
        }
    }

    /// Records the subquery as a filter if each shard can evaluate it locally.
    fn keep_chosen(&mut self, chosen: InSubqueryCandidate) {
        let facts = self.facts;
        let outer = chosen.column.instance;
        let inside = chosen.scope..self.next;
        let is_copied =
            |table: &Table| matches!(table.kind, TableKind::Broadcast) && !table.is_view();
        let mut tables = facts.instances.iter().enumerate();
        let follows = |instance: usize| {
            let sharding = |instance: usize| facts.instances[instance].sharding();
            let (Some(own), Some(other)) = (sharding(instance), sharding(outer)) else {
                return false;
            };
            own.group == other.group
                && (0..own.key_columns.len()).all(|index| {
                    let slot = |instance| KeySlot { instance, index };
                    facts.conjuncts.reached(slot(instance)).contains(&slot(outer))
                })
        };
        let there = tables.all(|(instance, one)| {
            !inside.contains(&one.scope)
                || one.table.as_ref().is_some_and(|table| is_copied(table))
                || follows(instance)
        });
        let plain = inside.clone().all(|scope| !facts.scopes[scope].opaque);
        let steady =
            functions::calls(self.pieces, chosen.pieces.clone(), functions::NONDETERMINISTIC)
                .is_none();
        if chosen.alone && there && plain && steady && facts.called.is_none() {
            let number = self.found.subqueries.len();
            let filter = Filter::Subquery(chosen.column.column, number);
            self.found.subqueries.push(chosen.pieces);
            self.filter(outer, filter);
        }
    }
}

/// Whether duplicate input rows can only produce duplicate output rows.
fn gives_plain_rows(query: &Query) -> bool {
    let SetExpr::Select(select) = query.body.as_ref() else { return false };
    let ungrouped =
        matches!(&select.group_by, GroupByExpr::Expressions(keys, _) if keys.is_empty());
    let whole = query.with.is_none() && query.limit_clause.is_none() && query.fetch.is_none();
    whole
        && ungrouped
        && select.having.is_none()
        && select.projection.walk(&mut AggregateFinder).is_continue()
}

/// Whether EXISTS is false when the subquery's tables have no matching rows.
fn says_nothing_without_rows(query: &Query) -> bool {
    let SetExpr::Select(select) = query.body.as_ref() else { return false };
    let grouped = matches!(&select.group_by, GroupByExpr::Expressions(keys, _) if !keys.is_empty());
    let aggregates = select.projection.walk(&mut AggregateFinder).is_break();
    query.with.is_none() && (grouped || (select.having.is_none() && !aggregates))
}
