//! Unparsed statements, which the parser rejects but a server may accept. They pass through
//! unchanged if every table that they might reference is on one shard.

use super::{
    Context, compute::ComputeForm, functions, named_lock, select::ReadForm, sequence, shape,
    view_write,
};
use crate::{
    access_set::AccessSetForm,
    bind::{find_table, is_built_in},
    expand,
    lexer::TokenKind,
    parse::{AnalysisError, Pieces},
    plan::{InsertId, Refusal, StatementTraits, Target},
    route::Route,
    table_refs,
    template::{FixedTargetForm, PlanForm},
};
use shardline_model::{
    catalog::{Table, TableKind},
    id::{GroupId, ShardId},
};
use std::{collections::BTreeSet, ops::Range, sync::Arc};

/// The tables that an unparsed statement might reference.
#[derive(Debug, Default)]
struct CandidateTables {
    /// The shards that hold its sharded and single tables.
    shards: BTreeSet<ShardId>,
    broadcast: bool,
    tables: Vec<Arc<Table>>,
    /// Whether it may reference a view, whose tables are unknown.
    view: bool,
}

impl CandidateTables {
    fn add(&mut self, context: &Context<'_>, table: &Arc<Table>) {
        if !self.tables.iter().any(|known| known.id == table.id) {
            self.tables.push(table.clone());
        }
        match &table.kind {
            TableKind::Sharded(sharding) => {
                if let Some(group) = context.catalog.groups.get(&sharding.group) {
                    self.shards.extend(group.placement.shards());
                }
            }
            TableKind::Broadcast => self.broadcast = true,
            TableKind::Single { shard } => {
                self.shards.insert(*shard);
            }
        }
    }
}

/// Plans a statement from its identifiers alone.
pub(crate) fn plan(context: &Context<'_>, error: &AnalysisError) -> Result<PlanForm, Refusal> {
    plan_for_candidates(context, candidates(context), error)
}

/// Plans a statement that uses only these base tables.
pub(super) fn plan_for_tables(
    context: &Context<'_>,
    tables: &[Arc<Table>],
    error: &AnalysisError,
) -> Result<PlanForm, Refusal> {
    let mut candidates = CandidateTables::default();
    tables.iter().for_each(|table| candidates.add(context, table));
    plan_for_candidates(context, candidates, error)
}

fn plan_for_candidates(
    context: &Context<'_>,
    candidates: CandidateTables,
    error: &AnalysisError,
) -> Result<PlanForm, Refusal> {
    let pieces = context.pieces;
    let refuse = || Err(context.refuse_not_understood(error));
    let verb = (0..pieces.len()).find(|&i| !pieces.is(i, TokenKind::LeftParen)).unwrap_or(0);
    let reads = pieces.is_any_word(verb, &["SELECT", "WITH", "VALUES", "TABLE", "DO"]);
    if !reads && !pieces.is_any_word(verb, &["INSERT", "REPLACE", "UPDATE", "DELETE"]) {
        return refuse();
    }
    if let Some((database, table)) = unknown_tables(context).first() {
        return Err(Refusal::unknown_table(database, table));
    }
    let words = 0..pieces.len();
    let assigns_variables = if reads {
        functions::leaves_values(pieces)
    } else {
        functions::assigns_variables(pieces)
            || super::session_call::hides_insert_id(pieces, context.catalog, context.view.database)
    };
    // Sequences cannot be used on replicas.
    let locks = sequence::is_changed(pieces)
        || words.clone().any(|i| crate::parse::locking_clause(pieces, i) > 0);
    let returning = words.clone().any(|i| pieces.is_word(i, "RETURNING"));
    // WITH may introduce an UPDATE or DELETE on some servers.
    let writes = !reads
        || (pieces.is_word(verb, "WITH")
            && words.clone().any(|i| pieces.is_any_word(i, &["UPDATE", "DELETE"]) && !locks));
    let traits = StatementTraits {
        writes,
        locks,
        opens_no_snapshot: false,
        returns_rows: (!writes && !pieces.is_word(verb, "DO") && !functions::has_into(pieces))
            || returning,
        assigns_variables,
        locks_names: named_lock::call(pieces).is_some(),
        ..StatementTraits::default()
    };
    let single_shard = context.catalog.shards.len() == 1;
    if candidates.view && !single_shard {
        match expand::references_by_words(pieces, context.view.database, context.catalog).as_deref()
        {
            Some([]) if !writes => {}
            Some([first, ..]) if !writes => {
                return Err(Refusal::of_view(&first.view.database, &first.view.name));
            }
            Some(_) | None => return refuse(),
        }
    }
    let kept = |table: &Arc<Table>| {
        context.is_indexed(Some(table)) || context.catalog.is_global_index(table.id)
    };
    if writes && candidates.tables.iter().any(kept) {
        return refuse();
    }
    if writes && (traits.locks_names || (candidates.broadcast && !single_shard)) {
        return refuse();
    }
    if !writes
        && (candidates.shards.len() > 1 || traits.locks_names || (locks && candidates.broadcast))
    {
        return Ok(PlanForm::Read(plan_full_fetch(context, candidates, traits, error)));
    }
    let mut shards = candidates.shards.iter();
    let target = match (shards.next(), shards.next()) {
        (None, _) => Target::Any,
        (Some(shard), None) => Target::Shard(*shard),
        (Some(_), Some(_)) => return refuse(),
    };
    if writes && functions::calls(pieces, 0..pieces.len(), &["LAST_INSERT_ID"]).is_some() {
        return refuse();
    }
    let insert_id = match pieces.is_any_word(verb, &["INSERT", "REPLACE"]) {
        true => InsertId::FromServer,
        false => InsertId::None,
    };
    let access = match writes || locks || context.has_guards() {
        true => AccessSetForm::of_tables(candidates.tables.iter().map(Arc::as_ref)),
        false => AccessSetForm::default(),
    };
    Ok(PlanForm::Fixed(FixedTargetForm { target, traits, insert_id, named_id: None, access }))
}

