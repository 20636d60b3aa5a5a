//! Connections to the shards' servers: bounded pools with wait queues, health probes, prepared
//! statements, and restoring session state before a statement. Pool accounting, the statement cache
//! and session state are pure and make the decisions; the rest does I/O.

mod abort;
mod batch;
mod cancel;
mod class;
pub mod config;
pub mod connect;
mod connection;
mod database_collations;
mod failover_wait;
pub mod gate;
mod half_open;
mod health;
pub mod import_sources;
mod kept_tables;
mod logins;
mod open;
mod overflow;
mod packet;
mod pinned;
mod pool;
mod pool_limits;
mod pool_set;
mod pool_state;
mod read_replicas;
mod result;
pub mod state;
mod statements;
pub mod variables;

pub use batch::{SentBatch, StatementBatch};
pub use cancel::Cancellation;
pub use class::{ConnClass, ConnRequest, QueuePriority, WorkerId};
pub use connection::BackendConnection;
pub use kept_tables::{KeptTable, KeptTables};
pub use logins::{Login, LoginFuture, LoginProvider};
pub use overflow::OverflowPermit;
pub use packet::PacketResponse;
pub use pinned::PinnedConnection;
pub use pool::PooledConnection;
pub use pool_set::{KillKind, PoolConfig, PoolSet, PoolStatus};
pub use pool_state::PoolLimits;
pub use read_replicas::ReplicaRequest;
pub use result::{TextLimits, TextResult};
pub use statements::BackendStatement;

use shardline_model::id::ShardId;
use shardline_wire::{ConnectionError, ErrPacket, reader::DecodeError};
use state::NotRestorable;
use std::{sync::Arc, time::Duration};

/// Why a backend connection could not be obtained or used.
#[derive(Debug, thiserror::Error)]
pub enum BackendError {
    /// The catalog has no such shard.
    #[error("shard {shard} is not in the catalog")]
    UnknownShard {
        /// The unknown shard id.
        shard: ShardId,
    },
    /// The shard's server does not respond; it is probed in the background.
    #[error("shard '{name}' at {address} is down: {reason}")]
    Down {
        /// The shard's name.
        name: Arc<str>,
        /// The server's address.
        address: Arc<str>,
        /// The error of the last probe.
        reason: Arc<str>,
    },
    /// All connections are in use and the wait queue is full.
    #[error(
        "all {limit} connections to shard '{name}' are in use and {waiters} statements are \
         already waiting"
    )]
    QueueFull {
        /// The shard's name.
        name: Arc<str>,
        /// The pool's connection limit.
        limit: usize,
        /// The limit of the wait queue.
        waiters: usize,
    },
    /// No connection became free in time.
    #[error("all {limit} connections to shard '{name}' were in use for {waited:?}")]
    CheckoutTimeout {
        /// The shard's name.
        name: Arc<str>,
        /// The pool's connection limit.
        limit: usize,
        /// How long the request waited.
        waited: Duration,
    },
    /// A connection could not be opened.
    #[error("cannot connect to shard '{name}' at {address}: {reason}")]
    Connect {
        /// The shard's name.
        name: Arc<str>,
        /// The server's address.
        address: Arc<str>,
        /// The error and its causes.
        reason: String,
        /// The server's error, if it sent one.
        server: Option<ErrPacket>,
        /// The server was reached, but the login failed.
        at_login: bool,
    },
    /// An open connection was lost.
    #[error("lost connection to shard '{name}'")]
    Broken {
        /// The shard's name.
        name: Arc<str>,
        /// The connection error.
        #[source]
        source: ConnectionError,
    },
    /// The server's response could not be decoded.
    #[error("malformed response from shard '{name}'")]
    Answer {
        /// The shard's name.
        name: Arc<str>,
        /// The decoding error.
        #[source]
        source: DecodeError,
    },
    /// The server's response does not fit the command, or is too large.
    #[error("unexpected response from shard '{name}': {what}")]
    Unexpected {
        /// The shard's name.
        name: Arc<str>,
        /// A description of the response.
        what: &'static str,
    },
    /// The server returned an error. The connection remains usable.
    #[error("shard '{name}' returned error {}: {}", error.code, error.message_text())]
    Server {
        /// The shard's name.
        name: Arc<str>,
        /// The server's error.
        error: ErrPacket,
    },
    /// The session's state could not be applied; the connection is closed.
    #[error("shard '{name}' rejected the session's settings: error {}: {}", error.code, error.message_text())]
    Restore {
        /// The shard's name.
        name: Arc<str>,
        /// The server's error.
        error: ErrPacket,
    },
    /// The session's state cannot be applied to this connection; use another one.
    #[error("cannot apply the session's state to a connection to shard '{name}'")]
    NotRestorable {
        /// The shard's name.
        name: Arc<str>,
        /// What prevents it.
        #[source]
        source: NotRestorable,
    },
}

impl BackendError {
    /// The server's own error, if there is one.
    pub fn server_error(&self) -> Option<&ErrPacket> {
        match self {
            BackendError::Server { error, .. } | BackendError::Restore { error, .. } => Some(error),
            BackendError::Connect { server, .. } => server.as_ref(),
            BackendError::UnknownShard { .. }
            | BackendError::Down { .. }
            | BackendError::QueueFull { .. }
            | BackendError::CheckoutTimeout { .. }
            | BackendError::Broken { .. }
            | BackendError::Answer { .. }
            | BackendError::Unexpected { .. }
            | BackendError::NotRestorable { .. } => None,
        }
    }
}

/// A named lock on a MySQL primary, held while a replica connects only to disconnect again. An account
/// statement that counted on that replica would block its next login.
pub const RECONNECT_LOCK: &str = "shardline.replica_reconnect";
