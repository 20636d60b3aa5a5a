//! The binlog event decoder. Verifies checksums, tracks the table maps that rows events refer to,
//! decompresses events, and rejects unsupported ones.

mod payload;

use crate::{
    control::{self, Checksum, Family, FormatDescription, Heartbeat, Query, Rotate},
    encode::CHECKSUM_LENGTH,
    error::DecodeError,
    gtid::{
        mariadb::{self, MariadbGtid, MariadbGtidEvent},
        mysql::{GtidSet, MysqlGtidEvent},
    },
    header::{EventFlags, EventHeader, EventKind, HEADER_LENGTH, RowsKind},
    reader::Reader,
    rows::{RawRows, Rows},
    table_map::TableMap,
};
use bytes::Bytes;
use payload::PayloadEvents;
use std::{collections::HashMap, sync::Arc};

/// Maximum event size in bytes, also after decompression. Equals the servers' packet size limit.
pub const EVENT_MAX: usize = 1 << 30;
/// Maximum number of table maps per statement.
const TABLES_MAX: usize = 16_384;

/// A decoded binlog event.
#[derive(Clone, Debug)]
pub struct Event {
    /// The common event header.
    pub header: EventHeader,
    /// The type-specific content.
    pub body: EventBody,
    /// The encoded content, without the checksum.
    pub data: Bytes,
}

/// The decoded content of a binlog event.
#[derive(Clone, Debug)]
pub enum EventBody {
    /// The format description event that starts every binlog file.
    Format(FormatDescription),
    /// A switch to another binlog file. Also the first event of a stream, naming its file.
    Rotate(Rotate),
    /// The server shut down; the binlog continues in the next file.
    Stop,
    /// A heartbeat on an idle stream.
    Heartbeat(Heartbeat),
    /// A query event, which holds a SQL statement.
    Query(Query),
    /// `XID_EVENT`: a transaction commit, with its XID.
    Xid(u64),
    /// A MariaDB GTID event, which starts a transaction.
    MariadbGtid(MariadbGtidEvent),
    /// The last GTID of each replication domain before this file.
    MariadbGtidList(Vec<MariadbGtid>),
    /// A MySQL GTID event, which starts a transaction.
    MysqlGtid(MysqlGtidEvent),
    /// The encoded set of all GTIDs before this file; see [`GtidSet::decode`].
    PreviousGtids(Bytes),
    /// The original SQL of the following rows events (`ROWS_QUERY` or `ANNOTATE_ROWS`).
    Statement(Bytes),
    /// The table map for the rows events that follow.
    TableMap(Arc<TableMap>),
    /// A write, update or delete rows event.
    Rows(Rows),
    /// A dummy rows event that only marks the end of a statement.
    StatementEnd,
    /// `TRANSACTION_PAYLOAD_EVENT`: all events of one transaction, decompressed.
    Payload(Vec<Event>),
    /// An ignorable event that changes no data.
    Ignored,
}

/// Decodes the events of one stream, in order.
#[derive(Clone, Debug)]
pub struct Decoder {
    checksum: Checksum,
    family: Family,
    table_id_length: usize,
    tables: HashMap<u64, Arc<TableMap>>,
}

impl Decoder {
    /// Creates a decoder for a stream requested with checksum algorithm `asked`. Each file's format
    /// description event then sets the actual algorithm.
    pub fn new(asked: Checksum) -> Self {
        Self { checksum: asked, family: Family::Mysql, table_id_length: 6, tables: HashMap::new() }
    }

    /// Decodes one complete event, including its checksum.
    pub fn decode(&mut self, event: Bytes) -> Result<Event, DecodeError> {
        if event.len() > EVENT_MAX {
            return Err(DecodeError::TooLarge { field: "event", limit: EVENT_MAX });
        }
        let header = EventHeader::decode(&event)?;
        if EventKind::from_byte(header.kind) == Some(EventKind::FormatDescription) {
            return self.format(header, &event);
        }
        let data = self.verified_data(header, &event)?;
        let body = self.body(header, data.clone(), false)?;
        Ok(Event { header, body, data })
    }

