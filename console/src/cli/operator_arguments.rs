//! Command-line arguments for shards, rebalancing and jobs.

use super::arguments::{DirArguments, Output};
use clap::{Args, Subcommand, ValueEnum, builder::BoolishValueParser};
use shardline_operations::{PlanRequest, ThrottleRequest, UntilRequest};
use shardline_rebalancer::plan::Measure;
use std::path::PathBuf;

/// Selects the cluster to connect to.
#[derive(Args, Clone, Debug)]
pub struct ConnectionArguments {
    /// Directory of the local cluster.
    #[command(flatten)]
    pub dir: DirArguments,
    /// API address of a remote proxy: HOST:PORT or `https://HOST:PORT`
    #[arg(long, env = "SHARDLINE_API", value_name = "ADDRESS")]
    pub api: Option<String>,
    /// File that contains an API token [default: SHARDLINE_TOKEN, or the local cluster's token]
    #[arg(long, env = "SHARDLINE_TOKEN_FILE", value_name = "FILE")]
    pub token_file: Option<PathBuf>,
    /// CA certificates for verifying an HTTPS API (PEM)
    #[arg(long, env = "SHARDLINE_API_CA", value_name = "FILE")]
    pub api_ca: Option<PathBuf>,
}

/// Selects the cluster and the output format.
#[derive(Args, Clone, Debug)]
pub struct ApiArguments {
    /// Connection options.
    #[command(flatten)]
    pub place: ConnectionArguments,
    /// Output format
    #[arg(short, long, env = "SHARDLINE_OUTPUT", default_value = "table", value_name = "FORMAT")]
    pub output: Output,
}

/// Confirmation options.
#[derive(Args, Clone, Copy, Debug)]
pub struct ConsentArguments {
    /// Skip the confirmation prompt
    #[arg(short, long, env = "SHARDLINE_YES", value_parser = BoolishValueParser::new())]
    pub yes: bool,
    /// Show what would be done without doing it
    #[arg(long, env = "SHARDLINE_DRY_RUN", value_parser = BoolishValueParser::new())]
    pub dry_run: bool,
}

/// Controls how long a command waits for its result.
#[derive(Args, Clone, Copy, Debug)]
pub struct WaitArguments {
    /// Return immediately and leave the job running
    #[arg(long, env = "SHARDLINE_NO_WAIT", value_parser = BoolishValueParser::new())]
    pub no_wait: bool,
    /// Stop waiting after this many seconds
    #[arg(long, env = "SHARDLINE_TIMEOUT_S", value_name = "SECONDS")]
    pub timeout_s: Option<u64>,
}

/// The measure by which shards are balanced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum BalanceBy {
    /// Number of slots; range and list tables use the row count.
    Slots,
    /// Row count.
    Rows,
    /// Data size.
    Bytes,
    /// Statement load over the last few hours.
    Load,
}

/// The stage at which a job stops and waits for the operator.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum UntilArgument {
    /// Data is copied and ready; run `rebalance cutover` to continue.
    Ready,
    /// Cutover is complete and can still be rolled back.
    #[default]
    Moved,
    /// The job is finished and cannot be rolled back.
    Finished,
}

impl From<UntilArgument> for UntilRequest {
    fn from(until: UntilArgument) -> Self {
        match until {
            UntilArgument::Ready => UntilRequest::Ready,
            UntilArgument::Moved => UntilRequest::Moved,
            UntilArgument::Finished => UntilRequest::Finished,
        }
    }
}

