//! Accepts a client: runs the server side of the handshake, with a timeout and error packets.

use crate::{
    auth::{
        LazyRsaKey, Plugin, RsaError, RsaKey, Scramble, Sha2Cache, Verifiers,
        scramble::{self, RandomError},
    },
    capability::Capabilities,
    compressed::{CompressedStream, CompressionAlgorithm},
    connection::{Connection, ConnectionError},
    handshake::{
        self, ChangeUser, Login, ServerHandshake, ServerStep, server_side::HandshakeSettings,
    },
    packet::FrameError,
    proxy_protocol::{self, Network, ProxyHeader},
    reader::DecodeError,
    response::ErrPacket,
    stream::Stream,
};
use bytes::Bytes;
use std::{net::SocketAddr, sync::Arc, time::Duration};
use thiserror::Error;
use tokio::time::timeout;
use tokio_rustls::{TlsAcceptor, TlsStream};

/// Looks up accounts for authentication.
pub trait Authenticator: Sync {
    /// Returns the verifiers of `user` connecting from `host`, or `None` if there is no such
    /// account. Must not block.
    ///
    /// # Errors
    /// The login is rejected whatever the password.
    fn look_up(&self, user: &str, host: &str) -> Result<Option<Verifiers>, ErrPacket>;
}

/// Handshake and authentication settings, shared by all connections of a listener.
#[derive(Clone, Debug)]
pub struct ServerConfig {
    /// The version, as `SELECT VERSION()` shows it. The initial handshake prefixes a MariaDB 10
    /// version with `5.5.5-`, as MariaDB 10 does.
    pub server_version: String,
    /// The capabilities to offer. SSL is offered exactly when `tls` is set.
    pub capabilities: Capabilities,
    /// The collation id sent in the initial handshake.
    pub charset: u8,
    /// The plugin named in the initial handshake; clients may use the other one too. Defaults to
    /// MariaDB's `mysql_native_password`, which needs neither TLS nor a public key.
    pub default_plugin: Plugin,
    /// The TLS configuration; `None` disables TLS.
    pub tls: Option<Arc<rustls::ServerConfig>>,
    /// Whether clients on TCP must use TLS.
    pub tls_required: bool,
    /// The RSA key pair for password exchange over unencrypted connections.
    pub rsa: Arc<LazyRsaKey>,
    /// The fast authentication cache of `caching_sha2_password`.
    pub cache: Arc<Sha2Cache>,
    /// The verifiers that unknown users are checked against.
    pub decoy: Verifiers,
    /// Networks of the load balancers that may send PROXY protocol headers.
    pub forwarders: Vec<Network>,
    /// Timeout for the whole connection phase.
    pub login_timeout: Duration,
    /// Maximum size of a received payload after authentication, in bytes.
    pub max_allowed_packet: usize,
}

/// Why a server configuration cannot be created.
#[derive(Clone, Copy, Debug, Error)]
pub enum ServerConfigError {
    /// The random number generator failed.
    #[error("cannot generate the decoy password for unknown users")]
    Random(#[from] RandomError),
}

impl ServerConfig {
    /// Creates a configuration without TLS.
    pub fn new(server_version: impl Into<String>) -> Result<Self, ServerConfigError> {
        Ok(Self {
            server_version: server_version.into(),
            capabilities: Capabilities::SERVER,
            charset: crate::column::UTF8MB4_GENERAL_CI as u8,
            default_plugin: Plugin::Native,
            tls: None,
            tls_required: false,
            rsa: Arc::new(LazyRsaKey::new(RsaKey::generate)),
            cache: Arc::new(Sha2Cache::new()),
            decoy: Verifiers::decoy()?,
            forwarders: Vec::new(),
            login_timeout: Duration::from_secs(10),
            max_allowed_packet: 64 << 20,
        })
    }

