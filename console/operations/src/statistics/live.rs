//! What the proxy of this process sees: sessions, transactions, statements and what they cost.

use super::{Statistics, together::OfAll};
use crate::view::Listing;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_admin::error::{OperationError, Problem};
use shardline_model::catalog::Catalog;
use shardline_proxy::{
    cluster::registry::{COUNTER_BITS, Kill},
    server::{
        inside::{Inside, SeenSession},
        plans::ServerPlan,
    },
    telemetry::stats::{DigestStat, Point, SlowStatement},
};
use std::{collections::BTreeMap, time::Duration};

/// A server's number for a session that there is not.
const NO_SUCH_THREAD: u16 = 1094;

/// Rates of each second are kept for so long, by the proxies themselves.
const SECONDS_KEPT: Duration = Duration::from_secs(600);
/// How long other proxies may take to tell theirs.
const PATIENCE: Duration = Duration::from_secs(5);

/// A session.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SessionRow {
    /// Its connection id, unique in the cluster.
    pub id: u32,
    /// The id of its proxy.
    pub proxy: u32,
    /// Its user.
    pub user: String,
    /// Its client's address.
    pub host: String,
    /// Its database.
    pub database: Option<String>,
    /// `Query`, `Sleep` ...
    pub command: String,
    /// How long it has been doing that.
    pub elapsed_ms: u64,
    /// What it waits for, if not for a shard.
    pub state: String,
    /// What it runs, with marks in place of values; None for whoever may not see statements.
    pub statement: Option<String>,
    /// Why it keeps connections to shards between its statements; None when it keeps none.
    pub pinned_by: Option<String>,
}

/// What is said about transactions: as SHOW TRANSACTIONS, by the names of its columns.
pub type TransactionRow = BTreeMap<String, Option<String>>;

/// How much of statements somebody may see.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Sight {
    /// That there were some.
    Counts,
    /// Their texts, with marks in place of values.
    Texts,
    /// The values too.
    Values,
}

/// What would be done with a statement.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PlanView {
    /// Line by line, as EXPLAIN SHARDING shows it.
    pub plan: Vec<String>,
    /// How servers would run their parts, if they were asked.
    #[serde(default)]
    pub servers: Vec<ServerPlanView>,
}

/// What a server says of its part of a statement.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ServerPlanView {
    /// The shard.
    pub shard: String,
    /// What it would be sent.
    pub statement: String,
    /// The columns of its EXPLAIN.
    pub columns: Vec<String>,
    /// The rows.
    pub rows: Vec<Vec<Option<String>>>,
    /// Why there are none.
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

/// Rates over time.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SeriesView {
    /// Seconds that a point stands for.
    pub step_s: u64,
    /// The points, the newest last.
    pub points: Vec<PointView>,
    /// What is left out.
    #[serde(default)]
    pub missing: Vec<String>,
}

/// A digest: statements that differ in values alone.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct DigestView {
    /// What it is called by.
    pub id: String,
    /// The database it ran in.
    pub database: Option<String>,
    /// Its text, with marks in place of values; None for whoever may not see statements.
    pub text: Option<String>,
    /// How often it ran.
    pub calls: u64,
    /// How often it failed.
    pub errors: u64,
    /// The time that it took, all together.
    pub total_us: u64,
    /// The mean.
    pub mean_us: u64,
    /// Half of all calls took no longer.
    pub p50_us: Option<u64>,
    /// Of a hundred all but one took no longer.
    pub p99_us: Option<u64>,
    /// The longest.
    pub max_us: u64,
    /// Shards of a call, in the mean.
    pub shards_touched: f64,
    /// Calls on more than one shard.
    pub several_shards: u64,
    /// The first call.
    pub first_unix_s: u64,
    /// The last call.
    pub last_unix_s: u64,
}

