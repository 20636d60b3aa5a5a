//! Ownership filters. During a move, a shard may hold rows that it does not own. A statement routed
//! to one shard by key never sees them; a cross-shard statement gets an extra WHERE condition on
//! the affected shards. Filtering one table is enough, because all sharded tables are joined on
//! their shard keys and the chosen table is preserved by every outer join.

use crate::{
    bind::{BoundStatement, TableInstance},
    lexer::TokenKind,
    parse::Pieces,
    plan::Refusal,
    splice::Edit,
};
use shardline_model::{
    catalog::{Catalog, Table},
    id::ShardId,
    placement::Units,
    predicate,
    reshard::Reshard,
    sql::quote_identifier,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
};

/// The ownership filters of one statement.
#[derive(Debug, Default)]
pub(crate) struct OwnershipFilter {
    /// Per shard, a parenthesized condition that matches the unowned rows.
    conditions: BTreeMap<ShardId, String>,
    place: WherePosition,
}

/// Where to splice a condition into a statement.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct WherePosition {
    /// The WHERE condition, if there is one.
    pub(crate) body: Option<Range<usize>>,
    /// The end of the WHERE condition, or where the clause would start.
    pub(crate) end: usize,
}

impl WherePosition {
    /// Locates the WHERE clause of an UPDATE or DELETE.
    pub(crate) fn of_change(pieces: &Pieces<'_>) -> Self {
        let mut index = 0;
        let mut start = None;
        while index < pieces.len() {
            if pieces.is(index, TokenKind::LeftParen) {
                index = pieces.after_parenthesis(index);
                continue;
            }
            if pieces.is_word(index, "WHERE") && start.is_none() {
                start = Some(index + 1);
            } else if pieces.are_words(index, &["ORDER", "BY"])
                || pieces.is_any_word(index, &["LIMIT", "RETURNING"])
            {
                break;
            }
            index += 1;
        }
        Self { body: start.map(|start| start..index), end: index }
    }
}

impl OwnershipFilter {
    /// Builds the filters that a statement needs.
    ///
    /// # Errors
    /// No table can be filtered without changing the statement's meaning.
    pub(crate) fn of(
        facts: &BoundStatement,
        catalog: &Catalog,
        place: WherePosition,
    ) -> Result<Self, Refusal> {
        if catalog.moves.is_empty() && catalog.reshards.is_empty() {
            return Ok(Self::default());
        }
        let sharded = |index: &usize| facts.instances[*index].sharding().is_some();
        let moving = |index: &usize| {
            let instance = &facts.instances[*index];
            instance.sharding().is_some_and(|sharding| {
                catalog.move_of_group(sharding.group).is_some()
                    || active_reshard(instance, catalog).is_some()
            })
        };
        let instances = 0..facts.instances.len();
        if !instances.clone().any(|index| moving(&index)) {
            return Ok(Self::default());
        }
        let supplied = |index: &usize| facts.outer_joins.iter().any(|(_, s)| s.contains(index));
        let kept = instances.filter(sharded).find(|index| !supplied(index));
        let conditions = kept.and_then(|instance| Self::conditions(facts, catalog, instance));
        match conditions {
            Some(conditions) => Ok(Self { conditions, place }),
            None => Err(Refusal::not_supported(
                "rows are being moved between shards, and unowned rows cannot be filtered out of \
                 this statement",
                "wait for the job (see SHOW JOBS), or add a shard key value to WHERE",
            )),
        }
    }

    fn conditions(
        facts: &BoundStatement,
        catalog: &Catalog,
        instance: usize,
    ) -> Option<BTreeMap<ShardId, String>> {
        let bound = &facts.instances[instance];
        let quote = shardline_model::sql::quote_identifier;
        let prefix = match (facts.instances.len(), bound.aliased) {
            (1, _) => String::new(),
            (_, true) => format!("{}.", quote(&bound.name)),
            (_, false) => format!("{}.{}.", quote(&bound.database), quote(&bound.name)),
        };
        let table = bound.table.as_ref()?;
        // All the statement's sharded tables share this placement, and so the same owners.
        let anew = facts.instances.iter().filter_map(|instance| active_reshard(instance, catalog));
        let shards: BTreeSet<ShardId> =
            anew.flat_map(|one| one.shards_with_unowned_rows()).copied().collect();
        match shards.is_empty() {
            true => of_table(table, &prefix, catalog),
            false => not_owned(table, &prefix, catalog, &shards),
        }
    }

