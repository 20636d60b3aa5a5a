//! What a run of `up` will be: how many shards, on which ports. A new cluster follows the
//! command line and `cluster.yaml`; an old one what its folder remembers.

use shardline_admin::exit::{Failure, Reason};
use shardline_config::{ClusterFile, Seed, seed};
use shardline_local::{
    directory::{Folder, FolderState, LocalReplica, LocalShard, first_server_port},
    ports::{HeldPorts, SHARD_PORT, WantedPort},
    settings::ServerTuning,
};

/// First choices of ports.
const SQL_PORT: u16 = 4306;
const CONSOLE_PORT: u16 = 4380;
const META_PORT: u16 = 4390;
/// Shards of a new cluster when nobody says.
const SHARDS: u32 = 3;
/// Servers that have no rows and compute for them.
const COMPUTE: u32 = 1;

/// What the user asked for.
#[derive(Clone, Debug)]
pub struct Wishes {
    /// How many shards.
    pub shards: Option<u32>,
    /// Port for MySQL clients.
    pub sql_port: Option<u16>,
    /// Port for health checks and metrics.
    pub console_port: Option<u16>,
    /// First port for the metadata nodes and servers of a new cluster.
    pub first_port: Option<u16>,
    /// How many metadata nodes a new cluster gets.
    pub meta_nodes: u8,
    /// How many replicas each shard of a new cluster gets.
    pub replicas: Option<u32>,
    /// What the shards of a new cluster are called; as many as there are, when somebody says. Those that compute have true.
    pub names: Vec<(String, bool)>,
    /// How many servers of a new cluster are there to compute.
    pub compute: Option<u32>,
}

