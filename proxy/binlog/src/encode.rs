//! Frames binlog events, and encodes those that a replication source generates for one reader.

use crate::{
    control::Checksum,
    header::{EventFlags, HEADER_LENGTH},
};

/// Size of an event's checksum in bytes.
pub const CHECKSUM_LENGTH: usize = 4;
/// The offset of a binlog file's first event.
pub const FIRST_OFFSET: u64 = 4;

/// Event type codes.
#[expect(missing_docs, reason = "the names are the servers' own")]
pub mod code {
    pub const QUERY: u8 = 2;
    pub const ROTATE: u8 = 4;
    pub const FORMAT_DESCRIPTION: u8 = 15;
    pub const XID: u8 = 16;
    pub const TABLE_MAP: u8 = 19;
    pub const INCIDENT: u8 = 26;
    pub const HEARTBEAT: u8 = 27;
    pub const MYSQL_GTID: u8 = 33;
    pub const PREVIOUS_GTIDS: u8 = 35;
    pub const MARIADB_GTID: u8 = 162;
    pub const MARIADB_GTID_LIST: u8 = 163;
}

/// The fields of an event header that do not depend on its body.
#[derive(Clone, Copy, Debug)]
pub struct Frame {
    /// Event time in seconds since the Unix epoch.
    pub timestamp: u32,
    /// The event type code.
    pub kind: u8,
    /// The source's `server_id`.
    pub server_id: u32,
    /// The event flags.
    pub flags: EventFlags,
    /// Whether the event ends with a checksum.
    pub checksum: Checksum,
}

impl Frame {
    /// Appends an event. `end` computes its end position from its length.
    pub fn write(
        self,
        out: &mut Vec<u8>,
        end: impl FnOnce(u32) -> u32,
        body: impl FnOnce(&mut Vec<u8>),
    ) {
        let start = out.len();
        out.extend(self.timestamp.to_le_bytes());
        out.push(self.kind);
        out.extend(self.server_id.to_le_bytes());
        out.extend([0; 8]);
        out.extend(self.flags.bits().to_le_bytes());
        body(out);
        let has_checksum = self.checksum == Checksum::Crc32;
        let length = (out.len() - start + CHECKSUM_LENGTH * usize::from(has_checksum)) as u32;
        out[start + 9..start + 13].copy_from_slice(&length.to_le_bytes());
        out[start + 13..start + 17].copy_from_slice(&end(length).to_le_bytes());
        if has_checksum {
            let checksum = crc32fast::hash(&out[start..]);
            out.extend(checksum.to_le_bytes());
        }
    }

    /// Returns an event with the end position `end`.
    pub fn event(self, end: u32, body: &[u8]) -> Vec<u8> {
        let mut event = Vec::with_capacity(HEADER_LENGTH + body.len() + CHECKSUM_LENGTH);
        self.write(&mut event, |_| end, |out| out.extend_from_slice(body));
        event
    }
}

/// Returns the body of a rotate event.
pub fn rotate(file: &str, offset: u64) -> Vec<u8> {
    [&offset.to_le_bytes(), file.as_bytes()].concat()
}

/// Returns the body of a query event. `variables` are its encoded status variables.
pub fn query(database: &str, variables: &[u8], sql: &[u8]) -> Vec<u8> {
    // The thread id and the execution time are 0.
    let mut body = vec![0; 8];
    body.push(database.len() as u8);
    body.extend([0, 0]);
    body.extend((variables.len() as u16).to_le_bytes());
    body.extend_from_slice(variables);
    body.extend_from_slice(database.as_bytes());
    body.push(0);
    body.extend_from_slice(sql);
    body
}

/// Appends a length-encoded integer.
pub fn lenenc(out: &mut Vec<u8>, number: u64) {
    let (prefix, length) = match number {
        0..=0xfa => return out.push(number as u8),
        0xfb..=0xffff => (0xfc, 2),
        0x1_0000..=0xff_ffff => (0xfd, 3),
        _ => (0xfe, 8),
    };
    out.push(prefix);
    out.extend_from_slice(&number.to_le_bytes()[..length]);
}

pub(crate) fn lenenc_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    lenenc(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// Packs bits into bytes, least significant bit first.
pub(crate) fn bitmap(bits: impl IntoIterator<Item = bool>) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (at, bit) in bits.into_iter().enumerate() {
        bytes.resize(at / 8 + 1, 0);
        bytes[at / 8] |= u8::from(bit) << (at % 8);
    }
    bytes
}

/// Overwrites a field inside an event, and renews the checksum if it had a valid one.
pub fn patch(event: &[u8], at: usize, field: &[u8]) -> bytes::Bytes {
    let (mut patched, end) = (event.to_vec(), event.len() - CHECKSUM_LENGTH);
    patched[at..at + field.len()].copy_from_slice(field);
    if event[end..] == crc32fast::hash(&event[..end]).to_le_bytes() {
        let checksum = crc32fast::hash(&patched[..end]);
        patched[end..].copy_from_slice(&checksum.to_le_bytes());
    }
    patched.into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Decoder, EventBody};

    #[test]
    fn encoded_events_decode() {
        for checksum in [Checksum::None, Checksum::Crc32] {
            let flags = EventFlags::default();
            let frame = Frame { timestamp: 1, kind: code::QUERY, server_id: 7, flags, checksum };
            let event = frame.event(99, &query("d", &[0, 1, 2, 3, 4], b"DO 1"));
            let event = Decoder::new(checksum).decode(event.into()).expect("an event");
            let EventBody::Query(found) = event.body else { panic!("{event:?}") };
            assert_eq!((event.header.end, &*found.database, &*found.sql), (99, "d", &b"DO 1"[..]));
        }
    }
}
