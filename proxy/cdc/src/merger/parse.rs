//! Groups one shard's binlog events into transactions, and classifies each by the rows that it has
//! written in `_shardline`. No I/O.

use crate::{
    mark,
    merger::entry::{Change, Entry, Participants, Xid},
};
use bytes::Bytes;
use shardline_binlog::{
    ChangeKind, Decoder, Event, EventBody, EventKind, Row, Rows, TableMap, Value,
    control::{Checksum, Query},
    gtid::executed::Gtid,
};
use shardline_model::{id::ShardId, swap::INTERNAL_DATABASE};
use std::sync::Arc;

/// Maximum size of one transaction's events on a shard, in bytes.
const TRANSACTION_BYTES_MAX: usize = 1 << 30;
const SYSTEM_DATABASES: [&str; 3] = ["mysql", "performance_schema", "sys"];
/// Size of the table id in a table map event.
const TABLE_ID_LENGTH: usize = 6;
/// Values of `branch.state` and `gtx.state`.
const PREPARED: u64 = 1;
const RESOLVED: u64 = 3;
const COMMITTED: u64 = 1;

/// A transaction that has been read to its end.
#[derive(Debug)]
pub(crate) struct Parsed {
    pub(crate) gtid: Gtid,
    pub(crate) timestamp: u32,
    /// The size of the events that `entry` holds.
    pub(crate) bytes: usize,
    pub(crate) entry: Entry,
    /// Whether an XID event ended it. Other storage engines log each statement by itself.
    pub(crate) is_transactional: bool,
}

/// The transaction that is being read.
#[derive(Debug)]
struct Open {
    gtid: Gtid,
    timestamp: u32,
    /// One statement follows, with no commit event.
    is_standalone: bool,
    /// See [`Change::variables`].
    variables: Bytes,
    bytes: usize,
    changes: Vec<Change>,
    /// Each savepoint's name and the number of changes before it.
    savepoints: Vec<(Bytes, usize)>,
    /// The number of changes before those of unowned rows. A server logs no savepoint before the first change.
    owned_changes: usize,
    /// The rows events of the tables in `_shardline` that classify it.
    own: Vec<Rows>,
    /// Whether a data move, or the repair of a broadcast copy, has written it.
    is_moved: bool,
    /// Whether it raises a cleanup watermark.
    is_cleanup: bool,
}

/// Parses the events of one shard.
#[derive(Debug)]
pub(crate) struct Parser {
    stream: u64,
    shard: ShardId,
    decoder: Decoder,
    /// The body of the last format description event.
    pub(crate) format: Bytes,
    /// The current statement's table maps of client tables.
    definitions: Vec<(Arc<TableMap>, Bytes)>,
    open: Option<Open>,
    /// Whether the last event has set a variable for a query.
    follows_context: bool,
}

impl Parser {
    pub(crate) fn new(stream: u64, shard: ShardId) -> Self {
        let (decoder, format) = (Decoder::new(Checksum::Crc32), Bytes::new());
        Self {
            stream,
            shard,
            decoder,
            format,
            definitions: Vec::new(),
            open: None,
            follows_context: false,
        }
    }

    /// Takes the next event, and returns the transaction that it ends.
    pub(crate) fn push(&mut self, event: Bytes) -> Result<Option<Parsed>, String> {
        let event = self.decoder.decode(event).map_err(|error| error.to_string())?;
        self.event(event)
    }

