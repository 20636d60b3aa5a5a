//! The `hosts` section of `cluster.yaml`: the targets of `shardline cluster deploy`.

use schemars::JsonSchema;
use serde::Deserialize;
use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
};

/// A host to deploy to.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct HostSpec {
    /// IP address at which clients and the cluster's other processes reach this host.
    #[schemars(with = "String")]
    pub address: IpAddr,
    /// SSH destination: `user@name`, `ssh://user@name:port`, or a host alias from `ssh_config`.
    /// Default: `root` at `address`.
    pub ssh: Option<String>,
    /// Whether this host runs a metadata node; 1, 3 or 5 hosts must. If no host sets it, the first
    /// 3 hosts do, or only the first if there are fewer than 3.
    pub meta: Option<bool>,
    /// Zone of this host. Hosts in one zone may fail together.
    pub zone: Option<String>,
    /// Whether this host runs a proxy. Default: `true`.
    pub proxy: Option<bool>,
    /// Port on which the proxy accepts MySQL clients. Default: 4306.
    pub sql_port: Option<u16>,
}

/// Replaces the host name in an address such as `db1:3306` with its IP; `None` if it is unknown.
pub(super) fn resolve_host_name(
    hosts: &BTreeMap<String, HostSpec>,
    address: &str,
) -> Option<String> {
    let (name, port) = address.rsplit_once(':')?;
    Some(SocketAddr::new(hosts.get(name)?.address, port.parse().ok()?).to_string())
}