/// Digests.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DigestListing {
    /// The form's version.
    pub api_version: String,
    /// `DigestList`.
    pub kind: String,
    /// They.
    pub items: Vec<DigestView>,
    /// All that had to make room, in one.
    pub other: Option<DigestView>,
    /// Since when they are counted.
    #[serde(rename = "since_unix_s")]
    pub since_unix_s: u64,
    /// Proxies whose are left out.
    #[serde(default)]
    pub missing: Vec<String>,
}

/// A shard's part of a slow statement.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ShardTimeView {
    /// The shard.
    pub shard: String,
    /// From the statement's beginning to the end of the shard's answer; None when nobody looked.
    pub ms: Option<f64>,
}

impl ShardTimeView {
    /// For people.
    pub fn text(&self) -> String {
        let ms = self.ms.map_or_else(|| "?".to_owned(), |ms| format!("{ms} ms"));
        format!("{} {ms}", self.shard)
    }
}

/// A statement that took long.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SlowView {
    /// Counted from 1 in each proxy.
    pub number: u64,
    /// The proxy.
    pub proxy: u32,
    /// When it ended.
    pub unix_s: u64,
    /// How long it took.
    pub ms: f64,
    /// Its digest.
    pub digest: String,
    /// The digest's text; None for whoever may not see statements.
    pub text: Option<String>,
    /// The text with its values; None when it is long, and for whoever may not see values.
    #[serde(default)]
    pub sample: Option<String>,
    /// The database it ran in.
    pub database: Option<String>,
    /// Who ran it.
    pub user: String,
    /// From where.
    pub host: String,
    /// In which session.
    pub session: u32,
    /// The number of its error.
    pub error: Option<u16>,
    /// The shards it ran on.
    pub shards: Vec<ShardTimeView>,
}

/// By what digests are sorted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DigestOrder {
    /// The time that they took.
    Time,
    /// How often they ran.
    Calls,
    /// How often they failed.
    Errors,
    /// How long they took at worst, but for one in a hundred.
    P99,
}

impl DigestOrder {
    /// The order of a name.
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
    /// The proxy of this process.
    ///
    /// # Errors
    /// There is none.
    pub fn inside(&self) -> Result<&Inside, OperationError> {
        self.inside.get().ok_or_else(|| {
            OperationError::unavailable("no_proxy", "the process that answers has no proxy")
        })
    }

    /// The sessions of all proxies.
    ///
    /// # Errors
    /// This process has no proxy.
    pub async fn session_rows(&self, texts: bool) -> Result<Listing<SessionRow>, OperationError> {
        let (sessions, missing) = self.inside()?.all_sessions().await;
        let rows = sessions.into_iter().map(|one| session_row(one, texts)).collect();
        Ok(Listing { missing, ..Listing::of("SessionList", rows) })
    }

    /// Ends a session of any proxy, or the statement that it runs.
    ///
    /// # Errors
    /// There is none of this id, or its proxy does not answer.
    pub async fn kill_session(&self, id: u64, query_only: bool) -> Result<(), OperationError> {
        let kill = if query_only { Kill::Query } else { Kill::Connection };
        self.inside()?.kill(id, kill).await.map_err(|error| match error.number {
            NO_SUCH_THREAD => OperationError::not_found("session", id).hint("it may have ended"),
            _ => OperationError::unavailable("proxy", error.message_text()),
        })
    }

    /// Transactions over several shards that are not done with.
    ///
    /// # Errors
    /// This process has no proxy.
    pub fn transaction_rows(&self) -> Result<Vec<TransactionRow>, OperationError> {
        let table = self.inside()?.transactions();
        let row = |row: Vec<Option<String>>| table.columns.iter().cloned().zip(row).collect();
        Ok(table.rows.into_iter().map(row).collect())
    }

    /// What would be done with a statement, and what servers say of their parts, if `servers`. It is not run.
    ///
    /// # Errors
    /// It cannot be planned.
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

