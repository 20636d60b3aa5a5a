//! Tests the values of an INSERT for [`WriteEffects::local_parent_columns`].
//!
//! [`WriteEffects::local_parent_columns`]: shardline_router::plan::WriteEffects::local_parent_columns

use crate::Value;
use shardline_router::{
    lexer::SqlMode,
    write_statement::{Sql, WriteBody, WriteStatement},
};

/// Whether each row of an INSERT has equal literals in each pair of columns.
pub fn has_local_parents(write: &WriteStatement, pairs: &[(usize, usize)], mode: SqlMode) -> bool {
    let WriteBody::Insert(insert) = &write.body else { return false };
    let literal = |row: &[Sql], column: usize| {
        let place = insert.columns.iter().position(|it| *it == column)?;
        Value::of_literal(row.get(place)?, mode)
    };
    pairs.iter().all(|&(own, foreign)| {
        insert
            .rows
            .iter()
            .all(|row| literal(row, own).is_some_and(|it| literal(row, foreign) == Some(it)))
    })
}
