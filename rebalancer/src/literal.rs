//! Encodes column values for transfer: the SELECT expression and the literal to insert. Every value
//! arrives byte for byte, whatever its type, character set and length.

use shardline_binlog::{
    Value,
    undo::{ColumnDefinition, SqlType, TableDefinition, UndoError, image},
};

/// How a column's selected value is written as a literal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Encoding {
    /// Unquoted digits.
    Number,
    /// Single precision, selected as double.
    Float,
    /// Double precision.
    Double,
    /// ASCII in quotes.
    Quoted,
    /// A quoted binary string.
    Binary,
    /// A quoted string in the column's character set.
    Text,
    /// A quoted UTF-8 string that the server parses (JSON).
    Utf8,
}

impl Encoding {
    pub(crate) fn of(kind: &SqlType) -> Self {
        match kind {
            SqlType::Int { .. }
            | SqlType::Decimal
            | SqlType::Bit
            | SqlType::Enum
            | SqlType::Set => Encoding::Number,
            SqlType::Float => Encoding::Float,
            SqlType::Double => Encoding::Double,
            SqlType::Year
            | SqlType::Date
            | SqlType::Time { .. }
            | SqlType::DateTime { .. }
            | SqlType::Timestamp { .. }
            | SqlType::Uuid
            | SqlType::Inet4
            | SqlType::Inet6 => Encoding::Quoted,
            SqlType::Text { .. } => Encoding::Text,
            SqlType::Binary { .. } | SqlType::Bytes | SqlType::Geometry | SqlType::Vector => {
                Encoding::Binary
            }
            SqlType::Json => Encoding::Utf8,
        }
    }
}

/// Returns an expression that selects the column without loss of precision.
pub(crate) fn selected(column: &ColumnDefinition) -> String {
    let name = shardline_binlog::literal::quote_identifier(&column.name);
    match column.kind {
        // The server rounds a float column when printing it, but not a product.
        SqlType::Float | SqlType::Double => format!("{name} * 1e0"),
        SqlType::Bit | SqlType::Enum | SqlType::Set => format!("CAST({name} AS UNSIGNED)"),
        SqlType::Int { .. }
        | SqlType::Decimal
        | SqlType::Year
        | SqlType::Date
        | SqlType::Time { .. }
        | SqlType::DateTime { .. }
        | SqlType::Timestamp { .. }
        | SqlType::Text { .. }
        | SqlType::Binary { .. }
        | SqlType::Bytes
        | SqlType::Json
        | SqlType::Geometry
        | SqlType::Vector
        | SqlType::Uuid
        | SqlType::Inet4
        | SqlType::Inet6 => name,
    }
}

/// Appends a selected value as a literal; `None` is NULL.
pub(crate) fn push_selected(
    out: &mut Vec<u8>,
    definition: &TableDefinition,
    column: &ColumnDefinition,
    value: Option<&[u8]>,
) -> Result<(), UndoError> {
    let Some(value) = value else {
        out.extend_from_slice(b"NULL");
        return Ok(());
    };
    match Encoding::of(&column.kind) {
        Encoding::Number => out.extend_from_slice(value),
        Encoding::Quoted => {
            out.push(b'\'');
            out.extend_from_slice(value);
            out.push(b'\'');
        }
        Encoding::Binary => push_quoted(out, "binary", value),
        Encoding::Text => push_quoted(out, charset(&column.kind), value),
        Encoding::Utf8 => push_quoted(out, "utf8mb4", value),
        Encoding::Float | Encoding::Double => {
            let value = double(&column.kind, value).ok_or_else(|| UndoError::Value {
                table: definition.full_name(),
                column: column.name.clone(),
            })?;
            out.extend_from_slice(image::written(definition, column, &value)?.as_bytes());
        }
    }
    Ok(())
}

fn double(kind: &SqlType, text: &[u8]) -> Option<Value> {
    let number: f64 = std::str::from_utf8(text).ok()?.parse().ok()?;
    Some(if *kind == SqlType::Float { Value::Float(number as f32) } else { Value::Double(number) })
}

/// Appends a row image value as a literal.
pub(crate) fn push_value(
    out: &mut Vec<u8>,
    definition: &TableDefinition,
    column: &ColumnDefinition,
    value: &Value,
) -> Result<(), UndoError> {
    match (Encoding::of(&column.kind), value) {
        // Half the size of a hex literal.
        (Encoding::Binary, Value::Bytes(bytes)) => push_quoted(out, "binary", bytes),
        (Encoding::Text, Value::Bytes(bytes)) => push_quoted(out, charset(&column.kind), bytes),
        _ => out.extend_from_slice(image::written(definition, column, value)?.as_bytes()),
    }
    Ok(())
}

/// Converts a selected key value to a literal that compares exactly with its column.
pub(crate) fn key_literal(
    definition: &TableDefinition,
    column: &ColumnDefinition,
    value: &[u8],
) -> Result<String, UndoError> {
    use shardline_binlog::literal::{binary, text};
    Ok(match &column.kind {
        SqlType::Text { charset } => text(charset, value),
        SqlType::Binary { .. } | SqlType::Bytes | SqlType::Geometry | SqlType::Vector => {
            binary(value)
        }
        _ => {
            let mut out = Vec::with_capacity(value.len() + 2);
            push_selected(&mut out, definition, column, Some(value))?;
            String::from_utf8_lossy(&out).into_owned()
        }
    })
}

/// Returns the character set in which a column is read and written.
fn charset(kind: &SqlType) -> &str {
    match kind {
        SqlType::Text { charset } => charset,
        _ => "binary",
    }
}

/// Appends a string literal. The session uses backslash escapes and UTF-8, in which no byte of a
/// multibyte character can be mistaken for a quote or a backslash.
fn push_quoted(out: &mut Vec<u8>, charset: &str, bytes: &[u8]) {
    out.push(b'_');
    out.extend_from_slice(charset.as_bytes());
    out.push(b'\'');
    let mut rest = bytes;
    while let Some(place) = memchr::memchr2(b'\'', b'\\', rest) {
        out.extend_from_slice(&rest[..place]);
        out.extend_from_slice(&[b'\\', rest[place]]);
        rest = &rest[place + 1..];
    }
    out.extend_from_slice(rest);
    out.push(b'\'');
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoting_escapes_what_would_end_a_literal() {
        let mut out = Vec::new();
        push_quoted(&mut out, "binary", b"a'\\\0\x1a\xff\n");
        assert_eq!(out, b"_binary'a\\'\\\\\0\x1a\xff\n'");
    }

    #[test]
    fn doubles_keep_every_bit() {
        let parsed = double(&SqlType::Float, b"0.10000000149011612");
        assert_eq!(parsed, Some(Value::Float(0.1)));
        assert_eq!(double(&SqlType::Double, b"1e"), None);
    }
}
