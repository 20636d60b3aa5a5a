//! Follows a binlog stream's offset beyond 4 GiB. A transaction never spans files, so one can take
//! a file past that size, but event headers and `COM_BINLOG_DUMP` have only 32 bits.

use crate::{
    encode::patch,
    header::{EventHeader, EventKind, HEADER_LENGTH},
};
use bytes::{Buf, Bytes};

/// The offset of a file's first event.
const FILE_START: u32 = 4;
/// Where an event header has its end position.
const END_FIELD: usize = 13;

/// The offset of a stream in its current file.
#[derive(Debug, Default)]
pub struct StreamOffset {
    offset: u64,
    /// The wanted start, while the stream is before it.
    skip_to: Option<u64>,
}

impl StreamOffset {
    /// For a stream that is to start at `offset`. Also returns the offset to request, which is the
    /// file's start if `offset` does not fit.
    pub fn starting_at(offset: u64) -> (Self, u32) {
        match u32::try_from(offset) {
            Ok(fits) => (Self::default(), fits),
            Err(_) => (Self { offset: 0, skip_to: Some(offset) }, FILE_START),
        }
    }

    /// The end of the last event. Exact between transactions.
    pub fn get(&self) -> u64 {
        self.skip_to.unwrap_or(self.offset)
    }

    /// Advances past an event. Returns it as a server would send it that could start at any
    /// offset; `None` if such a server would not send it.
    pub fn advance(&mut self, event: Bytes) -> Option<Bytes> {
        // The decoder reports what is malformed.
        let Ok(header) = EventHeader::decode(&event) else { return Some(event) };
        match EventKind::from_byte(header.kind) {
            Some(EventKind::Heartbeat | EventKind::HeartbeatV2) => Some(event),
            Some(EventKind::Rotate) if header.end == 0 || header.flags.is_artificial() => {
                let Ok(start) = (&event[HEADER_LENGTH..]).try_get_u64_le() else {
                    return Some(event);
                };
                // Only the first one names the file that has the wanted start.
                self.skip_to = self.skip_to.filter(|_| self.offset == 0);
                self.offset = start;
                Some(patch(&event, HEADER_LENGTH, &self.get().to_le_bytes()))
            }
            Some(EventKind::FormatDescription | EventKind::StartEncryption) => {
                self.offset = self.offset.max(header.end.into());
                Some(if self.skip_to.is_some() { patch(&event, END_FIELD, &[0; 4]) } else { event })
            }
            _ if header.flags.is_artificial() => Some(event),
            _ => {
                self.offset = widen(self.offset + u64::from(header.length), header.end);
                self.skip_to = self.skip_to.filter(|start| self.offset <= *start);
                self.skip_to.is_none().then_some(event)
            }
        }
    }
}

/// The offset nearest to `expected` whose low bits are `end`. Servers omit some events, and from
/// MariaDB 11.4 `end` is 0 inside a transaction.
fn widen(expected: u64, end: u32) -> u64 {
    let distance = if end == 0 { 0 } else { end.wrapping_sub(expected as u32) as i32 };
    expected.checked_add_signed(distance.into()).unwrap_or(end.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_end_position_gets_its_high_bits() {
        const WRAP: u64 = 1 << 32;
        assert_eq!(widen(500, 500), 500);
        assert_eq!(widen(500, 3 << 30), 3 << 30, "a start by GTID skips events");
        assert_eq!(widen(WRAP + 7, 7), WRAP + 7);
        assert_eq!(widen(WRAP - 9, 7), WRAP + 7, "an omitted event crossed the boundary");
        assert_eq!(widen(2 * WRAP + 7, 0), 2 * WRAP + 7);
    }
}
