//! Command-line arguments for two-person approval.

use super::operator_arguments::ApiArguments;
use clap::{Args, Subcommand};

/// Subcommands of `shardline approval`.
#[derive(Clone, Debug, Subcommand)]
pub enum ApprovalVerb {
    /// List approval requests
    List(ApiArguments),
    /// Approve another user's change, which may then run once
    Approve(ApprovalArguments),
    /// Reject another user's change
    Refuse(ApprovalArguments),
    /// Show or set whether changes require two-person approval
    Policy(PolicyArguments),
}

/// Arguments of `shardline approval approve` and `refuse`.
#[derive(Args, Clone, Debug)]
pub struct ApprovalArguments {
    /// Approval request id
    #[arg(env = "SHARDLINE_APPROVAL")]
    pub id: u64,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Arguments of `shardline approval policy`.
#[derive(Args, Clone, Debug)]
pub struct PolicyArguments {
    /// Enable or disable two-person approval; omit to show the current setting
    #[arg(long, env = "SHARDLINE_REQUIRED", value_name = "true|false")]
    pub required: Option<bool>,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}
