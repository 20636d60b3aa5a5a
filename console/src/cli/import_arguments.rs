//! Command-line arguments of `shardline import`.

use super::operator_arguments::{ApiArguments, ConsentArguments, WaitArguments};
use clap::{Args, Subcommand, ValueEnum, builder::BoolishValueParser};
use std::path::PathBuf;

/// Subcommands of `shardline import`.
#[derive(Clone, Debug, Subcommand)]
pub enum ImportVerb {
    /// List what would stop an import, and change nothing
    Check(SourceArguments),
    /// Copy databases from a running server, and follow its changes
    Start(StartArguments),
    /// List the imports, or show one with its rehearsal
    Status(StatusArguments),
    /// Show an import's progress until it needs an operator
    Watch(JobArguments),
    /// Compare all rows of both sides
    Verify(VerifyArguments),
    /// Make the cluster serve the databases; the old server then follows it
    Cutover(CutoverArguments),
    /// Make the old server serve the databases again, without losing a write
    Rollback(SwitchArguments),
    /// End an import after its cutover; a rollback is then impossible
    Finish(StepArguments),
    /// End an import before its cutover, and drop the copy
    Cancel(CancelArguments),
    /// Limit the rate of copying and verifying
    Throttle(ThrottleArguments),
}

/// What to import.
#[derive(Args, Clone, Debug)]
pub struct SourceArguments {
    /// The server to read
    #[arg(long, env = "SHARDLINE_IMPORT_FROM", value_name = "HOST:PORT")]
    pub from: String,
    /// The account on that server
    #[arg(long, env = "SHARDLINE_IMPORT_USER", value_name = "NAME")]
    pub user: String,
    /// File that contains the account's password [default: no password]
    #[arg(long, env = "SHARDLINE_IMPORT_PASSWORD_FILE", value_name = "FILE")]
    pub password_file: Option<PathBuf>,
    /// A database to import; repeat it for those that statements use together
    #[arg(long, env = "SHARDLINE_DATABASE", value_name = "NAME", required = true)]
    pub database: Vec<String>,
    /// CA certificates of that server (PEM); enables TLS
    #[arg(long, env = "SHARDLINE_IMPORT_TLS_CA", value_name = "FILE")]
    pub tls_ca: Option<PathBuf>,
    /// If that server is a replica: its primary, which then gets the statements
    #[arg(long, env = "SHARDLINE_IMPORT_PRIMARY", value_name = "HOST:PORT")]
    pub primary: Option<String>,
    /// Import the accounts that have privileges on the databases, with their password hashes
    #[arg(long, env = "SHARDLINE_ACCOUNTS", value_parser = BoolishValueParser::new())]
    pub accounts: bool,
    /// Add the rules that `shardline advise` proposes for the tables that have none
    #[arg(long, env = "SHARDLINE_ADVISE", value_parser = BoolishValueParser::new())]
    pub advise: bool,
    /// Serve the copy read-only, instead of passing statements through
    #[arg(long, env = "SHARDLINE_FOLLOW_ONLY", value_parser = BoolishValueParser::new())]
    pub follow_only: bool,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// How far an import goes by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ImportUntil {
    /// Wait for `shardline import cutover`
    Ready,
    /// Cut over and finish, without a way back
    Finished,
}

/// Arguments of `shardline import start`.
#[derive(Args, Clone, Debug)]
pub struct StartArguments {
    /// What to import.
    #[command(flatten)]
    pub source: SourceArguments,
    /// How far to go
    #[arg(long, env = "SHARDLINE_UNTIL", default_value = "ready", value_name = "STATE")]
    pub until: ImportUntil,
    /// Copy and verify at most this many MB per second
    #[arg(long, env = "SHARDLINE_MAX_MBPS", value_name = "N")]
    pub max_mbps: Option<u32>,
    /// Rehearse this percentage of the statements that pass through [default: 1]
    #[arg(long, env = "SHARDLINE_REHEARSE_PERCENT", value_name = "N")]
    pub rehearse_percent: Option<u8>,
    /// Confirmation options.
    #[command(flatten)]
    pub consent: ConsentArguments,
    /// How long to wait.
    #[command(flatten)]
    pub wait: WaitArguments,
}

/// Arguments of `shardline import status`.
#[derive(Args, Clone, Debug)]
pub struct StatusArguments {
    /// The import's id [default: list all]
    #[arg(env = "SHARDLINE_JOB", value_name = "JOB")]
    pub job: Option<u32>,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Selects an import, and how long to wait for it.
#[derive(Args, Clone, Debug)]
pub struct JobArguments {
    /// The import's id
    #[arg(env = "SHARDLINE_JOB", value_name = "JOB")]
    pub job: u32,
    /// How long to wait.
    #[command(flatten)]
    pub wait: WaitArguments,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Arguments of `shardline import verify`.
#[derive(Args, Clone, Debug)]
pub struct VerifyArguments {
    /// The import.
    #[command(flatten)]
    pub import: JobArguments,
    /// Make the rows that differ equal to those of the serving side
    #[arg(long, env = "SHARDLINE_REPAIR", value_parser = BoolishValueParser::new())]
    pub repair: bool,
}

/// Arguments of a step that needs confirmation.
#[derive(Args, Clone, Debug)]
pub struct StepArguments {
    /// The import.
    #[command(flatten)]
    pub import: JobArguments,
    /// Confirmation options.
    #[command(flatten)]
    pub consent: ConsentArguments,
}

/// Arguments of `shardline import rollback`.
#[derive(Args, Clone, Debug)]
pub struct SwitchArguments {
    /// The import.
    #[command(flatten)]
    pub step: StepArguments,
    /// Go on although rows differ, or views or routines are left out
    #[arg(long, env = "SHARDLINE_FORCE", value_parser = BoolishValueParser::new())]
    pub force: bool,
}

/// What a cutover does about the old server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum OldServerChoice {
    /// Make it read-only, unless statements pass through and no other client uses the databases
    Auto,
    /// Make it read-only, for all its databases
    ReadOnly,
    /// Leave it as it is
    Unchanged,
    /// It is lost: cut over without its last changes, and finish
    Lost,
}

/// Arguments of `shardline import cutover`.
#[derive(Args, Clone, Debug)]
pub struct CutoverArguments {
    /// The import.
    #[command(flatten)]
    pub switch: SwitchArguments,
    /// What to do about the old server
    #[arg(long, env = "SHARDLINE_OLD_SERVER", default_value = "auto", value_name = "CHOICE")]
    pub old_server: OldServerChoice,
}

/// Arguments of `shardline import cancel`.
#[derive(Args, Clone, Debug)]
pub struct CancelArguments {
    /// The import.
    #[command(flatten)]
    pub step: StepArguments,
    /// Drop the copy although the source is unreachable or lacks some of its tables
    #[arg(long, env = "SHARDLINE_FORCE", value_parser = BoolishValueParser::new())]
    pub force: bool,
}

/// Arguments of `shardline import throttle`.
#[derive(Args, Clone, Debug)]
pub struct ThrottleArguments {
    /// The import's id
    #[arg(env = "SHARDLINE_JOB", value_name = "JOB")]
    pub job: u32,
    /// Copy and verify at most this many MB per second; 0 for no limit
    #[arg(long, env = "SHARDLINE_MAX_MBPS", value_name = "N")]
    pub max_mbps: u32,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}
