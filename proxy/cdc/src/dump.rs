//! Serves the stored binlog to one reader, as a server's binlog dump thread does. Each reader polls
//! the store on its own connection, so a slow one delays nobody.

pub mod list;
mod locate;
pub mod request;

use crate::{
    CdcError, ClusterBinlog, READERS_MAX,
    identity::Identity,
    store::{Place, Segment, Store},
};
use bytes::Bytes;
use locate::{begins_transaction, events_of, kind, locate, purged};
use request::{Request, Start};
use shardline_binlog::{
    control::Checksum,
    encode::{self, CHECKSUM_LENGTH, FIRST_OFFSET, Frame, code},
    gtid::executed::ExecutedGtids,
    header::{EventFlags, HEADER_LENGTH},
};
use shardline_model::id::ShardId;
use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};
use tokio::sync::OwnedSemaphorePermit;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long a reader that does not wait for new events waits for an unavailable store.
const OUTAGE_MAX: Duration = Duration::from_secs(30);
/// `FL_STANDALONE`, in the byte at this offset of a MariaDB GTID event.
const STANDALONE: (usize, u8) = (HEADER_LENGTH + 12, 1);

/// `FLAG_UNTIL_REACHED`, in the count of a GTID list event.
const UNTIL_REACHED: u32 = 1 << 28;

/// One reader's stream of events.
pub struct Dump {
    binlog: ClusterBinlog,
    stream: u64,
    identity: Identity,
    request: Request,
    store: Option<(ShardId, Store)>,
    /// The place of the next segment, and the offset in its file up to which the reader has it.
    next: Option<(Place, u64)>,
    /// The number of transactions before that offset.
    transactions: u64,
    /// Whether the reader has been told that it has all that it wants.
    is_stopped: bool,
    fetched: VecDeque<Segment>,
    last_sent: Instant,
    last_read: Instant,
    _reader: OwnedSemaphorePermit,
}

impl ClusterBinlog {
    /// Starts a dump.
    ///
    /// # Errors
    /// The binlog is disabled, or this proxy has [`READERS_MAX`] readers.
    pub fn dump(&self, request: Request) -> Result<Dump, CdcError> {
        let settings = self.settings().ok_or_else(CdcError::disabled)?;
        let full = |_| {
            CdcError::Unavailable(format!("this proxy already has {READERS_MAX} binlog readers"))
        };
        Ok(Dump {
            binlog: self.clone(),
            stream: settings.id,
            identity: self.identity(&settings),
            request,
            store: None,
            next: None,
            transactions: 0,
            is_stopped: false,
            fetched: VecDeque::new(),
            last_sent: Instant::now(),
            last_read: Instant::now(),
            _reader: self.readers.clone().try_acquire_owned().map_err(full)?,
        })
    }

