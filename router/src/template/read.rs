//! Binds a SELECT to one execution's values, producing a single-shard, scatter or compute plan.

use super::{BindError, BindInput, Editor, PlanForm, Template, parts};
use crate::{
    plan::{Compute, InsertId, Plan, Refusal, Scatter, ShardSql, Target},
    planner::{
        self, compute::ComputeForm, derived, functions, grouped, into, row_choice::LimitedForm,
        scatter::build, select::ReadForm, union,
    },
    route::{Destination, Values},
};
use shardline_model::{id::ShardId, key::Literal};
use std::collections::BTreeSet;

impl Template {
    /// Builds an equivalent compute plan to cross-check a scatter's result. None if two executions
    /// may legitimately differ.
    pub fn again(&self, input: &BindInput<'_>, scatter: &Scatter) -> Option<Compute> {
        let PlanForm::Read(form) = self.form() else { return None };
        let (values, editor) = (self.values(input), Editor { template: self, input });
        let pieces = editor.pieces().ok()?;
        // How a server rounds sums of quotients depends on its query plan.
        let sums_quotients = functions::calls(&pieces, 0..pieces.len(), &["SUM", "AVG"]).is_some()
            && (0..pieces.len()).any(|at| pieces.text(at) == b"/");
        let steady = !sums_quotients
            && scatter.merge.limit.is_none()
            && !scatter.merge.depends_on_order()
            && scatter.merge.offset == 0
            && !form.is_indivisible
            && !form.traits.locks
            && !form.traits.assigns_variables
            && functions::volatile(&pieces).is_none()
            && functions::calls(&pieces, 0..pieces.len(), functions::NONDETERMINISTIC).is_none();
        let again;
        let compute = match (&form.compute, &form.scatter) {
            _ if !steady => return None,
            (Some(compute), _) => &**compute,
            (None, Ok(scatter)) => {
                again = ComputeForm::of_scatter(&pieces, input.catalog, scatter, form.traits);
                &again
            }
            (None, Err(_)) => return None,
        };
        let limit = input.session.select_limit;
        let compute = compute.as_ref().ok()?;
        match planner::compute::bind(compute, &values, input.catalog, limit, &editor) {
            Ok(Plan::Compute(mut compute)) if input.params.is_some() => {
                // It is sent as a plain query, so substitute the parameters.
                let is_plain =
                    compute.statement.sql == ShardSql::Unchanged && compute.apart.is_none();
                let sql = editor.splicer(&pieces, Vec::new(), true).text(0..pieces.len());
                compute.statement.sql = ShardSql::Edited { sql, keeps_parameters: false };
                is_plain.then_some(*compute)
            }
            Ok(Plan::Compute(compute)) => Some(*compute),
            Ok(_) | Err(_) => None,
        }
    }

    /// Binds a read with OFFSET, which the proxy must record when a server applies it.
    pub(super) fn bind_page(
        &self,
        form: &ReadForm,
        input: &BindInput<'_>,
        values: Values<'_>,
        editor: &Editor<'_>,
    ) -> Result<Plan, BindError> {
        let offset = match form.offset.and_then(|offset| values.get(offset)) {
            Some(Literal::Integer(rows)) => u32::try_from(rows).unwrap_or(u32::MAX),
            _ => 0,
        };
        let mut plan = self.bind_read(form, input, values, editor)?;
        match &mut plan {
            Plan::Single(single) => single.traits.offset = offset,
            Plan::Compute(compute) => compute.statement.traits.offset = offset,
            _ => {}
        }
        Ok(plan)
    }

