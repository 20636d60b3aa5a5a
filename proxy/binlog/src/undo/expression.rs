//! SQL expressions for a column value: exact-match predicates, and literals to write.

use super::{definition::ColumnDefinition, sql_type::SqlType};
use crate::{
    json::Json,
    literal,
    value::{Value, pad_with_zeros},
};
use bytes::Bytes;
use data_encoding::HEXUPPER;

/// Why a value cannot be expressed in SQL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ExpressionError {
    /// The value's type does not match the column's.
    Type,
    /// The value is malformed JSON, or holds an opaque value that JSON functions cannot produce.
    Json,
}

/// Normalizes a value for its column: applies the signedness and pads fixed-length binary types.
pub(super) fn normalize(value: &Value, kind: &SqlType) -> Result<Value, ExpressionError> {
    Ok(match (value, kind) {
        (Value::Int(number), SqlType::Int { bytes, unsigned: true }) => {
            let shift = 64 - 8 * u32::from((*bytes).clamp(1, 8));
            Value::UInt((*number as u64) << shift >> shift)
        }
        (Value::UInt(_), SqlType::Int { unsigned: false, .. }) => {
            return Err(ExpressionError::Type);
        }
        (Value::Bytes(bytes), SqlType::Binary { length }) => {
            Value::Bytes(pad_with_zeros(bytes, *length))
        }
        (Value::Bytes(bytes), SqlType::Uuid | SqlType::Inet6) => {
            Value::Bytes(pad_with_zeros(bytes, 16))
        }
        (Value::Bytes(bytes), SqlType::Inet4) => Value::Bytes(pad_with_zeros(bytes, 4)),
        (value, _) => value.clone(),
    })
}

/// Builds a predicate that matches only this exact value, bit for bit.
pub(super) fn exact_predicate(
    column: &ColumnDefinition,
    value: &Value,
) -> Result<String, ExpressionError> {
    let name = literal::quote_identifier(&column.name);
    let as_text = |text: &dyn std::fmt::Display| format!("CAST({name} AS CHAR) <=> '{text}'");
    let as_bytes = |bytes: &Bytes| format!("CAST({name} AS BINARY) <=> {}", literal::binary(bytes));
    Ok(match (&column.kind, value) {
        (_, Value::Null) => format!("{name} IS NULL"),
        (SqlType::Float, Value::Float(number)) => is_double(&name, f64::from(*number)),
        (SqlType::Double, Value::Double(number)) => is_double(&name, *number),
        (SqlType::Bit, Value::Bit(number)) => as_number(&name, *number),
        (SqlType::Enum, Value::Enum(number)) => as_number(&name, u64::from(*number)),
        (SqlType::Set, Value::Set(number)) => as_number(&name, *number),
        (SqlType::Year, Value::Year(year)) => as_text(&format_args!("{year:04}")),
        (SqlType::Date, Value::Date(date)) => as_text(date),
        (SqlType::Time { .. }, Value::Time(time)) => as_text(time),
        (SqlType::DateTime { .. }, Value::DateTime(moment)) => as_text(moment),
        (SqlType::Timestamp { .. }, Value::Timestamp(moment)) => as_text(moment),
        // PAD_CHAR_TO_FULL_LENGTH adds spaces.
        (SqlType::Text { is_fixed: true, .. }, Value::Bytes(bytes)) => {
            format!("CAST(RTRIM({name}) AS BINARY) <=> {}", literal::binary(bytes))
        }
        (SqlType::Text { .. } | SqlType::Binary { .. } | SqlType::Bytes, Value::Bytes(bytes)) => {
            as_bytes(bytes)
        }
        // No CAST accepts these types on every server.
        (SqlType::Geometry | SqlType::Vector, Value::Bytes(bytes)) => {
            format!("UNHEX(HEX({name})) <=> {}", literal::binary(bytes))
        }
        // Let the server format both sides, since only it knows its exact JSON output.
        (SqlType::Json, Value::Json(_)) => {
            format!("CAST({name} AS BINARY) <=> CAST({} AS BINARY)", to_sql(column, value)?)
        }
        (
            SqlType::Int { .. }
            | SqlType::Decimal
            | SqlType::Uuid
            | SqlType::Inet4
            | SqlType::Inet6,
            value,
        ) => format!("{name} <=> {}", to_sql(column, value)?),
        _ => return Err(ExpressionError::Type),
    })
}

/// Builds an index-friendly predicate for a key column whose exact predicate cannot use an index.
/// It matches the value and possibly others.
pub(super) fn index_predicate(column: &ColumnDefinition, value: &Value) -> Option<String> {
    let name = literal::quote_identifier(&column.name);
    let literal = match (&column.kind, value) {
        (SqlType::Text { charset, .. }, Value::Bytes(bytes)) => {
            // A malformed string literal would cause an error.
            let unicode = charset.starts_with("utf8");
            if unicode && std::str::from_utf8(bytes).is_err() {
                return None;
            }
            literal::text(charset, bytes)
        }
        (SqlType::Binary { .. } | SqlType::Bytes, Value::Bytes(bytes)) => literal::binary(bytes),
        (SqlType::Bit, Value::Bit(number)) => number.to_string(),
        // The number 0 and the string '0' denote different years.
        (SqlType::Year, Value::Year(year)) if *year != 0 => year.to_string(),
        (SqlType::Date, Value::Date(_))
        | (SqlType::Time { .. }, Value::Time(_))
        | (SqlType::DateTime { .. }, Value::DateTime(_))
        | (SqlType::Timestamp { .. }, Value::Timestamp(_)) => to_sql(column, value).ok()?,
        _ => return None,
    };
    Some(format!("{name} = {literal}"))
}

