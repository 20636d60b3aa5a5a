//! Command-line arguments for planning and applying `cluster.yaml`.

use super::operator_arguments::{ApiArguments, ConnectionArguments, ConsentArguments};
use clap::{Args, Subcommand, builder::BoolishValueParser};
use std::{convert::Infallible, path::PathBuf, str::FromStr};

/// Output destination of `shardline plan`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PlanOutput {
    /// Human-readable text.
    Table,
    /// Machine-readable JSON.
    Json,
    /// A plan file for `apply`.
    File(PathBuf),
}

impl FromStr for PlanOutput {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<Self, Infallible> {
        Ok(match text {
            "table" => PlanOutput::Table,
            "json" => PlanOutput::Json,
            path => PlanOutput::File(path.into()),
        })
    }
}

/// Arguments of `shardline plan`.
#[derive(Args, Clone, Debug)]
pub struct PlanArguments {
    /// Path to the cluster.yaml; use - for standard input
    #[arg(short, long, env = "SHARDLINE_CONFIG", value_name = "FILE")]
    pub file: PathBuf,
    /// Delete objects that are not in the file
    #[arg(long, env = "SHARDLINE_PRUNE", value_parser = BoolishValueParser::new())]
    pub prune: bool,
    /// Exit with status 2 if there are changes
    #[arg(long, env = "SHARDLINE_DETAILED_EXITCODE", value_parser = BoolishValueParser::new())]
    pub detailed_exitcode: bool,
    /// Output format (table or json), or the path of a plan file to write for `apply`
    #[arg(short, long, env = "SHARDLINE_OUTPUT", default_value = "table", value_name = "FORMAT")]
    pub output: PlanOutput,
    /// Connection options.
    #[command(flatten)]
    pub place: ConnectionArguments,
}

/// Arguments of `shardline apply`.
#[derive(Args, Clone, Debug)]
pub struct ApplyArguments {
    /// Plan file written by `shardline plan -o`
    #[arg(env = "SHARDLINE_PLAN", value_name = "PLAN")]
    pub plan: Option<PathBuf>,
    /// Path to the cluster.yaml, if no plan file is given; use - for standard input
    #[arg(short, long, env = "SHARDLINE_CONFIG", value_name = "FILE")]
    pub file: Option<PathBuf>,
    /// Delete objects that are not in the file
    #[arg(long, env = "SHARDLINE_PRUNE", value_parser = BoolishValueParser::new())]
    pub prune: bool,
    /// Options for applying the changes.
    #[command(flatten)]
    pub how: ApplyOptions,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Options for applying configuration changes.
#[derive(Args, Clone, Debug)]
pub struct ApplyOptions {
    /// Also start the jobs that move data
    #[arg(long, env = "SHARDLINE_MOVE_DATA", value_parser = BoolishValueParser::new())]
    pub move_data: bool,
    /// Reason for the change, recorded in the configuration history
    #[arg(short, long, env = "SHARDLINE_MESSAGE", value_name = "TEXT", default_value = "")]
    pub message: String,
    /// Confirmation options.
    #[command(flatten)]
    pub consent: ConsentArguments,
}

/// Arguments of `shardline diff`.
#[derive(Args, Clone, Debug)]
pub struct DiffArguments {
    /// Path to the cluster.yaml; use - for standard input [default: the last applied version]
    #[arg(short, long, env = "SHARDLINE_CONFIG", value_name = "FILE")]
    pub file: Option<PathBuf>,
    /// Also report objects that are not in the file
    #[arg(long, env = "SHARDLINE_PRUNE", value_parser = BoolishValueParser::new())]
    pub prune: bool,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Subcommands of `shardline config`.
#[derive(Clone, Debug, Subcommand)]
pub enum ConfigVerb {
    /// List all configuration versions
    History(ApiArguments),
    /// Show a version's changes and its cluster.yaml
    Show(VersionArguments),
    /// Roll back to an earlier version
    Rollback(RollbackArguments),
    /// Print the JSON Schema of cluster.yaml, for editors
    Schema,
}

/// Arguments of commands that act on one configuration version.
#[derive(Args, Clone, Debug)]
pub struct VersionArguments {
    /// Version number
    #[arg(env = "SHARDLINE_VERSION")]
    pub version: u64,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Arguments of `shardline config rollback`.
#[derive(Args, Clone, Debug)]
pub struct RollbackArguments {
    /// Version number to roll back to
    #[arg(env = "SHARDLINE_VERSION")]
    pub version: u64,
    /// Options for applying the changes.
    #[command(flatten)]
    pub how: ApplyOptions,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Arguments of `shardline export`.
#[derive(Args, Clone, Debug)]
pub struct ExportArguments {
    /// Include password hashes and receiver URLs, which a new cluster needs
    #[arg(long, env = "SHARDLINE_SECRETS", value_parser = clap::builder::BoolishValueParser::new())]
    pub secrets: bool,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}
