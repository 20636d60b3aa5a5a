//! Starts, kills and restarts nodes.

use shardline_base::Shutdown;
use shardline_meta::{Config, MetaNode, NodeError, Timing};
use shardline_meta_client::{ClientConfig, MetaClient, TlsFiles};
use shardline_model::{
    catalog::{Column, ServerAddress},
    change::Change,
    id::{ShardId, TableId},
    table_definition::{TableDefinition, TableSharding},
};
use std::{
    collections::BTreeMap,
    future::Future,
    net::Ipv4Addr,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU16, Ordering},
    },
    time::{Duration, Instant},
};
use tempfile::TempDir;
use tokio::{runtime::Runtime, task::JoinHandle};

/// Timeout for every wait in these tests.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);

/// A loopback address that belongs to this process alone: 127.64.0.0 plus its 22-bit id.
pub(crate) fn own_host() -> Ipv4Addr {
    Ipv4Addr::from(u32::from(Ipv4Addr::new(127, 64, 0, 0)) + std::process::id())
}

/// An address that no other test and no outgoing connection can take, even while its node is down.
fn unused_address() -> String {
    static NEXT: AtomicU16 = AtomicU16::new(28_000);
    format!("{}:{}", own_host(), NEXT.fetch_add(1, Ordering::Relaxed))
}

pub(crate) struct Cluster {
    folder: TempDir,
    pub(crate) members: BTreeMap<u64, String>,
    /// The real listen addresses of nodes whose member address is a relay.
    relayed: BTreeMap<u64, String>,
    pub(crate) timing: Timing,
    pub(crate) tls: Option<TlsFiles>,
    nodes: BTreeMap<u64, Node>,
    /// Stops the clients.
    pub(crate) shutdown: Shutdown,
}

struct Node {
    runtime: Runtime,
    shutdown: Shutdown,
    running: JoinHandle<Result<(), NodeError>>,
}

impl Cluster {
    /// Starts a cluster of `size` nodes.
    pub(crate) async fn start(size: u64, timing: Timing) -> Self {
        Self::start_with(size, timing, |_| None).await
    }

    pub(crate) async fn start_with(
        size: u64,
        timing: Timing,
        tls: impl FnOnce(&TempDir) -> Option<TlsFiles>,
    ) -> Self {
        Self::new(size, timing, tls).started().await
    }

    /// Starts a cluster with each node behind a relay that adds `round_trip` of latency.
    pub(crate) async fn start_distant(size: u64, timing: Timing, round_trip: Duration) -> Self {
        let mut cluster = Self::new(size, timing, |_| None);
        for (id, address) in &cluster.members {
            let listen = unused_address();
            crate::distance::relay(address, listen.clone(), round_trip / 2).await;
            cluster.relayed.insert(*id, listen);
        }
        cluster.started().await
    }

    fn new(size: u64, timing: Timing, tls: impl FnOnce(&TempDir) -> Option<TlsFiles>) -> Self {
        let folder = tempfile::tempdir().unwrap();
        Self {
            members: (1..=size).map(|id| (id, unused_address())).collect(),
            relayed: BTreeMap::new(),
            timing,
            tls: tls(&folder),
            folder,
            nodes: BTreeMap::new(),
            shutdown: Shutdown::new(),
        }
    }

    async fn started(mut self) -> Self {
        for id in 1..=self.members.len() as u64 {
            self.start_node(id).await;
        }
        // A node that starts after the first election has no vote until it has caught up.
        let client = self.client().await;
        eventually("every node has joined", || async {
            let status = client.cluster_status().await.ok()?;
            status.nodes.iter().all(|node| node.matched_index.is_some()).then_some(())
        })
        .await;
        for id in self.members.keys() {
            let marker = self.data_dir(*id).join("incomplete");
            eventually("every node votes", || async { (!marker.exists()).then_some(()) }).await;
        }
        self
    }

    pub(crate) fn data_dir(&self, id: u64) -> PathBuf {
        self.folder.path().join(format!("node{id}"))
    }

    fn config(&self, id: u64) -> Config {
        Config {
            node_id: id,
            listen: self.relayed.get(&id).unwrap_or(&self.members[&id]).parse().unwrap(),
            data_dir: self.data_dir(id),
            members: self.members.clone(),
            tls: self.tls.clone(),
            timing: self.timing,
        }
    }

