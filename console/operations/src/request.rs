//! JSON request types for rebalancing and job control.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shardline_rebalancer::plan::{Measure, RebalancePlan};

/// A rebalance goal, with the tables and shards that it applies to. Set exactly one goal.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct PlanRequest {
    /// Balance the data across all shards, or across those in `to`.
    pub all: bool,
    /// Names of the target shards.
    pub to: Vec<String>,
    /// Move all data off this shard.
    pub drain: Option<String>,
    /// Measure to balance by: `slots`, `rows`, `bytes` or `load`.
    #[schemars(with = "Option<String>")]
    pub by: Option<Measure>,
    /// With `all` or `drain`: also split declared ranges, and take values out of a `DEFAULT` list.
    pub allow_split: bool,
    /// Limit the plan to these tables (`database.table`) and those colocated with them.
    pub tables: Vec<String>,
    /// Move these slots of a hash-sharded table, as in `0-99,200`.
    pub slots: Option<String>,
    /// Move this key range, as `first..end`. The end is exclusive; either bound may be empty.
    pub range: Option<String>,
    /// Move these values of a list-sharded table.
    pub values: Vec<String>,
    /// Give this key a shard of its own.
    pub isolate: Option<String>,
    /// Split a range at this key and move the upper part to the shard in `to`.
    pub split: Option<String>,
    /// Merge the range that contains this key with the range below it.
    pub merge: Option<String>,
    /// Maximum copy rate in MB/s, used to estimate the duration.
    pub max_mbps: Option<u32>,
    /// Also forecast how the statements of recent hours would be routed after the rebalance.
    pub simulate: bool,
}

/// The stage at which a job stops and waits for the operator.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum UntilRequest {
    /// Stop when all data is ready for cutover.
    Ready,
    /// Stop after cutover, while rollback is still possible.
    #[default]
    Moved,
    /// Run to completion, after which rollback is impossible.
    Finished,
}

/// Throttle settings for a job. Omitted fields are unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ThrottleRequest {
    /// Maximum copy rate, in MB/s; 0 means unlimited.
    pub max_mbps: Option<u32>,
    /// Replica lag above which the copy slows down, in ms; 0 restores the default of 10 s.
    pub lag_max_ms: Option<u32>,
    /// Client p99 latency above which the copy slows down, in ms; 0 restores the default: twice the
    /// latency without the copy, and at least 5 ms.
    pub p99_max_ms: Option<u32>,
    /// Daily window in which the job may run, as `01:00-05:00` (UTC), or `always`.
    pub window: Option<String>,
    /// Rate below which client latency does not slow the copy, in MB/s; 0 removes it.
    pub min_mbps: Option<u32>,
    /// When the copy must be complete, whatever the clients' latency: a UTC time as
    /// `2030-01-31 05:00`, a duration from now as `8h`, or `never`.
    pub finish_by: Option<String>,
}

/// A request to start a job from an existing plan or from a goal.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct StartRequest {
    /// A previously created plan. Set either this or `goal`.
    #[schemars(with = "Option<serde_json::Value>")]
    pub plan: Option<RebalancePlan>,
    /// A goal to plan and start immediately.
    pub goal: Option<PlanRequest>,
    /// Stage at which the job stops and waits for the operator.
    pub until: UntilRequest,
    /// Throttle settings.
    pub throttle: ThrottleRequest,
}

/// An action on a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum JobVerb {
    /// Pause the job.
    Pause,
    /// Resume a paused or failed job.
    Resume,
    /// Cut the data over to the target shards.
    Cutover,
    /// Return the data to the source shards.
    Rollback,
    /// Delete the source copies, which makes rollback impossible.
    Finish,
    /// Abandon the job before any cutover.
    Cancel,
}

impl JobVerb {
    /// All job actions.
    pub const ALL: [JobVerb; 6] = [
        JobVerb::Pause,
        JobVerb::Resume,
        JobVerb::Cutover,
        JobVerb::Rollback,
        JobVerb::Finish,
        JobVerb::Cancel,
    ];

    /// Returns the name used in the CLI, the API and SQL.
    pub fn name(self) -> &'static str {
        match self {
            JobVerb::Pause => "pause",
            JobVerb::Resume => "resume",
            JobVerb::Cutover => "cutover",
            JobVerb::Rollback => "rollback",
            JobVerb::Finish => "finish",
            JobVerb::Cancel => "cancel",
        }
    }

    /// Parses a name, ignoring case.
    pub fn of(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|verb| verb.name().eq_ignore_ascii_case(name))
    }
}
