//! The history of each server's and shard's load, and the events that may explain a change in it.
//! The process that evaluates alarms stores the servers' counters; rates are derived when read.

use super::Monitoring;
use crate::{Operations, statistics::history_table};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_admin::error::OperationError;
use shardline_base::unix_s;
use shardline_monitor::inspection::{Facts, facts::ServerFacts};
use shardline_stats::ShardLoad;
use std::{collections::BTreeMap, time::Duration};

/// Seconds between samples, and how long they are kept, at each resolution.
const LEVELS: [(u64, u64); 2] = [(10, 7_200), (600, 7 * 86_400)];
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);
const TABLE: &str = "CREATE TABLE IF NOT EXISTS _shardline.server_history (\
    seconds SMALLINT UNSIGNED NOT NULL, unix_s BIGINT UNSIGNED NOT NULL, samples MEDIUMBLOB NOT NULL, \
    PRIMARY KEY (seconds, unix_s)) ENGINE=InnoDB";

/// One server's counters at one time.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct ServerSample {
    shard: String,
    address: String,
    questions: Option<u64>,
    lock_waits: Option<u64>,
    pool_requests: Option<u64>,
    pool_reads: Option<u64>,
    /// The values that are not rates.
    point: ServerPoint,
}

/// One server's load in one interval. A value is null while the server is unreachable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ServerPoint {
    /// End of the interval, in Unix seconds.
    pub unix_s: u64,
    /// Statements per second, including Shardline's own.
    pub statements_per_s: Option<f64>,
    /// Open connections.
    pub connections: Option<u64>,
    /// Replication lag, in seconds; null for a primary.
    pub lag_s: Option<u64>,
    /// Percentage of the buffer pool in use.
    pub buffer_pool_used_percent: Option<f64>,
    /// Percentage of page reads that the buffer pool served.
    pub buffer_pool_hit_percent: Option<f64>,
    /// Row lock waits per second.
    pub lock_waits_per_s: Option<f64>,
    /// Percentage of the disk in use.
    pub disk_used_percent: Option<f64>,
}

/// The history of one server.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ServerSeries {
    /// Shard name.
    pub shard: String,
    /// Server address, as `host:port`.
    pub address: String,
    /// Data points, oldest first.
    pub points: Vec<ServerPoint>,
}

/// The client statements that one shard took part in during one interval.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ShardPoint {
    /// Shard name.
    pub shard: String,
    /// End of the interval, in Unix seconds.
    pub unix_s: u64,
    /// Statements per second.
    pub statements_per_s: f64,
    /// Their mean latency, in microseconds.
    pub mean_us: u64,
}

/// An event to mark on a chart.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ChartMark {
    /// When it happened, in Unix seconds.
    pub unix_s: u64,
    /// `failover`, `job` or `config`.
    pub kind: String,
    /// What happened.
    pub text: String,
}

/// The load of shards and servers over time.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct LoadHistory {
    /// The shards' points, oldest first.
    pub shards: Vec<ShardPoint>,
    /// The servers.
    pub servers: Vec<ServerSeries>,
    /// Failovers, jobs and configuration changes, oldest first.
    pub marks: Vec<ChartMark>,
    /// Data that is missing, and why.
    pub missing: Vec<String>,
}

/// Returns the percentage of `whole` that is not `rest`.
fn percent_without(rest: Option<u64>, whole: Option<u64>) -> Option<f64> {
    let whole = whole.filter(|whole| *whole > 0)?;
    Some((whole.saturating_sub(rest?) as f64 * 1e4 / whole as f64).round() / 100.0)
}

impl ServerSample {
    fn of(server: &ServerFacts, unix_s: u64) -> Self {
        let pool = |name: &str| server.counter(&format!("innodb_buffer_pool_{name}"));
        Self {
            shard: server.shard.clone(),
            address: server.place.clone(),
            questions: server.counter("questions"),
            lock_waits: server.counter("innodb_row_lock_waits"),
            pool_requests: pool("read_requests"),
            pool_reads: pool("reads"),
            point: ServerPoint {
                unix_s,
                connections: server.counter("threads_connected"),
                lag_s: server.replication.as_ref().and_then(|it| it.lag_s),
                buffer_pool_used_percent: percent_without(pool("pages_free"), pool("pages_total")),
                disk_used_percent: percent_without(
                    server.disk.map(|it| it.free),
                    server.disk.map(|it| it.size),
                ),
                ..ServerPoint::default()
            },
        }
    }

    /// Returns the point with the rates since `before`. A counter that a restart reset has none.
    fn since(&self, before: &Self) -> ServerPoint {
        let grown = |of: fn(&Self) -> Option<u64>| of(self)?.checked_sub(of(before)?);
        let rate = |count: u64| {
            count as f64 / self.point.unix_s.saturating_sub(before.point.unix_s).max(1) as f64
        };
        ServerPoint {
            statements_per_s: grown(|it| it.questions).map(rate),
            lock_waits_per_s: grown(|it| it.lock_waits).map(rate),
            buffer_pool_hit_percent: percent_without(
                grown(|it| it.pool_reads),
                grown(|it| it.pool_requests),
            ),
            ..self.point
        }
    }
}

