//! Finds the transaction that inserts a marker row, without decoding other transactions' rows.
//!
//! The marker may be a transaction's last row, so its events are buffered undecoded, up to a limit,
//! until it ends. Unsupported events (statement format, XA, other engines) are skipped in other
//! transactions, and are an error only in the target transaction.

use crate::{
    control::Query,
    decoder::{Event, EventBody},
    error::DecodeError,
    rows::{ChangeKind, Row, Rows},
    table_map::TableMap,
    transaction::{
        CollectError, CollectProgress, Transaction, TransactionCollector, TransactionLimits,
    },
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
    limits: TransactionLimits,
    open: Option<ScannedTransaction>,
}

/// The transaction being scanned.
#[derive(Default)]
struct ScannedTransaction {
    events: Vec<Event>,
    bytes: usize,
    found: bool,
    spoiled: Option<CollectError>,
}

impl<'a> TransactionFinder<'a> {
    /// Creates a finder positioned between transactions.
    pub fn new(
        mark: MarkerRow<'a>,
        wanted: &'a (dyn Fn(&TableMap) -> bool + Sync),
        limits: TransactionLimits,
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
            Err(error) => return self.handle_decode_error(error),
        };
        match event.body {
            EventBody::MariadbGtid(_) | EventBody::MysqlGtid(_) => {
                self.open = Some(ScannedTransaction {
                    events: vec![event],
                    ..ScannedTransaction::default()
                });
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
                self.open = Some(ScannedTransaction {
                    events: vec![event],
                    ..ScannedTransaction::default()
                });
                Ok(None)
            }
            EventBody::Query(ref query) if ends_transaction(query) => self.end(event),
            EventBody::Xid(_) => self.end(event),
            EventBody::Query(_) => {
                self.keep(event);
                Ok(None)
            }
            EventBody::Rows(ref rows) => {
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

    fn keep(&mut self, event: Event) {
        let Some(open) = &mut self.open else { return };
        open.bytes = open.bytes.saturating_add(event.header.length as usize);
        if open.bytes > self.limits.bytes_max {
            open.fail(CollectError::TooManyBytes { limit: self.limits.bytes_max });
        }
        if open.spoiled.is_none() {
            open.events.push(event);
        }
    }

    fn handle_decode_error(
        &mut self,
        error: DecodeError,
    ) -> Result<Option<Transaction>, CollectError> {
        if error.is_corruption() {
            return Err(error.into());
        }
        if let Some(open) = &mut self.open {
            open.fail(error.into());
        }
        Ok(None)
    }

    fn end(&mut self, event: Event) -> Result<Option<Transaction>, CollectError> {
        let Some(open) = self.open.take().filter(|open| open.found) else { return Ok(None) };
        if let Some(error) = open.spoiled {
            return Err(error);
        }
        let mut collector = TransactionCollector::new(self.limits);
        for event in open.events.into_iter().chain([event]) {
            if let CollectProgress::Transaction(found) = collector.push(event, self.wanted)? {
                return Ok(Some(found));
            }
        }
        Err(CollectError::OutOfOrder { event: "end of transaction" })
    }
}

impl ScannedTransaction {
    fn fail(&mut self, error: CollectError) {
        self.events = Vec::new();
        self.spoiled.get_or_insert(error);
    }
}

fn ends_transaction(query: &Query) -> bool {
    query.is("COMMIT") || query.is("ROLLBACK")
}
