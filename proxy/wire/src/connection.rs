//! A packet connection: a stream with a receive buffer, a send buffer and a sequence id. It
//! transfers packets without interpreting them.

use crate::{
    meter,
    packet::{self, Deframer, FrameError, HEADER_LENGTH, Header, PAYLOAD_MAX},
    slab::{self, SLAB_LENGTH},
    spool::Spool,
    stream::Stream,
};
use bytes::{Buf, Bytes, BytesMut};
use std::{
    future::{Future, poll_fn},
    io,
    ops::{Deref, DerefMut},
    pin::{Pin, pin},
    task::{Context, Poll, ready},
};
use thiserror::Error;
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// Maximum size of one read, in bytes, while a large packet or a long result set arrives.
const READ_MAX: usize = 256 * 1024;
/// An empty receive buffer is freed if its capacity exceeds this many bytes.
const KEPT_MAX: usize = 64 * 1024;

/// An error that makes the connection unusable.
#[derive(Debug, Error)]
pub enum ConnectionError {
    /// The peer closed the connection between packets.
    #[error("the peer closed the connection")]
    Closed,
    /// The peer closed the connection in the middle of a packet.
    #[error("the peer closed the connection in the middle of a packet")]
    ClosedMidPacket,
    /// An I/O or TLS error.
    #[error("cannot {operation}")]
    Io {
        /// The operation that failed.
        operation: &'static str,
        /// The underlying error.
        #[source]
        source: io::Error,
    },
    /// A received packet is out of order or too large.
    #[error("invalid packet")]
    Frame(#[from] FrameError),
}

/// A buffered connection that reads and writes MySQL packets.
#[derive(Debug)]
pub struct Connection {
    stream: Stream,
    received: BytesMut,
    deframer: Deframer,
    unsent: BytesMut,
    sequence: u8,
    max_allowed_packet: usize,
    /// Size of the next read, in bytes. It grows while reads fill the buffer.
    read_length: usize,
    /// The stack of active output holds; see [`Connection::hold`].
    holds: Vec<OutputHold>,
}

/// What to do with held output that exceeds the hold's limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Overflow {
    /// Stop holding and send the output.
    Send,
    /// Discard the output as it is produced.
    Drop,
    /// Spill the output to the hold's spool.
    Spool,
}

#[derive(Debug)]
struct OutputHold {
    /// Offset in the send buffer at which the held output starts.
    from: usize,
    sequence: u8,
    max: usize,
    overflow: Overflow,
    overflown: bool,
    spool: Spool,
}

/// Output that was held back instead of being sent.
#[derive(Debug, Default)]
pub struct HeldOutput {
    /// The held packets that are in memory.
    pub packets: BytesMut,
    /// The sequence id that follows the last held packet.
    pub sequence: u8,
    /// Whether the limit was exceeded, so that output was sent, dropped or spooled.
    pub overflown: bool,
    /// The spilled output, which precedes `packets`.
    pub spool: Spool,
}

impl Connection {
    /// Creates a connection that rejects payloads larger than `max_allowed_packet` bytes.
    pub fn new(stream: impl Into<Stream>, max_allowed_packet: usize) -> Self {
        Self {
            stream: stream.into(),
            received: BytesMut::new(),
            deframer: Deframer::new(),
            unsent: BytesMut::new(),
            sequence: 0,
            max_allowed_packet,
            read_length: SLAB_LENGTH,
            holds: Vec::new(),
        }
    }

    /// Returns the underlying stream.
    pub fn stream(&self) -> &Stream {
        &self.stream
    }

    /// Returns the socket under the stream.
    pub fn socket_mut(&mut self) -> &mut crate::socket::Socket {
        self.stream.socket_mut()
    }

    /// Changes the limit on received payloads, in bytes.
    pub fn set_max_allowed_packet(&mut self, max_allowed_packet: usize) {
        self.max_allowed_packet = max_allowed_packet;
    }

