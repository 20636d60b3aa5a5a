//! Command-line arguments of `shardline account` and `shardline sql-audit`.

use super::{
    diagnosis_arguments::TimeRange,
    operator_arguments::{ApiArguments, ConsentArguments},
};
use clap::{Args, Subcommand};
use std::path::PathBuf;

/// Subcommands of `shardline account`.
#[derive(Clone, Debug, Subcommand)]
pub enum AccountVerb {
    /// List the SQL accounts with their privileges and limits
    List(ApiArguments),
    /// Create an SQL account, or change the given options of one
    Set(SetAccountArguments),
    /// Drop an SQL account
    Drop(DropAccountArguments),
}

/// Subcommands of `shardline sql-audit`.
#[derive(Clone, Debug, Subcommand)]
pub enum SqlAuditVerb {
    /// Search the SQL audit of all proxies, newest entry first
    List(SearchArguments),
    /// Show whether each proxy can write its SQL audit
    Status(ApiArguments),
    /// Verify the hash chain of each proxy's files, or of a directory
    Verify(VerifyArguments),
}

/// Arguments of `shardline account set`.
#[derive(Args, Clone, Debug)]
pub struct SetAccountArguments {
    /// User name
    #[arg(env = "SHARDLINE_ACCOUNT")]
    pub user: String,
    /// Addresses that the account logs in from, such as 10.1.% or 10.1.0.0/16 [default: %]
    #[arg(long, env = "SHARDLINE_ACCOUNT_HOST", value_name = "HOST")]
    pub host: Option<String>,
    /// Read the password from this file, or from standard input for -
    #[arg(long, env = "SHARDLINE_ACCOUNT_PASSWORD_FILE", value_name = "FILE")]
    pub password_file: Option<PathBuf>,
    /// Replace all privileges with these, such as "SELECT ON shop.*"; repeat the option for more
    #[arg(long, env = "SHARDLINE_GRANT", value_name = "PRIVILEGES")]
    pub grant: Vec<String>,
    /// Reject or allow logins
    #[arg(long, env = "SHARDLINE_LOCKED", value_name = "BOOL")]
    pub locked: Option<bool>,
    /// Limit the sessions on one proxy; 0 for no limit
    #[arg(long, env = "SHARDLINE_ACCOUNT_CONNECTIONS_MAX", value_name = "N")]
    pub connections_max: Option<u32>,
    /// Limit the milliseconds of a statement; 0 for no limit
    #[arg(long, env = "SHARDLINE_STATEMENT_MS_MAX", value_name = "MS")]
    pub statement_ms_max: Option<u64>,
    /// Limit the rows that a query returns; 0 for no limit
    #[arg(long, env = "SHARDLINE_ROWS_MAX", value_name = "N")]
    pub rows_max: Option<u64>,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Arguments of `shardline account drop`.
#[derive(Args, Clone, Debug)]
pub struct DropAccountArguments {
    /// User name
    #[arg(env = "SHARDLINE_ACCOUNT")]
    pub user: String,
    /// Addresses that the account logs in from, such as 10.1.% or 10.1.0.0/16 [default: %]
    #[arg(long, env = "SHARDLINE_ACCOUNT_HOST", value_name = "HOST")]
    pub host: Option<String>,
    /// Confirmation options.
    #[command(flatten)]
    pub consent: ConsentArguments,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Arguments of `shardline sql-audit list`.
#[derive(Args, Clone, Debug)]
pub struct SearchArguments {
    /// Maximum number of entries to show
    #[arg(long, env = "SHARDLINE_LIMIT", value_name = "N", default_value = "50")]
    pub limit: u64,
    /// The time range.
    #[command(flatten)]
    pub range: TimeRange,
    /// Show only entries of this SQL user
    #[arg(long, env = "SHARDLINE_ACCOUNT", value_name = "NAME")]
    pub account: Option<String>,
    /// Show only statements on this table, as TABLE or DATABASE.TABLE
    #[arg(long, env = "SHARDLINE_TABLE", value_name = "NAME")]
    pub table: Option<String>,
    /// Show only: login, failed_login, read, write, ddl, dcl or other
    #[arg(long, env = "SHARDLINE_EVENT", value_name = "EVENT")]
    pub event: Option<String>,
    /// Show only entries with this text in the statement or address
    #[arg(long, env = "SHARDLINE_SEARCH", value_name = "TEXT")]
    pub search: Option<String>,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Arguments of `shardline sql-audit verify`.
#[derive(Args, Clone, Debug)]
pub struct VerifyArguments {
    /// Verify the files in this directory, without a cluster
    #[arg(long, env = "SHARDLINE_SQL_AUDIT_FILES", value_name = "DIR")]
    pub files: Option<PathBuf>,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}
