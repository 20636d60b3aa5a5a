//! Message framing: a 4-byte little-endian length, then a body. The length is checked before any
//! allocation, and buffers grow only as bytes arrive.
//!
//! The body is a 4-byte version followed by the encoded message. With a peer that runs the first
//! release, the version is omitted.

use crate::codec::{CodecError, Encoded, Message};
use bytes::{Buf, Bytes, BytesMut};
use shardline_model::version::ClusterVersion;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// Maximum size of a frame body, in bytes.
pub const FRAME_BYTES_MAX: usize = 16 << 20;

/// Maximum encoded size of a [`shardline_model::change::Change`], in bytes. Several fit a frame.
pub const CHANGE_BYTES_MAX: usize = 4 << 20;

/// Size of one snapshot chunk, in bytes.
pub const SNAPSHOT_PART_BYTES: usize = 1 << 20;

/// Maximum size of an encoded catalog, in bytes.
pub const SNAPSHOT_BYTES_MAX: u64 = 512 << 20;

const HEADER_BYTES: usize = 4;
const VERSION_BYTES: usize = 4;
/// The read buffer is freed after a frame larger than this, in bytes.
const BUFFER_BYTES_KEPT: usize = 64 << 10;

/// Why a frame cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum FrameError {
    /// The body exceeds the size limit.
    #[error("a frame of {bytes} bytes exceeds the limit of {FRAME_BYTES_MAX} bytes")]
    TooLong {
        /// Size of the body, in bytes.
        bytes: usize,
    },
    /// The body is not the message that was expected.
    #[error(transparent)]
    Body(#[from] CodecError),
    /// The message needs a cluster version that the peer does not support.
    #[error(
        "the message requires cluster version {required}, but the receiver supports only version \
         {supported}"
    )]
    PeerTooOld {
        /// The version of the message.
        required: ClusterVersion,
        /// The newest version that the peer supports.
        supported: ClusterVersion,
    },
    /// The connection closed in the middle of a frame.
    #[error("the connection closed in the middle of a message")]
    Cut,
    /// The connection failed.
    #[error("the connection failed")]
    Io(#[source] std::io::Error),
}

/// Removes the next frame from `buffer` and returns its body, or `None` if it is incomplete.
pub fn take(buffer: &mut BytesMut) -> Result<Option<Bytes>, FrameError> {
    let Some(header) = buffer.first_chunk::<HEADER_BYTES>() else {
        return Ok(None);
    };
    let bytes = u32::from_le_bytes(*header) as usize;
    if bytes > FRAME_BYTES_MAX {
        return Err(FrameError::TooLong { bytes });
    }
    if buffer.len() < HEADER_BYTES + bytes {
        return Ok(None);
    }
    buffer.advance(HEADER_BYTES);
    Ok(Some(buffer.split_to(bytes).freeze()))
}

/// Checks that a message fits a frame in every protocol version.
pub fn check_length(message: &Encoded) -> Result<(), FrameError> {
    match VERSION_BYTES + message.bytes.len() {
        bytes if bytes > FRAME_BYTES_MAX => Err(FrameError::TooLong { bytes }),
        _ => Ok(()),
    }
}

/// Builds the frame of a message for a peer that supports versions up to `peer`.
pub fn build(message: &Encoded, peer: ClusterVersion) -> Result<Vec<u8>, FrameError> {
    check_length(message)?;
    if message.version > peer {
        return Err(FrameError::PeerTooOld { required: message.version, supported: peer });
    }
    let version = message.version.0.to_le_bytes();
    let version: &[u8] = if peer == ClusterVersion::FIRST { &[] } else { &version };
    let length = (version.len() + message.bytes.len()) as u32;
    Ok([&length.to_le_bytes(), version, &message.bytes].concat())
}

/// Decodes the body of a frame from a peer that supports versions up to `peer`.
pub fn decode<T: Message>(body: &[u8], peer: ClusterVersion) -> Result<T, FrameError> {
    if peer == ClusterVersion::FIRST {
        return Ok(T::decode(peer, body)?);
    }
    let (version, message) = body.split_first_chunk::<VERSION_BYTES>().ok_or(FrameError::Cut)?;
    Ok(T::decode(ClusterVersion(u32::from_le_bytes(*version)), message)?)
}

/// Reads and writes frames on a byte stream.
#[derive(Debug)]
pub struct FrameStream<S> {
    stream: S,
    buffer: BytesMut,
    peer: ClusterVersion,
}

impl<S: AsyncRead + AsyncWrite + Unpin> FrameStream<S> {
    /// Wraps `stream`, whose other end supports versions up to `peer`.
    pub fn new(stream: S, peer: ClusterVersion) -> Self {
        Self { stream, buffer: BytesMut::new(), peer }
    }

    /// Returns the newest version that the other end supports.
    pub fn peer_version(&self) -> ClusterVersion {
        self.peer
    }

    /// Reads one body; `None` at a clean EOF. Cancel-safe: partial input stays buffered.
    pub async fn read(&mut self) -> Result<Option<Bytes>, FrameError> {
        loop {
            if let Some(body) = take(&mut self.buffer)? {
                if self.buffer.is_empty() && body.len() > BUFFER_BYTES_KEPT {
                    self.buffer = BytesMut::new();
                }
                return Ok(Some(body));
            }
            let read = self.stream.read_buf(&mut self.buffer).await.map_err(FrameError::Io)?;
            match (read, self.buffer.is_empty()) {
                (0, true) => return Ok(None),
                (0, false) => return Err(FrameError::Cut),
                _ => {}
            }
        }
    }

    /// Reads one message; `None` at a clean EOF. Cancel-safe.
    pub async fn receive<T: Message>(&mut self) -> Result<Option<T>, FrameError> {
        self.read().await?.map(|body| decode(&body, self.peer)).transpose()
    }

    /// Writes and flushes one message. Not cancel-safe: cancelling breaks the connection.
    pub async fn send<T: Message>(&mut self, message: &T) -> Result<(), FrameError> {
        self.send_encoded(&message.encode()?).await
    }

    /// Writes an encoded message and flushes it. Not cancel-safe.
    pub async fn send_encoded(&mut self, message: &Encoded) -> Result<(), FrameError> {
        self.stream.write_all(&build(message, self.peer)?).await.map_err(FrameError::Io)?;
        self.stream.flush().await.map_err(FrameError::Io)
    }
}

/// Fuzz target: splits `bytes` into frames and decodes each as every message type and version.
pub fn fuzz(bytes: &[u8]) {
    let mut buffer = BytesMut::from(bytes);
    while let Ok(Some(body)) = take(&mut buffer) {
        for peer in [ClusterVersion::FIRST, ClusterVersion::CURRENT] {
            let _ = decode::<crate::rpc::Request>(&body, peer);
            let _ = decode::<crate::rpc::Response>(&body, peer);
            let _ = decode::<crate::rpc::WatchEvent>(&body, peer);
        }
    }
}

#[cfg(test)]
mod tests;
