//! Command-line arguments of `shardline advise`.

use clap::{ArgGroup, Args, builder::BoolishValueParser};
use shardline_advisor::{SHARDS_DEFAULT, SHARDS_MAX};
use std::path::PathBuf;

/// Arguments of `shardline advise`.
#[derive(Args, Clone, Debug)]
#[command(group(ArgGroup::new("source").args(["dump", "from"])))]
pub struct AdviseArguments {
    /// Dump or schema to read, as SQL or gzip of it [default: standard input]
    #[arg(env = "SHARDLINE_DUMP", value_name = "FILE")]
    pub dump: Option<PathBuf>,
    /// Read the schema, table sizes and statement digests from this server
    #[arg(
        long,
        env = "SHARDLINE_ADVISE_FROM",
        value_name = "HOST:PORT",
        requires_all = ["user", "database"]
    )]
    pub from: Option<String>,
    /// Account on that server
    #[arg(long, env = "SHARDLINE_ADVISE_USER", value_name = "NAME", requires = "from")]
    pub user: Option<String>,
    /// File that contains the account's password [default: no password]
    #[arg(long, env = "SHARDLINE_ADVISE_PASSWORD_FILE", value_name = "FILE", requires = "from")]
    pub password_file: Option<PathBuf>,
    /// CA certificates of that server (PEM); enables TLS
    #[arg(long, env = "SHARDLINE_ADVISE_TLS_CA", value_name = "FILE", requires = "from")]
    pub tls_ca: Option<PathBuf>,
    /// Advise on this database only; it also names the database of a dump that has no USE
    #[arg(long, env = "SHARDLINE_DATABASE", value_name = "NAME")]
    pub database: Option<String>,
    /// Slow query log to take statements from, as text or gzip of it
    #[arg(long, env = "SHARDLINE_SLOW_LOG", value_name = "FILE")]
    pub slow_log: Option<PathBuf>,
    /// Number of shards to write to the file
    #[arg(
        long,
        env = "SHARDLINE_SHARDS",
        value_name = "N",
        default_value_t = SHARDS_DEFAULT,
        value_parser = clap::value_parser!(u32).range(1..=i64::from(SHARDS_MAX))
    )]
    pub shards: u32,
    /// Shard the tables with at least this many rows [default: chosen by relative size]
    #[arg(long, env = "SHARDLINE_ROWS_MIN", value_name = "N")]
    pub rows_min: Option<u64>,
    /// Write the cluster.yaml to this file instead of standard output
    #[arg(long, env = "SHARDLINE_ADVISE_OUTPUT", value_name = "FILE")]
    pub output: Option<PathBuf>,
    /// Print the proposal and the findings as JSON
    #[arg(long, env = "SHARDLINE_JSON", value_parser = BoolishValueParser::new())]
    pub json: bool,
}
