//! What the rows beside a table's rows say of those: where a shard has every row of another table that a row can be
//! joined with, only rows matter there whose partner meets the conditions on that other table.

use super::{filter::Filter, find::Found, render::Written};
use crate::{bind::Facts, conjunct::KeySlot};
use shardline_model::{
    catalog::{Table, TableKind},
    sql::quote_identifier,
};
use std::sync::Arc;

/// How far it is looked, from table to table.
const DEPTH_MAX: usize = 3;
/// In statements of more tables it is not looked at all: the ways between them are too many.
const TABLES_MAX: usize = 16;

/// A table beside another one, which has conditions or is beside one that has.
#[derive(Debug)]
pub(super) struct Near {
    table: Arc<Table>,
    /// Columns that are equal: of the other table, and of this one.
    on: Vec<(usize, usize)>,
    filters: Vec<Filter>,
    near: Vec<Near>,
}

impl Near {
    /// Those of one reference to a table.
    pub(super) fn of(facts: &Facts, found: &Found, instance: usize) -> Vec<Near> {
        // The partners would be those of now.
        match facts.instances.len() <= TABLES_MAX && !facts.reads_past {
            true => Self::beside(facts, found, &mut vec![instance]),
            false => Vec::new(),
        }
    }

    /// Those of the last on a way; none is twice on it.
    fn beside(facts: &Facts, found: &Found, way: &mut Vec<usize>) -> Vec<Near> {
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
            if !is_beside(facts, instance, other) {
                continue;
            }
            way.push(other);
            let near = Self::beside(facts, found, way);
            way.pop();
            let filters = found.filters[other].clone();
            if !filters.is_empty() || !near.is_empty() {
                all.push(Near { table: table.clone(), on, filters, near });
            }
        }
        all
    }

    /// The condition on a row of `of`, whose columns need no table's name where it stands.
    pub(super) fn sql(&self, of: &Table, written: &Written<'_>) -> Option<Vec<u8>> {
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

/// Whether each shard has, for its rows of the one table, all rows of the other that they are joined with.
fn is_beside(facts: &Facts, one: usize, other: usize) -> bool {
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
