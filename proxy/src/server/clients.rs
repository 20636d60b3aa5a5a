//! The lifecycle of a client connection: registration, assignment to a thread, login and session.

use crate::{
    cluster::context::Shared,
    execute::client::Client,
    session::{AuthenticatedClient, Session},
};
use shardline_base::{Policy, Shutdown, Tasks};
use shardline_error::SqlError;
use shardline_model::import::ImportRoute;
use shardline_registry::{
    Registration,
    worker::{WorkerSlot, Workers},
};
use shardline_wire::{
    Connection, ErrPacket,
    capability::Capabilities,
    server::{self, AcceptError},
    stream::Stream,
};
use std::{io, sync::Arc, time::Duration};
use tokio::{runtime::Handle, task::JoinSet};

/// A client socket registered with the listener's event loop.
pub(super) enum AcceptedSocket {
    Tcp(tokio::net::TcpStream),
    Unix(tokio::net::UnixStream),
}

impl AcceptedSocket {
    /// Deregisters the socket from the listener's event loop.
    fn detach(self) -> io::Result<DetachedSocket> {
        match self {
            AcceptedSocket::Tcp(stream) => stream.into_std().map(DetachedSocket::Tcp),
            AcceptedSocket::Unix(stream) => stream.into_std().map(DetachedSocket::Unix),
        }
    }
}

/// A client socket being handed to its session's thread.
enum DetachedSocket {
    Tcp(std::net::TcpStream),
    Unix(std::os::unix::net::UnixStream),
}

impl DetachedSocket {
    /// Registers the socket with the current thread's event loop.
    fn attach(self) -> io::Result<Stream> {
        Ok(match self {
            DetachedSocket::Tcp(stream) => tokio::net::TcpStream::from_std(stream)?.into(),
            DetachedSocket::Unix(stream) => tokio::net::UnixStream::from_std(stream)?.into(),
        })
    }
}

/// Registers a new connection and spawns its task on a session thread.
pub(super) fn admit(
    shared: &Arc<Shared>,
    sessions: &Tasks,
    workers: &Workers,
    socket: AcceptedSocket,
    peer: String,
) {
    super::settings::refresh(shared);
    // The lease's proxy id makes the connection id unique in the cluster.
    let held = shared.lease.load_full().filter(|lease| lease.valid());
    let place = held
        .ok_or_else(SqlError::no_lease)
        .and_then(|lease| shared.registry.register(lease.proxy_id().0, peer));
    let socket = match socket.detach() {
        Ok(socket) => socket,
        Err(error) => {
            tracing::warn!(%error, "cannot hand a client socket to a session thread");
            return;
        }
    };
    let (worker_slot, runtime) = workers.assign_slot();
    match place {
        Ok(registration) => {
            let shutdown = sessions.shutdown().child();
            let name = format!("session {}", registration.id);
            let serve = serve(shared.clone(), socket, registration, worker_slot, shutdown);
            sessions.spawn_on(runtime, name, Policy::Isolated, serve);
        }
        Err(error) => {
            shared.metrics.error(&error);
            let told = turn_away(socket, error);
            sessions.spawn_on(runtime, "turn away a client", Policy::Isolated, told);
        }
    }
}

/// Sends an error instead of the initial handshake, and closes the connection.
async fn turn_away(socket: DetachedSocket, error: SqlError) {
    let Ok(stream) = socket.attach() else { return };
    let mut connection = Connection::new(stream, 0);
    let packet = packet_of(&error);
    connection.queue_with(|out| packet.encode(Capabilities::NONE, out));
    let told = tokio::time::timeout(Duration::from_secs(1), connection.shutdown());
    // The client may be gone already.
    let _ = told.await;
}

fn packet_of(error: &SqlError) -> ErrPacket {
    let message = bytes::Bytes::copy_from_slice(&error.message);
    ErrPacket { code: error.number, sql_state: error.state, message }
}

