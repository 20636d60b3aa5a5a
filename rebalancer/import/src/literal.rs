//! Writes rows as SQL literals that store the same bytes again, from a query's result or from a
//! binlog image. A selected value has one spelling on every server, so rows compare as text. No I/O.

use data_encoding::HEXLOWER;
use shardline_binlog::{
    Value,
    json::Json,
    undo::{ColumnDefinition, SqlType, image},
};
use shardline_model::sql::quote_identifier;

/// Longer binary strings are escaped, as hexadecimal could exceed `max_allowed_packet`.
const HEX_BYTES_MAX: usize = 4_096;
/// The character sets in which a byte below 128 need not be that ASCII character.
const NOT_ASCII: [&str; 6] = ["ucs2", "utf16", "utf16le", "utf32", "swe7", "sjis"];

/// One row as `(value,value)`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RowText {
    text: Vec<u8>,
    /// Where each value ends.
    ends: Vec<usize>,
}

impl RowText {
    pub(crate) fn clear(&mut self) {
        self.text.clear();
        self.ends.clear();
    }

    /// Becomes a copy of `other`, without allocating.
    pub(crate) fn copy_from(&mut self, other: &Self) {
        self.text.clone_from(&other.text);
        self.ends.clone_from(&other.ends);
    }

    /// Appends the value that `write` writes.
    pub(crate) fn push<T>(&mut self, write: impl FnOnce(&mut Vec<u8>) -> T) -> T {
        match self.text.last_mut() {
            Some(parenthesis) => *parenthesis = b',',
            None => self.text.push(b'('),
        }
        let written = write(&mut self.text);
        self.ends.push(self.text.len());
        self.text.push(b')');
        written
    }

    pub(crate) fn text(&self) -> &[u8] {
        &self.text
    }

    pub(crate) fn value(&self, place: usize) -> &[u8] {
        let start = place.checked_sub(1).map_or(0, |before| self.ends[before]) + 1;
        &self.text[start..self.ends[place]]
    }

    /// Copies the values at `places`.
    pub(crate) fn values(&self, places: &[usize]) -> Vec<Vec<u8>> {
        places.iter().map(|place| self.value(*place).to_vec()).collect()
    }
}

fn is_utf8(charset: &str) -> bool {
    charset.starts_with("utf8")
}

/// The expression that selects a column for [`push_selected`].
pub(crate) fn selection(column: &ColumnDefinition) -> String {
    let name = quote_identifier(&column.name);
    match &column.kind {
        // A server rounds a FLOAT column when it prints it, but not a product.
        SqlType::Float | SqlType::Double => format!("{name} * 1e0"),
        SqlType::Bit | SqlType::Enum | SqlType::Set => format!("CAST({name} AS UNSIGNED)"),
        // Not every character set survives a conversion to UTF-8 and back.
        SqlType::Text { charset } if !is_utf8(charset) => format!("CAST({name} AS BINARY)"),
        _ => name,
    }
}

/// Appends the literal of a selected value; `None` is NULL.
pub(crate) fn push_selected(out: &mut Vec<u8>, kind: &SqlType, value: Option<&[u8]>) {
    let Some(value) = value else { return out.extend_from_slice(b"NULL") };
    match kind {
        SqlType::Int { .. } | SqlType::Decimal | SqlType::Bit | SqlType::Enum | SqlType::Set => {
            out.extend_from_slice(value);
        }
        SqlType::Float | SqlType::Double => {
            out.extend_from_slice(value);
            if !value.contains(&b'e') {
                out.extend_from_slice(b"e0");
            }
        }
        SqlType::Text { charset } => push_text(out, charset, value),
        SqlType::Binary { .. } | SqlType::Bytes | SqlType::Geometry | SqlType::Vector => {
            push_bytes(out, "binary", value);
        }
        _ => push_quoted(out, value),
    }
}

/// Appends the literal of a logged value; `None` if it does not match the column's type.
pub(crate) fn push_logged(
    out: &mut Vec<u8>,
    column: &ColumnDefinition,
    value: &Value,
) -> Option<()> {
    match (&column.kind, value) {
        (SqlType::Text { charset }, Value::Bytes(text)) => push_text(out, charset, text),
        (SqlType::Bytes, Value::Bytes(bytes)) => push_bytes(out, "binary", bytes),
        // JSON is a type in MySQL, and text in MariaDB.
        (SqlType::Json, Value::Bytes(text)) => push_quoted(out, text),
        (SqlType::Text { .. }, Value::Json(json)) => {
            push_quoted(out, Json::decode(json).ok()?.to_string().as_bytes());
        }
        _ => out.extend_from_slice(image::logged(column, value)?.as_bytes()),
    }
    Some(())
}

fn push_text(out: &mut Vec<u8>, charset: &str, text: &[u8]) {
    match is_utf8(charset) || (text.is_ascii() && !NOT_ASCII.contains(&charset)) {
        true => push_quoted(out, text),
        false => push_bytes(out, charset, text),
    }
}

fn push_bytes(out: &mut Vec<u8>, charset: &str, bytes: &[u8]) {
    out.push(b'_');
    out.extend_from_slice(charset.as_bytes());
    if bytes.len() > HEX_BYTES_MAX && charset == "binary" {
        return push_quoted(out, bytes);
    }
    out.extend_from_slice(b" x'");
    let start = out.len();
    out.resize(start + bytes.len() * 2, 0);
    HEXLOWER.encode_mut(bytes, &mut out[start..]);
    out.push(b'\'');
}

/// Bytewise escaping is safe, because no byte of a multibyte UTF-8 character looks like ASCII.
fn push_quoted(out: &mut Vec<u8>, mut text: &[u8]) {
    out.push(b'\'');
    while let Some(at) = text.iter().position(|byte| matches!(byte, b'\'' | b'\\' | 0)) {
        out.extend_from_slice(&text[..at]);
        out.extend_from_slice(&[b'\\', if text[at] == 0 { b'0' } else { text[at] }]);
        text = &text[at + 1..];
    }
    out.extend_from_slice(text);
    out.push(b'\'');
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_keeps_its_values_apart() {
        let text = |charset: &str| SqlType::Text { charset: charset.into() };
        let mut row = RowText::default();
        for (kind, value) in [
            (text("utf8mb4"), Some(&b"a'b\\\0,"[..])),
            (text("latin1"), Some(b"\xe9")),
            (text("utf16"), Some(b"\0a")),
            (SqlType::Double, Some(b"0.5")),
            (SqlType::Bytes, None),
        ] {
            row.push(|out| push_selected(out, &kind, value));
        }
        assert_eq!(row.text(), br"('a\'b\\\0,',_latin1 x'e9',_utf16 x'0061',0.5e0,NULL)");
        assert_eq!(row.values(&[0, 4]), [&br"'a\'b\\\0,'"[..], b"NULL"]);
    }
}
