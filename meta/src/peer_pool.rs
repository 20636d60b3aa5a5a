//! Idle connections to the other metadata nodes, shared by all of Raft's requests.
//!
//! Raft creates a new client for each vote and each leadership check, and gives it one short
//! deadline. Connecting and exchanging versions takes several round trips, so a connection is
//! opened in a task of its own: if the request gives up first, the next one finds it here.

use parking_lot::Mutex;
use shardline_meta_client::transport::{self, Channel, Frames, TransportError};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::sync::oneshot;
use tokio_rustls::TlsConnector;

const IDLE_MAX: usize = 4;
/// How long a connection may take to open; it also bounds the life of the task that opens it.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Idle connections by address. Clones share them.
#[derive(Clone)]
pub(crate) struct PeerPool {
    tls: Option<TlsConnector>,
    idle: Arc<Mutex<BTreeMap<String, Vec<Frames>>>>,
}

impl PeerPool {
    pub(crate) fn new(tls: Option<TlsConnector>) -> Self {
        Self { tls, idle: Arc::default() }
    }

    /// Takes the most recently used connection to `address`. It may be stale.
    pub(crate) fn take(&self, address: &str) -> Option<Frames> {
        self.idle.lock().get_mut(address)?.pop()
    }

    /// Returns a connection with no request in flight to the pool.
    pub(crate) fn put(&self, address: &str, frames: Frames) {
        let mut idle = self.idle.lock();
        let idle = idle.entry(address.to_owned()).or_default();
        if idle.len() < IDLE_MAX {
            idle.push(frames);
        }
    }

    /// Opens a connection. Cancel-safe: on cancellation the connection goes into the pool.
    pub(crate) async fn connect(&self, address: &str) -> Result<Frames, TransportError> {
        let (sender, receiver) = oneshot::channel();
        let (pool, endpoint) = (self.clone(), address.to_owned());
        tokio::spawn(async move {
            let tls = pool.tls.as_ref();
            let connected =
                transport::connect(&endpoint, tls, Channel::Raft, CONNECT_TIMEOUT).await;
            if let Err(Ok(frames)) = sender.send(connected) {
                pool.put(&endpoint, frames);
            }
        });
        receiver.await.unwrap_or_else(|stopped| {
            let source = std::io::Error::other(stopped);
            Err(TransportError::Connect { endpoint: address.to_owned(), source })
        })
    }
}
