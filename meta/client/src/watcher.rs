//! Keeps the process's catalog up to date through one stream from the leader. Reconnects when the
//! stream breaks, and requests a snapshot after a gap.

use crate::{
    caller::error_chain,
    client::ClientState,
    replica::{CatalogReplica, ReplicaUpdate},
    rpc::{Request, WatchEvent},
    transport::Frames,
};
use shardline_base::Shutdown;
use shardline_model::{catalog::Catalog, change::Change};
use std::{pin::Pin, sync::Arc, time::Duration};

/// Sees each catalog before anything else in the process does.
pub trait CatalogGate: Send + Sync {
    /// Returns whether the process may use `catalog`; if not, it keeps its last one. `change` led to
    /// it, and is `None` for a snapshot. Later catalogs wait meanwhile, so this must be quick, and
    /// must not propose a change.
    fn admit<'a>(
        &'a self,
        catalog: &'a Catalog,
        change: Option<&'a Change>,
    ) -> Pin<Box<dyn Future<Output = bool> + Send + 'a>>;
}

pub(crate) struct Watcher {
    shared: Arc<ClientState>,
    replica: CatalogReplica,
}

enum StreamEnd {
    /// The node is not the leader.
    Moved(Option<String>),
    /// The connection failed, or an event could not be applied.
    Broken(String),
}

impl Watcher {
    pub(crate) fn new(shared: Arc<ClientState>) -> Self {
        Self { shared, replica: CatalogReplica::default() }
    }

    pub(crate) async fn run(mut self, shutdown: Shutdown) {
        // Cancelling the stream is safe: only the connection is lost.
        shutdown.or(self.follow()).await;
    }

    async fn follow(&mut self) {
        let mut backoff = self.shared.caller.config.timing.backoff.build();
        loop {
            let endpoint = self.shared.caller.pick_endpoint();
            let before = self.replica.epoch();
            let end = match self.shared.caller.connect(&endpoint).await {
                Ok(frames) => self.stream(frames).await,
                Err(error) => StreamEnd::Broken(error_chain(&error)),
            };
            match end {
                StreamEnd::Moved(leader) => {
                    let leader = leader.filter(|leader| *leader != endpoint);
                    tracing::debug!(%endpoint, ?leader, "the catalog stream was redirected");
                    self.shared.caller.set_leader(leader);
                }
                StreamEnd::Broken(reason) => {
                    tracing::warn!(%endpoint, %reason, "the catalog stream failed");
                    self.shared.note_watch_failure(format!("{endpoint}: {reason}"));
                    self.shared.caller.set_leader(None);
                }
            }
            if self.replica.epoch() != before {
                backoff.reset();
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }

    async fn stream(&mut self, mut frames: Frames) -> StreamEnd {
        let silence = Duration::from_millis(self.shared.caller.config.timing.silence_timeout_ms);
        self.replica.restart();
        let ask = Request::Watch { from: self.replica.epoch() };
        if let Err(error) = frames.send(&ask).await {
            return StreamEnd::Broken(error_chain(&error));
        }
        loop {
            let event = match tokio::time::timeout(silence, frames.receive::<WatchEvent>()).await {
                Err(_) => return StreamEnd::Broken("the node stopped responding".to_owned()),
                Ok(Err(error)) => return StreamEnd::Broken(error_chain(&error)),
                Ok(Ok(None)) => return StreamEnd::Broken("connection closed".to_owned()),
                Ok(Ok(Some(event))) => event,
            };
            let change = match &event {
                WatchEvent::Change { change, .. } => Some(change.clone()),
                _ => None,
            };
            match self.replica.step(event) {
                Ok(ReplicaUpdate::Advanced(catalog)) => match self.shared.gate.get() {
                    Some(gate) if !gate.admit(&catalog, change.as_deref()).await => {}
                    Some(_) | None => self.shared.publish(catalog),
                },
                Ok(ReplicaUpdate::Unchanged) => {}
                Ok(ReplicaUpdate::Moved(leader)) => return StreamEnd::Moved(leader),
                Err(gap) => {
                    self.replica.forget();
                    return StreamEnd::Broken(gap.to_string());
                }
            }
        }
    }
}
