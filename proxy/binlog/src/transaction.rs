//! Groups a stream of binlog events into transactions and collects their row changes.

use crate::{
    control::{Query, Rotate},
    decoder::{Event, EventBody},
    error::DecodeError,
    gtid::{mariadb::MariadbGtidEvent, mysql::MysqlGtidEvent},
    rows::{ChangeKind, Row, RowImages, Rows},
    table_map::TableMap,
};
use std::sync::Arc;
use thiserror::Error;

/// A change to one row.
#[derive(Clone, Debug, PartialEq)]
pub struct RowChange {
    /// The table's structure at the time of the change.
    pub table: Arc<TableMap>,
    /// Whether the row was inserted, updated or deleted.
    pub kind: ChangeKind,
    /// The before image; `None` for inserts.
    pub before: Option<Row>,
    /// The after image; `None` for deletes.
    pub after: Option<Row>,
}

/// The GTID event of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransactionId {
    /// A MariaDB GTID event.
    Mariadb(MariadbGtidEvent),
    /// A MySQL GTID event.
    Mysql(MysqlGtidEvent),
}

/// A committed transaction, or a standalone statement such as DDL.
#[derive(Clone, Debug, PartialEq)]
pub struct Transaction {
    /// The GTID event; `None` if the stream did not include it.
    pub id: Option<TransactionId>,
    /// The row changes, in binlog order.
    pub changes: Vec<RowChange>,
    /// The statements logged in statement format, mostly DDL.
    pub statements: Vec<Query>,
    /// The XID; `None` for DDL and for transactions that end with a COMMIT query event.
    pub xid: Option<u64>,
    /// The end position of the last event in its file, modulo 4 GiB.
    pub end: u32,
}

/// The result of passing one event to the collector.
#[derive(Clone, Debug, PartialEq)]
pub enum CollectProgress {
    /// No transaction is complete yet.
    None,
    /// The binlog rotated; subsequent events are in this file.
    File(Rotate),
    /// A transaction is complete.
    Transaction(Transaction),
}

/// Why a transaction cannot be collected.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum CollectError {
    /// An event or row of the transaction cannot be decoded.
    #[error("cannot decode binlog rows")]
    Rows(#[from] DecodeError),
    /// The transaction exceeds the row limit.
    #[error("transaction changes more than {limit} rows")]
    TooManyRows {
        /// The maximum number of row changes.
        limit: usize,
    },
    /// The transaction's events exceed the size limit.
    #[error("transaction has more than {limit} bytes of binlog events")]
    TooManyBytes {
        /// The maximum size in bytes.
        limit: usize,
    },
    /// The transaction mixes storage engines and logged a rollback; the undone part is unknown.
    #[error("transaction has {statement} in the binlog because it changed nontransactional tables")]
    RolledBack {
        /// `ROLLBACK` or `ROLLBACK TO`.
        statement: &'static str,
    },
    /// A change has no row images.
    #[error("part of the transaction was logged in statement format: {sql}")]
    Statement {
        /// The start of the statement.
        sql: String,
    },
    /// The stream starts in the middle of a transaction, or events are missing.
    #[error("unexpected {event}: binlog events are missing or out of order")]
    OutOfOrder {
        /// A description of the unexpected event.
        event: &'static str,
    },
}

/// Size limits for one transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransactionLimits {
    /// Maximum number of row changes.
    pub rows_max: usize,
    /// Maximum total size of the events that are kept, in bytes.
    pub bytes_max: usize,
}

impl Default for TransactionLimits {
    fn default() -> Self {
        Self { rows_max: 10_000_000, bytes_max: 1 << 30 }
    }
}

/// Collects events into transactions. Rows of tables that `wanted` rejects are skipped undecoded.
#[derive(Debug)]
pub struct TransactionCollector {
    limits: TransactionLimits,
    open: Option<OpenTransaction>,
}

/// The transaction being collected.
#[derive(Debug, Default)]
struct OpenTransaction {
    id: Option<TransactionId>,
    /// A single statement follows, with no commit event.
    standalone: bool,
    changes: Vec<RowChange>,
    statements: Vec<Query>,
    /// Each savepoint, with the number of changes before it.
    savepoints: Vec<(String, usize)>,
    bytes: usize,
}

/// The name that follows `verb`, in lower case and without the quotes of the session's SQL mode.
pub(crate) fn savepoint_after(query: &Query, verb: &str) -> Option<String> {
    let name = query.sql.trim_ascii().get(verb.len()..).filter(|_| query.starts_with(verb))?;
    Some(String::from_utf8_lossy(name).trim().trim_matches(['`', '"']).to_lowercase())
}

impl TransactionCollector {
    /// Creates a collector positioned between transactions.
    pub fn new(limits: TransactionLimits) -> Self {
        Self { limits, open: None }
    }

