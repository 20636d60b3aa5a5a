//! Estimates the rows and bytes that each step moves, from server statistics. If a server does not
//! respond, its step gets no estimate but is not blocked.

use super::Configuring;
use crate::ShardView;
use shardline_config::{
    planner::full_name,
    step::{Step, StepAction, StepCost, StepKind},
};
use shardline_model::catalog::{Catalog, TableKind};
use shardline_rebalancer::plan::plan_document::estimate_minutes;
use std::collections::{BTreeMap, BTreeSet};

/// Rows and bytes; `None` if unknown.
type Size = Option<(u64, u64)>;

impl Configuring {
    /// Sets the cost estimate of each step.
    pub(crate) async fn add_costs(&self, catalog: &Catalog, steps: &mut [Step]) {
        let is = |step: &Step, kind: StepKind| step.kind == kind;
        let adds_shard = |step: &Step| is(step, StepKind::Shard) && step.sign == StepAction::Add;
        let copies = steps.iter().any(adds_shard);
        let names: BTreeSet<&String> =
            steps.iter().filter(|step| is(step, StepKind::Table)).map(|step| &step.name).collect();
        let concerned: BTreeSet<&String> = catalog
            .tables()
            .filter(|table| {
                (copies && table.kind == TableKind::Broadcast)
                    || names.contains(&full_name(&table.database, &table.name))
            })
            .map(|table| &table.database)
            .collect();
        let mut tables: BTreeMap<String, Size> = BTreeMap::new();
        let mut copied: Size = Some((0, 0));
        for database in concerned {
            for table in self.statistics.tables(database).await.unwrap_or_default() {
                let size = table.rows.zip(table.bytes);
                if table.kind == "broadcast" {
                    copied = sum(copied, size);
                }
                tables.insert(full_name(&table.database, &table.name), size);
            }
        }
        let kinds = [StepKind::Shard, StepKind::Replica, StepKind::Data];
        let shards = match steps.iter().any(|step| kinds.contains(&step.kind)) {
            true => self.topology.shards_by_catalog(catalog).await,
            false => Vec::new(),
        };
        let added = steps.iter().filter(|step| adds_shard(step)).count();
        for step in steps {
            let size = match (step.kind, step.sign) {
                (StepKind::Table, _) => tables.get(&step.name).copied().flatten(),
                (StepKind::Shard, StepAction::Add) => copied,
                (StepKind::Shard | StepKind::Replica, _) => of_shard(&shards, &step.name),
                (StepKind::Data, _) => balanced_size(&shards, added),
                _ => None,
            };
            step.cost = size.map(|(rows, bytes)| StepCost {
                rows,
                bytes,
                minutes: estimate_minutes(rows, bytes, None).ceil() as u64,
            });
        }
    }
}

fn sum(one: Size, other: Size) -> Size {
    one.zip(other).map(|((rows, bytes), more)| (rows + more.0, bytes + more.1))
}

/// Returns the size of the shard named by the first word of a step's name.
fn of_shard(shards: &[ShardView], name: &str) -> Size {
    let name = name.split(' ').next().unwrap_or_default();
    let found = shards.iter().find(|shard| shard.name.eq_ignore_ascii_case(name))?;
    found.rows.zip(found.bytes)
}

/// Returns the amount of data that balancing moves to `added` new shards.
fn balanced_size(shards: &[ShardView], added: usize) -> Size {
    let all = shards.iter().map(|shard| shard.rows.zip(shard.bytes)).fold(Some((0, 0)), sum)?;
    let (added, count) = (added as u64, (shards.len() + added).max(1) as u64);
    Some((all.0 / count * added, all.1 / count * added))
}
