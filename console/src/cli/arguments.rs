//! Top-level command-line arguments, and those of the commands that run processes.

use super::{
    access_arguments::{AuditVerb, RoleVerb, TokenVerb, UserVerb},
    advise_arguments::AdviseArguments,
    alarm_arguments::AlarmVerb,
    approval_arguments::ApprovalVerb,
    backup_arguments::{BackupVerb, RestoreVerb},
    cdc_arguments::CdcVerb,
    configuration_arguments::{
        ApplyArguments, ConfigVerb, DiffArguments, PlanArguments as ConfigPlanArguments,
    },
    deploy_arguments::{CallArguments, HostVerb, UpgradeVerb},
    diagnosis_arguments::DiagnoseArguments,
    import_arguments::ImportVerb,
    inspect_arguments::InspectVerb,
    live_arguments::{
        ClusterVerb, DatabaseVerb, ExplainArguments, SessionVerb, StatisticsVerb, TableVerb,
        TransactionVerb,
    },
    operator_arguments::{ApiArguments, JobVerbArguments, RebalanceVerb, ShardVerb},
    policy_arguments::{PolicyVerb, RuleVerb},
    sql_access_arguments::{AccountVerb, SqlAuditVerb},
    zone_arguments::ZoneVerb,
};
use crate::up::nodes::AdminConfig;
use clap::{Args, Parser, Subcommand, ValueEnum, builder::BoolishValueParser};
use shardline_api::listener::AdminTls;
use shardline_base::LogFormat;
use shardline_meta_client::TlsFiles;
use std::{net::SocketAddr, path::PathBuf};

/// Shardline is a sharding proxy that makes many MariaDB or MySQL servers look like one.
#[derive(Debug, Parser)]
#[command(name = "shardline", version, max_term_width = 100)]
pub struct Cli {
    /// The command to run.
    #[command(subcommand)]
    pub verb: Verb,
}

