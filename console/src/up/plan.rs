//! Decides the shards and ports for a run of `up`. A new cluster follows the command line and
//! `cluster.yaml`; an existing one follows the state in its directory.

use shardline_admin::exit::{ExitReason, Failure};
use shardline_config::{ClusterFile, Seed, seed};
use shardline_local::{
    directory::{ClusterDir, ClusterDirState, LocalReplica, LocalShard, first_server_port},
    ports::{PortRequest, ReservedPorts, SHARD_PORT},
    settings::ServerTuning,
};
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};

/// Preferred ports.
const SQL_PORT: u16 = 4306;
const CONSOLE_PORT: u16 = 4380;
const META_PORT: u16 = 4390;
/// Default number of shards in a new cluster.
const SHARDS: u32 = 3;
/// Default number of compute nodes in a new cluster.
const COMPUTE: u32 = 1;

/// The cluster options given on the command line. `None` means that an option was omitted.
#[derive(Clone, Debug, Default)]
pub struct UpOptions {
    /// Number of shards.
    pub shards: Option<u32>,
    /// Port for MySQL clients.
    pub sql_port: Option<u16>,
    /// Port of the web console, HTTP API, health checks and metrics.
    pub console_port: Option<u16>,
    /// First port for the metadata nodes and servers of a new cluster.
    pub first_port: Option<u16>,
    /// Number of metadata nodes in a new cluster.
    pub meta_nodes: u8,
    /// Number of replicas per shard in a new cluster.
    pub replicas: Option<u32>,
    /// Each new shard's name and whether it is a compute node. If not empty, overrides the counts.
    pub names: Vec<(String, bool)>,
    /// Number of compute nodes in a new cluster.
    pub compute: Option<u32>,
}

/// Decides the shards and reserves their ports. An unrelated process may still take a port before
/// it is bound, in which case binding reports the error.
pub fn decide(
    wishes: &UpOptions,
    file: Option<&ClusterFile>,
    folder: &ClusterDir,
    old: Option<ClusterDirState>,
    held: &mut ReservedPorts,
) -> Result<ClusterDirState, Failure> {
    let declared = match file {
        Some(file) => file.local_shards().map_err(|fault| {
            Failure::new(ExitReason::Usage, format!("cluster.yaml: {}", fault.message))
        })?,
        None => None,
    };
    let local = file.map(|file| &file.local);
    let count = merge_option("--shards", wishes.shards, declared)?;
    let replicas =
        merge_option("--replicas", wishes.replicas, local.and_then(|local| local.replicas))?;
    let compute = merge_option("--compute", wishes.compute, local.and_then(|local| local.compute))?;
    let replicas_of = local.map(|local| local.replicas_of.clone()).unwrap_or_default();
    let mut state = match old {
        Some(state) => {
            refuse_other_count(count, &state)?;
            refuse_other_replicas(replicas, &replicas_of, &state)?;
            refuse_other_compute(compute, &state)?;
            state
        }
        None => {
            if ![1, 3].contains(&wishes.meta_nodes) {
                return Err(Failure::new(ExitReason::Usage, "--meta-nodes must be 1 or 3"));
            }
            let name = file.map_or("shardline", ClusterFile::name);
            let mut state = folder.new_state(name);
            let names = match wishes.names.is_empty() {
                true => names(count.unwrap_or(SHARDS), compute.unwrap_or(COMPUTE)),
                false => wishes.names.clone(),
            };
            let meta_nodes = u16::from(wishes.meta_nodes);
            let (meta_port, shard_port) = match wishes.first_port {
                Some(first) => (first, first + meta_nodes),
                None => (META_PORT, SHARD_PORT),
            };
            state.shards = (0..)
                .zip(names)
                .map(|(n, (name, computes))| LocalShard {
                    name,
                    port: shard_port + n,
                    server_id: u32::from(n) + 1,
                    unsown: false,
                    replicas: Vec::new(),
                    computes,
                })
                .collect();
            add_replicas(&mut state, replicas.unwrap_or(0), &replicas_of)?;
            state.meta_ports = (0..meta_nodes).map(|n| meta_port + n).collect();
            (state.sql_port, state.console_port) = (SQL_PORT, CONSOLE_PORT);
            state
        }
    };
    choose_ports(wishes, &mut state, held)?;
    Ok(state)
}

