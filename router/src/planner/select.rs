//! SELECT: on one shard where that can be proven, else on several where the rows can be
//! merged, else refused.

use super::functions;
use crate::{
    bind::Facts,
    called::Called,
    conjunct::{ValueRef, piece_value},
    naming,
    parse::{Pieces, locking_clause},
    plan::{Refusal, Traits},
    planner::{
        Context,
        compute::ComputeForm,
        lookup::LookupForm,
        nested,
        scatter::{self, ScatterForm, item::Item},
        shape,
        strangers::Strangers,
        untold,
    },
    route::Route,
    template::Form,
    touch::{Change, Choice, Touching},
    word::Marks,
};
use sqlparser::ast::{Query, SelectItem, SetExpr, Statement};
use std::ops::Range;

/// A SELECT whose place depends on values.
#[derive(Debug)]
pub(crate) struct ReadForm {
    pub(crate) route: Route,
    pub(crate) traits: Traits,
    /// How it runs on several shards.
    pub(crate) scatter: Result<Box<ScatterForm>, Refusal>,
    /// How one server runs it with all of its rows; None while several shards can.
    pub(crate) compute: Option<Box<Result<ComputeForm, Refusal>>>,
    /// Select items without an alias, which keep their name when a call in them is replaced.
    pub(crate) nameless: Vec<Range<usize>>,
    pub(crate) touching: Touching,
    /// The global index by which it finds its rows, for the shards that it need not ask.
    pub(crate) lookup: Option<Box<LookupForm>>,
    /// The session's, where a derived table may be planned by itself.
    pub(crate) database: Option<Box<str>>,
    /// Where one server computes a part of it, that has to have all tables.
    pub(crate) is_indivisible: bool,
    /// The OFFSET of a plain SELECT.
    pub(crate) offset: Option<ValueRef>,
}

/// Plans a statement that reads.
pub(crate) fn plan(context: &Context<'_>) -> Result<Form, Refusal> {
    let (statement, facts) = match context.facts() {
        Ok(understood) => understood,
        Err(error) => return untold::plan(context, &error),
    };
    context.check_tables(&statement, &facts)?;
    let pieces = context.pieces;
    let mut all = 0..pieces.len();
    let marked = pieces.has_marked(Marks::SKIPPED);
    let called = facts.called.as_deref();
    let is_called = called.is_some();
    let locks = marked && all.any(|index| locking_clause(pieces, index) > 0);
    let traits = Traits {
        writes: false,
        // Replicas have no numbers to give.
        locks: locks || called.is_some_and(|called| !called.sequences.is_empty()),
        opens_no_snapshot: locks
            && facts.instances.len() == 1
            && functions::locks_all_it_reads(pieces, 1),
        returns_rows: !functions::has_into(pieces),
        assigns_variables: functions::leaves_values(pieces),
        locks_names: called.is_some_and(|called| called.locks_names),
        ..Traits::default()
    };
    let Statement::Query(query) = statement.as_ref() else {
        return untold::plan(
            context,
            &crate::parse::NotUnderstood { reason: "this kind of query is not analysed".into() },
        );
    };
    let shape = shape::of(pieces);
    let nameless = match facts.selects > 1 && functions::are_any(pieces) {
        true => naming::nameless(pieces, Some(&statement)),
        false => nameless(pieces, query, shape.as_ref()),
    };
    let offset = shape.as_ref().and_then(|shape| shape.limit.as_ref()?.offset);
    let offset = offset.and_then(|at| piece_value(pieces, at, false));
    let route = Route::of(&facts);
    // What it only reads is asked for while some transaction may be undecided.
    let touching = match locks || (!traits.locks && context.has_guards()) {
        true => chosen(context, &facts, query),
        false => Touching::default(),
    };
    // Where the shards answer the subqueries, the rest is planned as if there were none.
    let apart = facts.selects > 1
        && shape.as_ref().is_some_and(|shape| nested::are_answered_apart(&facts, pieces, shape));
    let (facts, otherwise) = match apart {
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
                || !refusal.is_of_shards() =>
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
        (Ok((items, strangers)), Some(shape)) => {
            let database = context.view.database.map(Box::from);
            Ok(Box::new(ScatterForm { shape, items, facts, database, strangers }))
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
    let database = context.view.database.filter(|_| scatter.is_err()).map(Box::from);
    Ok(Form::Read(ReadForm {
        route,
        traits,
        scatter,
        compute,
        nameless,
        touching,
        lookup,
        database,
        is_indivisible: is_called,
        offset,
    }))
}

/// The select items without an alias.
fn nameless(pieces: &Pieces<'_>, query: &Query, shape: Option<&shape::Shape>) -> Vec<Range<usize>> {
    match (shape, top_items(query)) {
        (Some(shape), Some(items)) if items.len() == shape.items.len() => {
            let pairs = shape.items.iter().zip(items);
            let unnamed = pairs.filter(|(_, item)| matches!(item, SelectItem::UnnamedExpr(_)));
            unnamed.map(|(range, _)| range.clone()).collect()
        }
        _ => shape::unnamed(pieces),
    }
}

/// What of the rows that it reads or locks is known by now: those of all its tables.
fn chosen(context: &Context<'_>, facts: &Facts, query: &Query) -> Touching {
    let condition = match query.body.as_ref() {
        SetExpr::Select(select) if facts.instances.len() == 1 => select.selection.as_ref(),
        _ => None,
    };
    Touching::of_choice(&Choice {
        facts,
        pieces: context.pieces,
        instances: (0..facts.instances.len()).collect(),
        condition: condition.filter(|_| facts.selects == 1),
        change: Change::Lock,
    })
}

/// The condition of a plain SELECT.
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
    facts: &Facts,
    shape: Option<&shape::Shape>,
    traits: Traits,
) -> Result<(Vec<Item>, Strangers), Refusal> {
    Called::on_several(facts.called.as_deref())?;
    if traits.assigns_variables {
        return Err(Refusal::not_supported(
            "user variables are assigned by a statement that needs several shards",
            "give the shard key a value in WHERE, so that one shard answers",
        ));
    }
    if facts.has_set_operation {
        return Err(Refusal::not_supported(
            "UNION, EXCEPT and INTERSECT over several shards are not supported yet",
            "send the SELECTs one by one, or give the shard key a value in each of them",
        ));
    }
    if facts.selects != 1 || query.with.is_some() {
        return Err(Refusal::not_supported(
            "subqueries and derived tables over several shards are not supported yet",
            "give the shard key a value at every level, or write a join on the shard key",
        ));
    }
    let (Some(shape), Some(items)) = (shape, top_items(query)) else {
        return Err(no_plain_select());
    };
    scatter::prepare(context, items, facts, shape)
}

fn no_plain_select() -> Refusal {
    Refusal::not_supported(
        "this form of SELECT over several shards is not supported yet",
        "write one plain SELECT without outer parentheses",
    )
}