    /// The EXPLAIN text that lists which of `shards` hold unowned rows.
    pub(crate) fn reason(&self, shards: impl Iterator<Item = ShardId>) -> String {
        let found: Vec<String> = shards
            .filter(|shard| self.conditions.contains_key(shard))
            .map(|shard| shard.to_string())
            .collect();
        match found.is_empty() {
            true => String::new(),
            false => format!("; unowned rows are filtered out on {}", found.join(", ")),
        }
    }

    /// The edits for one shard; they precede others at the same position.
    pub(crate) fn edits(&self, shard: ShardId) -> Vec<Edit> {
        let Some(condition) = self.conditions.get(&shard) else { return Vec::new() };
        let end = self.place.end;
        let insert = |at: usize, text: String| Edit { pieces: at..at, text: text.into_bytes() };
        match &self.place.body {
            Some(body) => vec![
                insert(body.start, "(".to_owned()),
                insert(end, format!(") AND NOT {condition}")),
            ],
            None => vec![insert(end, format!("WHERE NOT {condition}"))],
        }
    }
}

/// Per shard, the condition for a table's unowned rows, with columns qualified by `prefix`.
pub(crate) fn of_table(
    table: &Table,
    prefix: &str,
    catalog: &Catalog,
) -> Option<BTreeMap<ShardId, String>> {
    let group = table.sharding()?.group;
    if let Some(anew) = catalog.reshard_of(table.id) {
        return not_owned(table, prefix, catalog, anew.shards_with_unowned_rows());
    }
    let types = table.key_types().ok()?;
    let columns = key_columns(table, prefix);
    let mut units: BTreeMap<ShardId, Vec<Units>> = BTreeMap::new();
    for one in catalog.moves_of_group(group) {
        add(units.entry(one.non_owner()).or_default(), &one.units);
    }
    let condition = |units: Vec<Units>| {
        let each = units.iter().map(|units| predicate::units_sql_of(units, &types, &columns));
        let each: Vec<String> = each.collect();
        match each.as_slice() {
            [one] => one.clone(),
            _ => format!("({})", each.join(" OR ")),
        }
    };
    Some(units.into_iter().map(|(shard, units)| (shard, condition(units))).collect())
}

/// Per shard, the condition for unowned rows during a reshard, when no unit move is running.
fn not_owned(
    table: &Table,
    prefix: &str,
    catalog: &Catalog,
    shards: &BTreeSet<ShardId>,
) -> Option<BTreeMap<ShardId, String>> {
    let placement = &table.group(catalog)?.placement;
    let (types, columns) = (table.key_types().ok()?, key_columns(table, prefix));
    let others = |shard| format!("(NOT {})", predicate::sql_of(placement, &types, &columns, shard));
    Some(shards.iter().map(|shard| (*shard, others(*shard))).collect())
}

fn key_columns(table: &Table, prefix: &str) -> Vec<String> {
    let names = table.key_column_names();
    names.iter().map(|name| format!("{prefix}{}", quote_identifier(name))).collect()
}

/// The table's reshard, if one is in progress.
fn active_reshard<'c>(instance: &TableInstance, catalog: &'c Catalog) -> Option<&'c Arc<Reshard>> {
    catalog.reshard_of(instance.table.as_ref()?.id)
}

/// Adds units to those of other moves. Slot ranges are coalesced to minimize the comparisons per
/// row.
fn add(all: &mut Vec<Units>, units: &Units) {
    let Units::Slots(more) = units else {
        all.push(units.clone());
        return;
    };
    let mut runs = more.clone();
    for units in all.iter() {
        if let Units::Slots(before) = units {
            runs.extend(before.iter().cloned());
        }
    }
    all.retain(|units| !matches!(units, Units::Slots(_)));
    runs.sort_by_key(|run| run.start);
    let mut joined: Vec<Range<u16>> = Vec::with_capacity(runs.len());
    for run in runs {
        match joined.last_mut() {
            Some(last) if last.end >= run.start => last.end = last.end.max(run.end),
            Some(_) | None => joined.push(run),
        }
    }
    all.push(Units::Slots(joined));
}

/// Builds each shard's statement. Shards that need no ownership filter share one text.
pub(crate) fn parts(
    shards: impl IntoIterator<Item = ShardId>,
    unowned_filter: &OwnershipFilter,
    text: impl Fn(Vec<Edit>) -> Vec<u8>,
) -> Vec<crate::plan::ShardStatement> {
    let mut plain: Option<Vec<u8>> = None;
    let mut part = |shard: ShardId| {
        let edits = unowned_filter.edits(shard);
        let sql = match edits.is_empty() {
            true => plain.get_or_insert_with(|| text(edits)).clone(),
            false => text(edits),
        };
        crate::plan::ShardStatement { shard, sql }
    };
    shards.into_iter().map(&mut part).collect()
}
