//! Plans changes to shards and their servers. Adding a shard copies the schema and broadcast
//! tables; moving rows onto a new shard or off a surplus one requires an explicit request.

use super::DesiredState;
use crate::{
    ShardsSpec,
    file::ShardSpec,
    notation::address,
    seed::server_address,
    step::{ApplyMode, Step, StepKind},
};
use shardline_model::{
    catalog::{Catalog, Shard},
    change::Change,
};
use std::collections::BTreeMap;

/// Reversibility note for steps that run as a job.
const BY_JOB: &str = "reversible until the job is finished: shardline rebalance rollback";

pub(super) fn plan(
    catalog: &Catalog,
    wish: &DesiredState<'_>,
    steps: &mut Vec<Step>,
) -> Result<(), String> {
    let added = match wish.file.shards.as_ref().map(|shards| &shards.value) {
        None => return Ok(()),
        Some(ShardsSpec::Local(count)) => plan_local_shards(catalog, *count, wish.local, steps),
        Some(ShardsSpec::Servers(wanted)) => plan_named_shards(catalog, wanted, wish, steps)?,
    };
    for (name, wanted) in wish.file.local.replicas_of.iter().filter(|_| wish.local) {
        let has = catalog.shard_named(name).map(|shard| shard.replicas.len());
        let is_added = steps.iter().any(|step| step.kind == StepKind::Shard && step.name == *name);
        let has = has
            .or(is_added.then_some(0))
            .ok_or(format!("local.replicas_of names the unknown shard {name}"))?;
        for number in has + 1..=usize::from(*wanted) {
            let step = Step::new(
                StepKind::Replica,
                format!("{name} #{number}"),
                None,
                Some("a server on this machine".to_owned()),
            );
            steps.push(Step {
                reversible: "reversible with shardline shard remove-replica".to_owned(),
                ..step
            });
        }
    }
    if added > 0 && !catalog.groups.is_empty() {
        let (before, after) = (catalog.data_shard_count(), catalog.data_shard_count() + added);
        let shards = |count: usize| Some(format!("on {count} shards"));
        let step = Step::new(StepKind::Data, "all", shards(before), shards(after));
        steps.push(step.by(ApplyMode::Move, "shardline rebalance start --all", BY_JOB));
    }
    Ok(())
}

/// Plans for a given count of local shards. Returns the number of shards added.
fn plan_local_shards(catalog: &Catalog, count: u32, local: bool, steps: &mut Vec<Step>) -> usize {
    let (has, wanted) = (catalog.data_shard_count(), count as usize);
    let free = (1..).map(|number| format!("s{number}"));
    let free = free.filter(|name| catalog.shard_named(name).is_none());
    for name in free.take(wanted.saturating_sub(has)) {
        let step =
            Step::new(StepKind::Shard, &name, None, Some("a server on this machine".to_owned()));
        let command = format!("shardline shard add {name} --local");
        steps.push(match local {
            true => Step { reversible: back(&name), ..step },
            false => step.by(ApplyMode::Hand, command, &back(&name)),
        });
    }
    let with_rows = catalog.shards.values().filter(|shard| !catalog.is_compute_node(shard.id));
    let surplus = with_rows.rev().take(has.saturating_sub(wanted));
    steps.extend(surplus.map(|shard| surplus_shard(catalog, shard)));
    wanted.saturating_sub(has)
}

fn back(name: &str) -> String {
    format!("reversible until it has rows: shardline shard remove {name}")
}

/// Returns the next step for a surplus shard: drain it if it is still in use, else remove it.
fn surplus_shard(catalog: &Catalog, shard: &Shard) -> Step {
    let (name, before) = (&shard.name, Some(address(&shard.primary)));
    let step = Step::new(StepKind::Shard, name, before, None);
    match catalog.check(&Change::RemoveShard { id: shard.id }) {
        Ok(()) => {
            let command = format!("shardline shard remove {name}");
            step.by(ApplyMode::Hand, command, "reversible by adding the shard again")
        }
        Err(_) => step.by(ApplyMode::Move, format!("shardline shard drain {name}"), BY_JOB),
    }
}

/// Plans for shards declared by name. Returns the number added, excluding compute nodes.
fn plan_named_shards(
    catalog: &Catalog,
    wanted: &BTreeMap<String, ShardSpec>,
    wish: &DesiredState<'_>,
    steps: &mut Vec<Step>,
) -> Result<usize, String> {
    let mut added = 0;
    for (name, spec) in wanted {
        if let Some(shard) = catalog.shard_named(name) {
            members(shard, spec, wish.prune, steps)?;
            if spec.compute != catalog.is_compute_node(shard.id) {
                let word = |computes: bool| {
                    Some(if computes { "computes" } else { "has rows" }.to_owned())
                };
                let step =
                    Step::new(StepKind::Shard, name, word(!spec.compute), word(spec.compute));
                let command = match spec.compute {
                    // After draining, the operator removes the shard and adds it with `--compute`.
                    true => format!("shardline shard drain {name}"),
                    false => format!("shardline shard drain {name} --undo"),
                };
                steps.push(step.by(ApplyMode::Hand, command, "reversible at any time"));
            }
            continue;
        }
        added += usize::from(!spec.compute);
        let mut servers = vec![spec.primary.clone()];
        servers.extend(spec.replicas.iter().cloned());
        let step = Step::new(StepKind::Shard, name, None, Some(servers.join(", ")));
        steps.push(Step { reversible: back(name), ..step });
    }
    let surplus = catalog.shards.values().filter(|_| wish.prune);
    let surplus =
        surplus.filter(|shard| !wanted.keys().any(|name| name.eq_ignore_ascii_case(&shard.name)));
    steps.extend(surplus.map(|shard| surplus_shard(catalog, shard)));
    Ok(added)
}

/// Plans changes to the primary and replicas of an existing shard.
fn members(
    shard: &Shard,
    spec: &ShardSpec,
    prune: bool,
    steps: &mut Vec<Step>,
) -> Result<(), String> {
    let (name, primary) = (&shard.name, address(&shard.primary));
    let parsed = |text: &String| server_address(text, None).map(|server| address(&server));
    let wanted_primary = parsed(&spec.primary)?;
    let wanted: Vec<String> = spec.replicas.iter().map(parsed).collect::<Result<_, _>>()?;
    let replicas: Vec<String> = shard.replicas.iter().map(address).collect();
    let known = |server: &String| *server == primary || replicas.contains(server);
    for server in wanted.iter().chain([&wanted_primary]).filter(|server| !known(server)) {
        let step =
            Step::new(StepKind::Replica, format!("{name} {server}"), None, Some(String::new()));
        let command = format!("shardline shard add-replica {name} --server {server}");
        let back = format!("reversible with shardline shard remove-replica {name} {server}");
        steps.push(step.by(ApplyMode::Move, command, &back));
    }
    if wanted_primary != primary {
        let (before, after) = (Some(primary.clone()), Some(wanted_primary.clone()));
        let command = format!("shardline shard switchover {name} --to {wanted_primary}");
        let step = Step::new(StepKind::Primary, name, before, after);
        steps.push(step.by(ApplyMode::Hand, command, "reversible with another switchover"));
    }
    let is_wanted = |server: &String| *server == wanted_primary || wanted.contains(server);
    for server in replicas.iter().filter(|server| prune && !is_wanted(server)) {
        let step =
            Step::new(StepKind::Replica, format!("{name} {server}"), Some(String::new()), None);
        let command = format!("shardline shard remove-replica {name} {server}");
        steps.push(step.by(ApplyMode::Hand, command, "reversible by adding the replica again"));
    }
    Ok(())
}