    /// Returns the sequence id of the next packet, sent or received.
    pub fn sequence(&self) -> u8 {
        self.sequence
    }

    /// Sets the sequence id of the next packet. Use 0 before a command, and the last packet's id
    /// plus 1 after relaying raw bytes.
    pub fn set_sequence(&mut self, sequence: u8) {
        self.sequence = sequence;
    }

    /// Reads the next payload. Multi-packet payloads are reassembled; others share the receive
    /// buffer and keep it allocated while they live. Cancel-safe: received bytes stay buffered.
    pub async fn read_packet(&mut self) -> Result<Bytes, ConnectionError> {
        loop {
            let max = self.max_allowed_packet;
            if let Some(payload) =
                self.deframer.next(&mut self.received, &mut self.sequence, max)?
            {
                return Ok(payload);
            }
            let inside = !self.received.is_empty() || self.deframer.is_gathering();
            if self.read_some().await? == 0 {
                return Err(if inside {
                    ConnectionError::ClosedMidPacket
                } else {
                    ConnectionError::Closed
                });
            }
        }
    }

    /// Polls for the next command, restarting the sequence id at 0. The payload's buffer returns to
    /// the thread's pool on drop; only large commands allocate.
    pub fn poll_command(&mut self, cx: &mut Context<'_>) -> Poll<Result<Payload, ConnectionError>> {
        loop {
            if !self.deframer.is_gathering() {
                self.sequence = 0;
            }
            if let Some(payload) = self.take_payload()? {
                return Poll::Ready(Ok(payload));
            }
            if ready!(self.poll_read_some(cx))? == 0 {
                let inside = !self.received.is_empty() || self.deframer.is_gathering();
                let closed =
                    if inside { ConnectionError::ClosedMidPacket } else { ConnectionError::Closed };
                return Poll::Ready(Err(closed));
            }
        }
    }

    /// Reads the next command, like [`Self::poll_command`]. Cancel-safe.
    pub async fn read_command(&mut self) -> Result<Payload, ConnectionError> {
        poll_fn(|cx| self.poll_command(cx)).await
    }

    /// Takes a buffered payload. If the receive buffer holds nothing else, as is usual between
    /// commands, the buffer itself is handed over.
    fn take_payload(&mut self) -> Result<Option<Payload>, FrameError> {
        let Some(header) = Header::peek(&self.received) else { return Ok(None) };
        let end = HEADER_LENGTH + header.length;
        let plain = header.sequence == self.sequence
            && header.length < PAYLOAD_MAX
            && header.length <= self.max_allowed_packet
            && !self.deframer.is_gathering();
        if !plain {
            let max = self.max_allowed_packet;
            let payload = self.deframer.next(&mut self.received, &mut self.sequence, max)?;
            return Ok(payload.map(Payload::from));
        }
        if self.received.len() < end {
            return Ok(None);
        }
        self.sequence = self.sequence.wrapping_add(1);
        if self.received.len() == end {
            let buffer = std::mem::take(&mut self.received);
            return Ok(Some(Payload { buffer, start: HEADER_LENGTH }));
        }
        let mut buffer = slab::take();
        buffer.extend_from_slice(&self.received[HEADER_LENGTH..end]);
        self.received.advance(end);
        Ok(Some(Payload { buffer, start: 0 }))
    }

    /// Returns the next payload if it is already buffered, without waiting.
    pub fn try_read_packet(&mut self) -> Result<Option<Bytes>, ConnectionError> {
        let max = self.max_allowed_packet;
        Ok(self.deframer.next(&mut self.received, &mut self.sequence, max)?)
    }

