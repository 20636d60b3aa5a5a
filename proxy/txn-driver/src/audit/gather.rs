//! Groups binlog events into the local transactions that belong to distributed transactions. The
//! rows of all other transactions are skipped without being decoded.

use super::{AuditedLocalTxn, ChangeChecksum, ProtocolStep, ROWS_MAX};
use shardline_binlog::{ChangeKind, DecodeError, Event, EventBody, Row, Rows, Value, json::Json};
use shardline_meta_client::MetaClient;
use shardline_model::id::ShardId;
use shardline_txn::{
    sql::{FENCED, PREPARED, RESOLVED, decision_of, participants_of},
    xid::Xid,
};
use std::{fmt::Write as _, hash::Hash};
use xxhash_rust::xxh3::Xxh3Default;

/// Maximum bytes of row events buffered for one local transaction.
const BYTES_MAX: usize = 64 << 20;
/// Maximum characters of a row that an alarm shows.
const TEXT_MAX: usize = 512;

/// Assembles local transactions from binlog events, one at a time.
pub(crate) struct LocalTxnAssembler<'a> {
    meta: &'a MetaClient,
    open: Option<OpenLocalTxn>,
}

#[derive(Default)]
struct OpenLocalTxn {
    notes: Vec<ProtocolStep>,
    rows: Vec<Rows>,
    bytes: usize,
    unread: Option<String>,
}

impl<'a> LocalTxnAssembler<'a> {
    pub(crate) fn new(meta: &'a MetaClient) -> Self {
        Self { meta, open: None }
    }

    /// Whether a transaction has begun and not ended.
    pub(crate) fn is_open(&self) -> bool {
        self.open.is_some()
    }

    /// Consumes the next decoded event. Returns the local transaction that it completes, if any.
    pub(crate) fn push(&mut self, event: Result<Event, DecodeError>) -> Option<AuditedLocalTxn> {
        let event = match event {
            Ok(event) => event,
            Err(error) => {
                if let Some(open) = &mut self.open {
                    open.unread.get_or_insert(error.to_string());
                }
                return None;
            }
        };
        let length = event.header.length as usize;
        match event.body {
            EventBody::MariadbGtid(_) | EventBody::MysqlGtid(_) => {
                self.open = Some(OpenLocalTxn::default());
                None
            }
            EventBody::Payload(inner) => {
                let mut found = None;
                for event in inner {
                    found = self.push(Ok(event)).or(found);
                }
                found
            }
            EventBody::Query(query) if query.is("BEGIN") => {
                self.open.get_or_insert_default();
                None
            }
            EventBody::Query(query) if query.is("ROLLBACK") => {
                self.open = None;
                None
            }
            EventBody::Query(query) if query.starts_with("ROLLBACK") => {
                let reason = "it has logged rows that it rolled back to a savepoint";
                self.open.as_mut()?.unread.get_or_insert(reason.to_owned());
                None
            }
            EventBody::Query(query) if query.is("COMMIT") => self.end(),
            EventBody::Xid(_) => self.end(),
            EventBody::Rows(rows) => {
                if let Some(open) = &mut self.open {
                    open.rows(rows, length);
                }
                None
            }
            // A transaction cut off by a server crash did not commit.
            EventBody::Format(_) | EventBody::Stop => {
                self.open = None;
                None
            }
            EventBody::Query(_)
            | EventBody::Rotate(_)
            | EventBody::Heartbeat(_)
            | EventBody::MariadbGtidList(_)
            | EventBody::PreviousGtids(_)
            | EventBody::Statement(_)
            | EventBody::TableMap(_)
            | EventBody::StatementEnd
            | EventBody::Ignored => None,
        }
    }

    fn end(&mut self) -> Option<AuditedLocalTxn> {
        let open = self.open.take()?;
        if open.notes.is_empty() {
            return None;
        }
        let mut changes = ChangeChecksum { unread: open.unread, ..ChangeChecksum::default() };
        for rows in open.rows {
            let catalog = self.meta.catalog();
            let table = catalog.table(&rows.table().database, &rows.table().table);
            let columns = table.iter().flat_map(|it| it.columns.iter().enumerate());
            // Hash and functional indexes add hidden columns at the end.
            let hidden = table.map_or(0..0, |it| it.columns.len()..rows.table().columns.len());
            let generated = Vec::from_iter(
                columns.filter(|(_, it)| it.generated).map(|(at, _)| at).chain(hidden),
            );
            changes.add(rows, &generated);
        }
        Some(AuditedLocalTxn { notes: open.notes, changes })
    }
}

impl OpenLocalTxn {
    fn rows(&mut self, rows: Rows, length: usize) {
        let table = rows.table();
        if &*table.database != "_shardline" {
            self.bytes = self.bytes.saturating_add(length);
            if self.bytes > BYTES_MAX {
                self.rows = Vec::new();
                let limit = BYTES_MAX >> 20;
                self.unread.get_or_insert(format!("the transaction is larger than {limit} MiB"));
            } else {
                self.rows.push(rows);
            }
            return;
        }
        let read = match &*table.table {
            "branch" => branch,
            "gtx" => gtx,
            _ => return,
        };
        let kind = rows.change();
        for images in rows {
            match images {
                Ok(images) => {
                    let note = read(kind, images.before.as_ref(), images.after.as_ref());
                    self.notes.extend(note);
                }
                Err(error) => {
                    self.unread.get_or_insert(error.to_string());
                }
            }
        }
    }
}

