//! Groups a stream of binlog events into transactions and decodes their row changes in parts of
//! bounded size. Moves, shadow tables and imports all follow a binlog through it.

use crate::{
    control::{Query, Rotate},
    decoder::{Event, EventBody},
    error::DecodeError,
    gtid::{mariadb::MariadbGtidEvent, mysql::MysqlGtidEvent},
    header::EventKind,
    row_spool::RowSpool,
    rows::{ChangeKind, Row, RowImages, Rows},
    table_map::TableMap,
};
use std::{collections::HashMap, path::PathBuf, sync::Arc};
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
    /// Whether the session had `foreign_key_checks` on. Cascaded changes are not logged.
    pub checks_foreign_keys: bool,
}

/// The GTID event of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransactionId {
    /// A MariaDB GTID event.
    Mariadb(MariadbGtidEvent),
    /// A MySQL GTID event.
    Mysql(MysqlGtidEvent),
}

/// A committed transaction, a part of a large one, or a standalone statement such as DDL.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Transaction {
    /// The GTID event; `None` if the stream did not include it.
    pub id: Option<TransactionId>,
    /// The row changes, in binlog order.
    pub changes: Vec<RowChange>,
    /// The statements logged in statement format, mostly DDL. The first part has them all.
    pub statements: Vec<Query>,
    /// The XID; `None` for DDL and for transactions that end with a COMMIT query event.
    pub xid: Option<u64>,
    /// The end position of the last event in its file, modulo 4 GiB.
    pub end: u32,
    /// The wanted tables that any part has logged rows of.
    pub tables: Vec<Arc<TableMap>>,
    /// The size of this part's rows and statements in the binlog.
    pub bytes: usize,
    /// Whether it ends with ROLLBACK, and so has no changes.
    pub is_rolled_back: bool,
    /// Whether [`TransactionCollector::next_part`] has more of it.
    pub has_more: bool,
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
    /// The temporary file of a large transaction cannot be used.
    #[error("cannot buffer a large transaction in {}: {reason}; free space there, or set TMPDIR for the proxy", directory.display())]
    Spool {
        /// The directory of the file.
        directory: PathBuf,
        /// The I/O error.
        reason: String,
    },
    /// The transaction's statements exceed the size limit.
    #[error("transaction has more than {STATEMENT_BYTES_MAX} bytes of statements in the binlog")]
    TooManyStatements,
    /// The transaction mixes storage engines and logged a rollback; the undone part is unknown.
    #[error("transaction has {statement} in the binlog because it changed nontransactional tables")]
    RolledBack {
        /// `ROLLBACK` or `ROLLBACK TO`.
        statement: &'static str,
    },
    /// A statement that reads variables or generates ids, and may have changed any table.
    #[error("a change was logged in statement format; set binlog_format=ROW for all sessions")]
    QueryWithContext,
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

/// A part ends with the event that reaches one of these sizes.
const PART_ROWS: usize = 10_000;
const PART_BYTES: usize = 16 << 20;
const STATEMENT_BYTES_MAX: usize = 1 << 30;

/// Collects events into transactions. Rows of tables that `wanted` rejects are skipped undecoded.
#[derive(Debug, Default)]
pub struct TransactionCollector {
    /// Whether the last event has set a variable for a query.
    follows_context: bool,
    open: Option<OpenTransaction>,
    /// The transaction that has ended, and its rows that no part has had yet.
    ended: Option<(Transaction, RowSpool)>,
}

/// The transaction being collected.
#[derive(Debug, Default)]
struct OpenTransaction {
    id: Option<TransactionId>,
    /// A single statement follows, with no commit event.
    standalone: bool,
    rows: RowSpool,
    statements: Vec<Query>,
    statement_bytes: usize,
    /// Each savepoint, with the number of rows events before it.
    savepoints: HashMap<String, usize>,
    is_rolled_back: bool,
}

/// The name that follows `verb`, in lower case and without the quotes of the session's SQL mode.
pub(crate) fn savepoint_after(query: &Query, verb: &str) -> Option<String> {
    let name = query.sql.trim_ascii().get(verb.len()..).filter(|_| query.starts_with(verb))?;
    Some(String::from_utf8_lossy(name).trim().trim_matches(['`', '"']).to_lowercase())
}

impl TransactionCollector {
    /// Whether a transaction has begun and not ended.
    pub fn is_open(&self) -> bool {
        self.open.is_some()
    }

    /// Forgets the open transaction. Returns whether it had wanted rows, or statements.
    pub fn abandon(&mut self) -> bool {
        self.open.take().is_some_and(|open| !open.rows.is_empty() || !open.statements.is_empty())
    }

