//! Command-line arguments for inspections.

use super::operator_arguments::{ApiArguments, WaitArguments};
use clap::{Args, Subcommand, ValueEnum};
use shardline_monitor::inspection::{Language, Level};

/// Subcommands of `shardline inspect`.
#[derive(Clone, Debug, Subcommand)]
pub enum InspectVerb {
    /// Run the health checks and print a report
    Run(InspectArguments),
    /// List stored reports
    List(ApiArguments),
    /// Show a stored report
    Show(ReportArguments),
    /// Compare two reports
    Diff(DiffArguments),
    /// List all available checks
    Checks(ChecksArguments),
    /// Manage scheduled inspections
    #[command(subcommand)]
    Schedule(InspectScheduleVerb),
    /// Check and repair global indexes, broadcast copies and cross-shard foreign keys
    #[command(subcommand)]
    Data(DataCheckVerb),
}

/// Subcommands of `shardline inspect data`.
#[derive(Clone, Debug, Subcommand)]
pub enum DataCheckVerb {
    /// Compare the rows online; exit 2 if some are inconsistent
    Check(DataCheckArguments),
    /// Compare the rows, and repair what has one right answer
    Repair(DataRepairArguments),
    /// Wait for a running check, and show the latest report
    Show(DataCheckArguments),
}

/// Arguments of the commands that print a data check's report.
#[derive(Args, Clone, Debug)]
pub struct DataCheckArguments {
    /// Waiting options.
    #[command(flatten)]
    pub wait: WaitArguments,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Arguments of `shardline inspect data repair`.
#[derive(Args, Clone, Debug)]
pub struct DataRepairArguments {
    /// Overwrite the other copies of all broadcast tables, views and stored programs with this shard's
    #[arg(long, env = "SHARDLINE_REPAIR_FROM", value_name = "SHARD")]
    pub from: Option<String>,
    /// The shard that --skip-job or --serve-unrepaired is for
    #[arg(long, env = "SHARDLINE_REPAIR_SHARD", value_name = "SHARD")]
    pub shard: Option<String>,
    /// Do not replay this schema change, because the shard now has its outcome
    #[arg(long, env = "SHARDLINE_REPAIR_SKIP_JOB", value_name = "JOB", requires = "shard")]
    pub skip_job: Option<u64>,
    /// Serve before the repair is complete, at the risk of wrong results and duplicate keys
    #[arg(long, env = "SHARDLINE_SERVE_UNREPAIRED", requires = "shard")]
    pub serve_unrepaired: bool,
    /// Waiting, connection and output options.
    #[command(flatten)]
    pub check: DataCheckArguments,
}

/// Subcommands of `shardline inspect schedule`.
#[derive(Clone, Debug, Subcommand)]
pub enum InspectScheduleVerb {
    /// Show the schedule and the time of the next inspection
    Show(ApiArguments),
    /// Schedule recurring inspections
    Set(InspectScheduleArguments),
    /// Remove the schedule and keep the reports
    Remove(ApiArguments),
}

/// Arguments of `shardline inspect schedule set`.
#[derive(Args, Clone, Debug)]
pub struct InspectScheduleArguments {
    /// Hours between inspections
    #[arg(long, env = "SHARDLINE_EVERY_H", value_name = "HOURS", default_value = "24")]
    pub every_h: u32,
    /// Time of day (UTC) of one inspection; the others follow at --every-h intervals
    #[arg(long, env = "SHARDLINE_AT", value_name = "HH:MM", default_value = "03:00")]
    pub at: String,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Output format of an inspection report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ReportFormat {
    /// Human-readable text.
    Text,
    /// Machine-readable JSON.
    Json,
    /// A printable HTML page.
    Html,
}

/// Options for printing an inspection report.
#[derive(Args, Clone, Copy, Debug)]
pub struct FormatArguments {
    /// Report format: text, json or html [default: follows --output]
    #[arg(long, env = "SHARDLINE_FORMAT", value_name = "FORMAT")]
    pub format: Option<ReportFormat>,
    /// Output language: en or zh
    #[arg(long, env = "SHARDLINE_LANG", value_name = "LANGUAGE", default_value = "en")]
    pub lang: LanguageArgument,
    /// Exit with status 2 on findings of this severity or higher: high, medium or low
    #[arg(long, env = "SHARDLINE_FAIL_ON", value_name = "LEVEL")]
    pub fail_on: Option<Level>,
}

/// Value of a `--lang` option.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum LanguageArgument {
    /// English.
    En,
    /// Chinese.
    Zh,
}

impl LanguageArgument {
    /// Returns the language code used by the API.
    pub fn name(self) -> &'static str {
        match self {
            LanguageArgument::En => "en",
            LanguageArgument::Zh => "zh",
        }
    }

    /// Converts the argument to a [`Language`].
    pub fn language(self) -> Language {
        match self {
            LanguageArgument::En => Language::English,
            LanguageArgument::Zh => Language::Chinese,
        }
    }
}

/// Arguments of `shardline inspect run`.
#[derive(Args, Clone, Debug)]
pub struct InspectArguments {
    /// Run only these checks (comma-separated ids)
    #[arg(long, env = "SHARDLINE_ONLY", value_name = "CHECKS", value_delimiter = ',')]
    pub only: Vec<String>,
    /// Report format options.
    #[command(flatten)]
    pub format: FormatArguments,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Arguments of `shardline inspect show`.
#[derive(Args, Clone, Debug)]
pub struct ReportArguments {
    /// Report id
    #[arg(env = "SHARDLINE_INSPECTION", default_value = "latest")]
    pub id: String,
    /// Report format options.
    #[command(flatten)]
    pub format: FormatArguments,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Arguments of `shardline inspect diff`.
#[derive(Args, Clone, Debug)]
pub struct DiffArguments {
    /// Id of the older report [default: the one before the newer report]
    #[arg(env = "SHARDLINE_FROM")]
    pub from: Option<String>,
    /// Id of the newer report [default: the latest]
    #[arg(env = "SHARDLINE_TO")]
    pub to: Option<String>,
    /// Output language: en or zh
    #[arg(long, env = "SHARDLINE_LANG", value_name = "LANGUAGE", default_value = "en")]
    pub lang: LanguageArgument,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Arguments of `shardline inspect checks`.
#[derive(Args, Clone, Debug)]
pub struct ChecksArguments {
    /// Output language: en or zh
    #[arg(long, env = "SHARDLINE_LANG", value_name = "LANGUAGE", default_value = "en")]
    pub lang: LanguageArgument,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}
