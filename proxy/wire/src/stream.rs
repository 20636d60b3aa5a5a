//! The byte streams that connections run over: TCP or Unix sockets, plain or in TLS.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use crate::compressed::Compressed;
use crate::socket::{Kind, Socket};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::TlsStream;

/// A socket, or TLS over one.
#[derive(Debug)]
pub enum Stream {
    /// Without TLS.
    Plain(Socket),
    /// With TLS, on either side.
    Tls(Box<TlsStream<Socket>>),
    /// In compressed frames.
    Compressed(Box<Compressed>),
}

impl From<TcpStream> for Stream {
    /// Turns Nagle's algorithm off: packets are written in batches already.
    fn from(stream: TcpStream) -> Self {
        // A socket that refuses the option is slower, and otherwise in order.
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
    /// The socket below.
    pub fn socket(&self) -> &Socket {
        match self {
            Self::Plain(socket) => socket,
            Self::Tls(stream) => stream.get_ref().0,
            Self::Compressed(stream) => stream.inner().socket(),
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

    /// Whether it may keep bytes to itself, read or written.
    pub(crate) fn is_wrapped(&self) -> bool {
        !matches!(self, Self::Plain(_))
    }

    /// Whether a read may find something: asks no system call. TLS may have bytes that it
    /// has read already, so that it is always asked itself.
    pub(crate) fn poll_readable(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            Self::Plain(socket) => match socket.kind() {
                Kind::Tcp(stream) => stream.poll_read_ready(cx),
                Kind::Unix(stream) => stream.poll_read_ready(cx),
            },
            Self::Tls(_) | Self::Compressed(_) => Poll::Ready(Ok(())),
        }
    }

    /// Whether nobody else can read what is sent: TLS, or a socket that does not leave the machine.
    pub fn is_confidential(&self) -> bool {
        self.is_tls() || matches!(self.socket().kind(), Kind::Unix(_))
    }

    /// The peer as users of MySQL know it: an address, or `localhost` for a Unix socket.
    pub fn peer_host(&self) -> String {
        match self.socket().kind() {
            Kind::Unix(_) => "localhost".to_owned(),
            Kind::Tcp(stream) => match stream.peer_addr() {
                Ok(address) => address.ip().to_canonical().to_string(),
                Err(_) => "unknown".to_owned(),
            },
        }
    }

    /// The certificate that the peer has proved to be its own, as DER.
    pub fn peer_certificate(&self) -> Option<&[u8]> {
        match self {
            Self::Plain(_) => None,
            Self::Tls(stream) => stream.get_ref().1.peer_certificates()?.first().map(AsRef::as_ref),
            Self::Compressed(stream) => stream.inner().peer_certificate(),
        }
    }

    /// TLS protocol version and cipher suite, for status displays.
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
