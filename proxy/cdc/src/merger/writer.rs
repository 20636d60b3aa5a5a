//! Encodes transactions as the events of the cluster binlog, and divides them into files. No I/O.

use crate::{
    CdcError,
    checkpoint::{File, Tail},
    identity::{DOMAIN, Identity},
    mark::Action,
    merger::entry::Change,
    store::Segment,
};
use shardline_binlog::{
    Family, TableMap,
    control::Checksum,
    encode::{self, CHECKSUM_LENGTH, FIRST_OFFSET, Frame, code},
    gtid::executed::ExecutedGtids,
    header::{EventFlags, HEADER_LENGTH},
};
use shardline_model::details::ROW_ID;
use std::borrow::Cow;
use xxhash_rust::xxh3::xxh3_64;

/// Flags of a MariaDB GTID event: FL_TRANSACTIONAL | FL_ALLOW_PARALLEL, and FL_STANDALONE | FL_DDL.
const TRANSACTIONAL: u8 = 4 | 8;
const STANDALONE: u8 = 1 | 32;
/// The offsets in a format description of the server version and of the creation time.
const VERSION_AT: usize = 2;
const CREATED_AT: usize = 52;
/// Maximum size of one transaction, which keeps positions within 32 bits.
const TRANSACTION_BYTES_MAX: usize = 3 << 30;

/// An event's type code, flags and body.
type Event = (u8, EventFlags, Vec<u8>);

/// The end of the binlog, with what has not been stored yet.
#[derive(Debug)]
pub(crate) struct Writer {
    identity: Identity,
    /// The body of a shard's format description event.
    pub(crate) format: Vec<u8>,
    /// `None` until the binlog starts.
    pub(crate) tail: Option<Tail>,
    /// The events of the segment that is being written.
    open: Vec<u8>,
    segments: Vec<Segment>,
    closed: Vec<File>,
}

fn plain(kind: u8, body: Vec<u8>) -> Event {
    (kind, EventFlags::default(), body)
}

fn query(sql: &str, variables: &[u8]) -> Event {
    (code::QUERY, EventFlags::SUPPRESS_USE, encode::query("", variables, sql.as_bytes()))
}

impl Writer {
    pub(crate) fn new(identity: Identity, tail: Option<Tail>) -> Self {
        Self {
            identity,
            format: Vec::new(),
            tail,
            open: Vec::new(),
            segments: Vec::new(),
            closed: Vec::new(),
        }
    }

    /// The size of the segment that is being written, in bytes.
    pub(crate) fn unstored(&self) -> usize {
        self.open.len()
    }

    /// Returns the segments and closed files since the last call.
    pub(crate) fn take(&mut self) -> Result<(Vec<Segment>, Vec<File>), CdcError> {
        self.end_segment()?;
        Ok((std::mem::take(&mut self.segments), std::mem::take(&mut self.closed)))
    }

    fn end_segment(&mut self) -> Result<(), CdcError> {
        let events = std::mem::take(&mut self.open);
        if let Some(Tail { file, transactions }) = self.tail.filter(|_| !events.is_empty()) {
            let place = (file.number, file.bytes - events.len() as u64);
            self.segments.push(Segment::new(place, transactions, &events)?);
        }
        Ok(())
    }

    fn write(&mut self, timestamp: u32, (kind, flags, body): Event) {
        let Some(Tail { file, .. }) = &mut self.tail else { return };
        let frame = Frame {
            timestamp,
            kind,
            server_id: self.identity.server_id,
            flags,
            checksum: Checksum::Crc32,
        };
        let end = |length: u32| {
            file.bytes += u64::from(length);
            file.bytes as u32
        };
        frame.write(&mut self.open, end, |out| out.extend_from_slice(&body));
    }