    /// Starts a node, waiting for a killed predecessor to release its port and files.
    pub(crate) async fn start_node(&mut self, id: u64) {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()
            .unwrap();
        let started = Instant::now();
        let node: MetaNode = loop {
            match runtime.spawn(self.config(id).build()).await.unwrap() {
                Ok(node) => break node,
                Err(error) if started.elapsed() < PATIENCE => {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                    drop(error);
                }
                Err(error) => panic!("node {id} does not start: {error:?}"),
            }
        };
        let shutdown = Shutdown::new();
        let running = runtime.spawn(node.run(shutdown.clone()));
        self.nodes.insert(id, Node { runtime, shutdown, running });
    }

    /// Starts additional nodes configured with `members`, without adding them to the cluster.
    pub(crate) async fn join(&mut self, new: &[u64], members: &[u64]) {
        for id in new {
            self.members.insert(*id, unused_address());
        }
        let all = self.members.clone();
        self.members.retain(|id, _| members.contains(id));
        for id in new {
            self.start_node(*id).await;
        }
        self.members = all;
    }

    /// Kills a node without a clean shutdown.
    pub(crate) fn kill(&mut self, id: u64) {
        self.nodes.remove(&id).unwrap().runtime.shutdown_background();
    }

    /// Shuts a node down cleanly, and waits until it has closed its files.
    pub(crate) async fn stop(&mut self, id: u64) {
        let node = self.nodes.remove(&id).unwrap();
        node.shutdown.trigger();
        node.running.await.unwrap().unwrap();
        // The last task that holds the log writes to it once more when the runtime drops it.
        tokio::task::spawn_blocking(move || drop(node.runtime)).await.unwrap();
    }

    pub(crate) fn client_config(&self) -> ClientConfig {
        let mut config = ClientConfig::new(self.members.values().cloned());
        config.tls = self.tls.clone();
        config
    }

    pub(crate) async fn client(&self) -> Arc<MetaClient> {
        MetaClient::connect(self.client_config(), &self.shutdown).await.unwrap()
    }

    /// Waits for a running leader and returns its id.
    pub(crate) async fn leader(&self, client: &MetaClient) -> u64 {
        eventually("there is a leader", || async {
            client.cluster_status().await.ok()?.leader.filter(|id| self.nodes.contains_key(id))
        })
        .await
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.shutdown.trigger();
        for node in std::mem::take(&mut self.nodes).into_values() {
            node.runtime.shutdown_background();
        }
    }
}

/// Polls until there is a value.
pub(crate) async fn eventually<T, F: Future<Output = Option<T>>>(
    what: &str,
    mut poll: impl FnMut() -> F,
) -> T {
    let started = Instant::now();
    loop {
        if let Some(value) = poll().await {
            return value;
        }
        assert!(started.elapsed() < PATIENCE, "never: {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

pub(crate) fn rename(name: &str) -> Change {
    Change::SetCluster { name: name.to_owned() }
}

pub(crate) fn create_database(name: &str) -> Change {
    Change::CreateDatabase {
        name: name.to_owned(),
        home: None,
        collation: "utf8mb4_general_ci".to_owned(),
    }
}

pub(crate) fn add_shard(name: &str) -> Change {
    let primary = ServerAddress { host: "127.0.0.1".to_owned(), port: 3306, socket: None };
    Change::AddShard { name: name.to_owned(), primary, replicas: Vec::new() }
}

/// A shard, a database and a table.
pub(crate) async fn make_table(client: &MetaClient) -> TableId {
    let shard = client.propose(add_shard("s1")).await.unwrap().shard;
    assert_eq!(shard, Some(ShardId(1)));
    client.propose(create_database("bank")).await.unwrap();
    let id = Column {
        name: "id".to_owned(),
        column_type: "bigint(20)".to_owned(),
        collation: None,
        nullable: false,
        default: None,
        generated: false,
        invisible: false,
    };
    let table = TableDefinition {
        database: "bank".to_owned(),
        name: "account".to_owned(),
        columns: vec![id],
        unique_keys: Vec::new(),
        auto_increment: None,
        view: None,
        definer: None,
    };
    let create = Change::CreateTable { table, sharding: TableSharding::Broadcast };
    client.propose(create).await.unwrap().table.unwrap()
}
