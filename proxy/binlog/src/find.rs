//! Finds the transaction that inserts a marker row, without decoding other transactions' rows.
//!
//! The marker may be a transaction's last row, so every transaction's rows go undecoded into a
//! [`ChangeLog`] until it ends. Unsupported events (statement format, XA, other engines) are
//! skipped in other transactions, and are an error only in the target transaction.

use crate::{
    change_log::{ChangeLog, LogEntry},
    control::Query,
    decoder::{Event, EventBody},
    error::DecodeError,
    rows::{ChangeKind, Row, Rows},
    table_map::TableMap,
    transaction::CollectError,
};

/// The marker row that identifies the target transaction.
#[derive(Clone, Copy)]
pub struct MarkerRow<'a> {
    /// The database of the marker table.
    pub database: &'a str,
    /// The name of the marker table.
    pub table: &'a str,
    /// Returns whether a row inserted into that table is the marker.
    pub is_it: &'a (dyn Fn(&Row) -> bool + Sync),
}

/// Scans binlog events for the transaction that inserts a [`MarkerRow`].
pub struct TransactionFinder<'a> {
    mark: MarkerRow<'a>,
    /// Selects the tables whose changes are collected.
    wanted: &'a (dyn Fn(&TableMap) -> bool + Sync),
    open: Option<ScannedTransaction>,
}

/// The transaction being scanned.
#[derive(Default)]
struct ScannedTransaction {
    log: ChangeLog,
    found: bool,
    spoiled: Option<CollectError>,
}

impl<'a> TransactionFinder<'a> {
    /// Creates a finder positioned between transactions.
    pub fn new(mark: MarkerRow<'a>, wanted: &'a (dyn Fn(&TableMap) -> bool + Sync)) -> Self {
        Self { mark, wanted, open: None }
    }

    /// Processes the decoder's next result. Returns the target transaction at its last event.
    ///
    /// # Errors
    /// The target transaction cannot be collected, or an event is corrupt.
    pub fn push(
        &mut self,
        event: Result<Event, DecodeError>,
    ) -> Result<Option<ChangeLog>, CollectError> {
        let event = match event {
            Ok(event) => event,
            Err(error) if error.is_corruption() => return Err(error.into()),
            Err(error) => {
                self.keep(Err(error.into()));
                return Ok(None);
            }
        };
        match event.body {
            EventBody::MariadbGtid(_) | EventBody::MysqlGtid(_) => {
                self.open = Some(ScannedTransaction::default());
                Ok(None)
            }
            EventBody::Payload(inner) => {
                for event in inner {
                    if let Some(found) = self.push(Ok(event))? {
                        return Ok(Some(found));
                    }
                }
                Ok(None)
            }
            EventBody::Query(ref query) if query.is("BEGIN") && self.open.is_none() => {
                self.open = Some(ScannedTransaction::default());
                Ok(None)
            }
            EventBody::Query(query) if query.is("COMMIT") => self.end(),
            EventBody::Query(query) if query.is("ROLLBACK") => {
                self.keep(Err(CollectError::RolledBack { statement: "ROLLBACK" }));
                self.end()
            }
            EventBody::Xid(_) => self.end(),
            EventBody::Query(query) if query.is("BEGIN") => Ok(None),
            EventBody::Query(query) => {
                self.keep(entry_of(&query));
                Ok(None)
            }
            EventBody::Rows(rows) => {
                let (is_mark, wanted) = (self.is_mark(&rows)?, (self.wanted)(rows.table()));
                if let Some(open) = &mut self.open {
                    open.found |= is_mark;
                }
                if wanted {
                    self.keep(Ok(LogEntry::Rows(rows)));
                }
                Ok(None)
            }
            // The server stopped or restarted, so an open transaction was never committed.
            EventBody::Format(_) | EventBody::Stop => {
                self.open = None;
                Ok(None)
            }
            EventBody::Rotate(_)
            | EventBody::Heartbeat(_)
            | EventBody::MariadbGtidList(_)
            | EventBody::PreviousGtids(_)
            | EventBody::Statement(_)
            | EventBody::TableMap(_)
            | EventBody::StatementEnd
            | EventBody::Ignored => Ok(None),
        }
    }

    fn is_mark(&self, rows: &Rows) -> Result<bool, CollectError> {
        let (table, mark) = (rows.table(), &self.mark);
        let there = rows.change() == ChangeKind::Insert
            && *table.table == *mark.table
            && *table.database == *mark.database;
        if !there {
            return Ok(false);
        }
        for images in rows.clone() {
            if images?.after.as_ref().is_some_and(mark.is_it) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Takes a chunk of the current transaction and its index, once it has `bytes` bytes. Index 0
    /// makes all earlier chunks obsolete.
    pub fn take_chunk(&mut self, bytes: usize) -> Option<(usize, Vec<u8>)> {
        self.open.as_mut()?.log.take_chunk(bytes)
    }

    fn keep(&mut self, entry: Result<LogEntry, CollectError>) {
        let Some(open) = self.open.as_mut().filter(|open| open.spoiled.is_none()) else { return };
        match entry {
            Ok(entry) => open.log.push(entry),
            Err(error) => open.spoiled = Some(error),
        }
    }

    fn end(&mut self) -> Result<Option<ChangeLog>, CollectError> {
        let Some(open) = self.open.take().filter(|open| open.found) else { return Ok(None) };
        open.spoiled.map_or(Ok(Some(open.log)), Err)
    }
}

fn entry_of(query: &Query) -> Result<LogEntry, CollectError> {
    let sql = String::from_utf8_lossy(query.sql.trim_ascii());
    let name_after = |verb| crate::transaction::savepoint_after(query, verb).map(Into::into);
    let entry = name_after("SAVEPOINT").map(LogEntry::Savepoint);
    let entry = entry.or_else(|| name_after("ROLLBACK TO").map(LogEntry::RollbackTo));
    entry.ok_or_else(|| CollectError::Statement { sql: sql.chars().take(200).collect() })
}
