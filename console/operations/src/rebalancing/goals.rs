//! Turns a rebalance request into a goal for each colocation group, with measured sizes.

use super::{Rebalancing, key_arguments::key, measure::Exactness};
use crate::{PlanRequest, view::named};
use shardline_admin::error::OperationError;
use shardline_model::{
    catalog::{Catalog, ColocationGroup},
    id::{GroupId, ShardId},
    key::Key,
    placement::{Placement, SLOTS, Units, UnitsError},
};
use shardline_rebalancer::plan::{Goal, GroupSizes, Measure, PlanError, RebalancePlan};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

/// The list of goals, for error messages.
const GOALS: &str = "one of --all, --drain, --slots, --range, --value, --isolate, --split, --merge";

impl Rebalancing {
    /// Plans a rebalance from the current catalog and table sizes. Changes nothing.
    ///
    /// # Errors
    /// The request is invalid for this cluster, or a shard cannot be queried.
    pub async fn plan(&self, request: &PlanRequest) -> Result<RebalancePlan, OperationError> {
        let catalog = self.control.catalog();
        if let Ok(group) = one_group(&catalog, request) {
            self.fetch_weights(&catalog, group, request).await?;
        }
        let wanted = goals_by_group(&catalog, request)?;
        let by_load = request.by == Some(Measure::Load);
        let (samples, missing) = match by_load || request.simulate {
            true => self.statistics.samples().await?,
            false => (Vec::new(), Vec::new()),
        };
        let mut plan = RebalancePlan::new(&catalog, describe_request(request));
        let mut has_ranges = false;
        let (mut busy, mut servers) = (BTreeSet::new(), BTreeMap::new());
        // A goal that names keys is only weighed, which fine pieces do best.
        let is_general = request.all || request.drain.is_some();
        for (id, goal) in wanted {
            let Some(group) = catalog.groups.get(&id) else { continue };
            // Report any job that is already moving this group's data.
            if let Some(one) = catalog.move_of_group(id) {
                busy.insert(one.job);
            }
            let mut sizes = self
                .measure(
                    &catalog,
                    group,
                    (exactness(&goal), request.allow_split || !is_general),
                    &mut servers,
                )
                .await?;
            if by_load {
                sizes.add_load(&samples);
                known_load(&sizes)?;
            }
            has_ranges |= !matches!(group.placement, Placement::Hash(_));
            plan.add_group(&catalog, sizes, &goal, request.max_mbps)
                .map_err(|error| refused(&error))?;
        }
        if request.all && !request.allow_split && has_ranges {
            plan.notes.push(
                "declared ranges move whole; --allow-split balances them more evenly".to_owned(),
            );
        }
        for job in busy {
            plan.notes.push(format!(
                "job {} is already moving these tables; overlapping moves cannot start \
                 before it has ended",
                job.0
            ));
        }
        if request.simulate {
            let forecast = plan.forecast(&catalog, &samples);
            plan.forecast = Some(forecast.map_err(|error| refused(&error))?);
        }
        plan.notes.extend(missing);
        Ok(plan)
    }
}

/// Fails if no load was sampled for any key of the group.
fn known_load(sizes: &GroupSizes) -> Result<(), OperationError> {
    match sizes.pieces.iter().any(|piece| piece.weight.load > 0) {
        true => Ok(()),
        false => Err(OperationError::precondition(
            "no_load",
            format!("no recent statement used a shard key of {}", sizes.tables.join(", ")),
        )
        .hint("balance by slots, rows or bytes, or select active tables: --table database.table")),
    }
}

fn exactness(goal: &Goal) -> Exactness {
    match goal {
        Goal::Balance { by: Measure::Rows | Measure::Bytes | Measure::Load, .. } => {
            Exactness::Count
        }
        Goal::Balance { by: Measure::Slots, .. }
        | Goal::Drain { .. }
        | Goal::Move { .. }
        | Goal::Isolate { .. }
        | Goal::Split { .. }
        | Goal::Merge { .. } => Exactness::Estimate,
    }
}

fn refused(error: &PlanError) -> OperationError {
    OperationError::precondition("plan", error.to_string())
}

/// Returns the goal for each colocation group that the request covers.
pub(super) fn goals_by_group(
    catalog: &Catalog,
    request: &PlanRequest,
) -> Result<BTreeMap<GroupId, Goal>, OperationError> {
    let single = [
        request.slots.is_some(),
        request.range.is_some(),
        !request.values.is_empty(),
        request.isolate.is_some(),
        request.split.is_some(),
        request.merge.is_some(),
    ];
    let goals = single.iter().filter(|given| **given).count();
    let all = usize::from(request.all) + usize::from(request.drain.is_some());
    if goals + all != 1 {
        return Err(OperationError::usage(format!("specify exactly {GOALS}")));
    }
    if goals == 1 {
        let group = one_group(catalog, request)?;
        return Ok(BTreeMap::from([(group.id, named_goal(catalog, request, group)?)]));
    }
    let goal = match &request.drain {
        Some(name) => {
            let shard = named(catalog, name)?.id;
            let mut onto = receivers(catalog, request)?;
            onto.remove(&shard);
            Goal::Drain { shard, onto }
        }
        None => {
            Goal::Balance { onto: receivers(catalog, request)?, by: request.by.unwrap_or_default() }
        }
    };
    Ok(groups(catalog, request)?.into_iter().map(|id| (id, goal.clone())).collect())
}

/// Returns the shards that may own data after the rebalance.
fn receivers(
    catalog: &Catalog,
    request: &PlanRequest,
) -> Result<BTreeSet<ShardId>, OperationError> {
    if request.to.is_empty() {
        return Ok(catalog.open_shards().into_iter().collect());
    }
    request.to.iter().map(|name| Ok(named(catalog, name)?.id)).collect()
}

