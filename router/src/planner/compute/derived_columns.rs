//! Traces the columns of derived tables, CTEs and subqueries to the base columns that they return.

use super::filter::bare;
use crate::{
    bind::{BoundColumn, BoundStatement, column_parts, same_name},
    parse::Pieces,
    planner::scatter::AGGREGATES,
    walk::Walk,
};
use sqlparser::ast::{
    Expr, Function, GroupByExpr, NamedWindowExpr, Select, SelectItem, WindowSpec, WindowType,
};
use std::ops::ControlFlow;

/// Which outer conditions on a column also apply to its base table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Pushdown {
    /// None: removing base rows could change other rows of the result.
    Never,
    /// Those that keep or remove whole groups and partitions: comparisons with values.
    ByValue,
    Always,
}

/// A base column as seen from an outer query.
#[derive(Clone, Copy, Debug)]
pub(super) struct ExposedColumn {
    pub(super) base: BoundColumn,
    pub(super) pushdown: Pushdown,
}

/// A query's columns by name; computed columns have no base.
pub(super) type Columns = Vec<(String, Option<ExposedColumn>)>;

/// Lowers what can be pushed down into any of the columns to at most `most`.
pub(super) fn restrict(mut columns: Columns, most: Pushdown) -> Columns {
    for column in columns.iter_mut().filter_map(|(_, column)| column.as_mut()) {
        column.pushdown = column.pushdown.min(most);
    }
    columns
}

/// The tables of one FROM clause, each with its name.
pub(super) struct ScopeTables<'a> {
    pub(super) pieces: &'a Pieces<'a>,
    pub(super) tables: Vec<(String, Columns)>,
}

/// The columns of a base table. `*` omits invisible ones, which therefore have no base here.
pub(super) fn of_base_table(facts: &BoundStatement, instance: usize) -> Columns {
    let columns = facts.instances[instance].table.iter().flat_map(|table| &table.columns);
    let exposed = columns.enumerate().filter(|(_, one)| !one.invisible).map(|(column, one)| {
        let base = BoundColumn { instance, column };
        (one.name.clone(), Some(ExposedColumn { base, pushdown: Pushdown::Always }))
    });
    exposed.collect()
}

impl ScopeTables<'_> {
    /// Resolves a column reference to its table's position and its base column.
    pub(super) fn resolve(&self, expr: &Expr) -> Option<(usize, ExposedColumn)> {
        let parts = column_parts(bare(expr), self.pieces)?;
        let (name, qualifier) = parts.split_last().filter(|(_, rest)| rest.len() < 2)?;
        let tables = self.tables.iter().enumerate();
        let tables = tables.filter(|(_, (table, _))| qualifier.iter().all(|one| one == table));
        let mut found = tables.flat_map(|(place, (_, columns))| {
            let named = columns.iter().filter(|(column, _)| same_name(column, name));
            named.map(move |(_, column)| (place, *column))
        });
        let (place, column) = found.next().filter(|_| found.next().is_none())?;
        Some((place, column?))
    }

    /// The columns that `select` returns; `None` if their names are unknown.
    pub(super) fn returned(&self, select: &Select) -> Option<Columns> {
        let calls = RowSetCalls::of(select);
        let most = |expr: Option<&Expr>| {
            let within = |keys: &[Expr]| match expr.is_some_and(|expr| keys.contains(expr)) {
                true => Pushdown::ByValue,
                false => Pushdown::Never,
            };
            let grouping = match &select.group_by {
                GroupByExpr::Expressions(keys, rollup) if rollup.is_empty() => match &keys[..] {
                    [] if calls.has_aggregate || select.having.is_some() => Pushdown::Never,
                    [] if select.distinct.is_some() => Pushdown::ByValue,
                    [] => Pushdown::Always,
                    keys => within(keys),
                },
                _ => Pushdown::Never,
            };
            calls.partitions.iter().map(|keys| within(keys)).fold(grouping, Ord::min)
        };
        let mut columns = Columns::new();
        for item in &select.projection {
            let (expr, alias) = match (item, self.tables.as_slice()) {
                (SelectItem::UnnamedExpr(expr), _) => (expr, None),
                (SelectItem::ExprWithAlias { expr, alias }, _) => (expr, Some(&*alias.value)),
                (SelectItem::Wildcard(_) | SelectItem::QualifiedWildcard(..), [(_, all)]) => {
                    columns.extend(all.iter().map(|(name, column)| {
                        // A key of a group or partition names the column in its own way.
                        let key = calls.keys(select).find(|key| {
                            self.resolve(key).zip(*column).is_some_and(|(a, b)| a.1.base == b.base)
                        });
                        let pushdown = |it: ExposedColumn| it.pushdown.min(most(key));
                        (
                            name.clone(),
                            column.map(|it| ExposedColumn { pushdown: pushdown(it), ..it }),
                        )
                    }));
                    continue;
                }
                _ => return None,
            };
            let own = column_parts(bare(expr), self.pieces).and_then(|parts| parts.last().copied());
            let column = self.resolve(expr).map(|(_, column)| ExposedColumn {
                pushdown: column.pushdown.min(most(Some(expr))),
                ..column
            });
            columns.push((alias.or(own).unwrap_or_default().to_owned(), column));
        }
        Some(columns)
    }
}

/// The calls in a select list that read several rows. Those of its subqueries are included.
#[derive(Default)]
pub(super) struct RowSetCalls {
    pub(super) has_aggregate: bool,
    /// The PARTITION BY keys of each window function.
    pub(super) partitions: Vec<Vec<Expr>>,
}

impl RowSetCalls {
    pub(super) fn of(select: &Select) -> Self {
        let mut calls = Self::default();
        // This visitor never breaks.
        let _ = select.projection.walk_expressions(|expr| {
            if let Expr::Function(function) = expr {
                calls.add(function, select);
            }
            ControlFlow::Continue(())
        });
        calls
    }

    fn add(&mut self, function: &Function, select: &Select) {
        let keys = |window: &WindowSpec| window.partition_by.clone();
        match &function.over {
            Some(WindowType::WindowSpec(window)) => self.partitions.push(keys(window)),
            Some(WindowType::NamedWindow(name)) => {
                let named = select.named_window.iter().find(|one| one.0.value == name.value);
                self.partitions.push(match named.map(|one| &one.1) {
                    Some(NamedWindowExpr::WindowSpec(window)) => keys(window),
                    _ => Vec::new(),
                });
            }
            None => {
                let name = function.name.to_string();
                self.has_aggregate |= AGGREGATES.iter().any(|one| one.eq_ignore_ascii_case(&name));
            }
        }
    }

    fn keys<'e>(&'e self, select: &'e Select) -> impl Iterator<Item = &'e Expr> {
        let grouped = match &select.group_by {
            GroupByExpr::Expressions(keys, _) => keys.as_slice(),
            GroupByExpr::All(_) => &[],
        };
        grouped.iter().chain(self.partitions.iter().flatten())
    }
}
