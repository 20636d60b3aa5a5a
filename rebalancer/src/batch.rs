//! Converts row changes into the statements of one transaction. Only the last change to a row is
//! applied. Deletes come first, so that they cannot conflict with the writes. No I/O.

use crate::table::Table;
use std::{collections::BTreeMap, sync::Arc};

/// Target size of a statement, in bytes.
pub(crate) const STATEMENT_BYTES: usize = 1 << 20;
/// Maximum number of keys in one condition.
const KEYS_MAX: usize = 400;

/// A row to write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Tuple {
    /// The row as a parenthesized value list.
    pub(crate) sql: Vec<u8>,
    /// The row's values for the columns in [`Table::guards`], in that order.
    pub(crate) guards: Vec<String>,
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

/// A statement, and how its result is interpreted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Statement {
    /// A DELETE or REPLACE.
    Write(Vec<u8>),
    /// A collision check on the table with this index: any returned row is a conflict.
    Guard(usize, String),
}

impl Statement {
    pub(crate) fn sql(&self) -> &[u8] {
        match self {
            Statement::Write(sql) => sql,
            Statement::Guard(_, sql) => sql.as_bytes(),
        }
    }
}

/// The last change of each row.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    rows: BTreeMap<(usize, Vec<String>), RowState>,
    bytes: usize,
}

impl Batch {
    /// Adds a change, replacing any earlier change to the same row.
    pub(crate) fn push(&mut self, op: RowOp) {
        self.bytes += op.bytes();
        self.rows.insert((op.table, op.key), op.change);
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn rows(&self) -> usize {
        self.rows.len()
    }

    /// Returns the statements in execution order.
    pub(crate) fn statements(&self, tables: &[Arc<Table>]) -> Vec<Statement> {
        let mut statements = Vec::new();
        for table in tables {
            let from = (table.number, Vec::new());
            let rows =
                self.rows.range(from..).take_while(|((number, _), _)| *number == table.number);
            let rows: Vec<(&Vec<String>, &RowState)> =
                rows.map(|((_, key), change)| (key, change)).collect();
            let gone: Vec<&Vec<String>> = rows
                .iter()
                .filter(|(_, change)| matches!(change, RowState::Delete))
                .map(|(key, _)| *key)
                .collect();
            for keys in gone.chunks(KEYS_MAX) {
                let condition = table.any_key(keys.iter().copied());
                // Keep a row with the same key that is outside the moving units.
                let inside =
                    if table.guarded { format!(" AND {}", table.inside) } else { String::new() };
                let sql = format!("DELETE FROM {} WHERE {condition}{inside}", table.sql_name);
                statements.push(Statement::Write(sql.into_bytes()));
            }
            let tuples = rows.iter().filter_map(|(_, change)| match change {
                RowState::Upsert(tuple) => Some(tuple),
                RowState::Delete => None,
            });
            statements.extend(build_upserts(table, tuples));
        }
        statements
    }
}

fn build_upserts<'a>(table: &Table, tuples: impl Iterator<Item = &'a Tuple>) -> Vec<Statement> {
    let mut statements = Vec::new();
    let mut open = RowGroup::default();
    for tuple in tuples {
        if !open.fits(tuple.sql.len()) {
            statements.extend(std::mem::take(&mut open).statements(table));
        }
        open.push(&tuple.sql, tuple.guards.iter().cloned());
    }
    statements.extend(open.statements(table));
    statements
}

/// Returns the statements that write pre-built groups of rows.
pub(crate) fn build_group_upserts(table: &Table, rows: Vec<RowGroup>) -> Vec<Statement> {
    rows.into_iter().flat_map(|rows| rows.statements(table)).collect()
}

/// The rows of one REPLACE statement.
#[derive(Clone, Debug, Default)]
pub(crate) struct RowGroup {
    /// Comma-separated value lists.
    tuples: Vec<u8>,
    /// The values of the collision-checked unique keys, in row-major order.
    guards: Vec<String>,
    count: usize,
}

/// Maximum number of rows per statement.
const TUPLES_MAX: usize = 10_000;

impl RowGroup {
    /// Whether a tuple still fits. The first always does.
    pub(crate) fn fits(&self, bytes: usize) -> bool {
        self.count == 0 || (self.count < TUPLES_MAX && self.tuples.len() + bytes < STATEMENT_BYTES)
    }

    pub(crate) fn bytes(&self) -> usize {
        self.tuples.len()
    }

    pub(crate) fn push(&mut self, tuple: &[u8], guards: impl Iterator<Item = String>) {
        if self.count > 0 {
            self.tuples.push(b',');
        }
        self.tuples.extend_from_slice(tuple);
        self.guards.extend(guards);
        self.count += 1;
    }

    /// Returns the collision checks, followed by the REPLACE statement.
    pub(crate) fn statements(self, table: &Table) -> Vec<Statement> {
        if self.count == 0 {
            return Vec::new();
        }
        let names = table.guards();
        let mut statements = Vec::with_capacity(2);
        for (place, name) in names.iter().enumerate() {
            let values: Vec<&str> =
                self.guards.iter().skip(place).step_by(names.len()).map(String::as_str).collect();
            let sql = format!(
                "SELECT {name} FROM {} WHERE {name} IN ({}) AND NOT {} LIMIT 5",
                table.sql_name,
                values.join(", "),
                table.inside
            );
            statements.push(Statement::Guard(table.number, sql));
        }
        let mut sql = table.replace_sql().into_bytes();
        sql.extend_from_slice(&self.tuples);
        statements.push(Statement::Write(sql));
        statements
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::tests::{table, table_of};

    fn op(key: &str, change: Option<&str>) -> RowOp {
        let change = match change {
            Some(sql) => RowState::Upsert(Tuple { sql: sql.into(), guards: vec![key.into()] }),
            None => RowState::Delete,
        };
        RowOp { table: 3, key: vec![key.into()], change }
    }

    fn texts(batch: &Batch, table: Table) -> Vec<String> {
        let statements = batch.statements(&[Arc::new(table)]);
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
        assert!(
            statements[1].starts_with("SELECT `id` FROM `d`.`t` WHERE `id` IN (1, 3) AND NOT (")
        );
        assert_eq!(statements.len(), 3);
    }

    #[test]
    fn large_rows_get_statements_of_their_own() {
        let mut rows = RowGroup::default();
        assert!(rows.fits(5 << 20));
        rows.push(&vec![b'x'; 5 << 20], std::iter::empty());
        assert!(!rows.fits(1));
    }
}
