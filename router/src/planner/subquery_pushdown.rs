//! WHERE subqueries that each shard can evaluate locally with single-server results: those on
//! broadcast tables, and on tables correlated with the outer row by the shard key.

use super::shape::SelectShape;
use crate::{bind::BoundStatement, conjunct::KeySlot, parse::Pieces};
use shardline_model::catalog::TableKind;
use std::ops::Range;

/// Whether all of a statement's subqueries can be pushed down.
pub(crate) fn can_push_down(
    facts: &BoundStatement,
    pieces: &Pieces<'_>,
    shape: &SelectShape,
) -> bool {
    let (Some(condition), Some(top)) = (&shape.condition, facts.scopes.first()) else {
        return false;
    };
    let sharded = |instance: &usize| facts.instances[*instance].sharding().is_some();
    let Some(anchor) = top.instances.clone().find(sharded) else { return false };
    let words = |range: Range<usize>, words: &[&str]| {
        range.into_iter().any(|index| pieces.is_any_word(index, words))
    };
    // Outside WHERE, the merge would need to know their results.
    let elsewhere =
        words(1..condition.start, &["SELECT"]) || words(condition.end..pieces.len(), &["SELECT"]);
    let known =
        facts.scopes.len() == facts.selects && facts.scopes.iter().all(|scope| !scope.opaque);
    if elsewhere || !known || words(0..pieces.len(), &["WITH", "TABLE", "VALUES"]) {
        return false;
    }
    let cut = words(condition.clone(), &["LIMIT"]);
    facts.scopes.iter().skip(1).all(|scope| {
        let tied = |instance: usize| {
            facts.instances[instance].sharding().is_none() || follows(facts, instance, anchor)
        };
        let there = |instance: usize| {
            let table = facts.instances[instance].table.as_deref();
            table.is_some_and(|table| {
                !table.is_view() && !matches!(table.kind, TableKind::Single { .. })
            })
        };
        // Under LIMIT, each copy of a broadcast table may return different rows.
        let steady = !cut || scope.instances.clone().any(|instance| sharded(&instance));
        steady && scope.instances.clone().all(|instance| there(instance) && tied(instance))
    })
}

/// Whether the shard key of `instance` must equal that of `anchor`, in one colocation group.
fn follows(facts: &BoundStatement, instance: usize, anchor: usize) -> bool {
    let sharding = |instance: usize| facts.instances[instance].sharding();
    let (Some(own), Some(other)) = (sharding(instance), sharding(anchor)) else { return false };
    let keys = 0..own.key_columns.len();
    own.group == other.group
        && keys.into_iter().all(|index| {
            let slot = |instance| KeySlot { instance, index };
            facts.conjuncts.reached(slot(instance)).contains(&slot(anchor))
        })
}
