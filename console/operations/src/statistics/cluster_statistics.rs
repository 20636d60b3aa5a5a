//! Cluster-wide statement statistics. Each proxy counts its own statements; the proxy that handles
//! a request queries the others and aggregates the results.

use super::Statistics;
use serde::{Serialize, de::DeserializeOwned};
use shardline_admin::error::{OperationError, Problem};
use shardline_base::{chain, unix_s};
use shardline_proxy::cluster::peers::PeerAnswer;
use shardline_stats::{DigestStat, DigestTotals, Point, SlowStatement};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

/// Timeout for fetching another proxy's full statistics.
const PEER_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for fetching another proxy's live statistics.
const LIVE_PEER_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum age of the cached live statistics.
const LIVE_PAUSE: Duration = Duration::from_millis(900);
/// Time span of the live statistics, in seconds.
const LIVE_S: u64 = 10;

/// A value aggregated over all proxies.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClusterWide<T> {
    pub(crate) value: T,
    /// A note for each proxy whose data is missing.
    pub(crate) missing: Vec<String>,
}

/// Statistics of all proxies for the last few seconds.
#[derive(Debug, Default)]
pub struct LiveStatements {
    /// One point per second.
    pub points: Vec<Point>,
    /// Slow statements, oldest first.
    pub slow: Vec<SlowStatement>,
}

/// A cache of the live statistics, shared by all viewers.
#[derive(Debug, Default)]
pub(crate) struct LiveCache {
    seen: tokio::sync::Mutex<Option<(Instant, Arc<LiveStatements>)>>,
}

/// Parses the rows that other proxies returned, and notes the proxies that failed.
pub(super) fn parse_peer_answers<T>(
    answers: Vec<PeerAnswer>,
    read: impl Fn(&[Option<String>]) -> Option<T>,
) -> ClusterWide<Vec<T>> {
    let mut all = ClusterWide { value: Vec::new(), missing: Vec::new() };
    for answer in answers {
        let rows = answer.rows.and_then(|rows| {
            let values: Option<Vec<T>> = rows.iter().map(|row| read(row)).collect();
            values.ok_or_else(|| "unrecognized response format".to_owned())
        });
        match rows {
            Ok(values) => all.value.extend(values),
            Err(reason) => {
                all.missing.push(format!("data from proxy {} is missing: {reason}", answer.address))
            }
        }
    }
    all
}

/// Serializes a value as a row with one JSON column.
fn row(value: &impl Serialize) -> Option<Vec<Option<String>>> {
    serde_json::to_string(value).ok().map(|text| vec![Some(text)])
}

impl Statistics {
    /// Returns the rows of `CALL shardline.seen(what, since)`: one JSON value per row.
    pub(crate) fn seen_texts(&self, what: &str, since: u64) -> Option<Vec<Vec<Option<String>>>> {
        let statistics = self.inside.get()?.statistics();
        Some(match what {
            "digests" => {
                let totals = statistics.digests();
                let other = (Some(statistics.since_unix_s()), totals.other);
                let digests = totals.digests.into_iter().map(|one| (None, one));
                std::iter::once(other).chain(digests).filter_map(|one| row(&one)).collect()
            }
            "slow" => {
                let slow = statistics.slow_since(0);
                let slow = slow.iter().filter(|one| one.unix_ms >= since * 1_000);
                slow.filter_map(|one| row(&**one)).collect()
            }
            "points" => {
                let span = Duration::from_secs(unix_s().saturating_sub(since));
                statistics.series(span).1.iter().filter_map(row).collect()
            }
            "digest" => statistics.digest_points(since).iter().filter_map(row).collect(),
            "rules" => self.inside.get()?.rule_hits().iter().filter_map(row).collect(),
            "threads" => self.inside.get()?.backend_threads().iter().filter_map(row).collect(),
            _ => return None,
        })
    }

    /// Returns `here` and what the other proxies return for `what`.
    pub(crate) async fn of_all<T: DeserializeOwned>(
        &self,
        here: Vec<T>,
        what: &str,
        number: u64,
    ) -> Result<ClusterWide<Vec<T>>, OperationError> {
        let mut all = self.of_others(what, number, PEER_TIMEOUT).await?;
        all.value.extend(here);
        Ok(all)
    }

