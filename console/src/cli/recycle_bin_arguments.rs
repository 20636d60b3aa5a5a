//! Command-line arguments for the recycle bin.

use super::operator_arguments::{ApiArguments, ConsentArguments};
use clap::Args;

/// Selects a table in the recycle bin.
#[derive(Args, Clone, Debug)]
pub struct RecycledArguments {
    /// The table's name when it was dropped or truncated
    #[arg(env = "SHARDLINE_TABLE", value_name = "DATABASE.TABLE")]
    pub table: String,
    /// The entry's id, if the bin has several of this name; by default the newest
    #[arg(long, env = "SHARDLINE_ID", value_name = "ID")]
    pub id: Option<u64>,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Arguments of `shardline table undrop`.
#[derive(Args, Clone, Debug)]
pub struct UndropArguments {
    /// The table and the connection options.
    #[command(flatten)]
    pub entry: RecycledArguments,
    /// Restore it under this name in the same database, without its foreign keys and triggers
    #[arg(long = "as", env = "SHARDLINE_AS", value_name = "TABLE")]
    pub name: Option<String>,
}

/// Arguments of `shardline table purge`.
#[derive(Args, Clone, Debug)]
pub struct PurgeArguments {
    /// The table and the connection options.
    #[command(flatten)]
    pub entry: RecycledArguments,
    /// Confirmation options.
    #[command(flatten)]
    pub consent: ConsentArguments,
}

/// Arguments of `shardline table retention`.
#[derive(Args, Clone, Debug)]
pub struct RetentionArguments {
    /// Keep tables for this many hours; 0 disables the bin and empties it
    #[arg(long, env = "SHARDLINE_KEEP_HOURS", value_name = "HOURS")]
    pub keep_hours: Option<u32>,
    /// Purge the oldest tables early while a shard's disk has less free space than this
    #[arg(long, env = "SHARDLINE_FREE_PERCENT_MIN", value_name = "PERCENT")]
    pub free_percent_min: Option<u8>,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}
