//! How the values of two columns compare, which decides whether one can filter the other.

use super::columns::kind;
use crate::plan::KeyLiteral;
use shardline_model::catalog::Column;

/// How a column's values are written as lookup keys; `None` if its type is not used for lookups.
/// TIMESTAMP literals are ambiguous around daylight saving changes, and ENUMs compare as strings.
pub(crate) fn key_literal(column: &Column) -> Option<KeyLiteral> {
    Some(match kind(column) {
        "tinyint" | "smallint" | "mediumint" | "int" | "integer" | "bigint" | "decimal" => {
            KeyLiteral::Number
        }
        "char" | "varchar" | "tinytext" | "text" | "mediumtext" | "longtext" => {
            KeyLiteral::Text(column.collation.as_deref()?.split('_').next()?.to_owned())
        }
        "binary" | "varbinary" | "tinyblob" | "blob" | "mediumblob" | "longblob" => {
            KeyLiteral::Binary
        }
        "date" | "datetime" => KeyLiteral::Date,
        "time" | "uuid" | "inet4" | "inet6" => KeyLiteral::Quoted,
        _ => return None,
    })
}

/// Whether both columns have the same notion of equality, which is then transitive.
pub(super) fn compare_alike(one: &Column, other: &Column) -> bool {
    match (key_literal(one), key_literal(other)) {
        (Some(KeyLiteral::Number), Some(KeyLiteral::Number))
        | (Some(KeyLiteral::Binary), Some(KeyLiteral::Binary)) => true,
        (Some(KeyLiteral::Text(_)), Some(KeyLiteral::Text(_))) => one.collation == other.collation,
        (Some(_), Some(_)) => kind(one) == kind(other),
        _ => false,
    }
}

/// Whether `filtered = source` uses the collation of `filtered`, as a list of literals would.
pub(super) fn can_filter(filtered: &Column, source: &Column) -> bool {
    let (Some(KeyLiteral::Text(own)), Some(KeyLiteral::Text(other))) =
        (key_literal(filtered), key_literal(source))
    else {
        return compare_alike(filtered, source);
    };
    let is_binary =
        |column: &Column| column.collation.as_ref().is_some_and(|it| it.ends_with("_bin"));
    filtered.collation == source.collation
        || (own == other && is_binary(filtered) && !is_binary(source))
        || (own == "utf8mb4" && ["utf8mb3", "utf8", "latin1", "ascii"].contains(&other.as_str()))
}
