//! A cluster of processes: servers, metadata nodes and proxies that can be killed one by one.

use crate::{
    Server,
    folder::Folder,
    port::Port,
    process::{self, Process},
    relay::Relay,
    server, sql, up, wait,
};
use anyhow::{Context, Result, ensure};
use mysql_async::{Conn, OptsBuilder, prelude::Queryable};
use serde::Deserialize;
use shardline_local::settings::ServerTuning;
use shardline_model::catalog::Catalog;
use std::{
    ffi::OsString,
    fs,
    net::Ipv4Addr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Timeout for a process to become ready.
const READY: Duration = Duration::from_secs(180);

/// The size and configuration of a test cluster.
#[derive(Clone, Debug)]
pub struct ClusterConfig {
    /// Number of shards, one server each.
    pub shards: usize,
    /// Number of metadata nodes.
    pub meta: usize,
    /// Number of proxies.
    pub proxies: usize,
    /// Extra `cluster.yaml` lines: databases, users, proxy limits.
    pub yaml: String,
    /// Settings of the database servers.
    pub tuning: ServerTuning,
    /// How proxies connect to the servers.
    pub links: Links,
}

/// How proxies connect to the servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Links {
    /// By unix socket.
    Sockets,
    /// By TCP.
    Tcp,
    /// By TCP through one fault-injecting relay per server.
    Relays,
}

impl Default for ClusterConfig {
    fn default() -> Self {
        let tuning = ServerTuning { buffer_pool_mib: 32, ..ServerTuning::default() };
        Self { shards: 3, meta: 3, proxies: 2, yaml: String::new(), tuning, links: Links::Sockets }
    }
}

/// A running cluster. The fields are public so that a test can kill any process.
#[derive(Debug)]
pub struct Cluster {
    /// The proxies, which are dropped before the servers.
    pub proxies: Vec<Node>,
    /// Metadata nodes, number 1 first.
    pub meta: Vec<Node>,
    /// The shards' servers: `s1` first.
    pub shards: Vec<Server>,
    /// The servers that each shard started with as replicas; empty without [`crate::groups`].
    pub replicas: Vec<Vec<Server>>,
    /// The servers' relays, in the same order; empty without [`Links::Relays`].
    pub relays: Vec<Relay>,
    pub(crate) folder: Folder,
}

/// A `shardline meta` or `shardline proxy` process.
#[derive(Debug)]
pub struct Node {
    name: String,
    port: Port,
    /// The port of its HTTP API, if it has one.
    api: Option<Port>,
    arguments: Vec<OsString>,
    log: PathBuf,
    /// The process, running or ended.
    pub process: Process,
}

impl Node {
    async fn start(name: &str, port: Port, arguments: Vec<OsString>, log: PathBuf) -> Result<Self> {
        let process =
            Process::start(name, &process::shardline()?, arguments.clone(), Vec::new(), &log)
                .await?;
        Ok(Self { name: name.to_owned(), port, api: None, arguments, log, process })
    }

    /// Restarts the process with the same arguments.
    pub async fn restart(&mut self) -> Result<()> {
        self.restart_in(Vec::new()).await
    }

    /// Restarts the process with the same arguments and these environment variables.
    pub async fn restart_in(&mut self, environment: Vec<(OsString, OsString)>) -> Result<()> {
        let (program, arguments) = (process::shardline()?, self.arguments.clone());
        self.process =
            Process::start(&self.name, &program, arguments, environment, &self.log).await?;
        Ok(())
    }

    /// Adds arguments, which apply from the next restart.
    pub fn add_arguments(&mut self, arguments: impl IntoIterator<Item = OsString>) {
        self.arguments.extend(arguments);
    }

    /// Stops the process, and starts it again under a program such as valgrind.
    pub async fn restart_under(&mut self, program: &Path, options: &[&str]) -> Result<()> {
        self.process.terminate(READY).await?;
        let options = options.iter().map(OsString::from).chain([process::shardline()?.into()]);
        let arguments = Vec::from_iter(options.chain(self.arguments.clone()));
        self.process =
            Process::start(&self.name, program, arguments, Vec::new(), &self.log).await?;
        Ok(())
    }

    /// Returns the port that the process listens on.
    pub fn port(&self) -> u16 {
        self.port.number()
    }

    /// `127.0.0.1:PORT`.
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port())
    }
}

impl Cluster {
    /// Starts everything and waits until every proxy answers.
    pub async fn start(config: ClusterConfig) -> Result<Self> {
        let mut shards = Vec::new();
        for number in 1..=config.shards {
            shards.push(Server::start_with(config.tuning.clone(), number as u32).await?);
        }
        Self::start_over(shards, config).await
    }

