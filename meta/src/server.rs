//! The node's single listener: accepts client and Raft connections and serves each until it closes.

use crate::{network, raft_messages::RaftRequest, service::Context};
use shardline_base::{Policy, Shutdown, Tasks};
use shardline_meta_client::{
    codec::Message,
    frame::FrameError,
    rpc::{Request, Response},
    transport::{self, Channel, Frames},
};
use std::{sync::Arc, time::Duration};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::{OwnedSemaphorePermit, Semaphore},
};
use tokio_rustls::TlsAcceptor;

/// Maximum number of open connections; further ones wait in the listen backlog.
const CONNECTIONS_MAX: usize = 4_096;
/// Timeout for the TLS and protocol handshakes.
const ACCEPT_LIMIT: Duration = Duration::from_secs(5);
/// Connections idle for this long are closed; clients reconnect as needed.
const IDLE_LIMIT: Duration = Duration::from_secs(300);
/// Timeout for writing one response.
const WRITE_LIMIT: Duration = Duration::from_secs(10);
/// Delay after a failed accept (e.g. out of file descriptors), to avoid a busy loop.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// Delay before a node of another generation is disconnected, since it retries at once.
const REFUSAL_PAUSE: Duration = Duration::from_millis(50);

pub(crate) struct Server {
    pub(crate) listener: TcpListener,
    pub(crate) tls: Option<TlsAcceptor>,
    pub(crate) context: Arc<Context>,
}

impl Server {
    pub(crate) async fn run(self, shutdown: Shutdown) {
        let connections = Tasks::new("meta connections", &shutdown);
        shutdown.or(self.accept(&connections)).await;
        // In-flight responses are lost with their connections; clients retry.
        drop(connections);
    }

    async fn accept(&self, connections: &Tasks) {
        let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        loop {
            // The semaphore is never closed.
            let Ok(permit) = permits.clone().acquire_owned().await else { return };
            match self.listener.accept().await {
                Ok((tcp, peer)) => {
                    let serving = serve(tcp, self.tls.clone(), self.context.clone(), permit);
                    connections.spawn(peer.to_string(), Policy::Isolated, serving);
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }
}

async fn serve(
    tcp: TcpStream,
    tls: Option<TlsAcceptor>,
    context: Arc<Context>,
    _permit: OwnedSemaphorePermit,
) {
    let accepting = transport::accept(tcp, tls.as_ref(), context.cluster_version(), ACCEPT_LIMIT);
    let (channel, frames) = match accepting.await {
        Ok(accepted) => accepted,
        Err(error) => {
            tracing::debug!(%error, "connection rejected");
            return;
        }
    };
    let served = match channel {
        Channel::Client => serve_client(frames, &context).await,
        Channel::Raft => serve_node(frames, &context).await,
    };
    if let Err(error) = served {
        tracing::debug!(%error, "connection closed after an error");
    }
}

async fn serve_client(mut frames: Frames, context: &Context) -> Result<(), FrameError> {
    while let Ok(received) = tokio::time::timeout(IDLE_LIMIT, frames.receive::<Request>()).await {
        if let Some(reason) = outdated_peer(&frames, context) {
            // Every release displays the text of this response and then retries.
            return write(&mut frames, &Response::Unavailable { reason }).await;
        }
        let response = match received {
            Ok(None) => return Ok(()),
            Ok(Some(Request::Watch { from })) => return context.stream(frames, from).await,
            Ok(Some(request)) => context.answer(request, frames.peer_version()).await,
            Err(error @ FrameError::Body(_)) => Response::Refused { reason: error.to_string() },
            Err(error) => return Err(error),
        };
        write(&mut frames, &response).await?;
    }
    Ok(())
}

async fn serve_node(mut frames: Frames, context: &Context) -> Result<(), FrameError> {
    while let Ok(received) = tokio::time::timeout(IDLE_LIMIT, frames.receive()).await {
        let Some(question) = received? else { return Ok(()) };
        if outdated_peer(&frames, context).is_some() {
            return Ok(());
        }
        if matches!(question, RaftRequest::Vote(_)) && context.memory.is_lost() {
            return Ok(());
        }
        // A response would give a replaced node the term with which it could overwrite this one.
        if context.generation().is_some_and(|own| own != question.generation()) {
            tokio::time::sleep(REFUSAL_PAUSE).await;
            return Ok(());
        }
        if question.has_commands() {
            context.timeline.note_leader();
        }
        let answer = network::answer(&context.raft, &context.snapshot_receiver, question).await;
        write(&mut frames, &answer).await?;
    }
    Ok(())
}

/// Returns and logs why a peer is refused, if its build is older than the cluster version.
fn outdated_peer(frames: &Frames, context: &Context) -> Option<String> {
    let (supported, cluster) = (frames.peer_version(), context.cluster_version());
    (supported < cluster).then(|| {
        tracing::warn!(%supported, %cluster, "refused a process that is older than the cluster version");
        format!(
            "the cluster is at version {cluster}, but this process supports only version \
             {supported}; upgrade it"
        )
    })
}

async fn write<T: Message>(frames: &mut Frames, message: &T) -> Result<(), FrameError> {
    let written = tokio::time::timeout(WRITE_LIMIT, frames.send(message)).await;
    written.unwrap_or(Err(FrameError::Cut))
}
