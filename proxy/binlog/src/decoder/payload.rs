//! Splits MySQL's compressed transaction payload into its events, decompressing one at a time.

use super::EVENT_MAX;
use crate::{error::DecodeError, header::HEADER_LENGTH, reader::Reader};
use bytes::{Buf, Bytes};
use std::io::Read;

/// The undecoded events of a payload. Ends after the first error.
pub(super) struct PayloadEvents {
    source: Box<dyn Read + Send>,
    /// The declared size of the unread events, in bytes.
    pub(super) remaining: u64,
}

impl PayloadEvents {
    /// Reads the type-length-value fields before the events, which end with type 0.
    pub(super) fn open(body: Bytes) -> Result<Self, DecodeError> {
        let field = "transaction payload";
        let mut reader = Reader::new(body);
        let (mut method, mut size, mut original) = (None, None, None);
        loop {
            let kind = reader.lenenc(field)?;
            if kind == 0 {
                break;
            }
            let mut value = Reader::new(reader.lenenc_bytes(field)?);
            match kind {
                1 => size = Some(value.lenenc(field)?),
                2 => method = Some(value.lenenc(field)?),
                3 => original = Some(value.lenenc(field)?),
                _ => {}
            }
        }
        let packed = match size {
            Some(size) => reader.bytes_of(size, field)?,
            None => reader.rest(),
        };
        match method {
            Some(0) => {
                let remaining = original.filter(|bytes| *bytes > 0);
                let remaining = remaining.ok_or(DecodeError::Truncated { field })?;
                let source = zstd::Decoder::with_buffer(packed.reader());
                let source = source.map_err(|_| DecodeError::Invalid { field })?;
                Ok(Self { source: Box::new(source), remaining })
            }
            Some(255) => {
                Ok(Self { remaining: packed.len() as u64, source: Box::new(packed.reader()) })
            }
            _ => Err(DecodeError::Invalid { field: "payload compression type" }),
        }
    }

    fn read(&mut self) -> Option<Bytes> {
        let mut event = vec![0; HEADER_LENGTH];
        self.source.read_exact(&mut event).ok()?;
        let length = (&event[9..]).get_u32_le() as usize;
        self.remaining = self.remaining.checked_sub(length as u64)?;
        let body = length.checked_sub(HEADER_LENGTH).filter(|_| length <= EVENT_MAX)?;
        // One more byte after the last event detects output that is longer than declared.
        let wanted = body as u64 + u64::from(self.remaining == 0);
        (&mut self.source).take(wanted).read_to_end(&mut event).ok()?;
        (event.len() == length).then(|| event.into())
    }
}

impl Iterator for PayloadEvents {
    type Item = Result<Bytes, DecodeError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.remaining == 0 {
            return None;
        }
        Some(self.read().ok_or_else(|| {
            self.remaining = 0;
            DecodeError::Truncated { field: "event inside a payload" }
        }))
    }
}
