//! Live activity from the proxies: sessions, transactions and statement statistics.

use super::{Statistics, cluster_statistics::ClusterWide};
use crate::view::Listing;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_admin::error::{OperationError, Problem};
use shardline_model::{catalog::Catalog, er};
use shardline_proxy::server::{
    handle::{ProxyHandle, SessionSnapshot},
    plans::ServerPlan,
};
use shardline_registry::{COUNTER_BITS, Kill};
use shardline_stats::{DigestStat, Point, SlowStatement};
use std::{collections::BTreeMap, time::Duration};

/// How long each proxy retains per-second metrics.
const SECONDS_KEPT: Duration = Duration::from_secs(600);
/// Timeout for metrics from other proxies.
const PEER_TIMEOUT: Duration = Duration::from_secs(5);

/// A client session.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SessionRow {
    /// Connection id, unique in the cluster.
    pub id: u32,
    /// Id of the proxy that serves the session.
    pub proxy: u32,
    /// SQL user name.
    pub user: String,
    /// Client address.
    pub host: String,
    /// Current database.
    pub database: Option<String>,
    /// Current command, such as `Query` or `Sleep`.
    pub command: String,
    /// Time spent in the current command, in milliseconds.
    pub elapsed_ms: u64,
    /// What the session is waiting for, other than a shard.
    pub state: String,
    /// Running statement, with placeholders for values; null without the `statements` scope.
    pub statement: Option<String>,
    /// Digest id of the running statement; null if there is none, or if it is very long.
    #[serde(default)]
    pub digest: Option<String>,
    /// Why the session holds shard connections between statements; null if it holds none.
    pub pinned_by: Option<String>,
}

/// A row of `SHOW TRANSACTIONS`, keyed by column name.
pub type TransactionRow = BTreeMap<String, Option<String>>;

/// How much statement detail a caller may see.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StatementVisibility {
    /// Statistics only.
    Counts,
    /// SQL text, with placeholders for values.
    Texts,
    /// SQL text including values.
    Values,
}

/// The plan of a statement.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PlanView {
    /// Lines of the `EXPLAIN SHARDING` output.
    pub plan: Vec<String>,
    /// Each shard's `EXPLAIN` output, if requested.
    #[serde(default)]
    pub servers: Vec<ServerPlanView>,
}

/// One shard's `EXPLAIN` output for its part of a statement.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ServerPlanView {
    /// Shard name.
    pub shard: String,
    /// SQL that the shard would receive.
    pub statement: String,
    /// Column names of the `EXPLAIN` output.
    pub columns: Vec<String>,
    /// Rows of the `EXPLAIN` output.
    pub rows: Vec<Vec<Option<String>>>,
    /// Why there is no output.
    pub problem: Option<String>,
}

impl From<ServerPlan> for ServerPlanView {
    fn from(one: ServerPlan) -> Self {
        let ServerPlan { shard, statement, plan } = one;
        let view = Self { shard, statement, ..Self::default() };
        match plan {
            Ok(table) => Self { columns: table.columns, rows: table.rows, ..view },
            Err(problem) => Self { problem: Some(problem), ..view },
        }
    }
}

/// A time series of statement metrics.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SeriesView {
    /// Length of each point's interval, in seconds.
    pub step_s: u64,
    /// Data points, oldest first.
    pub points: Vec<PointView>,
    /// Data that is missing from the series, and why.
    #[serde(default)]
    pub missing: Vec<String>,
}

/// Statistics for one digest: statements that differ only in their values.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct DigestView {
    /// Digest id, in hexadecimal.
    pub id: String,
    /// Default database of the statements.
    pub database: Option<String>,
    /// SQL text, with placeholders for values; null without the `statements` scope.
    pub text: Option<String>,
    /// Number of executions.
    pub calls: u64,
    /// Number of failed executions.
    pub errors: u64,
    /// Total latency, in microseconds.
    pub total_us: u64,
    /// Mean latency, in microseconds.
    pub mean_us: u64,
    /// Median latency, in microseconds.
    pub p50_us: Option<u64>,
    /// 99th percentile latency, in microseconds.
    pub p99_us: Option<u64>,
    /// Maximum latency, in microseconds.
    pub max_us: u64,
    /// Mean number of shards per execution.
    pub shards_touched: f64,
    /// Number of cross-shard executions.
    pub several_shards: u64,
    /// Number of executions that copied a whole table of at least 100,000 rows.
    #[serde(default)]
    pub table_copies: u64,
    /// Rows returned or changed by all executions.
    #[serde(default)]
    pub rows: u64,
    /// Rows that the shards sent to merges and compute nodes for all executions.
    #[serde(default)]
    pub rows_fetched: u64,
    /// Time of the first execution, in Unix seconds.
    pub first_unix_s: u64,
    /// Time of the last execution, in Unix seconds.
    pub last_unix_s: u64,
}