    /// Returns the GTID state at a position, like MariaDB's `BINLOG_GTID_POS()`; `None` if the
    /// position is invalid.
    pub async fn gtids_at(
        &self,
        file: &str,
        offset: u64,
    ) -> Result<Option<ExecutedGtids>, CdcError> {
        let settings = self.settings().ok_or_else(CdcError::disabled)?;
        let (identity, start) =
            (self.identity(&settings), Start::Position(file.to_owned(), offset));
        let mut store = Store::open(self, settings.id, settings.shard).await?;
        match locate(&mut store, &identity, &start).await {
            Ok(found) => Ok(Some(identity.gtids(found.transactions))),
            Err(CdcError::Invalid(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

impl Dump {
    /// Returns the next events, which are none if there is nothing to send yet. `None` ends a
    /// dump that does not block, or has reached its UNTIL condition. While the store is unavailable, as in a failover, the dump just waits.
    ///
    /// # Errors
    /// [`CdcError::Invalid`] if the reader's position is invalid or purged.
    pub async fn next(&mut self) -> Result<Option<Vec<Bytes>>, CdcError> {
        if self.is_stopped {
            return Ok(None);
        }
        match self.read().await {
            Ok(Some(events)) => {
                (self.last_sent, self.last_read) = (Instant::now(), Instant::now());
                return Ok(Some(events));
            }
            Ok(None) if !self.request.is_blocking => return Ok(None),
            Ok(None) => tokio::time::sleep(POLL_INTERVAL).await,
            Err(error @ CdcError::Invalid(_)) => return Err(error),
            Err(error) if !self.request.is_blocking && self.last_read.elapsed() > OUTAGE_MAX => {
                return Err(error);
            }
            Err(error) => {
                tracing::debug!(%error, "a binlog reader waits for the store");
                self.store = None;
                tokio::time::sleep(POLL_INTERVAL * 4).await;
            }
        }
        let is_due =
            self.request.heartbeat.is_some_and(|period| self.last_sent.elapsed() >= period);
        let Some(((file, _), offset)) = self.next.filter(|_| is_due) else {
            return Ok(Some(Vec::new()));
        };
        self.last_sent = Instant::now();
        let name = self.identity.file_name(file);
        Ok(Some(vec![self.frame(code::HEARTBEAT).event(offset as u32, name.as_bytes()).into()]))
    }

    async fn read(&mut self) -> Result<Option<Vec<Bytes>>, CdcError> {
        let settings = self.binlog.settings().filter(|settings| settings.id == self.stream);
        let shard = settings.ok_or_else(CdcError::disabled)?.shard;
        let store = match self.store.take().filter(|(known, _)| *known == shard) {
            Some((_, store)) => store,
            None => Store::open(&self.binlog, self.stream, shard).await?,
        };
        let store = &mut self.store.insert((shard, store)).1;
        let Some((place, offset)) = self.next else {
            let found = locate(store, &self.identity, &self.request.start).await?;
            store.mark_reading(found.segment.0).await?;
            // A file that is being purged has lost its own.
            let header =
                store.segment_at((found.segment.0, FIRST_OFFSET)).await?.ok_or_else(purged)?;
            let format = events_of(header).await?.into_iter().next().ok_or_else(purged)?.1;
            self.next = Some((found.segment, found.offset));
            self.transactions = found.transactions;
            return Ok(Some(self.introduction((found.segment.0, found.offset), &format)));
        };
        store.mark_reading(place.0).await?;
        // The format description of a file comes first.
        if offset > FIRST_OFFSET && self.request.until.is_some_and(|it| it <= self.transactions) {
            self.is_stopped = true;
            return Ok(Some(vec![self.until_reached(offset)]));
        }
        if self.fetched.is_empty() {
            self.fetched = store.segments_from(place).await?.into();
        }
        let Some(segment) = self.fetched.pop_front() else { return Ok(None) };
        if segment.place != place {
            return Err(purged());
        }
        let events = events_of(segment).await?;
        let (start, last) = events.last().cloned().ok_or_else(purged)?;
        let unsent = events.into_iter().filter(|(start, _)| *start >= offset);
        let mut events = Vec::new();
        for (start, event) in unsent {
            if begins_transaction(&event) {
                if self.request.until.is_some_and(|it| it <= self.transactions) {
                    self.next = Some((place, start));
                    return Ok(Some(events));
                }
                self.transactions += 1;
            }
            events.extend(self.adapted(start, event));
        }
        let mut next = (place.0, start + last.len() as u64);
        if kind(&last) == code::ROTATE {
            next = (place.0 + 1, FIRST_OFFSET);
            events.push(self.rotate(next, Checksum::Crc32));
        }
        self.next = Some((next, next.1));
        Ok(Some(events))
    }

    fn frame(&self, kind: u8) -> Frame {
        let (server_id, flags) = (self.identity.server_id, EventFlags::default());
        Frame { timestamp: 0, kind, server_id, flags, checksum: Checksum::Crc32 }
    }

    /// Returns the artificial rotate event that names the file and offset of the next event.
    fn rotate(&self, (file, offset): Place, checksum: Checksum) -> Bytes {
        let frame = Frame { flags: EventFlags::ARTIFICIAL, checksum, ..self.frame(code::ROTATE) };
        frame.event(0, &encode::rotate(&self.identity.file_name(file), offset)).into()
    }

    /// Returns the artificial event at which a MariaDB replica stops both of its threads.
    fn until_reached(&self, offset: u64) -> Bytes {
        let frame = Frame { flags: EventFlags::ARTIFICIAL, ..self.frame(code::MARIADB_GTID_LIST) };
        let body = self.identity.gtid_list(self.transactions, UNTIL_REACHED);
        frame.event(offset as u32, &body).into()
    }

    /// Returns the first events. Within a file, its format description is repeated without a position.
    fn introduction(&self, place: Place, format: &[u8]) -> Vec<Bytes> {
        let mut events = vec![self.rotate(place, self.request.checksum)];
        if place.1 > FIRST_OFFSET {
            let frame =
                Frame { timestamp: timestamp(format), ..self.frame(code::FORMAT_DESCRIPTION) };
            events.push(
                frame.event(0, &format[HEADER_LENGTH..format.len() - CHECKSUM_LENGTH]).into(),
            );
        }
        events
    }

    /// For a reader that knows only MySQL's events, replaces MariaDB's GTID events by BEGIN.
    fn adapted(&self, start: u64, event: Bytes) -> Option<Bytes> {
        match kind(&event) {
            _ if self.request.knows_mariadb => Some(event),
            code::MARIADB_GTID if event[STANDALONE.0] & STANDALONE.1 == 0 => {
                let frame = Frame { timestamp: timestamp(&event), ..self.frame(code::QUERY) };
                let end = start + event.len() as u64;
                Some(frame.event(end as u32, &encode::query("", &[], b"BEGIN")).into())
            }
            code::MARIADB_GTID | code::MARIADB_GTID_LIST => None,
            _ => Some(event),
        }
    }
}

fn timestamp(event: &[u8]) -> u32 {
    event.first_chunk().copied().map_or(0, u32::from_le_bytes)
}
