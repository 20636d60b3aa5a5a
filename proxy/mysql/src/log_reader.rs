//! Reads a server's binlog byte for byte as it is on disk, for archiving.

use crate::{
    account::Endpoint,
    connection::{Connection, Error},
    stream::BinlogStream,
};
use bytes::Bytes;
use shardline_binlog::{
    Decoder, EventBody, EventHeader, EventKind, control::Checksum, position::Position,
    request::DumpFlags,
};

/// An item read from the binlog.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BinlogItem {
    /// The following events belong to this file, starting at this offset.
    File(Position),
    /// An event, exactly as stored in the file.
    Event(Bytes),
    /// A heartbeat: there was no event for 1 s.
    Heartbeat,
}

/// A raw binlog stream.
pub struct LogReader {
    events: BinlogStream,
    at: Position,
}

impl LogReader {
    /// Starts a binlog dump at `from`, which must be the end of an event or offset 4.
    ///
    /// # Errors
    /// The server is unreachable or has purged that position.
    pub async fn open(endpoint: &Endpoint, from: &Position) -> Result<Self, Error> {
        let mut connection = Connection::open(endpoint).await?;
        connection.one("SET NAMES utf8mb4").await?;
        // Request every event; otherwise the copy is shorter than the file.
        let flags = DumpFlags { annotate_rows: true, ..DumpFlags::default() };
        Ok(Self { events: BinlogStream::open(connection, flags, from).await?, at: from.clone() })
    }

    /// Reads the next item.
    ///
    /// # Errors
    /// The connection is lost, or an event is missing, as happens with encrypted files.
    pub async fn next(&mut self) -> Result<BinlogItem, Error> {
        loop {
            let event = self.events.wait().await?;
            let unreadable = |reason: String| Error::Binlog(format!("at {}: {reason}", self.at));
            let header =
                EventHeader::decode(&event).map_err(|error| unreadable(error.to_string()))?;
            match EventKind::from_byte(header.kind) {
                Some(EventKind::Heartbeat | EventKind::HeartbeatV2) => {
                    return Ok(BinlogItem::Heartbeat);
                }
                Some(EventKind::Rotate) if header.end == 0 || header.flags.is_artificial() => {
                    self.at = rotation(event)?;
                    return Ok(BinlogItem::File(self.at.clone()));
                }
                // A dump that starts within a file repeats the file's first events.
                Some(EventKind::FormatDescription | EventKind::StartEncryption)
                    if header.end == 0 => {}
                _ if header.flags.is_artificial() => {}
                Some(EventKind::StartEncryption) => {
                    let reason = "an encrypted binlog cannot be archived: turn encrypt_binlog off, \
                                  or use full backups";
                    return Err(unreadable(reason.to_owned()));
                }
                _ => {
                    let end = self.at.offset + event.len() as u64;
                    if end != self.events.offset() {
                        let reason = format!(
                            "gap before the event that ends at offset {}; check whether the \
                             binlog is encrypted",
                            self.events.offset()
                        );
                        return Err(unreadable(reason));
                    }
                    self.at.offset = end;
                    return Ok(BinlogItem::Event(event));
                }
            }
        }
    }
}

/// The position that a rotate event names. It has a checksum only if the previous file has them.
///
/// # Errors
/// It is no such event.
pub fn rotation(event: Bytes) -> Result<Position, Error> {
    let decode = |checksum| match Decoder::new(checksum).decode(event.clone()).ok()?.body {
        EventBody::Rotate(it) => Some(Position { file: it.file.to_string(), offset: it.position }),
        _ => None,
    };
    let found = decode(Checksum::Crc32).or_else(|| decode(Checksum::None));
    found.ok_or_else(|| Error::Binlog("a rotate event is corrupt".to_owned()))
}