impl ChangeChecksum {
    /// Skips the columns at the positions `generated`, whose logged values may not be the stored ones.
    fn add(&mut self, rows: Rows, generated: &[usize]) {
        let table = rows.table().clone();
        let name = format!("{}.{}", table.database, table.table);
        let mut shape = Xxh3Default::new();
        (&table.columns, generated).hash(&mut shape);
        self.shapes.insert(name.clone(), shape.digest());
        for images in rows {
            let images = match images {
                Ok(images) => images,
                Err(error) => {
                    self.unread.get_or_insert(error.to_string());
                    return;
                }
            };
            if self.rows.len() < ROWS_MAX {
                let text = |row: &Option<Row>| row.as_ref().map_or("none".into(), format_row);
                let (before, after) = (text(&images.before), text(&images.after));
                self.rows.push(format!("{name}: {before} -> {after}"));
            }
            if let Some(row) = &images.before {
                self.sum = self.sum.wrapping_sub(hash(&name, row, generated));
            }
            if let Some(row) = &images.after {
                self.sum = self.sum.wrapping_add(hash(&name, row, generated));
            }
        }
    }
}

/// Formats a row for an alarm. Must be cheap: it runs for every audited transaction.
fn format_row(row: &Row) -> String {
    let mut text = String::with_capacity(TEXT_MAX);
    for value in row {
        let Some(room) = TEXT_MAX.checked_sub(text.len()) else { break };
        // Writing to a String cannot fail.
        let _ = match value {
            Some(Value::Bytes(bytes) | Value::Json(bytes)) => {
                write!(text, "'{}', ", bytes[..bytes.len().min(room)].escape_ascii())
            }
            Some(value) => write!(text, "{value:?}, "),
            None => write!(text, "?, "),
        };
    }
    text.truncate(text.len().saturating_sub(2).min(TEXT_MAX));
    text
}

/// Hashes a table name and the raw bits of a row's values.
fn hash(table: &str, row: &Row, skipped: &[usize]) -> u128 {
    let mut hasher = Xxh3Default::new();
    table.hash(&mut hasher);
    for (_, value) in row.iter().enumerate().filter(|(at, _)| !skipped.contains(at)) {
        value.is_some().hash(&mut hasher);
        match value {
            // One document has several binary forms.
            Some(Value::Json(bytes)) => {
                Json::decode(bytes).map(|it| it.to_string()).map_err(|_| bytes).hash(&mut hasher)
            }
            _ => value.iter().for_each(|value| value.hash_bits(&mut hasher)),
        }
    }
    hasher.digest128()
}

fn branch(kind: ChangeKind, before: Option<&Row>, after: Option<&Row>) -> Option<ProtocolStep> {
    let row = before.or(after)?;
    let xid = xid(row)?;
    let state = number(row.get(1)?)?;
    match kind {
        ChangeKind::Insert if state == u64::from(PREPARED) => {
            let anchor = ShardId(u32::try_from(number(row.get(2)?)?).ok()?);
            Some(ProtocolStep::Prepared { xid, anchor, branches: participants(row.get(3)?)? })
        }
        ChangeKind::Insert if state == u64::from(FENCED) => Some(ProtocolStep::Fenced { xid }),
        ChangeKind::Delete if state == u64::from(PREPARED) => Some(ProtocolStep::Removed { xid }),
        ChangeKind::Delete if state == u64::from(RESOLVED) => Some(ProtocolStep::Resolved { xid }),
        ChangeKind::Insert | ChangeKind::Delete | ChangeKind::Update => None,
    }
}

fn gtx(kind: ChangeKind, before: Option<&Row>, after: Option<&Row>) -> Option<ProtocolStep> {
    match kind {
        ChangeKind::Insert => {
            let row = after?;
            let xid = xid(row)?;
            let decision = decision_of(u8::try_from(number(row.get(1)?)?).ok()?)?;
            Some(ProtocolStep::Decided { xid, decision, branches: participants(row.get(2)?)? })
        }
        ChangeKind::Update => {
            let (before, after) = (before?, after?);
            let same = xid(before) == xid(after)
                && number(before.get(1)?) == number(after.get(1)?)
                && participants(before.get(2)?) == participants(after.get(2)?);
            (!same).then(|| xid(before).map(|xid| ProtocolStep::Turned { xid })).flatten()
        }
        ChangeKind::Delete => None,
    }
}

fn xid(row: &Row) -> Option<Xid> {
    let Some(Some(Value::Bytes(name))) = row.first() else { return None };
    // The binlog omits trailing zero bytes.
    let mut full = [0; 16];
    full.get_mut(..name.len())?.copy_from_slice(name);
    Some(Xid::from_bytes(full))
}

fn number(value: &Option<Value>) -> Option<u64> {
    match value {
        Some(Value::UInt(number)) => Some(*number),
        Some(Value::Int(number)) => Some(*number as u64),
        _ => None,
    }
}

fn participants(value: &Option<Value>) -> Option<Vec<ShardId>> {
    let Some(Value::Bytes(bytes)) = value else { return None };
    participants_of(bytes)
}