    pub(super) fn bind_read(
        &self,
        form: &ReadForm,
        input: &BindInput<'_>,
        values: Values<'_>,
        editor: &Editor<'_>,
    ) -> Result<Plan, BindError> {
        let shards = match form.route.destination(&values, input.catalog) {
            // The connection that holds the session's named locks is outside its transaction.
            _ if form.traits.locks_names => BTreeSet::new(),
            Destination::One(shard) => {
                return editor.plan_single(Target::Shard(shard), form.traits, InsertId::None);
            }
            Destination::Anywhere if form.traits.locks && form.route.broadcast => {
                // Every session must lock the same copy: that of the first shard.
                let first = input.catalog.shards.keys().next().copied();
                let target = first.map_or(Target::Any, Target::Shard);
                return editor.plan_single(target, form.traits, InsertId::None);
            }
            Destination::Anywhere => {
                return editor.plan_single(Target::Any, form.traits, InsertId::None);
            }
            Destination::Several(shards) => shards,
            Destination::DifferentShards => BTreeSet::new(),
        };
        let refusal = match self.bind_scatter(form, input, values, editor, shards) {
            Err(BindError::Refused(refusal)) if refusal.is_sharding_limit() => refusal,
            bound => return bound,
        };
        let computed = |compute| Plan::Compute(Box::new(compute));
        let in_parts = match &form.scatter {
            _ if form.is_indivisible => None,
            Ok(scatter) => grouped::bind(scatter, form.traits, editor).map(computed),
            Err(_) => derived::bind(form, input, editor)
                .or_else(|| into::bind(form, editor))
                .map(computed)
                .or_else(|| union::bind(form, editor)),
        };
        if let Some(plan) = in_parts {
            return Ok(plan);
        }
        let limit = input.session.select_limit;
        let again;
        let compute = match (&form.compute, &form.scatter) {
            (Some(compute), _) => &**compute,
            (None, Ok(scatter)) => {
                let pieces = editor.pieces().map_err(BindError::Refused)?;
                again = ComputeForm::of_scatter(&pieces, input.catalog, scatter, form.traits);
                &again
            }
            (None, Err(_)) => return Err(BindError::Refused(refusal)),
        };
        let compute = compute.as_ref().map_err(|refusal| BindError::Refused(refusal.clone()))?;
        let mut plan = planner::compute::bind(compute, &values, input.catalog, limit, editor)?;
        if let Plan::Compute(compute) = &mut plan {
            compute.reason = refusal.reason;
        }
        Ok(plan)
    }

    fn bind_scatter(
        &self,
        form: &ReadForm,
        input: &BindInput<'_>,
        values: Values<'_>,
        editor: &Editor<'_>,
        shards: BTreeSet<ShardId>,
    ) -> Result<Plan, BindError> {
        let scatter =
            form.scatter.as_ref().map_err(|refusal| BindError::Refused(refusal.clone()))?;
        if shards.is_empty() {
            return Err(BindError::Refused(Refusal::not_supported(
                "the statement's tables are on different shards",
                "declare the smaller tables BROADCAST, or query the tables separately",
            )));
        }
        let pieces = editor.pieces().map_err(BindError::Refused)?;
        let splicer = editor.splicer(&pieces, Vec::new(), true);
        let built = build::build(scatter, &pieces, values, splicer, input.session.select_limit)
            .map_err(BindError::Refused)?;
        if input.session.falls_back {
            return Err(BindError::Refused(Refusal::not_supported(
                "cannot merge the results from the shards",
                "narrow the query with a WHERE clause",
            )));
        }
        let names: Vec<&str> = scatter
            .facts
            .instances
            .iter()
            .filter(|i| i.sharding().is_some())
            .map(|instance| instance.name.as_str())
            .collect();
        let unowned_filter = scatter.unowned_filter.reason(shards.iter().copied());
        let prepared = unowned_filter.is_empty().then(|| built.prepared(&scatter.shape)).flatten();
        // The facts omit subqueries that are pushed down.
        let is_alone =
            || form.traits.locks && (1..pieces.len()).all(|at| !pieces.is_word(at, "SELECT"));
        let limited = (built.merge.limit.is_some() && is_alone())
            .then(|| LimitedForm::of_read(&pieces, scatter));
        Ok(Plan::Scatter(Scatter {
            choice: limited.flatten().and_then(|it| it.bind(input, &values, &built.splicer)),
            locator: form.locator.as_ref().and_then(|locator| locator.bind(&values)),
            prepared: prepared.map(Box::new),
            parts: parts(shards, &scatter.unowned_filter, |edits| built.text(edits)),
            merge: built.merge,
            traits: form.traits,
            reason: format!("rows of {} are on several shards{unowned_filter}", names.join(", ")),
        }))
    }
}