/// Plans a query by materializing every table that it might reference, in full.
fn plan_full_fetch(
    context: &Context<'_>,
    candidates: CandidateTables,
    traits: StatementTraits,
    error: &AnalysisError,
) -> ReadForm {
    let access = match traits.locks || context.has_guards() {
        true => AccessSetForm::of_tables(candidates.tables.iter().map(Arc::as_ref)),
        false => AccessSetForm::default(),
    };
    let mut route = Route::default();
    candidates.tables.iter().for_each(|table| route.add_whole(table));
    let refusal = context.refuse_not_understood(error);
    let compute = ComputeForm::of_names(context, candidates.tables, traits);
    let (scatter, nameless) = (Err(refusal), shape::unnamed(context.pieces));
    ReadForm {
        database: None,
        route,
        traits,
        scatter,
        compute: Some(Box::new(compute)),
        nameless,
        access,
        lookup: None,
        locator: None,
        is_indivisible: context.called().is_some(),
        offset: None,
    }
}

/// All tables that a statement might reference, and those that it might write through a view.
pub(crate) fn tables(context: &Context<'_>) -> Vec<Arc<Table>> {
    let mut candidates = candidates(context);
    if candidates.view {
        view_write::base_tables(context).iter().for_each(|table| candidates.add(context, table));
    }
    candidates.tables
}

/// Names in table positions that are not catalog tables, built-in tables or CTEs.
pub(crate) fn unknown_tables(context: &Context<'_>) -> Vec<(String, String)> {
    let pieces = context.pieces;
    let defines = |at: usize| {
        let has_columns = pieces.is(at + 1, TokenKind::LeftParen);
        let word = if has_columns { pieces.after_parenthesis(at + 1) } else { at + 1 };
        pieces.is_word(word, "AS") && pieces.is(word + 1, TokenKind::LeftParen)
    };
    let common_tables = table_refs::names_where(pieces, defines);
    let unknown = |place: &Range<usize>| {
        let (database, table) = table_refs::named(pieces, place, context.view.database)?;
        let is_known = find_table(context.catalog, &database, &table).is_some()
            || is_built_in(&database, &table)
            || (place.len() == 1 && common_tables.contains(&table.to_lowercase()));
        (!is_known).then_some((database, table))
    };
    table_refs::tables(pieces).iter().filter_map(unknown).collect()
}

/// The colocation groups of all tables that a statement might reference.
pub(crate) fn groups(context: &Context<'_>) -> Vec<GroupId> {
    tables(context).iter().filter_map(|table| Some(table.sharding()?.group)).collect()
}

/// Collects every identifier that matches a catalog table, whatever its actual role.
fn candidates(context: &Context<'_>) -> CandidateTables {
    let pieces = context.pieces;
    let mut candidates = CandidateTables::default();
    for index in 0..pieces.len() {
        let Some(name) = pieces.identifier(index) else { continue };
        if let Some(table) =
            context.view.database.and_then(|d| find_table(context.catalog, d, &name))
            && (table.column("next_not_cached_value").is_none() || names_object(pieces, index))
        {
            candidates.add(context, &table);
            candidates.view |= table.is_view() && !is_alias(pieces, index);
        }
        if index >= 2
            && pieces.is(index - 1, TokenKind::Dot)
            && let Some(database) = pieces.identifier(index - 2)
            && let Some(table) = find_table(context.catalog, &database, &name)
        {
            candidates.add(context, &table);
            candidates.view |= table.is_view();
        }
    }
    if let Some(called) = context.called() {
        called.tables.iter().for_each(|table| candidates.add(context, table));
        candidates.view &= !called.has_own_views;
    }
    candidates
}

/// Whether an identifier names a table, or the sequence of a call. A sequence cannot be copied to where
/// a statement runs, so a column must not be taken for one.
fn names_object(pieces: &Pieces<'_>, index: usize) -> bool {
    let calls = (0..index).filter_map(|at| sequence::SequenceCall::at(pieces, at));
    calls.map(|call| call.pieces).chain(table_refs::tables(pieces)).any(|it| it.contains(&index))
}

/// Whether an identifier defines an alias or qualifies a column, instead of naming a table.
fn is_alias(pieces: &Pieces<'_>, index: usize) -> bool {
    let given = |before| pieces.is_word(before, "AS") || pieces.is(before, TokenKind::RightParen);
    pieces.is(index + 1, TokenKind::Dot) || index.checked_sub(1).is_some_and(given)
}