/// Combines a flag with the cluster file's value, and fails if they conflict.
fn merge_option(
    name: &str,
    flag: Option<u32>,
    declared: Option<u32>,
) -> Result<Option<u32>, Failure> {
    match (flag, declared) {
        (Some(flag), Some(declared)) if flag != declared => Err(Failure::new(
            ExitReason::Usage,
            format!(
                "{name} is {flag}, but the cluster file specifies {declared}; remove one of them"
            ),
        )),
        (flag, declared) => Ok(flag.or(declared)),
    }
}

/// Returns each new shard's name and whether it is a compute node.
fn names(shards: u32, compute: u32) -> Vec<(String, bool)> {
    let named = |letter: char, count: u32, computes: bool| {
        (1..=count).map(move |number| (format!("{letter}{number}"), computes))
    };
    named('s', shards, false).chain(named('c', compute, true)).collect()
}

fn refuse_other_count(count: Option<u32>, state: &ClusterDirState) -> Result<(), Failure> {
    let has = state.data_shard_names().len();
    match count {
        Some(count) if count as usize != has => Err(Failure::new(
            ExitReason::Precondition,
            format!("this cluster has {has} shards, not {count}"),
        )
        .hint("start it without --shards, or create another cluster with --dir")),
        _ => Ok(()),
    }
}

fn refuse_other_compute(wanted: Option<u32>, state: &ClusterDirState) -> Result<(), Failure> {
    let has = state.shards.iter().filter(|shard| shard.computes).count();
    match wanted {
        Some(wanted) if wanted as usize != has => Err(Failure::new(
            ExitReason::Precondition,
            format!("this cluster has {has} compute nodes, not {wanted}"),
        )
        .hint(
            "start it without --compute; to add one: shardline shard add NAME --local --compute",
        )),
        _ => Ok(()),
    }
}

fn refuse_other_replicas(
    wanted: Option<u32>,
    exceptions: &BTreeMap<String, u8>,
    state: &ClusterDirState,
) -> Result<(), Failure> {
    let differs =
        |shard: &&LocalShard| wanted.is_some_and(|wanted| shard.replicas.len() != wanted as usize);
    let is_usual = |shard: &&LocalShard| !shard.computes && !exceptions.contains_key(&shard.name);
    match state.shards.iter().filter(is_usual).find(differs) {
        Some(shard) => Err(Failure::new(
            ExitReason::Precondition,
            format!(
                "shard {} has {} replicas, which differs from the requested number",
                shard.name,
                shard.replicas.len()
            ),
        )
        .hint("start it without --replicas; to add one: shardline shard add-replica")),
        None => Ok(()),
    }
}

fn add_replicas(
    state: &mut ClusterDirState,
    usual: u32,
    exceptions: &BTreeMap<String, u8>,
) -> Result<(), Failure> {
    let is_known = |name: &&String| state.shards.iter().any(|shard| shard.name == **name);
    if let Some(name) = exceptions.keys().find(|name| !is_known(name)) {
        let message = format!("cluster.yaml: local.replicas_of names the unknown shard {name}");
        return Err(Failure::new(ExitReason::Usage, message));
    }
    let (mut server_id, port) = (state.free_server_id(), first_server_port(state));
    for shard in state.shards.iter_mut().filter(|shard| !shard.computes) {
        for number in 1..=exceptions.get(&shard.name).map_or(usual, |count| u32::from(*count)) {
            let name = format!("{}-r{number}", shard.name);
            shard.replicas.push(LocalReplica { name, port, server_id, unsown: false });
            server_id += 1;
        }
    }
    Ok(())
}

