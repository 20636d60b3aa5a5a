//! A TCP or Unix socket whose small writes can be batched in the thread's [`outbox`]. To callers
//! the outbox acts like a kernel buffer: bytes are sent in order without a flush, even after the
//! socket is dropped, and a failure surfaces at the next read or write.

use crate::outbox;
use parking_lot::Mutex;
use rustix::net::{Shutdown, shutdown};
use std::{
    io::{self, ErrorKind, IoSlice},
    os::fd::AsFd,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::{TcpStream, UnixStream, tcp, unix},
};

/// Maximum number of pending bytes per socket. Larger writes are sent directly, without a copy.
const WAITING_MAX: usize = 2 * 1024;

/// A connected socket.
#[derive(Debug)]
pub struct Socket {
    inlet: ReadHalf,
    outlet: Arc<SocketWriter>,
}

/// A reference to the underlying Tokio socket.
#[derive(Clone, Copy, Debug)]
pub enum SocketRef<'a> {
    /// A TCP socket.
    Tcp(&'a TcpStream),
    /// A Unix socket.
    Unix(&'a UnixStream),
}

#[derive(Debug)]
enum ReadHalf {
    Tcp(tcp::OwnedReadHalf),
    Unix(unix::OwnedReadHalf),
}

#[derive(Debug)]
enum WriteHalf {
    Tcp(tcp::OwnedWriteHalf),
    Unix(unix::OwnedWriteHalf),
}

/// The write half, which the outbox keeps open while bytes are pending.
#[derive(Debug)]
pub(crate) struct SocketWriter {
    half: WriteHalf,
    waiting: Mutex<PendingWrites>,
}

#[derive(Debug, Default)]
struct PendingWrites {
    bytes: Vec<u8>,
    /// Whether the socket is scheduled in the outbox.
    posted: bool,
    /// The error that lost pending bytes. No further bytes may be sent after it.
    failed: Option<ErrorKind>,
}

impl From<TcpStream> for Socket {
    fn from(stream: TcpStream) -> Self {
        let (inlet, half) = stream.into_split();
        Self::new(ReadHalf::Tcp(inlet), WriteHalf::Tcp(half))
    }
}

impl From<UnixStream> for Socket {
    fn from(stream: UnixStream) -> Self {
        let (inlet, half) = stream.into_split();
        Self::new(ReadHalf::Unix(inlet), WriteHalf::Unix(half))
    }
}

impl Socket {
    fn new(inlet: ReadHalf, half: WriteHalf) -> Self {
        Self { inlet, outlet: Arc::new(SocketWriter { half, waiting: Mutex::default() }) }
    }

    /// Returns the underlying socket. Writing to it directly overtakes any pending bytes.
    #[inline]
    pub fn kind(&self) -> SocketRef<'_> {
        match &self.inlet {
            ReadHalf::Tcp(half) => SocketRef::Tcp(half.as_ref()),
            ReadHalf::Unix(half) => SocketRef::Unix(half.as_ref()),
        }
    }

    /// Registers the socket with the current thread's event loop instead of its earlier one.
    ///
    /// # Errors
    /// `WouldBlock` while the earlier thread has bytes to send, or the system's error. The socket
    /// is then unchanged.
    pub fn move_to_this_thread(&mut self) -> io::Result<()> {
        if Arc::get_mut(&mut self.outlet).is_none_or(|it| !it.waiting.get_mut().bytes.is_empty()) {
            return Err(ErrorKind::WouldBlock.into());
        }
        let moved = match self.kind() {
            SocketRef::Tcp(it) => {
                TcpStream::from_std(it.as_fd().try_clone_to_owned()?.into())?.into()
            }
            SocketRef::Unix(it) => {
                UnixStream::from_std(it.as_fd().try_clone_to_owned()?.into())?.into()
            }
        };
        // Dropping a write half would shut the connection down.
        match Arc::into_inner(std::mem::replace(self, moved).outlet).map(|it| it.half) {
            Some(WriteHalf::Tcp(half)) => half.forget(),
            Some(WriteHalf::Unix(half)) => half.forget(),
            None => {}
        }
        Ok(())
    }

    /// Retries `write` until the socket's send buffer has space.
    fn poll_with_room<T>(
        &self,
        cx: &mut Context<'_>,
        mut write: impl FnMut() -> io::Result<T>,
    ) -> Poll<io::Result<T>> {
        loop {
            match write() {
                Err(error) if error.kind() == ErrorKind::WouldBlock => match self.kind() {
                    SocketRef::Tcp(stream) => ready!(stream.poll_write_ready(cx))?,
                    SocketRef::Unix(stream) => ready!(stream.poll_write_ready(cx))?,
                },
                done => return Poll::Ready(done),
            }
        }
    }
}