    /// Processes the next event. `wanted` selects the tables whose rows are decoded.
    pub fn push(
        &mut self,
        event: Event,
        wanted: &dyn Fn(&TableMap) -> bool,
    ) -> Result<CollectProgress, CollectError> {
        let bytes = event.header.length as usize;
        let end = event.header.end;
        if let EventBody::Payload(events) = event.body {
            let mut last = CollectProgress::None;
            for inner in events {
                last = self.push(inner, wanted)?;
            }
            if let CollectProgress::Transaction(transaction) = &mut last {
                // Inner events have no positions of their own.
                transaction.end = end;
            }
            return Ok(last);
        }
        let is_kept = match &event.body {
            EventBody::Rows(rows) => wanted(rows.table()),
            EventBody::TableMap(table) => wanted(table),
            body => matches!(body, EventBody::Query(_)),
        };
        if let Some(open) = self.open.as_mut().filter(|_| is_kept) {
            open.bytes = open.bytes.saturating_add(bytes);
            if open.bytes > self.limits.bytes_max {
                return Err(CollectError::TooManyBytes { limit: self.limits.bytes_max });
            }
        }
        match event.body {
            EventBody::MariadbGtid(gtid) => {
                self.begin(TransactionId::Mariadb(gtid), gtid.standalone)
            }
            EventBody::MysqlGtid(gtid) => self.begin(TransactionId::Mysql(gtid), true),
            EventBody::Query(query) => self.query(query, end),
            EventBody::Rows(rows) => self.rows(rows, wanted),
            EventBody::Xid(xid) => Ok(self.commit(Some(xid), end, "XID event")?),
            EventBody::Rotate(rotate) => Ok(CollectProgress::File(rotate)),
            // The server stopped or restarted, so an open transaction was never committed.
            EventBody::Format(_) | EventBody::Stop => {
                self.open = None;
                Ok(CollectProgress::None)
            }
            EventBody::Heartbeat(_)
            | EventBody::MariadbGtidList(_)
            | EventBody::PreviousGtids(_)
            | EventBody::Statement(_)
            | EventBody::TableMap(_)
            | EventBody::StatementEnd
            | EventBody::Payload(_)
            | EventBody::Ignored => Ok(CollectProgress::None),
        }
    }

    fn begin(
        &mut self,
        id: TransactionId,
        standalone: bool,
    ) -> Result<CollectProgress, CollectError> {
        if self.open.is_some() {
            return Err(CollectError::OutOfOrder { event: "GTID event inside a transaction" });
        }
        self.open =
            Some(OpenTransaction { id: Some(id), standalone, ..OpenTransaction::default() });
        Ok(CollectProgress::None)
    }

    fn query(&mut self, query: Query, end: u32) -> Result<CollectProgress, CollectError> {
        if query.is("BEGIN") {
            self.open.get_or_insert_default().standalone = false;
            return Ok(CollectProgress::None);
        }
        if query.is("COMMIT") {
            return self.commit(None, end, "COMMIT");
        }
        if let Some(open) = &mut self.open {
            // Rows of nontransactional tables are logged apart, so a rollback undoes all of these.
            if query.is("ROLLBACK") {
                open.changes.clear();
                return self.commit(None, end, "ROLLBACK");
            }
            if let Some(name) = savepoint_after(&query, "SAVEPOINT") {
                open.savepoints.push((name, open.changes.len()));
                return Ok(CollectProgress::None);
            }
            if let Some(name) = savepoint_after(&query, "ROLLBACK TO") {
                let kept = open.savepoints.iter().rfind(|(known, _)| *known == name).map(|it| it.1);
                let kept = kept.or(open.changes.is_empty().then_some(0));
                open.changes
                    .truncate(kept.ok_or(CollectError::RolledBack { statement: "ROLLBACK TO" })?);
                return Ok(CollectProgress::None);
            }
        }
        let open = self.open.get_or_insert_with(|| OpenTransaction {
            standalone: true,
            ..OpenTransaction::default()
        });
        open.statements.push(query);
        if open.standalone {
            self.commit(None, end, "query event")
        } else {
            Ok(CollectProgress::None)
        }
    }

    fn rows(
        &mut self,
        rows: Rows,
        wanted: &dyn Fn(&TableMap) -> bool,
    ) -> Result<CollectProgress, CollectError> {
        let open = self.open.as_mut().ok_or(CollectError::OutOfOrder { event: "rows event" })?;
        if !wanted(rows.table()) {
            return Ok(CollectProgress::None);
        }
        let (table, kind) = (Arc::clone(rows.table()), rows.change());
        for images in rows {
            let RowImages { before, after } = images?;
            if open.changes.len() >= self.limits.rows_max {
                return Err(CollectError::TooManyRows { limit: self.limits.rows_max });
            }
            open.changes.push(RowChange { table: Arc::clone(&table), kind, before, after });
        }
        Ok(CollectProgress::None)
    }

    fn commit(
        &mut self,
        xid: Option<u64>,
        end: u32,
        event: &'static str,
    ) -> Result<CollectProgress, CollectError> {
        let open = self.open.take().ok_or(CollectError::OutOfOrder { event })?;
        Ok(CollectProgress::Transaction(Transaction {
            id: open.id,
            changes: open.changes,
            statements: open.statements,
            xid,
            end,
        }))
    }
}