    /// Reads one payload without reading past it, so that a TLS handshake can follow.
    pub(crate) async fn read_packet_exactly(&mut self) -> Result<Bytes, ConnectionError> {
        loop {
            let max = self.max_allowed_packet;
            if let Some(payload) =
                self.deframer.next(&mut self.received, &mut self.sequence, max)?
            {
                return Ok(payload);
            }
            let missing = Deframer::missing(&self.received);
            self.received.reserve(missing);
            let mut limited = (&mut self.stream).take(missing as u64);
            let count = limited.read_buf(&mut self.received).await.map_err(reading)?;
            if count == 0 {
                return Err(ConnectionError::Closed);
            }
        }
    }

    /// Reads until `count` bytes are buffered, without reading past them.
    pub(crate) async fn fill(&mut self, count: usize) -> Result<&[u8], ConnectionError> {
        while self.received.len() < count {
            let missing = count - self.received.len();
            self.received.reserve(missing);
            let mut limited = (&mut self.stream).take(missing as u64);
            if limited.read_buf(&mut self.received).await.map_err(reading)? == 0 {
                return Err(ConnectionError::Closed);
            }
        }
        Ok(&self.received)
    }

    /// Reads available bytes into the receive buffer. Returns 0 if the peer closed. Cancel-safe.
    ///
    /// Used for relaying: the bytes appear in `buffered`, and the caller must consume them before
    /// the next call to keep memory bounded.
    pub async fn read_some(&mut self) -> Result<usize, ConnectionError> {
        poll_fn(|cx| self.poll_read_some(cx)).await
    }

    /// The polling form of [`Self::read_some`]. An idle connection holds no receive buffer.
    pub fn poll_read_some(&mut self, cx: &mut Context<'_>) -> Poll<Result<usize, ConnectionError>> {
        // Most reads come too early, so check readiness before acquiring a buffer.
        ready!(self.stream.poll_readable(cx)).map_err(reading)?;
        let small = self.read_length == SLAB_LENGTH;
        if small && self.received.is_empty() && self.received.capacity() > KEPT_MAX {
            self.received = BytesMut::new();
        }
        if self.received.capacity() == 0 {
            self.received = slab::take();
        }
        let missing = Deframer::missing(&self.received);
        let wanted = missing.clamp(self.read_length, READ_MAX);
        if self.received.capacity() - self.received.len() < wanted {
            self.received.reserve(wanted);
        }
        let room = self.received.capacity() - self.received.len();
        let polled = pin!(self.stream.read_buf(&mut self.received)).poll(cx);
        if self.received.is_empty() {
            slab::give_back(std::mem::take(&mut self.received));
        }
        let count = ready!(polled).map_err(reading)?;
        meter::received(count);
        self.read_length = match count {
            _ if count == room => (self.read_length * 2).min(READ_MAX),
            _ if count < self.read_length / 2 => SLAB_LENGTH,
            _ => self.read_length,
        };
        Poll::Ready(Ok(count))
    }

    /// Returns the bytes received and not consumed yet.
    pub fn buffered(&self) -> &[u8] {
        &self.received
    }

    /// Discards the first `count` buffered bytes.
    ///
    /// # Panics
    /// If fewer than `count` bytes are buffered.
    pub fn consume(&mut self, count: usize) {
        self.received.advance(count);
    }

    /// Queues a payload, split into packets as needed.
    pub fn queue_packet(&mut self, payload: &[u8]) {
        self.ready_unsent();
        packet::encode(payload, &mut self.sequence, &mut self.unsent);
    }

    /// Queues a payload that `write` appends in place.
    pub fn queue_with(&mut self, write: impl FnOnce(&mut BytesMut)) {
        self.ready_unsent();
        packet::encode_with(&mut self.unsent, &mut self.sequence, write);
    }

    /// Queues already framed packets. The caller is responsible for the sequence id.
    pub fn queue_raw(&mut self, packets: &[u8]) {
        self.ready_unsent();
        self.unsent.extend_from_slice(packets);
    }

