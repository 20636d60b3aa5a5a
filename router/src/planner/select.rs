//! Plans SELECT: on one shard if that is provably enough, otherwise as a scatter if the rows can be
//! merged, otherwise as a compute plan.

use super::{
    document_subquery, functions, ownership_filter::OwnershipFilter, subquery_pushdown, unparsed,
};
use crate::{
    access_set::{AccessSetForm, Change, RowSelection},
    bind::BoundStatement,
    call_dependencies::CallDependencies,
    conjunct::{ValueRef, piece_value},
    naming,
    parse::{Pieces, locking_clause},
    plan::{Refusal, StatementTraits},
    planner::{
        Context,
        compute::ComputeForm,
        lookup::LookupForm,
        row_locator::LocatorForm,
        scatter::{self, ScatterForm, item::Item},
        shape,
    },
    route::Route,
    template::PlanForm,
    word::WordFlags,
};
use sqlparser::ast::{Query, SelectItem, SetExpr, Statement};
use std::ops::Range;

/// Template of a SELECT whose routing depends on values.
#[derive(Debug)]
pub(crate) struct ReadForm {
    pub(crate) route: Route,
    pub(crate) traits: StatementTraits,
    /// The scatter form, or the reason why there is none.
    pub(crate) scatter: Result<Box<ScatterForm>, Refusal>,
    /// The compute fallback; `None` if it is built only when the scatter fails.
    pub(crate) compute: Option<Box<Result<ComputeForm, Refusal>>>,
    /// Select items without an alias, which keep their name when a call in them is replaced.
    pub(crate) nameless: Vec<Range<usize>>,
    pub(crate) access: AccessSetForm,
    /// The global index lookup that narrows down the shards to query.
    pub(crate) lookup: Option<Box<LookupForm>>,
    /// The step that finds the shards of a locking read by unique key.
    pub(crate) locator: Option<Box<LocatorForm>>,
    /// The session's database, for planning a derived table separately.
    pub(crate) database: Option<Box<str>>,
    /// Whether a compute plan must materialize all tables rather than split the query.
    pub(crate) is_indivisible: bool,
    /// The OFFSET of a plain SELECT.
    pub(crate) offset: Option<ValueRef>,
}

/// Plans a read statement.
pub(crate) fn plan(context: &Context<'_>) -> Result<PlanForm, Refusal> {
    let (statement, facts) = match context.facts() {
        Ok(understood) => understood,
        Err(error) => return unparsed::plan(context, &error),
    };
    context.check_tables(&statement, &facts)?;
    let pieces = context.pieces;
    let mut all = 0..pieces.len();
    let marked = pieces.has_marked(WordFlags::SKIPPED);
    let called = facts.called.as_deref();
    let is_called = called.is_some();
    let locks = marked && all.any(|index| locking_clause(pieces, index) > 0);
    let uses_sequences = called.is_some_and(|called| !called.sequences.is_empty());
    let reads_tables =
        !facts.instances.is_empty() || called.is_some_and(|it| !it.tables.is_empty());
    let traits = StatementTraits {
        writes: false,
        // Sequences cannot be used on replicas.
        locks: locks || uses_sequences,
        locks_only_sequences: uses_sequences && reads_tables && !locks,
        changes_sequence: uses_sequences,
        opens_no_snapshot: locks
            && facts.instances.len() == 1
            && functions::locks_all_it_reads(pieces, 1),
        returns_rows: !functions::has_into(pieces),
        assigns_variables: functions::leaves_values(pieces)
            || called.is_some_and(|it| it.uses.system_variables().next().is_some()),
        locks_names: called.is_some_and(|called| called.locks_names),
        ..StatementTraits::default()
    };
    let Statement::Query(query) = statement.as_ref() else {
        return unparsed::plan(
            context,
            &crate::parse::AnalysisError { reason: "this kind of query is not analyzed".into() },
        );
    };
    let shape = shape::of(pieces);
    let nameless = match facts.selects > 1 && functions::has_special_words(pieces) {
        true => naming::unaliased_items(pieces, Some(&statement)),
        false => nameless(pieces, query, shape.as_ref()),
    };
    let offset = shape.as_ref().and_then(|shape| shape.limit.as_ref()?.offset);
    let offset = offset.and_then(|at| piece_value(pieces, at, false));
    let route = Route::of(&facts);
    // A plain read needs its read set whenever a transaction may be in doubt.
    let access =
        match locks || ((!traits.locks || traits.locks_only_sequences) && context.has_guards()) {
            true => lock_set(context, &facts, query),
            false => AccessSetForm::default(),
        };
    // If the subqueries are pushed down, plan the rest as if there were none.
    let apart = facts.selects > 1
        && shape
            .as_ref()
            .is_some_and(|shape| subquery_pushdown::can_push_down(&facts, pieces, shape));
    let reads_documents = facts.selects > 1
        && shape.as_ref().is_some_and(|shape| document_subquery::are_all(pieces, shape));
    let (facts, otherwise) = match apart || reads_documents {
        true => {
            let form = ComputeForm::of_query(pieces, context.catalog, &statement, &facts, traits);
            (facts.without_subqueries(), Some(Box::new(form)))
        }
        false => (facts, None),
    };
    let scatter = scatter_form(context, query, &facts, shape.as_ref(), traits);
    let compute = match &scatter {
        _ if otherwise.is_some() => otherwise,
        Ok(_) => None,
        Err(refusal)
            if (context.catalog.shards.len() == 1 && !traits.locks_names)
                || !refusal.is_sharding_limit() =>
        {
            Some(Box::new(Err(refusal.clone())))
        }
        Err(_) => {
            let catalog = context.catalog;
            let form = ComputeForm::of_query(pieces, catalog, &statement, &facts, traits);
            Some(Box::new(form))
        }
    };
    let scatter = match (scatter, shape) {
        (Ok((items, unowned_filter)), Some(shape)) => {
            let database = context.view.database.map(Box::from);
            Ok(Box::new(ScatterForm { shape, items, facts, database, unowned_filter }))
        }
        (Ok(_), None) => Err(no_plain_select()),
        (Err(refusal), _) => Err(refusal),
    };
    let lookup = match scatter.as_ref() {
        Ok(form) if !apart && !form.facts.reads_past => {
            LookupForm::of(context.catalog, &form.facts, pieces, condition(query))
        }
        Ok(_) | Err(_) => None,
    };
    let locator = scatter.as_ref().ok().filter(|_| locks && !apart);
    let locator = locator
        .and_then(|form| LocatorForm::of(context.catalog, &form.facts, pieces, condition(query)));
    let database = context.view.database.filter(|_| scatter.is_err()).map(Box::from);
    Ok(PlanForm::Read(ReadForm {
        route,
        traits,
        scatter,
        compute,
        nameless,
        access,
        lookup,
        locator,
        database,
        is_indivisible: is_called,
        offset,
    }))
}

