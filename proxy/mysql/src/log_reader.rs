//! Reads a server's binlog byte for byte as its files have it, for whoever keeps copies of them.

use crate::{
    account::Endpoint,
    connection::{Connection, Error},
    stream::BinlogStream,
};
use bytes::Bytes;
use shardline_binlog::{
    Body, Decoder, EventHeader, EventKind, control::Checksum, header::HEADER_LENGTH,
    position::Position, request::DumpFlags,
};

/// What comes next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Piece {
    /// What follows belongs into this file, behind so many bytes.
    File(Position),
    /// An event, as it is in the file.
    Event(Bytes),
    /// For a second there was nothing.
    Quiet,
}

/// A log that is being read.
pub struct LogReader {
    events: BinlogStream,
    at: Position,
}

impl LogReader {
    /// Asks for everything from a position on, which is the end of an event or 4.
    ///
    /// # Errors
    /// The server cannot be reached or does not have it any more.
    pub async fn open(endpoint: &Endpoint, from: &Position) -> Result<Self, Error> {
        let mut connection = Connection::open(endpoint).await?;
        connection.one("SET NAMES utf8mb4").await?;
        // All events count, or the copy is not as long as the file.
        let flags = DumpFlags { annotate_rows: true, ..DumpFlags::default() };
        Ok(Self { events: BinlogStream::open(connection, flags, from).await?, at: from.clone() })
    }

    /// What comes next.
    ///
    /// # Errors
    /// The connection breaks, or an event is missing, as in files that are encrypted.
    pub async fn next(&mut self) -> Result<Piece, Error> {
        loop {
            let event = self.events.wait().await?;
            let unreadable = |reason: String| Error::Binlog(format!("at {}: {reason}", self.at));
            let header =
                EventHeader::decode(&event).map_err(|error| unreadable(error.to_string()))?;
            match EventKind::from_byte(header.kind) {
                Some(EventKind::Heartbeat | EventKind::HeartbeatV2) => return Ok(Piece::Quiet),
                Some(EventKind::Rotate) if header.end == 0 || header.flags.is_artificial() => {
                    let event = Decoder::new(Checksum::Crc32).decode(event);
                    let event = event.map_err(|error| unreadable(error.to_string()))?;
                    if let Body::Rotate(rotate) = event.body {
                        self.at =
                            Position { file: rotate.file.to_string(), offset: rotate.position };
                        return Ok(Piece::File(self.at.clone()));
                    }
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
                    // From MariaDB 11.4 the events inside a transaction have no end position.
                    let is_misplaced = header.end != 0 && end != u64::from(header.end);
                    if is_misplaced || event.len() < HEADER_LENGTH {
                        let reason = format!(
                            "the event that ends at {} does not follow: are the files encrypted?",
                            header.end
                        );
                        return Err(unreadable(reason));
                    }
                    self.at.offset = end;
                    return Ok(Piece::Event(event));
                }
            }
        }
    }
}
