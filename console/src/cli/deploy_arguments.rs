//! What can be written on the command line about clusters on other machines.

use super::{
    configuration_arguments::HowArguments,
    operator_arguments::{ApiArguments, ConsentArguments},
};
use clap::{Args, Subcommand};
use std::path::PathBuf;

/// Which hosts, and how to get there.
#[derive(Args, Clone, Debug)]
pub struct HostsArguments {
    /// The cluster.yaml that names the hosts
    #[arg(
        short,
        long,
        env = "SHARDLINE_CONFIG",
        value_name = "FILE",
        default_value = "cluster.yaml"
    )]
    pub file: PathBuf,
    /// The program that the hosts are to run [default: this one]
    #[arg(long, env = "SHARDLINE_PROGRAM", value_name = "FILE")]
    pub program: Option<PathBuf>,
    /// A configuration for ssh other than the usual
    #[arg(long, env = "SHARDLINE_SSH_CONFIG", value_name = "FILE")]
    pub ssh_config: Option<PathBuf>,
}

/// `shardline cluster deploy`.
#[derive(Args, Clone, Debug)]
pub struct DeployArguments {
    /// The hosts.
    #[command(flatten)]
    pub hosts: HostsArguments,
    /// How the file's configuration is applied.
    #[command(flatten)]
    pub how: HowArguments,
}

/// `shardline cluster upgrade` and `rollback`.
#[derive(Args, Clone, Debug)]
pub struct ReplaceArguments {
    /// The hosts.
    #[command(flatten)]
    pub hosts: HostsArguments,
    /// Whether a person has agreed.
    #[command(flatten)]
    pub consent: ConsentArguments,
}

/// `shardline cluster finalize`.
#[derive(Args, Clone, Debug)]
pub struct FinalizeArguments {
    /// Whether the operator has confirmed.
    #[command(flatten)]
    pub consent: ConsentArguments,
    /// The cluster.
    #[command(flatten)]
    pub api: ApiArguments,
}

/// `shardline cluster set-nodes`.
#[derive(Args, Clone, Debug)]
pub struct NodesArguments {
    /// All metadata nodes from now on: N=HOST:PORT each. New ones run already and have new numbers
    #[arg(env = "SHARDLINE_PEERS", value_name = "NODE", value_delimiter = ',', required = true)]
    pub nodes: Vec<String>,
    /// Metadata nodes that are there: HOST:PORT, separated by commas
    #[arg(
        long,
        env = "SHARDLINE_META",
        value_name = "ADDRESSES",
        value_delimiter = ',',
        required = true
    )]
    pub meta: Vec<String>,
    /// Mutual TLS towards them.
    #[command(flatten)]
    pub tls: super::arguments::MetaTlsArguments,
}

/// `shardline host`: what a host is asked by `shardline cluster deploy`. Orders are read from standard input.
#[derive(Clone, Debug, Subcommand)]
pub enum HostVerb {
    /// Say what the machine is like
    Look,
    /// Write its files
    Write,
    /// Say the secrets of the cluster
    Secrets,
    /// Start processes
    Start,
    /// Wait until every metadata node has everything
    Settle,
    /// Make the metadata nodes that the host knows of the cluster's
    Members,
    /// End processes for good
    End,
    /// Write the first catalog
    Sow,
    /// Print the cluster version
    ClusterVersion,
    /// Print the newest cluster version that this build supports
    SupportedVersion,
    /// Become a database server
    Server {
        /// Its name
        #[arg(env = "SHARDLINE_SERVER")]
        name: String,
    },
}

/// `shardline api`.
#[derive(Args, Clone, Debug)]
pub struct CallArguments {
    /// GET, POST, PUT or DELETE; all but GET and DELETE read a body from standard input
    #[arg(env = "SHARDLINE_METHOD")]
    pub method: String,
    /// The path, as `/api/v1/shards`; `/openapi.json` has all
    #[arg(env = "SHARDLINE_PATH")]
    pub path: String,
    /// The cluster.
    #[command(flatten)]
    pub place: super::operator_arguments::PlaceArguments,
}
