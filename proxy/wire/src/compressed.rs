//! The compressed protocol, as a stream wrapper. Each frame (compressed packet) carries a slice of
//! the packet stream, uninterpreted, and uses zlib or zstd if that makes it smaller.
//!
//! Source: "Compression" of the MySQL source documentation.

use crate::stream::Stream;
use bytes::{Buf, BufMut, BytesMut};
use flate2::{Compress, Compression, Decompress, FlushCompress, FlushDecompress, Status};
use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Size of a frame header: compressed length, sequence id and uncompressed length.
const HEADER_LENGTH: usize = 7;
/// Maximum size of a frame's payload in bytes, compressed or not.
const FRAME_MAX: usize = 0xff_ffff;
/// Maximum number of bytes written per frame, which bounds the send buffer.
const CHUNK_MAX: usize = 64 * 1024;
/// Payloads of fewer bytes than this are sent uncompressed.
const COMPRESS_MIN: usize = 50;
/// Size of one read from the underlying stream, in bytes.
const READ_BYTES: usize = 16 * 1024;

/// The compression algorithm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompressionAlgorithm {
    /// CLIENT_COMPRESS.
    Zlib,
    /// CLIENT_ZSTD_COMPRESSION_ALGORITHM, with the compression level.
    Zstd(u8),
}

/// A stream that uses the compressed protocol.
#[derive(Debug)]
pub struct CompressedStream {
    inner: Stream,
    method: CompressionAlgorithm,
    /// Received bytes that do not form a complete frame yet.
    received: BytesMut,
    /// Decompressed bytes not read yet.
    plain: BytesMut,
    /// Encoded frames not sent yet.
    unsent: BytesMut,
    /// The sequence id of the next frame, in either direction.
    sequence: u8,
    /// Whether writes are compressed yet. The last handshake packets are sent uncompressed.
    begun: bool,
}

fn damaged(what: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

impl CompressedStream {
    /// Wraps a stream. Compression starts immediately.
    pub fn new(inner: Stream, method: CompressionAlgorithm) -> Self {
        let empty = BytesMut::new;
        let (received, plain, unsent) = (empty(), empty(), empty());
        Self { inner, method, received, plain, unsent, sequence: 0, begun: true }
    }

    /// Wraps a stream. Writes are compressed only after the next flush, which ends the handshake.
    pub fn after_flush(inner: Stream, method: CompressionAlgorithm) -> Self {
        Self { begun: false, ..Self::new(inner, method) }
    }

    /// Returns the underlying stream.
    pub fn inner(&self) -> &Stream {
        &self.inner
    }

    pub(crate) fn inner_mut(&mut self) -> &mut Stream {
        &mut self.inner
    }

    /// Decompresses one buffered frame. Returns false if no complete frame is buffered.
    fn take_frame(&mut self) -> io::Result<bool> {
        let Some(header) = self.received.get(..HEADER_LENGTH) else { return Ok(false) };
        let number =
            |bytes: &[u8]| bytes.iter().rev().fold(0, |all, byte| all << 8 | usize::from(*byte));
        let (length, before) = (number(&header[..3]), number(&header[4..7]));
        // A client starts each command at sequence id 0, and the response continues from there.
        self.sequence = header[3].wrapping_add(1);
        if self.received.len() < HEADER_LENGTH + length {
            return Ok(false);
        }
        self.received.advance(HEADER_LENGTH);
        let body = self.received.split_to(length);
        if before == 0 {
            self.plain.extend_from_slice(&body);
            return Ok(true);
        }
        let start = self.plain.len();
        self.plain.resize(start + before, 0);
        let filled = match self.method {
            CompressionAlgorithm::Zlib => inflate(&body, &mut self.plain[start..])?,
            CompressionAlgorithm::Zstd(_) => {
                zstd::bulk::decompress_to_buffer(&body, &mut self.plain[start..])
                    .map_err(|_| damaged("invalid zstd data"))?
            }
        };
        if filled != before {
            return Err(damaged("compressed packet is shorter than its declared length"));
        }
        Ok(true)
    }

    /// Queues one frame that contains `bytes`.
    fn put_frame(&mut self, bytes: &[u8]) -> io::Result<()> {
        let packed = match bytes.len() < COMPRESS_MIN {
            true => None,
            false => Some(self.pack(bytes)?).filter(|packed| packed.len() < bytes.len()),
        };
        let (body, before) = match &packed {
            Some(packed) => (packed.as_slice(), bytes.len()),
            None => (bytes, 0),
        };
        debug_assert!(body.len() <= FRAME_MAX);
        self.unsent.put_uint_le(body.len() as u64, 3);
        self.unsent.put_u8(self.sequence);
        self.unsent.put_uint_le(before as u64, 3);
        self.unsent.extend_from_slice(body);
        self.sequence = self.sequence.wrapping_add(1);
        Ok(())
    }

    fn pack(&self, bytes: &[u8]) -> io::Result<Vec<u8>> {
        match self.method {
            CompressionAlgorithm::Zlib => deflate(bytes),
            CompressionAlgorithm::Zstd(level) => zstd::bulk::compress(bytes, i32::from(level)),
        }
    }

    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.unsent.is_empty() {
            let count = ready!(Pin::new(&mut self.inner).poll_write(cx, &self.unsent))?;
            if count == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.unsent.advance(count);
        }
        Poll::Ready(Ok(()))
    }
}