/// Formats the value as a SQL expression to store in the column.
pub(super) fn to_sql(column: &ColumnDefinition, value: &Value) -> Result<String, ExpressionError> {
    Ok(match (&column.kind, value) {
        (_, Value::Null) => "NULL".to_owned(),
        (SqlType::Int { .. }, Value::Int(number)) => number.to_string(),
        (SqlType::Int { .. }, Value::UInt(number)) => number.to_string(),
        // MariaDB reads the literal -0e0 as zero, but rounds this one to negative zero.
        (SqlType::Float, Value::Float(number)) if number.to_bits() == 1 << 31 => {
            "-1e-300".to_owned()
        }
        (SqlType::Float, Value::Float(number)) => literal::double(f64::from(*number)),
        (SqlType::Double, Value::Double(number)) => literal::double(*number),
        (SqlType::Decimal, Value::Decimal(number)) => number.to_string(),
        (SqlType::Bit, Value::Bit(number)) | (SqlType::Set, Value::Set(number)) => {
            number.to_string()
        }
        (SqlType::Enum, Value::Enum(number)) => number.to_string(),
        // Use a 4-digit string: the number 0 means 0000, but the string '0' means 2000.
        (SqlType::Year, Value::Year(year)) => format!("'{year:04}'"),
        (SqlType::Date, Value::Date(date)) => format!("'{date}'"),
        (SqlType::Time { .. }, Value::Time(time)) => format!("'{time}'"),
        (SqlType::DateTime { .. }, Value::DateTime(moment)) => format!("'{moment}'"),
        (SqlType::Timestamp { .. }, Value::Timestamp(moment)) => format!("'{moment}'"),
        (SqlType::Text { charset, .. }, Value::Bytes(bytes)) => literal::text(charset, bytes),
        (
            SqlType::Binary { .. } | SqlType::Bytes | SqlType::Geometry | SqlType::Vector,
            Value::Bytes(bytes),
        ) => literal::binary(bytes),
        (SqlType::Uuid, Value::Bytes(bytes)) => {
            let stored = <&[u8; 16]>::try_from(&bytes[..]).map_err(|_| ExpressionError::Type)?;
            format!("'{}'", literal::uuid(stored))
        }
        (SqlType::Inet6, Value::Bytes(bytes)) => {
            let stored = <&[u8; 16]>::try_from(&bytes[..]).map_err(|_| ExpressionError::Type)?;
            format!("'{}'", literal::inet6(stored))
        }
        (SqlType::Inet4, Value::Bytes(bytes)) => {
            let stored = <&[u8; 4]>::try_from(&bytes[..]).map_err(|_| ExpressionError::Type)?;
            format!("'{}'", literal::inet4(stored))
        }
        (SqlType::Json, Value::Json(bytes)) => {
            let json = Json::decode(bytes).map_err(|_| ExpressionError::Json)?;
            literal::json(&json).ok_or(ExpressionError::Json)?
        }
        _ => return Err(ExpressionError::Type),
    })
}

/// Formats the value for display, matching what the server returns for [`display_expression`].
pub(super) fn display_value(column: &ColumnDefinition, value: &Value) -> String {
    match (&column.kind, value) {
        (SqlType::Text { .. }, Value::Bytes(bytes)) => String::from_utf8_lossy(bytes).into_owned(),
        (SqlType::Json, Value::Json(bytes)) => match Json::decode(bytes) {
            Ok(json) => json.to_string(),
            Err(error) => format!("({error})"),
        },
        (
            SqlType::Binary { .. } | SqlType::Bytes | SqlType::Geometry | SqlType::Vector,
            Value::Bytes(bytes),
        ) => HEXUPPER.encode(bytes),
        (_, Value::Float(number)) => f64::from(*number).to_string(),
        (_, Value::Double(number)) => number.to_string(),
        (_, value) => match to_sql(column, value) {
            Ok(text) => text.trim_matches('\'').to_owned(),
            Err(ExpressionError::Type | ExpressionError::Json) => format!("{value:?}"),
        },
    }
}

/// Builds an expression that selects the column in human-readable form.
pub(super) fn display_expression(column: &ColumnDefinition) -> String {
    let name = literal::quote_identifier(&column.name);
    match column.kind {
        SqlType::Binary { .. } | SqlType::Bytes | SqlType::Geometry | SqlType::Vector => {
            format!("HEX({name})")
        }
        SqlType::Bit | SqlType::Enum | SqlType::Set | SqlType::Float => format!("{name} + 0"),
        SqlType::Int { .. }
        | SqlType::Double
        | SqlType::Decimal
        | SqlType::Year
        | SqlType::Date
        | SqlType::Time { .. }
        | SqlType::DateTime { .. }
        | SqlType::Timestamp { .. }
        | SqlType::Text { .. }
        | SqlType::Json
        | SqlType::Uuid
        | SqlType::Inet4
        | SqlType::Inet6 => name,
    }
}

fn as_number(name: &str, number: u64) -> String {
    format!("CAST({name} AS UNSIGNED) <=> {number}")
}

/// Builds an exact predicate for a float. Zero and negative zero compare equal, and print the same
/// in columns with fixed decimals, so the sign of `ATAN2(x, -1)` distinguishes them.
fn is_double(name: &str, number: f64) -> String {
    let equal = format!("{name} <=> {}", literal::double(number));
    if number != 0.0 {
        return equal;
    }
    let side = if number.is_sign_negative() { '<' } else { '>' };
    format!("{equal} AND ATAN2({name}, -1) {side} 0")
}