    /// Ends the current file, if there is one, and begins the next.
    pub(crate) fn rotate(&mut self, unix_s: u64) -> Result<(), CdcError> {
        let (number, transactions) =
            self.tail.map_or((1, 0), |it| (it.file.number + 1, it.transactions));
        let next = encode::rotate(&self.identity.file_name(number), FIRST_OFFSET);
        self.write(unix_s as u32, plain(code::ROTATE, next));
        self.end_segment()?;
        self.closed.extend(self.tail.map(|tail| File { unix_s, ..tail.file }));
        let file = File { number, bytes: FIRST_OFFSET, preceding: transactions, unix_s };
        self.tail = Some(Tail { file, transactions });
        let mut format = self.format.clone();
        let missing =
            || CdcError::Unavailable("a shard sent no format description event".to_owned());
        // A creation time would tell a replica that its source has restarted.
        format.get_mut(CREATED_AT..CREATED_AT + 4).ok_or_else(missing)?.fill(0);
        *format.last_mut().ok_or_else(missing)? = Checksum::Crc32 as u8;
        self.write(unix_s as u32, plain(code::FORMAT_DESCRIPTION, format));
        self.write(unix_s as u32, self.previous_gtids(transactions));
        // Every reader needs these events, so they get a segment of their own.
        self.end_segment()
    }

    fn previous_gtids(&self, count: u64) -> Event {
        match self.identity.gtids(count) {
            ExecutedGtids::Mariadb(_) => {
                plain(code::MARIADB_GTID_LIST, self.identity.gtid_list(count, 0))
            }
            ExecutedGtids::Mysql(set) => {
                let mut body = bytes::BytesMut::new();
                set.encode(&mut body);
                (code::PREVIOUS_GTIDS, EventFlags::IGNORABLE, body.into())
            }
        }
    }

    /// Writes an action. Everything before [`Action::Start`] is discarded.
    pub(crate) fn action(&mut self, timestamp: u32, action: Action) -> Result<(), CdcError> {
        match action {
            Action::Start if self.tail.is_some() => Ok(()),
            Action::Start => {
                self.rotate(timestamp.into())?;
                // With an empty transaction, no GTID state of this binlog is empty.
                self.begin(timestamp, &[], vec![query("COMMIT", &[])])
            }
            Action::Statement(statement) => {
                let flags = if statement.is_about_database {
                    EventFlags::SUPPRESS_USE
                } else {
                    EventFlags::default()
                };
                self.group(timestamp, vec![(code::QUERY, flags, statement.body())], true)
            }
            Action::Incident(message) => {
                let message = &message.as_bytes()[..message.floor_char_boundary(255)];
                // Incident 1 is LOST_EVENTS.
                let body = [&[1, 0, message.len() as u8], message].concat();
                self.group(timestamp, vec![plain(code::INCIDENT, body)], true)
            }
        }
    }

    /// Writes a transaction, unless none of its changes is visible to clients.
    pub(crate) fn transaction(
        &mut self,
        timestamp: u32,
        changes: &[Change],
    ) -> Result<(), CdcError> {
        let (family, mut events) = (self.identity.family, Vec::new());
        for statement in changes.chunk_by(|one, next| one.definition == next.definition) {
            statement_events(statement, family, &mut events)?;
        }
        let Some(tail) = self.tail.filter(|_| !events.is_empty()) else { return Ok(()) };
        events.push(plain(code::XID, (tail.transactions + 1).to_le_bytes().to_vec()));
        // All parts are from one session, but a shard logs the time zone only if it has used it.
        let variables = changes.iter().map(|it| &it.variables[..]).max_by_key(|it| it.len());
        self.begin(timestamp, variables.unwrap_or_default(), events)
    }

    /// Writes events as a transaction. On MariaDB, its GTID event begins it.
    fn begin(
        &mut self,
        timestamp: u32,
        variables: &[u8],
        mut events: Vec<Event>,
    ) -> Result<(), CdcError> {
        if self.identity.family == Family::Mysql {
            events.insert(0, query("BEGIN", variables));
        }
        self.group(timestamp, events, false)
    }

