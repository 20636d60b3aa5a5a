//! Connections to the service's single port: TCP, optional TLS, a handshake, then frames.
//!
//! | protocol | client sends                             | node responds                     |
//! |----------|------------------------------------------|-----------------------------------|
//! | 1        | `SLMETA`, 1, channel                     | nothing                           |
//! | 2        | `SLMETA`, 2, channel, its newest version | its newest version, the cluster's |
//!
//! Versions are cluster versions, 4 bytes little-endian. A node that runs the first release closes
//! a protocol 2 connection; the client then reconnects with protocol 1.

use crate::frame::FrameStream;
use rustls_pki_types::ServerName;
use shardline_model::version::{ClusterVersion, NewerFormat};
use std::{io, time::Duration};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpStream,
};
use tokio_rustls::{TlsAcceptor, TlsConnector};

/// The first bytes of a connection, followed by the protocol and [`Channel`] numbers.
const MAGIC: [u8; 6] = *b"SLMETA";
const UNVERSIONED_PROTOCOL: u8 = 1;
const PROTOCOL: u8 = 2;

/// The kind of traffic on a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Channel {
    /// Client requests.
    Client,
    /// Raft messages between nodes, which the service defines.
    Raft,
}

/// A TCP or TLS byte stream.
pub trait Transport: AsyncRead + AsyncWrite + Send + Sync + Unpin + 'static {}
impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin + 'static> Transport for T {}

/// A framed TCP or TLS connection.
pub type Frames = FrameStream<Box<dyn Transport>>;

