//! Determines the keys that one execution accesses, for load sampling.

use crate::{
    planner::insert::{bind::shard_key, ids::row_ids},
    route::{Route, Values},
    template::{BindInput, Form, Template},
};
use shardline_model::{
    id::GroupId,
    key::Key,
    sample::{SAMPLED_KEYS_MAX, SampledKeys},
};

impl Template {
    /// Whether the statement reads or writes rows.
    pub fn is_of_rows(&self) -> bool {
        match self.form() {
            Form::Fixed(_)
            | Form::Read(_)
            | Form::Insert(_)
            | Form::Modify(_)
            | Form::Rehearse(_)
            | Form::Load(_) => true,
            Form::Whole(..) => false,
        }
    }

    /// Returns the keys that an execution accesses, as far as they are known in advance. `input` is
    /// the one passed to [`Template::bind`].
    pub fn reached(&self, input: &BindInput<'_>) -> Vec<(GroupId, SampledKeys)> {
        let values = self.values(input);
        match self.form() {
            Form::Fixed(_) | Form::Rehearse(_) | Form::Load(_) | Form::Whole(..) => Vec::new(),
            Form::Read(read) => of_route(&read.route, input, &values),
            Form::Modify(modify) => of_route(&modify.route, input, &values),
            Form::Insert(insert) => {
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
