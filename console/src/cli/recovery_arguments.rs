//! Command-line arguments for recovering the metadata service and resuming a recovered cluster.

use super::operator_arguments::{ApiArguments, ConsentArguments};
use clap::{Args, builder::BoolishValueParser};
use std::path::PathBuf;

/// Arguments of `shardline cluster recover-metadata`.
#[derive(Args, Clone, Debug)]
pub struct RecoverArguments {
    /// Directory of a stopped local cluster [default: this deployed host's node, or .shardline]
    #[arg(long, env = "SHARDLINE_DIR", value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// The cluster.yaml with the server options of that local cluster
    #[arg(long, env = "SHARDLINE_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Database server binary of that local cluster [default: the first mariadbd or mysqld found]
    #[arg(long, env = "SHARDLINE_MARIADBD", value_name = "FILE")]
    pub mariadbd: Option<PathBuf>,
    /// Data directory of a stopped metadata node that you run; it may be empty or missing
    #[arg(long, env = "SHARDLINE_DATA_DIR", value_name = "DIR", requires = "node")]
    pub data_dir: Option<PathBuf>,
    /// That node's id and address, as N=HOST:PORT
    #[arg(long, env = "SHARDLINE_NODE", value_name = "NODE", requires = "data_dir")]
    pub node: Option<String>,
    /// With --data-dir: user name for connecting to the shards' database servers
    #[arg(long, env = "SHARDLINE_BACKEND_USER", value_name = "NAME", default_value = shardline_local::Account::USER)]
    pub backend_user: String,
    /// With --data-dir: file that contains the backend user's password
    #[arg(long, env = "SHARDLINE_BACKEND_PASSWORD_FILE", value_name = "FILE")]
    pub backend_password_file: Option<PathBuf>,
    /// With --data-dir: CA certificates of the database servers (PEM)
    #[arg(long, env = "SHARDLINE_BACKEND_TLS_CA", value_name = "FILE")]
    pub backend_tls_ca: Option<PathBuf>,
    /// Look for the catalog on this database server, as HOST:PORT (repeatable)
    #[arg(long, env = "SHARDLINE_SERVERS", value_name = "ADDRESS", value_delimiter = ',')]
    pub server: Vec<String>,
    /// Make this server its shard's primary, as HOST:PORT (repeatable)
    #[arg(long, env = "SHARDLINE_PRIMARIES", value_name = "ADDRESS", value_delimiter = ',')]
    pub primary: Vec<String>,
    /// Recover this cluster, if the servers have the catalogs of several
    #[arg(long, env = "SHARDLINE_CLUSTER_ID", value_name = "ID")]
    pub cluster_id: Option<String>,
    /// Recover despite the listed obstacles
    #[arg(long, env = "SHARDLINE_FORCE", value_parser = BoolishValueParser::new())]
    pub force: bool,
    /// Confirmation options.
    #[command(flatten)]
    pub consent: ConsentArguments,
}

/// Arguments of `shardline cluster resume`.
#[derive(Args, Clone, Debug)]
pub struct ResumeArguments {
    /// Any of events, rotation, imports, jobs, recycle-bin, schedules, archive and binlog [default:
    /// all]
    #[arg(env = "SHARDLINE_ACTIVITIES", value_name = "ACTIVITY", value_delimiter = ',')]
    pub activities: Vec<String>,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}