/// The top-level commands.
#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Run a complete cluster on this machine: database servers, metadata service and proxy
    Up(UpArguments),
    /// Stop a local cluster and keep its data
    Down(DownArguments),
    /// Show the status of shards, metadata nodes and proxies
    Status(StatusArguments),
    /// Open an SQL prompt on a cluster, or run one statement
    Sql(SqlArguments),
    /// Run a metadata node
    Meta(MetaArguments),
    /// Run a proxy
    Proxy(ProxyArguments),
    /// Manage shards, their replicas and failover
    #[command(subcommand)]
    Shard(ShardVerb),
    /// Manage zones: groups of machines that may fail together, such as a data center
    #[command(subcommand)]
    Zone(ZoneVerb),
    /// Move data between shards online
    #[command(subcommand)]
    Rebalance(RebalanceVerb),
    /// Manage long-running cluster jobs
    #[command(subcommand)]
    Job(JobVerbArguments),
    /// Manage consistent backups of all shards
    #[command(subcommand)]
    Backup(BackupVerb),
    /// Restore a backup onto any number of shards
    #[command(subcommand)]
    Restore(RestoreVerb),
    /// Monitor, deploy and upgrade the cluster
    #[command(subcommand)]
    Cluster(ClusterVerb),
    /// Move databases from a running server into the cluster, without downtime
    #[command(subcommand)]
    Import(ImportVerb),
    /// Stage an upgrade, and start it later without SSH access
    #[command(subcommand)]
    Upgrade(UpgradeVerb),
    /// Serve one binlog to replicas and change data capture (CDC) tools
    #[command(subcommand)]
    Cdc(CdcVerb),
    /// List databases
    #[command(subcommand)]
    Database(DatabaseVerb),
    /// Show how tables are sharded and their size per shard, or restore a dropped one
    #[command(subcommand)]
    Table(TableVerb),
    /// List and kill client sessions
    #[command(subcommand)]
    Session(SessionVerb),
    /// List distributed transactions
    #[command(subcommand)]
    Txn(TransactionVerb),
    /// Show the execution plan of a statement without running it
    Explain(ExplainArguments),
    /// Show statement statistics and slow statements
    #[command(subcommand)]
    SqlStats(StatisticsVerb),
    /// Warn of, limit, time out or block statements
    #[command(subcommand)]
    Rule(RuleVerb),
    /// Show or change the policies: slow SQL, time limits, passwords, audit and login
    #[command(subcommand)]
    Policy(PolicyVerb),
    /// Write a support bundle without secrets or row data
    Diagnose(DiagnoseArguments),
    /// Manage active alarms, alarm rules and receivers
    #[command(subcommand)]
    Alarm(AlarmVerb),
    /// Run health checks and suggest fixes
    #[command(subcommand)]
    Inspect(InspectVerb),
    /// Propose a cluster.yaml for a dump or a server, and list what it will cost
    Advise(AdviseArguments),
    /// Show the changes needed to match a cluster.yaml, and their cost
    Plan(ConfigPlanArguments),
    /// Apply a cluster.yaml or a saved plan
    Apply(ApplyArguments),
    /// Compare the cluster with a cluster.yaml or the last applied one; exit 2 if they differ
    Diff(DiffArguments),
    /// Print the cluster's configuration as a cluster.yaml
    Export(super::configuration_arguments::ExportArguments),
    /// Show the configuration history and roll back to an earlier version
    #[command(subcommand)]
    Config(ConfigVerb),
    /// Manage users of the web console and API
    #[command(subcommand)]
    User(UserVerb),
    /// List roles and their scopes
    #[command(subcommand)]
    Role(RoleVerb),
    /// Manage API tokens
    #[command(subcommand)]
    Token(TokenVerb),
    /// Manage two-person approval of changes, if enabled
    #[command(subcommand)]
    Approval(ApprovalVerb),
    /// List and verify the audit log
    #[command(subcommand)]
    Audit(AuditVerb),
    /// Manage the SQL accounts that applications log in with
    #[command(subcommand)]
    Account(AccountVerb),
    /// Search and verify the SQL audit
    #[command(subcommand)]
    SqlAudit(SqlAuditVerb),
    /// Print a one-time login link for the web console
    Console(ApiArguments),
    /// Show your API identity and permissions
    Whoami(ApiArguments),
    /// Send a request to the HTTP API and print the response
    Api(CallArguments),
    /// Run a deployment step on this host (used internally by `cluster deploy`)
    #[command(subcommand, hide = true)]
    Host(HostVerb),
    /// Print a shell completion script
    Completion(CompletionArguments),
    /// Write the man pages to a directory
    Manual(ManualArguments),
    /// Print the version
    Version,
}

/// Location of a local cluster.
#[derive(Args, Clone, Debug)]
pub struct DirArguments {
    /// Directory of the local cluster
    #[arg(long, env = "SHARDLINE_DIR", default_value = ".shardline", value_name = "DIR")]
    pub dir: PathBuf,
}

/// Logging options of a long-running process.
#[derive(Args, Clone, Debug)]
pub struct LogArguments {
    /// Log format: text or json
    #[arg(long, env = "SHARDLINE_LOG_FORMAT", default_value = "text", value_name = "FORMAT")]
    pub log_format: LogFormat,
    /// Log filter: a level, or directives such as info,openraft=debug
    #[arg(
        long,
        env = "SHARDLINE_LOG",
        default_value = "info,openraft=error,openraft::replication=off",
        value_name = "FILTER"
    )]
    pub log: String,
}

