//! Forecasts a plan's effect on load by routing sampled transactions with the placements that the
//! plan would produce.

use super::{PlanError, RebalancePlan};
use serde::{Deserialize, Serialize};
use shardline_model::{
    catalog::Catalog,
    id::{GroupId, ShardId},
    key::KeyType,
    placement::Placement,
    sample::{SampledStatement, SampledTransaction},
};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of digests in a forecast.
const DIGESTS_MAX: usize = 10;

/// A sampled transaction.
#[derive(Clone, Debug, PartialEq)]
pub struct WeightedSample {
    /// The minute in which it was sampled, in Unix seconds.
    pub unix_s: u64,
    /// Number of transactions that the sample represents.
    pub weight: f64,
    /// The statements and the keys that they accessed.
    pub transaction: SampledTransaction,
}

/// The load distribution before and after a plan.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Forecast {
    /// Number of transactions that the samples represent.
    pub transactions: u64,
    /// Number of samples.
    pub samples: u64,
    /// The minute of the first sample, in Unix seconds.
    pub from_unix_s: u64,
    /// The minute of the last sample, in Unix seconds.
    pub until_unix_s: u64,
    /// The distribution with the current placements.
    pub now: LoadDistribution,
    /// The distribution after the plan.
    pub then: LoadDistribution,
    /// The load of each shard.
    pub shards: Vec<ShardLoad>,
    /// Statements that would access more shards, in descending order of calls.
    pub wider: Vec<WiderDigest>,
}

/// How load is distributed across shards.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename = "Spread")]
pub struct LoadDistribution {
    /// Fraction of statements that access only one shard.
    pub single_shard_statements: f64,
    /// Fraction of transactions that write to more than one shard.
    pub distributed_transactions: f64,
    /// Load of the busiest shard divided by the mean load.
    pub busiest_by_mean: f64,
}

/// A shard's fraction of all statements.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ShardLoad {
    /// Shard name.
    pub shard: String,
    /// Fraction with the current placements.
    pub now: f64,
    /// Fraction after the plan.
    pub then: f64,
}

/// A digest whose statements would access more shards.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct WiderDigest {
    /// The digest's id in the statement statistics.
    pub digest: u64,
    /// Number of affected calls.
    pub calls: u64,
    /// Mean number of shards per affected call with the current placements.
    pub now: f64,
    /// Mean number of shards per affected call after the plan.
    pub then: f64,
}

type Groups = BTreeMap<GroupId, (Placement, Vec<KeyType>)>;

/// Weighted totals of the samples under one set of placements.
#[derive(Default)]
struct LoadTotals {
    statements: f64,
    single: f64,
    transactions: f64,
    distributed: f64,
    by_shard: BTreeMap<ShardId, f64>,
}

impl LoadTotals {
    fn spread(&self, shards: usize) -> LoadDistribution {
        let part = |of: f64, all: f64| if all > 0.0 { of / all } else { 0.0 };
        let busiest = self.by_shard.values().copied().fold(0.0, f64::max);
        LoadDistribution {
            single_shard_statements: part(self.single, self.statements),
            distributed_transactions: part(self.distributed, self.transactions),
            busiest_by_mean: part(busiest * shards as f64, self.by_shard.values().sum()),
        }
    }

    /// Adds a sample, and returns the shards that each of its statements accesses.
    fn add(&mut self, sample: &WeightedSample, groups: &Groups) -> Vec<BTreeSet<ShardId>> {
        let of = |statement: &SampledStatement| statement.shards(groups);
        let all: Vec<BTreeSet<ShardId>> = sample.transaction.statements.iter().map(of).collect();
        let mut written = BTreeSet::new();
        for (statement, shards) in sample.transaction.statements.iter().zip(&all) {
            self.statements += sample.weight;
            if shards.len() <= 1 {
                self.single += sample.weight;
            }
            for shard in shards {
                *self.by_shard.entry(*shard).or_default() += sample.weight;
            }
            if statement.writes {
                written.extend(shards.iter().copied());
            }
        }
        self.transactions += sample.weight;
        if written.len() > 1 {
            self.distributed += sample.weight;
        }
        all
    }
}

impl RebalancePlan {
    /// Forecasts the plan's effect on the sampled load.
    ///
    /// # Errors
    /// The plan does not match the catalog.
    pub fn forecast(
        &self,
        catalog: &Catalog,
        samples: &[WeightedSample],
    ) -> Result<Forecast, PlanError> {
        let of = |(id, group): (
            &GroupId,
            &std::sync::Arc<shardline_model::catalog::ColocationGroup>,
        )| { (*id, (group.placement.clone(), group.key_types.clone())) };
        let before: Groups = catalog.groups.iter().map(of).collect();
        let mut after = before.clone();
        for one in &self.moves {
            if let Some((placement, types)) = after.get_mut(&one.group) {
                placement.assign(&one.units, types, one.to)?;
            }
        }
        let (mut now, mut then) = (LoadTotals::default(), LoadTotals::default());
        let mut wider: BTreeMap<u64, (f64, f64, f64)> = BTreeMap::new();
        for sample in samples {
            let old = now.add(sample, &before);
            let new = then.add(sample, &after);
            let statements = sample.transaction.statements.iter();
            for (statement, (old, new)) in statements.zip(old.iter().zip(&new)) {
                if new.len() > old.len() {
                    let sum = wider.entry(statement.digest).or_default();
                    sum.0 += sample.weight;
                    sum.1 += old.len() as f64 * sample.weight;
                    sum.2 += new.len() as f64 * sample.weight;
                }
            }
        }
        let mut wider: Vec<WiderDigest> = wider
            .into_iter()
            .map(|(digest, (calls, now, then))| WiderDigest {
                digest,
                calls: calls.round() as u64,
                now: now / calls,
                then: then / calls,
            })
            .collect();
        wider.sort_by_key(|one| std::cmp::Reverse(one.calls));
        wider.truncate(DIGESTS_MAX);
        let part = |sum: &LoadTotals, shard: &ShardId| {
            let all: f64 = sum.by_shard.values().sum();
            sum.by_shard.get(shard).map_or(0.0, |load| load / all)
        };
        let shards = catalog.shards.iter().map(|(id, shard)| ShardLoad {
            shard: shard.name.clone(),
            now: part(&now, id),
            then: part(&then, id),
        });
        let minutes = || samples.iter().map(|sample| sample.unix_s);
        Ok(Forecast {
            transactions: now.transactions.round() as u64,
            samples: samples.len() as u64,
            from_unix_s: minutes().min().unwrap_or(0),
            until_unix_s: minutes().max().unwrap_or(0),
            now: now.spread(catalog.shards.len()),
            then: then.spread(catalog.shards.len()),
            shards: shards.collect(),
            wider,
        })
    }
}
