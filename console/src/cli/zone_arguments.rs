//! Command-line arguments for zones.

use super::operator_arguments::{ApiArguments, ConsentArguments};
use clap::{Args, Subcommand};

/// Subcommands of `shardline zone`.
#[derive(Clone, Debug, Subcommand)]
pub enum ZoneVerb {
    /// List zones and their members
    List(ApiArguments),
    /// Assign hosts or processes to a zone
    Assign(ZoneAssignArguments),
    /// Remove hosts or processes from their zone
    Release(ZoneReleaseArguments),
    /// Switch the primaries of all shards to a zone, one shard at a time
    Switchover(ZoneSwitchoverArguments),
}

/// Arguments of `shardline zone assign`.
#[derive(Args, Clone, Debug)]
pub struct ZoneAssignArguments {
    /// Zone name
    #[arg(env = "SHARDLINE_ZONE", value_name = "ZONE")]
    pub name: String,
    /// HOST for everything on a machine, HOST:PORT for one process, or a name such as s1-r1
    #[arg(required = true, value_name = "MEMBER")]
    pub members: Vec<String>,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Arguments of `shardline zone release`.
#[derive(Args, Clone, Debug)]
pub struct ZoneReleaseArguments {
    /// HOST for everything on a machine, HOST:PORT for one process, or a name such as s1-r1
    #[arg(required = true, value_name = "MEMBER")]
    pub members: Vec<String>,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Arguments of `shardline zone switchover`.
#[derive(Args, Clone, Debug)]
pub struct ZoneSwitchoverArguments {
    /// Zone name
    #[arg(env = "SHARDLINE_ZONE", value_name = "ZONE")]
    pub name: String,
    /// Confirmation options.
    #[command(flatten)]
    pub consent: ConsentArguments,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}
