//! Command-line arguments for monitoring a running cluster.

use super::recycle_bin_arguments::{PurgeArguments, RetentionArguments, UndropArguments};
use super::{
    deploy_arguments::{
        DeployArguments, HostsArguments, NodesArguments, ReplaceArguments, UpgradeArguments,
    },
    diagnosis_arguments::{LoadArguments, ResolveArguments, SlowArguments},
    operator_arguments::ApiArguments,
    recovery_arguments::{RecoverArguments, ResumeArguments},
};
use clap::{Args, Subcommand, builder::BoolishValueParser};

/// Subcommands of `shardline cluster`.
#[derive(Clone, Debug, Subcommand)]
pub enum ClusterVerb {
    /// Show the cluster's health and current load
    Show(ApiArguments),
    /// List the database servers of all shards
    Servers(ApiArguments),
    /// List the proxies
    Proxies(ApiArguments),
    /// List the metadata nodes
    Nodes(ApiArguments),
    /// Show each server's disk usage, daily growth and days until the disk is full
    Capacity(ApiArguments),
    /// Show statement rate, error rate and latency over time
    Rates(RatesArguments),
    /// Show the load of each shard and server over time
    Load(LoadArguments),
    /// Stream cluster events, one per line
    Watch(ApiArguments),
    /// Check that the hosts in a cluster.yaml are ready for deployment; copies only the binary
    Check(HostsArguments),
    /// Deploy a cluster to the hosts in a cluster.yaml over SSH; rerun to add hosts or settings
    Deploy(DeployArguments),
    /// Upgrade the hosts one at a time, and roll back if the new build fails to serve
    Upgrade(ReplaceArguments),
    /// Roll all hosts back to the previous build
    Rollback(ReplaceArguments),
    /// Finish an upgrade: raise the cluster version, which enables new features and ends rollback
    Finalize(UpgradeArguments),
    /// Change the metadata nodes online, for example to replace a lost one or grow from 1 to 3
    SetNodes(NodesArguments),
    /// Restart the metadata service from a surviving node or from the shards' copy of the catalog
    RecoverMetadata(RecoverArguments),
    /// Resume the events, jobs and other activities that are paused since a recovery
    Resume(ResumeArguments),
}

/// Arguments of `shardline cluster rates`.
#[derive(Args, Clone, Debug)]
pub struct RatesArguments {
    /// Minutes of history to show, up to 1 week
    #[arg(long, env = "SHARDLINE_MINUTES", value_name = "N", default_value = "10")]
    pub minutes: u64,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Subcommands of `shardline database`.
#[derive(Clone, Debug, Subcommand)]
pub enum DatabaseVerb {
    /// List databases
    List(ApiArguments),
}

/// Subcommands of `shardline table`.
#[derive(Clone, Debug, Subcommand)]
pub enum TableVerb {
    /// List the tables in a database
    List(TablesArguments),
    /// Show a table's placement, with row count and size per shard
    Show(TableArguments),
    /// List a table's columns and indexes
    Describe(TableArguments),
    /// Show a heat map of a sharded table: load by key range over time
    Heat(HeatArguments),
    /// Recommend shard keys based on observed statements and the table's values
    Keys(TableArguments),
    /// List the dropped and truncated tables in the recycle bin
    Recycled(ApiArguments),
    /// Restore a dropped or truncated table from the recycle bin
    Undrop(UndropArguments),
    /// Delete a table from the recycle bin
    Purge(PurgeArguments),
    /// Show or set how long the recycle bin keeps tables
    Retention(RetentionArguments),
}

/// Arguments of `shardline table heat`.
#[derive(Args, Clone, Debug)]
pub struct HeatArguments {
    /// The table and the connection options.
    #[command(flatten)]
    pub table: TableArguments,
    /// Minutes of history to show, up to 4 hours
    #[arg(long, env = "SHARDLINE_MINUTES", value_name = "N", default_value = "60")]
    pub minutes: u64,
}

/// Arguments of `shardline table list`.
#[derive(Args, Clone, Debug)]
pub struct TablesArguments {
    /// Database name
    #[arg(env = "SHARDLINE_DATABASE")]
    pub database: String,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Arguments of `shardline table show`.
#[derive(Args, Clone, Debug)]
pub struct TableArguments {
    /// Table name, as DATABASE.TABLE; put a name with a dot in backticks
    #[arg(env = "SHARDLINE_TABLE")]
    pub table: String,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Subcommands of `shardline session`.
#[derive(Clone, Debug, Subcommand)]
pub enum SessionVerb {
    /// List client sessions
    List(ApiArguments),
    /// Kill a session or its running statement
    Kill(KillArguments),
}

/// Arguments of `shardline session kill`.
#[derive(Args, Clone, Debug)]
pub struct KillArguments {
    /// Session id
    #[arg(env = "SHARDLINE_SESSION")]
    pub id: u64,
    /// Kill only the running statement and keep the session
    #[arg(long, env = "SHARDLINE_QUERY_ONLY", value_parser = BoolishValueParser::new())]
    pub query_only: bool,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Subcommands of `shardline txn`.
#[derive(Clone, Debug, Subcommand)]
pub enum TransactionVerb {
    /// List unfinished distributed transactions
    List(ApiArguments),
    /// List who blocks whom, on all shards
    Waits(ApiArguments),
    /// Resolve the stuck branches of a transaction
    Resolve(ResolveArguments),
}

/// Arguments of `shardline explain`.
#[derive(Args, Clone, Debug)]
pub struct ExplainArguments {
    /// SQL statement to explain
    #[arg(env = "SHARDLINE_STATEMENT")]
    pub sql: String,
    /// Default database for the statement
    #[arg(long, env = "SHARDLINE_DATABASE", value_name = "NAME")]
    pub database: Option<String>,
    /// Also show the plan from each shard's database server
    #[arg(long, env = "SHARDLINE_SERVERS", value_parser = BoolishValueParser::new())]
    pub servers: bool,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Subcommands of `shardline sql-stats`.
#[derive(Clone, Debug, Subcommand)]
pub enum StatisticsVerb {
    /// List the most expensive statement digests
    Top(TopArguments),
    /// List slow statements, newest first
    Slow(SlowArguments),
    /// Show the statistics of one digest
    Show(DigestArguments),
    /// Show a digest's plan, and what would make it cheaper
    Diagnose(DigestArguments),
}

/// Arguments of `shardline sql-stats top`.
#[derive(Args, Clone, Debug)]
pub struct TopArguments {
    /// Sort by: time, calls, errors or p99
    #[arg(long, env = "SHARDLINE_ORDER", value_name = "ORDER", default_value = "time")]
    pub order: String,
    /// Maximum number of digests to show
    #[arg(long, env = "SHARDLINE_LIMIT", value_name = "N", default_value = "20")]
    pub limit: u64,
    /// Show only statements in this database
    #[arg(long, env = "SHARDLINE_DATABASE", value_name = "NAME")]
    pub database: Option<String>,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Arguments of `shardline sql-stats show`.
#[derive(Args, Clone, Debug)]
pub struct DigestArguments {
    /// Digest id
    #[arg(env = "SHARDLINE_DIGEST")]
    pub id: String,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}
