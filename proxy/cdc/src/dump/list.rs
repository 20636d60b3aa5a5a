//! `SHOW BINLOG EVENTS`.

use super::{
    locate::{events_of, kind, locate, purged},
    request::Start,
};
use crate::{CdcError, ClusterBinlog, store::Store};
use bytes::Bytes;
use shardline_binlog::{
    ChangeKind, DecodeError, Decoder, Event, EventBody, Family,
    control::Checksum,
    encode::{FIRST_OFFSET, code},
    gtid::GtidSet,
    header::EventFlags,
};

/// Maximum number of events in one result, and of bytes in their descriptions.
const EVENTS_MAX: usize = 1_000_000;
const BYTES_MAX: usize = 256 << 20;
/// Size of a table id, at the start of table map and rows events.
const TABLE_ID_LENGTH: usize = 6;

/// The events of one file that a statement asks for.
#[derive(Clone, Debug)]
pub struct Selection {
    /// The file; empty for the oldest one.
    pub file: String,
    /// The offset of the first event.
    pub from: u64,
    /// How many events are skipped from there.
    pub skipped: u64,
    /// The maximum number of events.
    pub limit: u64,
}

impl ClusterBinlog {
    /// Returns the rows of `SHOW BINLOG EVENTS`.
    ///
    /// # Errors
    /// The position is invalid, or the result would be too large.
    pub async fn list_events(&self, wanted: Selection) -> Result<Vec<[Vec<u8>; 6]>, CdcError> {
        let settings = self.settings().ok_or_else(CdcError::disabled)?;
        let identity = self.identity(&settings);
        let mut store = Store::open(self, settings.id, settings.shard).await?;
        let start =
            locate(&mut store, &identity, &Start::Position(wanted.file, wanted.from)).await?;
        let (file, mut next) = start.segment;

        let mut decoder = Decoder::new(Checksum::Crc32);
        let header = store.segment_at((file, FIRST_OFFSET)).await?.ok_or_else(purged)?;
        let format = events_of(header).await?.into_iter().next().ok_or_else(purged)?.1;
        decoder.decode(format).map_err(damaged)?;

        let (mut rows, mut bytes, mut skipped) = (Vec::new(), 0, 0);
        loop {
            let mut segments = store.segments_from((file, next)).await?;
            segments.retain(|it| it.place.0 == file);
            if segments.first().is_none_or(|it| it.place.1 != next) {
                return if segments.is_empty() { Ok(rows) } else { Err(purged()) };
            }
            for segment in segments {
                for (offset, event) in events_of(segment).await? {
                    next = offset + event.len() as u64;
                    // A rows event needs the table map before it.
                    let (name, info) =
                        describe(event, &mut decoder, identity.family).map_err(damaged)?;
                    skipped += u64::from(offset >= start.offset);
                    if skipped <= wanted.skipped {
                        continue;
                    }
                    if rows.len() as u64 == wanted.limit {
                        return Ok(rows);
                    }
                    bytes += info.len();
                    if rows.len() == EVENTS_MAX || bytes > BYTES_MAX {
                        return Err(CdcError::Invalid(format!(
                            "the result has over {EVENTS_MAX} events or {BYTES_MAX} bytes; add LIMIT"
                        )));
                    }
                    let [offset, server, end] = [offset, identity.server_id.into(), next]
                        .map(|it| it.to_string().into_bytes());
                    rows.push([
                        identity.file_name(file).into(),
                        offset,
                        name.into(),
                        server,
                        end,
                        info,
                    ]);
                }
            }
        }
    }
}

fn damaged(error: DecodeError) -> CdcError {
    CdcError::Invalid(format!("a stored event is damaged: {error}"))
}

/// Returns an event's `Event_type` and `Info`.
fn describe(
    event: Bytes,
    decoder: &mut Decoder,
    family: Family,
) -> Result<(String, Vec<u8>), DecodeError> {
    if kind(&event) == code::INCIDENT {
        return Ok(("Incident".into(), "#1 (LOST_EVENTS)".into()));
    }
    let Event { header, body, data } = decoder.decode(event)?;
    let table_id =
        || data.iter().take(TABLE_ID_LENGTH).rfold(0_u64, |id, it| id << 8 | u64::from(*it));
    let (name, info) = match body {
        EventBody::Query(query) => {
            let is_shown =
                !query.database.is_empty() && !header.flags.contains(EventFlags::SUPPRESS_USE);
            let database = shardline_model::sql::quote_identifier(&query.database);
            let prefix = if is_shown { format!("use {database}; ") } else { String::new() };
            return Ok(("Query".into(), [prefix.as_bytes(), &query.sql].concat()));
        }
        EventBody::Rows(rows) => {
            let verb = match rows.change() {
                ChangeKind::Insert => "Write",
                ChangeKind::Update => "Update",
                ChangeKind::Delete => "Delete",
            };
            let version = if family == Family::Mariadb { "_v1" } else { "" };
            let flags = if rows.ends_statement() { " flags: STMT_END_F" } else { "" };
            return Ok((
                format!("{verb}_rows{version}"),
                format!("table_id: {}{flags}", table_id()).into(),
            ));
        }
        EventBody::Format(format) => {
            ("Format_desc", format!("Server ver: {}, Binlog ver: 4", format.server_version))
        }
        EventBody::MariadbGtidList(gtids) => {
            let gtids = Vec::from_iter(gtids.iter().map(ToString::to_string));
            ("Gtid_list", format!("[{}]", gtids.join(",")))
        }
        EventBody::PreviousGtids(set) => ("Previous_gtids", GtidSet::decode(set)?.to_string()),
        EventBody::MariadbGtid(event) => {
            ("Gtid", format!("{}GTID {}", if event.standalone { "" } else { "BEGIN " }, event.gtid))
        }
        EventBody::MysqlGtid(event) => {
            let source = event.source.map(|it| it.to_string()).unwrap_or_default();
            ("Gtid", format!("SET @@SESSION.GTID_NEXT= '{source}:{}'", event.number))
        }
        EventBody::TableMap(map) => {
            ("Table_map", format!("table_id: {} ({}.{})", table_id(), map.database, map.table))
        }
        EventBody::Xid(xid) => ("Xid", format!("COMMIT /* xid={xid} */")),
        EventBody::Rotate(next) => ("Rotate", format!("{};pos={}", next.file, next.position)),
        _ => return Err(DecodeError::UnknownEvent { kind: header.kind, end: header.end }),
    };
    Ok((name.into(), info.into()))
}
