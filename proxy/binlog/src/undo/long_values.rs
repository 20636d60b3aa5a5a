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
pub(super) struct LongValues(Vec<LongValue>);

#[derive(Clone)]
struct LongValue {
    value: Value,
    variable: UserVariable,
    /// The further arguments of a JSON_REPLACE that gives a document its typed values.
    replacements: String,
}

/// Splits a document into text, and the replacements for the values whose types text would lose.
/// `None` if a literal is shorter, or there is none.
fn split_document(bytes: &Bytes) -> Option<(Bytes, String)> {
    let mut document = Json::decode(bytes).ok()?;
    let literal_bytes = literal::json(&document)?.len();
    let mut replacements = String::new();
    let mut open = vec![("$".to_owned(), &mut document)];
    while let Some((path, part)) = open.pop() {
        match part {
            Json::Array(items) => {
                let typed = items.iter_mut().enumerate().filter(|(_, it)| !it.is_plain());
                open.extend(typed.map(|(at, it)| (format!("{path}[{at}]"), it)));
            }
            Json::Object(members) => {
                let typed = members.iter_mut().filter(|(_, it)| !it.is_plain());
                open.extend(
                    typed.map(|(key, it)| (format!("{path}.{}", Json::String(key.clone())), it)),
                );
            }
            _ if part.is_plain() => {}
            _ => {
                let value = literal::json(&std::mem::replace(part, Json::Null))?;
                replacements.extend([",", &literal::text("utf8mb4", path.as_bytes()), ",", &value]);
                (replacements.len() < literal_bytes).then_some(())?;
            }
        }
    }
    Some((document.to_string().into(), replacements))
}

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
            let parts = match value {
                _ if all.find(value).is_some() => None,
                Value::Json(_) => split_document(bytes),
                _ => Some((bytes.clone(), String::new())),
            };
            let Some((bytes, replacements)) = parts else { continue };
            let variable =
                UserVariable { name: format!("@shardline_{}_value", all.0.len()), value: bytes };
            all.0.push(LongValue { value: value.clone(), variable, replacements });
        }
        Some(all)
    }

    fn find(&self, value: &Value) -> Option<&LongValue> {
        self.0.iter().find(|it| it.value == *value)
    }

    pub(super) fn variable(&self, value: &Value) -> Option<&UserVariable> {
        Some(&self.find(value)?.variable)
    }

    /// The expression that stores a long value.
    pub(super) fn to_sql(&self, column: &ColumnDefinition, value: &Value) -> Option<String> {
        let LongValue { variable: UserVariable { name, .. }, replacements, .. } =
            self.find(value)?;
        let document = format!("CAST(CONVERT({name} USING utf8mb4) AS JSON)");
        Some(match column.kind {
            SqlType::Json if replacements.is_empty() => document,
            SqlType::Json => format!("JSON_REPLACE({document}{replacements})"),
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
        let variables = self.0.iter().map(|it| &it.variable);
        variables.filter(|variable| sql.contains(&variable.name)).cloned().collect()
    }
}
