//! Determines the keys that one execution accesses, for load sampling.

use crate::{
    planner::insert::{bind::shard_key, ids::row_ids},
    route::{Route, Values},
    template::{BindInput, PlanForm, Template},
};
use shardline_model::{
    id::GroupId,
    key::Key,
    sample::{SAMPLED_KEYS_MAX, SampledKeys},
};

impl Template {
    /// Whether the statement reads or writes rows.
    pub fn accesses_rows(&self) -> bool {
        match self.form() {
            PlanForm::Fixed(_)
            | PlanForm::Read(_)
            | PlanForm::Insert(_)
            | PlanForm::Modify(_)
            | PlanForm::StagedWrite(_)
            | PlanForm::Load(_) => true,
            PlanForm::Constant(..) => false,
        }
    }

    /// Returns the keys that an execution accesses, as far as they are known in advance. `input` is
    /// the one passed to [`Template::bind`].
    pub fn reached(&self, input: &BindInput<'_>) -> Vec<(GroupId, SampledKeys)> {
        let values = self.values(input);
        match self.form() {
            PlanForm::Fixed(_)
            | PlanForm::StagedWrite(_)
            | PlanForm::Load(_)
            | PlanForm::Constant(..) => Vec::new(),
            PlanForm::Read(read) => of_route(&read.route, input, &values),
            PlanForm::Modify(modify) => of_route(&modify.route, input, &values),
            PlanForm::Insert(insert) => {
                let mut reached = of_route(&insert.others, input, &values);
                let Some(sharding) = insert.table.sharding() else { return reached };
                let ids = row_ids(insert, input, &values).unwrap_or_default();
                let rows = insert.rows.iter().enumerate().take(SAMPLED_KEYS_MAX);
                let keys: Option<Vec<Key>> = rows
                    .map(|(number, row)| shard_key(insert, row, &values, ids.get(number)).ok())
                    .collect();
                reached.extend(sampled(sharding.group, keys.as_deref(), input));
                reached
            }
        }
    }
}

fn of_route(
    route: &Route,
    input: &BindInput<'_>,
    values: &Values<'_>,
) -> Vec<(GroupId, SampledKeys)> {
    let tables = route.tables.iter();
    let reached = tables
        .filter_map(|table| sampled(table.group, table.pins.listed(values).as_deref(), input));
    reached.collect()
}

fn sampled(
    group: GroupId,
    keys: Option<&[Key]>,
    input: &BindInput<'_>,
) -> Option<(GroupId, SampledKeys)> {
    let found = input.catalog.groups.get(&group)?;
    Some((group, SampledKeys::of(keys, &found.placement, &found.key_types)))
}