/// A list of digest statistics.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DigestListing {
    /// Format version: `shardline/v1`.
    pub api_version: String,
    /// Always `DigestList`.
    pub kind: String,
    /// Digests, in the requested order.
    pub items: Vec<DigestView>,
    /// Combined statistics of all evicted digests.
    pub other: Option<DigestView>,
    /// Time at which collection started, in Unix seconds.
    #[serde(rename = "since_unix_s")]
    pub since_unix_s: u64,
    /// Proxies whose statistics are missing.
    #[serde(default)]
    pub missing: Vec<String>,
}

/// One shard's timing in a slow statement.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ShardTimeView {
    /// Shard name.
    pub shard: String,
    /// Milliseconds from statement start to the end of the shard's response; null if not timed.
    pub ms: Option<f64>,
}

impl ShardTimeView {
    /// Formats the timing for display.
    pub fn text(&self) -> String {
        let ms = self.ms.map_or_else(|| "?".to_owned(), |ms| format!("{ms} ms"));
        format!("{} {ms}", self.shard)
    }
}

/// A slow statement.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SlowView {
    /// Sequence number, starting at 1 in each proxy.
    pub number: u64,
    /// Id of the proxy that ran the statement.
    pub proxy: u32,
    /// End time, in Unix seconds.
    pub unix_s: u64,
    /// Latency, in milliseconds.
    pub ms: f64,
    /// Digest id.
    pub digest: String,
    /// SQL text, with placeholders for values; null without the `statements` scope.
    pub text: Option<String>,
    /// SQL text including values; null if it is too long, or without the `values` scope.
    #[serde(default)]
    pub sample: Option<String>,
    /// Default database of the statement.
    pub database: Option<String>,
    /// SQL user name.
    pub user: String,
    /// Client address.
    pub host: String,
    /// Session id.
    pub session: u32,
    /// MySQL error number; null if the statement succeeded.
    pub error: Option<u16>,
    /// Timing for each shard that the statement ran on.
    pub shards: Vec<ShardTimeView>,
    /// The latency by phase. The phases add up to `ms`.
    #[serde(default)]
    pub timings: TimingsView,
    /// Rows returned or changed.
    #[serde(default)]
    pub rows: u64,
}

/// A statement's latency by phase, in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct TimingsView {
    /// Waiting for a backend connection or a compute node.
    pub connection_ms: f64,
    /// Waiting for locks or a cutover. Waits for row locks are sampled once per second.
    pub locks_ms: f64,
    /// Planning, and waiting for the shards.
    pub shards_ms: f64,
    /// Loading a compute node and running the statement there.
    pub compute_ms: f64,
    /// Merging and sending rows.
    pub merge_ms: f64,
    /// Committing.
    pub commit_ms: f64,
}

impl TimingsView {
    /// Returns the phases in the order of [`shardline_stats::Phase::NAMES`].
    pub fn all(&self) -> [f64; 6] {
        [
            self.connection_ms,
            self.locks_ms,
            self.shards_ms,
            self.compute_ms,
            self.merge_ms,
            self.commit_ms,
        ]
    }
}

/// The sort order of digests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DigestOrder {
    /// By total latency.
    Time,
    /// By number of executions.
    Calls,
    /// By number of failed executions.
    Errors,
    /// By 99th percentile latency.
    P99,
}

impl DigestOrder {
    /// Parses the name of a sort order.
    pub fn of(name: &str) -> Option<Self> {
        match name {
            "time" => Some(Self::Time),
            "calls" => Some(Self::Calls),
            "errors" => Some(Self::Errors),
            "p99" => Some(Self::P99),
            _ => None,
        }
    }
}

impl Statistics {
    /// Returns the proxy in this process.
    ///
    /// # Errors
    /// This process has no proxy.
    pub fn inside(&self) -> Result<&ProxyHandle, OperationError> {
        self.inside.get().ok_or_else(|| {
            OperationError::unavailable("no_proxy", "this process does not run a proxy")
        })
    }

    /// Lists the sessions of all proxies, with their SQL text if `texts` is set.
    ///
    /// # Errors
    /// This process has no proxy.
    pub async fn session_rows(&self, texts: bool) -> Result<Listing<SessionRow>, OperationError> {
        let (sessions, missing) = self.inside()?.all_sessions().await;
        let rows = sessions.into_iter().map(|one| session_row(one, texts)).collect();
        Ok(Listing { missing, ..Listing::of("SessionList", rows) })
    }

