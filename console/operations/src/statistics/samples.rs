//! Collects the sampled transactions of all proxies.

use super::{Statistics, cluster_statistics::parse_peer_answers};
use shardline_admin::error::{OperationError, Problem};
use shardline_base::chain;
use shardline_rebalancer::plan::forecast::WeightedSample;
use shardline_stats::SampledMinute;
use std::time::Duration;

/// Statement that fetches another proxy's samples.
const QUESTION: &str = "CALL shardline.key_samples()";
/// Timeout for samples from other proxies.
const PEER_TIMEOUT: Duration = Duration::from_secs(20);

/// Expands one minute's samples, each weighted by the transactions that it represents.
fn of_minute(minute: SampledMinute) -> impl Iterator<Item = WeightedSample> {
    let weight = minute.seen as f64 / minute.kept.len().max(1) as f64;
    let unix_s = minute.unix_s;
    minute.kept.into_iter().map(move |transaction| WeightedSample { unix_s, weight, transaction })
}

impl Statistics {
    /// Returns the samples of this process's proxy.
    pub(crate) fn samples_here(&self) -> Vec<WeightedSample> {
        let Some(inside) = self.inside.get() else { return Vec::new() };
        inside.statistics().sampled().into_iter().flat_map(of_minute).collect()
    }

    /// Returns the local samples as result rows: minute, weight and the transaction as JSON.
    pub(crate) fn sample_texts(&self) -> Vec<Vec<Option<String>>> {
        let text = |sample: WeightedSample| {
            let transaction = serde_json::to_string(&sample.transaction).ok()?;
            let (unix_s, weight) = (sample.unix_s.to_string(), sample.weight.to_string());
            Some(vec![Some(unix_s), Some(weight), Some(transaction)])
        };
        self.samples_here().into_iter().filter_map(text).collect()
    }

    /// Returns the samples of all proxies, and a note for each proxy that did not respond.
    ///
    /// # Errors
    /// The metadata service is unreachable.
    pub(crate) async fn samples(
        &self,
    ) -> Result<(Vec<WeightedSample>, Vec<String>), OperationError> {
        let here = self.samples_here();
        let Some(inside) = self.inside.get() else { return Ok((here, Vec::new())) };
        let answers = inside.ask_others(QUESTION, PEER_TIMEOUT).await.map_err(|error| {
            OperationError::new(Problem::Unavailable, "metadata", chain(&error))
        })?;
        let others = parse_peer_answers(answers, read);
        Ok((here.into_iter().chain(others.value).collect(), others.missing))
    }
}

fn read(row: &[Option<String>]) -> Option<WeightedSample> {
    let [Some(unix_s), Some(weight), Some(text)] = row else { return None };
    let transaction = serde_json::from_str(text).ok()?;
    Some(WeightedSample { unix_s: unix_s.parse().ok()?, weight: weight.parse().ok()?, transaction })
}