    /// Rates of all proxies: the last minutes from those that are there, else what the cluster keeps.
    ///
    /// # Errors
    /// This process has no proxy, or the metadata service does not answer.
    pub async fn series(&self, span: Duration) -> Result<SeriesView, OperationError> {
        let (step_s, points, missing) = match span <= SECONDS_KEPT {
            true => {
                let points = self.all_points(span, PATIENCE).await?;
                (1, points.value, points.missing)
            }
            false => self.inside()?.history(span).await,
        };
        Ok(SeriesView { step_s, points: points.iter().map(PointView::from).collect(), missing })
    }

    /// Digests of all proxies.
    ///
    /// # Errors
    /// This process has no proxy, or the metadata service does not answer.
    pub async fn digests(
        &self,
        order: DigestOrder,
        limit: usize,
        database: Option<&str>,
        texts: bool,
    ) -> Result<DigestListing, OperationError> {
        let OfAll { value: (totals, since_unix_s), missing } = self.all_digests().await?;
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

    /// One digest.
    ///
    /// # Errors
    /// There is none of this id.
    pub async fn digest(&self, id: &str, texts: bool) -> Result<DigestView, OperationError> {
        let (totals, _) = self.all_digests().await?.value;
        let found = totals.digests.iter().find(|stat| name(stat.id) == id);
        found.map(|stat| digest(stat, texts)).ok_or_else(|| OperationError::not_found("digest", id))
    }

    /// Slow statements of all proxies, the newest first.
    ///
    /// # Errors
    /// This process has no proxy, or the metadata service does not answer.
    pub async fn slow(
        &self,
        limit: usize,
        sight: Sight,
    ) -> Result<Listing<SlowView>, OperationError> {
        let (slow, catalog) = (self.all_slow(0).await?, self.control.catalog());
        let newest = slow.value.iter().rev().take(limit);
        let items = newest.map(|one| slow_view(&catalog, one, sight)).collect();
        Ok(Listing { missing: slow.missing, ..Listing::of("SlowList", items) })
    }

    /// A slow statement as it is shown.
    pub fn slow_view(&self, slow: &SlowStatement, sight: Sight) -> SlowView {
        slow_view(&self.control.catalog(), slow, sight)
    }
}

fn session_row(session: SeenSession, texts: bool) -> SessionRow {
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
        pinned_by: session.pinned_by,
    }
}

fn name(id: u64) -> String {
    format!("{id:016x}")
}

fn digest(stat: &DigestStat, texts: bool) -> DigestView {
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
        first_unix_s: stat.first_unix_s,
        last_unix_s: stat.last_unix_s,
    }
}

fn slow_view(catalog: &Catalog, slow: &SlowStatement, sight: Sight) -> SlowView {
    let ms = |time: Duration| (time.as_secs_f64() * 10_000.0).round() / 10.0;
    let shards = slow.shards.iter().map(|one| {
        let shard = catalog.shards.get(&one.shard);
        ShardTimeView {
            shard: shard.map_or_else(|| one.shard.to_string(), |shard| shard.name.clone()),
            ms: one.took.map(ms),
        }
    });
    SlowView {
        number: slow.number,
        proxy: slow.session >> COUNTER_BITS,
        unix_s: slow.unix_ms / 1_000,
        ms: ms(slow.took),
        digest: name(slow.digest),
        text: (sight >= Sight::Texts).then(|| slow.text.to_string()),
        sample: slow.sample.as_deref().filter(|_| sight >= Sight::Values).map(str::to_owned),
        database: slow.database.as_deref().map(str::to_owned),
        user: slow.user.clone(),
        host: slow.host.clone(),
        session: slow.session,
        error: slow.error,
        shards: shards.collect(),
    }
}

/// Rates of a moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct PointView {
    /// Its end, in seconds since 1970.
    pub unix_s: u64,
    /// Statements that ended in a second.
    pub statements_per_s: f64,
    /// Those that failed.
    pub errors_per_s: f64,
    /// Half of them took no longer, in microseconds.
    pub p50_us: Option<u64>,
    /// Of a hundred all but one took no longer.
    pub p99_us: Option<u64>,
    /// The most sessions.
    pub sessions: u64,
    /// The most statements that ran at a time.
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
