//! The transport of a connection: a TCP or Unix socket, with optional TLS and compression.

use crate::{
    compressed::CompressedStream,
    socket::{Socket, SocketRef},
};
use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::{TcpStream, UnixStream},
};
use tokio_rustls::TlsStream;

/// A socket, optionally wrapped in TLS or compression.
#[derive(Debug)]
pub enum Stream {
    /// An unencrypted, uncompressed socket.
    Plain(Socket),
    /// A client-side or server-side TLS stream.
    Tls(Box<TlsStream<Socket>>),
    /// The compressed protocol over another stream.
    Compressed(Box<CompressedStream>),
}

impl From<TcpStream> for Stream {
    /// Disables Nagle's algorithm, since packets are already written in batches. Like a server, enables
    /// TCP keepalive, which ends the transaction of a client whose machine is gone.
    fn from(stream: TcpStream) -> Self {
        // The socket also works without these options.
        let _ = rustix::net::sockopt::set_socket_keepalive(&stream, true);
        let _ = stream.set_nodelay(true);
        Self::Plain(stream.into())
    }
}

impl From<UnixStream> for Stream {
    fn from(stream: UnixStream) -> Self {
        Self::Plain(stream.into())
    }
}

impl Stream {
    /// Sends COM_QUIT if that needs no TLS and does not block. Otherwise the server merely logs an
    /// aborted connection.
    pub fn try_quit(&self) {
        const QUIT: [u8; 5] = [1, 0, 0, 0, 1];
        let _ = match self.socket().kind() {
            _ if self.is_tls() => Ok(0),
            crate::socket::SocketRef::Tcp(stream) => stream.try_write(&QUIT),
            crate::socket::SocketRef::Unix(stream) => stream.try_write(&QUIT),
        };
    }

    /// Returns the underlying socket.
    pub fn socket(&self) -> &Socket {
        match self {
            Self::Plain(socket) => socket,
            Self::Tls(stream) => stream.get_ref().0,
            Self::Compressed(stream) => stream.inner().socket(),
        }
    }

    pub(crate) fn socket_mut(&mut self) -> &mut Socket {
        match self {
            Self::Plain(socket) => socket,
            Self::Tls(stream) => stream.get_mut().0,
            Self::Compressed(stream) => stream.inner_mut().socket_mut(),
        }
    }

    /// Whether the stream is encrypted.
    pub fn is_tls(&self) -> bool {
        match self {
            Self::Plain(_) => false,
            Self::Tls(_) => true,
            Self::Compressed(stream) => stream.inner().is_tls(),
        }
    }

    /// Whether a TLS or compression layer may buffer bytes in either direction.
    pub(crate) fn is_wrapped(&self) -> bool {
        !matches!(self, Self::Plain(_))
    }

    /// Polls for read readiness without a system call. TLS and compressed streams are always ready,
    /// because they may hold buffered bytes.
    pub(crate) fn poll_readable(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            Self::Plain(socket) => match socket.kind() {
                SocketRef::Tcp(stream) => stream.poll_read_ready(cx),
                SocketRef::Unix(stream) => stream.poll_read_ready(cx),
            },
            Self::Tls(_) | Self::Compressed(_) => Poll::Ready(Ok(())),
        }
    }

    /// Whether the transport is secure: TLS or a Unix socket.
    pub fn is_confidential(&self) -> bool {
        self.is_tls() || matches!(self.socket().kind(), SocketRef::Unix(_))
    }

    /// Returns the peer's host as MySQL shows it: an IP address, or `localhost` for a Unix socket.
    pub fn peer_host(&self) -> String {
        match self.socket().kind() {
            SocketRef::Unix(_) => "localhost".to_owned(),
            SocketRef::Tcp(stream) => match stream.peer_addr() {
                Ok(address) => address.ip().to_canonical().to_string(),
                Err(_) => "unknown".to_owned(),
            },
        }
    }

    /// Returns the peer's DER-encoded TLS certificate, if it authenticated with one.
    pub fn peer_certificate(&self) -> Option<&[u8]> {
        match self {
            Self::Plain(_) => None,
            Self::Tls(stream) => stream.get_ref().1.peer_certificates()?.first().map(AsRef::as_ref),
            Self::Compressed(stream) => stream.inner().peer_certificate(),
        }
    }

    /// Returns the TLS version and cipher suite, for status output; `None` without TLS.
    pub fn tls_details(&self) -> Option<(String, String)> {
        let stream = match self {
            Self::Plain(_) => return None,
            Self::Tls(stream) => stream,
            Self::Compressed(stream) => return stream.inner().tls_details(),
        };
        let (_, session) = stream.get_ref();
        let version = session.protocol_version().map(|version| match version {
            rustls::ProtocolVersion::TLSv1_2 => "TLSv1.2".to_owned(),
            rustls::ProtocolVersion::TLSv1_3 => "TLSv1.3".to_owned(),
            other => format!("{other:?}"),
        })?;
        let suite = session.negotiated_cipher_suite()?.suite();
        Some((version, suite.as_str().unwrap_or("unknown").to_owned()))
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(socket) => Pin::new(socket).poll_read(cx, buf),
            Self::Tls(stream) => Pin::new(&mut **stream).poll_read(cx, buf),
            Self::Compressed(stream) => Pin::new(&mut **stream).poll_read(cx, buf),
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(socket) => Pin::new(socket).poll_write(cx, buf),
            Self::Tls(stream) => Pin::new(&mut **stream).poll_write(cx, buf),
            Self::Compressed(stream) => Pin::new(&mut **stream).poll_write(cx, buf),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(socket) => Pin::new(socket).poll_write_vectored(cx, bufs),
            Self::Tls(stream) => Pin::new(&mut **stream).poll_write_vectored(cx, bufs),
            Self::Compressed(stream) => Pin::new(&mut **stream).poll_write_vectored(cx, bufs),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(socket) => Pin::new(socket).poll_flush(cx),
            Self::Tls(stream) => Pin::new(&mut **stream).poll_flush(cx),
            Self::Compressed(stream) => Pin::new(&mut **stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(socket) => Pin::new(socket).poll_shutdown(cx),
            Self::Tls(stream) => Pin::new(&mut **stream).poll_shutdown(cx),
            Self::Compressed(stream) => Pin::new(&mut **stream).poll_shutdown(cx),
        }
    }
}
