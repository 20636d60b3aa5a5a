//! Command-line arguments of `shardline rule` and `shardline policy`.

use super::{diagnosis_arguments::parse_duration, operator_arguments::ApiArguments};
use clap::{Args, Subcommand};

const ACTIONS: [&str; 7] = [
    "warn",
    "limit_concurrency",
    "limit_rate",
    "timeout",
    "block",
    "refuse_scatter",
    "refuse_table_copy",
];

/// Subcommands of `shardline rule`.
#[derive(Clone, Debug, Subcommand)]
pub enum RuleVerb {
    /// List the statement rules and what they have stopped
    List(ApiArguments),
    /// Add a rule, or replace the one with this name; it applies on all proxies at once
    Set(SetRuleArguments),
    /// Remove a rule
    Remove(RemoveRuleArguments),
}

/// Subcommands of `shardline policy`.
#[derive(Clone, Debug, Subcommand)]
pub enum PolicyVerb {
    /// Show all policies
    Show(ApiArguments),
    /// Change options of a policy; without any, restore its defaults
    Set(SetPolicyArguments),
}

/// Arguments of `shardline rule set`.
#[derive(Args, Clone, Debug)]
pub struct SetRuleArguments {
    /// Rule name, which errors show
    #[arg(env = "SHARDLINE_RULE")]
    pub name: String,
    /// What happens to the statements
    #[arg(long, env = "SHARDLINE_ACTION", value_name = "ACTION", value_parser = ACTIONS)]
    pub action: String,
    /// Statements at a time, statements per second, milliseconds or rows, depending on the action
    #[arg(long, env = "SHARDLINE_RULE_LIMIT", value_name = "N")]
    pub limit: Option<u64>,
    /// Select statements with this digest
    #[arg(long, env = "SHARDLINE_RULE_DIGEST", value_name = "ID")]
    pub digest: Option<String>,
    /// Select statements of this SQL user; * is a wildcard
    #[arg(long, env = "SHARDLINE_RULE_ACCOUNT", value_name = "NAME")]
    pub account: Option<String>,
    /// Select statements that use a table of this database
    #[arg(long, env = "SHARDLINE_RULE_DATABASE", value_name = "NAME")]
    pub database: Option<String>,
    /// Select statements that use this table, as TABLE or DATABASE.TABLE
    #[arg(long, env = "SHARDLINE_RULE_TABLE", value_name = "NAME")]
    pub table: Option<String>,
    /// Only count the statements that the rule would stop
    #[arg(long, env = "SHARDLINE_DRY_RUN", value_parser = clap::builder::BoolishValueParser::new())]
    pub dry_run: bool,
    /// End the rule after this time, such as 30m or 2h
    #[arg(long = "for", env = "SHARDLINE_RULE_FOR", value_name = "TIME", value_parser = parse_duration)]
    pub duration_s: Option<u64>,
    /// Say why the rule exists; clients see it in the error
    #[arg(long, env = "SHARDLINE_NOTE", value_name = "TEXT")]
    pub note: Option<String>,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Arguments of `shardline rule remove`.
#[derive(Args, Clone, Debug)]
pub struct RemoveRuleArguments {
    /// Rule name
    #[arg(env = "SHARDLINE_RULE")]
    pub name: String,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Arguments of `shardline policy set`.
#[derive(Args, Clone, Debug)]
pub struct SetPolicyArguments {
    /// Policy name
    #[arg(env = "SHARDLINE_POLICY", value_parser = ["slow_sql", "statement_time", "passwords", "sql_audit", "console_login"])]
    pub name: String,
    /// Options as KEY=VALUE, with the keys that `policy show` lists; write lists as JSON
    #[arg(env = "SHARDLINE_POLICY_OPTIONS")]
    pub options: Vec<String>,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}
