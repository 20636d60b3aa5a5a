//! Command-line arguments of `shardline cdc`.

use super::operator_arguments::{ApiArguments, ConsentArguments};
use clap::{Args, Subcommand};

/// Subcommands of `shardline cdc`.
#[derive(Clone, Debug, Subcommand)]
pub enum CdcVerb {
    /// Make every proxy a replication source with one binlog for the cluster, or change its settings
    Enable(EnableArguments),
    /// Show the cluster binlog's position, lag and retention
    Status(ApiArguments),
    /// Disable the cluster binlog and delete it
    Disable(DisableArguments),
    /// List each shard's binlog endpoint and current position
    Endpoints(ApiArguments),
}

/// Arguments of `shardline cdc enable`.
#[derive(Args, Clone, Debug)]
pub struct EnableArguments {
    /// Purge files this many hours after their last event [default: 168]
    #[arg(long, env = "SHARDLINE_KEEP_HOURS", value_name = "HOURS")]
    pub keep_hours: Option<u32>,
    /// Purge the oldest files while all are larger than this [default: 10240]
    #[arg(long, env = "SHARDLINE_MAX_MIB", value_name = "MIB")]
    pub max_mib: Option<u64>,
    /// Store the binlog on this shard, or move it there [default: the first shard]
    #[arg(long, env = "SHARDLINE_SHARD", value_name = "NAME")]
    pub shard: Option<String>,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Arguments of `shardline cdc disable`.
#[derive(Args, Clone, Debug)]
pub struct DisableArguments {
    /// Confirmation options.
    #[command(flatten)]
    pub consent: ConsentArguments,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}
