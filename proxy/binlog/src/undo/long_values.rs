//! Keeps the long values of a large row out of its undo statement, which `max_allowed_packet`
//! limits. They are compared by SHA-256, and written from user variables that are set in pieces.

use super::{definition::ColumnDefinition, sql_type::SqlType};
use crate::{json::Json, literal, transaction::RowChange, value::Value};
use bytes::Bytes;
use data_encoding::HEXLOWER;
use sha2::{Digest, Sha256};

/// A value with more bytes is long.
pub(super) const LONG_BYTES: usize = 1 << 10;
/// A change whose long values have at most this many bytes has them as literals.
const INLINE_BYTES_MAX: usize = 64 << 10;

/// A user variable that a statement reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserVariable {
    name: String,
    /// The value, as a binary string.
    pub value: Bytes,
}

impl UserVariable {
    /// The statements that set the variable, each with up to `piece_bytes` bytes in hexadecimal.
    /// The result is NULL if the whole value exceeds `max_allowed_packet`.
    pub fn assignments(&self, piece_bytes: usize) -> impl Iterator<Item = String> + Send {
        let name = &self.name;
        self.value.chunks(piece_bytes.max(1)).enumerate().map(move |(at, piece)| match at {
            0 => format!("SET {name} = {}", literal::binary(piece)),
            _ => format!("SET {name} = CONCAT({name}, {})", literal::binary(piece)),
        })
    }
}

/// The distinct long values of one change, each with its variable.
#[derive(Clone, Default)]
pub(super) struct LongValues(Vec<(Value, UserVariable)>);

impl LongValues {
    /// Returns `None` if the change is small enough for literals.
    pub(super) fn of(change: &RowChange) -> Option<Self> {
        let values = change.before.iter().chain(&change.after).flatten().flatten();
        let long = values.filter_map(|value| match value {
            Value::Bytes(it) | Value::Json(it) if it.len() > LONG_BYTES => Some((value, it)),
            _ => None,
        });
        if long.clone().map(|(_, bytes)| bytes.len()).sum::<usize>() <= INLINE_BYTES_MAX {
            return None;
        }
        let mut all = Self::default();
        for (value, bytes) in long {
            let bytes = match value {
                _ if all.variable(value).is_some() => continue,
                // Text would lose the types of JSON that is not plain.
                Value::Json(_) => match Json::decode(bytes) {
                    Ok(json) if json.is_plain() => json.to_string().into(),
                    Ok(_) | Err(_) => continue,
                },
                _ => bytes.clone(),
            };
            let name = format!("@shardline_{}_value", all.0.len());
            all.0.push((value.clone(), UserVariable { name, value: bytes }));
        }
        Some(all)
    }

    pub(super) fn variable(&self, value: &Value) -> Option<&UserVariable> {
        self.0.iter().find(|(known, _)| known == value).map(|(_, variable)| variable)
    }

    /// The expression that stores a long value.
    pub(super) fn to_sql(&self, column: &ColumnDefinition, value: &Value) -> Option<String> {
        let name = &self.variable(value)?.name;
        Some(match column.kind {
            SqlType::Json => format!("CAST(CONVERT({name} USING utf8mb4) AS JSON)"),
            _ => name.clone(),
        })
    }

    /// The predicate that matches only this long value.
    pub(super) fn predicate(&self, column: &ColumnDefinition, value: &Value) -> Option<String> {
        let variable = self.variable(value)?;
        let digest = match column.kind {
            // Only the server knows its exact JSON output.
            SqlType::Json => format!("SHA2({}, 256)", self.to_sql(column, value)?),
            _ => format!("'{}'", HEXLOWER.encode(&Sha256::digest(&variable.value))),
        };
        Some(format!("SHA2({}, 256) <=> {digest}", literal::quote_identifier(&column.name)))
    }

    /// The variables that `sql` reads.
    pub(super) fn read_by(&self, sql: &str) -> Vec<UserVariable> {
        let variables = self.0.iter().map(|(_, variable)| variable);
        variables.filter(|variable| sql.contains(&variable.name)).cloned().collect()
    }
}
