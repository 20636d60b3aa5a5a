//! Semi-join pushdown: if a shard stores every row of another table that a row can join with, it
//! returns only the rows whose join partner passes that table's filters.

use super::{filter::Filter, predicate_analysis::PredicateAnalysis, render::RenderContext};
use crate::{bind::BoundStatement, conjunct::KeySlot};
use shardline_model::{
    catalog::{Table, TableKind},
    sql::quote_identifier,
};
use std::sync::Arc;

/// Maximum length of a chain of semi-joins.
const DEPTH_MAX: usize = 3;
/// Statements with more tables are skipped: they have too many join paths.
const TABLES_MAX: usize = 16;

/// A semi-join with a local table that has filters or semi-joins of its own.
#[derive(Debug)]
pub(super) struct LocalSemiJoin {
    table: Arc<Table>,
    /// Equal columns, as (outer table's column, `table`'s column).
    on: Vec<(usize, usize)>,
    filters: Vec<Filter>,
    near: Vec<LocalSemiJoin>,
}

impl LocalSemiJoin {
    /// Finds the semi-joins for one table reference.
    pub(super) fn of(
        facts: &BoundStatement,
        found: &PredicateAnalysis,
        instance: usize,
    ) -> Vec<LocalSemiJoin> {
        // A FOR SYSTEM_TIME read would be joined with current rows.
        match facts.instances.len() <= TABLES_MAX && !facts.reads_past {
            true => Self::beside(facts, found, &mut vec![instance]),
            false => Vec::new(),
        }
    }

    /// Finds the semi-joins for the last reference on the path `way`, without cycles.
    fn beside(
        facts: &BoundStatement,
        found: &PredicateAnalysis,
        way: &mut Vec<usize>,
    ) -> Vec<LocalSemiJoin> {
        let Some(&instance) = way.last().filter(|_| way.len() <= DEPTH_MAX) else {
            return Vec::new();
        };
        let mut all = Vec::new();
        for other in 0..facts.instances.len() {
            let on = found.equal(instance, other);
            let table = &facts.instances[other].table;
            let Some(table) = table.as_ref().filter(|_| !on.is_empty() && !way.contains(&other))
            else {
                continue;
            };
            if !is_colocated(facts, instance, other) {
                continue;
            }
            way.push(other);
            let near = Self::beside(facts, found, way);
            way.pop();
            let filters = found.filters[other].clone();
            if !filters.is_empty() || !near.is_empty() {
                all.push(LocalSemiJoin { table: table.clone(), on, filters, near });
            }
        }
        all
    }

    /// Renders the condition on a row of `of`, with unqualified column names.
    pub(super) fn sql(&self, of: &Table, written: &RenderContext<'_>) -> Option<Vec<u8>> {
        let names = |table: &Table, columns: Vec<usize>| {
            let names = columns.into_iter().map(|column| table.columns.get(column));
            let names = names.map(|column| Some(quote_identifier(&column?.name)));
            Some(names.collect::<Option<Vec<_>>>()?.join(","))
        };
        let outer = names(of, self.on.iter().map(|(outer, _)| *outer).collect())?;
        let inner = names(&self.table, self.on.iter().map(|(_, inner)| *inner).collect())?;
        let filters = self.filters.iter().filter_map(|one| one.sql(&self.table, written));
        let near = self.near.iter().filter_map(|one| one.sql(&self.table, written));
        let conditions: Vec<Vec<u8>> = filters.chain(near).collect();
        if conditions.is_empty() {
            return None;
        }
        let (database, table) =
            (quote_identifier(&self.table.database), quote_identifier(&self.table.name));
        let text = format!("({outer}) IN (SELECT {inner} FROM {database}.{table} WHERE ");
        Some([text.as_bytes(), &conditions.join(&b" AND "[..]), b")"].concat())
    }
}

/// Whether each shard stores all rows of `other` that join with its rows of `one`.
fn is_colocated(facts: &BoundStatement, one: usize, other: usize) -> bool {
    let kind = |instance: usize| facts.instances[instance].table.as_ref().map(|table| &table.kind);
    match (kind(one), kind(other)) {
        (Some(_), Some(TableKind::Broadcast)) => true,
        (Some(TableKind::Sharded(one_by)), Some(TableKind::Sharded(other_by))) => {
            let slot = |instance, index| KeySlot { instance, index };
            one_by.group == other_by.group
                && (0..one_by.key_columns.len()).all(|index| {
                    let (one, other) = (slot(one, index), slot(other, index));
                    let reaches = |from, to| facts.conjuncts.reached(from).contains(&to);
                    reaches(one, other) || reaches(other, one)
                })
        }
        _ => false,
    }
}