    /// Starts a cluster over servers that are already running, such as MySQL servers.
    pub async fn start_over(shards: Vec<Server>, config: ClusterConfig) -> Result<Self> {
        Self::start_over_groups(shards, Vec::new(), config).await
    }

    pub(crate) async fn start_over_groups(
        shards: Vec<Server>,
        replicas: Vec<Vec<Server>>,
        config: ClusterConfig,
    ) -> Result<Self> {
        let folder = Folder::new()?;
        let mut relays = Vec::new();
        if config.links == Links::Relays {
            for shard in &shards {
                relays.push(Relay::start((Ipv4Addr::LOCALHOST, shard.port()).into()).await?);
            }
        }
        let yaml = folder.path().join("cluster.yaml");
        fs::write(&yaml, cluster_yaml(&shards, &replicas, &relays, &config))
            .context("writing cluster.yaml")?;
        let password = folder.path().join("password");
        fs::write(&password, server::account().password).context("writing the password")?;

        let mut cluster =
            Self { proxies: Vec::new(), meta: Vec::new(), shards, replicas, relays, folder };
        cluster.start_meta(config.meta, &yaml).await?;
        for number in 1..=config.proxies {
            cluster.start_proxy(number, &yaml, &password).await?;
        }
        for number in 0..config.proxies {
            cluster.wait_proxy(number).await?;
        }
        Ok(cluster)
    }

    async fn start_meta(&mut self, count: usize, yaml: &Path) -> Result<()> {
        let ports = (0..count).map(|_| Port::take()).collect::<Result<Vec<_>>>()?;
        let peers: Vec<String> = (1..)
            .zip(&ports)
            .map(|(id, port): (u64, _)| format!("{id}=127.0.0.1:{}", port.number()))
            .collect();
        for (id, port) in (1..).zip(ports) {
            let data = self.folder.path().join(format!("meta{id}"));
            let mut arguments: Vec<OsString> = vec!["meta".into()];
            let listen = format!("127.0.0.1:{}", port.number());
            for (flag, value) in [
                ("--node-id", id.to_string().into()),
                ("--listen", listen.into()),
                ("--peers", peers.join(",").into()),
                ("--data-dir", data.into_os_string()),
            ] {
                arguments.extend([flag.into(), value]);
            }
            if id == 1 {
                arguments.extend(["--bootstrap".into(), yaml.as_os_str().to_owned()]);
            }
            let log = self.folder.path().join(format!("meta{id}.log"));
            self.meta.push(Node::start(&format!("meta {id}"), port, arguments, log).await?);
        }
        // Proxies that start before the first catalog would greet nobody: wait for it.
        wait::until("the first catalog", READY, || async {
            let status = self.status().await?;
            ensure!(status.shards.len() == self.shards.len(), "shards are missing");
            Ok(())
        })
        .await
    }

    async fn start_proxy(&mut self, number: usize, yaml: &Path, password: &Path) -> Result<()> {
        let port = Port::take()?;
        let mut arguments: Vec<OsString> = vec!["proxy".into()];
        let lease = self.folder.path().join(format!("proxy{number}.lease"));
        for (flag, value) in [
            ("--lease-file", lease.into_os_string()),
            ("--meta", self.meta_addresses().into()),
            ("--listen", format!("127.0.0.1:{}", port.number()).into()),
            ("--backend-password-file", password.as_os_str().to_owned()),
            ("--config", yaml.as_os_str().to_owned()),
        ] {
            arguments.extend([flag.into(), value]);
        }
        // The option enables MariaDB's extended metadata. On MySQL, the proxy must find the dialect.
        if !crate::server::is_mysql() {
            arguments
                .extend(["--server-version".into(), crate::server::programs()?.greeting().into()]);
        }
        let log = self.folder.path().join(format!("proxy{number}.log"));
        self.proxies.push(Node::start(&format!("proxy {number}"), port, arguments, log).await?);
        Ok(())
    }

