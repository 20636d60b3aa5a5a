//! Which column a table should be sharded by: what statements ask for, and whether there are enough values to spread.

use super::Statistics;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_admin::{error::OperationError, server::number};
use shardline_model::{
    catalog::{Table, TableKind},
    sql::quote_identifier,
};
use shardline_proxy::server::advice::KeyTrial;
use std::{cmp::Reverse, time::Duration};

/// Rows that are looked at for different values.
const SAMPLED_ROWS: u64 = 10_000;
/// Columns that are proposed.
const CANDIDATES_MAX: usize = 8;
/// Of fewer values for each shard some shards get much more than others.
const VALUES_PER_SHARD: u64 = 20;
/// So many rows say something about their values.
const ROWS_MIN: u64 = 100;
const ASK_MAX: Duration = Duration::from_secs(10);

/// Shard keys for a table, the best first.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct KeyAdvice {
    /// Calls of the table's statements that this process's proxy has seen.
    pub calls: u64,
    /// The statement that does what comes first; None when nothing is worth it.
    pub statement: Option<String>,
    /// They.
    pub candidates: Vec<KeyCandidate>,
}

/// A column as a shard key.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct KeyCandidate {
    /// Its name.
    pub column: String,
    /// The sharding clause.
    pub clause: String,
    /// The part of the calls that one shard would answer; 1 are all.
    pub on_one_shard: f64,
    /// Different values in the rows that were looked at.
    pub values: Option<u64>,
    /// How many rows those were.
    pub rows: Option<u64>,
    /// Whether these are too few to spread rows evenly.
    pub few_values: bool,
    /// Why the table cannot be spread so, as it is.
    pub problem: Option<String>,
}

impl Statistics {
    /// Shard keys for a table, by the statements that were seen and the values that it has.
    ///
    /// # Errors
    /// There is no such table, this process has no proxy, or the table's server does not answer.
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
            let message = format!("its server does not answer within {} s", ASK_MAX.as_secs());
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

    /// Counts the different values of the columns in some rows of one shard.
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

fn candidate(trial: KeyTrial) -> KeyCandidate {
    let KeyTrial { column, clause, calls, on_one_shard, problem } = trial;
    let part = if calls > 0 { on_one_shard as f64 / calls as f64 } else { 0.0 };
    KeyCandidate { column, clause, on_one_shard: part, problem, ..KeyCandidate::default() }
}