/// Arguments of `shardline up`.
#[derive(Args, Clone, Debug)]
pub struct UpArguments {
    /// Directory of the local cluster.
    #[command(flatten)]
    pub dir: DirArguments,
    /// Number of shards in a new cluster [default: 3]
    #[arg(long, env = "SHARDLINE_SHARDS", value_name = "N", value_parser = clap::value_parser!(u32).range(1..=64))]
    pub shards: Option<u32>,
    /// Number of replicas per shard in a new cluster [default: 0]
    #[arg(long, env = "SHARDLINE_REPLICAS", value_name = "N", value_parser = clap::value_parser!(u32).range(0..=4))]
    pub replicas: Option<u32>,
    /// Number of extra compute nodes for cross-shard statements in a new cluster [default: 1]
    #[arg(long, env = "SHARDLINE_COMPUTE", value_name = "N", value_parser = clap::value_parser!(u32).range(0..=8))]
    pub compute: Option<u32>,
    /// Port for MySQL clients [default: 4306, or the next free port]
    #[arg(long, env = "SHARDLINE_SQL_PORT", value_name = "PORT")]
    pub sql_port: Option<u16>,
    /// Port for the web console, HTTP API, health checks and metrics [default: 4380, or the next
    /// free port]
    #[arg(long, env = "SHARDLINE_CONSOLE_PORT", value_name = "PORT")]
    pub console_port: Option<u16>,
    /// First port for a new cluster's metadata nodes and database servers [default: 4390 and 4311]
    #[arg(
        long,
        env = "SHARDLINE_FIRST_PORT",
        value_name = "PORT",
        value_parser = clap::value_parser!(u16).range(1_024..=60_000)
    )]
    pub first_port: Option<u16>,
    /// Load a small sample banking database
    #[arg(long, env = "SHARDLINE_DEMO", value_parser = BoolishValueParser::new())]
    pub demo: bool,
    /// Run a light, continuous workload on the sample database (requires --demo)
    #[arg(long, env = "SHARDLINE_LOAD", value_parser = BoolishValueParser::new(), requires = "demo")]
    pub load: bool,
    /// Run the cluster in the background and return once it is ready
    #[arg(long, env = "SHARDLINE_DETACH", value_parser = BoolishValueParser::new())]
    pub detach: bool,
    /// Read shards, databases, tables, users and limits from this cluster.yaml
    #[arg(long, env = "SHARDLINE_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Create the cluster by point-in-time recovery from this archive directory
    #[arg(long, env = "SHARDLINE_ARCHIVE", value_name = "DIR", conflicts_with_all = ["shards", "replicas", "demo"])]
    pub archive: Option<PathBuf>,
    /// Recovery time for --archive, in UTC, such as "2026-11-21 14:05:00" [default: the latest]
    #[arg(long, env = "SHARDLINE_AT", value_name = "TIME", requires = "archive")]
    pub at: Option<String>,
    /// Pause events, jobs and other activities until `cluster resume`, as --archive does
    #[arg(long, env = "SHARDLINE_PAUSED", value_parser = BoolishValueParser::new())]
    pub paused: bool,
    /// Number of metadata nodes in a new cluster: 1 or 3
    #[arg(long, env = "SHARDLINE_META_NODES", value_name = "N", default_value = "1", value_parser = clap::value_parser!(u8).range(1..=3))]
    pub meta_nodes: u8,
    /// Database server binary [default: the first mariadbd or mysqld found]
    #[arg(long, env = "SHARDLINE_MARIADBD", value_name = "FILE")]
    pub mariadbd: Option<PathBuf>,
    /// Colon-separated directories to search for server binaries [default: PATH and standard ones]
    #[arg(long, env = "SHARDLINE_SEARCH_PATH", value_name = "DIRS")]
    pub search_path: Option<String>,
    /// Logging options.
    #[command(flatten)]
    pub log: LogArguments,
    /// Set by `--detach` on the background process.
    #[arg(long, hide = true, env = "SHARDLINE_IN_BACKGROUND", value_parser = BoolishValueParser::new())]
    pub in_background: bool,
}

/// Arguments of `shardline down`.
#[derive(Args, Clone, Debug)]
pub struct DownArguments {
    /// Directory of the local cluster.
    #[command(flatten)]
    pub dir: DirArguments,
    /// Also delete the cluster's data
    #[arg(long, env = "SHARDLINE_PURGE", value_parser = BoolishValueParser::new())]
    pub purge: bool,
}