    /// Returns the next part of the last transaction. All must be taken before the next event.
    pub fn next_part(&mut self) -> Result<Option<Transaction>, CollectError> {
        let Some((mut part, mut spool)) = self.ended.take() else { return Ok(None) };
        let mut row_bytes = 0;
        while part.changes.len() < PART_ROWS
            && row_bytes < PART_BYTES
            && let Some(rows) = spool.pop()?
        {
            let (table, kind) = (Arc::clone(rows.table()), rows.change());
            let checks_foreign_keys = rows.checks_foreign_keys();
            row_bytes += rows.bytes();
            for images in rows {
                let RowImages { before, after } = images?;
                part.changes.push(RowChange {
                    table: Arc::clone(&table),
                    kind,
                    before,
                    after,
                    checks_foreign_keys,
                });
            }
        }
        part.bytes += row_bytes;
        part.has_more = !spool.is_empty();

        if part.has_more {
            let rest = Transaction {
                id: part.id.clone(),
                tables: part.tables.clone(),
                changes: Vec::new(),
                statements: Vec::new(),
                bytes: 0,
                ..part
            };
            self.ended = Some((rest, spool));
        }
        Ok(Some(part))
    }

    /// Processes the next event. `wanted` selects the tables whose rows are decoded.
    pub fn push(
        &mut self,
        event: Event,
        wanted: &dyn Fn(&TableMap) -> bool,
    ) -> Result<CollectProgress, CollectError> {
        if self.ended.is_some() {
            return Err(CollectError::OutOfOrder {
                event: "event before the last part of a transaction",
            });
        }
        let end = event.header.end;
        if let EventBody::Payload(events) = event.body {
            let mut last = CollectProgress::None;
            for inner in events {
                last = self.push(inner, wanted)?;
            }
            if let CollectProgress::Transaction(transaction) = &mut last {
                // Inner events have no positions of their own.
                transaction.end = end;
                self.ended.iter_mut().for_each(|(rest, _)| rest.end = end);
            }
            return Ok(last);
        }
        let is_context = EventKind::from_byte(event.header.kind) == Some(EventKind::QueryContext);
        let has_context = std::mem::replace(&mut self.follows_context, is_context);
        match event.body {
            EventBody::MariadbGtid(gtid) => {
                self.begin(TransactionId::Mariadb(gtid), gtid.standalone)
            }
            EventBody::MysqlGtid(gtid) => self.begin(TransactionId::Mysql(gtid), true),
            EventBody::Query(query)
                if has_context
                    && !query.starts_with("SAVEPOINT")
                    && !query.starts_with("ROLLBACK TO") =>
            {
                Err(CollectError::QueryWithContext)
            }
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
        if query.is("BEGIN") || query.starts_with("XA START") || query.starts_with("XA END") {
            self.open.get_or_insert_default().standalone = false;
            return Ok(CollectProgress::None);
        }
        if query.is("COMMIT") {
            return self.commit(None, end, "COMMIT");
        }
        if let Some(open) = &mut self.open {
            // Rows of nontransactional tables are logged apart, so a rollback undoes all of these.
            if query.is("ROLLBACK") {
                open.rows.roll_back(0);
                open.is_rolled_back = true;
                return self.commit(None, end, "ROLLBACK");
            }
            if let Some(name) = savepoint_after(&query, "SAVEPOINT") {
                open.savepoints.insert(name, open.rows.pushed);
                return Ok(CollectProgress::None);
            }
            if let Some(name) = savepoint_after(&query, "ROLLBACK TO") {
                let kept = open.savepoints.get(&name).copied();
                let kept = kept.or(open.rows.is_empty().then_some(0));
                open.rows
                    .roll_back(kept.ok_or(CollectError::RolledBack { statement: "ROLLBACK TO" })?);
                return Ok(CollectProgress::None);
            }
        }
        let open = self.open.get_or_insert_with(|| OpenTransaction {
            standalone: true,
            ..OpenTransaction::default()
        });
        open.statement_bytes += query.sql.len();
        if open.statement_bytes > STATEMENT_BYTES_MAX {
            return Err(CollectError::TooManyStatements);
        }
        open.statements.extend((!query.status.is_uncommitted).then_some(query));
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
        if wanted(rows.table()) {
            open.rows.push(rows)?;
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
        let OpenTransaction {
            id, rows, statements, statement_bytes: bytes, is_rolled_back, ..
        } = open;
        let tables = rows.tables.clone();
        let ended = Transaction {
            id,
            statements,
            xid,
            end,
            tables,
            bytes,
            is_rolled_back,
            ..Transaction::default()
        };
        self.ended = Some((ended, rows));
        Ok(self.next_part()?.map_or(CollectProgress::None, CollectProgress::Transaction))
    }
}
