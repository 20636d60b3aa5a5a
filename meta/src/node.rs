//! [`MetaNode`], the crate's entry point: builds, runs and stops one node.

use crate::{
    bootstrap::{self, CatchUpMarker},
    config::{Config, ConfigError},
    lease_board::LeaseBoard,
    lease_driver,
    log_store::{self, LogStore, OpenError},
    machine::{Machine, MachineError},
    network::Network,
    peer_pool::PeerPool,
    raft_types::{Raft, Vote},
    retirement,
    server::Server,
    service::{Context, SNAPSHOTS_AT_ONCE},
    timeline::TimelineState,
};
use futures_util::future::BoxFuture;
use openraft::{RaftLogReader, rt::WatchReceiver, storage::RaftLogStorage};
use parking_lot::Mutex;
use shardline_base::{Policy, Shutdown, Tasks};
use shardline_meta_client::TlsError;
use shardline_model::version::NewerFormat;
use std::{net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};
use tokio::{net::TcpListener, sync::Semaphore};
use tokio_rustls::{TlsAcceptor, TlsConnector};

/// Grace period for the node's tasks at shutdown.
const STOP_LIMIT: Duration = Duration::from_secs(2);

/// A recovery has replaced the service that a node's data belongs to, or was interrupted there.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the metadata in {} was replaced by `shardline cluster recover-metadata`; move the \
         directory away, and add an empty node with `shardline cluster set-nodes`. If that command \
         was interrupted on this node, run it again", .0.display())]
pub struct Replaced(PathBuf);

/// Why a node cannot start.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    /// The configuration is invalid.
    #[error("invalid metadata node configuration")]
    Config(#[from] ConfigError),
    /// TLS cannot be set up.
    #[error("cannot set up TLS for the metadata node")]
    Tls(#[from] TlsError),
    /// The data directory cannot be created.
    #[error("cannot create the data directory {}", folder.display())]
    Folder {
        /// The data directory.
        folder: PathBuf,
        /// The underlying error.
        #[source]
        source: std::io::Error,
    },
    /// The log cannot be opened: another process has it, or the disk or file is damaged.
    #[error("cannot open the metadata log in {} (is it damaged, or is another node using it?)", folder.display())]
    Log {
        /// The data directory.
        folder: PathBuf,
        /// The underlying error.
        #[source]
        source: Box<redb::Error>,
    },
    /// A later release wrote the log.
    #[error(transparent)]
    Newer(NewerFormat),
    /// The snapshot cannot be used.
    #[error("cannot load the metadata snapshot")]
    Snapshot(#[from] MachineError),
    /// The listen address cannot be bound.
    #[error("cannot listen on {listen}")]
    Listen {
        /// The configured listen address.
        listen: SocketAddr,
        /// The underlying error.
        #[source]
        source: std::io::Error,
    },
    /// The node belongs to a replaced service.
    #[error(transparent)]
    Replaced(Replaced),
    /// Raft did not start.
    #[error("cannot start Raft: {reason}")]
    Raft {
        /// The error that Raft reported.
        reason: String,
    },
}

/// Why a node stopped unexpectedly. It acknowledged nothing that it could not store.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NodeError {
    /// Raft hit a fatal error, most often a failed or full disk.
    #[error("metadata node {node_id} stopped after a fatal error, and its storage in {} cannot be \
         trusted: {reason}", folder.display())]
    Fatal {
        /// The node's id.
        node_id: u64,
        /// The node's data directory.
        folder: PathBuf,
        /// The error that Raft reported.
        reason: String,
    },
    /// The node belongs to a replaced service.
    #[error(transparent)]
    Replaced(Replaced),
    /// Initialization at first startup failed.
    #[error("metadata node {node_id} could not initialize the cluster: {reason}")]
    Initialise {
        /// The node's id.
        node_id: u64,
        /// The cause of the failure.
        reason: String,
    },
    /// An essential task exited unexpectedly; the process log has the cause.
    #[error("metadata node {node_id} stopped because an essential task exited; see its log")]
    TaskLost {
        /// The node's id.
        node_id: u64,
    },
}

/// A node that is ready to run.
///
/// Build and run it on a small, dedicated runtime (2 threads). On a runtime that also serves
/// queries, load could delay heartbeats beyond the election timeout.
pub struct MetaNode {
    config: Config,
    context: Arc<Context>,
    listener: TcpListener,
    acceptor: Option<TlsAcceptor>,
}

impl Config {
    /// Opens the data directory, recovers the stored state and binds the port. Raft starts
    /// immediately, but the node accepts connections only in [`MetaNode::run`].
    pub fn build(self) -> BoxFuture<'static, Result<MetaNode, BuildError>> {
        // Boxed, so that Raft is compiled once, here, and not again in each caller.
        Box::pin(self.open())
    }

    async fn open(self) -> Result<MetaNode, BuildError> {
        self.check()?;
        let acceptor = self.tls.as_ref().map(|files| files.acceptor()).transpose()?;
        let connector = self.tls.as_ref().map(|files| files.connector()).transpose()?;
        let folder = self.data_dir.clone();
        if folder.join(retirement::MARKER).exists() {
            return Err(BuildError::Replaced(Replaced(folder)));
        }
        std::fs::create_dir_all(&folder)
            .map_err(|source| BuildError::Folder { folder: folder.clone(), source })?;
        let unusable =
            |source| BuildError::Log { folder: folder.clone(), source: Box::new(source) };
        let log = LogStore::open(&folder.join(log_store::FILE)).map_err(|error| match error {
            OpenError::Storage(source) => unusable(source),
            OpenError::Newer(newer) => {
                let what = format!("{} in {}", newer.what, folder.display());
                BuildError::Newer(NewerFormat { what, ..newer })
            }
        })?;
        let machine = Machine::open(&self.data_dir)?;
        // A node that caught up by a snapshot never appended the entry that raised the version.
        log.migrate(machine.with_state(|state| state.catalog.version)).map_err(unusable)?;
        let listen = self.listen;
        let listener = TcpListener::bind(listen)
            .await
            .map_err(|source| BuildError::Listen { listen, source })?;
        self.assemble(log, machine, listener, acceptor, connector).await
    }

    pub(crate) async fn assemble(
        self,
        mut log: LogStore,
        machine: Machine,
        listener: TcpListener,
        acceptor: Option<TlsAcceptor>,
        connector: Option<TlsConnector>,
    ) -> Result<MetaNode, BuildError> {
        let network = Network { pool: PeerPool::new(connector.clone()), silent: Arc::default() };
        let silent = network.silent.clone();
        let vote = log
            .read_vote()
            .await
            .map_err(|error| BuildError::Raft { reason: error.to_string() })?;
        // A leader must not resume its term. Its disk may be an image that lacks entries of that
        // term, and followers would take its new entries for those.
        if let Some(own) = vote.filter(|it| it.committed && it.leader_id.node_id == self.node_id) {
            let resigned = log.save_vote(&Vote { committed: false, ..own }).await;
            resigned.map_err(|error| BuildError::Raft { reason: error.to_string() })?;
        }
        let memory = CatchUpMarker::open(&self.data_dir);
        let mut settings = self.timing.raft();
        settings.enable_elect = !memory.is_lost();
        let settings = Arc::new(settings);
        let raft = Raft::new(self.node_id, settings, network, log, machine.clone())
            .await
            .map_err(|error| BuildError::Raft { reason: error.to_string() })?;
        let lease_ttl = Duration::from_millis(self.timing.lease_ttl_ms);
        let context = Arc::new(Context {
            timeline: TimelineState::default(),
            node_id: self.node_id,
            raft,
            machine,
            board: Mutex::new(LeaseBoard::new(lease_ttl)),
            lease_ttl,
            quorum_silence: Duration::from_millis(self.timing.election_timeout_max_ms * 2),
            snapshots: Semaphore::new(SNAPSHOTS_AT_ONCE),
            snapshot_receiver: Mutex::default(),
            memory,
            first_term: vote.map_or(0, |vote| vote.leader_id.term),
            silent,
            connector,
        });
        Ok(MetaNode { config: self, context, listener, acceptor })
    }
}