/// The goal of a rebalance: which data should be on which shards.
#[derive(Args, Clone, Debug, Default)]
pub struct GoalArguments {
    /// Balance all data across all shards
    #[arg(long, env = "SHARDLINE_ALL", value_parser = BoolishValueParser::new())]
    pub all: bool,
    /// Move all data off this shard
    #[arg(long, env = "SHARDLINE_DRAIN", value_name = "SHARD")]
    pub drain: Option<String>,
    /// With --all or --drain: also split declared ranges, and take values out of a DEFAULT list
    #[arg(long, env = "SHARDLINE_ALLOW_SPLIT", value_parser = BoolishValueParser::new())]
    pub allow_split: bool,
    /// Move only this table and the tables colocated with it (repeatable)
    #[arg(long = "table", env = "SHARDLINE_TABLE", value_name = "DATABASE.TABLE")]
    pub tables: Vec<String>,
    /// Comma-separated target shards; with --all, the only shards that hold data afterwards
    #[arg(long, env = "SHARDLINE_TO", value_name = "SHARDS", value_delimiter = ',')]
    pub to: Vec<String>,
    /// Measure by which to balance the shards
    #[arg(long, env = "SHARDLINE_BY", value_name = "MEASURE")]
    pub by: Option<BalanceBy>,
    /// Move these slots of a hash-sharded table, such as 0-99,200
    #[arg(long, env = "SHARDLINE_SLOTS", value_name = "SLOTS")]
    pub slots: Option<String>,
    /// Move this key range of a range-sharded table: FIRST..END (END exclusive; both optional)
    #[arg(long, env = "SHARDLINE_RANGE", value_name = "KEYS")]
    pub range: Option<String>,
    /// Move this value of a list-sharded table (repeatable)
    #[arg(long = "value", env = "SHARDLINE_VALUE", value_name = "KEY")]
    pub values: Vec<String>,
    /// Move this key to a shard of its own
    #[arg(long, env = "SHARDLINE_ISOLATE", value_name = "KEY")]
    pub isolate: Option<String>,
    /// Split the range at this key and move the upper part, including the key, to --to
    #[arg(long, env = "SHARDLINE_SPLIT", value_name = "KEY")]
    pub split: Option<String>,
    /// Merge the range that contains this key with the range below it
    #[arg(long, env = "SHARDLINE_MERGE", value_name = "KEY")]
    pub merge: Option<String>,
}

impl GoalArguments {
    /// Converts the arguments to an API request.
    pub fn request(&self, max_mbps: Option<u32>, simulate: bool) -> PlanRequest {
        PlanRequest {
            all: self.all,
            allow_split: self.allow_split,
            to: self.to.clone(),
            drain: self.drain.clone(),
            by: self.by.map(|by| match by {
                BalanceBy::Slots => Measure::Slots,
                BalanceBy::Rows => Measure::Rows,
                BalanceBy::Bytes => Measure::Bytes,
                BalanceBy::Load => Measure::Load,
            }),
            tables: self.tables.clone(),
            slots: self.slots.clone(),
            range: self.range.clone(),
            values: self.values.clone(),
            isolate: self.isolate.clone(),
            split: self.split.clone(),
            merge: self.merge.clone(),
            max_mbps,
            simulate,
        }
    }
}

/// Throttling options of a job.
#[derive(Args, Clone, Debug, Default)]
pub struct ThrottleArguments {
    /// Maximum copy rate in MB/s; 0 means unlimited
    #[arg(long, env = "SHARDLINE_MAX_MBPS", value_name = "MB")]
    pub max_mbps: Option<u32>,
    /// Slow down while replica lag exceeds this many milliseconds; 0 means the default, 10000
    #[arg(long, env = "SHARDLINE_LAG_MAX_MS", value_name = "MS")]
    pub lag_max_ms: Option<u32>,
    /// Slow down while client p99 latency exceeds this many milliseconds; 0 means the default: twice
    /// the latency without the copy, and at least 5
    #[arg(long, env = "SHARDLINE_P99_MAX_MS", value_name = "MS")]
    pub p99_max_ms: Option<u32>,
    /// Run only in this daily time window (UTC), such as 01:00-05:00, or always
    #[arg(long, env = "SHARDLINE_WINDOW", value_name = "WINDOW")]
    pub window: Option<String>,
    /// Do not slow down below this rate in MB/s for the sake of client latency; 0 removes it
    #[arg(long, env = "SHARDLINE_MIN_MBPS", value_name = "MB")]
    pub min_mbps: Option<u32>,
    /// Copy fast enough to be done by a UTC time ('2030-01-31 05:00'), within a duration (8h), or never
    #[arg(long, env = "SHARDLINE_FINISH_BY", value_name = "TIME")]
    pub finish_by: Option<String>,
}

