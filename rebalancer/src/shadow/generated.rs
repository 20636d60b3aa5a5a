//! Pairs the stored generated columns of two definitions, and checks those that depend on the time zone. No I/O.

use super::{column_pair::ColumnPair, compare::key_text};
use shardline_binlog::{literal::quote_identifier as quoted, undo::Generated};
use shardline_codec::{
    definition::{ColumnSchema, TableSchema},
    virtual_index::zone_dependent_columns,
};
use shardline_model::{shadow::RowMapping, sql::quote_string};
use std::collections::BTreeMap;

const COMPUTED: &str = "_shardline.shadow_computed";

/// Returns the stored generated columns that have the same expression in both tables, but for renames.
pub(super) fn same_stored(
    source: &TableSchema,
    target: &TableSchema,
    mapping: &RowMapping,
) -> Vec<ColumnPair> {
    let mut names = BTreeMap::from_iter(
        mapping.columns.iter().map(|(from, to)| (from.to_lowercase(), to.clone())),
    );
    let has = |table: &TableSchema, name: &str| table.columns.iter().any(|it| it.name == name);
    let mut pairs = Vec::<ColumnPair>::new();
    // An expression names only earlier generated columns.
    for column in source.columns.iter().filter(|it| it.generated != Generated::No) {
        let expression = renamed(&column.expression, &names);
        let is_same = |it: &&ColumnSchema| {
            let is_renamed = !has(target, &column.name) && !has(source, &it.name);
            (it.name == column.name || is_renamed)
                && it.generated == column.generated
                && (it.expression == expression || it.expression == column.expression)
                && pairs.iter().all(|pair| pair.target.name != it.name)
        };
        if let Some(found) = target.columns.iter().find(is_same) {
            names.insert(column.name.to_lowercase(), found.name.clone());
            pairs.push(ColumnPair {
                source: column.clone(),
                target: found.clone(),
                is_in_place: false,
            });
        }
    }
    pairs.retain(|it| it.source.generated == Generated::Stored);
    pairs
}

/// Replaces names in an expression as a server prints it, with each in backticks.
fn renamed(expression: &str, names: &BTreeMap<String, String>) -> String {
    let parts = expression.split('`').enumerate().map(|(at, part)| {
        names.get(&part.to_lowercase()).filter(|_| at % 2 == 1).map_or(part, String::as_str)
    });
    Vec::from_iter(parts).join("`")
}

/// Those of [`same_stored`] that depend on the time zone.
pub(super) fn unchanged(source: &TableSchema, same: &[ColumnPair]) -> Vec<ColumnPair> {
    let local = zone_dependent_columns(source, Generated::Stored);
    same.iter().filter(|pair| local.iter().any(|it| it.name == pair.source.name)).cloned().collect()
}

/// The target's other stored columns that depend on it.
pub(super) fn added(target: &TableSchema, kept: &[ColumnPair]) -> Vec<ColumnSchema> {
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
