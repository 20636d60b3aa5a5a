//! Streams a server's binlog from a given position, and queries its binlog status.

use crate::{
    error::{MoveError, Side},
    session::Session,
};
use shardline_binlog::{
    Decoder, Event, Family, TableMap, Transaction, TransactionCollector, control::Checksum,
    decoder::EventBody, position::Position, request::DumpFlags, transaction::CollectProgress,
};
use shardline_mysql::{
    account::Endpoint,
    connection::{Error, text},
    stream::BinlogStream,
    version::status_statement,
};

/// Nothing is read while a large transaction is applied, and a new stream would repeat all of it.
const SETTINGS: &str = "SET NAMES utf8mb4, net_write_timeout = 86400";
/// Maximum number of binlog files considered when computing the lag in bytes.
const FILES_MAX: usize = 100_000;

/// Returns a server's identity. A flow's binlog positions are valid only on that server.
pub(crate) async fn server_name(session: &mut Session, side: Side) -> Result<String, MoveError> {
    const WHAT: &str = "reading the server's identity";
    let sql = match session.family() {
        Family::Mysql => "SELECT @@server_uuid",
        Family::Mariadb => "SELECT CONCAT(@@hostname, ':', @@port, ':', @@server_id)",
    };
    let name = session.one(WHAT, sql).await?.text(0);
    name.ok_or(MoveError::Answer { side, what: WHAT })
}

/// Returns the current end of a server's binlog.
pub(crate) async fn end_of_log(session: &mut Session, side: Side) -> Result<Position, MoveError> {
    const WHAT: &str = "reading the binlog position";
    let answer = session.one(WHAT, status_statement(session.version())).await?;
    let position =
        || Some(Position { file: answer.text(0)?, offset: answer.text(1)?.parse().ok()? });
    position().ok_or(MoveError::Answer { side, what: WHAT })
}

/// Returns the GTID state of a server's binlog; empty if it has no GTIDs.
pub(crate) async fn gtid_state(session: &mut Session) -> Result<String, MoveError> {
    let sql = match session.family() {
        Family::Mysql => "SELECT IF(@@gtid_mode = 'ON', @@global.gtid_executed, '')",
        Family::Mariadb => "SELECT @@gtid_binlog_pos",
    };
    Ok(session.one("reading the GTID state", sql).await?.text(0).unwrap_or_default())
}

/// Returns the number of binlog bytes between two positions.
pub(crate) async fn bytes_between(
    session: &mut Session,
    from: &Position,
    to: &Position,
) -> Result<u64, MoveError> {
    if from.file == to.file {
        return Ok(to.offset.saturating_sub(from.offset));
    }
    let files = session.one("listing binlog files", "SHOW BINARY LOGS").await?.rows;
    let mut bytes = to.offset;
    for row in files.iter().take(FILES_MAX) {
        let file = text(row, 0).unwrap_or_default();
        let size: u64 = text(row, 1).and_then(|size| size.parse().ok()).unwrap_or(0);
        let start = Position { file: file.clone(), offset: 0 };
        if file == from.file {
            bytes += size.saturating_sub(from.offset);
        } else if start > *from && file != to.file && start < *to {
            bytes += size;
        }
    }
    Ok(bytes)
}

/// A stream of binlog transactions.
pub(crate) struct Stream {
    side: Side,
    events: BinlogStream,
    decoder: Decoder,
    collector: TransactionCollector,
    file: String,
    position: Position,
}

/// An item of a binlog stream.
pub(crate) enum StreamItem {
    /// A transaction or a part of one, and the position after the whole.
    Transaction(Transaction, Position),
    /// The stream advanced to this position without a transaction.
    Position(Position),
}

impl Stream {
    /// Starts streaming at `from`, after checking that the server's identity is `expected`.
    pub(crate) async fn open(
        side: Side,
        endpoint: &Endpoint,
        expected: &str,
        from: &Position,
    ) -> Result<Self, MoveError> {
        let mut session = Session::open(side, endpoint, SETTINGS).await?;
        let found = server_name(&mut session, side).await?;
        if found != expected {
            return Err(MoveError::OtherServer { side, expected: expected.to_owned(), found });
        }
        let events = BinlogStream::open(session.connection, DumpFlags::default(), from).await;
        Self::of(side, events, from)
    }

