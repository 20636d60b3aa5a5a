//! Generates the compensating statements that undo a committed transaction. In reverse order,
//! inserted rows are deleted, deleted rows are reinserted, and updated rows get their before image.
//! Each statement takes effect only if the row is still as the transaction left it.
//!
//! The caller runs them in one local transaction, in a session with the [`SESSION`] settings. Each
//! must affect exactly one row. No affected row, or a duplicate-key error, means that the row has
//! changed since: roll back and report both images. After each statement, [`UndoStatement::verify`]
//! must count one row, which proves that the row was restored byte for byte.
//!
//! Tables with triggers or with cascading foreign keys are rejected. An undo would fire the triggers
//! again, and cascades are either not logged (MariaDB) or logged in an order that cannot be reversed
//! (MySQL 9.6 and later). Without a primary key, a row is any one of the rows that equal it.

pub mod definition;
mod expression;
mod expression_settings;
pub mod image;
mod long_values;
pub mod plan;
pub mod sql_type;
mod utc_offset;

use crate::{rows::ChangeKind, transaction::RowChange};
use thiserror::Error;

pub use definition::{ColumnDefinition, Generated, TableDefinition};
pub use expression_settings::{
    DEFAULT_EXPRESSION_SETTINGS, SIGNED_SUBTRACTION, expression_settings,
};
pub use long_values::UserVariable;
pub use sql_type::SqlType;
pub use utc_offset::{NAMED_ZONES, UtcOffset};

/// Session settings for undo statements. Strict mode is off because stored values may be invalid
/// under the current SQL mode (`0000-00-00`, `2026-02-31`, an ENUM's empty value). 0 is a real
/// value in AUTO_INCREMENT columns. Timestamps are written and compared in UTC. A row's
/// parent may be on another shard.
pub const SESSION: [&str; 4] = [
    "SET NAMES utf8mb4",
    "SET SESSION sql_mode = 'ALLOW_INVALID_DATES,NO_AUTO_VALUE_ON_ZERO'",
    "SET SESSION time_zone = '+00:00'",
    "SET SESSION sql_safe_updates = 0, foreign_key_checks = 0, unique_checks = 1",
];

/// The `sql_mode` of [`SESSION`].
pub const SQL_MODE: &str = "ALLOW_INVALID_DATES,NO_AUTO_VALUE_ON_ZERO";

/// The statement that undoes one row change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UndoStatement {
    /// The index of the undone change within the transaction.
    pub change: usize,
    /// The type of the original change.
    pub kind: ChangeKind,
    /// The user variables to set first.
    pub variables: Vec<UserVariable>,
    /// The compensating statement. It must affect exactly one row.
    pub sql: String,
    /// A query that counts rows equal to the before image, and must return 1 after `sql`. `None`
    /// when undoing an insert.
    pub verify: Option<String>,
}

/// Why a transaction cannot be undone. No statement has been run.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum UndoError {
    /// The caller has no definition for the table.
    #[error("{table}: no such table")]
    NoDefinition {
        /// The table, as `database.table`.
        table: String,
    },
    /// The table is not InnoDB, so its changes cannot be rolled back.
    #[error("{table} uses storage engine {engine}, not InnoDB")]
    Engine {
        /// The table, as `database.table`.
        table: String,
        /// The table's storage engine.
        engine: String,
    },
    /// The table is system-versioned, so the undo itself would be kept as history.
    #[error("{table} stores historical row versions (WITH SYSTEM VERSIONING)")]
    SystemVersioned {
        /// The table, as `database.table`.
        table: String,
    },
    /// The table has triggers, which an undo would fire again.
    #[error("{table} has triggers: {triggers}")]
    Triggers {
        /// The table, as `database.table`.
        table: String,
        /// The trigger names, separated by commas.
        triggers: String,
    },
    /// Foreign keys cascade to other tables, and cascaded changes are not in the binlog.
    #[error("{table} is referenced by cascading foreign keys: {constraints}")]
    Cascades {
        /// The table, as `database.table`.
        table: String,
        /// The foreign keys, as `constraint of database.table`, separated by commas.
        constraints: String,
    },
    /// A column has an unsupported type.
    #[error("column {column} of {table} has unsupported type {kind}")]
    UnsupportedType {
        /// The table, as `database.table`.
        table: String,
        /// The column name.
        column: String,
        /// The column type, as in `information_schema`.
        kind: String,
    },
    /// The definition differs from the one in effect when the rows were logged.
    #[error("{table} was altered after its rows were logged: {difference}")]
    Altered {
        /// The table, as `database.table`.
        table: String,
        /// A description of the difference.
        difference: String,
    },
    /// A row image lacks a column.
    #[error("column {column} of {table} is missing from the row image: set binlog_row_image=FULL")]
    PartialImage {
        /// The table, as `database.table`.
        table: String,
        /// The column name.
        column: String,
    },
    /// A row image lacks a generated column that a key has.
    #[error(
        "generated key column {column} of {table} is missing from the binary log, as with UPDATE \
         on MariaDB 11.8: cancel the job, and retry while nothing writes to the table"
    )]
    GeneratedKeyNotLogged {
        /// The table, as `database.table`.
        table: String,
        /// The column name.
        column: String,
    },
    /// A value does not match its column's type, or is JSON that no SQL function can produce.
    #[error("column {column} of {table}: the value cannot be expressed in SQL")]
    Value {
        /// The table, as `database.table`.
        table: String,
        /// The column name.
        column: String,
    },
    /// A statement would exceed the server's size limit.
    #[error("{table}: a row needs a {length}-byte statement; the limit is {limit} bytes")]
    TooLarge {
        /// The table, as `database.table`.
        table: String,
        /// The statement size in bytes.
        length: usize,
        /// The maximum statement size in bytes.
        limit: usize,
    },
}

