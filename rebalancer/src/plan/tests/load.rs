//! Tests of balancing by sampled load and of load forecasts.

use super::*;
use crate::plan::{
    Goal, GroupSizes, KeySegment, Measure, RebalancePlan, Weight, WeightedSample,
    forecast::LoadDistribution,
};
use shardline_model::{
    catalog::{Catalog, ColocationGroup, ServerAddress, Shard},
    id::GroupId,
    placement::Slot,
    sample::{SampledKeys, SampledStatement, SampledTransaction},
};
use std::sync::Arc;

const GROUP: GroupId = GroupId(1);

fn catalog() -> Catalog {
    let shard = |id: u32| Shard {
        id: ShardId(id),
        name: format!("s{id}"),
        primary: ServerAddress { host: "h".into(), port: 1, socket: None },
        replicas: Vec::new(),
    };
    let shards = (1..=2).map(|id| (ShardId(id), Arc::new(shard(id)))).collect();
    let mut catalog = Catalog { shards, ..Catalog::default() };
    let placement = Placement::Hash(even(2));
    let group = ColocationGroup { id: GROUP, key_types: vec![INT], placement };
    catalog.groups.insert(GROUP, Arc::new(group));
    catalog
}

fn sizes(catalog: &Catalog) -> GroupSizes {
    let group = &catalog.groups[&GROUP];
    let Placement::Hash(map) = &group.placement else { panic!("hash") };
    let piece = |slot: u16| KeySegment {
        units: Units::Slots(std::iter::once(slot..slot + 1).collect()),
        owner: map.owner(Slot(slot)),
        weight: Weight::default(),
    };
    GroupSizes {
        group: GROUP,
        tables: vec!["d.t".into()],
        key_types: vec![INT],
        placement: group.placement.clone(),
        pieces: (0..SLOTS).map(piece).collect(),
    }
}

/// A transaction of writes, one for each slot.
fn sample(weight: f64, slots: &[u16]) -> WeightedSample {
    let statement = |slot: &u16| SampledStatement {
        digest: 7,
        writes: true,
        reached: vec![(GROUP, SampledKeys::Slots(vec![*slot]))],
        shards: vec![ShardId(1)],
    };
    let statements = slots.iter().map(statement).collect();
    WeightedSample { unix_s: 60, weight, transaction: SampledTransaction { statements } }
}

#[test]
fn busy_slots_go_to_the_shard_that_is_not() {
    let catalog = catalog();
    // All slots below 100 are the first shard's.
    let samples: Vec<WeightedSample> = (0..10).map(|slot| sample(10.0, &[slot])).collect();
    let mut sizes = sizes(&catalog);
    sizes.add_load(&samples);
    assert_eq!(sizes.pieces.iter().map(|piece| piece.weight.load).sum::<u64>(), 100);
    let goal = Goal::Balance { onto: shards([1, 2]), by: Measure::Load };
    let mut plan = RebalancePlan::new(&catalog, "even".into());
    plan.add_group(&catalog, sizes, &goal, None).unwrap();
    let moved: usize = plan
        .moves
        .iter()
        .map(|one| match &one.units {
            Units::Slots(runs) => runs.iter().map(ExactSizeIterator::len).sum::<usize>(),
            other => panic!("{other}"),
        })
        .sum();
    assert_eq!(moved, 5, "{plan:?}");
    let forecast = plan.forecast(&catalog, &samples).unwrap();
    assert_eq!((forecast.now.busiest_by_mean, forecast.then.busiest_by_mean), (2.0, 1.0));
    assert_eq!((forecast.shards[0].now, forecast.shards[0].then), (1.0, 0.5));
    assert_eq!((forecast.transactions, forecast.samples), (100, 10));
}

#[test]
fn what_becomes_distributed_is_told() {
    let catalog = catalog();
    let samples = [sample(3.0, &[1, 2]), sample(1.0, &[1])];
    let goal = Goal::Move { units: Units::Slots(std::iter::once(2..3).collect()), to: ShardId(2) };
    let mut plan = RebalancePlan::new(&catalog, "move".into());
    plan.add_group(&catalog, sizes(&catalog), &goal, None).unwrap();
    let forecast = plan.forecast(&catalog, &samples).unwrap();
    let spread = |single_shard_statements, distributed_transactions, busiest_by_mean| {
        LoadDistribution { single_shard_statements, distributed_transactions, busiest_by_mean }
    };
    assert_eq!(forecast.now, spread(1.0, 0.0, 2.0));
    assert_eq!(forecast.then.distributed_transactions, 0.75);
    assert!(forecast.wider.is_empty(), "each statement stays on one shard");
}