/// Output format of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Output {
    /// Human-readable text.
    Table,
    /// Stable, machine-readable JSON.
    Json,
}

/// Arguments of `shardline status`.
#[derive(Args, Clone, Debug)]
pub struct StatusArguments {
    /// Directory of the local cluster.
    #[command(flatten)]
    pub dir: DirArguments,
    /// Comma-separated metadata nodes of a remote cluster, each as HOST:PORT
    #[arg(long, env = "SHARDLINE_META", value_name = "ADDRESSES", value_delimiter = ',')]
    pub meta: Vec<String>,
    /// Output format
    #[arg(short, long, env = "SHARDLINE_OUTPUT", default_value = "table", value_name = "FORMAT")]
    pub output: Output,
    /// Mutual TLS options for connecting to the metadata service.
    #[command(flatten)]
    pub tls: MetaTlsArguments,
}

/// Arguments of `shardline sql`.
#[derive(Args, Clone, Debug)]
pub struct SqlArguments {
    /// Directory of the local cluster.
    #[command(flatten)]
    pub dir: DirArguments,
    /// Host of a remote proxy
    #[arg(long, env = "SHARDLINE_HOST", value_name = "HOST")]
    pub host: Option<String>,
    /// SQL port of the proxy [default: that of the local cluster]
    #[arg(long, env = "SHARDLINE_SQL_PORT", value_name = "PORT")]
    pub port: Option<u16>,
    /// User name
    #[arg(short, long, env = "SHARDLINE_USER", default_value = "root", value_name = "NAME")]
    pub user: String,
    /// Password; prefer the environment variable to this option
    #[arg(long, env = "SHARDLINE_PASSWORD", hide_env_values = true, value_name = "PASSWORD")]
    pub password: Option<String>,
    /// Run this statement and exit
    #[arg(short, long, env = "SHARDLINE_EXECUTE", value_name = "STATEMENT")]
    pub execute: Option<String>,
    /// Default database
    #[arg(env = "SHARDLINE_DATABASE")]
    pub database: Option<String>,
}

/// Mutual TLS files for the metadata service's port. Either all three are given, or none.
#[derive(Args, Clone, Debug, Default)]
pub struct MetaTlsArguments {
    /// CA certificates that sign the certificates of metadata nodes and their clients (PEM)
    #[arg(long, env = "SHARDLINE_META_TLS_CA", value_name = "FILE", requires_all = ["meta_tls_cert", "meta_tls_key"])]
    pub meta_tls_ca: Option<PathBuf>,
    /// Certificate of this process (PEM)
    #[arg(long, env = "SHARDLINE_META_TLS_CERT", value_name = "FILE", requires = "meta_tls_ca")]
    pub meta_tls_cert: Option<PathBuf>,
    /// Private key of the certificate (PEM)
    #[arg(long, env = "SHARDLINE_META_TLS_KEY", value_name = "FILE", requires = "meta_tls_ca")]
    pub meta_tls_key: Option<PathBuf>,
}

impl MetaTlsArguments {
    /// Returns the TLS files, or `None` if they were not given.
    pub fn files(&self) -> Option<TlsFiles> {
        let (authority, certificate, key) =
            (self.meta_tls_ca.clone()?, self.meta_tls_cert.clone()?, self.meta_tls_key.clone()?);
        Some(TlsFiles { authority, certificate, key })
    }
}

