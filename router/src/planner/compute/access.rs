//! Determines which rows each table reference of a statement needs.

use super::{
    comparison::can_filter,
    filter::Filter,
    local_semi_join::LocalSemiJoin,
    lock::FetchLock,
    predicate_analysis::{ColumnEquality, PredicateAnalysis, PredicateAnalyzer},
    pushdown,
    table_selector::TableSelector,
    top_rows::{self, TopRowsForm},
};
use crate::{
    bind::{BoundColumn, BoundStatement, column_index},
    lexer::TokenKind,
    parse::Pieces,
    plan::Refusal,
    planner::{functions, modify, ownership_filter::WherePosition},
    route::{KeyPredicates, TableRoute},
};
use shardline_model::catalog::Table;
use sqlparser::ast::Statement;
use std::{collections::BTreeMap, sync::Arc};

/// Maximum number of semi-join filters per table reference.
const LINKS_MAX: usize = 16;

/// The rows that one table reference needs.
#[derive(Debug, Default)]
pub(super) struct TableAccess {
    /// `None` if any shard may have such rows.
    pub(super) route: Option<TableRoute>,
    pub(super) filters: Vec<Filter>,
    /// Semi-joins with colocated or broadcast tables, evaluated on the shards.
    pub(super) near: Vec<LocalSemiJoin>,
    pub(super) links: Vec<SemiJoinLink>,
    /// Set if only its first rows are needed.
    pub(super) top: Option<TopRowsForm>,
    /// The FOR UPDATE clause of its own query block.
    pub(super) lock: Option<FetchLock>,
    /// See [`crate::plan::ReferenceScan::is_of_functions`].
    pub(super) is_of_functions: bool,
}

/// A semi-join filter: `column` must equal a value in the rows of another reference.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SemiJoinLink {
    pub(super) column: usize,
    /// Index of the source table in the form; `reference` indexes that table's references.
    pub(super) table: usize,
    pub(super) reference: usize,
    /// Index of the source column.
    pub(super) semi_join: usize,
    /// See [`crate::plan::SemiJoinFilter::is_scalar`].
    pub(super) is_scalar: bool,
}

/// Tables with their references. A reference with a `TableSelector` gets its own entry.
pub(super) type ReferencedTables = Vec<(Arc<Table>, Vec<TableAccess>, Option<TableSelector>)>;

/// Collects the table references of a parsed statement and analyzes its conditions.
pub(super) fn references(
    pieces: &Pieces<'_>,
    statement: &Statement,
    facts: &BoundStatement,
    unread: Option<usize>,
) -> Result<(ReferencedTables, PredicateAnalysis), Refusal> {
    // A variable assignment may depend on every row scanned, so no filter is pushed down.
    let assigns = (0..pieces.len()).any(|at| pieces.is(at, TokenKind::Assign));
    let is_opaque = assigns || functions::sets_insert_id(pieces);
    let mut found = match is_opaque {
        true => PredicateAnalysis::nothing(facts),
        false => PredicateAnalyzer::find(statement, facts, pieces),
    };
    let near = (0..facts.instances.len()).map(|one| LocalSemiJoin::of(facts, &found, one));
    let mut near: Vec<_> = near.collect();
    let mut tops = BTreeMap::new();
    if !is_opaque {
        pushdown::extend(&mut found, statement, facts, pieces);
        forget_assigned(&mut found, statement, facts, pieces);
        pushdown::through_equalities(&mut found, facts);
        tops = top_rows::find(statement, facts, pieces);
    }
    let mut tables = ReferencedTables::new();
    let mut places = Vec::with_capacity(facts.instances.len());
    for (instance, bound) in facts.instances.iter().enumerate() {
        let Some(table) = &bound.table else {
            // Every server has its own built-in tables, which describe the same schema.
            if bound.is_built_in {
                places.push(None);
                continue;
            }
            return Err(Refusal::not_supported(
                format!("table '{}.{}' is not in the catalog", bound.database, bound.name),
                "query it in a separate statement",
            ));
        };
        let route = bound.sharding().map(|sharding| TableRoute {
            group: sharding.group,
            pins: KeyPredicates::of_shard_key(facts, instance, table, sharding),
        });
        let (mut filters, top) = (found.filters[instance].clone(), tops.remove(&instance));
        for (column, _) in top.iter().filter(|top| top.is_extreme).flat_map(|top| &top.order) {
            filters.push(Filter::IsNull { negated: true, of: Box::new(Filter::Column(*column)) });
        }
        // A table that a write may modify must keep its own name.
        let is_read_only = matches!(statement, Statement::Query(_)) || bound.scope > 0;
        let choice = TableSelector::of(pieces, bound).filter(|_| is_read_only);
        let shared = tables.iter().position(|one| one.0.id == table.id && one.2.is_none());
        let place = match shared.filter(|_| choice.is_none()) {
            Some(place) => place,
            None => {
                tables.push((table.clone(), Vec::new(), choice));
                tables.len() - 1
            }
        };
        let references = &mut tables[place].1;
        let is_read = unread != Some(instance);
        places.push(is_read.then_some((place, references.len())));
        if is_read {
            let near = std::mem::take(&mut near[instance]);
            let lock = FetchLock::of_reference(pieces, bound.pieces.end);
            references.push(TableAccess {
                route,
                filters,
                near,
                top,
                lock,
                ..TableAccess::default()
            });
        }
    }
    for (instance, place) in places.iter().enumerate() {
        let Some((table, reference)) = *place else { continue };
        tables[table].1[reference].links = links(facts, &found, instance, &places);
    }
    drop_unsafe_limits(&mut tables, unread.is_some());
    Ok((tables, found))
}

