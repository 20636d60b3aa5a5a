//! Reads the origin's binlog in a task of its own, and groups its events into transactions.

use super::batch::RowChange;
use crate::{
    error::{ImportError, Result},
    job::Position,
    server::Address,
    shape::Shape,
};
use shardline_binlog::{
    DecodeError, Decoder, Event, EventBody, TableMap,
    control::{Checksum, Query},
    request::DumpFlags,
    rows::RowImages,
};
use shardline_mysql::{
    connection::{Connection, Error},
    stream::BinlogStream,
};
use std::{sync::Arc, time::Duration};
use tokio::{sync::mpsc, task::JoinSet};

/// A larger transaction is passed on in parts, and is not applied atomically.
const PART_BYTES: usize = 16 << 20;
const PART_ROWS: usize = 10_000;
/// Maximum number of transactions that are read ahead.
const QUEUED_MAX: usize = 5_000;
/// Maximum size of those, in bytes. One more part may exceed it.
const QUEUED_BYTES_MAX: usize = 32 << 20;

/// One logged row change.
pub(super) struct Change {
    pub(super) table: Arc<TableMap>,
    images: RowImages,
    cascades: bool,
}

/// A transaction, a part of one, or an advance of the position.
pub(super) struct Logged {
    /// Where its transaction starts.
    pub(super) start: Position,
    pub(super) changes: Vec<Change>,
    /// The statement that follows the changes; the inner `None` is an unknown change.
    pub(super) statement: Option<Option<Query>>,
    /// Where its transaction ends, if this is the last part.
    pub(super) end: Option<Position>,
    /// When it was logged; `None` for a heartbeat.
    pub(super) unix_s: Option<u64>,
}

/// A running binlog stream. Dropping it closes the stream.
pub(crate) struct Reader {
    queue: mpsc::Receiver<Result<(Logged, tokio::sync::OwnedSemaphorePermit)>>,
    _task: JoinSet<()>,
}

/// Groups events. No I/O.
struct Collector {
    databases: Vec<String>,
    /// The end of the last event outside a transaction.
    position: Position,
    is_open: bool,
    changes: Vec<Change>,
    bytes: usize,
    /// The savepoints, each with the number of changes before it.
    savepoints: Vec<(Vec<u8>, usize)>,
}

impl Change {
    /// Writes the images as literals; `None` if they do not match the table.
    pub(super) fn written(&self, shape: &Arc<Shape>) -> Option<RowChange> {
        let write =
            |image: &Option<_>| image.as_ref().map_or(Some(None), |it| shape.logged(it).map(Some));
        let (before, after) = (write(&self.images.before)?, write(&self.images.after)?);
        Some(RowChange { shape: shape.clone(), before, after, cascades: self.cascades })
    }
}

impl Reader {
    pub(crate) async fn open(
        origin: &Address,
        from: &Position,
        databases: &[String],
    ) -> Result<Self> {
        let start = shardline_binlog::Position { file: from.0.clone(), offset: from.1 };
        let opened = async {
            BinlogStream::open(
                Connection::open(&origin.endpoint).await?,
                DumpFlags::default(),
                &start,
            )
            .await
        };
        let mut stream = opened.await.map_err(|error| origin.failed(error))?;
        let mut collector = Collector {
            databases: databases.to_vec(),
            position: from.clone(),
            is_open: false,
            changes: Vec::new(),
            bytes: 0,
            savepoints: Vec::new(),
        };
        let ((sender, queue), mut task) = (mpsc::channel(QUEUED_MAX), JoinSet::new());
        let (origin, room) =
            (origin.clone(), Arc::new(tokio::sync::Semaphore::new(QUEUED_BYTES_MAX)));
        task.spawn(async move {
            let (mut decoder, mut complete) = (Decoder::new(Checksum::Crc32), Vec::new());
            let error = loop {
                let read = stream.wait().await;
                if let Err(error) = read.and_then(|it| {
                    collector.push(decoder.decode(it), stream.offset(), &mut complete)
                }) {
                    break error;
                }
                for (logged, bytes) in complete.drain(..) {
                    let permit =
                        room.clone().acquire_many_owned(bytes.min(QUEUED_BYTES_MAX) as u32);
                    let Ok(permit) = permit.await else { return };
                    if sender.send(Ok((logged, permit))).await.is_err() {
                        return;
                    }
                }
            };
            // Without a receiver, nobody needs the error.
            let _ = sender.send(Err(origin.failed(error))).await;
        });
        Ok(Self { queue, _task: task })
    }

    /// Returns the next transaction, if one arrives within `wait`.
    pub(super) async fn next(&mut self, wait: Duration) -> Result<Option<Logged>> {
        let next = match self.queue.try_recv() {
            Ok(next) => Some(next),
            Err(mpsc::error::TryRecvError::Empty) if wait.is_zero() => return Ok(None),
            Err(_) => match tokio::time::timeout(wait, self.queue.recv()).await {
                Ok(next) => next,
                Err(_) => return Ok(None),
            },
        };
        let next =
            next.ok_or_else(|| ImportError::Blocked("the binlog reader has stopped".into()))?;
        next.map(|(logged, _)| Some(logged))
    }

