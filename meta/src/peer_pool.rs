//! Idle connections to the other metadata nodes, shared by all of Raft's requests.

use parking_lot::Mutex;
use shardline_meta_client::transport::{self, Channel, Frames, TransportError};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio_rustls::TlsConnector;

const IDLE_MAX: usize = 4;
/// How long a connection may take to open.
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

    /// Opens a new connection.
    pub(crate) async fn connect(&self, address: &str) -> Result<Frames, TransportError> {
        transport::connect(address, self.tls.as_ref(), Channel::Raft, CONNECT_TIMEOUT).await
    }
}
