//! What can be written on the command line about inspections.

use super::operator_arguments::ApiArguments;
use clap::{Args, Subcommand, ValueEnum};
use shardline_monitor::inspection::{Language, Level};

/// `shardline inspect`.
#[derive(Clone, Debug, Subcommand)]
pub enum InspectVerb {
    /// Inspect the cluster now
    Run(InspectArguments),
    /// Show the reports that are kept
    List(ApiArguments),
    /// Show a report
    Show(ReportArguments),
    /// Show what has changed between two reports
    Diff(DiffArguments),
    /// Show all that is looked for
    Checks(ChecksArguments),
    /// Inspections that the cluster makes by itself
    #[command(subcommand)]
    Schedule(InspectScheduleVerb),
}

/// `shardline inspect schedule`.
#[derive(Clone, Debug, Subcommand)]
pub enum InspectScheduleVerb {
    /// Say when the next one is
    Show(ApiArguments),
    /// Inspect again and again
    Set(InspectScheduleArguments),
    /// End that; the reports stay
    Remove(ApiArguments),
}

/// `shardline inspect schedule set`.
#[derive(Args, Clone, Debug)]
pub struct InspectScheduleArguments {
    /// Hours from one to the next
    #[arg(long, env = "SHARDLINE_EVERY_H", value_name = "HOURS", default_value = "24")]
    pub every_h: u32,
    /// When one of them is made (UTC)
    #[arg(long, env = "SHARDLINE_AT", value_name = "HH:MM", default_value = "03:00")]
    pub at: String,
    /// The cluster.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// The form of a report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ReportFormat {
    /// A table, for people.
    Text,
    /// For programs.
    Json,
    /// A file that prints well.
    Html,
}

/// How a report is shown.
#[derive(Args, Clone, Copy, Debug)]
pub struct FormatArguments {
    /// text, json or html [default: as --output says]
    #[arg(long, env = "SHARDLINE_FORMAT", value_name = "FORMAT")]
    pub format: Option<ReportFormat>,
    /// en or zh
    #[arg(long, env = "SHARDLINE_LANG", value_name = "LANGUAGE", default_value = "en")]
    pub lang: LanguageArgument,
    /// End with 2 when there are findings of this level or a worse one: high, medium or low
    #[arg(long, env = "SHARDLINE_FAIL_ON", value_name = "LEVEL")]
    pub fail_on: Option<Level>,
}

/// A language, as it is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum LanguageArgument {
    /// English.
    En,
    /// Chinese.
    Zh,
}

impl LanguageArgument {
    /// As the API has it.
    pub fn name(self) -> &'static str {
        match self {
            LanguageArgument::En => "en",
            LanguageArgument::Zh => "zh",
        }
    }

    /// The language.
    pub fn language(self) -> Language {
        match self {
            LanguageArgument::En => Language::English,
            LanguageArgument::Zh => Language::Chinese,
        }
    }
}

/// `shardline inspect run`.
#[derive(Args, Clone, Debug)]
pub struct InspectArguments {
    /// Make these checks alone, separated by commas
    #[arg(long, env = "SHARDLINE_ONLY", value_name = "CHECKS", value_delimiter = ',')]
    pub only: Vec<String>,
    /// How to show it.
    #[command(flatten)]
    pub format: FormatArguments,
    /// The cluster.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// `shardline inspect show`.
#[derive(Args, Clone, Debug)]
pub struct ReportArguments {
    /// Its number
    #[arg(env = "SHARDLINE_INSPECTION", default_value = "latest")]
    pub id: String,
    /// How to show it.
    #[command(flatten)]
    pub format: FormatArguments,
    /// The cluster.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// `shardline inspect diff`.
#[derive(Args, Clone, Debug)]
pub struct DiffArguments {
    /// The older one [default: the one before the newer one]
    #[arg(env = "SHARDLINE_FROM")]
    pub from: Option<String>,
    /// The newer one [default: the latest]
    #[arg(env = "SHARDLINE_TO")]
    pub to: Option<String>,
    /// en or zh
    #[arg(long, env = "SHARDLINE_LANG", value_name = "LANGUAGE", default_value = "en")]
    pub lang: LanguageArgument,
    /// The cluster.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// `shardline inspect checks`.
#[derive(Args, Clone, Debug)]
pub struct ChecksArguments {
    /// en or zh
    #[arg(long, env = "SHARDLINE_LANG", value_name = "LANGUAGE", default_value = "en")]
    pub lang: LanguageArgument,
    /// The cluster.
    #[command(flatten)]
    pub api: ApiArguments,
}