/// Options for a process's HTTP port.
#[derive(Args, Clone, Debug, Default)]
pub struct AdminArguments {
    /// Address for health checks, metrics and (on a proxy) the web console and HTTP API; a
    /// non-loopback address requires a certificate
    #[arg(long, env = "SHARDLINE_ADMIN_LISTEN", value_name = "ADDRESS")]
    pub admin_listen: Option<SocketAddr>,
    /// Certificate chain for the HTTP port (PEM)
    #[arg(long, env = "SHARDLINE_ADMIN_TLS_CERT", value_name = "FILE", requires = "admin_tls_key")]
    pub admin_tls_cert: Option<PathBuf>,
    /// Private key of the certificate (PEM)
    #[arg(long, env = "SHARDLINE_ADMIN_TLS_KEY", value_name = "FILE", requires = "admin_tls_cert")]
    pub admin_tls_key: Option<PathBuf>,
}

impl AdminArguments {
    /// Returns the HTTP port's settings, or `None` if no listen address was given.
    pub fn wanted(&self, token_file: Option<&PathBuf>) -> Option<AdminConfig> {
        let tls = match (&self.admin_tls_cert, &self.admin_tls_key) {
            (Some(certificate), Some(key)) => {
                Some(AdminTls { certificate: certificate.clone(), key: key.clone() })
            }
            (Some(_) | None, _) => None,
        };
        Some(AdminConfig { listen: self.admin_listen?, tls, token_file: token_file.cloned() })
    }
}

/// Arguments of `shardline meta`.
#[derive(Args, Clone, Debug)]
pub struct MetaArguments {
    /// Node id; must be unique in the cluster and never reused
    #[arg(long, env = "SHARDLINE_NODE_ID", value_name = "N")]
    pub node_id: u64,
    /// Address to listen on
    #[arg(
        long,
        env = "SHARDLINE_META_LISTEN",
        value_name = "ADDRESS",
        default_value = "127.0.0.1:4390"
    )]
    pub listen: SocketAddr,
    /// Comma-separated initial members, each as N=HOST:PORT [default: this node only]
    #[arg(long, env = "SHARDLINE_PEERS", value_name = "NODES", value_delimiter = ',')]
    pub peers: Vec<String>,
    /// Directory for this node's Raft log and snapshots
    #[arg(long, env = "SHARDLINE_DATA_DIR", value_name = "DIR")]
    pub data_dir: PathBuf,
    /// Raft heartbeat interval in ms, the same on all nodes: 3x their round-trip time, 100 to 500
    #[arg(
        long,
        env = "SHARDLINE_HEARTBEAT_MS",
        value_name = "MILLISECONDS",
        default_value_t = 100,
        value_parser = clap::value_parser!(u64).range(100..=500)
    )]
    pub heartbeat_ms: u64,
    /// Bootstrap a new cluster's catalog from this cluster.yaml; ignored once the cluster has
    /// shards
    #[arg(long, env = "SHARDLINE_BOOTSTRAP", value_name = "FILE")]
    pub bootstrap: Option<PathBuf>,
    /// HTTP port options.
    #[command(flatten)]
    pub admin: AdminArguments,
    /// Mutual TLS options; required on a non-loopback address.
    #[command(flatten)]
    pub tls: MetaTlsArguments,
    /// Logging options.
    #[command(flatten)]
    pub log: LogArguments,
}

