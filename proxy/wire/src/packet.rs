//! Packet framing, as pure functions over buffers. A packet is a 3-byte length, a sequence id and a
//! payload. A payload of 16 MiB - 1 bytes or more continues in the next packet.

use bytes::{BufMut, Bytes, BytesMut};
use thiserror::Error;

/// Size of a packet header in bytes.
pub const HEADER_LENGTH: usize = 4;
/// Maximum payload of one packet, in bytes. A packet of this size continues in the next one.
pub const PAYLOAD_MAX: usize = 0xff_ffff;

/// A packet's header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    /// Payload length in bytes, at most `PAYLOAD_MAX`.
    pub length: usize,
    /// The sequence id.
    pub sequence: u8,
}

impl Header {
    /// Reads a header from the front of `bytes`; `None` if it is incomplete.
    pub fn peek(bytes: &[u8]) -> Option<Self> {
        let [a, b, c, sequence] = *bytes.first_chunk::<HEADER_LENGTH>()?;
        Some(Self { length: u32::from_le_bytes([a, b, c, 0]) as usize, sequence })
    }

    /// Encodes the header in wire format.
    pub fn encode(self) -> [u8; HEADER_LENGTH] {
        let [a, b, c, _] = (self.length as u32).to_le_bytes();
        [a, b, c, self.sequence]
    }
}

/// A framing error in received packets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum FrameError {
    /// The sequence id is not the expected one.
    #[error("packet out of order: got sequence id {found}, expected {expected}")]
    OutOfOrder {
        /// The expected sequence id.
        expected: u8,
        /// The sequence id received.
        found: u8,
    },
    /// The payload, summed over all its packets, exceeds the limit.
    #[error("packet is larger than {limit} bytes")]
    TooLarge {
        /// The limit in bytes.
        limit: usize,
    },
}

/// Extracts complete payloads from the front of a receive buffer.
///
/// Multi-packet payloads are reassembled in a separate buffer; all others are zero-copy slices.
#[derive(Debug, Default)]
pub struct Deframer {
    gathered: Option<BytesMut>,
}

impl Deframer {
    /// Creates a deframer with no partial payload.
    pub fn new() -> Self {
        Self::default()
    }

    /// Takes the next payload from `slab`; `None` if more bytes are needed. `sequence` is the
    /// expected id and is advanced. The limit is checked on the header, before allocating.
    pub fn next(
        &mut self,
        slab: &mut BytesMut,
        sequence: &mut u8,
        payload_max: usize,
    ) -> Result<Option<Bytes>, FrameError> {
        loop {
            let Some(header) = Header::peek(slab) else { return Ok(None) };
            if header.sequence != *sequence {
                return Err(FrameError::OutOfOrder { expected: *sequence, found: header.sequence });
            }
            let before = self.gathered.as_ref().map_or(0, BytesMut::len);
            if before + header.length > payload_max {
                return Err(FrameError::TooLarge { limit: payload_max });
            }
            if slab.len() < HEADER_LENGTH + header.length {
                return Ok(None);
            }
            let mut packet = slab.split_to(HEADER_LENGTH + header.length);
            bytes::Buf::advance(&mut packet, HEADER_LENGTH);
            *sequence = sequence.wrapping_add(1);
            let continues = header.length == PAYLOAD_MAX;
            match (&mut self.gathered, continues) {
                (None, false) => return Ok(Some(packet.freeze())),
                (None, true) => self.gathered = Some(packet),
                (Some(gathered), true) => gathered.extend_from_slice(&packet),
                (Some(gathered), false) => {
                    gathered.extend_from_slice(&packet);
                    return Ok(self.gathered.take().map(BytesMut::freeze));
                }
            }
        }
    }

    /// Whether a multi-packet payload is partly reassembled.
    pub fn is_gathering(&self) -> bool {
        self.gathered.is_some()
    }

    /// Returns how many more bytes the first packet in `slab` needs (at least 1), for sizing reads.
    pub fn missing(slab: &[u8]) -> usize {
        let needed = Header::peek(slab).map_or(HEADER_LENGTH, |h| HEADER_LENGTH + h.length);
        needed.saturating_sub(slab.len()).max(1)
    }
}

/// Appends `payload` as one or more packets.
pub fn encode(payload: &[u8], sequence: &mut u8, out: &mut BytesMut) {
    let mut rest = payload;
    loop {
        let length = rest.len().min(PAYLOAD_MAX);
        let (head, tail) = rest.split_at(length);
        out.reserve(HEADER_LENGTH + length);
        out.put_slice(&Header { length, sequence: *sequence }.encode());
        out.put_slice(head);
        *sequence = sequence.wrapping_add(1);
        rest = tail;
        // A payload that is an exact multiple of the maximum ends with an empty packet.
        if length < PAYLOAD_MAX {
            return;
        }
    }
}