impl ThrottleArguments {
    /// Converts the arguments to an API request.
    pub fn request(&self) -> ThrottleRequest {
        ThrottleRequest {
            max_mbps: self.max_mbps,
            lag_max_ms: self.lag_max_ms,
            p99_max_ms: self.p99_max_ms,
            window: self.window.clone(),
            min_mbps: self.min_mbps,
            finish_by: self.finish_by.clone(),
        }
    }
}

/// Subcommands of `shardline shard`.
#[derive(Clone, Debug, Subcommand)]
pub enum ShardVerb {
    /// List all shards
    List(ApiArguments),
    /// Show the details of a shard
    Show(ShardNameArguments),
    /// Add a shard; it receives the schema at once, and data at the next rebalance
    Add(ShardAddArguments),
    /// Move all data off a shard
    Drain(ShardDrainArguments),
    /// Remove an empty shard from the cluster
    Remove(ShardRemoveArguments),
    /// Promote a replica to primary; statements pause briefly but do not fail
    Switchover(ReplicaArguments),
    /// Add a replica to a shard online
    AddReplica(AddReplicaArguments),
    /// Remove a replica from a shard
    RemoveReplica(RemoveReplicaArguments),
    /// Show or set the failover policy for failed primaries
    Failover(FailoverArguments),
    /// Show the supervisor's journal of observations, decisions and actions
    Journal(ApiArguments),
}

