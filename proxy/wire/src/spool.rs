//! Buffers response packets to be read later, such as the rows of a cursor. Data that does not fit
//! in memory goes to an anonymous temporary file, which never outlives the process.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use thiserror::Error;
use tokio::fs::File;
use tokio::io::{AsyncReadExt, AsyncSeekExt, AsyncWrite, AsyncWriteExt};

use crate::packet::{HEADER_LENGTH, Header, PAYLOAD_MAX};

/// Size of one read from the file, in bytes.
const READ_LENGTH: usize = 256 * 1024;

/// Why packets could not be spooled.
#[derive(Debug, Error)]
pub enum SpoolError {
    /// The data exceeds the spool's size limit.
    #[error("the spool limit of {max} bytes was exceeded")]
    Full {
        /// The limit in bytes.
        max: u64,
    },
    /// An I/O error on the temporary file.
    #[error("cannot write the temporary spool file")]
    File(#[from] io::Error),
}

/// A packet buffer that spills to disk. It is written completely, then read.
#[derive(Debug, Default)]
pub struct Spool {
    file: Option<File>,
    /// Size of the file in bytes.
    length: u64,
    max: u64,
    failed: Option<SpoolError>,
    /// Bytes read from the file, or all data if nothing was spilled.
    read: BytesMut,
    /// In-memory bytes that follow the file's content.
    tail: BytesMut,
}

impl Spool {
    /// Creates an empty spool whose file may grow to `max` bytes.
    pub fn new(max: u64) -> Self {
        Self { max, ..Self::default() }
    }

    /// Moves `bytes` to the file. Cancel-safe: written bytes are removed from `bytes`. After an
    /// error all input is discarded, and [`Spool::begin`] returns the error.
    pub(crate) fn poll_put(&mut self, cx: &mut Context<'_>, bytes: &mut BytesMut) -> Poll<()> {
        while self.failed.is_none() && !bytes.is_empty() {
            match ready!(self.poll_write(cx, bytes)) {
                Ok(count) => {
                    self.length += count as u64;
                    bytes.advance(count);
                }
                Err(error) => self.failed = Some(error),
            }
        }
        bytes.clear();
        Poll::Ready(())
    }

    fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<Result<usize, SpoolError>> {
        if self.length + bytes.len() as u64 > self.max {
            return Poll::Ready(Err(SpoolError::Full { max: self.max }));
        }
        let file = match &mut self.file {
            Some(file) => file,
            None => self.file.insert(File::from_std(tempfile::tempfile()?)),
        };
        Pin::new(file).poll_write(cx, bytes).map_err(SpoolError::from)
    }

    /// Switches from writing to reading. `tail` is the remaining data, which stays in memory.
    ///
    /// # Errors
    /// The size limit was exceeded, or the file could not be written.
    pub async fn begin(&mut self, tail: BytesMut) -> Result<(), SpoolError> {
        if let Some(error) = self.failed.take() {
            return Err(error);
        }
        let Some(file) = &mut self.file else {
            self.read = tail;
            return Ok(());
        };
        self.tail = tail;
        file.flush().await?;
        file.rewind().await?;
        Ok(())
    }

    /// Returns the next payload with its packet headers; `None` after the last one. Cancel-safe.
    ///
    /// # Errors
    /// The file cannot be read.
    pub async fn next(&mut self) -> io::Result<Option<BytesMut>> {
        loop {
            if let Some(length) = payload_length(&self.read) {
                return Ok(Some(self.read.split_to(length)));
            }
            if !self.read_some().await? {
                return Ok(None);
            }
        }
    }

    /// Reads more data. Returns false at the end.
    async fn read_some(&mut self) -> io::Result<bool> {
        if let Some(file) = &mut self.file {
            self.read.reserve(READ_LENGTH);
            if file.read_buf(&mut self.read).await? > 0 {
                return Ok(true);
            }
            self.file = None;
        }
        let tail = std::mem::take(&mut self.tail);
        self.read.extend_from_slice(&tail);
        Ok(!tail.is_empty())
    }
}

/// Returns the size of the first payload with its headers; `None` if it is incomplete.
fn payload_length(packets: &[u8]) -> Option<usize> {
    let mut length = 0;
    loop {
        let header = Header::peek(&packets[length..])?;
        length += HEADER_LENGTH + header.length;
        if packets.len() < length {
            return None;
        }
        if header.length < PAYLOAD_MAX {
            return Some(length);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::packet;

    async fn put(spool: &mut Spool, mut bytes: BytesMut) {
        std::future::poll_fn(|cx| spool.poll_put(cx, &mut bytes)).await;
    }

    fn packets(payloads: &[&[u8]]) -> BytesMut {
        let (mut out, mut sequence) = (BytesMut::new(), 0);
        payloads.iter().for_each(|payload| packet::encode(payload, &mut sequence, &mut out));
        out
    }

    #[tokio::test]
    async fn packets_come_back_from_file_and_memory() {
        let long = vec![7; PAYLOAD_MAX + 5];
        let all = packets(&[b"one", &long, b"", b"last"]);
        for split in [0, 2, 9, 1_000, all.len() - 3, all.len()] {
            let mut spool = Spool::new(1 << 30);
            let mut first = all.clone();
            let tail = first.split_off(split);
            put(&mut spool, first).await;
            spool.begin(tail).await.unwrap();
            let mut back = BytesMut::new();
            let mut count = 0;
            while let Some(payload) = spool.next().await.unwrap() {
                back.extend_from_slice(&payload);
                count += 1;
            }
            assert_eq!(count, 4, "{split}");
            assert!(back == all, "{split}");
        }
    }

    #[tokio::test]
    async fn more_than_there_is_room_for_is_an_error() {
        let mut spool = Spool::new(10);
        put(&mut spool, BytesMut::from(&[0; 8][..])).await;
        put(&mut spool, BytesMut::from(&[0; 8][..])).await;
        let told = spool.begin(BytesMut::new()).await.unwrap_err();
        assert_eq!(told.to_string(), "the spool limit of 10 bytes was exceeded");
    }
}