    fn terms(&self, stream: &Stream, scramble: Scramble) -> Result<HandshakeSettings, RandomError> {
        let offered = match self.tls {
            Some(_) => self.capabilities.union(Capabilities::SSL),
            None => self.capabilities.difference(Capabilities::SSL),
        };
        Ok(HandshakeSettings {
            offered,
            default_plugin: self.default_plugin,
            confidential: stream.is_confidential(),
            tls_required: self.tls_required,
            host: stream.peer_host(),
            scramble,
            fresh_scramble: Scramble::random()?,
            nonce: scramble::printable()?,
            decoy: self.decoy.clone(),
        })
    }
}

/// A cheap zstd level that achieves most of the possible compression.
const ZSTD_LEVEL: u8 = 3;

/// An authenticated client that awaits the final reply. The caller sends an OK packet, or sends an
/// ERR packet (unknown database, too many connections) and closes the connection.
#[derive(Debug)]
pub struct AcceptedClient {
    /// The connection, ready for the OK packet.
    pub connection: Connection,
    /// The client's login details and the negotiated capabilities.
    pub login: Login,
    /// The client's address, `localhost` for a Unix socket.
    pub host: String,
    /// The client's address and port from the PROXY protocol header, if there was one.
    pub forwarded: Option<SocketAddr>,
    /// The challenge of the initial handshake, which COM_CHANGE_USER reuses.
    pub scramble: Scramble,
}

/// Why a client was not accepted. The client has been sent an error where possible.
#[derive(Debug, Error)]
pub enum AcceptError {
    /// The login timeout expired.
    #[error("login timed out")]
    TimedOut,
    /// The connection was lost during the handshake.
    #[error("connection lost during the handshake")]
    Connection(#[from] ConnectionError),
    /// The TLS handshake failed.
    #[error("TLS handshake failed")]
    Tls(#[source] std::io::Error),
    /// The client was rejected, for example for a wrong password or a malformed packet.
    #[error("login rejected: {0}")]
    Refused(ErrPacket),
    /// The COM_CHANGE_USER packet is malformed.
    #[error("malformed command packet")]
    Malformed(#[from] DecodeError),
    /// The random number generator failed.
    #[error("the system random number generator failed")]
    Random(#[from] RandomError),
    /// RSA key generation failed.
    #[error("cannot generate the RSA key pair for password exchange")]
    Rsa(#[from] RsaError),
    /// The password check task ended without a result.
    #[error("the password check was cancelled")]
    CheckCancelled,
}

/// Authenticates a new client. `connection_id` is the id that the client displays and uses in KILL.
pub async fn accept(
    stream: impl Into<Stream>,
    connection_id: u32,
    config: &ServerConfig,
    authenticator: &impl Authenticator,
) -> Result<AcceptedClient, AcceptError> {
    let stream = stream.into();
    let scramble = Scramble::random()?;
    let mut host = stream.peer_host();
    let forwards =
        host.parse().is_ok_and(|peer| config.forwarders.iter().any(|network| network.has(peer)));
    let mut forwarded = None;
    let mut handshake = ServerHandshake::new(config.terms(&stream, scramble)?);
    let mut connection = Some(Connection::new(stream, handshake::PAYLOAD_MAX));
    let greeting = handshake.greeting(&config.server_version, connection_id, config.charset);
    let run = async {
        let first = connection.as_mut().ok_or(ConnectionError::Closed)?;
        first.queue_with(|out| greeting.encode(out));
        first.flush().await?;
        if forwards {
            forwarded = read_forwarded_address(first).await?;
        }
        if let Some(client) = forwarded {
            host = client.ip().to_canonical().to_string();
            handshake.set_host(&host);
        }
        let payload = read(first).await?;
        let step = handshake.receive(&payload);
        drive(&mut handshake, &mut connection, step, config, authenticator).await
    };
    let outcome = timeout(config.login_timeout, run).await.unwrap_or(Err(AcceptError::TimedOut));
    let limit = config.max_allowed_packet;
    let mut accepted = finish(outcome, connection, handshake, host, scramble, limit)?;
    accepted.forwarded = forwarded;
    accepted.connection = enable_compression(accepted.connection, accepted.login.capabilities);
    Ok(accepted)
}

/// Enables compression, if negotiated, for everything after the OK packet.
fn enable_compression(connection: Connection, agreed: Capabilities) -> Connection {
    let method = if agreed.contains(Capabilities::COMPRESS) {
        CompressionAlgorithm::Zlib
    } else if agreed.contains(Capabilities::ZSTD_COMPRESSION) {
        CompressionAlgorithm::Zstd(ZSTD_LEVEL)
    } else {
        return connection;
    };
    connection.wrap_stream(|stream| {
        Stream::Compressed(Box::new(CompressedStream::after_flush(stream, method)))
    })
}

/// Reads the client's address from a PROXY header; `None` if no client is being forwarded.
async fn read_forwarded_address(
    connection: &mut Connection,
) -> Result<Option<SocketAddr>, AcceptError> {
    match proxy_protocol::read(connection).await? {
        ProxyHeader::Local => Ok(None),
        ProxyHeader::Client(client) => Ok(Some(client)),
        ProxyHeader::Malformed => {
            let error =
                ErrPacket::new(1043, b"08S01", "Bad handshake: malformed PROXY protocol header");
            Err(refuse(connection, error).await)
        }
    }
}

fn finish(
    outcome: Result<(), AcceptError>,
    connection: Option<Connection>,
    handshake: ServerHandshake,
    host: String,
    scramble: Scramble,
    max_allowed_packet: usize,
) -> Result<AcceptedClient, AcceptError> {
    outcome?;
    let mut connection = connection.ok_or(ConnectionError::Closed)?;
    connection.set_max_allowed_packet(max_allowed_packet);
    let login = handshake.login().clone();
    Ok(AcceptedClient { connection, login, host, forwarded: None, scramble })
}

/// Reauthenticates a connection for COM_CHANGE_USER. `rest` is the payload after the command byte.
/// On success the caller resets the session and sends OK; otherwise it closes the connection.
pub async fn change_user(
    connection: Connection,
    rest: &[u8],
    capabilities: Capabilities,
    scramble: Scramble,
    config: &ServerConfig,
    authenticator: &impl Authenticator,
) -> Result<AcceptedClient, AcceptError> {
    let change = ChangeUser::decode(rest, capabilities)?;
    let host = connection.stream().peer_host();
    let max_allowed_packet = connection.max_allowed_packet();
    let terms = config.terms(connection.stream(), scramble)?;
    let mut handshake = ServerHandshake::change_user(terms, change, capabilities);
    let mut connection = Some(connection);
    let run = drive(&mut handshake, &mut connection, ServerStep::LookUp, config, authenticator);
    let outcome = timeout(config.login_timeout, run).await.unwrap_or(Err(AcceptError::TimedOut));
    finish(outcome, connection, handshake, host, scramble, max_allowed_packet)
}

async fn drive(
    handshake: &mut ServerHandshake,
    slot: &mut Option<Connection>,
    mut step: ServerStep,
    config: &ServerConfig,
    authenticator: &impl Authenticator,
) -> Result<(), AcceptError> {
    loop {
        if matches!(step, ServerStep::StartTls) {
            let connection = slot.take().ok_or(ConnectionError::Closed)?;
            *slot = Some(start_tls(connection, config).await?);
        }
        let connection = slot.as_mut().ok_or(ConnectionError::Closed)?;
        step = match step {
            ServerStep::StartTls => handshake.receive(&read(connection).await?),
            ServerStep::LookUp => {
                let user = &handshake.login().user;
                let verifiers = match authenticator.look_up(user, handshake.host()) {
                    Ok(verifiers) => verifiers,
                    Err(error) => return Err(refuse(connection, error).await),
                };
                let cached = match &verifiers {
                    Some(Verifiers::Password { sha2: Some(sha2), .. }) => {
                        config.cache.get(user, sha2)
                    }
                    Some(_) | None => None,
                };
                handshake.account(verifiers, cached)
            }
            ServerStep::Send(payload) => {
                connection.queue_packet(&payload);
                connection.flush().await?;
                handshake.receive(&read(connection).await?)
            }
            ServerStep::LoadKey => {
                let rsa = Arc::clone(&config.rsa);
                let load =
                    move || (**rsa).as_ref().map(ServerHandshake::public_key).map_err(|it| *it);
                tokio::task::spawn_blocking(load)
                    .await
                    .map_err(|_| AcceptError::CheckCancelled)??
            }
            ServerStep::Check(check) => {
                let rsa = Arc::clone(&config.rsa);
                let run = move || (check.run(&rsa), check);
                let (proof, check) = tokio::task::spawn_blocking(run)
                    .await
                    .map_err(|_| AcceptError::CheckCancelled)?;
                if let Some(proof) = proof {
                    config.cache.insert(&handshake.login().user, check.verifier(), proof);
                }
                handshake.checked(proof.is_some())
            }
            ServerStep::Accept(before) => {
                if let Some(payload) = before {
                    connection.queue_packet(&payload);
                }
                return Ok(());
            }
            ServerStep::Reject(error) => return Err(refuse(connection, error).await),
        };
    }
}

async fn read(connection: &mut Connection) -> Result<Bytes, AcceptError> {
    match connection.read_packet_exactly().await {
        Ok(payload) => Ok(payload),
        Err(ConnectionError::Frame(error)) => Err(refuse(connection, frame_error(&error)).await),
        Err(error) => Err(error.into()),
    }
}

/// Converts a framing error to the corresponding MySQL error.
pub fn frame_error(error: &FrameError) -> ErrPacket {
    match error {
        FrameError::OutOfOrder { .. } => ErrPacket::new(1156, b"08S01", "Got packets out of order"),
        FrameError::TooLarge { .. } => {
            let message = "Got a packet bigger than 'max_allowed_packet' bytes";
            ErrPacket::new(1153, b"08S01", message)
        }
    }
}

/// Sends `error` to the client on a best-effort basis, and shuts the connection down.
async fn refuse(connection: &mut Connection, error: ErrPacket) -> AcceptError {
    connection.queue_with(|out| error.encode(Capabilities::PROTOCOL_41, out));
    match connection.shutdown().await {
        Ok(()) | Err(_) => AcceptError::Refused(error),
    }
}

async fn start_tls(
    connection: Connection,
    config: &ServerConfig,
) -> Result<Connection, AcceptError> {
    let sequence = connection.sequence();
    let (Some(tls), Stream::Plain(socket)) = (&config.tls, connection.into_stream()) else {
        return Err(AcceptError::Refused(ErrPacket::new(1043, b"08S01", "Bad handshake")));
    };
    let acceptor = TlsAcceptor::from(Arc::clone(tls));
    let stream = acceptor.accept(socket).await.map_err(AcceptError::Tls)?;
    let stream = Stream::Tls(Box::new(TlsStream::Server(stream)));
    Ok(Connection::over(stream, sequence, handshake::PAYLOAD_MAX))
}