impl MetaNode {
    /// Returns the listen address, with the actual port if port 0 was configured.
    pub fn local_addr(&self) -> std::io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    /// Serves until shutdown (`Ok`) or a fatal error.
    pub fn run(self, shutdown: Shutdown) -> BoxFuture<'static, Result<(), NodeError>> {
        Box::pin(self.serve(shutdown))
    }

    async fn serve(self, shutdown: Shutdown) -> Result<(), NodeError> {
        let Self { config, context, listener, acceptor } = self;
        let node_id = config.node_id;
        if !context.raft.is_initialized().await.unwrap_or(true) {
            context.memory.lose().map_err(|error| NodeError::Initialise {
                node_id,
                reason: format!("cannot write to {}: {error}", config.data_dir.display()),
            })?;
        }
        let tasks = Tasks::new("meta node", &shutdown);
        let stop = tasks.shutdown().clone();
        let server = Server { listener, tls: acceptor, context: context.clone() };
        tasks.spawn("server", Policy::Essential, server.run(stop.clone()));
        tasks.spawn("leases", Policy::Essential, lease_driver::run(context.clone(), stop.clone()));
        tracing::info!(node_id, "metadata node started");

        let beginning = async {
            match bootstrap::begin(&context, &config, context.connector.as_ref()).await {
                Ok(()) => std::future::pending().await,
                Err(reason) => NodeError::Initialise { node_id, reason },
            }
        };
        let working = async {
            tokio::select! {
                error = beginning => error,
                () = context.replaced() => {
                    if let Err(error) = retirement::mark(&config.data_dir) {
                        tracing::warn!(%error, "cannot mark the data directory as replaced");
                    }
                    NodeError::Replaced(Replaced(config.data_dir.clone()))
                }
                reason = fatal_reason(&context.raft) => {
                    NodeError::Fatal { node_id, folder: config.data_dir.clone(), reason }
                }
            }
        };
        let ended = stop.or(working).await;
        let lost = (ended.is_none() && !shutdown.is_triggered())
            .then_some(NodeError::TaskLost { node_id });
        tasks.stop_within(STOP_LIMIT).await;
        if tokio::time::timeout(STOP_LIMIT, context.raft.shutdown()).await.is_err() {
            tracing::warn!(node_id, "timed out waiting for Raft to stop");
        }
        match ended.or(lost) {
            None => {
                tracing::info!(node_id, "metadata node stopped");
                Ok(())
            }
            Some(error) => {
                tracing::error!(%error, "metadata node failed");
                Err(error)
            }
        }
    }
}

/// Waits for a fatal Raft error and returns its description.
async fn fatal_reason(raft: &Raft) -> String {
    let mut metrics = raft.metrics();
    loop {
        if let Err(fatal) = &metrics.borrow_and_update().running_state {
            return fatal.to_string();
        }
        if metrics.changed().await.is_err() {
            return "Raft stopped without reporting an error".to_owned();
        }
    }
}
