//! Reads the origin's binlog in a task of its own, and tracks the position of each transaction.

use super::batch::RowChange;
use crate::{
    error::{ImportError, Result},
    job::{Landmark, Position},
    server::Address,
    shape::Shape,
};
use shardline_binlog::{
    DecodeError, Decoder, Event, EventBody, EventKind, TableMap, Transaction, TransactionCollector,
    control::{Checksum, Query},
    transaction::{CollectError, CollectProgress},
};
use shardline_mysql::{connection::Error, stream::BinlogStream};
use std::{sync::Arc, time::Duration};
use tokio::{sync::mpsc, task::JoinSet};

/// Maximum number of transactions that are read ahead.
const QUEUED_MAX: usize = 5_000;
/// Maximum size of those, in bytes. One more part may exceed it.
const QUEUED_BYTES_MAX: usize = 32 << 20;

/// One logged row change.
pub(super) type Change = shardline_binlog::RowChange;

/// A transaction, a part of one, or an advance of the position.
pub(super) struct Logged {
    /// Where its transaction starts.
    pub(super) start: Position,
    pub(super) changes: Vec<Change>,
    /// A statement instead of changes; the inner `None` is an unknown change.
    pub(super) statement: Option<Option<Query>>,
    /// The message of the incident event that reports that unknown change.
    pub(super) incident: Option<String>,
    /// Where its transaction ends, if this is the last part.
    pub(super) end: Option<Position>,
    /// When it was logged; `None` for a heartbeat.
    pub(super) unix_s: Option<u64>,
    pub(super) landmark: Option<Landmark>,
}

/// A running binlog stream. Dropping it closes the stream.
pub(crate) struct Reader {
    queue: mpsc::Receiver<Result<(Logged, tokio::sync::OwnedSemaphorePermit)>>,
    _task: JoinSet<()>,
}

/// Turns events into [`Logged`] items.
struct Sequencer {
    databases: Vec<String>,
    collector: TransactionCollector,
    /// The end of the last event outside a transaction.
    position: Position,
    /// When the last event was logged.
    unix_s: Option<u64>,
    /// The landmark for the next item.
    landmark: Option<Landmark>,
    /// The items to pass on, each with its size.
    ready: Vec<(Logged, usize)>,
}

/// Writes the images of a change as literals; `None` if they do not match the table.
pub(super) fn to_literals(change: &Change, shape: &Arc<Shape>) -> Option<RowChange> {
    let write =
        |image: &Option<_>| image.as_ref().map_or(Some(None), |it| shape.logged(it).map(Some));
    let (before, after) = (write(&change.before)?, write(&change.after)?);
    Some(RowChange { shape: shape.clone(), before, after, cascades: change.checks_foreign_keys })
}

