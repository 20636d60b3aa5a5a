//! Decides which processes run on which host, based only on `cluster.yaml`.

use super::{
    files,
    plan::{FORMAT, HostPlan, META_PORT, SQL_PORT, ServerProcess},
};
use shardline_config::{
    ClusterFile, ShardsSpec,
    file::ShardSpec,
    seed::{SeedShard, server_address},
};
use shardline_local::settings::ServerTuning;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
};

/// A host's plan and its SSH destination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostLayout {
    /// The destination passed to `ssh`.
    pub destination: String,
    /// The host's `meta` setting; `None` if the file leaves it open.
    pub meta: Option<bool>,
    /// The host's plan. Its `program` is filled in later.
    pub plan: HostPlan,
}

/// Returns the layout of every host in the file, ordered by name.
///
/// # Errors
/// The file is incomplete or inconsistent.
pub fn from_file(file: &ClusterFile) -> Result<Vec<HostLayout>, String> {
    if file.hosts.is_empty() {
        return Err("no hosts are defined: add `hosts: {db1: {address: 10.0.0.1}, ...}`".into());
    }
    let Some(ShardsSpec::Servers(shards)) = file.shards.as_ref().map(|shards| &shards.value) else {
        return Err(
            "shards must list their servers: `shards: {s1: {primary: \"db1:3311\", replicas: \
             [\"db2:3311\"]}, ...}`"
                .into(),
        );
    };
    let addresses: BTreeSet<IpAddr> = file.hosts.values().map(|host| host.address).collect();
    if addresses.len() != file.hosts.len() {
        return Err("two hosts have the same address".into());
    }
    let mut servers = servers(shards)?;
    let hosts = file.hosts.iter().map(|(name, host)| {
        let has_proxy = host.proxy != Some(false);
        HostLayout {
            meta: host.meta,
            destination: host.ssh.clone().unwrap_or_else(|| format!("root@{}", host.address)),
            plan: HostPlan {
                format: FORMAT,
                cluster: file.name().to_owned(),
                host: name.clone(),
                address: host.address,
                program: String::new(),
                meta: None,
                members: BTreeMap::new(),
                sql_port: has_proxy.then(|| host.sql_port.unwrap_or(SQL_PORT)),
                servers: servers.remove(&host.address).unwrap_or_default(),
                tuning: tuning(file),
            },
        }
    });
    let mut hosts: Vec<HostLayout> = hosts.collect();
    choose_metadata_nodes(&mut hosts, &BTreeMap::new())?;
    match hosts.iter().any(|host| host.plan.sql_port.is_some()) {
        true => Ok(hosts),
        false => Err("no host has a proxy; clients need at least one".into()),
    }
}

/// Returns the address of a host's metadata node.
pub fn member(host: IpAddr) -> String {
    SocketAddr::new(host, META_PORT).to_string()
}

/// Returns a server's Unix socket path, which is unique across all hosts.
pub fn socket(listen: SocketAddr) -> String {
    format!("{}/{}-{}.sock", files::SOCKETS, listen.ip(), listen.port())
}

/// Adds the Unix socket path to the address of each server that runs on one of `hosts`.
pub fn with_sockets(shards: &mut [SeedShard], hosts: &[HostLayout]) {
    let servers = || hosts.iter().flat_map(|host| &host.plan.servers).map(|server| server.listen);
    for address in
        shards.iter_mut().flat_map(|one| one.replicas.iter_mut().chain([&mut one.primary]))
    {
        let same =
            |one: &SocketAddr| one.ip().to_string() == address.host && one.port() == address.port;
        address.socket = servers().find(same).map(socket);
    }
}

/// Assigns metadata nodes and their ids to hosts. The existing nodes in `known` stay where they are
/// unless the file says otherwise, and ids are never reused.
///
/// # Errors
/// The file asks for a number of nodes other than 1, 3 or 5.
pub fn choose_metadata_nodes(
    hosts: &mut [HostLayout],
    known: &BTreeMap<u64, String>,
) -> Result<(), String> {
    let number_of = |host: &HostLayout| {
        let address = member(host.plan.address);
        known.iter().find(|(_, place)| **place == address).map(|(number, _)| *number)
    };
    let mut chosen: Vec<usize> =
        (0..hosts.len()).filter(|at| hosts[*at].meta == Some(true)).collect();
    if chosen.is_empty() {
        chosen = (0..hosts.len()).filter(|at| hosts[*at].meta.is_none()).collect();
        chosen.sort_by_key(|at| number_of(&hosts[*at]).is_none());
        let there = chosen.iter().filter(|at| number_of(&hosts[**at]).is_some()).count();
        chosen.truncate(match chosen.len() {
            5.. if there > 3 => 5,
            3.. => 3,
            _ => 1,
        });
    }
    if ![1, 3, 5].contains(&chosen.len()) {
        let count = chosen.len();
        return Err(format!(
            "{count} hosts would run a metadata node; the number must be 1, 3 or 5"
        ));
    }
    let mut free = known.keys().max().unwrap_or(&0) + 1..;
    let mut members = BTreeMap::new();
    for (at, host) in hosts.iter_mut().enumerate() {
        let number = chosen.contains(&at).then(|| number_of(host).or_else(|| free.next()));
        host.plan.meta = number.flatten();
        members.extend(host.plan.meta.map(|number| (number, member(host.plan.address))));
    }
    hosts.iter_mut().for_each(|host| host.plan.members.clone_from(&members));
    Ok(())
}