fn nameless(
    pieces: &Pieces<'_>,
    query: &Query,
    shape: Option<&shape::SelectShape>,
) -> Vec<Range<usize>> {
    match (shape, top_items(query)) {
        (Some(shape), Some(items)) if items.len() == shape.items.len() => {
            let pairs = shape.items.iter().zip(items);
            let unnamed = pairs.filter(|(_, item)| matches!(item, SelectItem::UnnamedExpr(_)));
            unnamed.map(|(range, _)| range.clone()).collect()
        }
        _ => shape::unnamed(pieces),
    }
}

/// The rows that the query reads or locks in all its tables, as far as known at plan time.
fn lock_set(context: &Context<'_>, facts: &BoundStatement, query: &Query) -> AccessSetForm {
    let condition = match query.body.as_ref() {
        SetExpr::Select(select) if facts.instances.len() == 1 => select.selection.as_ref(),
        _ => None,
    };
    AccessSetForm::of_choice(&RowSelection {
        catalog: context.catalog,
        facts,
        pieces: context.pieces,
        instances: (0..facts.instances.len()).collect(),
        condition: condition.filter(|_| facts.selects == 1),
        change: Change::Lock,
    })
}

/// The WHERE condition of a plain SELECT.
fn condition(query: &Query) -> Option<&sqlparser::ast::Expr> {
    match query.body.as_ref() {
        SetExpr::Select(select) => select.selection.as_ref(),
        _ => None,
    }
}

fn top_items(query: &Query) -> Option<&[SelectItem]> {
    match query.body.as_ref() {
        SetExpr::Select(select) => Some(&select.projection),
        _ => None,
    }
}

fn scatter_form(
    context: &Context<'_>,
    query: &Query,
    facts: &BoundStatement,
    shape: Option<&shape::SelectShape>,
    traits: StatementTraits,
) -> Result<(Vec<Item>, OwnershipFilter), Refusal> {
    CallDependencies::check_multi_shard(facts.called.as_deref())?;
    if traits.assigns_variables {
        return Err(Refusal::not_supported(
            "a cross-shard statement assigns user variables",
            "add a shard key value to the WHERE clause",
        ));
    }
    if facts.has_set_operation {
        return Err(Refusal::not_supported(
            "the query has a cross-shard UNION, EXCEPT or INTERSECT",
            "run the SELECTs separately, or specify a shard key value in each",
        ));
    }
    if facts.selects != 1 || query.with.is_some() {
        return Err(Refusal::not_supported(
            "the query has a cross-shard subquery or derived table",
            "specify a shard key value at every level, or join on the shard key",
        ));
    }
    let (Some(shape), Some(items)) = (shape, top_items(query)) else {
        return Err(no_plain_select());
    };
    scatter::prepare(context, items, facts, shape)
}

fn no_plain_select() -> Refusal {
    Refusal::not_supported(
        "the cross-shard query is not one plain SELECT",
        "write one plain SELECT without outer parentheses",
    )
}
