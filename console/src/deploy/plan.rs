//! What one host is told to be.

use serde::{Deserialize, Serialize};
use shardline_local::{certificates::Authority, settings::ServerTuning};
use std::{
    collections::BTreeMap,
    fmt,
    net::{IpAddr, SocketAddr},
};

/// Ports of a host's processes.
pub const META_PORT: u16 = 4390;
/// The console and API of a proxy.
pub const CONSOLE_PORT: u16 = 4380;
/// Clients of a proxy.
pub const SQL_PORT: u16 = 4306;
/// The version of `host.json`, and of the orders that carry it to a host.
pub const FORMAT: u32 = 1;

fn first_format() -> u32 {
    1
}

/// All parts of a cluster on one host. It holds no secrets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostPlan {
    /// The version of `host.json`; the first release wrote none.
    #[serde(default = "first_format")]
    pub format: u32,
    /// The cluster's name.
    pub cluster: String,
    /// The host's name in `cluster.yaml`.
    pub host: String,
    /// Its address in the cluster's network.
    pub address: IpAddr,
    /// The version of the program, as its folder is called: `0.1.0-1f2e3d4c`.
    pub program: String,
    /// Its number, if it has a metadata node.
    pub meta: Option<u64>,
    /// All metadata nodes, by number, `HOST:PORT`.
    pub members: BTreeMap<u64, String>,
    /// Where its proxy takes clients, if it has one.
    pub sql_port: Option<u16>,
    /// Its database servers.
    pub servers: Vec<ServerPart>,
    /// How they run.
    pub tuning: ServerTuning,
}

/// A database server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerPart {
    /// The shard and the port: `s1-3311`.
    pub name: String,
    /// Where it listens.
    pub listen: SocketAddr,
    /// Unique in the cluster.
    pub server_id: u32,
    /// Whether it is one of several of a shard.
    pub replicated: bool,
}

/// What all hosts of a cluster share and nobody else may know.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secrets {
    /// The password of the cluster's account on its database servers.
    pub password: String,
    /// What signs the hosts' certificates.
    pub authority: Authority,
}

/// What is written to a host's standard input.
#[derive(Serialize, Deserialize)]
pub struct Order {
    /// What it is to be.
    pub plan: HostPlan,
    /// What it needs for it.
    pub secrets: Secrets,
}

/// One process of a host, as systemd calls it. Their order is that in which they are started.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Part {
    /// The database server of a name.
    Server(String),
    /// The metadata node.
    Meta,
    /// The proxy.
    Proxy,
}

impl Part {
    /// Whether rows are in it: then it is neither stopped nor restarted without a person.
    pub fn has_rows(&self) -> bool {
        matches!(self, Part::Server(_))
    }

    /// The unit's name.
    pub fn unit(&self) -> String {
        match self {
            Part::Server(name) => format!("shardline-server@{name}.service"),
            Part::Meta => "shardline-meta.service".to_owned(),
            Part::Proxy => "shardline-proxy.service".to_owned(),
        }
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Part::Server(name) => write!(f, "server {name}"),
            Part::Meta => f.write_str("metadata node"),
            Part::Proxy => f.write_str("proxy"),
        }
    }
}

impl HostPlan {
    /// Its processes.
    pub fn parts(&self) -> Vec<Part> {
        let servers = self.servers.iter().map(|server| Part::Server(server.name.clone()));
        let meta = self.meta.map(|_| Part::Meta);
        let proxy = self.sql_port.map(|_| Part::Proxy);
        servers.chain(meta).chain(proxy).collect()
    }

    /// The ports that its processes listen on.
    pub fn ports(&self) -> Vec<u16> {
        let mut ports: Vec<u16> = self.servers.iter().map(|server| server.listen.port()).collect();
        ports.extend(self.meta.map(|_| META_PORT));
        ports.extend(self.sql_port.into_iter().flat_map(|port| [port, CONSOLE_PORT]));
        ports
    }
}