/// Groups the servers by host IP. Servers with an unresolved host name are managed externally.
fn servers(
    shards: &BTreeMap<String, ShardSpec>,
) -> Result<BTreeMap<IpAddr, Vec<ServerProcess>>, String> {
    let mut servers: BTreeMap<IpAddr, Vec<ServerProcess>> = BTreeMap::new();
    let mut ids = BTreeSet::new();
    for (shard, spec) in shards {
        for text in std::iter::once(&spec.primary).chain(&spec.replicas) {
            let address = server_address(text, None)?;
            let Ok(host) = address.host.parse::<IpAddr>() else { continue };
            let listen = SocketAddr::new(host, address.port);
            // Derived from the address alone, so it is stable: replicas identify servers by it.
            let server_id =
                (xxhash_rust::xxh3::xxh3_64(listen.to_string().as_bytes()) >> 33) as u32;
            if !ids.insert(server_id.max(1)) {
                return Err(format!(
                    "{listen} is listed twice, or its server id collides and it needs another \
                     port"
                ));
            }
            servers.entry(host).or_default().push(ServerProcess {
                name: format!("{shard}-{}", address.port),
                listen,
                server_id: server_id.max(1),
                replicated: !spec.replicas.is_empty(),
            });
        }
    }
    Ok(servers)
}

/// Returns the server settings. A buffer pool size of 0 lets the host choose from its memory.
fn tuning(file: &ClusterFile) -> ServerTuning {
    let usual = ServerTuning::default();
    ServerTuning {
        buffer_pool_mib: file.local.buffer_pool_mib.unwrap_or(0),
        connections_max: file.local.connections_max.unwrap_or(usual.connections_max),
        options: file.local.options.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn layout(hosts: &str, shards: &str) -> Result<Vec<HostLayout>, String> {
        let text = format!("apiVersion: shardline/v1\nhosts: {hosts}\nshards: {shards}\n");
        from_file(&shardline_config::parse(&text, |_| None).map_err(|fault| fault.message)?)
    }

    const THREE: &str =
        "{a: {address: 10.0.0.1}, b: {address: 10.0.0.2}, c: {address: 10.0.0.3, proxy: false}}";

    #[test]
    fn servers_come_to_the_hosts_that_their_addresses_name() {
        let hosts =
            layout(THREE, "{s1: {primary: 'a:3311', replicas: ['b:3311']}, s2: {primary: 'x:1'}}");
        let hosts = hosts.expect("a layout");
        let names = |at: usize| {
            let servers = hosts[at].plan.servers.iter();
            servers.map(|one| (one.name.as_str(), one.replicated)).collect::<Vec<_>>()
        };
        assert_eq!(names(0), [("s1-3311", true)]);
        assert_eq!(names(1), [("s1-3311", true)]);
        assert!(names(2).is_empty());
        assert_ne!(hosts[0].plan.servers[0].server_id, hosts[1].plan.servers[0].server_id);
        let numbers: Vec<Option<u64>> = hosts.iter().map(|host| host.plan.meta).collect();
        assert_eq!(numbers, [Some(1), Some(2), Some(3)]);
        assert_eq!(hosts[1].plan.members[&3], "10.0.0.3:4390");
        assert_eq!(hosts[2].plan.sql_port, None);
        assert_eq!(hosts[0].destination, "root@10.0.0.1");
    }

    #[test]
    fn two_hosts_have_one_metadata_node() {
        let hosts =
            layout("{a: {address: 10.0.0.1}, b: {address: 10.0.0.2}}", "{s1: {primary: 'a:1'}}");
        let numbers: Vec<_> = hosts.expect("a layout").iter().map(|host| host.plan.meta).collect();
        assert_eq!(numbers, [Some(1), None]);
    }

    #[test]
    fn metadata_nodes_stay_and_a_lost_one_is_replaced_by_a_new_number() {
        let file = "{a: {address: 10.0.0.1}, c: {address: 10.0.0.3}, d: {address: 10.0.0.4}, e: {address: 10.0.0.5}}";
        let mut hosts = layout(file, "{s1: {primary: 'a:1'}}").expect("a layout");
        let known =
            [(1, 1), (2, 2), (3, 5)].map(|(number, host)| (number, format!("10.0.0.{host}:4390")));
        choose_metadata_nodes(&mut hosts, &known.into()).expect("chosen");
        let numbers: Vec<_> = hosts.iter().map(|host| host.plan.meta).collect();
        assert_eq!(numbers, [Some(1), Some(4), None, Some(3)]);
        assert_eq!(hosts[2].plan.members.keys().copied().collect::<Vec<_>>(), [1, 3, 4]);
    }

    #[test]
    fn what_contradicts_itself_is_refused() {
        let refused = |hosts: &str, shards: &str| layout(hosts, shards).expect_err("refused");
        assert!(refused("{}", "{s1: {primary: 'a:1'}}").contains("no hosts"));
        assert!(refused(THREE, "3").contains("must list"));
        assert!(refused(THREE, "{s1: {primary: 'a:1'}, s2: {primary: 'a:1'}}").contains("twice"));
        let two = "{a: {address: 10.0.0.1, meta: true}, b: {address: 10.0.0.2, meta: true}}";
        assert!(refused(two, "{s1: {primary: 'a:1'}}").contains("1, 3 or 5"));
        let same = "{a: {address: 10.0.0.1}, b: {address: 10.0.0.1}}";
        assert!(refused(same, "{s1: {primary: 'a:1'}}").contains("same address"));
    }
}