    fn event(&mut self, Event { header, body, data }: Event) -> Result<Option<Parsed>, String> {
        let is_context = EventKind::from_byte(header.kind) == Some(EventKind::QueryContext);
        let has_context = std::mem::replace(&mut self.follows_context, is_context);
        match body {
            EventBody::Format(_) => (self.format, self.open) = (data, None),
            EventBody::MariadbGtid(event) => {
                self.begin(Gtid::Mariadb(event.gtid), header.timestamp, event.standalone);
            }
            EventBody::MysqlGtid(event) => {
                let source = event.source.ok_or("a transaction has no GTID; set gtid_mode=ON")?;
                self.begin(Gtid::Mysql(source, event.number), header.timestamp, true);
            }
            EventBody::TableMap(table) if is_clients(&table) => {
                // A copy does not keep the connection's receive buffer allocated.
                let definition =
                    Bytes::copy_from_slice(data.get(TABLE_ID_LENGTH..).unwrap_or_default());
                self.definitions.push((table, definition));
            }
            EventBody::Rows(rows) => self.rows(rows)?,
            EventBody::Query(query) => return self.query(&query, has_context),
            EventBody::Xid(_) => return self.end(true),
            EventBody::Payload(events) => {
                return events.into_iter().try_fold(None, |_, event| self.event(event));
            }
            _ => {}
        }
        Ok(None)
    }

    fn begin(&mut self, gtid: Gtid, timestamp: u32, is_standalone: bool) {
        self.definitions.clear();
        self.open = Some(Open {
            gtid,
            timestamp,
            is_standalone,
            variables: Bytes::new(),
            bytes: 0,
            changes: Vec::new(),
            savepoints: Vec::new(),
            owned_changes: 0,
            own: Vec::new(),
            is_moved: false,
            is_cleanup: false,
        });
    }

    fn rows(&mut self, rows: Rows) -> Result<(), String> {
        let open = self.open.as_mut().ok_or("a rows event is outside a transaction")?;
        let (table, ends_statement) = (rows.table().clone(), rows.ends_statement());
        if let Some((_, definition)) =
            self.definitions.iter().rfind(|it| Arc::ptr_eq(&it.0, &table))
        {
            open.bytes += rows.encoded().len() + definition.len();
            let (definition, variables) = (definition.clone(), open.variables.clone());
            open.changes.push(Change { definition, rows, variables });
        } else if &*table.database == INTERNAL_DATABASE {
            match &*table.table {
                "move_lane" | "move_purge" | "repair" => open.is_moved = true,
                "forgotten" => open.is_cleanup = true,
                "gtx" if rows.change() != ChangeKind::Insert => {}
                "gtx" | "branch" | mark::TABLE => open.own.push(rows),
                _ => {}
            }
        }
        if ends_statement {
            self.definitions.clear();
        }
        match open.bytes > TRANSACTION_BYTES_MAX {
            true => {
                Err(format!("a transaction has over {TRANSACTION_BYTES_MAX} bytes of row events"))
            }
            false => Ok(()),
        }
    }

    /// Statements are skipped: schema changes come from marks.
    fn query(&mut self, query: &Query, has_context: bool) -> Result<Option<Parsed>, String> {
        let Some(open) = &mut self.open else { return Ok(None) };
        let after = |words: &str| query.starts_with(words).then(|| query.sql.slice(words.len()..));
        if query.is("BEGIN") {
            open.is_standalone = false;
            open.variables = query.expression_variables().into();
        } else if query.is("ROLLBACK") {
            open.changes.clear();
            open.own.clear();
            return self.end(false);
        } else if query.is("COMMIT") || open.is_standalone {
            return self.end(false);
        } else if let Some(name) = after("SAVEPOINT ") {
            let [begin, end] = mark::UNOWNED_SAVEPOINTS.map(str::as_bytes);
            // The session's mode decides on the quotes.
            let bare = name.get(1..name.len().saturating_sub(1)).unwrap_or_default();
            if bare == begin || name == begin {
                open.owned_changes = open.changes.len();
            } else if bare == end || name == end {
                open.changes.truncate(open.owned_changes);
            }
            open.savepoints.push((name, open.changes.len()));
            // One that has a time zone applies to the rows that follow.
            let variables = query.expression_variables();
            if variables.len() > open.variables.len() {
                open.variables = variables.into();
            }
        } else if let Some(name) = after("ROLLBACK TO ") {
            let savepoint = open.savepoints.iter().rfind(|it| it.0.eq_ignore_ascii_case(&name));
            open.changes.truncate(savepoint.map_or(0, |it| it.1));
        } else if has_context {
            return Err(
                "a change was logged in statement format; set binlog_format=ROW for all sessions"
                    .into(),
            );
        }
        Ok(None)
    }