/// Serves one client from login to disconnect.
async fn serve(
    shared: Arc<Shared>,
    socket: DetachedSocket,
    registration: Registration,
    worker_slot: WorkerSlot,
    shutdown: Shutdown,
) {
    // Boxed separately, so that the session does not retain the login future's memory.
    let login = Box::pin(log_in(&shared, socket, registration, worker_slot, shutdown));
    let Some(mut session) = login.await else { return };
    shared.metrics.sessions.increment(1.0);
    if session.welcome().await.is_ok()
        && let Some(runtime) = session.run().await
    {
        Box::pin(serve_elsewhere(session, runtime)).await;
    }
    shared.metrics.sessions.decrement(1.0);
}

/// Continues a session on other threads. Cancelling the caller cancels the session.
async fn serve_elsewhere(session: Box<Session>, runtime: Handle) {
    const ATTEMPTS_MAX: u32 = 20;
    let (mut next, mut task) = (Some((session, runtime)), JoinSet::new());
    while let Some((mut session, runtime)) = next {
        metrics::counter!("shardline_proxy_session_moves_total").increment(1);
        tracing::debug!(
            session = session.exec.registration.id,
            "moving a session to another thread"
        );
        let resume = async move {
            // A socket that cannot move still works, but wakes two threads.
            for _ in 0..ATTEMPTS_MAX {
                if session.exec.client.connection().socket_mut().move_to_this_thread().is_ok() {
                    break;
                }
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            session.run().await.map(|runtime| (session, runtime))
        };
        task.spawn_on(resume, &runtime);
        next = match task.join_next().await {
            Some(Err(error)) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            joined => joined.and_then(Result::ok).flatten(),
        };
    }
}

/// Authenticates a client and returns its session; `None` if the login fails.
async fn log_in(
    shared: &Arc<Shared>,
    socket: DetachedSocket,
    registration: Registration,
    worker_slot: WorkerSlot,
    shutdown: Shutdown,
) -> Option<Box<Session>> {
    let id = registration.id;
    let stream = match socket.attach() {
        Ok(stream) => stream,
        Err(error) => {
            tracing::warn!(session = id, %error, "cannot register a client socket");
            return None;
        }
    };
    let (users, settings) = (shared.users(None), shared.settings());
    // MySQL does not send MariaDB's extended column definitions, and results are relayed as they are.
    let is_mysql = |(route, _): (ImportRoute, _)| route.passes_through && !route.source.is_mariadb;
    let plain = shared.meta.catalog().import_routes().any(is_mysql).then(|| {
        let capabilities = settings.wire.capabilities.difference(Capabilities::EXTENDED_METADATA);
        Box::new(server::ServerConfig { capabilities, ..settings.wire.clone() })
    });
    let login = server::accept(stream, id, plain.as_deref().unwrap_or(&settings.wire), &users);
    let accepted = shutdown.or(login).await?;
    let attempt = shared.authenticated(id, users, accepted.as_ref().err());
    let mut accepted = accepted.inspect_err(|error| log_refused(id, error)).ok()?;
    if let Some(client) = accepted.forwarded {
        registration.set_host(client.to_string());
    }
    if accepted.login.user == crate::cluster::peers::PEER_USER {
        // A restore sends whole rows, which may have outgrown the clients' limit.
        accepted.connection.set_max_allowed_packet(1 << 30);
    } else {
        shutdown.or(shared.distributed.server_defaults.first_read()).await?;
    }
    let capabilities = accepted.login.capabilities;
    let client = Client::new(accepted.connection, capabilities);
    let admitted = AuthenticatedClient {
        client,
        registration,
        worker_slot,
        login: accepted.login,
        attempt,
        scramble: accepted.scramble,
    };
    shared.metrics.connections.increment(1);
    // The account may have arrived during the login, together with new settings.
    super::settings::refresh(shared);
    match Session::new(shared.clone(), admitted) {
        Ok(session) => Some(Box::new(session)),
        Err(refused) => {
            let (mut client, error) = *refused;
            shared.metrics.error(&error);
            client.queue_error(&error);
            let told = tokio::time::timeout(Duration::from_secs(1), client.connection().shutdown());
            // The client may be gone already.
            let _ = told.await;
            None
        }
    }
}

fn log_refused(id: u32, error: &AcceptError) {
    match error {
        AcceptError::Refused(error) => tracing::info!(session = id, %error, "login refused"),
        error => tracing::debug!(session = id, %error, "login failed"),
    }
}