impl Reader {
    pub(crate) async fn open(
        origin: &Address,
        from: &Position,
        databases: &[String],
    ) -> Result<Self> {
        let mut stream = origin.stream(from).await.map_err(|error| origin.failed(error))?;
        let mut sequencer = Sequencer {
            databases: databases.to_vec(),
            collector: TransactionCollector::default(),
            position: from.clone(),
            unix_s: None,
            landmark: None,
            ready: Vec::new(),
        };
        let ((sender, queue), mut task) = (mpsc::channel(QUEUED_MAX), JoinSet::new());
        let (origin, room) =
            (origin.clone(), Arc::new(tokio::sync::Semaphore::new(QUEUED_BYTES_MAX)));
        task.spawn(async move {
            let mut decoder = Decoder::new(Checksum::Crc32);
            let error = loop {
                if let Err(error) = sequencer.advance(&mut stream, &mut decoder).await {
                    break error;
                }
                for (logged, bytes) in sequencer.ready.drain(..) {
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

impl Sequencer {
    /// Takes the next part of a transaction, or else the next event.
    async fn advance(
        &mut self,
        stream: &mut BinlogStream,
        decoder: &mut Decoder,
    ) -> Result<(), Error> {
        if let Some(part) = self.collector.next_part().map_err(|error| self.failed(&error))? {
            self.add_part(part, stream.offset());
            return Ok(());
        }
        match decoder.decode(stream.wait().await?) {
            Ok(event) => self.add_event(event, stream.offset()),
            Err(error) => self.add_undecodable(error, stream.offset()),
        }
    }

    fn failed(&self, error: &(dyn std::error::Error + 'static)) -> Error {
        Error::Binlog(format!("in {}: {}", self.position.0, shardline_base::chain(error)))
    }

    /// Returns an item without changes. With `end`, its transaction is over.
    fn item(&mut self, statement: Option<Option<Query>>, end: Option<u64>) -> Logged {
        let start = self.position.clone();
        // The events that open a stream have no position.
        self.position.1 = self.position.1.max(end.unwrap_or(0));
        Logged {
            start,
            changes: Vec::new(),
            statement,
            incident: None,
            end: end.map(|_| self.position.clone()),
            landmark: self.landmark.take(),
            unix_s: None,
        }
    }

    fn emit(&mut self, statement: Option<Option<Query>>, end: Option<u64>) {
        let item = self.item(statement, end);
        self.ready.push((item, 0));
    }

    /// Adds an event that ends at `offset`.
    fn add_event(&mut self, event: Event, offset: u64) -> Result<(), Error> {
        // The statement that follows is handled as an unknown change.
        if EventKind::from_byte(event.header.kind) == Some(EventKind::QueryContext) {
            return Ok(());
        }
        let is_heartbeat = matches!(event.body, EventBody::Heartbeat(_));
        let is_artificial = event.header.flags.is_artificial();
        self.unix_s = Some(event.header.timestamp.into());
        self.landmark =
            Landmark::of(&event.header, &self.position.0, offset).or(self.landmark.take());
        let wanted = |table: &TableMap| self.databases.iter().any(|it| **it == *table.database);
        match self.collector.push(event, &wanted) {
            Ok(CollectProgress::Transaction(part)) => self.add_part(part, offset),
            Ok(CollectProgress::File(rotate)) => {
                // A transaction that is still open was cut off by a crash.
                self.landmark = None;
                self.collector.abandon();
                self.position = Position(rotate.file.into(), rotate.position);
                self.emit(None, Some(0));
            }
            Ok(CollectProgress::None) if self.collector.is_open() => {}
            Ok(CollectProgress::None) if is_heartbeat => self.emit(None, Some(0)),
            Ok(CollectProgress::None) if is_artificial => {}
            Ok(CollectProgress::None) => self.emit(None, Some(offset)),
            Err(CollectError::RolledBack { .. }) => self.emit(Some(None), None),
            Err(error) => return Err(self.failed(&error)),
        }
        Ok(())
    }

    fn add_part(&mut self, part: Transaction, offset: u64) {
        let mut statements = Vec::from_iter(part.statements.into_iter().map(Some));
        // Only the changes of nontransactional tables stay, and the binlog does not say which.
        statements.extend((part.is_rolled_back && !part.tables.is_empty()).then_some(None));
        let last = statements.pop_if(|_| part.changes.is_empty());
        for statement in statements {
            self.emit(Some(statement), None);
        }
        let item = self.item(last, (!part.has_more).then_some(offset));
        self.ready
            .push((Logged { changes: part.changes, unix_s: self.unix_s, ..item }, part.bytes));
    }

    fn add_undecodable(&mut self, error: DecodeError, end: u64) -> Result<(), Error> {
        match error {
            // These precede a change in statement format, which is handled as unknown.
            DecodeError::Unsupported { event: "BEGIN_LOAD_QUERY" | "LOAD", .. } => {}
            DecodeError::Unsupported { event: "XA_PREPARE", .. } => {
                if self.collector.abandon() {
                    let text = "an XA transaction changes an imported table or is logged as statements, which is not supported";
                    return Err(Error::Binlog(text.to_owned()));
                }
                self.emit(None, Some(end));
            }
            DecodeError::Unsupported { event: "EXECUTE_LOAD_QUERY", .. } => {
                self.emit(Some(None), None)
            }
            DecodeError::Incident { message, .. } => {
                self.collector.abandon();
                let item = Logged { incident: Some(message), ..self.item(Some(None), Some(end)) };
                self.ready.push((item, 0));
            }
            DecodeError::Unsupported { .. } => {
                return Err(Error::Binlog(format!(
                    "{error}, then cancel the import and start it again"
                )));
            }
            error => return Err(self.failed(&error)),
        }
        Ok(())
    }
}
