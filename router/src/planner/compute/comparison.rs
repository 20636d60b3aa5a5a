//! How the values of two columns compare, which decides whether one can filter the other.

use super::columns::kind;
use crate::plan::KeyLiteral;
use shardline_model::catalog::Column;

/// How a column's values are written as literals that compare and sort like it. `None` for other
/// types: TIMESTAMP literals are ambiguous around daylight saving changes, and ENUMs compare as
/// strings.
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

/// Whether a list of the values of `source` finds every row for which `filtered = source`.
pub(super) fn can_filter(filtered: &Column, source: &Column) -> bool {
    lookup_literal(filtered, source).is_some()
}

/// How the values of `source` are written in such a list.
pub(super) fn lookup_literal(filtered: &Column, source: &Column) -> Option<KeyLiteral> {
    let (own, other) = (key_literal(filtered), key_literal(source));
    let is_same = filtered.column_type == source.column_type;
    let is_rounded = |column: &Column| column.column_type.contains('(');
    match (&own, &other) {
        (Some(KeyLiteral::Text(own)), Some(KeyLiteral::Text(charset))) => {
            return other.clone().filter(|_| has_own_collation((filtered, own), (source, charset)));
        }
        (Some(KeyLiteral::Number), Some(KeyLiteral::Text(_))) => return Some(KeyLiteral::Digits),
        (Some(KeyLiteral::Date), Some(KeyLiteral::Date)) => return other,
        (Some(_), Some(_)) => return other.filter(|_| compare_alike(filtered, source)),
        _ => {}
    }
    match (kind(filtered), kind(source)) {
        ("timestamp", "timestamp") => Some(KeyLiteral::Timestamp),
        ("year", "year") if is_same => Some(KeyLiteral::Quoted),
        ("bit", "bit") => Some(KeyLiteral::Number),
        // An empty member equals the error value, which has another number.
        ("enum" | "set", _) if is_same && filtered.collation == source.collation => {
            (!filtered.column_type.contains("''")).then_some(KeyLiteral::Number)
        }
        // With declared decimals, nearly equal values compare as equal.
        ("double" | "float", "double" | "float")
            if !is_rounded(filtered) && !is_rounded(source) =>
        {
            Some(KeyLiteral::Float)
        }
        _ => None,
    }
}

/// Whether two string columns, each with its character set, compare in the first one's collation.
fn has_own_collation((filtered, own): (&Column, &str), (source, other): (&Column, &str)) -> bool {
    let is_binary =
        |column: &Column| column.collation.as_ref().is_some_and(|it| it.ends_with("_bin"));
    filtered.collation == source.collation
        || (own == other && is_binary(filtered) && !is_binary(source))
        || (own == "utf8mb4" && ["utf8mb3", "utf8", "latin1", "ascii"].contains(&other))
}