    /// Queues complete packets, renumbered from this connection's sequence id. Returns the number
    /// of bytes consumed, which excludes a trailing partial packet.
    pub fn queue_renumbered(&mut self, packets: &[u8]) -> usize {
        self.ready_unsent();
        let start = self.unsent.len();
        self.unsent.extend_from_slice(packets);
        let taken = packet::renumber(&mut self.unsent[start..], &mut self.sequence);
        self.unsent.truncate(start + taken);
        taken
    }

    fn ready_unsent(&mut self) {
        if self.unsent.capacity() == 0 {
            self.unsent = slab::take();
        }
    }

    /// Returns the number of queued, unsent bytes. Callers should flush when it grows large.
    pub fn unsent(&self) -> usize {
        self.unsent.len()
    }

    /// Whether a flush may be needed. TLS and compression can buffer bytes internally.
    pub fn may_flush(&self) -> bool {
        !self.unsent.is_empty() || self.stream.is_wrapped()
    }

    /// Holds back up to `max` bytes of subsequently queued output until [`Connection::take_held`].
    /// Holds can be nested; the innermost one ends first.
    pub fn hold(&mut self, max: usize, overflow: Overflow) {
        let (from, sequence) = (self.unsent.len(), self.sequence);
        let spool = Spool::default();
        self.holds.push(OutputHold { from, sequence, max, overflow, overflown: false, spool });
    }

    /// Like [`Self::hold`], but output beyond `max` bytes spills to `spool`.
    pub fn hold_all(&mut self, max: usize, spool: Spool) {
        self.hold(max, Overflow::Spool);
        if let Some(hold) = self.holds.last_mut() {
            hold.spool = spool;
        }
    }

    /// Ends the innermost hold and returns its output. The sequence id is rewound to its start.
    pub fn take_held(&mut self) -> HeldOutput {
        let Some(hold) = self.holds.pop() else { return HeldOutput::default() };
        let sequence = self.sequence;
        if hold.overflown && hold.overflow == Overflow::Send {
            return HeldOutput { sequence, overflown: true, ..HeldOutput::default() };
        }
        self.sequence = hold.sequence;
        let packets = self.unsent.split_off(hold.from.min(self.unsent.len()));
        HeldOutput { packets, sequence, overflown: hold.overflown, spool: hold.spool }
    }

    /// Whether a hold suppresses the flush. Pending while output is being written to the spool.
    fn poll_holding(&mut self, cx: &mut Context<'_>) -> Poll<bool> {
        let Some(hold) = self.holds.last_mut() else { return Poll::Ready(false) };
        let is_over = self.unsent.len() > hold.from + hold.max;
        hold.overflown |= is_over;
        match hold.overflow {
            _ if !hold.overflown => {}
            Overflow::Send => return Poll::Ready(false),
            Overflow::Drop => self.unsent.truncate(hold.from),
            Overflow::Spool if is_over => {
                let mut kept = self.unsent.split_off(hold.from);
                let put = hold.spool.poll_put(cx, &mut kept);
                self.unsent.unsplit(kept);
                ready!(put);
            }
            Overflow::Spool => {}
        }
        Poll::Ready(true)
    }

    /// Sends all queued bytes. Cancel-safe: unsent bytes stay queued.
    pub async fn flush(&mut self) -> Result<(), ConnectionError> {
        poll_fn(|cx| self.poll_flush(cx)).await
    }