    /// Restarts a proxy (zero-based) with the HTTP API, and returns the CLI's arguments for that.
    pub async fn serve_api(&mut self, number: usize) -> Result<Vec<OsString>> {
        let (proxy, token) = (&mut self.proxies[number], self.folder.path().join("token"));
        let address = format!("127.0.0.1:{}", proxy.api.insert(Port::take()?).number());
        proxy.process.terminate(READY).await?;
        proxy.arguments.extend(["--admin-listen".into(), (&address).into()]);
        proxy.arguments.extend(["--admin-token-file".into(), (&token).into()]);
        proxy.restart().await?;
        self.wait_proxy(number).await?;
        wait::until("the API is ready", READY, || async {
            let mut stream = tokio::net::TcpStream::connect(&address).await?;
            stream
                .write_all(format!("GET /readyz HTTP/1.1\r\nHost: {address}\r\n\r\n").as_bytes())
                .await?;
            let mut status = [0; "HTTP/1.1 200".len()];
            stream.read_exact(&mut status).await?;
            anyhow::ensure!(status.ends_with(b"200"), "{}", status.escape_ascii());
            Ok(())
        })
        .await?;
        Ok(vec!["--api".into(), (&address).into(), "--token-file".into(), token.into()])
    }

    /// Waits until a proxy (zero-based) answers a statement.
    pub async fn wait_proxy(&mut self, number: usize) -> Result<()> {
        let proxy = &mut self.proxies[number];
        let options = up::client_options(proxy.port());
        wait::until("the proxy answers", READY, || {
            let (alive, options) = (proxy.process.check_running(), options.clone());
            async move {
                alive?;
                let mut connection = Conn::new(options).await?;
                connection.query_drop("SHOW SHARDS").await?;
                Ok(connection.disconnect().await?)
            }
        })
        .await
    }

    /// Returns the client connection options for a proxy (zero-based).
    pub fn options(&self, proxy: usize) -> OptsBuilder {
        up::client_options(self.proxies[proxy].port())
    }

    /// Connects to a proxy (zero-based).
    pub async fn connect(&self, proxy: usize) -> Result<Conn> {
        sql::connect(self.options(proxy)).await
    }

    /// Returns a path in the cluster's directory, such as `meta1` or `password`.
    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Addresses of all metadata nodes, separated by commas.
    pub fn meta_addresses(&self) -> String {
        self.meta.iter().map(Node::address).collect::<Vec<_>>().join(",")
    }

    /// Fetches the catalog from the metadata service.
    pub async fn catalog(&self) -> Result<Arc<Catalog>> {
        up::catalog(self.meta.iter().map(Node::address).collect()).await
    }

    /// Returns the output of `shardline status`.
    pub async fn status(&self) -> Result<Status> {
        let meta = self.meta_addresses();
        let output = up::run_shardline(["status", "--meta", &meta, "-o", "json"]).await?;
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "status: {errors}");
        serde_json::from_slice(&output.stdout).context("understanding the status")
    }

    /// Waits for a leader among the running metadata nodes; returns its zero-based index.
    pub async fn leader(&self) -> Result<usize> {
        wait::until("a leader", Duration::from_secs(20), || async {
            let leader = self.status().await?.leader.context("no leader")?;
            Ok(usize::try_from(leader)? - 1)
        })
        .await
    }
}

/// The part of `shardline status -o json` that tests need.
#[derive(Debug, Deserialize)]
pub struct Status {
    /// The leader's id.
    pub leader: Option<u64>,
    /// The shards.
    pub shards: Vec<ShardStatus>,
    /// The proxies with a lease.
    pub proxies: Vec<serde_json::Value>,
}

/// One shard of a [`Status`].
#[derive(Debug, Deserialize)]
pub struct ShardStatus {
    /// The shard's name.
    pub name: String,
    /// `up` or `down`.
    pub state: String,
}

fn cluster_yaml(
    shards: &[Server],
    replicas: &[Vec<Server>],
    relays: &[Relay],
    config: &ClusterConfig,
) -> String {
    let mut yaml = "apiVersion: shardline/v1\ncluster: test\nshards:\n".to_owned();
    for (number, shard) in (1..).zip(shards) {
        let port = relays.get(number - 1).map_or(shard.port(), |relay| relay.address().port());
        let socket = match config.links {
            Links::Sockets => format!(", socket: '{}'", shard.socket().display()),
            Links::Tcp | Links::Relays => String::new(),
        };
        let replicas = replicas.get(number - 1).map_or_else(String::new, |servers| {
            let addresses = servers.iter().map(|server| format!("127.0.0.1:{}", server.port()));
            format!(", replicas: {:?}", Vec::from_iter(addresses))
        });
        yaml.push_str(&format!("  s{number}: {{primary: '127.0.0.1:{port}'{socket}{replicas}}}\n"));
    }
    if !config.yaml.contains("users:") {
        yaml.push_str("users: {root: {password: ''}}\n");
    }
    yaml + &config.yaml
}
