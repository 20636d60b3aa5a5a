//! Turns a file as it was saved into plain text: it undoes gzip and UTF-16, drops a byte order
//! mark, and names the formats that it does not read.

use crate::error::AdviseError;
use encoding_rs::{Decoder, Encoding, UTF_8};
use flate2::read::MultiGzDecoder;
use std::io::{self, Cursor, Read};

/// Bytes at the start of a file that decide its format.
const HEAD_BYTES: u64 = 16;
/// Bytes of UTF-16 that are converted at a time.
const CHUNK_BYTES: usize = 32 << 10;
/// Formats that are not read: their first bytes, their name and what to do.
const OTHER_FORMATS: [(&[u8], &str, &str); 5] = [
    (b"\x28\xb5\x2f\xfd", "compressed with zstd", "decompress it first, with zstd -dc"),
    (b"\xfd7zXZ", "compressed with xz", "decompress it first, with xz -dc"),
    (b"BZh", "compressed with bzip2", "decompress it first, with bzip2 -dc"),
    (b"PK\x03\x04", "a ZIP archive", "extract the file first, with unzip -p"),
    (b"\xfebin", "a binary log", "use the output of mariadb-dump"),
];

pub(super) type Text<'a> = Box<dyn Read + 'a>;

/// Returns the text of `input`. Reading more than `bytes_max` bytes of it fails.
pub(super) fn text(input: &mut dyn Read, bytes_max: u64) -> Result<Text<'_>, AdviseError> {
    let (mut head, mut stream) = peek(Box::new(input))?;
    if head.starts_with(b"\x1f\x8b") {
        (head, stream) = peek(Box::new(MultiGzDecoder::new(stream)))?;
    }
    if let Some((_, format, remedy)) = OTHER_FORMATS.iter().find(|one| head.starts_with(one.0)) {
        return Err(AdviseError::Format { format, remedy });
    }
    let mut stream: Text<'_> = Box::new(Limited { stream, bytes: 0, bytes_max });
    match Encoding::for_bom(&head) {
        Some((encoding, length)) if encoding == UTF_8 => stream.read_exact(&mut head[..length])?,
        Some((encoding, _)) => {
            let decoder = Some(encoding.new_decoder_with_bom_removal());
            stream = Box::new(Transcoder { stream, decoder, ready: Cursor::default() });
        }
        None if head.contains(&0) => {
            let remedy = "use plain text in UTF-8, or gzip of it";
            return Err(AdviseError::Format { format: "a binary file", remedy });
        }
        None => {}
    }
    Ok(stream)
}

/// Returns the first bytes of a stream, and the whole stream.
fn peek(mut stream: Text<'_>) -> io::Result<(Vec<u8>, Text<'_>)> {
    let mut head = Vec::new();
    stream.by_ref().take(HEAD_BYTES).read_to_end(&mut head)?;
    Ok((head.clone(), Box::new(Cursor::new(head).chain(stream))))
}

/// Fails at a limit, where [`Read::take`] would report a normal end.
struct Limited<'a> {
    stream: Text<'a>,
    bytes: u64,
    bytes_max: u64,
}

impl Read for Limited<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.stream.read(buffer)?;
        self.bytes += count as u64;
        if self.bytes > self.bytes_max {
            return Err(io::Error::other(format!("its text exceeds {} bytes", self.bytes_max)));
        }
        Ok(count)
    }
}

/// Converts UTF-16, which a redirection in Windows PowerShell writes, to UTF-8.
struct Transcoder<'a> {
    stream: Text<'a>,
    /// `None` after the end of the stream.
    decoder: Option<Decoder>,
    ready: Cursor<Vec<u8>>,
}

impl Read for Transcoder<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let count = self.ready.read(buffer)?;
            let Some(decoder) = self.decoder.as_mut().filter(|_| count == 0 && !buffer.is_empty())
            else {
                return Ok(count);
            };
            let mut chunk = vec![0; CHUNK_BYTES];
            let length = self.stream.read(&mut chunk)?;
            // A unit of 2 bytes becomes at most 3, so the whole chunk is converted.
            let mut text = String::with_capacity(2 * CHUNK_BYTES);
            let _all_read = decoder.decode_to_string(&chunk[..length], &mut text, length == 0);
            self.ready = Cursor::new(text.into_bytes());
            if length == 0 {
                self.decoder = None;
            }
        }
    }
}
