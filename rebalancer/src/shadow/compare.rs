//! SQL that compares values on one server, and names rows in messages. No I/O.

use shardline_binlog::literal::quote_identifier as quoted;
use shardline_codec::definition::ColumnSchema;
use shardline_model::sql::{json_types, quote_string};

/// The condition that two values of the column's type are the same, whatever its collation.
pub(super) fn is_identical(column: &ColumnSchema, left: &str, right: &str) -> String {
    let both =
        |before: &str, after: &str| format!("{before}{left}{after} <=> {before}{right}{after}");
    match column.data_type.as_str() {
        // A member may be the empty string.
        "enum" | "set" => {
            format!("{} AND {}", both("", " + 0"), both("CONVERT(", " USING binary)"))
        }
        // A point has the bits, with the sign of zero.
        "float" | "double" => both("HEX(POINT(", ", 0))"),
        "json" => format!(
            "{} AND {} <=> {}",
            both("CONVERT(", " USING binary)"),
            json_types(left),
            json_types(right)
        ),
        "char" | "varchar" | "tinytext" | "text" | "mediumtext" | "longtext" => {
            both("CONVERT(", " USING binary)")
        }
        _ => both("", ""),
    }
}

/// An expression such as `id=5, name=x` for a row of the table `alias`.
pub(super) fn key_text<'a>(columns: impl Iterator<Item = &'a ColumnSchema>, alias: &str) -> String {
    let parts = columns.map(|column| {
        let value = format!("{alias}.{}", quoted(&column.name));
        let text = match column.data_type.as_str() {
            "binary" | "varbinary" | "bit" => format!("'0x', HEX({value})"),
            _ => format!("CONVERT({value} USING utf8mb4)"),
        };
        format!("CAST(CONCAT({}, '=', {text}) AS BINARY)", quote_string(&column.name))
    });
    format!("CONCAT_WS(', ', {})", parts.collect::<Vec<_>>().join(", "))
}