/// Why a connection could not be established.
#[derive(Debug, thiserror::Error)]
pub enum TransportError {
    /// The TCP connection or the TLS handshake failed.
    #[error("cannot connect to {endpoint}")]
    Connect {
        /// The target `HOST:PORT`.
        endpoint: String,
        /// The underlying error.
        #[source]
        source: std::io::Error,
    },
    /// Connecting timed out.
    #[error("cannot connect to {endpoint} within {limit_ms} ms")]
    Timeout {
        /// The target `HOST:PORT`.
        endpoint: String,
        /// The timeout, in milliseconds.
        limit_ms: u64,
    },
    /// The host part of an endpoint is neither a DNS name nor an IP address.
    #[error("invalid endpoint {endpoint}: TLS requires HOST:PORT with a DNS name or IP address")]
    Name {
        /// The invalid endpoint.
        endpoint: String,
    },
    /// The cluster or the peer is newer than this build.
    #[error(transparent)]
    Newer(#[from] NewerFormat),
    /// The TLS or protocol handshake of an incoming connection failed.
    #[error("cannot accept a connection from {peer}: {reason}")]
    Accept {
        /// The peer's address.
        peer: String,
        /// Why the handshake failed.
        reason: String,
    },
}

/// Connects to `endpoint` (`HOST:PORT`) and performs the handshake for `channel`.
pub async fn connect(
    endpoint: &str,
    tls: Option<&TlsConnector>,
    channel: Channel,
    limit: Duration,
) -> Result<Frames, TransportError> {
    match tokio::time::timeout(limit, connect_unbounded(endpoint, tls, channel)).await {
        Ok(connected) => connected,
        Err(_) => Err(TransportError::Timeout {
            endpoint: endpoint.to_owned(),
            limit_ms: limit.as_millis() as u64,
        }),
    }
}

async fn connect_unbounded(
    endpoint: &str,
    tls: Option<&TlsConnector>,
    channel: Channel,
) -> Result<Frames, TransportError> {
    let ours = ClusterVersion::CURRENT.0;
    let hello = [&MAGIC[..], &[PROTOCOL, channel.number()], &ours.to_le_bytes()].concat();
    let mut stream = open(endpoint, tls, &hello).await?;
    let answer =
        async { io::Result::Ok([stream.read_u32_le().await?, stream.read_u32_le().await?]) };
    let Ok([peer, cluster]) = answer.await else {
        let hello = [&MAGIC[..], &[UNVERSIONED_PROTOCOL, channel.number()]].concat();
        return Ok(FrameStream::new(open(endpoint, tls, &hello).await?, ClusterVersion::FIRST));
    };
    NewerFormat::check(format_args!("the metadata service at {endpoint}"), cluster, ours)?;
    Ok(FrameStream::new(stream, ClusterVersion(peer)))
}

/// Connects, and sends `hello`.
async fn open(
    endpoint: &str,
    tls: Option<&TlsConnector>,
    hello: &[u8],
) -> Result<Box<dyn Transport>, TransportError> {
    let failed = |source| TransportError::Connect { endpoint: endpoint.to_owned(), source };
    let tcp = TcpStream::connect(endpoint).await.map_err(failed)?;
    tcp.set_nodelay(true).map_err(failed)?;
    let mut stream: Box<dyn Transport> = match tls {
        None => Box::new(tcp),
        Some(connector) => {
            Box::new(connector.connect(server_name(endpoint)?, tcp).await.map_err(failed)?)
        }
    };
    stream.write_all(hello).await.map_err(failed)?;
    stream.flush().await.map_err(failed)?;
    Ok(stream)
}

/// Performs the server side of the handshake within `limit`. `cluster` is the cluster version,
/// which an outdated client reports to its user.
pub async fn accept(
    tcp: TcpStream,
    tls: Option<&TlsAcceptor>,
    cluster: ClusterVersion,
    limit: Duration,
) -> Result<(Channel, Frames), TransportError> {
    let peer = tcp.peer_addr().map_or_else(|_| "a closed peer".to_owned(), |it| it.to_string());
    let accepting = async {
        tcp.set_nodelay(true)?;
        let mut stream: Box<dyn Transport> = match tls {
            None => Box::new(tcp),
            Some(acceptor) => Box::new(acceptor.accept(tcp).await?),
        };
        let (channel, version) = answer_hello(&mut stream, cluster).await?;
        io::Result::Ok((channel, FrameStream::new(stream, version)))
    };
    let reason = match tokio::time::timeout(limit, accepting).await {
        Ok(Ok(accepted)) => return Ok(accepted),
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("the handshake did not complete within {} ms", limit.as_millis()),
    };
    Err(TransportError::Accept { peer, reason })
}

/// Reads a client's hello and answers it. Returns the channel and the client's newest version.
async fn answer_hello(
    stream: &mut Box<dyn Transport>,
    cluster: ClusterVersion,
) -> io::Result<(Channel, ClusterVersion)> {
    let mut hello = [0; MAGIC.len() + 2];
    stream.read_exact(&mut hello).await?;
    let foreign = || io::Error::other(format!("unrecognized handshake: {}", hello.escape_ascii()));
    let Some(&[protocol, channel]) = hello.strip_prefix(&MAGIC) else { return Err(foreign()) };
    NewerFormat::check("the peer's protocol", protocol.into(), PROTOCOL.into())
        .map_err(io::Error::other)?;
    let channel = Channel::of_number(channel).ok_or_else(foreign)?;
    if protocol < PROTOCOL {
        return Ok((channel, ClusterVersion::FIRST));
    }
    let version = ClusterVersion(stream.read_u32_le().await?);
    let answer = [ClusterVersion::CURRENT, cluster].map(|version| version.0.to_le_bytes());
    stream.write_all(answer.as_flattened()).await?;
    stream.flush().await?;
    Ok((channel, version))
}

fn server_name(endpoint: &str) -> Result<ServerName<'static>, TransportError> {
    let unverifiable = || TransportError::Name { endpoint: endpoint.to_owned() };
    let (host, _port) = endpoint.rsplit_once(':').ok_or_else(unverifiable)?;
    let host = host.trim_start_matches('[').trim_end_matches(']');
    ServerName::try_from(host.to_owned()).map_err(|_| unverifiable())
}

impl Channel {
    fn number(self) -> u8 {
        match self {
            Self::Client => 1,
            Self::Raft => 2,
        }
    }

    fn of_number(number: u8) -> Option<Self> {
        [Self::Client, Self::Raft].into_iter().find(|channel| channel.number() == number)
    }
}