    /// Starts streaming after a [`gtid_state`] of this server or of its former primary.
    pub(crate) async fn open_after(
        side: Side,
        endpoint: &Endpoint,
        gtids: &str,
    ) -> Result<Self, MoveError> {
        let session = Session::open(side, endpoint, SETTINGS).await?;
        let events = BinlogStream::open_after(session.connection, gtids).await;
        Self::of(side, events, &Position::default())
    }

    /// Returns where the first transaction after a [`gtid_state`] starts. Waits until there is one.
    pub(crate) async fn position_after(
        side: Side,
        endpoint: &Endpoint,
        gtids: &str,
    ) -> Result<Position, MoveError> {
        let mut stream = Self::open_after(side, endpoint, gtids).await?;
        loop {
            let Event { header, body, .. } = stream.event().await?;
            match body {
                EventBody::Rotate(rotate) => stream.file = rotate.file.to_string(),
                EventBody::MariadbGtid(_) | EventBody::MysqlGtid(_) => {
                    let offset = stream.events.offset().saturating_sub(header.length.into());
                    return Ok(Position { file: stream.file, offset });
                }
                _ => {}
            }
        }
    }

    fn of(
        side: Side,
        events: Result<BinlogStream, Error>,
        from: &Position,
    ) -> Result<Self, MoveError> {
        Ok(Self {
            side,
            events: events.map_err(|error| MoveError::of_stream(side, from, error))?,
            decoder: Decoder::new(Checksum::Crc32),
            collector: TransactionCollector::default(),
            file: from.file.clone(),
            position: from.clone(),
        })
    }

    /// Reads the next item, omitting rows of tables that `wanted` rejects.
    pub(crate) async fn next(
        &mut self,
        wanted: &(dyn Fn(&TableMap) -> bool + Sync),
    ) -> Result<StreamItem, MoveError> {
        let part = self.collector.next_part();
        if let Some(part) =
            part.map_err(|error| MoveError::log(self.side, &self.position, &error))?
        {
            return Ok(StreamItem::Transaction(
                part,
                Position { file: self.file.clone(), offset: self.events.offset() },
            ));
        }
        loop {
            let event = self.event().await?;
            let end = event.header.end;
            let artificial = event.header.flags.is_artificial();
            let heartbeat = match &event.body {
                EventBody::Heartbeat(heartbeat) => {
                    Some(Position { file: heartbeat.file.to_string(), offset: heartbeat.position })
                }
                _ => None,
            };
            let progress = self.collector.push(event, &|table| wanted(table));
            let progress =
                progress.map_err(|error| MoveError::log(self.side, &self.position, &error))?;
            if end > 0 && !artificial && heartbeat.is_none() {
                self.position = Position { file: self.file.clone(), offset: self.events.offset() };
            }
            match progress {
                CollectProgress::Transaction(transaction) => {
                    let offset = self.events.offset();
                    let position = Position { file: self.file.clone(), offset };
                    return Ok(StreamItem::Transaction(transaction, position));
                }
                CollectProgress::File(rotate) => {
                    self.file = rotate.file.to_string();
                    self.position = Position { file: self.file.clone(), offset: rotate.position };
                    return Ok(StreamItem::Position(self.position.clone()));
                }
                CollectProgress::None => {
                    // Heartbeats arrive only between transactions.
                    if let Some(position) = heartbeat.filter(|at| *at > self.position) {
                        return Ok(StreamItem::Position(position));
                    }
                }
            }
        }
    }

    async fn event(&mut self) -> Result<Event, MoveError> {
        let event = self.events.wait().await;
        let event =
            event.map_err(|error| MoveError::of_stream(self.side, &self.position, error))?;
        let event = self.decoder.decode(event);
        event.map_err(|error| MoveError::log(self.side, &self.position, &error.into()))
    }
}