    /// Waits for the first event, which shows that the account may read the binlog.
    pub(crate) async fn first(&mut self, wait: Duration) -> Result<()> {
        self.next(wait).await.map(drop)
    }
}

type Complete = Vec<(Logged, usize)>;

impl Collector {
    /// Passes on the changes so far. With `end`, the transaction is over.
    fn emit(
        &mut self,
        statement: Option<Option<Query>>,
        end: Option<u64>,
        unix_s: Option<u64>,
        out: &mut Complete,
    ) {
        let start = self.position.clone();
        if let Some(end) = end {
            // The events that open a stream have no position.
            (self.position.1, self.is_open) = (self.position.1.max(end), false);
        }
        self.savepoints.clear();
        let (changes, end) =
            (std::mem::take(&mut self.changes), end.map(|_| self.position.clone()));
        out.push((
            Logged { start, changes, statement, end, unix_s },
            std::mem::take(&mut self.bytes),
        ));
    }

    /// Adds an event that ends at `offset`.
    fn push(
        &mut self,
        event: Result<Event, DecodeError>,
        offset: u64,
        out: &mut Complete,
    ) -> Result<(), Error> {
        let Event { header, body, data } = match event {
            Ok(event) => event,
            Err(error) => return self.undecodable(error, offset, out),
        };
        let (end, unix_s) = (Some(offset), Some(u64::from(header.timestamp)));
        match body {
            EventBody::Payload(events) => {
                for event in events {
                    self.push(Ok(event), offset, out)?;
                }
            }
            EventBody::MariadbGtid(gtid) => self.is_open = !gtid.standalone,
            EventBody::MysqlGtid(_) | EventBody::TableMap(_) | EventBody::Statement(_) => {}
            EventBody::Query(query) => self.query(query, end, unix_s, out),
            EventBody::Rows(rows)
                if self.databases.iter().any(|it| **it == *rows.table().database) =>
            {
                let (table, cascades) = (rows.table().clone(), rows.checks_foreign_keys());
                for images in rows {
                    let images = images.map_err(|error| Error::Binlog(error.to_string()))?;
                    self.changes.push(Change { table: table.clone(), images, cascades });
                }
                self.bytes += data.len();
                if self.bytes >= PART_BYTES || self.changes.len() >= PART_ROWS {
                    self.emit(None, None, unix_s, out);
                }
            }
            EventBody::Xid(_) => self.emit(None, end, unix_s, out),
            EventBody::Rotate(rotate) => {
                // A transaction that is still open was cut off by a crash.
                (self.is_open, self.changes) = (false, Vec::new());
                self.position = Position(rotate.file.into(), rotate.position);
                self.emit(None, Some(0), None, out);
            }
            _ if self.is_open => {}
            EventBody::Heartbeat(_) => self.emit(None, Some(0), None, out),
            _ if header.flags.is_artificial() => {}
            _ => self.emit(None, end, None, out),
        }
        Ok(())
    }

    fn query(&mut self, query: Query, end: Option<u64>, unix_s: Option<u64>, out: &mut Complete) {
        let name =
            |prefix: &str| query.sql.trim_ascii()[prefix.len()..].trim_ascii().to_ascii_lowercase();
        if query.is("BEGIN") || query.starts_with("XA START") {
            self.is_open = true;
        } else if query.starts_with("SAVEPOINT") {
            self.savepoints.push((name("SAVEPOINT"), self.changes.len()));
        } else if query.starts_with("ROLLBACK TO") {
            match self.savepoints.iter().rfind(|(known, _)| *known == name("ROLLBACK TO")) {
                Some((_, before)) => self.changes.truncate(*before),
                None => self.emit(Some(None), None, unix_s, out),
            }
        } else if query.is("ROLLBACK") {
            // Only the changes of nontransactional tables stay, and the binlog does not say which.
            let is_unknown = !std::mem::take(&mut self.changes).is_empty();
            self.emit(is_unknown.then_some(None), end, unix_s, out);
        } else if query.is("COMMIT") {
            self.emit(None, end, unix_s, out);
        } else if !query.starts_with("XA END") {
            self.emit(Some(Some(query)), end.filter(|_| !self.is_open), unix_s, out);
        }
    }

    fn undecodable(
        &mut self,
        error: DecodeError,
        end: u64,
        out: &mut Complete,
    ) -> Result<(), Error> {
        match error {
            // These precede a change in statement format, which is handled as unknown.
            DecodeError::Unsupported {
                event: "INTVAR" | "RAND" | "USER_VAR" | "BEGIN_LOAD_QUERY" | "LOAD",
                ..
            } => {}
            DecodeError::Unsupported { event: "XA_PREPARE", .. } => {
                let is_unknown = !std::mem::take(&mut self.changes).is_empty();
                if is_unknown {
                    let text =
                        "an XA transaction changes an imported table, which is not supported";
                    return Err(Error::Binlog(text.to_owned()));
                }
                self.emit(None, Some(end), None, out);
            }
            DecodeError::Unsupported { event: "EXECUTE_LOAD_QUERY", .. } => {
                self.emit(Some(None), None, None, out)
            }
            DecodeError::Incident { .. } => self.emit(Some(None), Some(end), None, out),
            error => return Err(Error::Binlog(format!("in {}: {error}", self.position.0))),
        }
        Ok(())
    }
}
