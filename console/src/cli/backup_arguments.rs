//! Command-line arguments for backups and restores.

use super::operator_arguments::{ApiArguments, ConsentArguments, WaitArguments};
use clap::{Args, Subcommand, builder::BoolishValueParser};
use std::path::PathBuf;

/// Subcommands of `shardline backup`.
#[derive(Clone, Debug, Subcommand)]
pub enum BackupVerb {
    /// Take a consistent online backup of all databases
    Create(BackupCreateArguments),
    /// List backups, newest first
    List(ApiArguments),
    /// Show the details of a backup
    Show(BackupArguments),
    /// Check a backup's files, or test a restore into a temporary cluster; exit 2 on findings
    Verify(BackupVerifyArguments),
    /// Cancel a running backup
    Cancel(BackupArguments),
    /// Delete a backup and its files
    Delete(BackupDeleteArguments),
    /// Manage backup schedules
    #[command(subcommand)]
    Schedule(ScheduleVerb),
    /// Manage binlog archiving for point-in-time recovery
    #[command(subcommand)]
    Archive(ArchiveVerb),
    /// Generate a key pair for encrypting backups
    Key(BackupKeyArguments),
}

/// Arguments of `shardline backup key`.
#[derive(Args, Clone, Debug)]
pub struct BackupKeyArguments {
    /// File to write the secret key to; the public key is printed
    #[arg(env = "SHARDLINE_FILE", value_name = "FILE")]
    pub file: std::path::PathBuf,
}

/// Subcommands of `shardline backup archive`.
#[derive(Clone, Debug, Subcommand)]
pub enum ArchiveVerb {
    /// Show the archive's settings and the time range that can be restored
    Show(ApiArguments),
    /// Enable archiving, or change its settings
    Set(ArchiveSetArguments),
    /// Stop archiving and keep the archived files
    End(ApiArguments),
    /// Download an archive from S3 to a local directory, for `shardline up --archive`
    Fetch(ArchiveFetchArguments),
}

/// Arguments of `shardline backup archive fetch`.
#[derive(Args, Clone, Debug)]
pub struct ArchiveFetchArguments {
    /// Location of the archive copy, as s3://BUCKET/PREFIX
    #[arg(env = "SHARDLINE_FROM", value_name = "URL")]
    pub from: String,
    /// Destination directory; must not exist yet
    #[arg(long, env = "SHARDLINE_TO", value_name = "DIR")]
    pub to: PathBuf,
    /// Secret key file for an encrypted archive
    #[arg(long, env = "SHARDLINE_IDENTITY", value_name = "FILE")]
    pub identity: Option<PathBuf>,
}

