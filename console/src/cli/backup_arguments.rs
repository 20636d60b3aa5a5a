//! What can be written on the command line about backups and restores.

use super::operator_arguments::{ApiArguments, ConsentArguments, WaitArguments};
use clap::{Args, Subcommand, builder::BoolishValueParser};
use std::path::PathBuf;

/// `shardline backup`.
#[derive(Clone, Debug, Subcommand)]
pub enum BackupVerb {
    /// Back up all databases as they are at one moment, while they are used
    Create(BackupCreateArguments),
    /// Show all backups, the newest first
    List(ApiArguments),
    /// Show one backup
    Show(BackupArguments),
    /// Check a backup's files, or restore it into a cluster made for it; findings end it with 2
    Verify(BackupVerifyArguments),
    /// Remove a backup with its files
    Delete(BackupDeleteArguments),
    /// Backups that are taken again and again
    #[command(subcommand)]
    Schedule(ScheduleVerb),
    /// The logs of all shards, so that any moment can be brought back
    #[command(subcommand)]
    Archive(ArchiveVerb),
    /// Make a key that backups are encrypted with
    Key(BackupKeyArguments),
}

/// `shardline backup key`.
#[derive(Args, Clone, Debug)]
pub struct BackupKeyArguments {
    /// Where the secret key goes; the public one is printed
    #[arg(env = "SHARDLINE_FILE", value_name = "FILE")]
    pub file: std::path::PathBuf,
}

/// `shardline backup archive`.
#[derive(Clone, Debug, Subcommand)]
pub enum ArchiveVerb {
    /// Show which moments can be brought back
    Show(ApiArguments),
    /// Begin an archive, or change how it is kept
    Set(ArchiveSetArguments),
    /// End it; its files stay
    End(ApiArguments),
    /// Bring the copy of one out of a bucket into a folder of this machine, for `shardline up --archive`
    Fetch(ArchiveFetchArguments),
}

/// `shardline backup archive fetch`.
#[derive(Args, Clone, Debug)]
pub struct ArchiveFetchArguments {
    /// Where the copy is, as s3://BUCKET/PREFIX
    #[arg(env = "SHARDLINE_FROM", value_name = "PLACE")]
    pub from: String,
    /// A folder that is not there yet
    #[arg(long, env = "SHARDLINE_TO", value_name = "FOLDER")]
    pub to: PathBuf,
    /// A file with its secret key, where it is encrypted
    #[arg(long, env = "SHARDLINE_IDENTITY", value_name = "FILE")]
    pub identity: Option<PathBuf>,
}