    /// Kills a session on any proxy, or only its running statement.
    ///
    /// # Errors
    /// The session does not exist, or its proxy is unreachable.
    pub async fn kill_session(&self, id: u64, query_only: bool) -> Result<(), OperationError> {
        let kill = if query_only { Kill::Query } else { Kill::Connection };
        self.inside()?.kill(id, kill).await.map_err(|error| match error.number {
            er::NO_SUCH_THREAD => {
                OperationError::not_found("session", id).hint("it may have ended")
            }
            _ => OperationError::unavailable("proxy", error.message_text()),
        })
    }

    /// Lists unfinished distributed transactions.
    ///
    /// # Errors
    /// This process has no proxy.
    pub fn transaction_rows(&self) -> Result<Vec<TransactionRow>, OperationError> {
        let table = self.inside()?.transactions();
        let row = |row: Vec<Option<String>>| table.columns.iter().cloned().zip(row).collect();
        Ok(table.rows.into_iter().map(row).collect())
    }

    /// Plans a statement without running it. `servers` adds each shard's `EXPLAIN` output.
    ///
    /// # Errors
    /// The statement cannot be planned.
    pub async fn explain(
        &self,
        database: Option<&str>,
        sql: &str,
        servers: bool,
    ) -> Result<PlanView, OperationError> {
        let explained = self.inside()?.explain(database, sql, servers).await;
        let (plan, servers) = explained.map_err(|error| {
            OperationError::new(Problem::Usage, "statement", error.message_text())
        })?;
        Ok(PlanView { plan, servers: servers.into_iter().map(ServerPlanView::from).collect() })
    }

    /// Returns cluster-wide metrics: from live proxies up to 10 minutes, else from history.
    ///
    /// # Errors
    /// This process has no proxy, or the metadata service is unreachable.
    pub async fn series(&self, span: Duration) -> Result<SeriesView, OperationError> {
        let (step_s, points, missing) = match span <= SECONDS_KEPT {
            true => {
                let points = self.all_points(span, PEER_TIMEOUT).await?;
                (1, points.value, points.missing)
            }
            false => self.inside()?.history(span).await,
        };
        Ok(SeriesView { step_s, points: points.iter().map(PointView::from).collect(), missing })
    }

    /// Lists digest statistics, aggregated over all proxies.
    ///
    /// # Errors
    /// This process has no proxy, or the metadata service is unreachable.
    pub async fn digests(
        &self,
        order: DigestOrder,
        limit: usize,
        database: Option<&str>,
        texts: bool,
    ) -> Result<DigestListing, OperationError> {
        let ClusterWide { value: (totals, since_unix_s), missing } = self.all_digests().await?;
        let wanted = |stat: &DigestStat| database.is_none() || stat.database.as_deref() == database;
        let mut all: Vec<DigestStat> = totals.digests.into_iter().filter(wanted).collect();
        all.sort_by_key(|stat| {
            std::cmp::Reverse(match order {
                DigestOrder::Time => stat.total.as_micros() as u64,
                DigestOrder::Calls => stat.calls,
                DigestOrder::Errors => stat.errors,
                DigestOrder::P99 => stat.times.quantile_us(0.99).unwrap_or(0),
            })
        });
        all.truncate(limit);
        let other =
            (totals.other.calls > 0 && database.is_none()).then(|| digest(&totals.other, false));
        Ok(DigestListing {
            api_version: "shardline/v1".to_owned(),
            kind: "DigestList".to_owned(),
            items: all.iter().map(|stat| digest(stat, texts)).collect(),
            other,
            since_unix_s,
            missing,
        })
    }

    /// Returns the statistics of one digest.
    ///
    /// # Errors
    /// The digest does not exist.
    pub async fn digest(&self, id: &str, texts: bool) -> Result<DigestView, OperationError> {
        let (totals, _) = self.all_digests().await?.value;
        let found = totals.digests.iter().find(|stat| name(stat.id) == id);
        found.map(|stat| digest(stat, texts)).ok_or_else(|| OperationError::not_found("digest", id))
    }

    /// Lists the slow statements that the proxies have in memory, newest first.
    ///
    /// # Errors
    /// This process has no proxy, or the metadata service is unreachable.
    pub async fn slow(
        &self,
        limit: usize,
        sight: StatementVisibility,
    ) -> Result<Listing<SlowView>, OperationError> {
        let (slow, catalog) = (self.all_slow(0).await?, self.control.catalog());
        let newest = slow.value.iter().rev().take(limit);
        let items = newest.map(|one| slow_view(&catalog, one, sight)).collect();
        Ok(Listing { missing: slow.missing, ..Listing::of("SlowList", items) })
    }

