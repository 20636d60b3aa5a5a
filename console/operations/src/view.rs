//! Result types of operations: plain data shared by the CLI, the API and SQL.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_admin::{error::OperationError, server::RowValues};
use shardline_model::catalog::{Catalog, Shard};
use shardline_rebalancer::plan::RebalancePlan;
use std::sync::Arc;

/// A shard.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ShardView {
    /// Shard id.
    pub id: u32,
    /// Shard name.
    pub name: String,
    /// Address of the primary, as `host:port`.
    pub address: String,
    /// Addresses of the replicas.
    #[serde(default)]
    pub replicas: Vec<String>,
    /// The replicas whose rows may differ from the primary's, which are not promoted automatically.
    #[serde(default)]
    pub differing_replicas: Vec<String>,
    /// Kind and start epoch of the primary change in progress; null if there is none.
    #[serde(default)]
    pub handover: Option<String>,
    /// `serving`, `joining`, `draining` or `computing` (a compute node).
    pub state: String,
    /// Whether the primary is reachable.
    pub up: bool,
    /// Why the primary is unreachable.
    pub problem: Option<String>,
    /// Number of slots owned, summed over all hash placements.
    pub slots: u64,
    /// Number of ranges and list values owned.
    pub intervals_and_values: u64,
    /// Databases that have this shard as their home shard.
    pub home_of: Vec<String>,
    /// Single tables stored on this shard.
    pub single_tables: Vec<String>,
    /// Estimated number of rows.
    pub rows: Option<u64>,
    /// Estimated size of data and indexes, in bytes.
    pub bytes: Option<u64>,
    /// Number of moves to or from this shard.
    pub moves: u64,
}

impl ShardView {
    /// Whether the shard is a compute node, which owns no rows and runs cross-shard statements.
    pub fn is_compute_node(&self) -> bool {
        self.state == "computing"
    }
}

/// One data move of a job.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct MoveView {
    /// Move id.
    pub id: u64,
    /// Job id.
    pub job: u64,
    /// State of the move in the catalog.
    pub state: String,
    /// Tables being moved, as `database.table`.
    pub tables: Vec<String>,
    /// Description of the slots, keys or values being moved.
    pub what: String,
    /// Source shard or shards.
    pub from: String,
    /// Target shard or shards.
    pub to: String,
    /// Number of rows copied.
    pub rows_copied: u64,
    /// Estimated total number of rows; null if only the job's driver knows it.
    pub rows_estimated: Option<u64>,
    /// Number of bytes copied.
    pub bytes_copied: u64,
    /// Whether every row has been copied.
    pub copied: bool,
    /// Current copy rate, in rows per second.
    pub rows_per_second: Option<f64>,
    /// Current copy rate, in bytes per second.
    pub bytes_per_second: Option<f64>,
    /// Estimated time until the copy completes, in seconds.
    pub eta_s: Option<u64>,
    /// Change stream lag, in milliseconds.
    pub lag_ms: Option<u64>,
    /// How long the last cutover held statements, in milliseconds.
    pub pause_ms: Option<u64>,
    /// Number of abandoned cutover attempts.
    pub attempts: Option<u32>,
    /// What the move is waiting for; empty if nothing.
    pub waits_for: String,
    /// Most recent error.
    pub last_error: Option<String>,
}

