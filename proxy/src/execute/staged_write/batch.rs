//! Builds the multi-row statements that apply a staged write's changes to one shard. No I/O.

use shardline_cdc::mark::UNOWNED_SAVEPOINTS;
use shardline_codec::{push_hex, set_equals};
use shardline_ddl::spec::full_name;
use shardline_error::SqlError;
use shardline_model::sql::{FLOAT_NEGATIVE_ZERO, quote_identifier};
use shardline_router::plan::{ColumnCodec, ExactMatch, FetchColumn, KeyColumn, RowDelta};

/// The kind of row change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RowChangeKind {
    /// Rows are deleted.
    Gone,
    /// Non-key columns are updated.
    Changed,
    /// Rows are inserted.
    New,
}

/// Maximum number of rows per DELETE; each row adds one condition.
const DELETED_MAX: u64 = 200;

/// A statement under construction.
#[derive(Debug, Default)]
pub(super) struct Batch {
    pub(super) sql: Vec<u8>,
    pub(super) rows: u64,
    /// Whether the shard may have unowned copies with the primary keys of its new rows.
    pub(super) replaces: bool,
    /// Whether the server generates the id of a row.
    pub(super) generates_id: bool,
    /// Whether the server would log other old values of generated columns than the rows have.
    pub(super) omits_old_values: bool,
    /// The condition for the existing rows, if [`Self::push_key`] is used.
    pub(super) keys: Vec<u8>,
}

impl Batch {
    /// Adds a row. `values` starts after the shard id.
    pub(super) fn push(
        &mut self,
        step: RowChangeKind,
        outcome: &RowDelta,
        values: &mut dyn Iterator<Item = Option<&[u8]>>,
    ) -> Result<(), SqlError> {
        let table = full_name(&outcome.table);
        match (step, self.rows) {
            (RowChangeKind::Gone, 0) => self.text(&format!("DELETE FROM {table} WHERE ")),
            (RowChangeKind::Gone, _) => self.text(" OR "),
            (RowChangeKind::Changed | RowChangeKind::New, 0) => {
                let names: Vec<String> =
                    outcome.columns.iter().map(|column| quote_identifier(&column.name)).collect();
                self.text(&format!("INSERT INTO {table} ({}) VALUES ", names.join(",")));
            }
            (RowChangeKind::Changed | RowChangeKind::New, _) => self.text(","),
        }
        self.rows += 1;
        match step {
            RowChangeKind::Gone => condition(&outcome.key, values, &mut self.sql)?,
            RowChangeKind::Changed | RowChangeKind::New => {
                let mut separator = "(";
                for column in &outcome.columns {
                    self.text(separator);
                    separator = ",";
                    stored(column, next(values)?, &mut self.sql)?;
                }
                self.text(")");
            }
        }
        match values.next() {
            None => Ok(()),
            Some(_) => Err(unreadable()),
        }
    }

    /// Adds the row with these values, as for [`Self::push`], to [`Self::keys`].
    pub(super) fn push_key(
        &mut self,
        step: RowChangeKind,
        outcome: &RowDelta,
        values: &[Option<&[u8]>],
    ) -> Result<(), SqlError> {
        self.keys.extend_from_slice(if self.keys.is_empty() { b"TRUE" } else { b" OR TRUE" });
        for (part, key) in outcome.key.iter().enumerate() {
            let written = outcome.columns.iter().position(|it| it.name == key.column.name);
            let at = if step == RowChangeKind::Gone { Some(part) } else { written };
            if let Some(value @ Some(_)) = at.and_then(|at| values.get(at)) {
                self.keys.extend_from_slice(b" AND ");
                condition(std::slice::from_ref(key), &mut std::iter::once(*value), &mut self.keys)?;
            }
        }
        Ok(())
    }

    /// The statements that remove the copies of its rows. The first write changes no existing row, but locks each
    /// key, even if a move has yet to insert its copy.
    pub(super) fn remove_copies(&self, outcome: &RowDelta) -> [Vec<u8>; 4] {
        let [begin, end] = UNOWNED_SAVEPOINTS.map(|name| format!("SAVEPOINT {name}").into_bytes());
        let column =
            outcome.columns.first().map(|it| quote_identifier(&it.name)).unwrap_or_default();
        let lock = format!(" ON DUPLICATE KEY UPDATE {column}={column}");
        let delete = format!("DELETE FROM {} WHERE ", full_name(&outcome.table));
        [
            begin,
            [&self.sql, lock.as_bytes()].concat(),
            [delete.as_bytes(), &self.keys].concat(),
            end,
        ]
    }

