//! Plans the changes to the rotation rules.

use super::{
    DesiredState,
    confirmations::{Confirmations, Retention},
    full_name,
    tables::follows_rule,
};
use crate::{
    rotation::{RotationSpec, Rotations},
    step::{Step, StepAction, StepKind},
};
use shardline_model::catalog::{Catalog, Table, TableRule};
use std::collections::{BTreeSet, HashMap};

const DELETES_ROWS: &str = "irreversible: rows older than drop_after are deleted";

/// Returns all desired rotation rules. A table's entry in the file replaces its earlier one.
pub fn rotations(catalog: &Catalog, wish: &DesiredState<'_>) -> Rotations {
    let (databases, mut rules) = (&wish.file.databases, Rotations::of(catalog));
    rules.0.retain(|(database, table), _| {
        let is_listed =
            databases.get(database).is_some_and(|it| it.value.tables.contains_key(table));
        !is_listed && !wish.prunes(databases.is_empty())
    });
    rules.0.extend(Rotations::of_file(wish.file).0);
    rules
}

/// Returns the tables that have a rule. One that is sharded differently from its entry has none, so
/// that no row expires by another column than the declared one.
pub fn rotated_tables<'a>(
    rules: &'a Rotations,
    catalog: &'a Catalog,
) -> impl Iterator<Item = (&'a Table, &'a RotationSpec)> {
    catalog.tables().filter(|_| !rules.0.is_empty()).filter_map(|table| {
        let entry = catalog.rule_for(&table.database, &table.name)?;
        let rule = rules.get(&entry.database, &entry.table)?;
        follows_rule(catalog, table, entry).then_some((table.as_ref(), rule))
    })
}

/// Adds a step for each changed rule. `steps` must already have those for the shards.
pub(super) fn plan(
    catalog: &Catalog,
    wish: &DesiredState<'_>,
    entries: &[TableRule],
    steps: &mut Vec<Step>,
) -> Result<(), String> {
    let (now, then) = (Rotations::of(catalog), rotations(catalog, wish));
    let planned = Catalog { rules: entries.to_vec(), ..catalog.clone() };
    for key in now.0.keys().chain(then.0.keys()).collect::<BTreeSet<_>>() {
        let (before, after) = (now.0.get(key), then.0.get(key));
        if before == after {
            continue;
        }
        let name = format!("{} rotation", full_name(&key.0, &key.1));
        // A saved version was valid once, and must stay comparable with the catalog.
        if let Some(rule) = after.filter(|_| !wish.whole) {
            check(&planned, key, rule, steps).map_err(|why| format!("invalid {name}: {why}"))?;
        }
        let [old, new] = [before, after].map(|rule| rule.map(ToString::to_string));
        let step = Step::new(StepKind::Rule, name, old, new);
        let [old, new] = [before, after].map(|rule| rule.and_then(Retention::of));
        let deletes_more = new.is_some_and(|new| !old.is_some_and(|old| old.allows(new)));
        steps.push(if deletes_more { step.destroying(DELETES_ROWS) } else { step });
    }

    let confirmed = Confirmations::of(catalog);
    let earlier: HashMap<_, _> = rotated_tables(&now, catalog)
        .filter(|(table, rule)| confirmed.covers(table, rule))
        .map(|(table, rule)| (table.id, rule))
        .collect();
    for (table, rule) in rotated_tables(&then, &planned) {
        let before = earlier.get(&table.id).copied();
        if !confirmed.covers(table, rule) {
            let name = format!("{} rotation", full_name(&table.database, &table.name));
            steps.retain(|it| it.name != name);
            let step = Step::new(
                StepKind::Rule,
                name,
                before.map(ToString::to_string),
                Some(rule.to_string()),
            );
            steps.push(step.destroying(DELETES_ROWS));
        }
    }
    Ok(())
}

fn check(
    catalog: &Catalog,
    key: &(String, String),
    rule: &RotationSpec,
    steps: &[Step],
) -> Result<(), String> {
    for name in rule.shards.iter().chain(&rule.archive_on) {
        let adds =
            |it: &Step| (it.kind, it.sign, &it.name) == (StepKind::Shard, StepAction::Add, name);
        if catalog.shard_named(name).is_none() && !steps.iter().any(adds) {
            return Err(format!("shard {name} does not exist"));
        }
    }
    for (table, rule) in rotated_tables(&Rotations([(key.clone(), rule.clone())].into()), catalog) {
        rule.group_of(catalog, table).map_err(|why| format!("table {}: {why}", table.name))?;
    }
    Ok(())
}