/// Arguments of `shardline proxy`.
#[derive(Args, Clone, Debug)]
pub struct ProxyArguments {
    /// Comma-separated metadata nodes, each as HOST:PORT
    #[arg(
        long,
        env = "SHARDLINE_META",
        value_name = "ADDRESSES",
        value_delimiter = ',',
        required = true
    )]
    pub meta: Vec<String>,
    /// Address to listen on for MySQL clients
    #[arg(
        long,
        env = "SHARDLINE_LISTEN",
        value_name = "ADDRESS",
        default_value = "127.0.0.1:4306"
    )]
    pub listen: SocketAddr,
    /// User name for connecting to the shards' database servers
    #[arg(long, env = "SHARDLINE_BACKEND_USER", value_name = "NAME", default_value = shardline_local::Account::USER)]
    pub backend_user: String,
    /// File that contains the backend user's password
    #[arg(long, env = "SHARDLINE_BACKEND_PASSWORD_FILE", value_name = "FILE")]
    pub backend_password_file: Option<PathBuf>,
    /// CA certificates of the database servers (PEM); enables TLS for TCP connections to them
    #[arg(long, env = "SHARDLINE_BACKEND_TLS_CA", value_name = "FILE")]
    pub backend_tls_ca: Option<PathBuf>,
    /// Certificate chain presented to MySQL clients (PEM) [default: a generated self-signed one]
    #[arg(long, env = "SHARDLINE_TLS_CERT", value_name = "FILE", requires = "tls_key")]
    pub tls_cert: Option<PathBuf>,
    /// Private key of the certificate (PEM)
    #[arg(long, env = "SHARDLINE_TLS_KEY", value_name = "FILE", requires = "tls_cert")]
    pub tls_key: Option<PathBuf>,
    /// Number of threads that serve client sessions [default: half of the CPUs, at least 1]
    #[arg(long, value_name = "N", env = "SHARDLINE_WORKERS",
        value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub workers: Option<u16>,
    /// Default directory for backups
    #[arg(long, env = "SHARDLINE_BACKUPS", value_name = "DIR")]
    pub backups: Option<PathBuf>,
    /// File that records this proxy's lease, so that a restart after a crash can end the old lease
    /// at once; must not be shared between proxies
    #[arg(long, env = "SHARDLINE_LEASE_FILE", value_name = "FILE")]
    pub lease_file: Option<PathBuf>,
    /// Override the cluster's limits and settings with those in this cluster.yaml
    #[arg(long, env = "SHARDLINE_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Directory for this proxy's SQL audit files [default: sql-audit, beside the backup directory]
    #[arg(long, env = "SHARDLINE_SQL_AUDIT_DIR", value_name = "DIR")]
    pub sql_audit_dir: Option<PathBuf>,
    /// Server version reported to clients, which also selects the SQL dialect [default: that of the shards]
    #[arg(long, env = "SHARDLINE_SERVER_VERSION", value_name = "VERSION")]
    pub server_version: Option<String>,
    /// HTTP port options.
    #[command(flatten)]
    pub admin: AdminArguments,
    /// File that contains an API token with full access; created if it does not exist
    #[arg(long, env = "SHARDLINE_ADMIN_TOKEN_FILE", value_name = "FILE")]
    pub admin_token_file: Option<PathBuf>,
    /// Mutual TLS options for connecting to the metadata service.
    #[command(flatten)]
    pub tls: MetaTlsArguments,
    /// Logging options.
    #[command(flatten)]
    pub log: LogArguments,
}

/// Arguments of `shardline completion`.
#[derive(Args, Clone, Debug)]
pub struct CompletionArguments {
    /// Shell to generate the script for
    #[arg(env = "SHARDLINE_SHELL")]
    pub shell: clap_complete::Shell,
}

/// Arguments of `shardline manual`.
#[derive(Args, Clone, Debug)]
pub struct ManualArguments {
    /// Output directory
    #[arg(env = "SHARDLINE_FOLDER", value_name = "DIR")]
    pub folder: PathBuf,
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn every_flag_has_a_variable() {
        for verb in Cli::command().get_subcommands() {
            for argument in verb.get_arguments() {
                let variable = argument.get_env().and_then(|name| name.to_str());
                let good = variable.is_some_and(|name| name.starts_with("SHARDLINE_"));
                assert!(good, "{} {}", verb.get_name(), argument.get_id());
            }
        }
    }

    #[test]
    fn lists_and_defaults() {
        let cli = Cli::try_parse_from(["shardline", "proxy", "--meta", "a:1,b:2"]).expect("good");
        let Verb::Proxy(proxy) = cli.verb else { panic!("proxy") };
        assert_eq!(proxy.meta, ["a:1", "b:2"]);
        assert_eq!(proxy.listen.port(), 4306);
        assert!(Cli::try_parse_from(["shardline", "up", "--load"]).is_err());
    }
}