/// Finds one reference's semi-join filters. `places` has each (table, reference) index.
fn links(
    facts: &BoundStatement,
    found: &PredicateAnalysis,
    instance: usize,
    places: &[Option<(usize, usize)>],
) -> Vec<SemiJoinLink> {
    let columns = facts.instances[instance].table.iter().flat_map(|table| 0..table.columns.len());
    let equal = columns.map(|column| BoundColumn { instance, column }).flat_map(|of| {
        found.sources(facts, of).into_iter().map(move |to| (ColumnEquality { of, to }, false))
    });
    let scalar = found.scalar_ties.iter().filter(|tie| {
        let both = facts.definition(tie.of).zip(facts.definition(tie.to));
        tie.of.instance == instance && both.is_some_and(|(own, other)| can_filter(own, other))
    });
    let links = equal.chain(scalar.map(|tie| (*tie, true))).filter_map(|(tie, is_scalar)| {
        let (table, reference) = (*places.get(tie.to.instance)?)?;
        let (column, semi_join) = (tie.of.column, tie.to.column);
        Some(SemiJoinLink { column, table, reference, semi_join, is_scalar })
    });
    links.take(LINKS_MAX).collect()
}

/// Drops the equalities that an UPDATE may evaluate after it has changed their source column.
fn forget_assigned(
    found: &mut PredicateAnalysis,
    statement: &Statement,
    facts: &BoundStatement,
    pieces: &Pieces<'_>,
) {
    let Statement::Update(update) = statement else { return };
    let assigned = update.assignments.iter().map(|one| modify::assigned(facts, &one.target));
    let assigned: Option<Vec<BoundColumn>> = assigned.collect();
    let is_changed = |column: BoundColumn| {
        assigned.as_ref().is_none_or(|assigned| assigned.contains(&column))
            || facts.definition(column).is_some_and(|column| column.generated)
    };
    let condition = WherePosition::of_change(pieces).body.unwrap_or_default();
    let joined = facts.scopes.first().map_or(0, |scope| scope.instances.len());
    // A server may update the first table of a join while it still reads the third.
    let is_read_first = |instance: usize| {
        let instance = &facts.instances[instance];
        (joined == 1 && condition.contains(&instance.pieces.start))
            || (joined <= 2 && instance.scope == 0)
    };
    found.ties.retain(|tie| !is_changed(tie.to) || is_read_first(tie.of.instance));
}

/// Drops limits that the rows of the table's other references could invalidate. Such a row can tie
/// with one of the first rows and take its place, without its join partners having been fetched.
/// The first table of an INSERT also gets the rows that the new ones conflict with.
fn drop_unsafe_limits(tables: &mut ReferencedTables, inserts: bool) {
    for place in 0..tables.len() {
        let (table, references, _) = &tables[place];
        let is_safe = |(number, reference): (usize, &TableAccess)| {
            let Some(top) = &reference.top else { return false };
            let is_sorted = |column: usize| top.order.iter().any(|(key, _)| *key == column);
            // A row that is looked up by its own key is its own partner.
            let is_own = |of: usize, link: &SemiJoinLink| {
                of == place
                    && link.column == link.semi_join
                    && identifies_row(table, |column| column == link.column)
            };
            let mut links = tables.iter().enumerate().flat_map(|(of, (_, references, _))| {
                references.iter().flat_map(|one| &one.links).map(move |link| (of, link))
            });
            let has_partners = links.any(|(of, link)| {
                (link.table, link.reference) == (place, number) && !is_own(of, link)
            });
            (references.len() == 1 && !(inserts && place == 0))
                || identifies_row(table, is_sorted)
                || top.is_exact && (top.is_extreme || !has_partners)
        };
        let safe: Vec<bool> = references.iter().enumerate().map(is_safe).collect();
        for (reference, _) in tables[place].1.iter_mut().zip(safe).filter(|(_, safe)| !safe) {
            reference.top = None;
        }
    }
}

/// Whether the chosen columns include a unique key that has no nullable column.
pub(super) fn identifies_row(table: &Table, is_chosen: impl Fn(usize) -> bool) -> bool {
    let fits = |name: &String| {
        column_index(table, name).is_some_and(|at| is_chosen(at) && !table.columns[at].nullable)
    };
    table.unique_keys.iter().any(|key| key.columns.iter().all(fits))
}