    /// Writes events under the next GTID.
    fn group(
        &mut self,
        timestamp: u32,
        events: Vec<Event>,
        is_standalone: bool,
    ) -> Result<(), CdcError> {
        let Some(tail) = &mut self.tail else { return Ok(()) };
        tail.transactions += 1;
        let sequence = tail.transactions;
        let bytes =
            events.iter().map(|event| HEADER_LENGTH + event.2.len() + CHECKSUM_LENGTH).sum();
        if bytes > TRANSACTION_BYTES_MAX {
            return Err(CdcError::Invalid(format!(
                "a transaction has over {TRANSACTION_BYTES_MAX} bytes of events"
            )));
        }
        let gtid = match self.identity.family {
            Family::Mariadb => {
                let flags = if is_standalone { STANDALONE } else { TRANSACTIONAL };
                let body = [&sequence.to_le_bytes()[..], &DOMAIN.to_le_bytes(), &[flags], &[0; 6]];
                (code::MARIADB_GTID, EventFlags::SUPPRESS_USE, body.concat())
            }
            Family::Mysql => {
                plain(code::MYSQL_GTID, self.mysql_gtid(sequence, timestamp, is_standalone, bytes))
            }
        };
        std::iter::once(gtid).chain(events).for_each(|event| self.write(timestamp, event));
        Ok(())
    }

    /// Returns the body of a MySQL GTID event for a transaction whose other events have `bytes`.
    fn mysql_gtid(
        &self,
        sequence: u64,
        timestamp: u32,
        is_statement: bool,
        bytes: usize,
    ) -> Vec<u8> {
        let mut body = vec![u8::from(is_statement)];
        body.extend(self.identity.source.uuid);
        body.extend(sequence.to_le_bytes());
        // The logical clock: each transaction depends on the one before it.
        body.push(2);
        body.extend([sequence - 1, sequence].into_iter().flat_map(u64::to_le_bytes));
        body.extend_from_slice(&(u64::from(timestamp) * 1_000_000).to_le_bytes()[..7]);
        // The transaction's length includes this event, and so its own encoding.
        let known = bytes + HEADER_LENGTH + body.len() + 4 + CHECKSUM_LENGTH;
        let encoded = |width: usize| {
            let mut length = Vec::new();
            encode::lenenc(&mut length, (known + width) as u64);
            (length.len() == width).then_some(length)
        };
        body.extend([1, 3, 4, 9].into_iter().find_map(encoded).unwrap_or_default());
        let version =
            String::from_utf8_lossy(self.format.get(VERSION_AT..CREATED_AT).unwrap_or_default());
        let numbers = version.split(|it: char| !it.is_ascii_digit()).take(3);
        body.extend(
            numbers.fold(0_u32, |all, it| all * 100 + it.parse().unwrap_or(0)).to_le_bytes(),
        );
        body
    }
}

/// Appends a table map and the rows events of consecutive changes of one table.
fn statement_events(
    changes: &[Change],
    family: Family,
    events: &mut Vec<Event>,
) -> Result<(), CdcError> {
    let table = changes[0].rows.table();
    let hidden = table.columns.iter().position(|column| column.name.as_deref() == Some(ROW_ID));
    let definition: Cow<'_, [u8]> = match hidden {
        None => Cow::Borrowed(&changes[0].definition),
        Some(at) => {
            let mut shown = TableMap::clone(table);
            shown.columns.remove(at);
            shown.encode_definition(family).into()
        }
    };
    // The id only links the events of this statement. It is never that of a dummy event.
    let id = xxh3_64(&definition) & 0x3fff_ffff | 0x100_0000 << 6;
    let mut encoded = Vec::with_capacity(changes.len());
    for change in changes {
        let rows = change
            .rows
            .encode_rows(hidden)
            .map_err(|error| CdcError::Invalid(error.to_string()))?;
        encoded.extend(rows.map(|rows| (change, rows)));
    }
    if !encoded.is_empty() {
        events.push(plain(code::TABLE_MAP, [&id.to_le_bytes()[..6], &definition].concat()));
    }
    for (at, (change, rows)) in encoded.iter().enumerate() {
        let mut body = Vec::with_capacity(rows.len() + 10);
        change.rows.encode_head(family, id, at + 1 == encoded.len(), &mut body);
        body.extend_from_slice(rows);
        events.push(plain(change.rows.type_code(family), body));
    }
    Ok(())
}
