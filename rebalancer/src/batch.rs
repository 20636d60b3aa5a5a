//! Converts row changes into the statements of one transaction. Only the last change to a row is
//! applied. Deletes come first, so that they cannot conflict with the writes. No I/O.

use crate::parameters::parameter_type;
use crate::table::Table;
use crate::table::row_sql;
use shardline_codec::generated::{UTC, set_time_zone};
use shardline_replicate::{change_set::ChangeSet, key::KEYS_MAX};
use shardline_wire::statement::ParameterType;
use std::ops::Range;
use std::{collections::BTreeMap, sync::Arc};

/// Target size of a statement, in bytes.
pub(crate) const STATEMENT_BYTES: usize = 1 << 20;

/// A row to write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Tuple {
    /// The row as a parenthesized value list.
    pub(crate) sql: Vec<u8>,
    /// The row's values for the keys of [`Table::guards`].
    pub(crate) guards: Vec<String>,
    /// The time zone of `sql`, for a row from [`crate::zoned_rows`]. Guards are always in UTC.
    pub(crate) zone: Option<String>,
}

/// The final state of a row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RowState {
    /// Insert the row, or replace the existing one.
    Upsert(Tuple),
    /// Delete the row.
    Delete,
}

/// A change of one row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RowOp {
    /// Index of the table within the move.
    pub(crate) table: usize,
    /// The primary key as literals.
    pub(crate) key: Vec<String>,
    /// The final state of the row.
    pub(crate) change: RowState,
}

impl RowOp {
    /// Returns the approximate memory usage, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        let key: usize = self.key.iter().map(|part| part.len() + 24).sum();
        key + 64
            + match &self.change {
                RowState::Upsert(tuple) => tuple.sql.len(),
                RowState::Delete => 0,
            }
    }
}

/// How rows are written to a table in which rows outside the move can have the same unique key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Method {
    /// Delete their older versions, then insert them. A concurrent client's row cannot be overwritten.
    Insert,
    /// After a duplicate key error: check which rows collide, and replace older rows of the move.
    CheckAndReplace,
}

/// A statement, and how its result is interpreted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Statement {
    /// A DELETE or REPLACE.
    Write(Vec<u8>),
    /// The SET of another time zone.
    TimeZone(String),
    /// An INSERT or REPLACE with placeholders, their types, and rows of [`crate::parameters`].
    Bulk(String, Vec<ParameterType>, Vec<u8>),
    /// A collision check: any returned row is a conflict.
    Guard(Guard, String),
}

/// The values of one unique key that are about to be written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Guard {
    /// Index of the table within the move.
    pub(crate) table: usize,
    /// The key's columns as SQL, and their positions among a row's guard values.
    pub(crate) key: (String, Range<usize>),
    pub(crate) values: Vec<String>,
}

impl Guard {
    /// Whether a row with these guard values has the key value `value`.
    pub(crate) fn matches(&self, guards: &[String], value: &str) -> bool {
        guards.get(self.key.1.clone()).is_some_and(|own| row_sql(own) == value)
    }
}

impl Statement {
    pub(crate) fn sql(&self) -> &[u8] {
        match self {
            Statement::Write(sql) => sql,
            Statement::Guard(_, sql) | Statement::Bulk(sql, ..) | Statement::TimeZone(sql) => {
                sql.as_bytes()
            }
        }
    }

    /// Returns the size of its largest packet.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Statement::Bulk(sql, _, rows) => sql.len() + rows.len(),
            Statement::Write(_) | Statement::Guard(..) | Statement::TimeZone(_) => self.sql().len(),
        }
    }
}

/// The last change of each row.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    tables: BTreeMap<usize, ChangeSet<Tuple>>,
    bytes: usize,
}

