//! Command-line arguments for users, roles, tokens and the audit log.

use super::operator_arguments::{ApiArguments, ConsentArguments};
use clap::{Args, Subcommand, builder::BoolishValueParser};
use std::path::PathBuf;

/// Subcommands of `shardline user`.
#[derive(Clone, Debug, Subcommand)]
pub enum UserVerb {
    /// List console and API users
    List(ApiArguments),
    /// Add a user
    Add(UserAddArguments),
    /// Change a user's role or password, or disable or enable the user
    Update(UserUpdateArguments),
    /// Remove a user and their tokens
    Remove(UserRemoveArguments),
}

/// Source of a new password.
#[derive(Args, Clone, Debug, Default)]
pub struct PasswordArguments {
    /// Read the password from this file; use - for standard input
    #[arg(long, env = "SHARDLINE_PASSWORD_FILE", value_name = "FILE")]
    pub password_file: Option<PathBuf>,
}

/// Arguments of `shardline user add`.
#[derive(Args, Clone, Debug)]
pub struct UserAddArguments {
    /// User name
    #[arg(env = "SHARDLINE_USER_NAME")]
    pub name: String,
    /// Role: viewer, operator, dba, admin or auditor
    #[arg(long, env = "SHARDLINE_ROLE", value_name = "ROLE")]
    pub role: String,
    /// The user's password.
    #[command(flatten)]
    pub password: PasswordArguments,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Arguments of `shardline user update`.
#[derive(Args, Clone, Debug)]
pub struct UserUpdateArguments {
    /// User name
    #[arg(env = "SHARDLINE_USER_NAME")]
    pub name: String,
    /// New role: viewer, operator, dba, admin or auditor
    #[arg(long, env = "SHARDLINE_ROLE", value_name = "ROLE")]
    pub role: Option<String>,
    /// The new password.
    #[command(flatten)]
    pub password: PasswordArguments,
    /// Prevent the user from logging in
    #[arg(long, env = "SHARDLINE_DISABLE", value_parser = BoolishValueParser::new(), conflicts_with = "enable")]
    pub disable: bool,
    /// Allow a disabled user to log in again
    #[arg(long, env = "SHARDLINE_ENABLE", value_parser = BoolishValueParser::new())]
    pub enable: bool,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Arguments of `shardline user remove`.
#[derive(Args, Clone, Debug)]
pub struct UserRemoveArguments {
    /// User name
    #[arg(env = "SHARDLINE_USER_NAME")]
    pub name: String,
    /// Confirmation options.
    #[command(flatten)]
    pub consent: ConsentArguments,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Subcommands of `shardline role`.
#[derive(Clone, Debug, Subcommand)]
pub enum RoleVerb {
    /// List roles and their scopes
    List(ApiArguments),
}

/// Subcommands of `shardline token`.
#[derive(Clone, Debug, Subcommand)]
pub enum TokenVerb {
    /// List API tokens
    List(ApiArguments),
    /// Create an API token; its secret is shown only once
    Add(TokenAddArguments),
    /// Revoke an API token
    Revoke(TokenRevokeArguments),
}

/// Arguments of `shardline token add`.
#[derive(Args, Clone, Debug)]
pub struct TokenAddArguments {
    /// Name that describes the token's purpose
    #[arg(env = "SHARDLINE_TOKEN_NAME")]
    pub name: String,
    /// User who owns the token [default: the current user]
    #[arg(long, env = "SHARDLINE_TOKEN_USER", value_name = "USER")]
    pub user: Option<String>,
    /// Comma-separated scopes to grant: read, statements, operate, change, access, audit
    #[arg(
        long = "scope",
        env = "SHARDLINE_SCOPE",
        value_name = "SCOPES",
        value_delimiter = ',',
        required = true
    )]
    pub scopes: Vec<String>,
    /// Days until the token expires [default: never]
    #[arg(long, env = "SHARDLINE_DAYS", value_name = "N")]
    pub days: Option<u64>,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Arguments of `shardline token revoke`.
#[derive(Args, Clone, Debug)]
pub struct TokenRevokeArguments {
    /// Token id
    #[arg(env = "SHARDLINE_TOKEN_ID")]
    pub id: String,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Subcommands of `shardline audit`.
#[derive(Clone, Debug, Subcommand)]
pub enum AuditVerb {
    /// List audit log entries, newest first
    List(AuditListArguments),
    /// Check that no entry was changed, removed or inserted, in the cluster's log or a file
    Verify(AuditVerifyArguments),
}

/// Arguments of `shardline audit list`.
#[derive(Args, Clone, Debug)]
pub struct AuditListArguments {
    /// Maximum number of entries to show
    #[arg(long, env = "SHARDLINE_LIMIT", value_name = "N", default_value = "50")]
    pub limit: u64,
    /// Show only entries by this user
    #[arg(long = "by", env = "SHARDLINE_AUDIT_USER", value_name = "USER")]
    pub user: Option<String>,
    /// Show only entries for this operation
    #[arg(long, env = "SHARDLINE_OPERATION", value_name = "OPERATION")]
    pub operation: Option<String>,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Arguments of `shardline audit verify`.
#[derive(Args, Clone, Debug)]
pub struct AuditVerifyArguments {
    /// Verify this saved output of `audit list -o json`; several outputs may be concatenated
    #[arg(long, env = "SHARDLINE_FILE", value_name = "FILE")]
    pub file: Option<PathBuf>,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}