    /// Like [`Decoder::decode`], but yields the events of a transaction payload one at a time, so
    /// their total size has no limit.
    pub fn decode_each(
        &mut self,
        event: Bytes,
    ) -> impl Iterator<Item = Result<Event, DecodeError>> + Send {
        let is_payload =
            |it: &EventHeader| EventKind::from_byte(it.kind) == Some(EventKind::TransactionPayload);
        let payload = EventHeader::decode(&event).ok().filter(is_payload);
        let open = |header| PayloadEvents::open(self.verified_data(header, &event)?);
        let (only, inner) = match payload.map(open) {
            Some(Ok(inner)) => (None, Some(inner)),
            Some(Err(error)) => (Some(Err(error)), None),
            None => (Some(self.decode(event)), None),
        };
        only.into_iter().chain(inner.into_iter().flatten().map(|it| self.inner_event(&it?)))
    }

    fn verified_data(&self, header: EventHeader, event: &Bytes) -> Result<Bytes, DecodeError> {
        let end = match self.checksum {
            Checksum::None => event.len(),
            Checksum::Crc32 => verify_checksum(event, header)?,
        };
        Ok(event.slice(HEADER_LENGTH..end))
    }

    /// Decodes a format description event and adopts its settings. This event has a checksum field
    /// even when checksums are off.
    fn format(&mut self, header: EventHeader, event: &Bytes) -> Result<Event, DecodeError> {
        let format = FormatDescription::decode(event.slice(HEADER_LENGTH..))?;
        if format.checksum == Checksum::Crc32 {
            verify_checksum(event, header)?;
        }
        self.checksum = format.checksum;
        self.family = format.family();
        self.table_id_length = format.table_id_length;
        self.tables.clear();
        let data = event.slice(HEADER_LENGTH..event.len() - CHECKSUM_LENGTH);
        Ok(Event { header, body: EventBody::Format(format), data })
    }

    fn body(
        &mut self,
        header: EventHeader,
        body: Bytes,
        in_payload: bool,
    ) -> Result<EventBody, DecodeError> {
        let Some(kind) = EventKind::from_byte(header.kind) else {
            if header.flags.is_ignorable() {
                return Ok(EventBody::Ignored);
            }
            return Err(DecodeError::UnknownEvent { kind: header.kind, end: header.end });
        };
        Ok(match kind {
            EventKind::Query | EventKind::CompressedQuery => {
                let mut query = Query::decode(body, kind == EventKind::CompressedQuery)?;
                query.status.is_thread_specific =
                    header.flags.contains(crate::header::EventFlags::THREAD_SPECIFIC);
                EventBody::Query(query)
            }
            EventKind::Stop => EventBody::Stop,
            EventKind::Rotate => EventBody::Rotate(Rotate::decode(body)?),
            EventKind::FormatDescription => {
                return Err(DecodeError::Invalid { field: "format description inside a payload" });
            }
            EventKind::Xid => EventBody::Xid(Reader::new(body).u64("transaction XID")?),
            EventKind::TableMap => EventBody::TableMap(self.table(body)?),
            EventKind::Rows(kind) => self.rows(body, kind)?,
            EventKind::Incident => return Err(control::incident(body, header.end)?),
            EventKind::Heartbeat => EventBody::Heartbeat(Heartbeat::decode(body, header.end)?),
            EventKind::HeartbeatV2 => EventBody::Heartbeat(Heartbeat::decode_v2(body)?),
            EventKind::RowsQuery => {
                let mut reader = Reader::new(body);
                // Skip the 1-byte length, which is too small for most statements.
                reader.skip(1, "statement")?;
                EventBody::Statement(reader.rest())
            }
            EventKind::AnnotateRows => EventBody::Statement(body),
            EventKind::MysqlGtid => EventBody::MysqlGtid(MysqlGtidEvent::decode(body, false)?),
            EventKind::AnonymousGtid => EventBody::MysqlGtid(MysqlGtidEvent::decode(body, true)?),
            EventKind::TaggedGtid => EventBody::MysqlGtid(MysqlGtidEvent::decode_tagged(body)?),
            EventKind::PreviousGtids => {
                GtidSet::decode(body.clone())?;
                EventBody::PreviousGtids(body)
            }
            EventKind::TransactionPayload if in_payload => {
                return Err(DecodeError::Invalid { field: "nested transaction payload" });
            }
            EventKind::TransactionPayload => EventBody::Payload(self.payload(body)?),
            EventKind::MariadbGtid => {
                EventBody::MariadbGtid(MariadbGtidEvent::decode(body, header.server_id)?)
            }
            EventKind::MariadbGtidList => EventBody::MariadbGtidList(mariadb::decode_list(body)?),
            EventKind::BinlogCheckpoint
            | EventKind::StartEncryption
            | EventKind::GroupReplication
            | EventKind::QueryContext
            | EventKind::Ignorable => EventBody::Ignored,
            EventKind::Unsupported(event, advice) => {
                return Err(DecodeError::Unsupported { event, end: header.end, advice });
            }
        })
    }