impl Batch {
    /// Adds a change, replacing any earlier change to the same row.
    pub(crate) fn push(&mut self, op: RowOp) {
        self.bytes += op.bytes();
        let changes = self.tables.entry(op.table).or_default();
        match op.change {
            RowState::Upsert(tuple) => changes.write(op.key, tuple, false),
            RowState::Delete => changes.delete(op.key),
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn rows(&self) -> usize {
        self.tables.values().map(ChangeSet::rows).sum()
    }

    /// Returns the primary keys of the rows to write to a table.
    pub(crate) fn upserted_keys(&self, table: usize) -> Vec<Vec<String>> {
        let rows = self.tables.get(&table).into_iter().flat_map(ChangeSet::written);
        rows.map(|(key, _)| key.clone()).collect()
    }

    /// Deletes the rows with a key value instead of writing them.
    pub(crate) fn withdraw(&mut self, guard: &Guard, value: &str) {
        let changes = self.tables.entry(guard.table).or_default();
        let rows = changes.written().filter(|(_, tuple)| guard.matches(&tuple.guards, value));
        for key in Vec::from_iter(rows.map(|(key, _)| key.clone())) {
            changes.delete(key);
        }
    }

    /// Returns the statements in execution order.
    pub(crate) fn statements(&self, tables: &[Arc<Table>], method: Method) -> Vec<Statement> {
        let mut statements = Vec::new();
        for table in tables {
            let Some(changes) = self.tables.get(&table.number) else { continue };
            // MariaDB's REPLACE keeps a generated value that differs only by its time zone.
            let rewritten = changes
                .written()
                .filter(|_| table.zoned.is_some() || table.has_period_key)
                .map(|(key, _)| key);
            let deleted: Vec<_> = changes.deleted().into_iter().chain(rewritten).collect();
            for keys in deleted.chunks(KEYS_MAX) {
                let condition = table.rows.key.any_of(keys.iter().copied());
                // Keep a row with the same key that is outside the moving units.
                let sql = match table.guarded {
                    true => table.delete_sql(&condition),
                    false => format!("DELETE FROM {} WHERE {condition}", table.sql_name),
                };
                statements.push(Statement::Write(sql.into_bytes()));
            }
            let tuples = changes.written().map(|(_, tuple)| tuple);
            statements
                .extend(RowGroup::of(tuples).iter().flat_map(|it| it.statements(table, method)));
        }
        statements
    }
}

/// The rows of one REPLACE statement.
#[derive(Clone, Debug, Default)]
pub(crate) struct RowGroup {
    /// Comma-separated value lists, or the parameters of a bulk execution.
    tuples: Vec<u8>,
    is_bulk: bool,
    /// See [`Tuple::zone`].
    zone: Option<String>,
    /// For each row, its bytes in `tuples` and its guard values.
    rows: Vec<(Range<usize>, Vec<String>)>,
}

/// Maximum number of rows per statement.
const TUPLES_MAX: usize = 10_000;

impl RowGroup {
    /// Creates an empty group for value lists, or for rows of [`crate::parameters`].
    pub(crate) fn new(is_bulk: bool) -> Self {
        Self { is_bulk, ..Self::default() }
    }

    /// Divides rows into statements.
    pub(crate) fn of<'a>(tuples: impl Iterator<Item = &'a Tuple>) -> Vec<Self> {
        let mut tuples: Vec<_> = tuples.collect();
        tuples.sort_by_key(|tuple| &tuple.zone);
        let mut groups: Vec<Self> = Vec::new();
        for tuple in tuples {
            let open = groups.pop_if(|last| last.zone == tuple.zone && last.fits(tuple.sql.len()));
            let mut group =
                open.unwrap_or_else(|| Self { zone: tuple.zone.clone(), ..Self::default() });
            group.push(&tuple.sql, tuple.guards.iter().cloned());
            groups.push(group);
        }
        groups
    }

    /// Whether a tuple still fits. The first always does.
    pub(crate) fn fits(&self, bytes: usize) -> bool {
        self.rows.is_empty()
            || (self.rows.len() < TUPLES_MAX && self.tuples.len() + bytes < STATEMENT_BYTES)
    }

    pub(crate) fn bytes(&self) -> usize {
        self.tuples.len()
    }

    pub(crate) fn push(&mut self, tuple: &[u8], guards: impl Iterator<Item = String>) {
        if !self.rows.is_empty() && !self.is_bulk {
            self.tuples.push(b',');
        }
        self.rows.push((self.tuples.len()..self.tuples.len() + tuple.len(), guards.collect()));
        self.tuples.extend_from_slice(tuple);
    }

    /// Removes the rows with a key value.
    pub(crate) fn withdraw(&mut self, guard: &Guard, value: &str) {
        let (tuples, rows) = (std::mem::take(&mut self.tuples), std::mem::take(&mut self.rows));
        for (bytes, guards) in rows.into_iter().filter(|row| !guard.matches(&row.1, value)) {
            self.push(&tuples[bytes], guards.into_iter());
        }
    }

    /// Returns the statements that write the rows.
    pub(crate) fn statements(&self, table: &Table, method: Method) -> Vec<Statement> {
        if self.rows.is_empty() {
            return Vec::new();
        }
        let mut statements = Vec::with_capacity(2);
        for key in table.guards() {
            let values: Vec<_> =
                self.rows.iter().map(|row| row_sql(&row.1[key.1.clone()])).collect();
            let condition = format!("{} IN ({})", key.0, values.join(", "));
            statements.push(match method {
                Method::Insert => Statement::Write(table.delete_sql(&condition).into_bytes()),
                Method::CheckAndReplace => Statement::Guard(
                    Guard { table: table.number, key, values },
                    format!(
                        "SELECT 1 FROM {} WHERE {condition} AND NOT {} LIMIT 1 LOCK IN SHARE MODE",
                        table.sql_name, table.rows.filter
                    ),
                ),
            });
        }
        let inserts = method == Method::Insert && !statements.is_empty();
        // Of two rows whose periods overlap, one has a later change in the binlog.
        let replace = if table.has_period_key { "INSERT IGNORE" } else { "REPLACE" };
        let sql = table.write_sql(if inserts { "INSERT" } else { replace });
        let set = |zone: &str| Statement::TimeZone(set_time_zone(zone));
        statements.extend(self.zone.as_deref().map(set));
        statements.push(if self.is_bulk {
            let types: Vec<_> = table.written_columns().map(parameter_type).collect();
            let sql = format!("{sql}({})", vec!["?"; types.len()].join(","));
            Statement::Bulk(sql, types, self.tuples.clone())
        } else {
            Statement::Write([sql.as_bytes(), &self.tuples].concat())
        });
        statements.extend(self.zone.as_ref().map(|_| set(UTC)));
        statements
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::tests::{table, table_of};

    fn op(key: &str, change: Option<&str>) -> RowOp {
        let change = match change {
            Some(sql) => {
                RowState::Upsert(Tuple { sql: sql.into(), guards: vec![key.into()], zone: None })
            }
            None => RowState::Delete,
        };
        RowOp { table: 3, key: vec![key.into()], change }
    }

    fn texts(batch: &Batch, table: Table) -> Vec<String> {
        let statements = batch.statements(&[Arc::new(table)], Method::CheckAndReplace);
        statements.iter().map(|one| String::from_utf8_lossy(one.sql()).into_owned()).collect()
    }

    #[test]
    fn the_last_change_of_a_row_counts() {
        let mut batch = Batch::default();
        for op in [op("1", Some("(1)")), op("2", Some("(2)")), op("1", None), op("2", Some("(2b)"))]
        {
            batch.push(op);
        }
        assert_eq!(batch.rows(), 2);
        assert_eq!(
            texts(&batch, table_of(&["k"], &[&["k"]])),
            [
                "DELETE FROM `d`.`t` WHERE `k` IN (1)",
                "REPLACE INTO `d`.`t` (`id`, `k`, `note`) VALUES (2b)"
            ]
        );
    }

    #[test]
    fn rows_of_other_units_are_never_overwritten() {
        let mut batch = Batch::default();
        for op in [op("1", Some("(1)")), op("2", None), op("3", Some("(3)"))] {
            batch.push(op);
        }
        let statements = texts(&batch, table(&[&["id"]]));
        assert!(statements[0].starts_with("DELETE FROM `d`.`t` WHERE `id` IN (2) AND ("));
        assert!(statements[1].starts_with("SELECT 1 FROM `d`.`t` WHERE `id` IN (1, 3) AND NOT ("));
        assert_eq!(statements.len(), 3);
    }

    #[test]
    fn a_composite_key_is_checked_and_its_rows_can_be_withdrawn() {
        let (table, mut rows) = (table(&[&["id", "note"]]), RowGroup::default());
        for id in ["1", "2", "3"] {
            rows.push(format!("({id})").as_bytes(), [id.to_owned(), "'x'".to_owned()].into_iter());
        }
        let Statement::Guard(guard, sql) = &rows.statements(&table, Method::CheckAndReplace)[0]
        else {
            panic!("no check")
        };
        assert!(sql.contains("(`id`, `note`) IN ((1, 'x'), (2, 'x'), (3, 'x'))"), "{sql}");
        rows.withdraw(guard, "(2, 'x')");
        assert!(rows.statements(&table, Method::Insert)[1].sql().ends_with(b"VALUES (1),(3)"));
    }

    #[test]
    fn large_rows_get_statements_of_their_own() {
        let mut rows = RowGroup::default();
        assert!(rows.fits(5 << 20));
        rows.push(&vec![b'x'; 5 << 20], std::iter::empty());
        assert!(!rows.fits(1));
    }
}
