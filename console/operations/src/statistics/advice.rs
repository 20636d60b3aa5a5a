//! Shard key advisor: ranks a table's columns by observed statements and by cardinality.

use super::Statistics;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_admin::{error::OperationError, server::number};
use shardline_model::{
    catalog::{Table, TableKind},
    sql::quote_identifier,
};
use shardline_proxy::server::advice::ShardKeyCandidate;
use std::{cmp::Reverse, time::Duration};

/// Number of rows sampled to count distinct values.
const SAMPLED_ROWS: u64 = 10_000;
/// Maximum number of candidate columns.
const CANDIDATES_MAX: usize = 8;
/// Minimum distinct values per shard; with fewer, the distribution is skewed.
const VALUES_PER_SHARD: u64 = 20;
/// Minimum sample size, in rows, for judging cardinality.
const ROWS_MIN: u64 = 100;
const ASK_MAX: Duration = Duration::from_secs(10);

/// Shard key recommendations for a table.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct KeyAdvice {
    /// Number of observed executions of statements that use the table.
    pub calls: u64,
    /// `ALTER TABLE` statement for the best candidate; null if no candidate is suitable.
    pub statement: Option<String>,
    /// Candidate columns, best first.
    pub candidates: Vec<KeyCandidate>,
}

/// A candidate shard key column.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct KeyCandidate {
    /// Column name.
    pub column: String,
    /// Sharding clause for this column.
    pub clause: String,
    /// Fraction of executions that would run on a single shard, from 0 to 1.
    pub on_one_shard: f64,
    /// Number of distinct values in the sampled rows.
    pub values: Option<u64>,
    /// Number of rows sampled.
    pub rows: Option<u64>,
    /// Whether there are too few distinct values to distribute the rows evenly.
    pub few_values: bool,
    /// Why the table, as currently defined, cannot be sharded by this column.
    pub problem: Option<String>,
}

impl Statistics {
    /// Ranks a table's possible shard keys by observed statements and by cardinality.
    ///
    /// # Errors
    /// The table does not exist, this process has no proxy, or the server does not respond.
    pub async fn key_advice(
        &self,
        database: &str,
        name: &str,
    ) -> Result<KeyAdvice, OperationError> {
        let catalog = self.control.catalog();
        let missing = || OperationError::not_found("table", format!("{database}.{name}"));
        let table = catalog.table(database, name).ok_or_else(missing)?.clone();
        let (inside, own) = (self.inside()?.clone(), table.clone());
        let seen = self.all_digests().await?.value.0.digests;
        let trials =
            tokio::task::spawn_blocking(move || inside.key_trials(&own.database, &own.name, seen));
        let trials =
            trials.await.map_err(|error| OperationError::failed("plans", error.to_string()))?;
        let trials = trials.map_err(|error| {
            OperationError::precondition("no_key", String::from_utf8_lossy(&error.message))
        })?;
        let calls = trials.iter().map(|trial| trial.calls).max().unwrap_or(0);
        let mut candidates: Vec<KeyCandidate> = trials.into_iter().map(candidate).collect();
        candidates.sort_by(|one, other| other.on_one_shard.total_cmp(&one.on_one_shard));
        candidates.truncate(CANDIDATES_MAX);
        let asked = self.count_values(&table, &mut candidates);
        let counted = tokio::time::timeout(ASK_MAX, asked).await;
        counted.map_err(|_| {
            let message = format!("the server did not respond within {} s", ASK_MAX.as_secs());
            OperationError::new(shardline_admin::error::Problem::Unavailable, "server", message)
        })??;
        let shards = catalog.shards.len() as u64;
        for one in &mut candidates {
            one.few_values = one.rows.is_some_and(|rows| rows >= ROWS_MIN)
                && one.values.is_some_and(|values| values < shards * VALUES_PER_SHARD);
        }
        let rank = |one: &KeyCandidate| {
            let part = (one.on_one_shard * 1_000.0).round() as u64;
            (one.few_values, Reverse(part), Reverse(one.values))
        };
        candidates.sort_by_key(rank);
        let best = candidates
            .first()
            .filter(|best| best.on_one_shard > 0.0 && !best.few_values && best.problem.is_none());
        let statement = best.map(|best| {
            let (database, name) = (quote_identifier(database), quote_identifier(name));
            format!("ALTER TABLE {database}.{name} {} ASYNC", best.clause)
        });
        Ok(KeyAdvice { calls, statement, candidates })
    }

    /// Counts each candidate's distinct values in a sample of rows from one shard.
    async fn count_values(
        &self,
        table: &Table,
        candidates: &mut [KeyCandidate],
    ) -> Result<(), OperationError> {
        let catalog = self.control.catalog();
        let owner = match &table.kind {
            TableKind::Single { shard } => Some(*shard),
            TableKind::Sharded(_) | TableKind::Broadcast => catalog.shards.keys().next().copied(),
        };
        let shard = owner.and_then(|owner| catalog.shards.get(&owner));
        let (Some(shard), false) = (shard, candidates.is_empty()) else { return Ok(()) };
        let columns: Vec<String> =
            candidates.iter().map(|one| quote_identifier(&one.column)).collect();
        let counts: Vec<String> =
            columns.iter().map(|column| format!("COUNT(DISTINCT {column})")).collect();
        let sql = format!(
            "SELECT COUNT(*), {} FROM (SELECT {} FROM {}.{} LIMIT {SAMPLED_ROWS}) AS sampled",
            counts.join(", "),
            columns.join(", "),
            quote_identifier(&table.database),
            quote_identifier(&table.name)
        );
        let mut server = self.control.server(&shard.name, &shard.primary).await?;
        let rows = server.texts(&sql).await?;
        let Some([rows, values @ ..]) = rows.first().map(Vec::as_slice) else { return Ok(()) };
        for (one, values) in candidates.iter_mut().zip(values) {
            (one.rows, one.values) = (Some(number(rows)), Some(number(values)));
        }
        Ok(())
    }
}

fn candidate(trial: ShardKeyCandidate) -> KeyCandidate {
    let ShardKeyCandidate { column, clause, calls, on_one_shard, problem } = trial;
    let part = if calls > 0 { on_one_shard as f64 / calls as f64 } else { 0.0 };
    KeyCandidate { column, clause, on_one_shard: part, problem, ..KeyCandidate::default() }
}