    /// Whether the batch has reached its row limit.
    pub(super) fn is_full(&self, step: RowChangeKind) -> bool {
        (step == RowChangeKind::Gone || self.replaces) && self.rows >= DELETED_MAX
    }

    /// Returns the complete statement.
    pub(super) fn finish(mut self, step: RowChangeKind, outcome: &RowDelta) -> Vec<u8> {
        if step == RowChangeKind::Changed {
            let is_key = |name: &str| outcome.key.iter().any(|key| key.column.name == name);
            let columns = outcome.columns.iter().filter(|column| !is_key(&column.name));
            let set = columns.map(|column| {
                let name = quote_identifier(&column.name);
                match column.codec {
                    // As text, a member could become an earlier one that equals it.
                    ColumnCodec::Ordinal | ColumnCodec::Set => {
                        format!("{name}=CAST(VALUES({name}) AS UNSIGNED)")
                    }
                    _ => format!("{name}=VALUES({name})"),
                }
            });
            let set: Vec<String> = set.collect();
            self.text(&format!(" ON DUPLICATE KEY UPDATE {}", set.join(",")));
        }
        self.sql
    }

    fn text(&mut self, text: &str) {
        self.sql.extend_from_slice(text.as_bytes());
    }
}

/// Appends a parenthesized condition that matches the row with these key values.
pub(super) fn condition(
    keys: &[KeyColumn],
    values: &mut dyn Iterator<Item = Option<&[u8]>>,
    sql: &mut Vec<u8>,
) -> Result<(), SqlError> {
    let mut separator = "(";
    for key in keys {
        let name = quote_identifier(&key.column.name);
        sql.extend_from_slice(separator.as_bytes());
        separator = " AND ";
        if key.column.codec == ColumnCodec::Set {
            let mut number = Vec::new();
            compared(key, next(values)?, &mut number)?;
            sql.extend_from_slice(set_equals(&name, &String::from_utf8_lossy(&number)).as_bytes());
        } else {
            sql.extend_from_slice(format!("{name}=").as_bytes());
            compared(key, next(values)?, sql)?;
        }
    }
    sql.push(b')');
    Ok(())
}

/// Like [`condition`], for any time zone and SQL mode.
pub(super) fn condition_in_session<'v>(
    keys: &[KeyColumn],
    mut values: impl Iterator<Item = Option<&'v [u8]>>,
    sql: &mut Vec<u8>,
) -> Result<(), SqlError> {
    let mut separator = "(";
    for key in keys {
        sql.extend_from_slice(separator.as_bytes());
        separator = " AND ";
        let value = next(&mut values)?;
        let name = quote_identifier(&key.column.name);
        let exact = match key.column.codec {
            ColumnCodec::Timestamp => value.and_then(ExactMatch::of_timestamp),
            ColumnCodec::Printed => value.and_then(ExactMatch::of_date),
            _ => None,
        };
        match (exact, &key.column.codec, value) {
            (Some(exact), ..) => sql.extend_from_slice(exact.condition(&name).as_bytes()),
            // The session may read backslashes and empty strings otherwise.
            (None, ColumnCodec::String(_), Some(bytes)) => {
                sql.extend_from_slice(format!("{name}=").as_bytes());
                push_hex(sql, key.charset.as_deref().unwrap_or("binary"), bytes);
            }
            _ => condition(std::slice::from_ref(key), &mut std::iter::once(value), sql)?,
        }
    }
    sql.push(b')');
    Ok(())
}

fn stored(column: &FetchColumn, value: Option<&[u8]>, sql: &mut Vec<u8>) -> Result<(), SqlError> {
    column.codec.push_fetched_in_any_zone(sql, value).map_err(SqlError::internal)
}

/// Appends a key value for comparison. Strings get the column's character set, so that the column's
/// collation applies.
fn compared(key: &KeyColumn, value: Option<&[u8]>, sql: &mut Vec<u8>) -> Result<(), SqlError> {
    if key.column.codec == ColumnCodec::Float && value == Some(FLOAT_NEGATIVE_ZERO.as_bytes()) {
        return stored(&key.column, Some(b"0"), sql);
    }
    let (ColumnCodec::String(_), Some(charset), Some(bytes)) =
        (&key.column.codec, &key.charset, value)
    else {
        return stored(&key.column, value, sql);
    };
    push_hex(sql, charset, bytes);
    Ok(())
}

fn next<'r>(
    values: &mut dyn Iterator<Item = Option<&'r [u8]>>,
) -> Result<Option<&'r [u8]>, SqlError> {
    values.next().ok_or_else(unreadable)
}

fn unreadable() -> SqlError {
    SqlError::internal("a server returned a row in an unexpected format")
}
