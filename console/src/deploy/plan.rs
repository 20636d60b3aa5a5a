//! The deployment plan of one host.

use serde::{Deserialize, Serialize};
use shardline_local::{certificates::CertificateAuthority, settings::ServerTuning};
use std::{
    collections::BTreeMap,
    fmt,
    net::{IpAddr, SocketAddr},
};

/// Port of a host's metadata node.
pub const META_PORT: u16 = 4390;
/// Port of a proxy's web console and HTTP API.
pub const CONSOLE_PORT: u16 = 4380;
/// Default port of a proxy for MySQL clients.
pub const SQL_PORT: u16 = 4306;
/// Format version of `host.json` and of the requests that carry it to a host.
pub const FORMAT: u32 = 1;

fn first_format() -> u32 {
    1
}

/// Describes all of a cluster's processes on one host. Contains no secrets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostPlan {
    /// The version of `host.json`; the first release wrote none.
    #[serde(default = "first_format")]
    pub format: u32,
    /// The cluster's name.
    pub cluster: String,
    /// The host's name in `cluster.yaml`.
    pub host: String,
    /// The host's IP address in the cluster's network.
    pub address: IpAddr,
    /// The build to run, named as its directory is: `0.1.0-1f2e3d4c`.
    pub program: String,
    /// Id of the host's metadata node; `None` if it has none.
    pub meta: Option<u64>,
    /// All metadata nodes: id to `HOST:PORT`.
    pub members: BTreeMap<u64, String>,
    /// SQL port of the host's proxy; `None` if it has no proxy.
    pub sql_port: Option<u16>,
    /// The host's database servers.
    pub servers: Vec<ServerProcess>,
    /// Settings of the database servers.
    pub tuning: ServerTuning,
}

/// A database server on a host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "ServerPart")]
pub struct ServerProcess {
    /// Server name, formed from the shard and port: `s1-3311`.
    pub name: String,
    /// Listen address.
    pub listen: SocketAddr,
    /// The `server_id`, unique in the cluster.
    pub server_id: u32,
    /// Whether the server's shard has replicas.
    pub replicated: bool,
}

/// The secrets shared by all hosts of a cluster.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secrets {
    /// The password of the cluster's account on its database servers.
    pub password: String,
    /// The CA that signs the hosts' certificates.
    pub authority: CertificateAuthority,
}

/// The request that `shardline host write` reads from standard input.
#[derive(Serialize, Deserialize)]
#[serde(rename = "Order")]
pub struct HostWriteRequest {
    /// The plan to install.
    pub plan: HostPlan,
    /// The cluster's secrets.
    pub secrets: Secrets,
}

/// A process on a host, run as a systemd unit. The variants are in startup order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum HostProcess {
    /// The database server with this name.
    Server(String),
    /// The metadata node.
    Meta,
    /// The proxy.
    Proxy,
}

impl HostProcess {
    /// Returns whether the process stores rows. Only an operator may stop or restart one that does.
    pub fn has_rows(&self) -> bool {
        matches!(self, HostProcess::Server(_))
    }

    /// Returns the name of the systemd unit.
    pub fn unit(&self) -> String {
        match self {
            HostProcess::Server(name) => format!("shardline-server@{name}.service"),
            HostProcess::Meta => "shardline-meta.service".to_owned(),
            HostProcess::Proxy => "shardline-proxy.service".to_owned(),
        }
    }
}

impl fmt::Display for HostProcess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            HostProcess::Server(name) => write!(f, "server {name}"),
            HostProcess::Meta => f.write_str("metadata node"),
            HostProcess::Proxy => f.write_str("proxy"),
        }
    }
}

impl HostPlan {
    /// Returns the host's processes in startup order.
    pub fn parts(&self) -> Vec<HostProcess> {
        let servers = self.servers.iter().map(|server| HostProcess::Server(server.name.clone()));
        let meta = self.meta.map(|_| HostProcess::Meta);
        let proxy = self.sql_port.map(|_| HostProcess::Proxy);
        servers.chain(meta).chain(proxy).collect()
    }

    /// Returns the ports that the host's processes listen on.
    pub fn ports(&self) -> Vec<u16> {
        let mut ports: Vec<u16> = self.servers.iter().map(|server| server.listen.port()).collect();
        ports.extend(self.meta.map(|_| META_PORT));
        ports.extend(self.sql_port.into_iter().flat_map(|port| [port, CONSOLE_PORT]));
        ports
    }
}