    /// Builds the view of a slow statement, with only the detail that `sight` allows.
    pub fn slow_view(&self, slow: &SlowStatement, sight: StatementVisibility) -> SlowView {
        slow_view(&self.control.catalog(), slow, sight)
    }
}

fn session_row(session: SessionSnapshot, texts: bool) -> SessionRow {
    SessionRow {
        id: session.id,
        proxy: session.id >> COUNTER_BITS,
        user: session.user,
        host: session.host,
        database: session.database,
        command: session.command.into_owned(),
        elapsed_ms: session.elapsed.as_millis() as u64,
        state: session.state.into_owned(),
        statement: session.statement.filter(|_| texts),
        digest: session.digest.map(name),
        pinned_by: session.pinned_by,
    }
}

pub(super) fn name(id: u64) -> String {
    format!("{id:016x}")
}

pub(super) fn digest(stat: &DigestStat, texts: bool) -> DigestView {
    let total_us = stat.total.as_micros() as u64;
    DigestView {
        id: name(stat.id),
        database: stat.database.as_deref().map(str::to_owned),
        text: texts.then(|| stat.text.to_string()),
        calls: stat.calls,
        errors: stat.errors,
        total_us,
        mean_us: total_us / stat.calls.max(1),
        p50_us: stat.times.quantile_us(0.5),
        p99_us: stat.times.quantile_us(0.99),
        max_us: stat.longest.as_micros() as u64,
        shards_touched: stat.shards as f64 / stat.calls.max(1) as f64,
        several_shards: stat.several_shards,
        table_copies: stat.table_copies,
        rows: stat.rows,
        rows_fetched: stat.rows_fetched,
        first_unix_s: stat.first_unix_s,
        last_unix_s: stat.last_unix_s,
    }
}

pub(super) fn slow_view(
    catalog: &Catalog,
    slow: &SlowStatement,
    sight: StatementVisibility,
) -> SlowView {
    let ms = |time: Duration| (time.as_secs_f64() * 10_000.0).round() / 10.0;
    let shards = slow.shards.iter().map(|one| {
        let shard = catalog.shards.get(&one.shard);
        ShardTimeView {
            shard: shard.map_or_else(|| one.shard.to_string(), |shard| shard.name.clone()),
            ms: one.took.map(ms),
        }
    });
    let [connection_ms, locks_ms, shards_ms, compute_ms, merge_ms, commit_ms] =
        slow.timings.0.map(|us| ms(Duration::from_micros(us)));
    SlowView {
        timings: TimingsView {
            connection_ms,
            locks_ms,
            shards_ms,
            compute_ms,
            merge_ms,
            commit_ms,
        },
        rows: slow.rows,
        number: slow.number,
        proxy: slow.session >> COUNTER_BITS,
        unix_s: slow.unix_ms / 1_000,
        ms: ms(slow.took),
        digest: name(slow.digest),
        text: (sight >= StatementVisibility::Texts).then(|| slow.text.to_string()),
        sample: slow
            .sample
            .as_deref()
            .filter(|_| sight >= StatementVisibility::Values)
            .map(str::to_owned),
        database: slow.database.as_deref().map(str::to_owned),
        user: slow.user.clone(),
        host: slow.host.clone(),
        session: slow.session,
        error: slow.error,
        shards: shards.collect(),
    }
}

/// Statement metrics for one time interval.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct PointView {
    /// End of the interval, in Unix seconds.
    pub unix_s: u64,
    /// Statements completed per second.
    pub statements_per_s: f64,
    /// Statements failed per second.
    pub errors_per_s: f64,
    /// Median latency, in microseconds.
    pub p50_us: Option<u64>,
    /// 99th percentile latency, in microseconds.
    pub p99_us: Option<u64>,
    /// Peak number of sessions.
    pub sessions: u64,
    /// Peak number of concurrently running statements.
    pub running: u64,
}

impl From<&Point> for PointView {
    fn from(point: &Point) -> Self {
        let rate = |count: u64| count as f64 / point.seconds.max(1) as f64;
        Self {
            unix_s: point.unix_s,
            statements_per_s: rate(point.statements),
            errors_per_s: rate(point.errors),
            p50_us: point.p50_us(),
            p99_us: point.p99_us(),
            sessions: point.sessions,
            running: point.running,
        }
    }
}