impl Monitoring {
    /// Stores the servers' counters at each resolution that has no sample since `last_unix_s`.
    pub(crate) async fn record_server_samples(&self, facts: &Facts, last_unix_s: &mut u64) {
        let (now, Ok(proxy)) = (facts.now_unix_s, self.statistics.inside()) else { return };
        let samples = Vec::from_iter(facts.servers.iter().map(|it| ServerSample::of(it, now)));
        let samples = history_table::literal(&serde_json::to_string(&samples).unwrap_or_default());
        let last = std::mem::replace(last_unix_s, now);
        let is_up = |name: &str| facts.primaries().any(|server| server.shard == name);
        let shards = Vec::from_iter(
            self.control.catalog().shards.values().filter(|it| is_up(&it.name)).map(|it| it.id),
        );
        let writing = async {
            for (seconds, span_s) in
                LEVELS.into_iter().filter(|(seconds, _)| now / seconds != last / seconds)
            {
                let insert = format!(
                    "INSERT IGNORE INTO _shardline.server_history VALUES ({seconds}, {now}, {samples})"
                );
                let Some(shard) = history_table::write(proxy, shards.clone(), TABLE, &insert).await
                else {
                    return;
                };
                let old = now.saturating_sub(span_s);
                let trim = format!(
                    "DELETE FROM _shardline.server_history WHERE seconds = {seconds} AND unix_s < {old} LIMIT 1000"
                );
                // The next sample deletes what this one could not.
                let _ = proxy.query_shard(shard, &trim).await;
            }
        };
        // Alarms must not wait for a slow shard; the chart then has a gap.
        let _ = tokio::time::timeout(WRITE_TIMEOUT, writing).await;
    }
}

impl Operations {
    /// Returns the load of one shard and its servers, or of all.
    ///
    /// # Errors
    /// The shard does not exist.
    pub async fn load_history(
        &self,
        span: Duration,
        shard: Option<&str>,
    ) -> Result<LoadHistory, OperationError> {
        let named =
            |name| crate::view::named(&self.control.catalog(), name).map(|it| it.name.clone());
        let (shard, proxy) = (shard.map(named).transpose()?, self.statistics.inside()?);
        let is_wanted = |name: &str| shard.as_ref().is_none_or(|shard| shard == name);
        let since = unix_s().saturating_sub(span.as_secs());
        let (seconds, _) =
            LEVELS.into_iter().find(|(_, kept_s)| span.as_secs() <= *kept_s).unwrap_or(LEVELS[1]);
        let query = format!(
            "SELECT samples FROM _shardline.server_history WHERE seconds = {seconds} AND unix_s >= {since}"
        );
        let stored =
            history_table::read::<Vec<ServerSample>>(proxy, self.control.catalog().into(), &query);
        // Proxies store no rates for the last 10 minutes alone.
        let (stored, (_, points, _)) =
            tokio::join!(stored, proxy.history(span.max(Duration::from_secs(601))));
        let mut servers: BTreeMap<_, Vec<ServerSample>> = BTreeMap::new();
        for sample in stored.value.into_iter().flatten().filter(|it| is_wanted(&it.shard)) {
            servers.entry((sample.shard.clone(), sample.address.clone())).or_default().push(sample);
        }
        let series = |((shard, address), mut samples): (_, Vec<ServerSample>)| {
            samples.sort_by_key(|it| it.point.unix_s);
            ServerSeries {
                shard,
                address,
                points: samples.windows(2).map(|it| it[1].since(&it[0])).collect(),
            }
        };
        let (catalog, mut shards) = (self.control.catalog(), Vec::new());
        for point in points.iter().filter(|point| point.unix_s >= since) {
            for one in catalog.shards.values().filter(|it| is_wanted(&it.name)) {
                let load = point.shards.iter().find(|load| load.0 == one.id);
                let (count, total_us) =
                    load.map_or((0, 0), |ShardLoad(_, count, us)| (*count, *us));
                let statements_per_s = count as f64 / point.seconds.max(1) as f64;
                shards.push(ShardPoint {
                    shard: one.name.clone(),
                    unix_s: point.unix_s,
                    statements_per_s,
                    mean_us: total_us / count.max(1),
                });
            }
        }
        let mut marks = self.chart_marks(shard.as_deref());
        marks.retain(|mark| mark.unix_s >= since);
        Ok(LoadHistory {
            shards,
            servers: servers.into_iter().map(series).collect(),
            marks,
            missing: stored.missing,
        })
    }

    fn chart_marks(&self, shard: Option<&str>) -> Vec<ChartMark> {
        let mark = |unix_s, kind: &str, text| ChartMark { unix_s, kind: kind.to_owned(), text };
        let catalog = self.control.catalog();
        let alarms = self.monitoring.alarms(true, Default::default()).into_iter();
        let is_of_shard =
            |subject: &str| shard.is_none_or(|it| subject.split(' ').next() == Some(it));
        let failovers = alarms.filter(|it| {
            ["primary_changed", "server_restarted"].contains(&&*it.rule) && is_of_shard(&it.subject)
        });
        let mut marks =
            Vec::from_iter(failovers.map(|it| {
                mark(it.raised_unix_s, "failover", format!("{}: {}", it.title, it.subject))
            }));
        marks.extend(catalog.jobs.values().map(|job| {
            mark(job.created_unix_s, "job", format!("Job {}: {}", job.id.0, job.summary))
        }));
        let versions =
            self.configuring.config_versions().into_iter().filter(|it| !it.user.is_empty());
        marks.extend(
            versions.map(|it| {
                mark(it.unix_s, "config", format!("Configuration version {}", it.version))
            }),
        );
        for note in catalog.access.audit.lines.iter().map(|line| &line.note) {
            let is_policy =
                note.operation.ends_with("Policy") || note.operation.ends_with("StatementRule");
            if is_policy && note.phase == shardline_model::access::AuditPhase::Done {
                marks.push(mark(
                    note.unix_s,
                    "config",
                    format!("{} {}", note.operation, note.target),
                ));
            }
        }
        marks.sort_by_key(|mark| mark.unix_s);
        marks
    }
}
