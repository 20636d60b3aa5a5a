//! Scatter plans: whether a SELECT can run on multiple shards in parallel, which hidden columns
//! each shard adds, and how the results are merged using them.

pub(crate) mod build;
pub(crate) mod item;
pub(crate) mod weight;

use super::ownership_filter::{OwnershipFilter, WherePosition};
use crate::{
    bind::BoundStatement,
    conjunct::KeySlot,
    plan::Refusal,
    planner::{Context, functions, kind_name, scatter::item::Item, shape::SelectShape},
};
use shardline_model::catalog::TableKind;
use sqlparser::ast::SelectItem;

/// Template of a SELECT that can run as a scatter.
#[derive(Debug)]
pub(crate) struct ScatterForm {
    pub(crate) shape: SelectShape,
    pub(crate) items: Vec<Item>,
    pub(crate) facts: BoundStatement,
    /// The session's database.
    pub(crate) database: Option<Box<str>>,
    /// The ownership filters, which exclude unowned rows.
    pub(crate) unowned_filter: OwnershipFilter,
}

/// The aggregate functions; only some of them can be merged.
pub(crate) const AGGREGATES: &[&str] = &[
    "COUNT",
    "SUM",
    "MIN",
    "MAX",
    "AVG",
    "GROUP_CONCAT",
    "BIT_AND",
    "BIT_OR",
    "BIT_XOR",
    "STD",
    "STDDEV",
    "STDDEV_POP",
    "STDDEV_SAMP",
    "VAR_POP",
    "VAR_SAMP",
    "VARIANCE",
    "JSON_ARRAYAGG",
    "JSON_OBJECTAGG",
    "ANY_VALUE",
    "MEDIAN",
    "PERCENTILE_CONT",
    "PERCENTILE_DISC",
    "ST_COLLECT",
];

/// Runs the scatter checks that do not depend on values.
pub(crate) fn prepare(
    context: &Context<'_>,
    items: &[SelectItem],
    facts: &BoundStatement,
    shape: &SelectShape,
) -> Result<(Vec<Item>, OwnershipFilter), Refusal> {
    check_tables(facts)?;
    check_outer_joins(facts)?;
    let pieces = context.pieces;
    functions::refuse_stateful_functions(pieces)?;
    let windows = (0..pieces.len()).any(|index| {
        pieces.is_word(index, "OVER")
            && index > 0
            && pieces.is(index - 1, crate::lexer::TokenKind::RightParen)
    });
    if windows {
        return Err(Refusal::not_supported(
            "the cross-shard query has a window function",
            "add a shard key value to the WHERE clause",
        ));
    }
    if shape.into {
        return Err(Refusal::not_supported(
            "INTO is not supported in a cross-shard query",
            "SELECT the rows, then assign the variables with SET",
        ));
    }
    if shape.items.len() != items.len() {
        return Err(Refusal::not_supported(
            "cannot analyze this select list for a cross-shard query",
            "simplify the select list, or add a shard key value to the WHERE clause",
        ));
    }
    let items = shape.items.iter().zip(items);
    let items = items.map(|(range, item)| Item::of(pieces, range.clone(), item, facts));
    let items = items.collect::<Result<Vec<_>, _>>()?;
    let place = WherePosition { body: shape.condition.clone(), end: shape.filter_end };
    let unowned_filter = OwnershipFilter::of(facts, context.catalog, place)?;
    Ok((items, unowned_filter))
}

/// Checks that all sharded tables are joined on their full shard key, and that all other tables are
/// broadcast tables.
fn check_tables(facts: &BoundStatement) -> Result<(), Refusal> {
    let mut first = None;
    for (instance, bound) in facts.instances.iter().enumerate() {
        let named_alike = |other: &crate::bind::TableInstance| {
            (other.scope, &other.database) == (bound.scope, &bound.database)
                && other.name.eq_ignore_ascii_case(&bound.name)
        };
        if facts.instances[..instance].iter().any(named_alike) {
            return Err(Refusal::new(
                1066,
                format!("Not unique table/alias: '{}'", bound.name),
                "give one of them an alias",
            ));
        }
        let Some(table) = &bound.table else {
            if !bound.is_built_in {
                return Err(Refusal::new(
                    1146,
                    format!("Table '{}.{}' doesn't exist", bound.database, bound.name),
                    "SHOW TABLES lists the database's tables",
                ));
            }
            return Err(Refusal::not_supported(
                format!(
                    "'{}' is not in the catalog and cannot be used in a cross-shard join",
                    bound.name
                ),
                "query it in a separate statement",
            ));
        };
        match &table.kind {
            TableKind::Broadcast => {}
            TableKind::Single { .. } => {
                return Err(Refusal::not_supported(
                    format!(
                        "'{}' is a {} table and cannot be used in a cross-shard join",
                        table.name,
                        kind_name(&table.kind)
                    ),
                    "make the smaller table BROADCAST, or shard both tables by the join column",
                ));
            }
            TableKind::Sharded(sharding) => {
                let Some((other, group)) = first else {
                    first = Some((instance, sharding.group));
                    continue;
                };
                let columns = 0..sharding.key_columns.len();
                let tied = group == sharding.group
                    && columns.into_iter().all(|index| {
                        let slot = |instance| KeySlot { instance, index };
                        facts.conjuncts.same_class(slot(other), slot(instance))
                    });
                if !tied {
                    let other = &facts.instances[other].name;
                    return Err(Refusal::not_supported(
                        format!(
                            "'{other}' and '{}' are not colocated and joined on their shard keys",
                            bound.name
                        ),
                        "COLOCATE them and join on their shard keys, or make one of them BROADCAST",
                    ));
                }
            }
        }
    }
    Ok(())
}

/// A preserved side with no sharded table would return its unmatched rows once per shard.
fn check_outer_joins(facts: &BoundStatement) -> Result<(), Refusal> {
    let sharded = |instance: usize| facts.instances[instance].sharding().is_some();
    for (preserved, supplied) in &facts.outer_joins {
        if supplied.clone().any(sharded) && !preserved.clone().any(sharded) {
            return Err(Refusal::not_supported(
                "an outer join preserves a broadcast table against a sharded table",
                "use an inner join, or make the sharded table the preserved side",
            ));
        }
    }
    Ok(())
}

/// Whether the token range contains an aggregate call.
pub(crate) fn has_aggregate(
    pieces: &crate::parse::Pieces<'_>,
    range: std::ops::Range<usize>,
) -> bool {
    let calls = |range| functions::calls(pieces, range, AGGREGATES).is_some();
    calls(range.clone())
        && super::document_subquery::outside(pieces, range).any(|at| calls(at..at + 1))
}
