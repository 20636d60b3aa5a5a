//! The common binlog event header and the known event types.
//!
//! Sources: "Binlog Event Header" in MySQL's internals documentation, "2-Binlog Event Header" and
//! the event pages of MariaDB's knowledge base.

use crate::{error::DecodeError, reader::Reader};
use bitflags::bitflags;
use bytes::Bytes;

/// Size of the event header in bytes, in all supported versions.
pub const HEADER_LENGTH: usize = 19;

/// The flags field of an event header.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EventFlags(u16);

bitflags! {
    impl EventFlags: u16 {
        /// The binlog file has not been closed. Set in the first event of the active file.
        const IN_USE = 0x01;
        /// A statement depends on its connection, as through a temporary table.
        const THREAD_SPECIFIC = 0x04;
        /// A query event's database is only for filters; it need not exist.
        const SUPPRESS_USE = 0x08;
        /// The server generated the event for this stream; it is not in any binlog file.
        const ARTIFICIAL = 0x20;
        /// A reader that does not recognize the event type may skip the event.
        const IGNORABLE = 0x80;
    }
}

impl EventFlags {
    /// Whether the `ARTIFICIAL` flag is set.
    pub fn is_artificial(self) -> bool {
        self.contains(Self::ARTIFICIAL)
    }

    /// Whether the `IGNORABLE` flag is set.
    pub fn is_ignorable(self) -> bool {
        self.contains(Self::IGNORABLE)
    }
}

/// The common header that precedes every event body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EventHeader {
    /// Event time in seconds since the Unix epoch.
    pub timestamp: u32,
    /// The event type code.
    pub kind: u8,
    /// The `server_id` of the server that first executed the change.
    pub server_id: u32,
    /// Event size in bytes, including the header and the checksum.
    pub length: u32,
    /// The end position of the event in its file. It is 0 in artificial events and, from MariaDB
    /// 11.4, in events inside a transaction.
    pub end: u32,
    /// The event flags.
    pub flags: EventFlags,
}

impl EventHeader {
    /// Decodes the header of a complete event, which must include its checksum.
    pub fn decode(event: &Bytes) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(event.clone());
        let header = Self {
            timestamp: reader.u32("timestamp")?,
            kind: reader.u8("event type")?,
            server_id: reader.u32("server id")?,
            length: reader.u32("event length")?,
            end: reader.u32("end position")?,
            flags: EventFlags(reader.u16("event flags")?),
        };
        if usize::try_from(header.length) != Ok(event.len()) {
            return Err(DecodeError::Invalid { field: "event length" });
        }
        Ok(header)
    }
}

/// A binlog event type, as this crate classifies it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are the servers' own")]
pub enum EventKind {
    Query,
    Stop,
    Rotate,
    FormatDescription,
    Xid,
    TableMap,
    Rows(RowsKind),
    Incident,
    Heartbeat,
    HeartbeatV2,
    RowsQuery,
    MysqlGtid,
    AnonymousGtid,
    TaggedGtid,
    PreviousGtids,
    TransactionPayload,
    AnnotateRows,
    BinlogCheckpoint,
    MariadbGtid,
    MariadbGtidList,
    CompressedQuery,
    /// The rest of the file is encrypted. The server decrypts the events that it sends.
    StartEncryption,
    /// A Group Replication event, which carries no row data and is ignored.
    GroupReplication,
    /// `INTVAR`, `RAND` or `USER_VAR`, for the next query. In row format, that may be a trigger's
    /// `SAVEPOINT`.
    QueryContext,
    /// An event whose type marks it as ignorable.
    Ignorable,
    /// A known but unsupported type: its name, and advice for the error message.
    Unsupported(&'static str, &'static str),
}

/// The operation and format of a rows event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RowsKind {
    /// Whether the rows were inserted, updated or deleted.
    pub change: crate::rows::ChangeKind,
    /// Whether this is a version 2 event, whose post-header has an extra-data field.
    pub extra: bool,
    /// Whether the rows are compressed (MariaDB's `log_bin_compress`).
    pub compressed: bool,
}

const STATEMENT: &str = "logged in statement format; set binlog_format=ROW for all sessions";
const XA: &str = "XA transactions are not supported; commit without XA";
const PARTIAL: &str = "set binlog_row_value_options='' (no PARTIAL_JSON) for all sessions";
const OLD: &str = "the event was written by a server version that is too old";

impl EventKind {
    /// Classifies an event type code; `None` if it is unknown.
    pub fn from_byte(byte: u8) -> Option<Self> {
        use crate::rows::ChangeKind::{Delete, Insert, Update};
        let rows = |change, extra, compressed| Self::Rows(RowsKind { change, extra, compressed });
        Some(match byte {
            1 => Self::Unsupported("START_EVENT_V3", OLD),
            2 => Self::Query,
            3 => Self::Stop,
            4 => Self::Rotate,
            5 | 13 | 14 => Self::QueryContext,
            6..=12 => Self::Unsupported("LOAD", STATEMENT),
            15 => Self::FormatDescription,
            16 => Self::Xid,
            17 => Self::Unsupported("BEGIN_LOAD_QUERY", STATEMENT),
            18 => Self::Unsupported("EXECUTE_LOAD_QUERY", STATEMENT),
            19 => Self::TableMap,
            20..=22 => Self::Unsupported("PRE_GA_ROWS", OLD),
            23 => rows(Insert, false, false),
            24 => rows(Update, false, false),
            25 => rows(Delete, false, false),
            26 => Self::Incident,
            27 => Self::Heartbeat,
            28 => Self::Ignorable,
            29 => Self::RowsQuery,
            30 => rows(Insert, true, false),
            31 => rows(Update, true, false),
            32 => rows(Delete, true, false),
            33 => Self::MysqlGtid,
            34 => Self::AnonymousGtid,
            35 => Self::PreviousGtids,
            36 | 37 => Self::GroupReplication,
            38 => Self::Unsupported("XA_PREPARE", XA),
            39 => Self::Unsupported("PARTIAL_UPDATE_ROWS", PARTIAL),
            40 => Self::TransactionPayload,
            41 => Self::HeartbeatV2,
            42 => Self::TaggedGtid,
            160 => Self::AnnotateRows,
            161 => Self::BinlogCheckpoint,
            162 => Self::MariadbGtid,
            163 => Self::MariadbGtidList,
            164 => Self::StartEncryption,
            165 => Self::CompressedQuery,
            166 => rows(Insert, false, true),
            167 => rows(Update, false, true),
            168 => rows(Delete, false, true),
            169 => rows(Insert, true, true),
            170 => rows(Update, true, true),
            171 => rows(Delete, true, true),
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_must_tell_the_events_length() {
        let mut bytes = vec![0u8; HEADER_LENGTH];
        bytes[4] = 16;
        bytes[9] = HEADER_LENGTH as u8;
        let header = EventHeader::decode(&Bytes::from(bytes.clone())).expect("a header");
        assert_eq!((header.kind, header.length), (16, 19));
        bytes.push(0);
        assert!(EventHeader::decode(&Bytes::from(bytes)).is_err());
        assert!(EventHeader::decode(&Bytes::from_static(&[0; 18])).is_err());
    }

    #[test]
    fn types_that_no_server_writes_are_unknown() {
        for byte in [0u8, 43, 100, 159, 172, 255] {
            assert_eq!(EventKind::from_byte(byte), None, "{byte}");
        }
    }
}