    fn end(&mut self, is_transactional: bool) -> Result<Option<Parsed>, String> {
        let Some(open) = self.open.take() else { return Ok(None) };
        let Open { gtid, timestamp, bytes, changes, own, is_moved, is_cleanup, .. } = open;
        let entry = if is_moved { Entry::Other } else { self.classify(own, changes, is_cleanup)? };
        Ok(Some(Parsed {
            gtid,
            timestamp,
            bytes: if is_moved { 0 } else { bytes },
            entry,
            is_transactional,
        }))
    }

    fn classify(
        &self,
        own: Vec<Rows>,
        changes: Vec<Change>,
        is_cleanup: bool,
    ) -> Result<Entry, String> {
        let mut forgotten = Vec::new();
        for rows in own {
            let (table, kind) = (rows.table().clone(), rows.change());
            for images in rows {
                let images = images.map_err(|error| error.to_string())?;
                let row = images.after.or(images.before).unwrap_or_default();
                match (&*table.table, kind, number(&row, 1)) {
                    (mark::TABLE, _, mark) => {
                        let barrier = mark::barrier_of(self.stream, bytes(&row, 2));
                        return Ok(Entry::Mark(mark, barrier.map_err(|error| error.to_string())?));
                    }
                    ("gtx", _, COMMITTED) => {
                        return Ok(Entry::Decision(participants(&row, self.shard, 2), changes));
                    }
                    ("gtx", _, _) => return Ok(Entry::Aborted(xid(&row))),
                    (_, ChangeKind::Insert, PREPARED) => {
                        let anchor = ShardId(number(&row, 2) as u32);
                        return Ok(Entry::Branch(participants(&row, anchor, 3), changes));
                    }
                    (_, ChangeKind::Update, RESOLVED) => return Ok(Entry::Resolved(xid(&row))),
                    (_, ChangeKind::Delete, PREPARED) if is_cleanup => forgotten.push(xid(&row)),
                    (_, ChangeKind::Delete, PREPARED) => return Ok(Entry::Aborted(xid(&row))),
                    _ => {}
                }
            }
        }
        Ok(match (forgotten.is_empty(), changes.is_empty()) {
            (false, _) => Entry::Forgotten(forgotten),
            (true, false) => Entry::Local(changes),
            (true, true) => Entry::Other,
        })
    }
}

fn is_clients(table: &TableMap) -> bool {
    &*table.database != INTERNAL_DATABASE
        && !SYSTEM_DATABASES.contains(&&*table.database)
        && !shardline_model::reserved_names::is_index_table(&table.table)
}

fn number(row: &Row, column: usize) -> u64 {
    match row.get(column) {
        Some(Some(Value::UInt(number))) => *number,
        Some(Some(Value::Int(number))) => number.cast_unsigned(),
        _ => 0,
    }
}

fn bytes(row: &Row, column: usize) -> &[u8] {
    match row.get(column) {
        Some(Some(Value::Bytes(bytes))) => bytes,
        _ => &[],
    }
}

fn xid(row: &Row) -> Xid {
    // The binlog omits the trailing zeros of a BINARY column.
    std::array::from_fn(|at| bytes(row, 0).get(at).copied().unwrap_or(0))
}

fn participants(row: &Row, anchor: ShardId, column: usize) -> Participants {
    let ids = bytes(row, column).as_chunks().0.iter();
    Participants {
        xid: xid(row),
        anchor,
        branches: ids.map(|id| ShardId(u32::from_be_bytes(*id))).collect(),
    }
}
