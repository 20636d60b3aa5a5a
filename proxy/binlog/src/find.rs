//! Finds the transaction that inserts a marker row, without decoding other transactions' rows.
//!
//! The marker may be a transaction's last row, so its events are buffered undecoded, up to a limit,
//! until it ends. Unsupported events (statement format, XA, other engines) are skipped in other
//! transactions, and are an error only in the target transaction.

use crate::control::Query;
use crate::decoder::{Body, Event};
use crate::error::DecodeError;
use crate::rows::{ChangeKind, Row, Rows};
use crate::table_map::TableMap;
use crate::transaction::{CollectError, Collector, Limits, Progress, Transaction};

/// The marker row that identifies the target transaction.
#[derive(Clone, Copy)]
pub struct Mark<'a> {
    /// The database of the marker table.
    pub database: &'a str,
    /// The name of the marker table.
    pub table: &'a str,
    /// Returns whether a row inserted into that table is the marker.
    pub is_it: &'a (dyn Fn(&Row) -> bool + Sync),
}

/// Scans binlog events for the transaction that inserts a [`Mark`].
pub struct Finder<'a> {
    mark: Mark<'a>,
    /// Selects the tables whose changes are collected.
    wanted: &'a (dyn Fn(&TableMap) -> bool + Sync),
    limits: Limits,
    open: Option<Open>,
}

/// The transaction being scanned.
#[derive(Default)]
struct Open {
    events: Vec<Event>,
    bytes: usize,
    found: bool,
    spoiled: Option<CollectError>,
}

impl<'a> Finder<'a> {
    /// Creates a finder positioned between transactions.
    pub fn new(
        mark: Mark<'a>,
        wanted: &'a (dyn Fn(&TableMap) -> bool + Sync),
        limits: Limits,
    ) -> Self {
        Self { mark, wanted, limits, open: None }
    }

    /// Processes the decoder's next result. Returns the target transaction at its last event.
    ///
    /// # Errors
    /// The target transaction cannot be collected, or an event is corrupt.
    pub fn push(
        &mut self,
        event: Result<Event, DecodeError>,
    ) -> Result<Option<Transaction>, CollectError> {
        let event = match event {
            Ok(event) => event,
            Err(error) => return self.unreadable(error),
        };
        match event.body {
            Body::MariadbGtid(_) | Body::MysqlGtid(_) => {
                self.open = Some(Open { events: vec![event], ..Open::default() });
                Ok(None)
            }
            Body::Payload(inner) => {
                for event in inner {
                    if let Some(found) = self.push(Ok(event))? {
                        return Ok(Some(found));
                    }
                }
                Ok(None)
            }
            Body::Query(ref query) if query.is("BEGIN") && self.open.is_none() => {
                self.open = Some(Open { events: vec![event], ..Open::default() });
                Ok(None)
            }
            Body::Query(ref query) if ends(query) => self.end(event),
            Body::Xid(_) => self.end(event),
            Body::Query(_) => {
                self.keep(event);
                Ok(None)
            }
            Body::Rows(ref rows) => {
                let (is_mark, wanted) = (self.is_mark(rows)?, (self.wanted)(rows.table()));
                if let Some(open) = &mut self.open {
                    open.found |= is_mark;
                }
                if wanted {
                    self.keep(event);
                }
                Ok(None)
            }
            // The server stopped or restarted, so an open transaction was never committed.
            Body::Format(_) | Body::Stop => {
                self.open = None;
                Ok(None)
            }
            Body::Rotate(_)
            | Body::Heartbeat(_)
            | Body::MariadbGtidList(_)
            | Body::PreviousGtids(_)
            | Body::Statement(_)
            | Body::TableMap(_)
            | Body::StatementEnd
            | Body::Nothing => Ok(None),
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

    fn keep(&mut self, event: Event) {
        let Some(open) = &mut self.open else { return };
        open.bytes = open.bytes.saturating_add(event.header.length as usize);
        if open.bytes > self.limits.bytes_max {
            open.spoil(CollectError::TooManyBytes { limit: self.limits.bytes_max });
        }
        if open.spoiled.is_none() {
            open.events.push(event);
        }
    }

    fn unreadable(&mut self, error: DecodeError) -> Result<Option<Transaction>, CollectError> {
        if error.is_damage() {
            return Err(error.into());
        }
        if let Some(open) = &mut self.open {
            open.spoil(error.into());
        }
        Ok(None)
    }

    fn end(&mut self, event: Event) -> Result<Option<Transaction>, CollectError> {
        let Some(open) = self.open.take().filter(|open| open.found) else { return Ok(None) };
        if let Some(error) = open.spoiled {
            return Err(error);
        }
        let mut collector = Collector::new(self.limits);
        for event in open.events.into_iter().chain([event]) {
            if let Progress::Transaction(found) = collector.push(event, self.wanted)? {
                return Ok(Some(found));
            }
        }
        Err(CollectError::OutOfOrder { event: "end of transaction" })
    }
}

impl Open {
    fn spoil(&mut self, error: CollectError) {
        self.events = Vec::new();
        self.spoiled.get_or_insert(error);
    }
}

fn ends(query: &Query) -> bool {
    query.is("COMMIT") || query.is("ROLLBACK")
}