fn inflate(body: &[u8], into: &mut [u8]) -> io::Result<usize> {
    let mut machine = Decompress::new(true);
    let ended = machine.decompress(body, into, FlushDecompress::Finish);
    match ended {
        Ok(Status::StreamEnd) => Ok(machine.total_out() as usize),
        Ok(Status::Ok | Status::BufError) | Err(_) => Err(damaged("invalid zlib data")),
    }
}

fn deflate(bytes: &[u8]) -> io::Result<Vec<u8>> {
    let mut machine = Compress::new(Compression::fast(), true);
    // zlib expands incompressible data by only a few bytes.
    let mut packed = Vec::with_capacity(bytes.len() + bytes.len() / 8 + 64);
    match machine.compress_vec(bytes, &mut packed, FlushCompress::Finish) {
        Ok(Status::StreamEnd) => Ok(packed),
        Ok(Status::Ok | Status::BufError) | Err(_) => Err(damaged("zlib compression failed")),
    }
}

impl AsyncRead for CompressedStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        while this.plain.is_empty() {
            if this.take_frame()? {
                continue;
            }
            let mut bytes = [0; READ_BYTES];
            let mut read = ReadBuf::new(&mut bytes);
            ready!(Pin::new(&mut this.inner).poll_read(cx, &mut read))?;
            if read.filled().is_empty() {
                return Poll::Ready(Ok(()));
            }
            this.received.extend_from_slice(read.filled());
        }
        let count = this.plain.len().min(buf.remaining());
        buf.put_slice(&this.plain[..count]);
        this.plain.advance(count);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for CompressedStream {
    /// Accepts bytes only after all earlier frames have been sent.
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        if !this.begun {
            return Pin::new(&mut this.inner).poll_write(cx, buf);
        }
        ready!(this.poll_send(cx))?;
        let count = buf.len().min(CHUNK_MAX);
        this.put_frame(&buf[..count])?;
        Poll::Ready(Ok(count))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        ready!(this.poll_send(cx))?;
        ready!(Pin::new(&mut this.inner).poll_flush(cx))?;
        this.begun = true;
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        ready!(this.poll_send(cx))?;
        Pin::new(&mut this.inner).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::UnixStream,
    };

    #[tokio::test]
    async fn what_is_written_is_read_whatever_its_size() {
        for method in [CompressionAlgorithm::Zlib, CompressionAlgorithm::Zstd(3)] {
            let (one, other) = UnixStream::pair().expect("sockets");
            let mut one = CompressedStream::new(one.into(), method);
            let mut other = CompressedStream::new(other.into(), method);
            let noise: Vec<u8> =
                (0..200_000_u32).map(|n| (n.wrapping_mul(2_654_435_761) >> 13) as u8).collect();
            let texts = [b"x".repeat(10), b"select ".repeat(40_000), noise, b"y".repeat(60)];
            let sent = texts.concat();
            let writing = async {
                for text in &texts {
                    one.write_all(text).await.expect("written");
                    one.flush().await.expect("flushed");
                }
            };
            let mut received = vec![0; sent.len()];
            let reading = async { other.read_exact(&mut received).await.map(|_| ()) };
            let ((), read) = tokio::join!(writing, reading);
            read.expect("read");
            assert!(received == sent, "{method:?}");
        }
    }

    #[tokio::test]
    async fn frames_that_lie_are_errors() {
        let bytes =
            |length: u8, before: u8, body: &[u8]| [&[length, 0, 0, 0, before, 0, 0], body].concat();
        for frame in [bytes(3, 9, b"abc"), bytes(1, 200, b"x")] {
            let (mut one, other) = UnixStream::pair().expect("sockets");
            one.write_all(&frame).await.expect("written");
            let mut other = CompressedStream::new(other.into(), CompressionAlgorithm::Zlib);
            let mut byte = [0];
            assert!(other.read_exact(&mut byte).await.is_err(), "{frame:?}");
        }
    }
}