/// Arguments of `shardline backup archive set`.
#[derive(Args, Clone, Debug)]
pub struct ArchiveSetArguments {
    /// Archive directory on the archiving proxy's host, preferably on shared storage [default:
    /// `archive` in the backup directory]
    #[arg(long, env = "SHARDLINE_TO", value_name = "DIR")]
    pub to: Option<String>,
    /// Hours between full dumps of each shard [default: 24]
    #[arg(long, env = "SHARDLINE_DUMP_EVERY_H", value_name = "HOURS")]
    pub dump_every_h: Option<u32>,
    /// Number of days to retain for point-in-time recovery [default: 7]
    #[arg(long, env = "SHARDLINE_KEEP_DAYS", value_name = "DAYS")]
    pub keep_days: Option<u32>,
    /// Give omitted options their defaults, instead of keeping the current settings
    #[arg(long, env = "SHARDLINE_RESET", value_parser = BoolishValueParser::new())]
    pub reset: bool,
    /// Take physical copies of the servers on that host (mariadb-backup or MySQL clone) instead of
    /// logical dumps; they restore faster
    #[arg(long, env = "SHARDLINE_FILES", value_parser = BoolishValueParser::new())]
    pub files: bool,
    /// Continuously copy the archive to this location, as s3://BUCKET/PREFIX
    #[arg(long, env = "SHARDLINE_COPY_TO", value_name = "URL")]
    pub copy_to: Option<String>,
    /// Encrypt the copy for this public key (age1...) from `shardline backup key` (repeatable)
    #[arg(long = "encrypt-for", env = "SHARDLINE_ENCRYPT_FOR", value_name = "KEY")]
    pub encrypt_for: Vec<String>,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Subcommands of `shardline backup schedule`.
#[derive(Clone, Debug, Subcommand)]
pub enum ScheduleVerb {
    /// List backup schedules
    List(ApiArguments),
    /// Add a schedule, or replace the one with the same name
    Set(ScheduleSetArguments),
    /// Remove a schedule and keep its backups
    Remove(ScheduleArguments),
}

/// Arguments of `shardline backup schedule set`.
#[derive(Args, Clone, Debug)]
pub struct ScheduleSetArguments {
    /// Schedule name
    #[arg(env = "SHARDLINE_SCHEDULE", value_name = "NAME", default_value = "daily")]
    pub name: String,
    /// Hours between backups
    #[arg(long, env = "SHARDLINE_EVERY_H", value_name = "HOURS", default_value = "24")]
    pub every_h: u32,
    /// Time of day (UTC) of one backup; the others follow at --every-h intervals
    #[arg(long, env = "SHARDLINE_AT", value_name = "HH:MM", default_value = "02:00")]
    pub at: String,
    /// Number of backups to keep; older ones are deleted
    #[arg(long, env = "SHARDLINE_KEEP", value_name = "N", default_value = "7")]
    pub keep: u32,
    /// Directory on the proxy host, or s3://BUCKET/PREFIX [default: the backup directory]
    #[arg(long, env = "SHARDLINE_TO", value_name = "LOCATION")]
    pub to: Option<String>,
    /// Back up only this database (repeatable)
    #[arg(long = "database", env = "SHARDLINE_DATABASE", value_name = "NAME")]
    pub databases: Vec<String>,
    /// Skip verifying the files after each backup
    #[arg(long, env = "SHARDLINE_NO_CHECK", value_parser = BoolishValueParser::new())]
    pub no_check: bool,
    /// Encrypt rows for this public key (age1...) from `shardline backup key` (repeatable)
    #[arg(long = "encrypt-for", env = "SHARDLINE_ENCRYPT_FOR", value_name = "KEY")]
    pub encrypt_for: Vec<String>,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Arguments of commands that act on one backup schedule.
#[derive(Args, Clone, Debug)]
pub struct ScheduleArguments {
    /// Schedule name
    #[arg(env = "SHARDLINE_SCHEDULE", value_name = "NAME")]
    pub name: String,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Arguments of `shardline backup create`.
#[derive(Args, Clone, Debug)]
pub struct BackupCreateArguments {
    /// Directory on the proxy host, or s3://BUCKET/PREFIX [default: the backup directory]
    #[arg(long, env = "SHARDLINE_TO", value_name = "LOCATION")]
    pub to: Option<String>,
    /// Back up only this database (repeatable)
    #[arg(long = "database", env = "SHARDLINE_DATABASE", value_name = "NAME")]
    pub databases: Vec<String>,
    /// Number of sessions that read in parallel [default: 4]
    #[arg(long, env = "SHARDLINE_WORKERS", value_name = "N")]
    pub workers: Option<u32>,
    /// Build the backup from the archive as of this past time, in UTC: "2026-11-21 14:05:00"
    #[arg(long, env = "SHARDLINE_AT", value_name = "TIME")]
    pub at: Option<String>,
    /// Encrypt rows for this public key (age1...) from `shardline backup key` (repeatable)
    #[arg(long = "encrypt-for", env = "SHARDLINE_ENCRYPT_FOR", value_name = "KEY")]
    pub encrypt_for: Vec<String>,
    /// Options for waiting on the result.
    #[command(flatten)]
    pub wait: WaitArguments,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Arguments of commands that act on one backup.
#[derive(Args, Clone, Debug)]
pub struct BackupArguments {
    /// Backup id
    #[arg(env = "SHARDLINE_BACKUP", value_name = "BACKUP")]
    pub id: String,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Arguments of `shardline backup verify`.
#[derive(Args, Clone, Debug)]
pub struct BackupVerifyArguments {
    /// Backup id
    #[arg(env = "SHARDLINE_BACKUP", value_name = "BACKUP")]
    pub id: String,
    /// Test a restore: load it into a temporary cluster, compare all rows and report the time
    #[arg(long, env = "SHARDLINE_RESTORE", value_parser = BoolishValueParser::new())]
    pub restore: bool,
    /// Number of shards in the temporary cluster [default: as many as in the backup]
    #[arg(long, env = "SHARDLINE_SHARDS", value_name = "N", value_parser = clap::value_parser!(u32).range(1..=64))]
    pub shards: Option<u32>,
    /// Number of files to read in parallel [default: 4]
    #[arg(long, env = "SHARDLINE_WORKERS", value_name = "N")]
    pub workers: Option<u32>,
    /// Secret key file for an encrypted backup, as a path on the proxy host
    #[arg(long, env = "SHARDLINE_IDENTITY", value_name = "FILE")]
    pub identity: Option<String>,
    /// Options for waiting on the result.
    #[command(flatten)]
    pub wait: WaitArguments,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Arguments of `shardline backup delete`.
#[derive(Args, Clone, Debug)]
pub struct BackupDeleteArguments {
    /// Backup id
    #[arg(env = "SHARDLINE_BACKUP", value_name = "BACKUP")]
    pub id: String,
    /// Confirmation options.
    #[command(flatten)]
    pub consent: ConsentArguments,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Subcommands of `shardline restore`.
#[derive(Clone, Debug, Subcommand)]
pub enum RestoreVerb {
    /// Show what a restore would do
    Plan(RestorePlanArguments),
    /// Restore a backup into databases that do not exist yet
    Start(RestoreStartArguments),
    /// Show the progress of restores
    Status(RestoreStatusArguments),
    /// Cancel a running restore
    Cancel(RestoreCancelArguments),
}

/// Identifies the backup to restore.
#[derive(Args, Clone, Debug)]
pub struct SourceArguments {
    /// Backup id
    #[arg(env = "SHARDLINE_BACKUP", value_name = "BACKUP")]
    pub backup: String,
    /// Directory on the proxy host, or s3://BUCKET/PREFIX, of a backup unknown to this cluster
    #[arg(long, env = "SHARDLINE_FROM", value_name = "LOCATION")]
    pub from: Option<String>,
    /// Secret key file for an encrypted backup, as a path on the proxy host
    #[arg(long, env = "SHARDLINE_IDENTITY", value_name = "FILE")]
    pub identity: Option<String>,
}

/// Arguments of `shardline restore plan`.
#[derive(Args, Clone, Debug)]
pub struct RestorePlanArguments {
    /// The backup to restore.
    #[command(flatten)]
    pub source: SourceArguments,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Arguments of `shardline restore start`.
#[derive(Args, Clone, Debug)]
pub struct RestoreStartArguments {
    /// The backup to restore.
    #[command(flatten)]
    pub source: SourceArguments,
    /// Restore only this table and its triggers; it must not exist (repeatable)
    #[arg(long = "table", env = "SHARDLINE_TABLE", value_name = "DATABASE.TABLE")]
    pub tables: Vec<String>,
    /// Restore that table under this name in its database, without foreign keys and triggers
    #[arg(long = "as", env = "SHARDLINE_AS", value_name = "TABLE")]
    pub rename: Option<String>,
    /// Overwrite databases that have tables or stored programs; their contents are lost
    #[arg(long, env = "SHARDLINE_OVERWRITE", value_parser = BoolishValueParser::new())]
    pub overwrite: bool,
    /// Also restore the accounts, console users, rules and settings that do not exist yet
    #[arg(long, env = "SHARDLINE_CONFIGURATION", value_parser = BoolishValueParser::new())]
    pub configuration: bool,
    /// Restore definitions even if the servers' default collations or built-in functions change what they compute
    #[arg(long, env = "SHARDLINE_FORCE", value_parser = BoolishValueParser::new())]
    pub force: bool,
    /// Number of sessions that write in parallel [default: 8]
    #[arg(long, env = "SHARDLINE_WORKERS", value_name = "N")]
    pub workers: Option<u32>,
    /// Confirmation options.
    #[command(flatten)]
    pub consent: ConsentArguments,
    /// Options for waiting on the result.
    #[command(flatten)]
    pub wait: WaitArguments,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Arguments of `shardline restore status`.
#[derive(Args, Clone, Debug)]
pub struct RestoreStatusArguments {
    /// Restore id [default: all restores]
    #[arg(env = "SHARDLINE_RESTORE_ID", value_name = "RESTORE")]
    pub id: Option<String>,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Arguments of `shardline restore cancel`.
#[derive(Args, Clone, Debug)]
pub struct RestoreCancelArguments {
    /// Restore id
    #[arg(env = "SHARDLINE_RESTORE_ID", value_name = "RESTORE")]
    pub id: String,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}