    async fn of_others<T: DeserializeOwned>(
        &self,
        what: &str,
        since: u64,
        patience: Duration,
    ) -> Result<ClusterWide<Vec<T>>, OperationError> {
        let question = format!("CALL shardline.seen('{what}', {since})");
        let answers = self.inside()?.ask_others(&question, patience).await.map_err(|error| {
            OperationError::new(Problem::Unavailable, "metadata", chain(&error))
        })?;
        Ok(parse_peer_answers(answers, |row| serde_json::from_str(row.first()?.as_ref()?).ok()))
    }

    /// Aggregates the digests of all proxies, and returns the earliest collection start time.
    ///
    /// # Errors
    /// This process has no proxy, or the metadata service is unreachable.
    pub(crate) async fn all_digests(
        &self,
    ) -> Result<ClusterWide<(DigestTotals, u64)>, OperationError> {
        type Row = (Option<u64>, DigestStat);
        let statistics = self.inside()?.statistics();
        let (mut totals, mut since) = (statistics.digests(), statistics.since_unix_s());
        let others = self.of_others::<Row>("digests", 0, PEER_TIMEOUT).await?;
        for (began, _) in &others.value {
            since = since.min(began.unwrap_or(since));
        }
        let (heads, digests): (Vec<_>, Vec<_>) =
            others.value.iter().partition(|(began, _)| began.is_some());
        heads.into_iter().for_each(|(_, other)| totals.other.add(other));
        totals.add(digests.into_iter().map(|(_, digest)| digest));
        Ok(ClusterWide { value: (totals, since), missing: others.missing })
    }

    /// Returns all proxies' slow statements that ended at or after a time, oldest first.
    ///
    /// # Errors
    /// See [`Statistics::all_digests`].
    pub(crate) async fn all_slow(
        &self,
        since_unix_s: u64,
    ) -> Result<ClusterWide<Vec<SlowStatement>>, OperationError> {
        self.slow_within(since_unix_s, PEER_TIMEOUT).await
    }

    async fn slow_within(
        &self,
        since_unix_s: u64,
        patience: Duration,
    ) -> Result<ClusterWide<Vec<SlowStatement>>, OperationError> {
        let here = self.inside()?.statistics().slow_since(0);
        let mut all = self.of_others::<SlowStatement>("slow", since_unix_s, patience).await?;
        let here = here.iter().filter(|one| one.unix_ms >= since_unix_s * 1_000);
        all.value.extend(here.map(|one| SlowStatement::clone(one)));
        all.value.sort_by_key(|one| (one.unix_ms, one.number));
        Ok(all)
    }

    /// Aggregates the per-second metrics of all proxies, for at most 10 minutes.
    ///
    /// # Errors
    /// See [`Statistics::all_digests`].
    pub(crate) async fn all_points(
        &self,
        span: Duration,
        patience: Duration,
    ) -> Result<ClusterWide<Vec<Point>>, OperationError> {
        let (here, now) = (self.inside()?.statistics().series(span).1, unix_s());
        let since = now.saturating_sub(span.as_secs());
        let others = self.of_others::<Point>("points", since, patience).await?;
        // Some proxies may not have counted the current second yet.
        let complete = if others.value.is_empty() { u64::MAX } else { now - 1 };
        let all = here.into_iter().chain(others.value).filter(|one| one.unix_s <= complete);
        Ok(ClusterWide { value: Point::added(all), missing: others.missing })
    }

    /// Returns the live statistics. Caching limits queries to other proxies to one per second.
    ///
    /// # Errors
    /// See [`Statistics::all_digests`].
    pub async fn live_statements(&self) -> Result<Arc<LiveStatements>, OperationError> {
        let mut seen = self.live.seen.lock().await;
        if let Some((at, live)) = &*seen
            && at.elapsed() < LIVE_PAUSE
        {
            return Ok(live.clone());
        }
        let (points, slow) = tokio::join!(
            self.all_points(Duration::from_secs(LIVE_S), LIVE_PEER_TIMEOUT),
            self.slow_within(unix_s().saturating_sub(LIVE_S), LIVE_PEER_TIMEOUT)
        );
        let live = Arc::new(LiveStatements { points: points?.value, slow: slow?.value });
        *seen = Some((Instant::now(), live.clone()));
        Ok(live)
    }
}