/// A long-running cluster job.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct JobView {
    /// Job id.
    pub id: u64,
    /// `partial` (a rebalance), `full` (a reshard) or `schema` (a schema change).
    pub kind: String,
    /// One-line description.
    pub summary: String,
    /// Current phase.
    pub phase: String,
    /// Desired state: `ready`, `moved`, `paused`, `cancelled`, `rolled back` or `finished`.
    pub wish: String,
    /// Creation time, in Unix seconds.
    pub created_unix_s: u64,
    /// Proxy incarnation that drives the job; null if none does.
    pub driver: Option<String>,
    /// Whether the responding process drives the job.
    pub driven_here: bool,
    /// Percentage of rows copied, from 0 to 100.
    pub percent: f64,
    /// Number of rows copied.
    pub rows_copied: u64,
    /// Estimated total number of rows; null if only the job's driver knows it.
    pub rows_estimated: Option<u64>,
    /// Number of bytes copied.
    pub bytes_copied: u64,
    /// Current copy rate, in rows per second.
    pub rows_per_second: f64,
    /// Current copy rate, in bytes per second.
    pub bytes_per_second: f64,
    /// Estimated time until the copy completes, in seconds.
    pub eta_s: Option<u64>,
    /// Highest change stream lag among the moves, in milliseconds.
    pub lag_ms: Option<u64>,
    /// Change stream lag below which a cutover can start, in milliseconds.
    pub lag_gate_ms: u64,
    /// Longest time that a cutover held statements, in milliseconds.
    pub pause_ms: Option<u64>,
    /// Number of abandoned cutover attempts.
    pub attempts: u32,
    /// What the job is waiting for; empty if nothing.
    pub waits_for: String,
    /// Most recent error.
    pub last_error: Option<String>,
    /// Maximum copy rate, in MB/s; null means unlimited.
    pub max_mbps: Option<u32>,
    /// Replica lag limit, in milliseconds; null means the default of 10 s.
    pub lag_max_ms: Option<u32>,
    /// Client p99 latency limit, in milliseconds; null means 1.5x the latency without the copy.
    pub p99_max_ms: Option<u32>,
    /// Duty cycle: the fraction of time spent copying, from 0 to 1.
    pub share: Option<f64>,
    /// Current client p99 latency, in milliseconds.
    pub clients_p99_ms: Option<f64>,
    /// Client p99 latency above which the copy throttles itself, in milliseconds.
    pub clients_p99_limit_ms: Option<f64>,
    /// Daily window in which the job may run, in UTC; null means always.
    pub window: Option<String>,
    /// Rate below which client latency does not slow the copy, in MB/s.
    #[serde(default)]
    pub min_mbps: Option<u32>,
    /// When the copy must be complete, in Unix seconds.
    #[serde(default)]
    pub finish_by_unix_s: Option<u64>,
    /// Whether the job has ended.
    pub is_over: bool,
    /// Actions that are currently allowed.
    pub verbs: Vec<String>,
    /// CLI commands for those actions.
    pub next_steps: Vec<String>,
    /// Moves that have not ended.
    pub moves: Vec<MoveView>,
}

/// A job event that the responding process observed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct EventView {
    /// Event time, in Unix seconds.
    pub unix_s: u64,
    /// Job id.
    pub job: u64,
    /// Description of the event.
    pub text: String,
}

/// The result of starting a rebalance or a drain.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename = "Started")]
pub struct StartResult {
    /// The new job; null if there was nothing to move.
    pub job: Option<JobView>,
    /// Ids of the jobs that move single tables; each finishes automatically.
    #[serde(default)]
    pub table_jobs: Vec<u64>,
    /// The plan that the job executes.
    #[schemars(with = "serde_json::Value")]
    pub plan: RebalancePlan,
}

impl StartResult {
    /// Returns the ids of all started jobs.
    pub fn jobs(&self) -> Vec<u64> {
        self.job.iter().map(|job| job.id).chain(self.table_jobs.iter().copied()).collect()
    }
}

/// A list response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Listing<T> {
    /// Format version: `shardline/v1`.
    pub api_version: String,
    /// List type, such as `ShardList`.
    pub kind: String,
    /// The listed items.
    pub items: Vec<T>,
    /// Data that is missing from the list, and why.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<String>,
}

impl<T> Listing<T> {
    /// Creates a list of the given kind.
    pub fn of(kind: &str, items: Vec<T>) -> Self {
        let (api_version, kind) = ("shardline/v1".to_owned(), kind.to_owned());
        Self { api_version, kind, items, missing: Vec::new() }
    }
}

/// Looks up a shard by name.
pub(crate) fn named<'a>(
    catalog: &'a Catalog,
    name: &str,
) -> Result<&'a Arc<Shard>, OperationError> {
    catalog
        .shard_named(name)
        .ok_or_else(|| OperationError::not_found("shard", name).hint("run `shardline shard list`"))
}

/// Returns a column as a string, lossily; NULL becomes the empty string.
pub(crate) fn text(row: &RowValues, place: usize) -> String {
    let value = row.get(place).and_then(Option::as_ref);
    value.map_or_else(String::new, |bytes| String::from_utf8_lossy(bytes).into_owned())
}