    fn table(&mut self, body: Bytes) -> Result<Arc<TableMap>, DecodeError> {
        let table = Arc::new(TableMap::decode(body, self.family, self.table_id_length)?);
        if self.tables.len() >= TABLES_MAX {
            let field = "table maps per statement";
            return Err(DecodeError::TooLarge { field, limit: TABLES_MAX });
        }
        self.tables.insert(table.id, Arc::clone(&table));
        Ok(table)
    }

    fn rows(&mut self, body: Bytes, kind: RowsKind) -> Result<EventBody, DecodeError> {
        let raw = RawRows::decode(body, kind, self.table_id_length)?;
        let (table_id, ends) = (raw.table_id, raw.ends_statement());
        let body = match self.tables.get(&table_id) {
            Some(table) => EventBody::Rows(raw.of(Arc::clone(table), kind)?),
            None if raw.is_dummy() => EventBody::StatementEnd,
            None => return Err(DecodeError::UnknownTable { table_id }),
        };
        if ends {
            self.tables.clear();
        }
        Ok(body)
    }

    fn payload(&mut self, body: Bytes) -> Result<Vec<Event>, DecodeError> {
        let events = PayloadEvents::open(body)?;
        if events.remaining > EVENT_MAX as u64 {
            return Err(DecodeError::TooLarge { field: "transaction payload", limit: EVENT_MAX });
        }
        events.map(|event| self.inner_event(&event?)).collect()
    }

    /// Decodes an event of a payload, which has no checksum of its own.
    fn inner_event(&mut self, event: &Bytes) -> Result<Event, DecodeError> {
        let header = EventHeader::decode(event)?;
        let data = event.slice(HEADER_LENGTH..);
        Ok(Event { header, body: self.body(header, data.clone(), true)?, data })
    }
}

/// Verifies the event's checksum and returns the offset at which its body ends. The checksum does
/// not cover the in-use flag, which is set in the first event of an open binlog file.
fn verify_checksum(event: &Bytes, header: EventHeader) -> Result<usize, DecodeError> {
    let end = event
        .len()
        .checked_sub(CHECKSUM_LENGTH)
        .filter(|end| *end >= HEADER_LENGTH)
        .ok_or(DecodeError::Truncated { field: "checksum" })?;
    let (bytes, checksum) = event.split_at(end);
    let expected = checksum.try_into().map(u32::from_le_bytes).ok();
    let found = if !header.flags.contains(EventFlags::IN_USE) {
        crc32fast::hash(bytes)
    } else {
        let mut hasher = crc32fast::Hasher::new();
        let flags = header.flags.difference(EventFlags::IN_USE).bits().to_le_bytes();
        hasher.update(&bytes[..HEADER_LENGTH - 2]);
        hasher.update(&flags);
        hasher.update(&bytes[HEADER_LENGTH..]);
        hasher.finalize()
    };
    if expected == Some(found) {
        Ok(end)
    } else {
        Err(DecodeError::Checksum { kind: header.kind, end: header.end })
    }
}

#[cfg(test)]
mod tests;