/// Builds the statements that undo `changes`, in execution order.
///
/// `definition` looks up a table by database and name. `statement_max` is the server's
/// `max_allowed_packet` minus the caller's overhead, in bytes.
pub fn plan<'a>(
    changes: &[RowChange],
    definition: &dyn Fn(&str, &str) -> Option<&'a TableDefinition>,
    statement_max: usize,
) -> Result<Vec<UndoStatement>, UndoError> {
    let mut tables = plan::MappedTableCache::new(definition);
    let mut statements = Vec::with_capacity(changes.len());
    for (place, change) in changes.iter().enumerate().rev() {
        let table = tables.of(change)?;
        let Some(statement) = table.undo(place, change)? else { continue };
        let longest = statement.verify.as_ref().map_or(0, String::len).max(statement.sql.len());
        if longest > statement_max {
            let table = change.table.full_name();
            return Err(UndoError::TooLarge { table, length: longest, limit: statement_max });
        }
        statements.push(statement);
    }
    Ok(statements)
}

/// A human-readable description of a changed row, and a query that reads its current state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowReport {
    /// The table, as `database.table`.
    pub table: String,
    /// The row's latest primary key, formatted as a condition.
    pub key: String,
    /// The row as the transaction left it; `None` if the transaction deleted it.
    pub expected: Option<String>,
    /// A query that selects `columns` by that key. It returns at most one row.
    pub sql: String,
    /// The table and the WHERE clause of that query.
    pub selection: String,
    /// The names of the selected columns.
    pub columns: Vec<String>,
}

impl RowReport {
    /// Formats a row returned by [`RowReport::sql`] in the same way as `expected`.
    pub fn describe(&self, row: &[Option<bytes::Bytes>]) -> String {
        let text = |value: &Option<bytes::Bytes>| match value {
            Some(value) => String::from_utf8_lossy(value).into_owned(),
            None => "NULL".to_owned(),
        };
        let pairs = self.columns.iter().zip(row);
        pairs.map(|(name, value)| format!("{name}={}", text(value))).collect::<Vec<_>>().join(", ")
    }
}

/// Describes the row that `change` affected.
///
/// # Errors
/// See [`plan`].
pub fn report_row<'a>(
    change: &RowChange,
    definition: &dyn Fn(&str, &str) -> Option<&'a TableDefinition>,
) -> Result<RowReport, UndoError> {
    plan::MappedTableCache::new(definition).of(change)?.subject(change)
}

/// Builds statements that restore every row's before image unconditionally. They overwrite later
/// changes, so an operator must compare both versions first. Each may affect any number of rows. A
/// duplicate-key error means that another row has taken a unique value.
///
/// # Errors
/// See [`plan`].
pub fn overwrite<'a>(
    changes: &[RowChange],
    definition: &dyn Fn(&str, &str) -> Option<&'a TableDefinition>,
    statement_max: usize,
) -> Result<Vec<UndoStatement>, UndoError> {
    let mut tables = plan::MappedTableCache::new(definition);
    let mut statements = Vec::with_capacity(2 * changes.len());
    for (place, change) in changes.iter().enumerate().rev() {
        let table = tables.of(change)?;
        for sql in table.overwrite(change)? {
            if sql.len() > statement_max {
                let table = change.table.full_name();
                return Err(UndoError::TooLarge { table, length: sql.len(), limit: statement_max });
            }
            statements.push(table.statement(place, change, sql));
        }
    }
    Ok(statements)
}

#[cfg(test)]
mod tests;