/// Replaces every port that is in use, except ports that the user specified and those of an
/// existing cluster's metadata nodes, which identify each other by address.
fn choose_ports(
    wishes: &UpOptions,
    state: &mut ClusterDirState,
    held: &mut ReservedPorts,
) -> Result<(), Failure> {
    let mut choose = |wanted: PortRequest| held.choose(wanted);
    state.sql_port = choose(PortRequest::new(wishes.sql_port, state.sql_port))?;
    state.console_port = choose(PortRequest::new(wishes.console_port, state.console_port))?;
    let known = state.progress.seeded;
    for port in &mut state.meta_ports {
        *port = choose(PortRequest { port: *port, pinned: known }).map_err(|error| {
            Failure::from(error).hint(
                "an existing cluster's metadata port cannot change: stop that process, or the cluster that this directory was copied from",
            )
        })?;
    }
    let (mut ports, replicas): (Vec<_>, Vec<_>) =
        state.shards.iter_mut().map(|it| (&mut it.port, &mut it.replicas)).unzip();
    ports.extend(replicas.into_iter().flatten().map(|it| &mut it.port));
    // No server may take another's port: replicas and the catalog know them by address.
    ports.retain(|port| !known || !held.reserve(**port));
    for port in ports {
        *port = held.choose(PortRequest { port: *port, pinned: false })?;
    }
    Ok(())
}

/// Returns the server settings: the defaults, overridden by the file's `local` section.
pub fn tuning(file: Option<&ClusterFile>) -> ServerTuning {
    let mut tuning = ServerTuning::default();
    if let Some(local) = file.map(|file| &file.local) {
        tuning.buffer_pool_mib = local.buffer_pool_mib.unwrap_or(tuning.buffer_pool_mib);
        tuning.connections_max = local.connections_max.unwrap_or(tuning.connections_max);
        tuning.options.clone_from(&local.options);
    }
    tuning
}

/// Returns the configuration of each metadata node.
pub fn meta_nodes(folder: &ClusterDir, state: &ClusterDirState) -> Vec<shardline_meta::Config> {
    let addresses =
        state.meta_ports.iter().map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, *port)));
    let nodes = (1_u64..).zip(addresses);
    let config = |(node_id, listen): (u64, _)| shardline_meta::Config {
        node_id,
        listen,
        data_dir: folder.path("meta").join(node_id.to_string()),
        members: nodes.clone().map(|(id, address)| (id, address.to_string())).collect(),
        tls: None,
        timing: shardline_meta::Timing::default(),
    };
    nodes.clone().map(config).collect()
}

