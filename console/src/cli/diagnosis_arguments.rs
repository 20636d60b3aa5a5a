//! Command-line arguments for finding the cause of an incident.

use super::operator_arguments::{ApiArguments, ConsentArguments};
use clap::Args;
use std::path::PathBuf;

/// A time range.
#[derive(Args, Clone, Debug)]
pub struct TimeRange {
    /// Start at this UTC time, such as "2026-11-21 08:00:00", or this long ago: 30m, 2h, 7d
    #[arg(long, env = "SHARDLINE_SINCE", value_name = "TIME", value_parser = parse_time)]
    pub since: Option<u64>,
    /// End at this time, in the same forms
    #[arg(long, env = "SHARDLINE_UNTIL_TIME", value_name = "TIME", value_parser = parse_time)]
    pub until: Option<u64>,
}

/// Parses a duration such as `90s`, `30m`, `2h` or `7d` into seconds.
pub(super) fn parse_duration(text: &str) -> Result<u64, String> {
    let units = [('s', 1), ('m', 60), ('h', 3_600), ('d', 86_400)];
    let seconds = units.into_iter().find_map(|(unit, seconds)| {
        Some(u64::from(text.strip_suffix(unit)?.parse::<u32>().ok()?) * seconds)
    });
    seconds.ok_or_else(|| "use a number with s, m, h or d, such as 30m".to_owned())
}

fn parse_time(text: &str) -> Result<u64, String> {
    let ago =
        parse_duration(text).ok().map(|seconds| shardline_base::unix_s().saturating_sub(seconds));
    let time = ago.or_else(|| shardline_admin::time::parse_ms(text).map(|ms| ms / 1_000));
    time.ok_or_else(|| {
        "use a UTC time such as \"2026-11-21 08:00:00\", or an age such as 30m".to_owned()
    })
}

/// Arguments of `shardline sql-stats slow`.
#[derive(Args, Clone, Debug)]
pub struct SlowArguments {
    /// Maximum number of statements to show
    #[arg(long, env = "SHARDLINE_LIMIT", value_name = "N", default_value = "20")]
    pub limit: u64,
    /// The time range.
    #[command(flatten)]
    pub range: TimeRange,
    /// Show only statements that took at least this many milliseconds
    #[arg(long, env = "SHARDLINE_MIN_MS", value_name = "MS")]
    pub min_ms: Option<u64>,
    /// Show only statements that contain this text
    #[arg(long, env = "SHARDLINE_SEARCH", value_name = "TEXT")]
    pub search: Option<String>,
    /// Show only statements of this SQL user
    #[arg(long, env = "SHARDLINE_ACCOUNT", value_name = "NAME")]
    pub account: Option<String>,
    /// Show only statements in this database
    #[arg(long, env = "SHARDLINE_SLOW_DATABASE", value_name = "NAME")]
    pub database: Option<String>,
    /// Show only statements that ran on this shard
    #[arg(long, env = "SHARDLINE_SLOW_SHARD", value_name = "NAME")]
    pub shard: Option<String>,
    /// Show only statements with this digest
    #[arg(long, env = "SHARDLINE_SLOW_DIGEST", value_name = "ID")]
    pub digest: Option<String>,
    /// Print CSV, with the time of each phase
    #[arg(long, env = "SHARDLINE_CSV", value_parser = clap::builder::BoolishValueParser::new())]
    pub csv: bool,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Arguments of `shardline cluster load`.
#[derive(Args, Clone, Debug)]
pub struct LoadArguments {
    /// Minutes of history to show, up to 1 week
    #[arg(long, env = "SHARDLINE_MINUTES", value_name = "N", default_value = "10")]
    pub minutes: u64,
    /// Show only this shard
    #[arg(long, env = "SHARDLINE_SHARD", value_name = "NAME")]
    pub shard: Option<String>,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Arguments of `shardline txn resolve`.
#[derive(Args, Clone, Debug)]
pub struct ResolveArguments {
    /// Transaction id, as `txn list` shows it
    #[arg(env = "SHARDLINE_XID")]
    pub xid: String,
    /// Keep the rows, restore them, or restore only those that were not changed again
    #[arg(env = "SHARDLINE_CHOICE", value_parser = ["keep", "restore", "merge"])]
    pub choice: String,
    /// Resolve only the branch on this shard
    #[arg(long, env = "SHARDLINE_SHARD", value_name = "NAME")]
    pub shard: Option<String>,
    /// Confirmation options.
    #[command(flatten)]
    pub consent: ConsentArguments,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Arguments of `shardline diagnose`.
#[derive(Args, Clone, Debug)]
pub struct DiagnoseArguments {
    /// Write the bundle to this file [default: shardline-support-TIME.json]
    #[arg(long, env = "SHARDLINE_BUNDLE_FILE", value_name = "FILE")]
    pub to: Option<PathBuf>,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}
