//! The machines that `shardline cluster deploy` puts a cluster on.

use schemars::JsonSchema;
use serde::Deserialize;
use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
};

/// One machine.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct HostSpec {
    /// Its address in the network through which the cluster's parts and clients reach it.
    #[schemars(with = "String")]
    pub address: IpAddr,
    /// How `ssh` finds it: `user@name`, `ssh://user@name:port`, or a name of `ssh_config`; `root` at its address
    /// when nothing is said.
    pub ssh: Option<String>,
    /// Whether it has a metadata node: 1 or 3 hosts have one. When none says so, the first three have it, or the first
    /// alone.
    pub meta: Option<bool>,
    /// Its zone: machines of one may fail together.
    pub zone: Option<String>,
    /// Whether it has a proxy; it has, when nothing is said.
    pub proxy: Option<bool>,
    /// Where its proxy takes clients; 4306 when nothing is said.
    pub sql_port: Option<u16>,
}

/// Puts the address of a host in place of its name: `db1:3306`.
pub(super) fn named(hosts: &BTreeMap<String, HostSpec>, address: &str) -> Option<String> {
    let (name, port) = address.rsplit_once(':')?;
    Some(SocketAddr::new(hosts.get(name)?.address, port.parse().ok()?).to_string())
}