/// Appends a packet header, followed by the payload that `write` produces in place.
pub fn encode_with(out: &mut BytesMut, sequence: &mut u8, write: impl FnOnce(&mut BytesMut)) {
    let start = out.len();
    out.put_slice(&[0; HEADER_LENGTH]);
    write(out);
    let length = out.len().saturating_sub(start + HEADER_LENGTH);
    if length < PAYLOAD_MAX {
        let header = Header { length, sequence: *sequence }.encode();
        out[start..start + HEADER_LENGTH].copy_from_slice(&header);
        *sequence = sequence.wrapping_add(1);
        return;
    }
    let payload = out.split_off(start + HEADER_LENGTH);
    out.truncate(start);
    encode(&payload, sequence, out);
}

/// Rewrites the sequence ids of the complete packets in `packets`, advancing `sequence`. Returns
/// their total size in bytes; a trailing partial packet is left untouched.
pub fn renumber(packets: &mut [u8], sequence: &mut u8) -> usize {
    let mut position = 0;
    while let Some(header) = packets.get(position..).and_then(Header::peek) {
        let end = position + HEADER_LENGTH + header.length;
        if end > packets.len() {
            break;
        }
        packets[position + 3] = *sequence;
        *sequence = sequence.wrapping_add(1);
        position = end;
    }
    position
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn payloads(bytes: &[u8], step: usize, max: usize) -> Result<Vec<Bytes>, FrameError> {
        let (mut slab, mut deframer, mut sequence) = (BytesMut::new(), Deframer::new(), 0);
        let mut found = Vec::new();
        for chunk in bytes.chunks(step.max(1)) {
            slab.extend_from_slice(chunk);
            while let Some(payload) = deframer.next(&mut slab, &mut sequence, max)? {
                found.push(payload);
            }
        }
        Ok(found)
    }

    proptest! {
        #[test]
        fn any_split_gives_the_same(
            given in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..300), 0..20),
            step in 1usize..50,
        ) {
            let (mut out, mut sequence) = (BytesMut::new(), 0);
            for payload in &given {
                encode(payload, &mut sequence, &mut out);
            }
            let whole = payloads(&out, out.len(), 1000).unwrap();
            prop_assert_eq!(&whole, &payloads(&out, step, 1000).unwrap());
            prop_assert_eq!(whole, given);
        }

        #[test]
        fn any_bytes_are_taken_or_refused(bytes in prop::collection::vec(any::<u8>(), 0..400)) {
            let _ = payloads(&bytes, 7, 1 << 20);
            let mut copy = bytes.clone();
            prop_assert!(renumber(&mut copy, &mut 250) <= bytes.len());
        }
    }

    #[test]
    fn large_payloads_are_split_and_joined() {
        for length in [PAYLOAD_MAX - 1, PAYLOAD_MAX, PAYLOAD_MAX + 1, 2 * PAYLOAD_MAX] {
            let payload: Vec<u8> = (0..length).map(|i| (i % 251) as u8).collect();
            let (mut out, mut sequence) = (BytesMut::new(), 0);
            encode(&payload, &mut sequence, &mut out);
            assert_eq!(usize::from(sequence), length / PAYLOAD_MAX + 1);
            let (mut in_place, mut number) = (BytesMut::new(), 0);
            encode_with(&mut in_place, &mut number, |out| out.extend_from_slice(&payload));
            assert!(in_place == out && number == sequence);
            let found = payloads(&out, 1 << 20, length).unwrap();
            assert!(found.len() == 1 && found[0] == payload);
            assert_eq!(
                payloads(&out, 1 << 20, length - 1),
                Err(FrameError::TooLarge { limit: length - 1 })
            );
        }
    }

    #[test]
    fn order_and_limit_are_checked_on_the_header() {
        let mut slab = BytesMut::from(&[1, 0, 0, 5, b'x'][..]);
        let error = Deframer::new().next(&mut slab, &mut 0, 100).unwrap_err();
        assert_eq!(error, FrameError::OutOfOrder { expected: 0, found: 5 });
        let mut slab = BytesMut::from(&[101, 0, 0, 0][..]);
        let error = Deframer::new().next(&mut slab, &mut 0, 100).unwrap_err();
        assert_eq!(error, FrameError::TooLarge { limit: 100 });
    }
}
