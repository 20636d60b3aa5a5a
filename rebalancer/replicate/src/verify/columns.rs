//! Compares the columns of a table on two servers, which may be of different versions. No I/O.

use shardline_codec::definition::{ColumnSchema, TableSchema};

/// Returns the first column whose name, type, character set or nullability differs.
pub fn differing_column(source: &TableSchema, target: &TableSchema) -> Option<String> {
    (0..source.columns.len().max(target.columns.len())).find_map(|at| {
        let [wanted, found] = [source, target].map(|table| table.columns.get(at));
        let is_same = wanted.zip(found).is_some_and(|(wanted, found)| is_same(wanted, found));
        wanted.or(found).filter(|_| !is_same).map(|column| column.name.clone())
    })
}

fn is_same(one: &ColumnSchema, other: &ColumnSchema) -> bool {
    // JSON is a type in MySQL, and text in MariaDB.
    let is_json = [one, other].iter().all(|it| ["json", "longtext"].contains(&&*it.data_type));
    let is_same_type = if one.data_type == other.data_type {
        charset(one) == charset(other) && sizes(one) == sizes(other)
    } else {
        is_json || [one, other].iter().all(|it| it.data_type.ends_with("collection"))
    };
    is_same_type
        && (&one.name, one.is_nullable, one.generated)
            == (&other.name, other.is_nullable, other.generated)
}

/// The length or precision, and whether the type is unsigned. Versions print display widths and
/// members differently; the row hashes cover the members that are in use.
fn sizes(column: &ColumnSchema) -> (Option<&str>, bool) {
    let is_listed = ["enum", "set"].contains(&&*column.data_type);
    let has_width = column.data_type.ends_with("int") || column.data_type == "year";
    let sizes = column.declared_type.split(['(', ')']).nth(1).filter(|_| !is_listed && !has_width);
    (sizes, !is_listed && column.declared_type.contains(" unsigned"))
}

fn charset(column: &ColumnSchema) -> Option<&str> {
    let shardline_codec::ColumnCodec::String(name) = &column.codec else { return None };
    Some(if name == "utf8" { "utf8mb3" } else { name })
}
