//! How the merge compares values, and the hidden columns that the servers return for that:
//! WEIGHT_STRING of the value and of its pad character.

use crate::lexer::contains_ignoring_case;
use crate::{bind::BoundStatement, plan::Refusal};
use shardline_model::catalog::Column;

/// How values of an expression compare.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Comparison {
    /// By the type of the column in the result.
    ByType,
    /// ENUM or SET: by numeric value, although returned as text.
    Enum,
    /// By a number that the text form does not show: FLOAT has only 6 digits, and MIN and MAX of
    /// BIT are strings. Appending this suffix to the value yields the number.
    Number(&'static str),
    /// By the bytes of this expression, with the value substituted for each `{}`. For types that
    /// MariaDB does not sort by their text form.
    Bytes(&'static str),
    /// By this collation.
    Collation(String),
    /// By a multi-level PAD SPACE collation. A weight lists all primary weights before the
    /// secondary ones, so it cannot be padded afterwards.
    Levels {
        /// The column's length in characters; `None` for TEXT.
        chars: Option<u32>,
    },
    /// Possibly a string; the servers report the collation.
    Unknown,
}

/// Sort key of an INET4 or INET6 address: its bytes.
const ADDRESS: &str = "CAST({} AS BINARY)";
/// Sort key of a UUID: its hex digits, with the segments reversed for versions 1 to 5.
const UUID: &str = "IF(SUBSTR({},15,2) BETWEEN '01' AND '5f' AND SUBSTR({},20,1) >= '8', \
    CONCAT(SUBSTR({},25),SUBSTR({},20,4),SUBSTR({},15,4),SUBSTR({},10,4),SUBSTR({},1,8)), REPLACE({},'-',SPACE(0)))";

/// How the values of a table's column compare.
pub(crate) fn column_comparison(column: &Column) -> Comparison {
    let (name, rest) = match column.column_type.split_once(['(', ' ']) {
        Some((name, rest)) => (name, rest),
        None => (column.column_type.as_str(), ""),
    };
    match name {
        "enum" | "set" => Comparison::Enum,
        "float" => Comparison::Number("+0e0"),
        "uuid" => Comparison::Bytes(UUID),
        "inet4" | "inet6" => Comparison::Bytes(ADDRESS),
        "bit" => Comparison::Number("+0"),
        "tinyint" | "smallint" | "mediumint" | "int" | "integer" | "bigint" | "decimal"
        | "numeric" | "double" | "year" | "date" | "time" | "datetime" | "timestamp" | "binary"
        | "varbinary" | "tinyblob" | "blob" | "mediumblob" | "longblob" => Comparison::ByType,
        _ => match column.collation.as_deref() {
            Some("binary") => Comparison::ByType,
            Some(collation) if pads_by_levels(collation) => Comparison::Levels {
                chars: rest.split(')').next().and_then(|length| length.parse().ok()),
            },
            Some(collation) => Comparison::Collation(collation.to_owned()),
            None => Comparison::Unknown,
        },
    }
}

/// Whether a column is numeric and its text form has full precision.
pub(crate) fn is_number(column: &Column) -> bool {
    let name = column.column_type.split(['(', ' ']).next().unwrap_or_default();
    matches!(
        name,
        "tinyint"
            | "smallint"
            | "mediumint"
            | "int"
            | "integer"
            | "bigint"
            | "decimal"
            | "numeric"
            | "double"
            | "year"
    )
}

/// Whether a column is TIME, DATETIME or TIMESTAMP, and so may have fractional seconds.
pub(crate) fn has_fraction(column: &Column) -> bool {
    let name = column.column_type.split(['(', ' ']).next().unwrap_or_default();
    matches!(name, "time" | "datetime" | "timestamp")
}

fn pads(collation: &str) -> bool {
    !(collation.contains("nopad") || collation.contains("_0900_"))
}

/// Whether a collation is multi-level and PAD SPACE.
fn pads_by_levels(collation: &str) -> bool {
    let levels = collation.contains("uca1400") && !collation.contains("_ai_ci");
    pads(collation) && (levels || collation.ends_with("_w2"))
}

/// The expressions of a value's hidden columns.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Weights {
    /// The value's weight.
    pub(crate) weight: Option<Vec<u8>>,
    /// The weight of one space, if the shorter weight must be padded.
    pub(crate) pad: Option<Vec<u8>>,
}

impl Weights {
    /// Builds the weight expressions for the expression `text`.
    ///
    /// # Errors
    /// No expression yields a weight that can be compared byte by byte.
    pub(crate) fn of(
        text: &[u8],
        compare: &Comparison,
        facts: &BoundStatement,
    ) -> Result<Self, Refusal> {
        let weight = [b"WEIGHT_STRING(", text, b")"].concat();
        match compare {
            Comparison::ByType | Comparison::Enum | Comparison::Number(_) => {
                Ok(Self { weight: None, pad: None })
            }
            Comparison::Bytes(expression) => {
                let mut parts = expression.split("{}");
                let mut weight = parts.next().unwrap_or_default().as_bytes().to_vec();
                for part in parts {
                    weight.extend_from_slice(text);
                    weight.extend_from_slice(part.as_bytes());
                }
                Ok(Self { weight: Some(weight), pad: None })
            }
            Comparison::Levels { chars: Some(chars) } => {
                let length = format!(" AS CHAR({chars}))");
                let weight = [b"WEIGHT_STRING(", text, length.as_bytes()].concat();
                Ok(Self { weight: Some(weight), pad: None })
            }
            Comparison::Levels { chars: None } => Err(refused()),
            Comparison::Collation(collation) => {
                let charset = collation.split('_').next().unwrap_or_default();
                let space = format!("WEIGHT_STRING(_{charset}' ' COLLATE {collation})");
                let pad = pads(collation).then(|| space.into_bytes());
                Ok(Self { weight: Some(weight), pad })
            }
            Comparison::Unknown if facts.columns().any(is_levelled) => Err(refused()),
            Comparison::Unknown if facts.columns().any(|column| is_of_bytes(column, text)) => {
                Err(refused())
            }
            Comparison::Unknown => {
                // The pad weight in the expression's collation; empty for NO PAD. A pattern in the
                // connection's collation could not be compared with the collation name.
                let mut pad = b"IF(COLLATION(".to_vec();
                pad.extend_from_slice(text);
                pad.extend_from_slice(
                    b") REGEXP _ascii'^binary$|nopad|_0900_', '', WEIGHT_STRING(CONCAT(LEFT(",
                );
                pad.extend_from_slice(text);
                pad.extend_from_slice(b", 0), ' ')))");
                Ok(Self { weight: Some(weight), pad: Some(pad) })
            }
        }
    }
}

/// Whether an expression may use a column that is not sorted by its text form.
fn is_of_bytes(column: &Column, expression: &[u8]) -> bool {
    matches!(column_comparison(column), Comparison::Bytes(_))
        && contains_ignoring_case(expression, &column.name)
}

fn is_levelled(column: &Column) -> bool {
    column.collation.as_deref().is_some_and(pads_by_levels)
}

fn refused() -> Refusal {
    Refusal::not_supported(
        "cross-shard ORDER BY, GROUP BY or DISTINCT is not supported for this value under a \
         multi-level collation",
        "use a plain CHAR or VARCHAR column, or a collation whose name ends in _ai_ci or _bin",
    )
}
