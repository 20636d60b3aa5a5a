//! Pushdown of INSERT ... SELECT: each shard copies its own rows if the query reads one sharded
//! table and preserves its shard key in a table of the same colocation group.

use super::{listed_columns, syntax::InsertHead};
use crate::{
    access_set::insert::reassigns,
    bind::{BoundStatement, column_parts},
    parse::Pieces,
    planner::functions,
};
use shardline_model::catalog::{Catalog, Table, TableKind};
use sqlparser::ast::{Expr, Select, SelectItem, SetExpr, Statement};

/// Keywords that make a query's result differ from the concatenation of per-shard results.
const OVER_ROWS: &[&str] = &[
    "LIMIT",
    "OFFSET",
    "FETCH",
    "DISTINCT",
    "DISTINCTROW",
    "GROUP",
    "HAVING",
    "WINDOW",
    "OVER",
    "UNION",
    "EXCEPT",
    "INTERSECT",
    "PROCEDURE",
    "RETURNING",
    "SQL_CALC_FOUND_ROWS",
];

/// Whether the INSERT can be pushed down. `statement` and `facts` describe the whole INSERT, whose
/// first table reference is the target.
pub(crate) fn is_pushed(
    pieces: &Pieces<'_>,
    catalog: &Catalog,
    head: &InsertHead,
    table: &Table,
    statement: &Statement,
    facts: &BoundStatement,
) -> bool {
    let Some(sharding) = table.sharding() else { return false };
    let over_rows = (0..pieces.len()).any(|index| pieces.is_any_word(index, OVER_ROWS));
    // The source query must be the statement's only SELECT.
    let row_by_row = functions::locks_all_it_reads(pieces, head.body + 1);
    let moving = !catalog.moves.is_empty() || !catalog.reshards.is_empty();
    if over_rows
        || !row_by_row
        || moving
        || sharding.key_columns.iter().any(|column| table.columns[*column].generated)
        || table.auto_increment.is_some()
        || facts.selects != 1
        || !facts.outer_joins.is_empty()
        || functions::assigns_variables(pieces)
        || functions::volatile(pieces).is_some()
        || reassigns(table, pieces, 0..pieces.len(), &sharding.key_columns)
    {
        return false;
    }
    let Some(select) = select_of(statement) else { return false };
    // Skip the target table.
    let mut sharded =
        (1..facts.instances.len()).filter(|i| facts.instances[*i].sharding().is_some());
    let (Some(source), None) = (sharded.next(), sharded.next()) else { return false };
    let known = facts.instances.iter().all(|instance| {
        instance.table.as_ref().is_some_and(|table| !matches!(table.kind, TableKind::Single { .. }))
    });
    let Ok(columns) = listed_columns(head, table) else { return false };
    known && takes_key_along(pieces, facts, table, select, source, &columns)
}

fn select_of(statement: &Statement) -> Option<&Select> {
    let Statement::Insert(insert) = statement else { return None };
    let query = insert.source.as_deref().filter(|query| query.with.is_none())?;
    match query.body.as_ref() {
        SetExpr::Select(select) => Some(select),
        _ => None,
    }
}

/// Whether each shard key column of the target is assigned the source's matching key column.
fn takes_key_along(
    pieces: &Pieces<'_>,
    facts: &BoundStatement,
    table: &Table,
    select: &Select,
    source: usize,
    columns: &[usize],
) -> bool {
    let (Some(sharding), Some(from)) = (table.sharding(), facts.instances[source].sharding())
    else {
        return false;
    };
    let Some(source_table) = &facts.instances[source].table else { return false };
    let same_types = match (table.key_types(), source_table.key_types()) {
        (Ok(one), Ok(other)) => one == other,
        _ => false,
    };
    if sharding.group != from.group || !same_types {
        return false;
    }
    let visible =
        || (0..source_table.columns.len()).filter(|i| !source_table.columns[*i].invisible);
    let star = matches!(select.projection.as_slice(), [SelectItem::Wildcard(_)]);
    sharding.key_columns.iter().zip(&from.key_columns).all(|(column, key)| {
        let Some(position) = columns.iter().position(|listed| listed == column) else {
            return false;
        };
        if star {
            return facts.instances.len() == 2 && visible().nth(position) == Some(*key);
        }
        let item = match select.projection.get(position) {
            Some(SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. }) => expr,
            _ => return false,
        };
        // An earlier `*` would shift the item's position.
        let plain = |item: &SelectItem| {
            matches!(item, SelectItem::UnnamedExpr(_) | SelectItem::ExprWithAlias { .. })
        };
        select.projection.iter().all(plain) && names(pieces, facts, item, source, *key)
    })
}

/// Whether `item` is exactly `column` of the table reference `source`.
fn names(
    pieces: &Pieces<'_>,
    facts: &BoundStatement,
    item: &Expr,
    source: usize,
    column: usize,
) -> bool {
    let scope = facts.instances[source].scope;
    let bound = column_parts(item, pieces).and_then(|parts| facts.column(scope, &parts));
    bound.is_some_and(|bound| (bound.instance, bound.column) == (source, column))
}
