//! Extends predicate analysis across query blocks: pushes filters into derived tables and CTEs,
//! finds equalities with their columns and with subqueries, and copies filters along equalities.

use super::{
    comparison::compare_alike,
    derived_columns::{Columns, ExposedColumn, Pushdown, ScopeTables, of_base_table, restrict},
    filter::{FilterReader, bare},
    from_clause::{FromClause, JoinKind, JoinedTable},
    predicate_analysis::{ColumnEquality, PredicateAnalysis, address},
    top_rows::extreme_of,
};
use crate::{
    bind::{BoundColumn, BoundStatement, same_name},
    conjunct::and_terms,
    parse::Pieces,
    walk::Walk,
};
use sqlparser::ast::{
    BinaryOperator, Expr, InTarget, JoinConstraint, Query, Select, SetExpr, Statement, TableAlias,
    TableFactor, Visitor,
};
use std::{collections::BTreeMap, ops::ControlFlow};

/// Adds the filters and equalities that cross query blocks.
pub(super) fn extend(
    found: &mut PredicateAnalysis,
    statement: &Statement,
    facts: &BoundStatement,
    pieces: &Pieces<'_>,
) {
    let mut names = NameCounter::default();
    // These visitors never break.
    let _ = statement.walk(&mut names);
    let (results, ctes) = Default::default();
    let _ = statement.walk(&mut BlockVisitor { facts, pieces, found, names, results, ctes });
}

/// Gives each column the comparisons with values that apply to a column which it must equal.
pub(super) fn through_equalities(found: &mut PredicateAnalysis, facts: &BoundStatement) {
    let mut filtered: Vec<BoundColumn> = found.ties.iter().map(|tie| tie.of).collect();
    filtered.dedup();
    for of in filtered {
        for to in found.sources(facts, of) {
            let Some((own, other)) = facts.definition(of).zip(facts.definition(to)) else {
                continue;
            };
            // A string is converted to the column's type before it is compared.
            let is_text = own.collation.is_some();
            if !compare_alike(own, other) || !(is_text || own.column_type == other.column_type) {
                continue;
            }
            let map = |column| (column == to.column).then_some((of.column, is_text));
            let filters = found.filters[to.instance].iter().filter_map(|one| one.by_value(&map));
            for filter in filters.collect::<Vec<_>>() {
                found.filter(of.instance, filter);
            }
        }
    }
}

/// Counts the definitions of each CTE name and the references to it.
#[derive(Default)]
struct NameCounter(BTreeMap<String, (usize, usize)>);

impl Visitor for NameCounter {
    type Break = ();

    fn pre_visit_query(&mut self, query: &Query) -> ControlFlow<()> {
        for cte in query.with.iter().flat_map(|with| &with.cte_tables) {
            self.0.entry(cte.alias.name.value.to_lowercase()).or_default().0 += 1;
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_table_factor(&mut self, factor: &TableFactor) -> ControlFlow<()> {
        if let Some(name) = plain_name(factor) {
            self.0.entry(name.to_lowercase()).or_default().1 += 1;
        }
        ControlFlow::Continue(())
    }
}

fn plain_name(factor: &TableFactor) -> Option<&str> {
    let TableFactor::Table { name, .. } = factor else { return None };
    let [name] = name.0.as_slice() else { return None };
    Some(&name.as_ident()?.value)
}

/// What an outer query needs to know about a derived table or CTE before it is visited.
struct Block {
    /// The address of its SELECT.
    select: usize,
    most: Pushdown,
}

impl Block {
    fn of(query: &Query, alias: Option<&TableAlias>) -> Option<Self> {
        let SetExpr::Select(select) = query.body.as_ref() else { return None };
        let is_limited = query.limit_clause.is_some() || query.fetch.is_some();
        let most = if is_limited { Pushdown::Never } else { Pushdown::Always };
        let keeps_names = alias.is_none_or(|alias| alias.columns.is_empty());
        keeps_names.then(|| Self { select: address::<Select>(select), most })
    }
}

/// Visits inner query blocks before the conditions of the outer ones.
struct BlockVisitor<'a> {
    facts: &'a BoundStatement,
    pieces: &'a Pieces<'a>,
    found: &'a mut PredicateAnalysis,
    names: NameCounter,
    /// The columns of each visited SELECT, by its address.
    results: BTreeMap<usize, Columns>,
    ctes: BTreeMap<String, Block>,
}

impl Visitor for BlockVisitor<'_> {
    type Break = ();

