//! Checks the stored generated columns that depend on the time zone. No I/O.

use super::{column_pair::ColumnPair, compare::key_text};
use shardline_binlog::{literal::quote_identifier as quoted, undo::Generated};
use shardline_codec::{
    definition::{ColumnSchema, TableSchema},
    virtual_index::zone_dependent_columns,
};
use shardline_model::sql::quote_string;

const COMPUTED: &str = "_shardline.shadow_computed";

/// Those that have the same definition in both tables.
pub(super) fn unchanged(source: &TableSchema, target: &TableSchema) -> Vec<ColumnPair> {
    let stored = zone_dependent_columns(source, Generated::Stored).into_iter();
    let pairs = stored.filter_map(|column| {
        let is_same =
            |it: &&ColumnSchema| it.name == column.name && it.expression == column.expression;
        Some(ColumnPair {
            source: column.clone(),
            target: target.columns.iter().find(is_same)?.clone(),
        })
    });
    pairs.collect()
}

/// Those that only the target has, with this definition.
pub(super) fn added(source: &TableSchema, target: &TableSchema) -> Vec<ColumnSchema> {
    let kept = unchanged(source, target);
    let stored = zone_dependent_columns(target, Generated::Stored).into_iter();
    stored.filter(|column| kept.iter().all(|it| it.target.name != column.name)).cloned().collect()
}

/// Statements that select the key and the column's name, for the rows in which the session computes
/// another value. `rows` is a FROM clause in which the table is `alias`.
pub(super) fn find_stale<'a>(
    column: &ColumnSchema,
    key: impl Iterator<Item = &'a ColumnSchema>,
    (rows, alias): (&str, &str),
) -> String {
    let ColumnSchema { name, declared_type, expression, .. } = column;
    format!(
        "DROP TEMPORARY TABLE IF EXISTS {COMPUTED}; \
         CREATE TEMPORARY TABLE {COMPUTED} (row_key BLOB, kept {declared_type} NULL, computed {declared_type} NULL) ENGINE=InnoDB; \
         INSERT INTO {COMPUTED} SELECT {}, {}, {expression} {rows}; \
         SELECT row_key, {} FROM {COMPUTED} WHERE kept <> computed",
        key_text(key, alias),
        quoted(name),
        quote_string(name)
    )
}
