//! Everything about one digest: its totals, its last hour, its plan, and advice.

mod advice;

pub use advice::{AdviceKind, StatementAdvice};

use super::{
    Statistics,
    live::{self, DigestView, PlanView, StatementVisibility},
    slow::SlowFilter,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_admin::error::OperationError;
use shardline_stats::{DIGEST_STEP_S, DigestPoint};
use std::collections::BTreeMap;

/// A digest's statements in one interval.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct DigestPointView {
    /// End of the interval, in Unix seconds.
    pub unix_s: u64,
    /// Executions per second.
    pub calls_per_s: f64,
    /// Failed executions per second.
    pub errors_per_s: f64,
    /// Mean latency, in microseconds.
    pub mean_us: u64,
    /// Rows returned or changed per execution.
    pub rows: f64,
    /// Rows that the shards sent to merges and compute nodes per execution.
    pub rows_fetched: f64,
    /// Shards per execution.
    pub shards: f64,
}

/// The diagnosis of one digest.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Diagnosis {
    /// Its statistics. It has no calls yet if its first executions are still running.
    pub digest: DigestView,
    /// Number of executions that are running.
    pub running: u64,
    /// Length of each point's interval, in seconds.
    pub step_s: u64,
    /// The intervals of the last hour in which it was among the 100 most expensive, oldest first.
    pub points: Vec<DigestPointView>,
    /// Its plan; null if it cannot be planned, or without the `statements` scope.
    pub plan: Option<PlanView>,
    /// Why there is no plan.
    pub plan_problem: Option<String>,
    /// Rows that one execution examines, as the shards' plans estimate.
    pub rows_examined: Option<u64>,
    /// What would make it cheaper.
    pub advice: Vec<StatementAdvice>,
    /// Data that is missing, and why.
    pub missing: Vec<String>,
}

/// Parses a digest id.
///
/// # Errors
/// It is not hexadecimal.
pub fn digest_key(id: &str) -> Result<u64, OperationError> {
    u64::from_str_radix(id.trim_start_matches('#'), 16)
        .map_err(|_| OperationError::not_found("digest", id))
}

/// Makes a normalized text plannable, with 1 for every number and '1' for every string.
fn with_example_values(text: &str) -> String {
    text.replace("x'?'", "x'31'").replace('?', "1")
}

fn point_views(points: Vec<DigestPoint>) -> Vec<DigestPointView> {
    let mut sums: BTreeMap<u64, DigestPoint> = BTreeMap::new();
    for point in points {
        sums.entry(point.unix_s)
            .and_modify(|sum| *sum = sum.combine(&point, u64::saturating_add))
            .or_insert(point);
    }
    let view = |sum: DigestPoint| {
        let per_call = |count: u64| count as f64 / sum.calls.max(1) as f64;
        DigestPointView {
            unix_s: sum.unix_s,
            calls_per_s: sum.calls as f64 / DIGEST_STEP_S as f64,
            errors_per_s: sum.errors as f64 / DIGEST_STEP_S as f64,
            mean_us: sum.total_us / sum.calls.max(1),
            rows: per_call(sum.rows),
            rows_fetched: per_call(sum.rows_fetched),
            shards: per_call(sum.shards),
        }
    };
    sums.into_values().map(view).collect()
}

impl Statistics {
    /// Diagnoses a digest that has statistics, is running, or is in the slow statement history.
    ///
    /// # Errors
    /// The digest is unknown, or the metadata service is unreachable.
    pub async fn diagnose(
        &self,
        id: &str,
        sight: StatementVisibility,
    ) -> Result<Diagnosis, OperationError> {
        let (key, texts) = (digest_key(id)?, sight >= StatementVisibility::Texts);
        let (id, filter) =
            (live::name(key), SlowFilter { digest: Some(key), limit: 1, ..SlowFilter::default() });
        let points = self.of_all(self.inside()?.statistics().digest_points(key), "digest", key);
        let (totals, points, sessions, slow) = tokio::join!(
            self.all_digests(),
            points,
            self.session_rows(texts),
            self.find_slow(&filter, sight)
        );
        let (totals, points, mut running, slow) =
            (totals?, points?, sessions?.items, slow?.items.pop());
        running.retain(|session| session.digest.as_ref() == Some(&id));
        let unfinished = |text: &Option<String>, database: &Option<String>| DigestView {
            id: id.clone(),
            text: text.clone(),
            database: database.clone(),
            ..DigestView::default()
        };
        let digest = (totals
            .value
            .0
            .digests
            .iter()
            .find(|stat| stat.id == key)
            .map(|stat| live::digest(stat, texts)))
        .or_else(|| running.first().map(|it| unfinished(&it.statement, &it.database)))
        .or_else(|| slow.as_ref().map(|it| unfinished(&it.text, &it.database)))
        .ok_or_else(|| OperationError::not_found("digest", &id))?;
        let mut diagnosis = Diagnosis {
            running: running.len() as u64,
            step_s: DIGEST_STEP_S,
            points: point_views(points.value),
            missing: totals.missing,
            ..Diagnosis::default()
        };
        let sample = slow.and_then(|slow| slow.sample);
        if let Some(sql) = sample.or_else(|| digest.text.as_deref().map(with_example_values)) {
            match self.explain(digest.database.as_deref(), &sql, true).await {
                Ok(plan) => {
                    let shards = self
                        .inside()?
                        .shards_reached(digest.database.as_deref(), &sql)
                        .unwrap_or(0);
                    diagnosis.rows_examined = advice::rows_examined(&plan);
                    diagnosis.advice =
                        advice::advise(&sql, &digest, (&plan, shards), &self.control.catalog());
                    diagnosis.plan = Some(plan);
                }
                Err(error) => diagnosis.plan_problem = Some(error.message),
            }
        }
        Ok(Diagnosis { digest, ..diagnosis })
    }
}