/// Builds the catalog seed, which excludes databases and tables.
pub fn seed(
    file: Option<&ClusterFile>,
    folder: &ClusterDir,
    state: &ClusterDirState,
) -> Result<Seed, Failure> {
    let sockets = folder.socket_folder(state)?;
    let address = |name: &str, port: u16| shardline_model::catalog::ServerAddress {
        host: "127.0.0.1".to_owned(),
        port,
        socket: Some(sockets.join(format!("{name}.sock")).display().to_string()),
    };
    let local = |shard: &LocalShard| seed::SeedShard {
        name: shard.name.clone(),
        primary: address(&shard.name, shard.port),
        replicas: shard
            .replicas
            .iter()
            .filter(|replica| !replica.unsown)
            .map(|replica| address(&replica.name, replica.port))
            .collect(),
        unsown: shard.unsown,
        computes: shard.computes,
    };
    let rules = file
        .map(|file| seed::rules(file).map_err(|message| Failure::new(ExitReason::Usage, message)))
        .transpose()?;
    let mut users = file.map(seed::users).unwrap_or_default();
    if users.is_empty() && !state.progress.seeded {
        // Like a fresh MariaDB, allow root without a password; the proxy is on loopback only.
        let password = Some(String::new());
        users.push(seed::SeedUser {
            name: "root".to_owned(),
            password,
            rights: None,
            admission: None,
            password_hash: None,
        });
    }
    Ok(Seed {
        cluster: state.cluster.clone(),
        shards: state.shards.iter().map(local).collect(),
        rules,
        rotations: file.map(shardline_config::rotation::Rotations::of_file).unwrap_or_default(),
        users,
        shared: file.map(seed::shared),
        failover: file.and_then(|file| file.policies.failover).map(Into::into),
        // The file has been validated.
        records: file
            .and_then(|file| shardline_config::records::Records::of_file(file).ok())
            .unwrap_or_default(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wishes() -> UpOptions {
        UpOptions {
            shards: None,
            sql_port: None,
            console_port: None,
            first_port: None,
            meta_nodes: 1,
            replicas: None,
            names: Vec::new(),
            compute: None,
        }
    }

    fn decided(
        wishes: &UpOptions,
        old: Option<ClusterDirState>,
    ) -> Result<ClusterDirState, Failure> {
        let parent = tempfile::tempdir().expect("tempdir");
        let folder = ClusterDir::open_or_take(parent.path()).expect("taken");
        decide(wishes, None, &folder, old, &mut ReservedPorts::default())
    }

    #[test]
    fn a_new_cluster_has_three_shards_on_ports_of_their_own() {
        let state = decided(&wishes(), None).expect("decided");
        let mut ports: Vec<u16> = state.shards.iter().map(|shard| shard.port).collect();
        ports.extend([state.sql_port, state.console_port, state.meta_ports[0]]);
        ports.sort_unstable();
        ports.dedup();
        assert_eq!(ports.len(), 7);
        assert_eq!(state.data_shard_names(), ["s1", "s2", "s3"]);
        assert!(state.shards[3].name == "c1" && state.shards[3].computes);
    }

    #[test]
    fn a_new_cluster_has_the_replicas_of_each_shard() {
        let parent = tempfile::tempdir().expect("tempdir");
        let folder = ClusterDir::open_or_take(parent.path()).expect("taken");
        let decided = |shard: &str, old| {
            let text = format!(
                "apiVersion: shardline/v1\nlocal: {{replicas: 1, replicas_of: {{{shard}: 2}}}}\n"
            );
            let file = shardline_config::parse(&text, |_| None).expect("valid");
            decide(&wishes(), Some(&file), &folder, old, &mut ReservedPorts::default())
        };
        let state = decided("s2", None).expect("decided");
        assert_eq!(Vec::from_iter(state.shards.iter().map(|it| it.replicas.len())), [1, 2, 1, 0]);
        decided("s2", Some(state)).expect("it starts again");
        assert_eq!(decided("s9", None).expect_err("no such shard").reason, ExitReason::Usage);
    }

    #[test]
    fn an_old_cluster_keeps_its_shards() {
        let old = decided(&UpOptions { shards: Some(2), ..wishes() }, None).expect("decided");
        let again = decided(&wishes(), Some(old.clone())).expect("decided");
        assert_eq!(again.data_shard_names().len(), 2);
        let refused = decided(&UpOptions { shards: Some(5), ..wishes() }, Some(old));
        assert_eq!(refused.expect_err("another count").reason, ExitReason::Precondition);
    }

    #[test]
    fn a_file_that_contradicts_a_flag_is_refused() {
        let file = shardline_config::parse("apiVersion: shardline/v1\nshards: 4\n", |_| None);
        let parent = tempfile::tempdir().expect("tempdir");
        let folder = ClusterDir::open_or_take(parent.path()).expect("taken");
        let flag = UpOptions { shards: Some(2), ..wishes() };
        let refused =
            decide(&flag, Some(&file.expect("good")), &folder, None, &mut ReservedPorts::default());
        assert_eq!(refused.expect_err("contradiction").reason, ExitReason::Usage);
    }
}