    fn pre_visit_query(&mut self, query: &Query) -> ControlFlow<()> {
        for cte in query.with.iter().flat_map(|with| &with.cte_tables) {
            let name = cte.alias.name.value.to_lowercase();
            let (block, counts) =
                (Block::of(&cte.query, Some(&cte.alias)), self.names.0.get(&name));
            if let (Some(block), Some((1, references))) = (block, counts) {
                // Another reference may need the rows that this one's conditions exclude.
                let most = if *references == 1 { block.most } else { Pushdown::Never };
                self.ctes.insert(name, Block { most, ..block });
            }
        }
        ControlFlow::Continue(())
    }

    fn post_visit_select(&mut self, select: &Select) -> ControlFlow<()> {
        let columns =
            self.analyze(&FromClause::of_select(select)).and_then(|it| it.returned(select));
        self.results.extend(columns.map(|columns| (address(select), columns)));
        ControlFlow::Continue(())
    }

    fn post_visit_statement(&mut self, statement: &Statement) -> ControlFlow<()> {
        if let Some(from) = FromClause::of_write(statement) {
            self.analyze(&from);
        }
        ControlFlow::Continue(())
    }
}

impl<'a> BlockVisitor<'a> {
    /// Analyzes one scope's conditions. Returns its tables as outer queries see them.
    fn analyze(&mut self, from: &FromClause<'_>) -> Option<ScopeTables<'a>> {
        let joined = from.tables();
        if joined.iter().any(|table| table.kind == JoinKind::Other) {
            return None;
        }
        let tables = joined.iter().map(|table| self.columns_of(table)).collect::<Option<_>>()?;
        let mut scope = ScopeTables { pieces: self.pieces, tables };
        let is_preserved = |place: usize| joined[place].kind != JoinKind::Left;
        for (place, table) in joined.iter().enumerate() {
            // The condition of a LEFT JOIN restricts only its right side.
            let is_restricted = |other: usize| match is_preserved(place) {
                true => is_preserved(other),
                false => other == place,
            };
            match table.constraint {
                Some(JoinConstraint::On(on)) => self.condition(on, &scope, &is_restricted),
                Some(JoinConstraint::Using(names)) if from.trees.len() == 1 => {
                    for name in names.iter().filter_map(|name| name.0.last()?.as_ident()) {
                        self.using(&name.value, &scope, place, &is_restricted);
                    }
                }
                _ => {}
            }
        }
        from.selection.iter().for_each(|it| self.condition(it, &scope, &is_preserved));
        for (place, (_, columns)) in scope.tables.iter_mut().enumerate() {
            if !is_preserved(place) {
                *columns = restrict(std::mem::take(columns), Pushdown::Never);
            }
        }
        Some(scope)
    }

    fn columns_of(&self, table: &JoinedTable<'_>) -> Option<(String, Columns)> {
        if let Some(instance) = table.instance(self.facts) {
            let name = self.facts.instances[instance].name.clone();
            return Some((name, of_base_table(self.facts, instance)));
        }
        let columns =
            |block: &Block| Some(restrict(self.results.get(&block.select)?.clone(), block.most));
        match table.factor {
            TableFactor::Derived { lateral: false, subquery, alias: Some(alias), .. } => {
                Some((alias.name.value.clone(), columns(&Block::of(subquery, Some(alias))?)?))
            }
            TableFactor::Table { alias, .. } => {
                let name = plain_name(table.factor)?;
                // If a table has the name too, either may be meant.
                let is_table = self.facts.instances.iter().any(|one| one.is_hidden);
                let block = self.ctes.get(&name.to_lowercase()).filter(|_| !is_table)?;
                let name = alias.as_ref().map_or(name, |alias| &alias.name.value);
                Some((name.to_owned(), columns(block)?))
            }
            _ => None,
        }
    }

    /// Analyzes a condition that the needed rows of the restricted tables satisfy.
    fn condition(
        &mut self,
        condition: &Expr,
        scope: &ScopeTables<'_>,
        is_restricted: &dyn Fn(usize) -> bool,
    ) {
        let target = |expr: &Expr| {
            let (place, column) = scope.resolve(expr)?;
            (is_restricted(place) && column.pushdown != Pushdown::Never).then_some(column)
        };
        for term in and_terms(condition) {
            self.filter(term, &target);
            match term {
                Expr::BinaryOp { left, op: BinaryOperator::Eq, right } => {
                    for (own, other) in [(left, right), (right, left)] {
                        let Some(own) = target(own) else { continue };
                        match (scope.resolve(other), bare(other)) {
                            (Some((_, other)), _) => self.tie(own, other.base),
                            (None, Expr::Subquery(query)) => self.tie_scalar(own, query),
                            (None, _) => {}
                        }
                    }
                }
                Expr::In { expr, target: InTarget::Subquery(subquery), negated: false, .. } => {
                    if let Some((own, other)) = target(expr).zip(self.only_column(subquery)) {
                        self.tie(own, other);
                    }
                }
                _ => {}
            }
        }
    }

    /// Records a conjunct as a filter if it concerns one base table.
    fn filter(&mut self, term: &Expr, target: &dyn Fn(&Expr) -> Option<ExposedColumn>) {
        for least in [Pushdown::Always, Pushdown::ByValue] {
            let resolver = |expr: &Expr| Some(target(expr).filter(|it| it.pushdown >= least)?.base);
            let mut reader = FilterReader::of(self.facts, self.pieces, 0, None);
            reader.resolver = Some(&resolver);
            let Some((filter, instance)) = reader.condition(term, 0).zip(reader.instance) else {
                continue;
            };
            let same = |column| {
                let definition = self.facts.definition(BoundColumn { instance, column })?;
                Some((column, definition.collation.is_some()))
            };
            let filter =
                if least == Pushdown::Always { Some(filter) } else { filter.by_value(&same) };
            filter.into_iter().for_each(|filter| self.found.filter(instance, filter));
            return;
        }
    }

    fn using(
        &mut self,
        name: &str,
        scope: &ScopeTables<'_>,
        place: usize,
        is_restricted: &dyn Fn(usize) -> bool,
    ) {
        let tables = scope.tables.iter().take(place + 1).enumerate();
        let named = tables.flat_map(|(place, (_, columns))| {
            let named = columns.iter().filter(|(column, _)| same_name(column, name));
            named.map(move |(_, column)| (place, *column))
        });
        let [(left, Some(one)), (right, Some(other))] = named.collect::<Vec<_>>()[..] else {
            return;
        };
        for (side, own, other) in [(left, one, other), (right, other, one)] {
            if right == place && is_restricted(side) && own.pushdown != Pushdown::Never {
                self.tie(own, other.base);
            }
        }
    }

    fn tie(&mut self, own: ExposedColumn, to: BoundColumn) {
        if own.base.instance != to.instance {
            self.found.tie(own.base, to);
        }
    }

    fn tie_scalar(&mut self, own: ExposedColumn, query: &Query) {
        if let Some((to, _)) = extreme_of(query, self.facts, self.pieces) {
            return self.tie(own, to);
        }
        // With one table, the subquery returns no more rows than are fetched.
        let SetExpr::Select(select) = query.body.as_ref() else { return };
        if let [table] = FromClause::of_select(select).tables().as_slice()
            && table.instance(self.facts).is_some()
            && let Some(to) = self.only_column(query)
        {
            self.found.scalar_ties.push(ColumnEquality { of: own.base, to });
        }
    }

    fn only_column(&self, query: &Query) -> Option<BoundColumn> {
        let [(_, column)] = self.results.get(&Block::of(query, None)?.select)?.as_slice() else {
            return None;
        };
        Some(column.as_ref()?.base)
    }
}