    /// The polling form of [`Self::flush`].
    pub fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), ConnectionError>> {
        if !self.holds.is_empty() && ready!(self.poll_holding(cx)) {
            return Poll::Ready(Ok(()));
        }
        while !self.unsent.is_empty() {
            let written = Pin::new(&mut self.stream).poll_write(cx, &self.unsent);
            let count = ready!(written).map_err(writing)?;
            if count == 0 {
                return Poll::Ready(Err(writing(io::ErrorKind::WriteZero.into())));
            }
            meter::sent(count);
            if count == self.unsent.len() {
                break;
            }
            self.unsent.advance(count);
        }
        if self.unsent.capacity() > 0 {
            slab::give_back(std::mem::take(&mut self.unsent));
        }
        if self.stream.is_wrapped() {
            return Pin::new(&mut self.stream).poll_flush(cx).map_err(writing);
        }
        Poll::Ready(Ok(()))
    }

    /// Writes as many bytes of `packets` as the socket accepts immediately. The send buffer must be
    /// empty. Returns `Pending` if the socket is full, a hold is active, or the stream uses TLS or
    /// compression, which buffer internally; use [`Connection::send_raw`] then.
    pub fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        packets: &[u8],
    ) -> Poll<Result<usize, ConnectionError>> {
        if self.stream.is_wrapped() || !self.holds.is_empty() {
            return Poll::Pending;
        }
        debug_assert!(self.unsent.is_empty(), "what is queued comes first");
        Pin::new(&mut self.stream).poll_write(cx, packets).map_err(writing)
    }

    /// Sends the queued bytes and then the already framed `packets`, without copying them. Not
    /// cancel-safe: a cancelled call may have sent only a part.
    pub async fn send_raw(&mut self, packets: &[u8]) -> Result<(), ConnectionError> {
        if !self.holds.is_empty() {
            self.queue_raw(packets);
            return self.flush().await;
        }
        if self.unsent.is_empty() {
            self.stream.write_all(packets).await.map_err(writing)?;
        } else {
            let mut both = (&mut self.unsent).chain(packets);
            self.stream.write_all_buf(&mut both).await.map_err(writing)?;
        }
        self.flush().await
    }

    /// Flushes, then shuts down the write side, including TLS.
    pub async fn shutdown(&mut self) -> Result<(), ConnectionError> {
        self.flush().await?;
        self.stream
            .shutdown()
            .await
            .map_err(|source| ConnectionError::Io { operation: "close the connection", source })
    }

    /// Returns the stream, to wrap it in TLS. Both buffers must be empty.
    pub(crate) fn into_stream(self) -> Stream {
        self.stream
    }

    /// Wraps the underlying stream with `wrap`, keeping all queued bytes.
    pub(crate) fn wrap_stream(self, wrap: impl FnOnce(Stream) -> Stream) -> Self {
        let Self { stream, .. } = self;
        Self { stream: wrap(stream), ..self }
    }

    /// Creates a connection over `stream` that continues at sequence id `sequence`.
    pub(crate) fn over(stream: Stream, sequence: u8, max_allowed_packet: usize) -> Self {
        Self { sequence, ..Self::new(stream, max_allowed_packet) }
    }

    /// Returns the limit on received payloads, in bytes.
    pub fn max_allowed_packet(&self) -> usize {
        self.max_allowed_packet
    }
}

/// A received payload. Its buffer returns to the thread's pool on drop.
#[derive(Debug)]
pub struct Payload {
    buffer: BytesMut,
    start: usize,
}

impl Deref for Payload {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.buffer[self.start..]
    }
}

impl DerefMut for Payload {
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.buffer[self.start..]
    }
}

impl Payload {
    /// Discards the first `bytes` bytes.
    pub(crate) fn skip(&mut self, bytes: usize) {
        self.start = (self.start + bytes).min(self.buffer.len());
    }
}

impl From<Bytes> for Payload {
    fn from(bytes: Bytes) -> Self {
        let buffer = bytes.try_into_mut().unwrap_or_else(|shared| BytesMut::from(&shared[..]));
        Payload { buffer, start: 0 }
    }
}

impl Drop for Payload {
    fn drop(&mut self) {
        slab::give_back(std::mem::take(&mut self.buffer));
    }
}

fn reading(source: io::Error) -> ConnectionError {
    ConnectionError::Io { operation: "read from the connection", source }
}

fn writing(source: io::Error) -> ConnectionError {
    ConnectionError::Io { operation: "write to the connection", source }
}
