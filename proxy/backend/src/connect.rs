//! Opens a connection to a shard's server, over its Unix socket if that exists and otherwise over
//! TCP, and puts it in the initial session state.

use crate::{
    BackendError, ConnClass,
    config::BackendAccount,
    connection::{BackendConnection, HandshakeResult},
    pool::address_text,
    pool_set::PoolConfig,
};
use shardline_base::chain;
use shardline_model::{
    catalog::ServerAddress,
    id::ShardId,
    session_defaults::{baseline_assignments, is_proxy},
};
use shardline_wire::{
    Capabilities,
    client::{self, Address, Backend, ClientTls, ConnectError, ConnectOptions},
    handshake::ClientError,
};
use std::{
    io,
    net::IpAddr,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

/// Establishes `Names::utf8mb4` even if the server is configured to override the character set of
/// the handshake.
const FIRST_STATEMENT: &str = "SET NAMES utf8mb4 COLLATE utf8mb4_general_ci";

/// Delay between connection attempts while the server's listen backlog is full.
const QUEUE_FULL_WAIT: Duration = Duration::from_millis(5);

/// Connects, logs in and sets the initial session state.
pub async fn connect(
    shard: ShardId,
    name: &Arc<str>,
    address: &ServerAddress,
    config: &PoolConfig,
    class: ConnClass,
    account: &BackendAccount,
) -> Result<BackendConnection, BackendError> {
    let options = options(address, config, class, account);
    let backend = connect_with_retry(&options).await.map_err(|error| BackendError::Connect {
        name: name.clone(),
        address: address_text(address).into(),
        reason: chain(&error),
        at_login: matches!(error, ConnectError::Login(_)),
        server: match error {
            ConnectError::Login(ClientError::Refused(packet)) => Some(packet),
            _ => None,
        },
    })?;
    // The client would misparse this server's column definitions.
    if class.extended_metadata && !backend.capabilities.contains(Capabilities::EXTENDED_METADATA) {
        return Err(BackendError::Connect {
            name: name.clone(),
            address: address_text(address).into(),
            reason:
                "the proxy identifies itself as MariaDB, but this server is not MariaDB 10.6 or \
                 later"
                    .into(),
            at_login: true,
            server: None,
        });
    }
    let opened = HandshakeResult {
        connection: backend.connection,
        capabilities: backend.capabilities,
        thread_id: backend.connection_id,
        server_version: backend.server_version,
        status: backend.status,
    };
    let mut connection =
        BackendConnection::new(shard, name.clone(), class, opened, config.statements_max);
    let mut settings = FIRST_STATEMENT.to_owned();
    if !is_proxy(connection.server_version()) {
        settings += &format!(", {}", baseline_assignments());
    }
    connection.query_ok(settings.as_bytes()).await?;
    Ok(connection)
}

/// Connects, retrying on a full backlog: there a Unix socket fails at once, whereas TCP waits.
async fn connect_with_retry(options: &ConnectOptions) -> Result<Backend, ConnectError> {
    let started = Instant::now();
    loop {
        match client::connect(options).await {
            Err(ConnectError::Socket { source, .. })
                if source.kind() == io::ErrorKind::WouldBlock
                    && started.elapsed() < options.connect_timeout =>
            {
                tokio::time::sleep(QUEUE_FULL_WAIT).await;
            }
            done => return done,
        }
    }
}

fn options(
    address: &ServerAddress,
    config: &PoolConfig,
    class: ConnClass,
    account: &BackendAccount,
) -> ConnectOptions {
    let socket = address.socket.as_deref().map(Path::new).filter(|socket| socket.exists());
    let place = match socket {
        Some(socket) => Address::Unix(socket.to_owned()),
        None => Address::Tcp(address.host.clone(), address.port),
    };
    let mut options = ConnectOptions::new(place, account.user.clone());
    options.password.clone_from(&account.password);
    options.capabilities = capabilities(class);
    options.connect_timeout = config.connect_timeout;
    options.max_allowed_packet = config.packet_bytes_max;
    // A loopback connection has no man in the middle.
    options.ask_public_key = address.host == "localhost"
        || address.host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
    if socket.is_none() {
        options.tls = config
            .tls
            .as_ref()
            .map(|tls| ClientTls { config: tls.clone(), server_name: address.host.clone() });
    }
    options
}

/// Returns the capabilities to request. MULTI_STATEMENTS is left out, so that the server rejects a
/// second statement that the router's own splitting missed.
fn capabilities(class: ConnClass) -> Capabilities {
    let mut wanted = Capabilities::CLIENT
        .difference(Capabilities::MULTI_STATEMENTS)
        .difference(Capabilities::DEPRECATE_EOF)
        .difference(Capabilities::SESSION_TRACK)
        // Only LOAD DATA answers a file request, and only with data that a client sent.
        .union(Capabilities::LOCAL_FILES);
    if class.deprecate_eof {
        wanted = wanted.union(Capabilities::DEPRECATE_EOF);
    }
    if class.session_track {
        wanted = wanted.union(Capabilities::SESSION_TRACK);
    }
    if class.extended_metadata {
        wanted = wanted.union(Capabilities::EXTENDED_METADATA);
    }
    if class.found_rows {
        wanted = wanted.union(Capabilities::FOUND_ROWS);
    }
    wanted
}