/// Decides on shards and ports, which are held from now on. A process that is no cluster may still
/// take one before it is bound; then binding fails and says so.
pub fn decide(
    wishes: &Wishes,
    file: Option<&ClusterFile>,
    folder: &Folder,
    old: Option<FolderState>,
    held: &mut HeldPorts,
) -> Result<FolderState, Failure> {
    let declared = match file {
        Some(file) => file.local_shards().map_err(|fault| {
            Failure::new(Reason::Usage, format!("cluster.yaml: {}", fault.message))
        })?,
        None => None,
    };
    let local = file.map(|file| &file.local);
    let count = agreed("--shards", wishes.shards, declared)?;
    let replicas = agreed("--replicas", wishes.replicas, local.and_then(|local| local.replicas))?;
    let compute = agreed("--compute", wishes.compute, local.and_then(|local| local.compute))?;
    let mut state = match old {
        Some(state) => {
            refuse_other_count(count, &state)?;
            refuse_other_replicas(replicas, &state)?;
            refuse_other_compute(compute, &state)?;
            state
        }
        None => {
            if ![1, 3].contains(&wishes.meta_nodes) {
                return Err(Failure::new(Reason::Usage, "--meta-nodes must be 1 or 3"));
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
            add_replicas(&mut state, replicas.unwrap_or(0));
            state.meta_ports = (0..meta_nodes).map(|n| meta_port + n).collect();
            (state.sql_port, state.console_port) = (SQL_PORT, CONSOLE_PORT);
            state
        }
    };
    choose_ports(wishes, &mut state, held)?;
    Ok(state)
}

/// What a flag and the cluster file say together.
fn agreed(name: &str, flag: Option<u32>, declared: Option<u32>) -> Result<Option<u32>, Failure> {
    match (flag, declared) {
        (Some(flag), Some(declared)) if flag != declared => Err(Failure::new(
            Reason::Usage,
            format!("{name} says {flag}, the cluster file says {declared}; keep one"),
        )),
        (flag, declared) => Ok(flag.or(declared)),
    }
}

/// What the shards of a new cluster are called, and whether they compute.
fn names(shards: u32, compute: u32) -> Vec<(String, bool)> {
    let named = |letter: char, count: u32, computes: bool| {
        (1..=count).map(move |number| (format!("{letter}{number}"), computes))
    };
    named('s', shards, false).chain(named('c', compute, true)).collect()
}

fn refuse_other_count(count: Option<u32>, state: &FolderState) -> Result<(), Failure> {
    let has = state.for_rows().len();
    match count {
        Some(count) if count as usize != has => Err(Failure::new(
            Reason::Precondition,
            format!("this cluster has {has} shards, not {count}"),
        )
        .hint("start it without --shards, or make another cluster with --dir")),
        _ => Ok(()),
    }
}

fn refuse_other_compute(wanted: Option<u32>, state: &FolderState) -> Result<(), Failure> {
    let has = state.shards.iter().filter(|shard| shard.computes).count();
    match wanted {
        Some(wanted) if wanted as usize != has => Err(Failure::new(
            Reason::Precondition,
            format!("this cluster has {has} servers that compute, not {wanted}"),
        )
        .hint("start it without --compute; shardline shard add NAME --local --compute adds one")),
        _ => Ok(()),
    }
}

fn refuse_other_replicas(wanted: Option<u32>, state: &FolderState) -> Result<(), Failure> {
    let differs =
        |shard: &&LocalShard| wanted.is_some_and(|wanted| shard.replicas.len() != wanted as usize);
    match state.shards.iter().filter(|shard| !shard.computes).find(differs) {
        Some(shard) => Err(Failure::new(
            Reason::Precondition,
            format!("shard {} of this cluster has {} replicas", shard.name, shard.replicas.len()),
        )
        .hint("start it without --replicas; shardline shard add-replica adds one")),
        None => Ok(()),
    }
}

fn add_replicas(state: &mut FolderState, count: u32) {
    let (mut server_id, port) = (state.free_server_id(), first_server_port(state));
    for shard in state.shards.iter_mut().filter(|shard| !shard.computes) {
        for number in 1..=count {
            let name = format!("{}-r{number}", shard.name);
            shard.replicas.push(LocalReplica { name, port, server_id, unsown: false });
            server_id += 1;
        }
    }
}

/// Moves every port that is taken, except those that the user named and those of metadata
/// nodes of an old cluster, which know each other by them.
fn choose_ports(
    wishes: &Wishes,
    state: &mut FolderState,
    held: &mut HeldPorts,
) -> Result<(), Failure> {
    let mut choose = |wanted: WantedPort| held.choose(wanted);
    state.sql_port = choose(WantedPort::new(wishes.sql_port, state.sql_port))?;
    state.console_port = choose(WantedPort::new(wishes.console_port, state.console_port))?;
    let known = state.progress.seeded;
    for port in &mut state.meta_ports {
        *port = choose(WantedPort { port: *port, pinned: known })?;
    }
    for shard in &mut state.shards {
        shard.port = choose(WantedPort { port: shard.port, pinned: false })?;
    }
    for replica in state.shards.iter_mut().flat_map(|shard| &mut shard.replicas) {
        replica.port = choose(WantedPort { port: replica.port, pinned: false })?;
    }
    Ok(())
}

/// How the servers are to run.
pub fn tuning(file: Option<&ClusterFile>) -> ServerTuning {
    let mut tuning = ServerTuning::default();
    if let Some(local) = file.map(|file| &file.local) {
        tuning.buffer_pool_mib = local.buffer_pool_mib.unwrap_or(tuning.buffer_pool_mib);
        tuning.connections_max = local.connections_max.unwrap_or(tuning.connections_max);
        tuning.options.clone_from(&local.options);
    }
    tuning
}

/// What the catalog is to hold, besides databases and tables.
pub fn seed(
    file: Option<&ClusterFile>,
    folder: &Folder,
    state: &FolderState,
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
        .map(|file| seed::rules(file).map_err(|message| Failure::new(Reason::Usage, message)))
        .transpose()?;
    let mut users = file.map(seed::users).unwrap_or_default();
    if users.is_empty() && !state.progress.seeded {
        // On the loopback only, as a fresh MariaDB lets its owner in.
        let password = Some(String::new());
        users.push(seed::SeedUser {
            name: "root".to_owned(),
            password,
            rights: None,
            admission: None,
        });
    }
    Ok(Seed {
        cluster: state.cluster.clone(),
        shards: state.shards.iter().map(local).collect(),
        rules,
        users,
        shared: file.map(seed::shared),
        failover: file.and_then(|file| file.policies.failover).map(Into::into),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wishes() -> Wishes {
        Wishes {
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

    fn decided(wishes: &Wishes, old: Option<FolderState>) -> Result<FolderState, Failure> {
        let parent = tempfile::tempdir().expect("tempdir");
        let folder = Folder::open_or_take(parent.path()).expect("taken");
        decide(wishes, None, &folder, old, &mut HeldPorts::default())
    }

    #[test]
    fn a_new_cluster_has_three_shards_on_ports_of_their_own() {
        let state = decided(&wishes(), None).expect("decided");
        let mut ports: Vec<u16> = state.shards.iter().map(|shard| shard.port).collect();
        ports.extend([state.sql_port, state.console_port, state.meta_ports[0]]);
        ports.sort_unstable();
        ports.dedup();
        assert_eq!(ports.len(), 7);
        assert_eq!(state.for_rows(), ["s1", "s2", "s3"]);
        assert!(state.shards[3].name == "c1" && state.shards[3].computes);
    }

    #[test]
    fn an_old_cluster_keeps_its_shards() {
        let old = decided(&Wishes { shards: Some(2), ..wishes() }, None).expect("decided");
        let again = decided(&wishes(), Some(old.clone())).expect("decided");
        assert_eq!(again.for_rows().len(), 2);
        let refused = decided(&Wishes { shards: Some(5), ..wishes() }, Some(old));
        assert_eq!(refused.expect_err("another count").reason, Reason::Precondition);
    }

    #[test]
    fn a_file_that_contradicts_a_flag_is_refused() {
        let file = shardline_config::parse("apiVersion: shardline/v1\nshards: 4\n", |_| None);
        let parent = tempfile::tempdir().expect("tempdir");
        let folder = Folder::open_or_take(parent.path()).expect("taken");
        let flag = Wishes { shards: Some(2), ..wishes() };
        let refused =
            decide(&flag, Some(&file.expect("good")), &folder, None, &mut HeldPorts::default());
        assert_eq!(refused.expect_err("contradiction").reason, Reason::Usage);
    }
}
