//! The rows that an INSERT has yet to write, and their SQL. No I/O.

use crate::{row::TableInfo, sql::Expression};
use shardline_error::SqlError;
use shardline_model::catalog::Column;
use shardline_router::write_statement::{Insert, Sql};

/// The expression for each column of a new row; `None` for its default.
pub(crate) type NewRow = Vec<Option<Expression>>;

/// Assigns each row's values to the statement's columns.
pub(crate) fn new_rows<V: ExactSizeIterator>(
    insert: &Insert,
    rows: impl Iterator<Item = V>,
    assign: impl Fn(V::Item, &Column) -> Expression,
) -> Result<Vec<NewRow>, SqlError> {
    let place = |(number, values): (usize, V)| {
        if ![0, insert.columns.len()].contains(&values.len()) {
            let text = format!("Column count doesn't match value count at row {}", number + 1);
            return Err(SqlError::of_program(1136, b"21S01", &text));
        }
        let mut row = vec![None; insert.table.columns.len()];
        for (at, value) in insert.columns.iter().zip(values) {
            row[*at] =
                Some(assign(value, &insert.table.columns[*at])).filter(|value| !value.is_default());
        }
        Ok(row)
    };
    rows.enumerate().map(place).collect()
}

pub(crate) fn insert_sql(info: &TableInfo, replaces: bool, ignores: bool, rows: &[NewRow]) -> Sql {
    let columns =
        (0..info.table.columns.len()).filter(|at| rows.iter().any(|row| row[*at].is_some()));
    let columns: Vec<usize> = columns.collect();
    let values = rows.iter().map(|row| {
        let each = columns.iter().map(|at| row[*at].as_ref().map_or(&b"DEFAULT"[..], |it| &it.sql));
        [b"(", &each.collect::<Vec<_>>().join(&b',')[..], b")"].concat()
    });
    let verb = match (replaces, ignores) {
        (true, _) => "REPLACE",
        (false, true) => "INSERT IGNORE",
        (false, false) => "INSERT",
    };
    let names: Vec<String> = columns.iter().map(|at| info.quoted(*at)).collect();
    let head = format!("{verb} INTO {} ({}) VALUES ", info.name, names.join(","));
    [head.as_bytes(), &values.collect::<Vec<_>>().join(&b',')].concat()
}