/// Returns the groups of the requested tables, or all groups if none is named.
fn groups(catalog: &Catalog, request: &PlanRequest) -> Result<BTreeSet<GroupId>, OperationError> {
    if request.tables.is_empty() {
        return Ok(catalog.groups.keys().copied().collect());
    }
    request.tables.iter().map(|name| Ok(group_of(catalog, name)?.id)).collect()
}

fn group_of<'a>(catalog: &'a Catalog, name: &str) -> Result<&'a ColocationGroup, OperationError> {
    let table = name.split_once('.').and_then(|(database, table)| catalog.table(database, table));
    let table = table.ok_or_else(|| {
        OperationError::not_found("table", name).hint("use the form database.table")
    })?;
    let group = table.group(catalog).map(AsRef::as_ref);
    group.ok_or_else(|| {
        OperationError::precondition("not_sharded", format!("table {name} is not sharded"))
    })
}

fn one_group<'a>(
    catalog: &'a Catalog,
    request: &PlanRequest,
) -> Result<&'a ColocationGroup, OperationError> {
    match request.tables.as_slice() {
        [name] => group_of(catalog, name),
        _ => Err(OperationError::usage(
            "this goal requires exactly one table: --table database.table",
        )),
    }
}

/// Builds a goal that names specific keys or slots.
fn named_goal(
    catalog: &Catalog,
    request: &PlanRequest,
    group: &ColocationGroup,
) -> Result<Goal, OperationError> {
    let types = &group.key_types;
    if let Some(at) = &request.merge {
        return Ok(Goal::Merge { at: key(types, at)? });
    }
    let to = match request.to.as_slice() {
        [name] => named(catalog, name)?.id,
        _ => return Err(OperationError::usage("specify exactly one target shard: --to SHARD")),
    };
    if let Some(text) = &request.isolate {
        return Ok(Goal::Isolate { key: key(types, text)?, to });
    }
    if let Some(at) = &request.split {
        return Ok(Goal::Split { at: key(types, at)?, to });
    }
    let units = match (&request.slots, &request.range) {
        (Some(text), _) => Units::Slots(runs(text)?),
        (None, Some(text)) => {
            let (start, end) = text.split_once("..").ok_or_else(|| {
                OperationError::usage("specify the range as FIRST..END, where END is exclusive")
            })?;
            let bound = |text: &str| match text.trim() {
                "" => Ok(None),
                text => key(types, text).map(Some),
            };
            Units::Interval { start: bound(start)?, end: bound(end)? }
        }
        (None, None) => {
            let keys: Result<BTreeSet<Key>, _> =
                request.values.iter().map(|text| key(types, text)).collect();
            Units::Values(keys?.into_iter().collect())
        }
    };
    let function = match &group.placement {
        Placement::Hash(_) => "hash",
        Placement::Range(_) => "range",
        Placement::List(_) => "list",
    };
    units.check(&group.placement, types).map_err(|error| match error {
        UnitsError::OtherFunction => {
            OperationError::usage(format!("the table is sharded by {function}"))
                .hint("use --slots for hash, --range for range and --value for list sharding")
        }
        error => OperationError::usage(error.to_string()),
    })?;
    Ok(Goal::Move { units, to })
}

/// Parses slot ranges, such as `0-99,200`.
fn runs(text: &str) -> Result<Vec<Range<u16>>, OperationError> {
    let wrong =
        || OperationError::usage(format!("invalid slots {text:?}; use 0-99,200 (below {SLOTS})"));
    let mut slots = BTreeSet::new();
    for part in text.split(',') {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let first: u16 = first.trim().parse().map_err(|_| wrong())?;
        let last: u16 = last.trim().parse().map_err(|_| wrong())?;
        if first > last || last >= SLOTS {
            return Err(wrong());
        }
        slots.extend(first..=last);
    }
    let mut runs: Vec<Range<u16>> = Vec::new();
    for slot in slots {
        match runs.last_mut() {
            Some(run) if run.end == slot => run.end += 1,
            Some(_) | None => runs.push(slot..slot + 1),
        }
    }
    Ok(runs)
}

/// Describes the request in one line.
fn describe_request(request: &PlanRequest) -> String {
    let to = request.to.join(", ");
    let what = if let Some(shard) = &request.drain {
        format!("drain {shard}")
    } else if let Some(slots) = &request.slots {
        format!("move slots {slots} to {to}")
    } else if let Some(range) = &request.range {
        format!("move keys {range} to {to}")
    } else if !request.values.is_empty() {
        format!("move values {} to {to}", request.values.join(", "))
    } else if let Some(key) = &request.isolate {
        format!("isolate {key} on {to}")
    } else if let Some(key) = &request.split {
        format!("split at {key} and move the upper part to {to}")
    } else if let Some(key) = &request.merge {
        format!("merge the range containing {key} with the one below")
    } else {
        let by = match request.by.unwrap_or_default() {
            Measure::Slots => "",
            Measure::Rows => " by rows",
            Measure::Bytes => " by bytes",
            Measure::Load => " by load",
        };
        let onto = if to.is_empty() { "all shards".to_owned() } else { to };
        format!("balance across {onto}{by}")
    };
    match request.tables.as_slice() {
        [] => what,
        tables => format!("{what}: {}", tables.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_as_people_write_them() {
        assert_eq!(runs("0-2, 7,3").expect("good"), [0..4, 7..8]);
        for wrong in ["", "5-3", "16384", "a", "-"] {
            assert!(runs(wrong).is_err(), "{wrong}");
        }
    }
}