impl WriteHalf {
    fn shut_down(&self, sides: Shutdown) -> io::Result<()> {
        Ok(match self {
            Self::Tcp(half) => shutdown(half.as_ref(), sides),
            Self::Unix(half) => shutdown(half.as_ref(), sides),
        }?)
    }

    fn try_write(&self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        match (self, slices) {
            (Self::Tcp(half), [bytes]) => half.try_write(bytes),
            (Self::Unix(half), [bytes]) => half.try_write(bytes),
            (Self::Tcp(half), _) => half.try_write_vectored(slices),
            (Self::Unix(half), _) => half.try_write_vectored(slices),
        }
    }
}

impl PendingWrites {
    /// Writes all pending bytes. Returns `WouldBlock` if the socket's send buffer fills up.
    fn send(&mut self, half: &WriteHalf) -> io::Result<()> {
        while !self.bytes.is_empty() && self.failed.is_none() {
            match half.try_write(&[IoSlice::new(&self.bytes)]) {
                Ok(0) => self.failed = Some(ErrorKind::WriteZero),
                Ok(count) => drop(self.bytes.drain(..count)),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Err(error),
                Err(error) => {
                    self.failed = Some(error.kind());
                    // Wake any reader that awaits a response. The socket may already be closed.
                    let _ = half.shut_down(Shutdown::Both);
                }
            }
        }
        self.failed.map_or(Ok(()), |kind| Err(kind.into()))
    }
}

impl SocketWriter {
    /// Sends the pending bytes. Returns false if the outbox must retry after [`SocketWriter::room`].
    pub(crate) fn deliver(&self) -> bool {
        let mut waiting = self.waiting.lock();
        waiting.posted =
            waiting.send(&self.half).is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
        !waiting.posted
    }

    /// Waits until the socket is writable.
    pub(crate) async fn room(&self) -> io::Result<()> {
        match &self.half {
            WriteHalf::Tcp(half) => half.writable().await,
            WriteHalf::Unix(half) => half.writable().await,
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match &mut self.get_mut().inlet {
            ReadHalf::Tcp(half) => Pin::new(half).poll_read(cx, buf),
            ReadHalf::Unix(half) => Pin::new(half).poll_read(cx, buf),
        }
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let (half, mut waiting) = (&self.outlet.half, self.outlet.waiting.lock());
        let count: usize = bufs.iter().map(|buf| buf.len()).sum();
        let fits = waiting.bytes.len() + count <= WAITING_MAX && waiting.failed.is_none();
        if fits && (waiting.posted || outbox::post(&self.outlet)) {
            waiting.posted = true;
            bufs.iter().for_each(|buf| waiting.bytes.extend_from_slice(buf));
            return Poll::Ready(Ok(count));
        }
        self.poll_with_room(cx, || waiting.send(half).and_then(|()| half.try_write(bufs)))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    /// Does nothing: the outbox sends pending bytes without a flush.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let (half, mut waiting) = (&self.outlet.half, self.outlet.waiting.lock());
        self.poll_with_room(cx, || {
            waiting.send(half).and_then(|()| half.shut_down(Shutdown::Write))
        })
    }
}