/// Arguments of `shardline shard switchover`.
#[derive(Args, Clone, Debug)]
pub struct ReplicaArguments {
    /// Shard name
    #[arg(env = "SHARDLINE_SHARD")]
    pub name: String,
    /// New primary: HOST:PORT, a port, or a name such as s1-r1 [default: a caught-up replica]
    #[arg(long, env = "SHARDLINE_TO", value_name = "REPLICA")]
    pub to: Option<String>,
    /// If the primary is unreachable or has lost data, promote the best server that responds;
    /// lists the commits that may be lost, and asks first
    #[arg(long, env = "SHARDLINE_FORCE_SWITCHOVER", value_parser = BoolishValueParser::new())]
    pub force: bool,
    /// Confirmation options.
    #[command(flatten)]
    pub consent: ConsentArguments,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Arguments of `shardline shard add-replica`.
#[derive(Args, Clone, Debug)]
pub struct AddReplicaArguments {
    /// Shard name
    #[arg(env = "SHARDLINE_SHARD")]
    pub name: String,
    /// Start a new server on this machine, in the local cluster's directory
    #[arg(long, env = "SHARDLINE_LOCAL", value_parser = BoolishValueParser::new(), conflicts_with = "server")]
    pub local: bool,
    /// Use this running server (HOST:PORT), which must be empty or a copy of the primary
    #[arg(long, env = "SHARDLINE_SERVER", value_name = "ADDRESS")]
    pub server: Option<String>,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Arguments of `shardline shard remove-replica`.
#[derive(Args, Clone, Debug)]
pub struct RemoveReplicaArguments {
    /// Shard name
    #[arg(env = "SHARDLINE_SHARD")]
    pub name: String,
    /// Replica to remove: HOST:PORT, a port, or a name such as s1-r1
    #[arg(env = "SHARDLINE_REPLICA")]
    pub replica: String,
    /// Remove it even if it or the primary is unreachable; writes that only it has are lost
    #[arg(long, env = "SHARDLINE_FORCE", value_parser = BoolishValueParser::new())]
    pub force: bool,
    /// Confirmation options.
    #[command(flatten)]
    pub consent: ConsentArguments,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Arguments of `shardline shard failover`.
#[derive(Args, Clone, Debug)]
pub struct FailoverArguments {
    /// Failover policy: auto, suggest or off; omit to show the current policy
    #[arg(env = "SHARDLINE_FAILOVER")]
    pub policy: Option<String>,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Arguments of commands that act on one shard.
#[derive(Args, Clone, Debug)]
pub struct ShardNameArguments {
    /// Shard name
    #[arg(env = "SHARDLINE_SHARD")]
    pub name: String,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Arguments of `shardline shard add`.
#[derive(Args, Clone, Debug)]
pub struct ShardAddArguments {
    /// Name of the new shard
    #[arg(env = "SHARDLINE_SHARD")]
    pub name: String,
    /// Start a new server on this machine, in the local cluster's directory
    #[arg(long, env = "SHARDLINE_LOCAL", value_parser = BoolishValueParser::new(), conflicts_with = "primary")]
    pub local: bool,
    /// Use this running server (HOST:PORT) as the primary
    #[arg(long, env = "SHARDLINE_PRIMARY", value_name = "ADDRESS")]
    pub primary: Option<String>,
    /// Comma-separated replicas, each as HOST:PORT
    #[arg(long, env = "SHARDLINE_REPLICAS", value_name = "ADDRESSES", value_delimiter = ',')]
    pub replicas: Vec<String>,
    /// Add it as a compute node, which stores no rows and runs cross-shard statements
    #[arg(long, env = "SHARDLINE_COMPUTE", value_parser = BoolishValueParser::new())]
    pub compute: bool,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Arguments of `shardline shard drain`.
#[derive(Args, Clone, Debug)]
pub struct ShardDrainArguments {
    /// Shard name
    #[arg(env = "SHARDLINE_SHARD")]
    pub name: String,
    /// Allow new data on the shard again; data that has already moved is not moved back
    #[arg(long, env = "SHARDLINE_UNDO", value_parser = BoolishValueParser::new())]
    pub undo: bool,
    /// Stage at which the job stops
    #[arg(long, env = "SHARDLINE_UNTIL", value_name = "STAGE", default_value = "moved")]
    pub until: UntilArgument,
    /// Throttling options.
    #[command(flatten)]
    pub throttle: ThrottleArguments,
    /// Confirmation options.
    #[command(flatten)]
    pub consent: ConsentArguments,
    /// Options for waiting on the result.
    #[command(flatten)]
    pub wait: WaitArguments,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Arguments of `shardline shard remove`.
#[derive(Args, Clone, Debug)]
pub struct ShardRemoveArguments {
    /// Shard name
    #[arg(env = "SHARDLINE_SHARD")]
    pub name: String,
    /// Confirmation options.
    #[command(flatten)]
    pub consent: ConsentArguments,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Subcommands of `shardline rebalance`.
#[derive(Clone, Debug, Subcommand)]
pub enum RebalanceVerb {
    /// Show what would be moved, and optionally save the plan for `start`
    Plan(PlanArguments),
    /// Start moving data, from a saved plan or from the given options
    Start(StartArguments),
    /// Show a job's progress
    Status(JobArguments),
    /// Follow a job until it ends, pauses or needs operator action
    Watch(WatchArguments),
    /// Pause a job
    Pause(JobArguments),
    /// Resume a paused or failed job
    Resume(JobArguments),
    /// Change a job's throttling limits
    Throttle(ThrottleJobArguments),
    /// Compare the copied data with its source; exit 2 if they differ
    Verify(JobArguments),
    /// Cut over a ready job to the target shards
    Cutover(CutoverJobArguments),
    /// Roll back the data that a job has moved
    Rollback(ConsentedJobArguments),
    /// Finish a job and delete the old copies; this is irreversible
    Finish(ConsentedJobArguments),
    /// Cancel a job before any cutover
    Cancel(ConsentedJobArguments),
}

/// Arguments of `shardline rebalance plan`.
#[derive(Args, Clone, Debug)]
pub struct PlanArguments {
    /// The rebalance goal.
    #[command(flatten)]
    pub goal: GoalArguments,
    /// Simulate the plan against the statements of the last few hours
    #[arg(long, env = "SHARDLINE_SIMULATE", value_parser = BoolishValueParser::new())]
    pub simulate: bool,
    /// Write the plan to this file
    #[arg(long, env = "SHARDLINE_OUT", value_name = "FILE")]
    pub out: Option<PathBuf>,
    /// Copy rate limit in MB/s to assume for the time estimate
    #[arg(long, env = "SHARDLINE_MAX_MBPS", value_name = "MB")]
    pub max_mbps: Option<u32>,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Arguments of `shardline rebalance start`.
#[derive(Args, Clone, Debug)]
pub struct StartArguments {
    /// Plan file written by `rebalance plan --out`
    #[arg(env = "SHARDLINE_PLAN", value_name = "PLAN")]
    pub plan: Option<PathBuf>,
    /// The rebalance goal.
    #[command(flatten)]
    pub goal: GoalArguments,
    /// Stage at which the job stops
    #[arg(long, env = "SHARDLINE_UNTIL", value_name = "STAGE", default_value = "moved")]
    pub until: UntilArgument,
    /// Throttling options.
    #[command(flatten)]
    pub throttle: ThrottleArguments,
    /// Confirmation options.
    #[command(flatten)]
    pub consent: ConsentArguments,
    /// Options for waiting on the result.
    #[command(flatten)]
    pub wait: WaitArguments,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Arguments of commands that act on one job.
#[derive(Args, Clone, Debug)]
pub struct JobArguments {
    /// Job id
    #[arg(env = "SHARDLINE_JOB", value_parser = job_id)]
    pub id: u64,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Arguments of `shardline rebalance cutover`.
#[derive(Args, Clone, Debug)]
pub struct CutoverJobArguments {
    /// The job, and connection and output options.
    #[command(flatten)]
    pub job: JobArguments,
    /// Waiting options.
    #[command(flatten)]
    pub wait: WaitArguments,
}

/// Arguments of job commands that require confirmation.
#[derive(Args, Clone, Debug)]
pub struct ConsentedJobArguments {
    /// Job id
    #[arg(env = "SHARDLINE_JOB", value_parser = job_id)]
    pub id: u64,
    /// Waiting options.
    #[command(flatten)]
    pub wait: WaitArguments,
    /// Confirmation options.
    #[command(flatten)]
    pub consent: ConsentArguments,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Arguments of commands that wait for a job.
#[derive(Args, Clone, Debug)]
pub struct WatchArguments {
    /// Job id
    #[arg(env = "SHARDLINE_JOB", value_parser = job_id)]
    pub id: u64,
    /// Stop waiting after this many seconds
    #[arg(long, env = "SHARDLINE_TIMEOUT_S", value_name = "SECONDS")]
    pub timeout_s: Option<u64>,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Arguments of `shardline rebalance throttle`.
#[derive(Args, Clone, Debug)]
pub struct ThrottleJobArguments {
    /// Job id
    #[arg(env = "SHARDLINE_JOB", value_parser = job_id)]
    pub id: u64,
    /// Throttling options.
    #[command(flatten)]
    pub throttle: ThrottleArguments,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Subcommands of `shardline job`.
#[derive(Clone, Debug, Subcommand)]
pub enum JobVerbArguments {
    /// List all jobs, newest first
    List(ApiArguments),
    /// Show the details of a job
    Show(JobArguments),
    /// Wait until a job ends, pauses or needs operator action
    Wait(WatchArguments),
    /// Show a job's events since the process that runs it started
    Logs(JobArguments),
}

/// Messages print a job as `j4`, and lists as `4`.
fn job_id(text: &str) -> Result<u64, std::num::ParseIntError> {
    text.strip_prefix('j').unwrap_or(text).parse()
}
