//! Command-line arguments for deploying clusters to remote hosts.

use super::{
    configuration_arguments::ApplyOptions,
    operator_arguments::{ApiArguments, ConsentArguments},
};
use clap::{Args, Subcommand};
use std::path::PathBuf;

/// Selects the hosts and how to reach them.
#[derive(Args, Clone, Debug)]
pub struct HostsArguments {
    /// Path to the cluster.yaml that lists the hosts
    #[arg(
        short,
        long,
        env = "SHARDLINE_CONFIG",
        value_name = "FILE",
        default_value = "cluster.yaml"
    )]
    pub file: PathBuf,
    /// Shardline binary to install on the hosts [default: this binary]
    #[arg(long, env = "SHARDLINE_PROGRAM", value_name = "FILE")]
    pub program: Option<PathBuf>,
    /// Use this SSH configuration file instead of the default
    #[arg(long, env = "SHARDLINE_SSH_CONFIG", value_name = "FILE")]
    pub ssh_config: Option<PathBuf>,
}

/// Arguments of `shardline cluster deploy`.
#[derive(Args, Clone, Debug)]
pub struct DeployArguments {
    /// Host selection and SSH options.
    #[command(flatten)]
    pub hosts: HostsArguments,
    /// Options for applying the file's configuration.
    #[command(flatten)]
    pub how: ApplyOptions,
}

/// Arguments of `shardline cluster upgrade` and `rollback`.
#[derive(Args, Clone, Debug)]
pub struct ReplaceArguments {
    /// Host selection and SSH options.
    #[command(flatten)]
    pub hosts: HostsArguments,
    /// Confirmation options.
    #[command(flatten)]
    pub consent: ConsentArguments,
}

/// Subcommands of `shardline upgrade`.
#[derive(Clone, Debug, Subcommand)]
pub enum UpgradeVerb {
    /// Copy a build to the hosts over SSH, where it waits until the upgrade is started
    Stage(HostsArguments),
    /// Start the staged upgrade; the hosts restart one at a time, and revert if one fails
    Start(UpgradeArguments),
    /// Show the staged upgrade and its progress
    Status(ApiArguments),
    /// Cancel the staged upgrade; hosts that are upgraded keep the new build
    Cancel(UpgradeArguments),
}

/// Arguments of `shardline cluster finalize`, and of `shardline upgrade start` and `cancel`.
#[derive(Args, Clone, Debug)]
pub struct UpgradeArguments {
    /// Confirmation options.
    #[command(flatten)]
    pub consent: ConsentArguments,
    /// Connection and output options.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// Arguments of `shardline cluster set-nodes`.
#[derive(Args, Clone, Debug)]
pub struct NodesArguments {
    /// Complete new membership, each as N=HOST:PORT; new nodes must be running and use new ids
    #[arg(env = "SHARDLINE_PEERS", value_name = "NODE", value_delimiter = ',', required = true)]
    pub nodes: Vec<String>,
    /// Comma-separated current metadata nodes, each as HOST:PORT
    #[arg(
        long,
        env = "SHARDLINE_META",
        value_name = "ADDRESSES",
        value_delimiter = ',',
        required = true
    )]
    pub meta: Vec<String>,
    /// Mutual TLS options for connecting to the metadata nodes.
    #[command(flatten)]
    pub tls: super::arguments::MetaTlsArguments,
}

/// Subcommands of `shardline host`, run by `cluster deploy` with a request on standard input.
#[derive(Clone, Debug, Subcommand)]
pub enum HostVerb {
    /// Print facts about this host
    Look,
    /// Write this host's configuration files and systemd units
    Write,
    /// Print the cluster's secrets
    Secrets,
    /// Start processes
    Start,
    /// Wait until every metadata node has caught up
    Settle,
    /// Set the cluster's metadata nodes to those in this host's plan
    Members,
    /// Stop and disable processes
    End,
    /// Bootstrap the catalog
    Sow,
    /// Print the cluster version
    ClusterVersion,
    /// Print the newest cluster version that this build supports
    SupportedVersion,
    /// Record a staged upgrade in the catalog, or remove it
    SetStaged,
    /// Install the service that waits for the start of a staged upgrade
    Stage,
    /// Perform this host's part of a staged upgrade
    Upgrade {
        /// The new build
        #[arg(env = "SHARDLINE_BUILD")]
        build: String,
        /// The build to revert to
        #[arg(env = "SHARDLINE_PREVIOUS_BUILD")]
        previous: String,
    },
    /// Run a database server in place of this process
    Server {
        /// Server name
        #[arg(env = "SHARDLINE_SERVER")]
        name: String,
    },
}

/// Arguments of `shardline api`.
#[derive(Args, Clone, Debug)]
pub struct CallArguments {
    /// HTTP method: GET, POST, PUT or DELETE; POST and PUT read the body from standard input
    #[arg(env = "SHARDLINE_METHOD")]
    pub method: String,
    /// Request path, such as `/api/v1/shards`; `/openapi.json` lists all paths
    #[arg(env = "SHARDLINE_PATH")]
    pub path: String,
    /// Connection options.
    #[command(flatten)]
    pub place: super::operator_arguments::ConnectionArguments,
}