/// `shardline backup archive set`.
#[derive(Args, Clone, Debug)]
pub struct ArchiveSetArguments {
    /// A folder on the machine of whoever keeps it, best one that all have [default: archive beside the backups]
    #[arg(long, env = "SHARDLINE_TO", value_name = "FOLDER")]
    pub to: Option<String>,
    /// Hours from one dump of a shard to the next
    #[arg(long, env = "SHARDLINE_DUMP_EVERY_H", value_name = "HOURS", default_value = "24")]
    pub dump_every_h: u32,
    /// Days that can be brought back
    #[arg(long, env = "SHARDLINE_KEEP_DAYS", value_name = "DAYS", default_value = "7")]
    pub keep_days: u32,
    /// Copy the files of servers on that machine, by mariadb-backup or MySQL's clone, instead of dumping statements: faster to bring back
    #[arg(long, env = "SHARDLINE_FILES", value_parser = BoolishValueParser::new())]
    pub files: bool,
    /// Copy it there all the time, as s3://BUCKET/PREFIX
    #[arg(long, env = "SHARDLINE_COPY_TO", value_name = "PLACE")]
    pub copy_to: Option<String>,
    /// A public key (age1...) that the copy is encrypted for: shardline backup key makes one (may be given again)
    #[arg(long = "encrypt-for", env = "SHARDLINE_ENCRYPT_FOR", value_name = "KEY")]
    pub encrypt_for: Vec<String>,
    /// The cluster.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// `shardline backup schedule`.
#[derive(Clone, Debug, Subcommand)]
pub enum ScheduleVerb {
    /// Show all schedules
    List(ApiArguments),
    /// Add a schedule, or replace the one of its name
    Set(ScheduleSetArguments),
    /// End a schedule; its backups stay
    Remove(ScheduleArguments),
}

/// `shardline backup schedule set`.
#[derive(Args, Clone, Debug)]
pub struct ScheduleSetArguments {
    /// Its name
    #[arg(env = "SHARDLINE_SCHEDULE", value_name = "NAME", default_value = "daily")]
    pub name: String,
    /// Hours from one to the next
    #[arg(long, env = "SHARDLINE_EVERY_H", value_name = "HOURS", default_value = "24")]
    pub every_h: u32,
    /// When one of them is taken (UTC)
    #[arg(long, env = "SHARDLINE_AT", value_name = "HH:MM", default_value = "02:00")]
    pub at: String,
    /// How many stay; older ones are removed
    #[arg(long, env = "SHARDLINE_KEEP", value_name = "N", default_value = "7")]
    pub keep: u32,
    /// A folder on the machine of whoever takes it, or s3://BUCKET/PREFIX [default: the usual folder]
    #[arg(long, env = "SHARDLINE_TO", value_name = "FOLDER")]
    pub to: Option<String>,
    /// Only this database (may be given again)
    #[arg(long = "database", env = "SHARDLINE_DATABASE", value_name = "NAME")]
    pub databases: Vec<String>,
    /// Do not read its files again afterwards
    #[arg(long, env = "SHARDLINE_NO_CHECK", value_parser = BoolishValueParser::new())]
    pub no_check: bool,
    /// A public key (age1...) that its rows are encrypted for: shardline backup key makes one (may be given again)
    #[arg(long = "encrypt-for", env = "SHARDLINE_ENCRYPT_FOR", value_name = "KEY")]
    pub encrypt_for: Vec<String>,
    /// The cluster.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// One schedule.
#[derive(Args, Clone, Debug)]
pub struct ScheduleArguments {
    /// Its name
    #[arg(env = "SHARDLINE_SCHEDULE", value_name = "NAME")]
    pub name: String,
    /// The cluster.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// `shardline backup create`.
#[derive(Args, Clone, Debug)]
pub struct BackupCreateArguments {
    /// A folder on the server's machine, or s3://BUCKET/PREFIX [default: backups in the cluster's folder]
    #[arg(long, env = "SHARDLINE_TO", value_name = "FOLDER")]
    pub to: Option<String>,
    /// Only this database (may be given again)
    #[arg(long = "database", env = "SHARDLINE_DATABASE", value_name = "NAME")]
    pub databases: Vec<String>,
    /// Sessions that read at a time [default: 4]
    #[arg(long, env = "SHARDLINE_WORKERS", value_name = "N")]
    pub workers: Option<u32>,
    /// A moment that is over, in UTC, as "2026-11-21 14:05:00": it comes out of the archive
    #[arg(long, env = "SHARDLINE_AT", value_name = "MOMENT")]
    pub at: Option<String>,
    /// A public key (age1...) that its rows are encrypted for: shardline backup key makes one (may be given again)
    #[arg(long = "encrypt-for", env = "SHARDLINE_ENCRYPT_FOR", value_name = "KEY")]
    pub encrypt_for: Vec<String>,
    /// How long to watch.
    #[command(flatten)]
    pub wait: WaitArguments,
    /// The cluster.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// One backup.
#[derive(Args, Clone, Debug)]
pub struct BackupArguments {
    /// Its name
    #[arg(env = "SHARDLINE_BACKUP", value_name = "BACKUP")]
    pub id: String,
    /// The cluster.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// `shardline backup verify`.
#[derive(Args, Clone, Debug)]
pub struct BackupVerifyArguments {
    /// Its name
    #[arg(env = "SHARDLINE_BACKUP", value_name = "BACKUP")]
    pub id: String,
    /// Restore it into a cluster that is started for it, compare all rows, and say how long it took
    #[arg(long, env = "SHARDLINE_RESTORE", value_parser = BoolishValueParser::new())]
    pub restore: bool,
    /// Shards of that cluster [default: as many as there were]
    #[arg(long, env = "SHARDLINE_SHARDS", value_name = "N", value_parser = clap::value_parser!(u32).range(1..=64))]
    pub shards: Option<u32>,
    /// Files that are read at a time [default: 4]
    #[arg(long, env = "SHARDLINE_WORKERS", value_name = "N")]
    pub workers: Option<u32>,
    /// For an encrypted backup: a file with the secret key, on the server's machine
    #[arg(long, env = "SHARDLINE_IDENTITY", value_name = "FILE")]
    pub identity: Option<String>,
    /// How long to watch.
    #[command(flatten)]
    pub wait: WaitArguments,
    /// The cluster.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// `shardline backup delete`.
#[derive(Args, Clone, Debug)]
pub struct BackupDeleteArguments {
    /// Its name
    #[arg(env = "SHARDLINE_BACKUP", value_name = "BACKUP")]
    pub id: String,
    /// Whether a person has agreed.
    #[command(flatten)]
    pub consent: ConsentArguments,
    /// The cluster.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// `shardline restore`.
#[derive(Clone, Debug, Subcommand)]
pub enum RestoreVerb {
    /// Show what a restore would do
    Plan(RestorePlanArguments),
    /// Restore a backup into databases that are not there yet
    Start(RestoreStartArguments),
    /// Show how far restores are
    Status(RestoreStatusArguments),
}

/// What is restored.
#[derive(Args, Clone, Debug)]
pub struct SourceArguments {
    /// The backup's name
    #[arg(env = "SHARDLINE_BACKUP", value_name = "BACKUP")]
    pub backup: String,
    /// The folder that it is in, on the server's machine, or s3://BUCKET/PREFIX, where the cluster does not know it
    #[arg(long, env = "SHARDLINE_FROM", value_name = "FOLDER")]
    pub from: Option<String>,
    /// For an encrypted backup: a file with the secret key, on the server's machine
    #[arg(long, env = "SHARDLINE_IDENTITY", value_name = "FILE")]
    pub identity: Option<String>,
}

/// `shardline restore plan`.
#[derive(Args, Clone, Debug)]
pub struct RestorePlanArguments {
    /// What is restored.
    #[command(flatten)]
    pub source: SourceArguments,
    /// The cluster.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// `shardline restore start`.
#[derive(Args, Clone, Debug)]
pub struct RestoreStartArguments {
    /// What is restored.
    #[command(flatten)]
    pub source: SourceArguments,
    /// Replace databases that have tables: what is in them is lost
    #[arg(long, env = "SHARDLINE_OVERWRITE", value_parser = BoolishValueParser::new())]
    pub overwrite: bool,
    /// Bring accounts, the console's users, rules and settings too, those that are not there
    #[arg(long, env = "SHARDLINE_CONFIGURATION", value_parser = BoolishValueParser::new())]
    pub configuration: bool,
    /// Sessions that write at a time [default: 4]
    #[arg(long, env = "SHARDLINE_WORKERS", value_name = "N")]
    pub workers: Option<u32>,
    /// Whether a person has agreed.
    #[command(flatten)]
    pub consent: ConsentArguments,
    /// How long to watch.
    #[command(flatten)]
    pub wait: WaitArguments,
    /// The cluster.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// `shardline restore status`.
#[derive(Args, Clone, Debug)]
pub struct RestoreStatusArguments {
    /// Its name; all when not named
    #[arg(env = "SHARDLINE_RESTORE_ID", value_name = "RESTORE")]
    pub id: Option<String>,
    /// The cluster.
    #[command(flatten)]
    pub api: ApiArguments,
}
